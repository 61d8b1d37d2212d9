//! `rookery backup create`: writes a backup to a file, or as a dated generation.

use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use clap::Args;
use rookery_backup::{
    BackupError, BackupHeader, BackupSource, BackupSummary, Generation, SeriesName, create_at,
};
use rookery_config::{RookeryConfig, StoreKind};
use rookery_files::UPLOADS_LOST;
use rookery_identity::{ServerKeys, StoreIdentity};
use rookery_lifecycle::Clock;
use rookery_node::{DataDirectory, KeyStore, NodeError, build};
use tokio::runtime::Runtime;

use super::history::BackupHistory;
use super::place::{BackupFolder, BackupPlace};
use super::progress::BackupProgressLine;
use super::pruning::Pruning;
use super::uploads::{BackupUploads, UploadsChoice};
use super::{failed, format_summary};
use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::output;
use crate::store::{self, StoreReader};

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// The file, which is replaced once the backup is complete; or - for standard output. Without it, a dated backup is
    /// written to the configured directory or bucket
    file: Option<PathBuf>,
    /// The series of the dated backup, which starts its name
    #[arg(
        long,
        value_name = "NAME",
        default_value = "manual",
        conflicts_with = "file"
    )]
    series: SeriesName,
    /// Afterwards, verify the series' backups and delete all but this many. The last one from before a large loss stays
    #[arg(long, value_name = "COUNT", conflicts_with = "file")]
    keep: Option<NonZeroUsize>,
    #[command(flatten)]
    uploads: UploadsChoice,
}

/// One run of the command, on an open store.
struct BackupJob<'a> {
    config: &'a RookeryConfig,
    directory: DataDirectory,
    store: &'a StoreReader,
    uploads: BackupUploads,
    started: u64,
    keys: ServerKeys,
    /// Why the store's data may be of any age.
    outdated: Option<String>,
    /// `None` with the embedded store, and with a shared store of 0.1.0.
    identity: Option<StoreIdentity>,
}

/// Where a backup goes.
struct Destination {
    place: BackupPlace,
    /// The backup that this one replaces or follows.
    previous: Option<BackupPlace>,
    dated: Option<(BackupFolder, BackupHistory, Generation)>,
}

pub(super) fn execute(
    options: CreateArgs,
    config: &RookeryConfig,
    runtime: &Runtime,
    format: OutputFormat,
) -> Result<(), CliError> {
    if format == OutputFormat::Json && options.is_to_standard_output() {
        return Err(CliError::Usage(
            "--output json needs standard output: write the backup to a file".to_owned(),
        ));
    }
    let folder = (options.file.is_none()).then(|| BackupFolder::open(config, runtime));
    let (folder, started) = (folder.transpose()?, Clock::system().unix_millis());
    let store = runtime.block_on(Box::pin(StoreReader::open_existing(config)))?;
    let job = BackupJob::new(config, &store, options.uploads, started);
    let written = runtime.block_on(Box::pin(job)).and_then(|job| {
        let destination = job.destination(&options, folder)?;
        let summary = runtime.block_on(Box::pin(job.write(&destination)))?;
        Ok((job, destination, summary))
    });
    runtime.block_on(store.close());
    let (job, Destination { dated, .. }, summary) = written?;
    let text = format_summary(&summary, dated.as_ref().map(|(.., new)| new.name()), format);
    if options.is_to_standard_output() {
        text.lines().for_each(output::print_error);
    } else {
        output::print_document(&text)?;
    }
    if let Some(why) = &job.outdated {
        return Err(CliError::Partial(format!(
            "the backup may be outdated, because {why}; no older backup was deleted"
        )));
    }
    if matches!(job.uploads, BackupUploads::Lost) {
        return Err(CliError::Partial(format!(
            "the backup has no uploaded files, and no older backup was deleted; {UPLOADS_LOST}"
        )));
    }
    if summary.missing > 0 {
        return Err(CliError::Partial(format!(
            "{} messages cannot be read in the store, and are not in the backup: `rookery log check` names them",
            summary.missing
        )));
    }
    // The store of 0.1.0 has no place for the time, and opening it for writing would migrate it.
    if (job.identity.is_some() || config.store.kind == StoreKind::Embedded)
        && let Err(error) = runtime.block_on(Box::pin(job.record_success()))
    {
        output::print_error(&format!(
            "warning: the backup is complete, but the servers' metrics will not show it: {error}"
        ));
    }
    let Some(((folder, history, new), keep)) = dated.zip(options.keep) else {
        return Ok(());
    };
    let pruning = Pruning {
        folder: &folder,
        wrapping: rookery_node::wrapping_keys(config)?,
        own: job.keys.secret,
        keep: keep.get(),
    };
    pruning.run(&history, &new)
}

impl CreateArgs {
    fn is_to_standard_output(&self) -> bool {
        self.file.as_deref() == Some(Path::new("-"))
    }
}

impl<'a> BackupJob<'a> {
    async fn new(
        config: &'a RookeryConfig,
        store: &'a StoreReader,
        uploads: UploadsChoice,
        started: u64,
    ) -> Result<Self, CliError> {
        let directory = DataDirectory::at(&config.data_dir);
        let key_store = store.keys(config, &directory)?;
        let keys = key_store.read_checked().await?;
        let outdated = if let StoreReader::Shared(store) = store {
            let is_outdated = store.is_outdated().await.map_err(NodeError::Identity)?;
            is_outdated.then(|| "this standby does not follow its primary".to_owned())
        } else {
            None
        };
        Ok(Self {
            config,
            directory,
            store,
            uploads: uploads.open(config, store, &keys.secret).await?,
            started,
            keys,
            outdated,
            identity: key_store.identity().await?,
        })
    }

    fn destination(
        &self,
        options: &CreateArgs,
        folder: Option<BackupFolder>,
    ) -> Result<Destination, CliError> {
        let Some(folder) = folder else {
            let place = || BackupPlace::File(options.file.clone().unwrap_or_default());
            return Ok(Destination {
                place: place(),
                previous: Some(place()),
                dated: None,
            });
        };
        let wrapping = rookery_node::wrapping_keys(self.config)?;
        let history = BackupHistory::read(&folder, &wrapping, Some(self.keys.secret))?;
        let previous = history
            .candidates("latest")
            .into_iter()
            .find(|it| it.is_readable());
        let new = Generation::new(options.series.clone(), self.started);
        let new = new.outdated(self.outdated.is_some());
        Ok(Destination {
            place: folder.place(&new.name()),
            previous: previous.map(|it| folder.place(&it.name())),
            dated: Some((folder, history, new)),
        })
    }

    async fn write(&self, destination: &Destination) -> Result<BackupSummary, CliError> {
        let Destination {
            place,
            previous,
            dated,
        } = destination;
        let into = place.begin().map_err(|error| place.unwritable(&error))?;
        let key_store = self.store.keys(self.config, &self.directory)?;
        let before = generation(&key_store).await?;
        // Each node of a cluster has its own CA.
        let ca_key = self
            .directory
            .ca_key()?
            .filter(|_| self.config.cluster.listen.is_none());
        let ca_key = ca_key.map(|it| key_store.wrapping().wrap(&it)).transpose();
        let heading = BackupHeader {
            ca_key: ca_key.map_err(NodeError::from)?.unwrap_or_default(),
            has_lost_uploads: matches!(self.uploads, BackupUploads::Lost),
            created_at: self.started,
            version: build::VERSION.to_owned(),
            secret: self
                .keys
                .encode(key_store.wrapping())
                .map_err(NodeError::from)?,
        };
        let position = dated
            .as_ref()
            .map(|(_, history, _)| history.next_position(self.started));
        let mut source: BackupSource<'_> = self.store.source();
        if let BackupUploads::Included(files) = &self.uploads {
            source.files = Some(&**files);
        }
        let mut progress = BackupProgressLine::new("saved");
        let created = create_at(source, heading, position, into, |it| progress.update(it)).await;
        let (into, summary) = created.map_err(|error| match error {
            BackupError::Write(error) => place.unwritable(&error),
            other => failed(other),
        })?;
        let secret = key_store.read_checked().await?.secret;
        if secret != self.keys.secret || generation(&key_store).await? != before {
            let what = "no backup was made: the store was restored meanwhile";
            return Err(CliError::Failed(what.to_owned()));
        }
        let previous = previous.as_ref().filter(|it| it.is_stored());
        self.check_is_no_loss(&summary, previous)?;
        if let (None, Some(previous)) = (dated, previous) {
            self.spare_before_loss(&summary, previous)?;
        }
        into.commit().map_err(|error| place.unwritable(&error))?;
        Ok(summary)
    }

    /// Renames the file that the new backup would replace, if it has much more of some kind of data.
    fn spare_before_loss(&self, new: &BackupSummary, file: &BackupPlace) -> Result<(), CliError> {
        let loss = file.summary()?.and_then(|it| it.data.large_loss(&new.data));
        let (Some(loss), BackupPlace::File(path)) = (loss, file) else {
            return Ok(());
        };
        let mut spared = path.clone().into_os_string();
        spared.push(format!(".before-loss-{}", self.started));
        fs::rename(path, &spared).map_err(|error| file.unwritable(&error))?;
        output::print_error(&format!(
            "warning: the previous backup is kept as {}, because it is from before a large loss ({loss})",
            spared.display()
        ));
        Ok(())
    }

    /// Keeps a server that was installed anew after a disaster from replacing the backups that it is to be restored from.
    fn check_is_no_loss(
        &self,
        summary: &BackupSummary,
        previous: Option<&BackupPlace>,
    ) -> Result<(), CliError> {
        let Some(place) = previous else { return Ok(()) };
        let (name, previous) = match place.read() {
            Err(error) if error.is_damage() => return Ok(()),
            read => (place.name(), read.map_err(|error| place.unreadable(error))?),
        };
        let wrapping = rookery_node::wrapping_keys(self.config)?;
        let keys = ServerKeys::decode(&previous.heading().secret, &wrapping);
        let has_more = |it: BackupSummary| it.total().accounts > summary.total().accounts;
        let loss = if summary.total().accounts == 0 {
            let has_data = if summary.hosts.is_empty() {
                previous.has_data().unwrap_or(true)
            } else {
                place.summary()?.is_some_and(has_more)
            };
            has_data.then(|| format!("the store has no accounts, but {name} has"))
        } else {
            let made = previous.heading().created_at;
            let origin = if keys.ok().is_none_or(|it| it.secret != self.keys.secret) {
                "is of another installation"
            } else if self.identity.as_ref().is_some_and(|it| it.has_lost(made)) {
                "is from before the store was emptied"
            } else {
                return Ok(());
            };
            (place.summary()?.is_some_and(has_more))
                .then(|| format!("{name} {origin}, and has more accounts than this one"))
        };
        loss.map_or(Ok(()), |loss| {
            let what = format!("no backup was made: {loss}; restore that, or move it away");
            Err(CliError::Refused(what))
        })
    }

    async fn record_success(&self) -> Result<(), CliError> {
        if self.config.store.kind == StoreKind::Embedded {
            let keys = KeyStore::new(self.config, &self.directory, None)?;
            return Ok(keys.record_backup().await?);
        }
        store::with_keys(self.config, &self.directory, KeyStore::record_backup).await
    }
}

/// The generation of a shared store.
async fn generation(keys: &KeyStore) -> Result<u64, NodeError> {
    Ok(keys.identity().await?.map_or(0, |it| it.generation))
}
