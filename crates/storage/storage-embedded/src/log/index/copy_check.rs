//! Startup check of the message log's index. An index is unusable if it is damaged, or if it is an inconsistent copy
//! taken from a running server.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use rusqlite::{Connection, OptionalExtension};

use super::checkpoint;
use crate::open::{self, EmbeddedOpenError, IntegrityCheckDepth};

/// Whether the index file is the original or a copy taken while it was in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IndexFileCopyStatus {
    /// The file was not copied while in use: the server closed it or was killed. SQLite guarantees that it is
    /// consistent.
    Original,
    /// The file is a copy of an index that was in use.
    Copied,
}

/// Inode and creation time, which distinguish a file from its copies.
fn identity(path: &Path) -> io::Result<String> {
    let metadata = fs::metadata(path)?;
    let created = metadata.created().ok();
    let created = created.and_then(|created| created.duration_since(UNIX_EPOCH).ok());
    let created = created.unwrap_or_default().as_nanos();
    Ok(format!("{} {created}", metadata.ino()))
}

impl IndexFileCopyStatus {
    /// Detects whether the index at `path` is the original file, or a copy taken while it was in use.
    pub(crate) fn detect(connection: &Connection, path: &Path) -> rusqlite::Result<Self> {
        let file = connection.query_row("SELECT file FROM state", [], |row| row.get(0));
        let file: Option<String> = file.optional()?.flatten();
        let is_here = |file: String| identity(path).is_ok_and(|here| here == file);
        Ok(if file.is_none_or(is_here) {
            Self::Original
        } else {
            Self::Copied
        })
    }

    /// Marks the index as in use: stores the file's inode and creation time in the index, and syncs
    /// it. A copy of the file that is taken while the server runs can then be detected, because the
    /// copy has a different inode and creation time.
    pub(crate) fn mark_in_use(connection: &Connection, path: &Path) -> rusqlite::Result<()> {
        let file = identity(path).unwrap_or_default();
        connection.execute("UPDATE state SET file = ?1", [file])?;
        checkpoint(connection).map(drop)
    }

    /// Checkpoints the index, then clears its in-use flag: from now on a copy of the file is consistent.
    pub(crate) fn mark_closed(connection: &Connection) -> rusqlite::Result<()> {
        checkpoint(connection)?;
        connection.execute("UPDATE state SET file = NULL", [])?;
        Ok(())
    }
}

/// Checks the index file for corruption. A file that is too large to check is trusted if it is the original, and
/// rejected if it was copied from a running server.
pub(crate) fn check(path: &Path, found: IndexFileCopyStatus) -> Result<(), EmbeddedOpenError> {
    let reader = open::open_reader(path)?;
    if found == IndexFileCopyStatus::Original {
        return open::check(path, &reader, IntegrityCheckDepth::Pages).map(drop);
    }
    let is_checked = open::check(path, &reader, IntegrityCheckDepth::Contents)?;
    // The `segments` table counts the index rows that refer to each segment. In a consistent copy these counts agree
    // with the `rows` table.
    let sql = "SELECT (SELECT total(live) FROM segments) = count(*)
            AND (SELECT total(live * number) FROM segments) = total(segment) FROM rows";
    let agrees = || reader.query_row(sql, [], |row| row.get(0));
    let failed = |error| EmbeddedOpenError::from_sqlite(path, "checking it", error);
    if is_checked && agrees().map_err(failed)? {
        return Ok(());
    }
    Err(EmbeddedOpenError::Corrupt {
        path: path.to_owned(),
        finding: "it was copied while a server was using it".to_owned(),
    })
}
