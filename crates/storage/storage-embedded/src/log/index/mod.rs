//! SQLite index of the message log: one row per account and message, with search keys and the position of its record.
//!
//! The index is derived entirely from the message log, and lags behind it. It stores how far it has read the log (the
//! *index position*), and recovery replays the log from there. An unusable index (`copy_check.rs`) is rebuilt.

mod apply;
mod copy_check;
mod export;
mod lost;
pub(crate) mod obsolete;
mod query;
mod rows;
mod trim;

use std::fs;
use std::io;
use std::path::Path;

use rookery_stanza::BareJid;
use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension, TransactionBehavior};
use sha2::{Digest, Sha256};

use super::frame::RecordPosition;
use super::journal::JournalPosition;
use crate::open::EmbeddedOpenError;

pub(crate) use apply::{IndexThrottle, IndexUpdater, LogEventWithPosition};
pub(crate) use copy_check::{IndexFileCopyStatus, check};
pub(crate) use export::open_to_read;
pub(crate) use lost::{
    delete_rows_in_range, delete_rows_in_segment, last_record_positions, lost, missing_segments,
    reset_position,
};
pub(crate) use query::{
    ArchiveIndexQuery, IndexedAccount, MessageIndexEntry, accounts, by_foreign_id,
};
pub(crate) use trim::{
    delete_erased_rows, delete_segment_counts, reclaimable_segments, trim, unarchive,
};

/// SQLite application id of the index: "RLog" in ASCII.
const APPLICATION_ID: i32 = 0x524c_6f67;
/// The version of the schema.
const VERSION: i32 = 2;
/// SQLite page cache of the index's write connection, in KiB. A transaction that outgrows it writes pages to disk
/// early, instead of all at commit.
const CACHE_KIB: i64 = 8 << 10;
/// Write-ahead log size, in pages, at which SQLite checkpoints automatically. This matters only while the index is
/// rebuilt or far behind: otherwise the indexer checkpoints in small steps itself ([`checkpoint`]).
const CHECKPOINT_PAGES: i64 = 16 << 10;

/// Opens the index for writing, and creates it if it does not exist.
pub(crate) fn open(path: &Path) -> Result<Connection, EmbeddedOpenError> {
    let failed = |doing: &str| {
        let doing = doing.to_owned();
        move |source: rusqlite::Error| match source.sqlite_error_code() {
            Some(ErrorCode::NotADatabase) => EmbeddedOpenError::Corrupt {
                path: path.to_owned(),
                finding: source.to_string(),
            },
            _ => EmbeddedOpenError::from_sqlite(path, &doing, source),
        }
    };
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE
        | OpenFlags::SQLITE_OPEN_CREATE
        | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let mut connection = Connection::open_with_flags(path, flags).map_err(failed("opening it"))?;
    let pragma = |name| connection.pragma_query_value(None, name, |row| row.get::<_, i32>(0));
    let header = (|| Ok((pragma("application_id")?, pragma("user_version")?)))();
    let script = match header.map_err(failed("reading its header"))? {
        (0, 0) => Some(include_str!("schema.sql")),
        (APPLICATION_ID, 1) => Some(include_str!("from_1.sql")),
        (APPLICATION_ID, VERSION) => None,
        (APPLICATION_ID, found) => {
            return Err(EmbeddedOpenError::Newer {
                path: path.to_owned(),
                found: usize::try_from(found).unwrap_or_default(),
                known: usize::try_from(VERSION).unwrap_or_default(),
            });
        }
        _ => {
            return Err(EmbeddedOpenError::NotAStore {
                path: path.to_owned(),
            });
        }
    };
    if let Some(script) = script {
        migrate_schema(&mut connection, script).map_err(failed("creating its tables"))?;
    }
    set_up(&connection).map_err(failed("setting it up"))?;
    let foreign_ids = connection.execute_batch(include_str!("foreign_ids.sql"));
    foreign_ids.map_err(failed("creating its table of foreign ids"))?;
    let obsolete = connection.execute_batch(include_str!("obsolete.sql"));
    obsolete.map_err(failed("creating its table of obsolete records"))?;
    Ok(connection)
}

fn migrate_schema(connection: &mut Connection, script: &str) -> rusqlite::Result<()> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    transaction.execute_batch(script)?;
    transaction.pragma_update(None, "application_id", APPLICATION_ID)?;
    transaction.pragma_update(None, "user_version", VERSION)?;
    transaction.commit()
}

fn set_up(connection: &Connection) -> rusqlite::Result<()> {
    connection.set_prepared_statement_cache_capacity(64);
    connection.pragma_update_and_check(None, "journal_mode", "WAL", |_| Ok(()))?;
    // Sync at checkpoints, not at every commit.
    connection.pragma_update(None, "synchronous", "NORMAL")?;
    connection.pragma_update(None, "cache_size", -CACHE_KIB)?;
    connection.pragma_update(None, "wal_autocheckpoint", CHECKPOINT_PAGES)?;
    connection.pragma_update(None, "secure_delete", true)?;
    connection.pragma_update(None, "temp_store", "MEMORY")
}

/// Removes the files of an index, which must be closed.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    for suffix in ["-wal", "-shm", ""] {
        let mut file = path.as_os_str().to_owned();
        file.push(suffix);
        match fs::remove_file(file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Result of a WAL checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WalCheckpointResult {
    /// How many pages SQLite's write-ahead log has.
    pub(crate) pages: i64,
    /// Whether all pages are now durable in the index file. False if a reader blocked the checkpoint.
    pub(crate) is_complete: bool,
}

/// Runs a passive checkpoint, which syncs the write-ahead log and the index without blocking readers.
pub(crate) fn checkpoint(connection: &Connection) -> rusqlite::Result<WalCheckpointResult> {
    connection.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |row| {
        let (busy, pages, moved): (bool, i64, i64) = (row.get(0)?, row.get(1)?, row.get(2)?);
        Ok(WalCheckpointResult {
            pages,
            is_complete: !busy && pages == moved,
        })
    })
}

/// The message log position up to which the index is complete; `None` if the index is new.
pub(crate) fn position(connection: &Connection) -> rusqlite::Result<Option<JournalPosition>> {
    let sql = "SELECT segment, offset, chain FROM state";
    let position = |row: &rusqlite::Row<'_>| {
        Ok(JournalPosition {
            place: RecordPosition {
                segment: row.get(0)?,
                offset: row.get(1)?,
            },
            chain: row.get(2)?,
        })
    };
    let mut statement = connection.prepare_cached(sql)?;
    statement.query_row([], position).optional()
}

/// The message log position up to which this account is indexed. The position can differ between accounts, because a
/// batch of changes is indexed a few accounts at a time.
pub(crate) fn indexed_position(
    connection: &Connection,
    account: Option<i64>,
) -> rusqlite::Result<Option<RecordPosition>> {
    let sql = "SELECT iif(?1 < below, next_segment, segment), iif(?1 < below, next_offset, offset)
        FROM state";
    let place = |row: &rusqlite::Row<'_>| {
        Ok(RecordPosition {
            segment: row.get(0)?,
            offset: row.get(1)?,
        })
    };
    let mut statement = connection.prepare_cached(sql)?;
    statement.query_row([account], place).optional()
}

/// Splits a bare JID into (host, localpart).
fn split_jid(account: &str) -> (&str, &str) {
    match account.split_once('@') {
        Some((local, host)) => (host, local),
        None => (account, ""),
    }
}

/// Builds a JID from host and localpart.
fn account(host: &str, local: &str) -> Option<BareJid> {
    let local = Some(local).filter(|local| !local.is_empty());
    BareJid::from_parts(local, host).ok()
}

/// Hashes a JID for the index. SHA-256 makes it infeasible to find a JID that collides with a given one.
fn hash(address: &str) -> i64 {
    let digest = Sha256::digest(address.as_bytes());
    let first = digest.first_chunk().copied().unwrap_or_default();
    i64::from_le_bytes(first)
}

/// Converts a message id's sort key, or a timestamp, to SQLite's integer type, saturating.
fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
