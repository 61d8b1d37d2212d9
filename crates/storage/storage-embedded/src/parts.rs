//! Notices that a part of the store is missing, or older than the others.
//!
//! The file `store-parts`, beside the database, lists the parts and how far each has been written. Without that file,
//! the database and the message log still prove each other's existence, and the index that of the segments.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use prost::Message;
use rusqlite::Connection;

use crate::backup::open_concurrent_reader;
use crate::lock::{StoreLock, StoreLockError};
use crate::log::{self, LogExtent, MessageLogCheckReport};
use crate::open::EmbeddedOpenError;

const FILE_NAME: &str = "store-parts";
/// The files with the server's keys. Without them it would generate others, or return to a key that was rotated.
const KEY_FILES: [&str; 2] = ["secret", "token-key"];

/// The files of one embedded store. All methods block.
#[derive(Clone, Debug)]
pub struct StoreParts {
    database: PathBuf,
    messages: PathBuf,
}

/// The contents of `store-parts`.
#[derive(Clone, PartialEq, Message)]
struct PartList {
    /// How many transactions the database has committed.
    #[prost(int64, tag = "1")]
    commits: i64,
    #[prost(message, optional, tag = "2")]
    log: Option<LogExtent>,
    #[prost(string, repeated, tag = "3")]
    key_files: Vec<String>,
}

/// Counts the current transaction, by which an older copy of the database or the loss of its `-wal` file is noticed. The
/// table is no part of the schema's version.
pub(crate) fn count_commit(connection: &Connection) -> rusqlite::Result<()> {
    for sql in [
        "CREATE TABLE IF NOT EXISTS commits (id INTEGER PRIMARY KEY, count INTEGER NOT NULL) STRICT",
        "INSERT INTO commits VALUES (0, 1) ON CONFLICT (id) DO UPDATE SET count = count + 1",
    ] {
        connection.prepare_cached(sql)?.execute([])?;
    }
    Ok(())
}

impl StoreParts {
    /// The store with this database file and this directory for its message log. Neither needs to exist.
    pub fn new(database: &Path, messages: &Path) -> Self {
        Self {
            database: database.to_owned(),
            messages: messages.to_owned(),
        }
    }

    /// Checks that no part is lost. A server may be using the store. Damage is left to those who open the files.
    pub fn check(&self) -> Result<(), EmbeddedOpenError> {
        let lost = |path: &Path, what| {
            Err(EmbeddedOpenError::PartLost {
                path: path.to_owned(),
                what,
            })
        };
        // A server writes in the opposite order: the database, then the log, then the list.
        let (list, has_log) = (self.read()?, self.has_log()?);
        if !self.has_database() && (has_log || list.is_some()) {
            return lost(&self.database, "is missing or empty");
        }
        // A server drops this table when it first runs with a message log.
        let expects_log = || {
            self.has_table("accounts") == Some(true)
                && self.has_table("offline_messages") == Some(false)
        };
        if (list.is_some() || expects_log()) && !self.has_log()? {
            return lost(&self.messages, "is missing or empty");
        }
        let list = list.unwrap_or_default();
        if self.commits().is_some_and(|it| it < list.commits) {
            return lost(&self.database, "is outdated, or lacks its -wal file");
        }
        let mut keys = list
            .key_files
            .iter()
            .map(|it| self.database.with_file_name(it));
        if let Some(path) = keys.find(|it| matches!(it.try_exists(), Ok(false))) {
            return lost(&path, "is missing");
        }
        let loss = LogExtent::find_loss(&self.messages, list.log);
        match loss.map_err(|error| unusable(&self.messages, error))? {
            Some((path, what)) => lost(&path, what),
            None => Ok(()),
        }
    }

    /// Checks the parts, and lists them as they are now. Only the process that has opened the store may do that.
    pub fn record(&self) -> Result<(), EmbeddedOpenError> {
        self.check()?;
        let (Some(commits), log @ Some(_)) = (self.commits(), LogExtent::of_index(&self.messages))
        else {
            return Ok(());
        };
        let key_files = KEY_FILES
            .into_iter()
            .filter(|it| self.database.with_file_name(it).exists());
        let list = PartList {
            commits,
            log,
            key_files: key_files.map(str::to_owned).collect(),
        };
        if self.read()?.as_ref() == Some(&list) {
            return Ok(());
        }
        self.write(&list)
    }

    /// Stops expecting the messages that a repair of the message log has discarded.
    pub fn forget_log(&self) -> Result<(), EmbeddedOpenError> {
        let list = self.read()?;
        list.map_or(Ok(()), |it| self.write(&PartList { log: None, ..it }))
    }

    fn write(&self, list: &PartList) -> Result<(), EmbeddedOpenError> {
        let (path, new) = (self.list_path(), self.list_path().with_extension("new"));
        let write = || {
            let mut file = File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&new)?;
            file.write_all(&list.encode_to_vec())?;
            file.sync_all()?;
            // A power loss may undo this, which is harmless: the previous list demands less.
            fs::rename(&new, &path)
        };
        write().map_err(|error| unusable(&path, error))
    }

    /// Makes the store usable with what is left of it, and returns the lost messages that are known. The directory of
    /// the message log must exist, and no server may be using the store.
    pub fn accept_losses(&self) -> Result<MessageLogCheckReport, EmbeddedOpenError> {
        let lock = StoreLock::take(&self.database);
        let _lock = lock.map_err(|error| EmbeddedOpenError::from_lock(&self.database, error))?;
        let mut report = MessageLogCheckReport::default();
        if self.has_database() {
            report = log::repair_log(&self.messages)?;
            log::recover_or_create(&self.messages)?;
        } else if self.has_log()? {
            return Err(EmbeddedOpenError::OrphanedMessages(self.messages.clone()));
        }
        match fs::remove_file(self.list_path()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(unusable(&self.list_path(), error))
            }
            _ => Ok(report),
        }
    }

    fn list_path(&self) -> PathBuf {
        self.database.with_file_name(FILE_NAME)
    }

    fn read(&self) -> Result<Option<PartList>, EmbeddedOpenError> {
        match fs::read(self.list_path()) {
            // A damaged list still shows that there was a store.
            Ok(bytes) => Ok(Some(PartList::decode(&*bytes).unwrap_or_default())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(unusable(&self.list_path(), error)),
        }
    }

    fn has_database(&self) -> bool {
        match fs::metadata(&self.database) {
            Ok(file) => file.len() > 0,
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    fn has_log(&self) -> Result<bool, EmbeddedOpenError> {
        let segments = log::started_segments(&self.messages);
        Ok(!segments
            .map_err(|error| unusable(&self.messages, error))?
            .is_empty())
    }

    /// `None` if the database cannot be read.
    fn has_table(&self, name: &str) -> Option<bool> {
        let connection = open_concurrent_reader(&self.database).ok()?;
        connection.table_exists(None, name).ok()
    }

    /// `None` if the database cannot be read.
    fn commits(&self) -> Option<i64> {
        if !self.has_table("commits")? {
            return Some(0);
        }
        let connection = open_concurrent_reader(&self.database).ok()?;
        connection
            .query_row("SELECT count FROM commits", [], |row| row.get(0))
            .ok()
    }
}

fn unusable(path: &Path, error: io::Error) -> EmbeddedOpenError {
    EmbeddedOpenError::from_lock(path, StoreLockError::File(error))
}
