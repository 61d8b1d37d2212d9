//! Mapping of message log errors to `StoreError`.

use std::io;

use rookery_storage::StoreError;

use super::journal::JournalError;
use crate::failure::EmbeddedStoreError;

/// Converts an error of the message log's SQLite index to a `StoreError`.
pub(crate) fn of_sqlite(error: rusqlite::Error) -> StoreError {
    EmbeddedStoreError::Sqlite(error).to_store_error()
}

/// Converts an error in reading or writing the message log's segment files to a `StoreError`.
pub(crate) fn of_journal(error: JournalError) -> StoreError {
    match error {
        JournalError::Damaged(_) | JournalError::Newer { .. } => {
            StoreError::Corrupt(error.to_string())
        }
        JournalError::Io(error) => of_io(error),
    }
}

/// Converts an I/O error to a `StoreError`.
pub(crate) fn of_io(error: io::Error) -> StoreError {
    StoreError::Unavailable(match error.kind() {
        io::ErrorKind::StorageFull => "the disk is full".to_owned(),
        io::ErrorKind::ReadOnlyFilesystem => "the file system is read-only".to_owned(),
        _ => error.to_string(),
    })
}
