//! Read-only access to the index from another process.

use std::path::Path;

use rusqlite::Connection;

use super::{APPLICATION_ID, VERSION};
use crate::backup::{BackupSourceError, open_concurrent_reader};
use crate::open::EmbeddedOpenError;

/// Opens the index read-only while the server may be writing it.
pub(crate) fn open_to_read(path: &Path) -> Result<Connection, BackupSourceError> {
    let connection = open_concurrent_reader(path)?;
    let pragma = |name| connection.pragma_query_value(None, name, |row| row.get::<_, i32>(0));
    let header = (|| Ok((pragma("application_id")?, pragma("user_version")?)))();
    match header
        .map_err(|error| EmbeddedOpenError::from_sqlite(path, "reading its header", error))?
    {
        (APPLICATION_ID, VERSION) => Ok(connection),
        (APPLICATION_ID, found) if found < VERSION => {
            Err(BackupSourceError::NotMigrated(path.to_owned()))
        }
        (APPLICATION_ID, found) => Err(BackupSourceError::Open(EmbeddedOpenError::Newer {
            path: path.to_owned(),
            found: usize::try_from(found).unwrap_or_default(),
            known: usize::try_from(VERSION).unwrap_or_default(),
        })),
        _ => Err(BackupSourceError::Open(EmbeddedOpenError::NotAStore {
            path: path.to_owned(),
        })),
    }
}
