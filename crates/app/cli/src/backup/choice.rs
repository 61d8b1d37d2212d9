//! Finds the backup that a command names, and says which others it passes over.

use std::path::PathBuf;

use clap::Args;
use rookery_backup::{BackupSummary, Generation};
use rookery_config::RookeryConfig;
use rookery_identity::ServerKeys;
use rookery_stanza::BareJid;
use rookery_storage::backup::AccountBackup;
use tokio::runtime::Runtime;

use super::failed;
use super::history::{BackupHistory, DatedBackup, Installation};
use super::place::{BackupFolder, BackupPlace};
use super::progress::BackupProgressLine;
use crate::exit::CliError;
use crate::output;

/// The arguments that name an existing backup.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct BackupChoice {
    /// The backup file
    file: Option<PathBuf>,
    /// A backup in the configured directory or bucket: `latest`, a series, or a name from `rookery backup list`
    #[arg(long, value_name = "BACKUP")]
    from: Option<String>,
}

/// The backup that a command works with.
#[derive(Debug)]
pub(super) struct ChosenBackup {
    pub(super) place: BackupPlace,
    /// The name of a dated backup, or else the path.
    pub(super) name: String,
    /// The backup to try if this one is damaged.
    previous: Option<String>,
}

impl BackupChoice {
    pub(super) fn is_dated(&self) -> bool {
        self.from.is_some()
    }

    /// Finds the backup. `own` is the installation of the server that asks, if it has one.
    pub(super) fn find(
        &self,
        config: &RookeryConfig,
        runtime: &Runtime,
        own: Option<Installation>,
    ) -> Result<ChosenBackup, CliError> {
        let Some(wanted) = &self.from else {
            let place = BackupPlace::File(self.file.clone().unwrap_or_default());
            return Ok(ChosenBackup::named(place.name(), place));
        };
        let folder = BackupFolder::open(config, runtime)?;
        if Generation::find(&folder.names()?, wanted).as_ref() == Some(wanted) {
            return Ok(ChosenBackup::named(wanted.clone(), folder.place(wanted)));
        }
        let wrapping = rookery_node::wrapping_keys(config).unwrap_or_default();
        let history = BackupHistory::read(&folder, &wrapping, own)?;
        let candidates = history.candidates(wanted);
        let Some((chosen, earlier)) = candidates.split_first() else {
            return Err(CliError::Refused(format!(
                "there is no backup {wanted} that can be used; `rookery backup list` lists all, with their states"
            )));
        };
        check_is_unambiguous(&folder, chosen, earlier)?;
        for backup in history.passed_over(wanted, chosen) {
            let why = history.state(backup).map(|(_, why)| why);
            let why = why.unwrap_or_else(|| "it was made earlier, despite its date".to_owned());
            output::print_error(&format!("warning: passing over {}: {why}", backup.name()));
        }
        if let Some((_, why)) = history.state(chosen).filter(|_| chosen.is_readable()) {
            output::print_error(&format!("warning: {}: {why}", chosen.name()));
        }
        Ok(ChosenBackup {
            place: folder.place(&chosen.name()),
            name: chosen.name(),
            previous: earlier
                .iter()
                .find(|it| it.is_readable())
                .map(|it| it.name()),
        })
    }
}

/// Fails if the candidates are of several installations, unless the newest one has evidently succeeded the others.
fn check_is_unambiguous(
    folder: &BackupFolder,
    chosen: &DatedBackup,
    earlier: &[&DatedBackup],
) -> Result<(), CliError> {
    let own = chosen.installation();
    let mut rest = earlier.iter().skip_while(|it| !it.is_foreign_to(own));
    let Some(rival) = rest.next().map(|it| it.name()) else {
        return Ok(());
    };
    let accounts = |name: &str| {
        let summary = folder.place(name).summary()?;
        Ok::<_, CliError>(summary.map(|it| it.total().accounts))
    };
    let name = chosen.name();
    if rest.any(|it| it.installation() == own) || accounts(&rival)? > accounts(&name)? {
        return Err(CliError::Refused(format!(
            "the backups are of several installations: name one with --from, such as {name} or {rival}"
        )));
    }
    output::print_error(&format!(
        "warning: {rival} is of another installation than {name}"
    ));
    Ok(())
}

impl ChosenBackup {
    fn named(name: String, place: BackupPlace) -> Self {
        let file = name.rsplit('/').next().unwrap_or_default().to_owned();
        if Generation::all(&[file]).iter().any(Generation::is_outdated) {
            output::print_error(&format!(
                "warning: {name} is marked as outdated: its data may be much older than its name"
            ));
        }
        Self {
            place,
            name,
            previous: None,
        }
    }

    /// Reads and verifies the whole backup. Also returns those of the `wanted` entities that it has.
    pub(super) fn verify(
        &self,
        config: &RookeryConfig,
        wanted: &[BareJid],
    ) -> Result<(BackupSummary, Vec<AccountBackup>), CliError> {
        let verified = self.place.open().and_then(|backup| {
            let wrapping = rookery_node::wrapping_keys(config).unwrap_or_default();
            if let Err(error) = ServerKeys::decode(&backup.heading().secret, &wrapping) {
                output::print_error(&format!(
                    "warning: this configuration cannot restore the backup's keys: {error}"
                ));
            }
            let mut progress = BackupProgressLine::new("verified");
            let verified = backup.verify_and_read(wanted, |it| progress.update(it));
            verified.map_err(failed)
        });
        verified.map_err(|error| match error {
            CliError::Refused(why) => {
                let previous = self.previous.as_ref();
                let remedy = previous.map(|it| format!("; for the one before it, use --from {it}"));
                CliError::Refused(format!(
                    "{}: {why}{}",
                    self.name,
                    remedy.unwrap_or_default()
                ))
            }
            other => other,
        })
    }
}
