//! Read-only access to the index from another process.

use std::path::Path;

use rusqlite::Connection;

use super::{APPLICATION_ID, VERSION};
use crate::backup::{FilesError, open_beside};
use crate::open::OpenError;

/// Opens the index read-only while the server may be writing it.
pub(crate) fn open_to_read(path: &Path) -> Result<Connection, FilesError> {
    let connection = open_beside(path)?;
    let pragma = |name| connection.pragma_query_value(None, name, |row| row.get::<_, i32>(0));
    let header = (|| Ok((pragma("application_id")?, pragma("user_version")?)))();
    match header.map_err(|error| OpenError::from_sqlite(path, "reading its header", error))? {
        (APPLICATION_ID, VERSION) => Ok(connection),
        (APPLICATION_ID, found) if found < VERSION => Err(FilesError::Earlier(path.to_owned())),
        (APPLICATION_ID, found) => Err(FilesError::Open(OpenError::Newer {
            path: path.to_owned(),
            found: usize::try_from(found).unwrap_or_default(),
            known: usize::try_from(VERSION).unwrap_or_default(),
        })),
        _ => Err(FilesError::Open(OpenError::NotAStore {
            path: path.to_owned(),
        })),
    }
}
