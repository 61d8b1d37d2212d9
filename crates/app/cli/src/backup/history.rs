//! The dated backups of one place, in the order in which they were made, and which is the latest.

use rookery_backup::{BackupError, Generation};
use rookery_identity::{ServerKeys, WrappingKeys};
use rookery_lifecycle::Clock;

use super::place::{BackupFolder, BackupPlace, OpenBackup};
use super::{failed, format_time};
use crate::exit::CliError;

/// By how many milliseconds a backup's clock may be ahead of this machine's.
const CLOCK_TOLERANCE: u64 = 10 * 60 * 1000;

/// The server's secret, which tells installations apart. A restore keeps it.
pub(super) type Installation = [u8; 32];

/// The dated backups of a directory or bucket.
pub(super) struct BackupHistory {
    /// The names of all files.
    pub(super) names: Vec<String>,
    /// Oldest first.
    pub(super) backups: Vec<DatedBackup>,
    /// The server's installation, if the place has a backup of its accounts.
    pub(super) own: Option<Installation>,
}

pub(super) struct DatedBackup {
    pub(super) generation: Generation,
    start: Result<BackupStart, BackupError>,
    is_from_future: bool,
}

/// The metadata in the first block of a backup.
pub(super) struct BackupStart {
    pub(super) created_at: u64,
    position: Option<u64>,
    /// `None` if `store.key_file` does not decrypt the backup's keys.
    pub(super) installation: Option<Installation>,
    pub(super) has_accounts: bool,
}

impl BackupStart {
    pub(super) fn read(place: &BackupPlace, wrapping: &WrappingKeys) -> Result<Self, CliError> {
        Self::of(place.open()?, wrapping).map_err(failed)
    }

    fn of(backup: OpenBackup, wrapping: &WrappingKeys) -> Result<Self, BackupError> {
        let keys = ServerKeys::decode(&backup.heading().secret, wrapping);
        Ok(Self {
            created_at: backup.heading().created_at,
            position: backup.position(),
            installation: keys.ok().map(|it| it.secret),
            has_accounts: backup.has_accounts()?,
        })
    }
}

impl DatedBackup {
    pub(super) fn name(&self) -> String {
        self.generation.name()
    }

    pub(super) fn is_readable(&self) -> bool {
        self.start.is_ok()
    }

    /// Whether the file has only the name of a backup.
    pub(super) fn is_no_backup(&self) -> bool {
        matches!(self.start, Err(BackupError::NotABackup))
    }

    pub(super) fn installation(&self) -> Option<Installation> {
        self.start.as_ref().ok()?.installation
    }

    pub(super) fn has_accounts(&self) -> bool {
        self.start.as_ref().is_ok_and(|it| it.has_accounts)
    }

    pub(super) fn is_foreign_to(&self, own: Option<Installation>) -> bool {
        self.installation()
            .zip(own)
            .is_some_and(|(it, own)| it != own)
    }

    fn time(&self) -> u64 {
        let start = self.start.as_ref();
        start.map_or_else(|_| self.generation.time(), |it| it.created_at)
    }

    fn recorded_position(&self) -> Option<u64> {
        self.start.as_ref().ok()?.position
    }

    fn position(&self) -> u64 {
        self.recorded_position().unwrap_or_else(|| self.time())
    }

    /// Sorts by age. A backup with no other position than a time in the future may have any age, and goes first.
    pub(super) fn order(&self) -> (bool, u64) {
        let is_known = !self.is_from_future || self.recorded_position().is_some();
        (is_known, self.position())
    }
}

impl BackupHistory {
    /// Reads the start of each backup. `own` is the installation of the server that asks, if it has one.
    pub(super) fn read(
        folder: &BackupFolder,
        wrapping: &WrappingKeys,
        own: Option<Installation>,
    ) -> Result<Self, CliError> {
        let (names, now) = (folder.names()?, Clock::system().unix_millis());
        let read = |generation: Generation| {
            let start = folder.place(&generation.name()).read();
            let start = start.and_then(|it| BackupStart::of(it, wrapping));
            let created_at = start.as_ref().map_or(0, |it| it.created_at);
            DatedBackup {
                is_from_future: generation.time().max(created_at) > now + CLOCK_TOLERANCE,
                start,
                generation,
            }
        };
        let mut backups: Vec<_> = Generation::all(&names).into_iter().map(read).collect();
        backups.sort_by_key(DatedBackup::order);
        let is_here = backups
            .iter()
            .any(|it| it.has_accounts() && it.installation() == own);
        Ok(Self {
            names,
            backups,
            own: own.filter(|_| is_here),
        })
    }

    /// The position of a backup that starts now, which is after all others.
    pub(super) fn next_position(&self, now: u64) -> u64 {
        let after = self
            .backups
            .iter()
            .map(|it| it.position().saturating_add(1));
        after.fold(now, u64::max)
    }

    /// The backups that `latest` or a series can mean, newest first. Those without accounts count only if all are so.
    pub(super) fn candidates(&self, wanted: &str) -> Vec<&DatedBackup> {
        let mut found: Vec<_> = self.backups.iter().rev().collect();
        found.retain(|it| {
            let generation = &it.generation;
            generation.is_among(wanted) && !generation.is_outdated() && !it.is_foreign_to(self.own)
        });
        if found.iter().any(|it| it.has_accounts()) {
            found.retain(|it| it.has_accounts() || !it.is_readable());
        }
        found
    }

    /// The name and the explanation of what is wrong with a backup.
    pub(super) fn state(&self, backup: &DatedBackup) -> Option<(&'static str, String)> {
        let newest = || {
            self.backups
                .iter()
                .rev()
                .filter(|it| it.has_accounts())
                .find_map(DatedBackup::installation)
        };
        Some(match &backup.start {
            Err(error) if error.is_damage() => ("unreadable", error.to_string()),
            Err(error) => ("unavailable", error.to_string()),
            Ok(_) if backup.generation.is_outdated() => (
                "outdated",
                "its data may be much older than its name".to_owned(),
            ),
            Ok(start) if !start.has_accounts => ("empty", "it has no accounts".to_owned()),
            Ok(_) if backup.is_foreign_to(self.own.or_else(newest)) => {
                ("foreign", "it is of another installation".to_owned())
            }
            Ok(_) if backup.is_from_future => {
                let now = format_time(Clock::system().unix_millis());
                (
                    "future",
                    format!("its date is in the future; this machine's clock shows {now}"),
                )
            }
            Ok(_) => return None,
        })
    }

    /// The backups among `wanted` that seem newer than `chosen`.
    pub(super) fn passed_over(&self, wanted: &str, chosen: &DatedBackup) -> Vec<&DatedBackup> {
        let seems_newer = |it: &&DatedBackup| {
            it.order() > chosen.order() || it.generation.time() > chosen.generation.time()
        };
        let among = self
            .backups
            .iter()
            .filter(|it| it.generation.is_among(wanted));
        among.filter(seems_newer).collect()
    }
}
