//! When a file expires: at the age that the current settings allow, or at its uploader's deadline.
//!
//! Releases up to 0.3.0 named a file after its expiry, and delete it at that time. Such a name is *undated*: it does
//! not have the time of the upload. The sweep renames the file before that time, and its URL keeps working.

use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectMeta;
use rookery_lifecycle::{TaskScope, TaskSpawnError};

use crate::address::FileLocation;
use crate::files::{DAY, UploadManager};

/// Interval between scans for expired files.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// How often to retry removing the files of deleted accounts, after the directory or bucket has failed.
const DELETION_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// How often a node checks that the directory or bucket has not lost its content.
const LOSS_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// An undated name does not tell the former setting from an uploader's deadline, which must be kept (XEP-0363,
/// "Ephemeral"). A lifetime of up to this many seconds counts as a deadline.
const MAX_UNDATED_DEADLINE: u64 = 7 * DAY;

/// Returns the days for which messages are archived; 0 is forever.
pub(crate) type ArchiveDays = Arc<dyn Fn() -> u32 + Send + Sync>;

/// A file in the directory or bucket. Times are seconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredFile {
    pub(crate) place: FileLocation,
    pub(crate) size: u64,
    pub(crate) uploaded: u64,
}

/// The age limit of files at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    pub(crate) now: u64,
    /// 0 is no limit.
    pub(crate) days: u32,
}

impl StoredFile {
    pub(crate) fn new(place: FileLocation, size: u64, modified: u64) -> Self {
        Self {
            place,
            size,
            uploaded: place.uploaded().unwrap_or(modified),
        }
    }

    /// `None` if the object is no upload.
    pub(crate) fn of(object: &ObjectMeta) -> Option<Self> {
        let place = FileLocation::from_path(object.location.as_ref())?;
        let modified = u64::try_from(object.last_modified.timestamp()).unwrap_or_default();
        Some(Self::new(place, object.size, modified))
    }

    fn deadline(&self) -> Option<u64> {
        let place = self.place;
        let is_short = place.expires <= self.uploaded.saturating_add(MAX_UNDATED_DEADLINE);
        (place.is_ephemeral() || is_short && !place.is_imported()).then_some(place.expires)
    }

    /// The dated location of a file whose undated name is not going to fit it any more.
    fn renamed_within(&self, seconds: u64, now: u64) -> Option<FileLocation> {
        let is_due = self.place.is_undated() && self.place.expires <= now + seconds;
        (is_due && self.deadline().is_none()).then(|| self.place.dated(self.uploaded))
    }
}

impl Retention {
    pub(crate) fn expiry(self, file: &StoredFile) -> Option<u64> {
        let by_age = (self.days > 0).then(|| file.uploaded + u64::from(self.days) * DAY);
        by_age.into_iter().chain(file.deadline()).min()
    }

    pub(crate) fn keeps(self, file: &StoredFile) -> bool {
        self.expiry(file).is_none_or(|it| it > self.now)
    }

    /// Where the sweep moves a file. It waits for the last day, because nodes of 0.3.0 do not find the new name.
    pub(crate) fn new_location(self, file: &StoredFile) -> Option<FileLocation> {
        let outlives_name = self
            .expiry(file)
            .is_none_or(|it| it > file.place.expires + DAY);
        file.renamed_within(DAY, self.now).filter(|_| outlives_name)
    }

    /// Where a restore puts a file. Its new modification time must not make its name pass for a deadline.
    pub(crate) fn restored_location(self, file: &StoredFile) -> FileLocation {
        file.renamed_within(MAX_UNDATED_DEADLINE + DAY, self.now)
            .unwrap_or(file.place)
    }
}

impl UploadManager {
    /// Sets the age limit that applies while `uploads.max_age_days` is unset. Otherwise there is none.
    pub fn with_archive_days(mut self, days: impl Fn() -> u32 + Send + Sync + 'static) -> Self {
        self.archive_days = Arc::new(days);
        self
    }

    pub(crate) fn retention(&self) -> Retention {
        let days = self.config.get().max_age_days;
        Retention {
            now: self.now(),
            days: days.unwrap_or_else(|| (self.archive_days)()),
        }
    }
}

/// The longest of several age limits, of which 0 is no limit.
pub fn longest_retention(days: impl Iterator<Item = u32>) -> u32 {
    days.max_by_key(|it| (*it == 0, *it)).unwrap_or_default()
}

/// Spawns the background tasks that remove expired files, retry pending deletions, and watch for a loss of all files.
///
/// # Errors
/// When the node is being stopped.
pub fn sweep(files: UploadManager, scope: &TaskScope) -> Result<(), TaskSpawnError> {
    let (retrying, watching) = (files.clone(), files.clone());
    scope.spawn("upload deletions", async move {
        loop {
            if let Err(error) = retrying.retry_deletions().await {
                tracing::warn!(%error, "cannot remove the uploads of deleted accounts; will retry");
            }
            tokio::time::sleep(DELETION_RETRY_INTERVAL).await;
        }
    })?;
    scope.spawn("upload marker", async move {
        loop {
            // The check reports a loss to the health report, and requests report other failures.
            drop(watching.check_not_lost().await);
            tokio::time::sleep(LOSS_CHECK_INTERVAL).await;
        }
    })?;
    scope.spawn("uploads", async move {
        let mut again = tokio::time::interval(SWEEP_INTERVAL);
        loop {
            again.tick().await;
            if let Err(error) = files.record_existing_files().await {
                tracing::warn!(%error, "cannot mark the upload directory or bucket as used; will retry");
            }
            match files.file_store.sweep(files.retention()).await {
                Ok(0) => {}
                Ok(removed) => {
                    files.metrics.expired.add(removed);
                    tracing::info!(removed, "removed expired uploads");
                }
                Err(error) => tracing::warn!(%error, "cannot list or remove expired uploads; check the directory or bucket and its credentials"),
            }
        }
    })
}
