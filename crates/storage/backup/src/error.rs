//! Errors of creating, reading and restoring backups.

use std::io;

use rookery_storage::StoreError;

/// Why a backup could not be created, read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The input is not a backup.
    #[error("this file is not a backup made by `rookery backup create`")]
    NotABackup,
    /// A newer version created the backup.
    #[error(
        "the backup has format {found}, and this rookery reads formats up to {known}: use the newer rookery that made it"
    )]
    Newer {
        /// The format version of the backup.
        found: u32,
        /// The newest format version that this release can read.
        known: u32,
    },
    /// The backup is corrupt or truncated.
    #[error("the backup is damaged at byte {at}: {what}; use another backup")]
    Damaged {
        /// Byte offset of the damaged block.
        at: u64,
        /// A description of the damage.
        what: String,
    },
    /// Reading the input failed.
    #[error("the backup cannot be read: {0}")]
    Read(io::Error),
    /// Writing the output failed.
    #[error("the backup cannot be written: {0}")]
    Write(io::Error),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl BackupError {
    /// Whether the bytes were read, and are no valid backup. After any other error, nothing is known about them.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::NotABackup | Self::Damaged { .. })
    }
}
