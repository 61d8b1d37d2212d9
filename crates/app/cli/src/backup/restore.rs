//! `rookery backup restore`: restores a backup into the store.
//!
//! The backup is verified first, so nothing is restored from a damaged one. A full restore into the embedded store
//! writes to a staging directory and moves the files when complete, so no server starts with a partial restore.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use rookery_admin::AdminClient;
use rookery_backup::{
    BackupHostTotals, BackupReader, BackupSummary, RestoreScope, RestoreSummary, RestoreTarget,
    restore,
};
use rookery_files::UploadManager;
use rookery_stanza::BareJid;
use rookery_storage::backup::{AccountExportStore, UploadBackupStore};
use rookery_storage_embedded::{
    BackupSourceError, EmbeddedBackupSource, EmbeddedDurability, EmbeddedOpenError, StoreLock,
    StoreLockError,
};
use rookery_telemetry::MetricRegistry;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::progress::BackupProgressLine;
use super::{counts, failed, named_counts, verify};
use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::output;
use crate::store::import_target;
use rookery_config::{RookeryConfig, StoreKind};
use rookery_node::{DataDirectory, NodeError, OpenedStoreBackend, OpenedStores};

/// The directory inside `data_dir` that a full restore writes to, before its files replace the store.
const STAGING_DIRECTORY: &str = "restoring";

/// The error text for a full restore into a store that has accounts.
const STORE_NOT_EMPTY: &str = "the store has accounts, and a full restore needs an empty one";
const PARTIAL_RESTORE_HINT: &str =
    "to restore missing accounts, name an account (--account) or a host (--host)";

/// The inputs of `rookery backup restore`: the backup file, the server configuration and the accounts to restore.
#[derive(Debug)]
pub(super) struct RestoreJob<'a> {
    file: &'a Path,
    config: &'a RookeryConfig,
    scope: RestoreScope,
    /// Whether the backup includes uploaded files.
    has_uploads: bool,
}

// === impl RestoreJob ===

impl<'a> RestoreJob<'a> {
    pub(super) fn new(
        file: &'a Path,
        config: &'a RookeryConfig,
        account: Option<String>,
        host: Option<String>,
    ) -> Result<Self, CliError> {
        let address = |text: String| {
            let parsed = BareJid::parse(&text);
            parsed.map_err(|error| CliError::Usage(format!("{text} is not an address: {error}")))
        };
        let only = match (account, host) {
            (Some(account), _) => RestoreScope::Account(address(account)?),
            (None, Some(host)) => RestoreScope::Host(address(host)?.domain().to_owned()),
            (None, None) => RestoreScope::All,
        };
        Ok(Self {
            file,
            config,
            scope: only,
            has_uploads: false,
        })
    }

    pub(super) fn execute(mut self, format: OutputFormat) -> Result<(), CliError> {
        // A restore needs a stopped server, except for a partial restore into a shared store, which only adds missing
        // accounts.
        let may_run =
            self.config.store.kind != StoreKind::Embedded && self.scope != RestoreScope::All;
        if !may_run && AdminClient::connect(&self.config.admin_socket())?.is_some() {
            let what = "a server runs with this configuration: stop it first";
            return Err(CliError::Refused(what.to_owned()));
        }
        self.has_uploads = verify(self.file)?.total().files > 0;
        let runtime = rookery_node::control_runtime(self.config)?;
        let directory = DataDirectory::prepare(&self.config.data_dir)?;
        let restored = if self.config.store.kind == StoreKind::Embedded
            && self.scope == RestoreScope::All
        {
            self.replace_files(&runtime, &directory)?
        } else {
            let restored = self.open_and_restore(&runtime, self.config, &directory);
            restored.map_err(|failure| {
                let rest = "the accounts restored so far are complete; `--host` restores the rest of a host";
                with_note(failure, rest)
            })?
        };
        self.report(&restored, format)
    }

    fn report(&self, restored: &RestoreSummary, format: OutputFormat) -> Result<(), CliError> {
        let RestoreSummary {
            accounts,
            rooms,
            services,
            messages,
            files,
            skipped_files,
            existing,
        } = *restored;
        let entities = accounts + rooms + services;
        if entities > 0 || self.scope == RestoreScope::All {
            let totals = BackupHostTotals {
                accounts,
                rooms,
                services,
                messages,
                files,
            };
            let json = json!({
                "answer": "restored",
                "total": named_counts(&totals).collect::<Value>(),
                "existing": existing,
                "skipped_uploads": skipped_files,
            });
            format.print_result(&format!("restored: {}", counts(&totals)), &json)?;
        }
        if skipped_files > 0 {
            return Err(CliError::Partial(format!(
                "{skipped_files} uploads were left out: this server stores none, or its secret differs from the \
                 backup's, so their links would not work"
            )));
        }
        match (entities, existing) {
            (0, 0) if self.scope != RestoreScope::All => {
                Err(CliError::Refused("the backup has no such account".to_owned()))
            }
            (_, 0) => Ok(()),
            (0, _) => Err(CliError::Refused(
                "existing accounts are not overwritten: remove the account with `rookery user delete`, then restore it".to_owned(),
            )),
            _ => Err(CliError::Partial(format!("existing accounts skipped: {existing}"))),
        }
    }

    /// Opens the existing store, and restores the backup's accounts into it.
    fn open_and_restore(
        &self,
        runtime: &Runtime,
        config: &RookeryConfig,
        directory: &DataDirectory,
    ) -> Result<RestoreSummary, CliError> {
        runtime.block_on(async {
            let registry = MetricRegistry::new();
            let opened = OpenedStores::open(config, directory, runtime.handle(), &registry);
            let stores = Box::pin(opened).await?;
            let restored = self.restore_into(&stores, directory).await;
            stores.close().await;
            restored
        })
    }

    async fn restore_into(
        &self,
        stores: &OpenedStores,
        directory: &DataDirectory,
    ) -> Result<RestoreSummary, CliError> {
        if let OpenedStoreBackend::Shared(store) = stores.adapter() {
            let hosts = store.hosts().await;
            let hosts = hosts.map_err(|error| CliError::Failed(error.to_string()))?;
            if self.scope == RestoreScope::All && !hosts.is_empty() {
                let anew = match self.config.store.kind {
                    StoreKind::Redis => "set another store.redis.prefix",
                    _ => "use a new database",
                };
                return Err(CliError::Refused(format!(
                    "{STORE_NOT_EMPTY}: to start afresh, {anew}; {PARTIAL_RESTORE_HINT}"
                )));
            }
        }
        let target = import_target(stores);
        let file = File::open(self.file);
        let file = file.map_err(|error| CliError::Unreadable(self.name(), error))?;
        let backup = BackupReader::open(file).map_err(failed)?;
        let secret = <[u8; 32]>::try_from(backup.heading().secret.as_slice());
        let secret =
            secret.map_err(|_| CliError::Refused("the backup has no secret".to_owned()))?;
        // Write the secret first, so that partial restores can complete an interrupted full one.
        if self.scope == RestoreScope::All {
            directory.replace_secret(&secret)?;
        }
        let uploads = self.open_uploads(&secret)?;
        let files = uploads
            .as_ref()
            .map(|files| -> &dyn UploadBackupStore { files });
        let target = RestoreTarget { files, ..target };
        let mut progress = BackupProgressLine::new();
        let update = |summary: &BackupSummary| progress.update(summary);
        let restored = restore(backup, target, &self.scope, update).await;
        let restored = restored.map_err(failed)?;
        if restored.accounts > 0 && directory.secret()? != secret {
            output::print_error(
                "this server's secret differs from the backup's: clients must log in with their passwords once",
            );
        }
        Ok(restored)
    }

    /// Opens the upload store; `None` if no uploaded files are to be restored.
    ///
    /// Upload URLs depend on the server's secret. A partial restore keeps the current secret, so it restores uploaded
    /// files only if the backup has the same secret.
    fn open_uploads(&self, secret: &[u8; 32]) -> Result<Option<UploadManager>, CliError> {
        let directory = DataDirectory::prepare(&self.config.data_dir)?;
        if !self.has_uploads || (self.scope != RestoreScope::All && directory.secret()? != *secret)
        {
            return Ok(None);
        }
        Ok(rookery_node::open_files_with_secret(
            self.config,
            &directory,
            secret,
            &MetricRegistry::new(),
        )?)
    }

    fn name(&self) -> String {
        self.file.display().to_string()
    }

    /// Restores the backup into a staging directory, whose files then replace the empty store.
    fn replace_files(
        &self,
        runtime: &Runtime,
        directory: &DataDirectory,
    ) -> Result<RestoreSummary, CliError> {
        let data = &self.config.data_dir;
        let _node = lock(&data.join("node"))?;
        let _store = lock(&directory.store())?;
        check_store_is_empty(runtime, data, directory)?;
        let staging = data.join(STAGING_DIRECTORY);
        remove(&staging)?;
        let restored = self
            .restore_to_staging(runtime, &staging)
            .and_then(|restored| {
                let moved = move_files(&staging, data, &directory.store());
                moved.map_err(|error| unusable(data, error))?;
                Ok(restored)
            });
        remove(&staging)?;
        restored.map_err(|failure| with_note(failure, "nothing was restored"))
    }

    fn restore_to_staging(
        &self,
        runtime: &Runtime,
        staging: &Path,
    ) -> Result<RestoreSummary, CliError> {
        let mut config = self.config.clone();
        // Skip syncing each write: the whole staging directory is synced once, at the end.
        config.store.embedded.durability = EmbeddedDurability::Unsynced;
        config.store.log.durability = EmbeddedDurability::Unsynced;
        let restored =
            self.open_and_restore(runtime, &config, &DataDirectory::prepare(staging)?)?;
        sync(staging).map_err(|error| unusable(staging, error))?;
        Ok(restored)
    }
}

/// Appends a note such as "nothing was restored" to the message of a `CliError::Failed`.
fn with_note(failure: CliError, rest: &str) -> CliError {
    match failure {
        CliError::Failed(text) => CliError::Failed(format!("{text}; {rest}")),
        other => other,
    }
}

fn lock(path: &Path) -> Result<StoreLock, CliError> {
    StoreLock::take(path).map_err(|error| match error {
        StoreLockError::Held(process) => {
            let path = path.to_owned();
            NodeError::from(EmbeddedOpenError::InUse { path, process }).into()
        }
        StoreLockError::File(error) => unusable(path, error),
    })
}

fn unusable(path: &Path, error: io::Error) -> CliError {
    let path = path.to_owned();
    NodeError::File {
        path,
        source: error,
    }
    .into()
}

/// Fails if the existing store has accounts or cannot be read.
fn check_store_is_empty(
    runtime: &Runtime,
    data: &Path,
    directory: &DataDirectory,
) -> Result<(), CliError> {
    let anew = format!("to start afresh, move {} away", data.display());
    let unknown = |error: String| CliError::Refused(format!("{error}; {anew}"));
    let files = match EmbeddedBackupSource::open(&directory.store(), &directory.messages()?) {
        Ok(files) => files,
        Err(BackupSourceError::Missing(_)) => return Ok(()),
        Err(error) => return Err(unknown(error.to_string())),
    };
    let hosts = runtime.block_on(files.hosts());
    if hosts
        .map_err(|error| unknown(error.to_string()))?
        .is_empty()
    {
        return Ok(());
    }
    Err(CliError::Refused(format!(
        "{STORE_NOT_EMPTY}: {anew}; {PARTIAL_RESTORE_HINT}"
    )))
}

fn remove(path: &Path) -> Result<(), CliError> {
    remove_any(path).map_err(|error| unusable(path, error))
}

/// Removes a file or a directory, if it exists.
fn remove_any(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Syncs all files and directories below `folder`.
fn sync(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            sync(&path)?;
        } else {
            File::open(path)?.sync_all()?;
        }
    }
    File::open(folder)?.sync_all()
}

/// Replaces the empty store with the restored files. The database file moves last, so that an interrupted move leaves
/// no database rather than an incomplete store.
fn move_files(from: &Path, to: &Path, store: &Path) -> io::Result<()> {
    for ending in ["", "-wal", "-shm"] {
        let mut earlier = store.as_os_str().to_owned();
        earlier.push(ending);
        remove_any(earlier.as_ref())?;
    }
    let mut names = Vec::new();
    for entry in fs::read_dir(from)? {
        names.push(entry?.file_name());
    }
    names.sort_by_key(|name| store.file_name() == Some(name));
    let is_lock = |name: &OsString| Path::new(name).extension() == Some("lock".as_ref());
    for name in names.iter().filter(|name| !is_lock(name)) {
        remove_any(&to.join(name))?;
        fs::rename(from.join(name), to.join(name))?;
    }
    File::open(to)?.sync_all()
}
