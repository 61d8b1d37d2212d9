//! Opening the SQLite file: checks its application id, integrity and schema version before use.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, ErrorCode, OpenFlags};

use crate::config::{EmbeddedDurability, EmbeddedStoreConfig};
use crate::lock::{StoreLock, StoreLockError};
use crate::schema::{self, DetectedSchema};
use crate::store::wal_path;

/// Largest database file that is checked page by page on open; the check takes about a second at this size. In a larger
/// file, damage is noticed only when the damaged page is read.
const MAX_CHECKED_BYTES: u64 = 256 << 20;
/// How long SQLite waits for a lock (busy timeout). Short waits are normal when SQLite resets its
/// write-ahead log.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// The writer's page cache, in KiB.
const WRITER_CACHE_KIB: i64 = 16 << 10;
/// SQLite page cache per reader, in KiB. It only needs to hold the interior B-tree pages, because
/// the OS caches the file for all readers.
const READER_CACHE_KIB: i64 = 64;
/// SQLite truncates its write-ahead log to this many bytes when it resets that log.
const WAL_SIZE_LIMIT: i64 = 32 << 20;
/// Prepared statements that a connection keeps.
const STATEMENT_CACHE_SIZE: usize = 64;

/// Why a store was not opened. Each message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum EmbeddedOpenError {
    /// Another process has the store open.
    #[error(
        "the store {} is in use by {}: stop that process, or run the command through its admin socket",
        path.display(),
        process.map_or_else(|| "another process".to_owned(), |id| format!("process {id}"))
    )]
    InUse {
        /// Path of the store's file.
        path: PathBuf,
        /// The process that holds the lock, if it is known.
        process: Option<u32>,
    },
    /// The file or its directory does not exist or cannot be written.
    #[error(
        "the store {} cannot be written: {reason}; its directory must exist, be writable for this user, and have free space",
        path.display()
    )]
    NotWritable {
        /// Path of the store's file.
        path: PathBuf,
        /// The operating system's error.
        reason: String,
    },
    /// The file is not a Rookery store.
    #[error(
        "{} is not a store of rookery: move the file away, or set data_dir to another directory",
        path.display()
    )]
    NotAStore {
        /// Path of the file that is not a store.
        path: PathBuf,
    },
    /// The file is corrupt.
    #[error(
        "the store {} is damaged ({finding}): keep a copy of it and of its -wal file, and restore a backup",
        path.display()
    )]
    Corrupt {
        /// Path of the corrupt file.
        path: PathBuf,
        /// The first problem that the integrity check found.
        finding: String,
    },
    /// A part of the store is missing, or older than the others.
    #[error(
        "the store has lost data: {} {what}; put it back or mount its volume, or move data_dir away and restore a backup; to accept the loss, run `rookery store adopt`",
        path.display()
    )]
    PartLost {
        /// Path of the file or directory.
        path: PathBuf,
        /// What is wrong with it, such as "is missing".
        what: &'static str,
    },
    /// The loss of the database cannot be accepted, because new accounts would inherit the archives of their names.
    #[error(
        "the messages in {} belong to a database that is lost: restore a backup, or move that directory away to start without any data",
        .0.display()
    )]
    OrphanedMessages(PathBuf),
    /// A newer server version wrote the store.
    #[error(
        "the store {} has schema version {found}, and this rookery knows versions up to {known}: run the newer rookery that last used it, or restore a backup from before the upgrade",
        path.display()
    )]
    Newer {
        /// Path of the store's file.
        path: PathBuf,
        /// The schema version of the file.
        found: usize,
        /// The newest schema version that this server supports.
        known: usize,
    },
    /// SQLite failed in another way.
    #[error("cannot open the store {}: error while {doing}: {source}", path.display())]
    Sqlite {
        /// Path of the store's file.
        path: PathBuf,
        /// What the server was doing when SQLite failed, such as "checking it".
        doing: String,
        /// The SQLite error.
        source: rusqlite::Error,
    },
    /// A thread of the store could not be started.
    #[error("a thread for the store could not be started: {0}")]
    Thread(#[from] io::Error),
}

/// Creates the file if it does not exist, readable only by this user, because it holds keys that verify passwords.
/// SQLite gives its `-wal` and `-shm` files the same permissions.
fn create_private_file(path: &Path) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).create(true).truncate(false).mode(0o600);
    options.open(path).map(drop)
}

/// Locks the store, opens the write connection and migrates the file to the newest schema.
pub(crate) fn open_writer(
    path: &Path,
    config: &EmbeddedStoreConfig,
) -> Result<(StoreLock, Connection), EmbeddedOpenError> {
    let lock = StoreLock::take(path).map_err(|error| EmbeddedOpenError::from_lock(path, error))?;
    let failed = |doing: &str, error| EmbeddedOpenError::from_sqlite(path, doing, error);
    let private = create_private_file(path);
    private.map_err(|error| EmbeddedOpenError::from_lock(path, StoreLockError::File(error)))?;
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let mut connection =
        Connection::open_with_flags(path, flags).map_err(|error| failed("opening it", error))?;
    set_up(&connection).map_err(|error| failed("setting it up", error))?;
    let found = schema::detect(&connection).map_err(|error| failed("reading its header", error))?;
    let version = match found {
        DetectedSchema::Empty => 0,
        DetectedSchema::Version(version) if version <= schema::VERSION => version,
        DetectedSchema::Version(version) => {
            return Err(EmbeddedOpenError::Newer {
                path: path.to_owned(),
                found: version,
                known: schema::VERSION,
            });
        }
        DetectedSchema::Foreign => {
            return Err(EmbeddedOpenError::NotAStore {
                path: path.to_owned(),
            });
        }
    };
    // A non-empty write-ahead log means that the process was killed, or that the files were copied while in use.
    let log = std::fs::metadata(wal_path(path));
    let how = if log.is_ok_and(|log| log.len() > 0) {
        IntegrityCheckDepth::Contents
    } else {
        IntegrityCheckDepth::Pages
    };
    check(path, &connection, how)?;
    make_durable(&connection, config.durability)
        .map_err(|error| failed("enabling its write-ahead log", error))?;
    schema::migrate(&mut connection, version).map_err(|(step, error)| {
        failed(&format!("migrating it to schema version {step}"), error)
    })?;
    // If a sync failed in an earlier process, SQLite's write-ahead log may be readable from the page cache but not be
    // on disk. New writes would depend on that log, so first checkpoint it into the database file.
    let emptied = connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()));
    match emptied {
        // Open the store even though the disk is full, because reads still work.
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::DiskFull) => {
            tracing::warn!(
                "the disk is full: the store opens, but writes fail until space is freed"
            );
        }
        other => other.map_err(|error| failed("checkpointing its write-ahead log", error))?,
    }
    Ok((lock, connection))
}

/// Opens a connection that reads what the writer has committed.
pub(crate) fn open_reader(path: &Path) -> Result<Connection, EmbeddedOpenError> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    Connection::open_with_flags(path, flags)
        .and_then(|connection| {
            set_up(&connection)?;
            connection.pragma_update(None, "cache_size", -READER_CACHE_KIB)?;
            Ok(connection)
        })
        .map_err(|error| EmbeddedOpenError::from_sqlite(path, "opening it for reading", error))
}

/// Applies the settings common to all connections.
fn set_up(connection: &Connection) -> rusqlite::Result<()> {
    connection.set_prepared_statement_cache_capacity(STATEMENT_CACHE_SIZE);
    // Make query plans independent of bound values, so that statements are never re-prepared.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    connection.pragma_update(None, "temp_store", "MEMORY")
}

/// Turns on the write-ahead log and full syncs, which makes a commit durable.
fn make_durable(connection: &Connection, durability: EmbeddedDurability) -> rusqlite::Result<()> {
    let mode: String =
        connection.pragma_update_and_check(None, "journal_mode", "WAL", |row| row.get(0))?;
    if !mode.eq_ignore_ascii_case("wal") {
        let reason =
            format!("cannot enable the write-ahead log on this file system (journal mode {mode})");
        let code = rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_CANTOPEN);
        return Err(rusqlite::Error::SqliteFailure(code, Some(reason)));
    }
    connection.pragma_update(None, "synchronous", durability.pragma())?;
    connection.pragma_update(None, "foreign_keys", true)?;
    // Leave no trace of deleted accounts in the file.
    connection.pragma_update(None, "secure_delete", true)?;
    connection.pragma_update(None, "cache_size", -WRITER_CACHE_KIB)?;
    connection.pragma_update(None, "journal_size_limit", WAL_SIZE_LIMIT)
}

/// Depth of an integrity check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IntegrityCheckDepth {
    /// Checks that each page is well formed.
    Pages,
    /// Also checks that tables and indexes agree. Takes four times as long.
    Contents,
}

/// Checks for corruption, unless the file is too large. Returns whether the check ran.
pub(crate) fn check(
    path: &Path,
    connection: &Connection,
    how: IntegrityCheckDepth,
) -> Result<bool, EmbeddedOpenError> {
    let bytes = std::fs::metadata(path).map_or(0, |metadata| metadata.len());
    if bytes > MAX_CHECKED_BYTES {
        tracing::info!(
            path = %path.display(),
            bytes,
            "skipping the startup integrity check: the SQLite file is too large to check quickly"
        );
        return Ok(false);
    }
    let sql = match how {
        IntegrityCheckDepth::Pages => "PRAGMA quick_check(1)",
        IntegrityCheckDepth::Contents => "PRAGMA integrity_check(1)",
    };
    // The integrity check reads each page only once, so a large page cache would not help.
    let finding: String = connection
        .pragma_update(None, "cache_size", -READER_CACHE_KIB)
        .and_then(|()| connection.query_row(sql, [], |row| row.get(0)))
        .map_err(|error| EmbeddedOpenError::from_sqlite(path, "checking it", error))?;
    if finding == "ok" {
        return Ok(true);
    }
    Err(EmbeddedOpenError::Corrupt {
        path: path.to_owned(),
        finding: finding.replace('\n', " "),
    })
}

// === impl EmbeddedOpenError ===

impl EmbeddedOpenError {
    pub(crate) fn from_lock(path: &Path, error: StoreLockError) -> Self {
        let path = path.to_owned();
        match error {
            StoreLockError::Held(process) => Self::InUse { path, process },
            StoreLockError::File(error) => Self::NotWritable {
                path,
                reason: error.to_string(),
            },
        }
    }

    pub(crate) fn from_sqlite(path: &Path, doing: &str, source: rusqlite::Error) -> Self {
        let path = path.to_owned();
        match source.sqlite_error_code() {
            Some(ErrorCode::NotADatabase) => Self::NotAStore { path },
            Some(ErrorCode::DatabaseCorrupt) => Self::Corrupt {
                path,
                finding: source.to_string(),
            },
            Some(
                ErrorCode::CannotOpen
                | ErrorCode::PermissionDenied
                | ErrorCode::ReadOnly
                | ErrorCode::DiskFull,
            ) => Self::NotWritable {
                path,
                reason: source.to_string(),
            },
            _ => Self::Sqlite {
                path,
                doing: doing.to_owned(),
                source,
            },
        }
    }
}
