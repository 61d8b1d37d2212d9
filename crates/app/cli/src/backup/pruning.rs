//! `--keep`: deletes the dated backups that newer, verified ones make needless.

use std::io::ErrorKind;

use rookery_backup::{BackupError, BackupSummary, DataCounts, Generation};
use rookery_identity::{ServerKeys, WrappingKeys};

use super::history::{BackupHistory, Installation};
use super::place::BackupFolder;
use super::progress::BackupProgressLine;
use crate::exit::CliError;
use crate::output;

/// The pruning of one series.
pub(super) struct Pruning<'a> {
    pub(super) folder: &'a BackupFolder,
    pub(super) wrapping: WrappingKeys,
    pub(super) own: Installation,
    pub(super) keep: usize,
}

/// The result of reading a whole backup.
enum Verdict {
    Intact(BackupSummary),
    Foreign,
    Damaged(BackupError),
    /// Why its owner or its content is unknown.
    Unknown(String),
}

impl Pruning<'_> {
    /// Deletes backups of the series of `new`, which followed all in `history`, until `keep` intact ones are left.
    ///
    /// A file that is damaged or has no accounts never displaces a backup that has some. Outdated ones do not count.
    pub(super) fn run(&self, history: &BackupHistory, new: &Generation) -> Result<(), CliError> {
        let failed = |why: String| {
            let what = "the new backup cannot be verified, so no older one was deleted";
            Err(CliError::Partial(format!("{what}: {why}")))
        };
        // The most that any newer, kept backup has of each kind of data.
        let mut kept: DataCounts = match self.verify(&new.name()) {
            Verdict::Intact(summary) => summary.data,
            Verdict::Foreign => return failed("another installation has replaced it".to_owned()),
            Verdict::Damaged(error) => return failed(error.to_string()),
            Verdict::Unknown(why) => return failed(why),
        };
        let earlier = history.backups.iter().rev().map(|it| &it.generation);
        let (mut files, mut good) = (1, 1);
        // With no limit, these are only the remains of interrupted backups.
        let mut obsolete = new.obsolete(&history.names, usize::MAX);
        for generation in earlier.filter(|it| it.series() == new.series() && *it != new) {
            let (name, counts) = (generation.name(), !generation.is_outdated());
            let warn = |what: &str| output::print_error(&format!("warning: {name} {what}"));
            let summary = match self.verify(&name) {
                Verdict::Foreign => continue,
                Verdict::Unknown(why) => {
                    warn(&format!("is kept, because it cannot be checked: {why}"));
                    continue;
                }
                Verdict::Damaged(error) => {
                    warn(&format!("does not count as a backup: {error}"));
                    None
                }
                Verdict::Intact(summary) => Some(summary).filter(|_| counts),
            };
            let total = summary.as_ref().map(BackupSummary::total);
            let is_good = total.is_some_and(|it| it.accounts + it.rooms > 0);
            files += usize::from(counts);
            good += usize::from(is_good);
            let data = summary.map(|it| it.data).unwrap_or_default();
            if !(counts && files <= self.keep || is_good && good <= self.keep) {
                let Some(loss) = data.large_loss(&kept) else {
                    obsolete.push(name);
                    continue;
                };
                warn(&format!(
                    "is kept, as the last backup from before a large loss ({loss}); if that loss was intended, run \
                     `rookery backup delete {name}`"
                ));
            }
            kept.raise_to(&data);
        }
        obsolete.iter().try_for_each(|name| self.delete(name))
    }

    fn verify(&self, name: &str) -> Verdict {
        let verdict = self.folder.place(name).read().and_then(|backup| {
            Ok(
                match ServerKeys::decode(&backup.heading().secret, &self.wrapping) {
                    Ok(keys) if keys.secret == self.own => {
                        let mut progress = BackupProgressLine::new("verified");
                        Verdict::Intact(backup.verify(|it| progress.update(it))?)
                    }
                    Ok(_) => Verdict::Foreign,
                    Err(error) => Verdict::Unknown(error.to_string()),
                },
            )
        });
        verdict.unwrap_or_else(|error| {
            if error.is_damage() {
                Verdict::Damaged(error)
            } else {
                Verdict::Unknown(error.to_string())
            }
        })
    }

    fn delete(&self, name: &str) -> Result<(), CliError> {
        match self.folder.place(name).remove() {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(CliError::Partial(format!(
                "the backup is complete, but {name} cannot be deleted: {error}"
            ))),
            _ => Ok(()),
        }
    }
}
