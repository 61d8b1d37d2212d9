//! Backup export from the store's files, with or without a running server, and import of accounts.
//!
//! The backup runs in its own process and opens the files directly. This is safe because SQLite allows readers during
//! writes and the message log is append-only. The server takes no part and never waits for a backup.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use parking_lot::Mutex;
use rookery_stanza::BareJid;
use rookery_storage::backup::{
    AccountBackup, AccountExportStore, AccountImportStore, MessageLogExportPage,
    MessageLogExportStore, RecordBackup,
};
use rookery_storage::message_log::StoredMessageId;
use rookery_storage::record::VersionedRecord;
use rookery_storage::{AccountRecord, EntityCreateOutcome, StoreError, StoredEntityKind};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OptionalExtension, Row, params};

use crate::accounts::{count, local};
use crate::failure::EmbeddedStoreError;
use crate::log::MessageLogExporter;
use crate::open::{self, EmbeddedOpenError};
use crate::parts::StoreParts;
use crate::roster;
use crate::schema::{self, DetectedSchema};
use crate::store::EmbeddedStore;

/// Read-only access to the store and its message log from another process. Blocking; meant for CLI commands.
#[derive(Debug)]
pub struct EmbeddedBackupSource {
    store: Mutex<Connection>,
    log: Mutex<MessageLogExporter>,
}

/// Why the store's files cannot be read for a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupSourceError {
    /// The store's files cannot be opened.
    #[error(transparent)]
    Open(#[from] EmbeddedOpenError),
    /// No store exists at this path.
    #[error("there is no store at {}", .0.display())]
    Missing(PathBuf),
    /// The store has not been migrated from an earlier version yet.
    #[error(
        "the store {} was last used by an earlier version: start the server once to migrate it; until then, back it up by copying its directory while the server is stopped",
        .0.display()
    )]
    NotMigrated(PathBuf),
    /// The message log cannot be read up to its end.
    #[error("cannot read the message log: {0}")]
    Log(#[from] StoreError),
}

// === impl EmbeddedBackupSource ===

impl EmbeddedBackupSource {
    /// Opens the store at `store` and the message log in the directory `messages`. Reads see every write that was
    /// acknowledged before this call.
    ///
    /// # Errors
    /// If the files are missing, have another version, or cannot be read.
    pub fn open(store: &Path, messages: &Path) -> Result<Self, BackupSourceError> {
        StoreParts::new(store, messages).check()?;
        if !store.exists() {
            return Err(BackupSourceError::Missing(store.to_owned()));
        }
        let connection = open_concurrent_reader(store)?;
        let failed = |error| EmbeddedOpenError::from_sqlite(store, "reading its header", error);
        match schema::detect(&connection).map_err(failed)? {
            DetectedSchema::Version(schema::VERSION) => {}
            DetectedSchema::Version(found) if found > schema::VERSION => {
                return Err(BackupSourceError::Open(EmbeddedOpenError::Newer {
                    path: store.to_owned(),
                    found,
                    known: schema::VERSION,
                }));
            }
            DetectedSchema::Version(_) => {
                return Err(BackupSourceError::NotMigrated(store.to_owned()));
            }
            DetectedSchema::Empty => return Err(BackupSourceError::Missing(store.to_owned())),
            DetectedSchema::Foreign => {
                return Err(BackupSourceError::Open(EmbeddedOpenError::NotAStore {
                    path: store.to_owned(),
                }));
            }
        }
        if has_legacy_messages(&connection).map_err(failed)? {
            return Err(BackupSourceError::NotMigrated(store.to_owned()));
        }
        Ok(Self {
            store: Mutex::new(connection),
            log: Mutex::new(MessageLogExporter::open(messages)?),
        })
    }

    /// Runs `work` on a consistent snapshot of the store.
    fn read<T>(
        &self,
        work: impl FnOnce(&Connection) -> Result<T, EmbeddedStoreError>,
    ) -> Result<T, StoreError> {
        let connection = self.store.lock();
        let read = || {
            // The transaction only reads; it ends when it is dropped.
            let snapshot = connection.unchecked_transaction()?;
            work(&snapshot)
        };
        read().map_err(|failure: EmbeddedStoreError| failure.to_store_error())
    }
}

/// Whether offline messages of an earlier server version still await migration (`legacy_messages.rs`).
fn has_legacy_messages(connection: &Connection) -> rusqlite::Result<bool> {
    let table = "SELECT 1 FROM sqlite_schema WHERE name = 'offline_messages'";
    let message = "SELECT 1 FROM offline_messages";
    Ok(connection.prepare(table)?.exists([])? && connection.prepare(message)?.exists([])?)
}

/// Opens a SQLite file read-only while another process writes it. This connection never runs a WAL checkpoint.
pub(crate) fn open_concurrent_reader(path: &Path) -> Result<Connection, EmbeddedOpenError> {
    let connection = open::open_reader(path)?;
    let keep = DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE;
    let kept = connection.set_db_config(keep, true);
    kept.map_err(|error| EmbeddedOpenError::from_sqlite(path, "setting it up", error))?;
    Ok(connection)
}

#[async_trait]
impl AccountExportStore for EmbeddedBackupSource {
    async fn hosts(&self) -> Result<Vec<String>, StoreError> {
        self.read(|connection| {
            let sql = "SELECT DISTINCT host FROM accounts ORDER BY host";
            let mut statement = connection.prepare_cached(sql)?;
            let hosts = statement.query_map([], |row| row.get(0))?;
            Ok(hosts.collect::<rusqlite::Result<_>>()?)
        })
    }

    async fn accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        self.read(|connection| {
            let sql = "SELECT local FROM accounts WHERE host = ?1 AND local >= coalesce(?2, '') AND local IS NOT ?2
                       ORDER BY local LIMIT ?3";
            let mut statement = connection.prepare_cached(sql)?;
            let name = |row: &Row<'_>| row.get::<_, String>(0);
            let names = statement.query_map(params![host, after, count(limit)], name)?;
            let mut accounts = Vec::new();
            for name in names {
                // An empty name stands for a JID without a localpart, such as a pubsub service.
                let name = name?;
                let account = BareJid::from_parts(Some(&*name).filter(|it| !it.is_empty()), host);
                accounts.push(account.map_err(|error| corrupt(&error))?);
            }
            Ok(accounts)
        })
    }

    async fn account(&self, account: &BareJid) -> Result<Option<AccountBackup>, StoreError> {
        self.read(|connection| read_account(connection, account))
    }
}

#[async_trait]
impl MessageLogExportStore for EmbeddedBackupSource {
    async fn last_row_id(&self, account: &BareJid) -> Result<Option<StoredMessageId>, StoreError> {
        self.log.lock().last_row_id(account)
    }

    async fn export_page(
        &self,
        account: &BareJid,
        after: Option<StoredMessageId>,
    ) -> Result<MessageLogExportPage, StoreError> {
        self.log.lock().rows(account, after)
    }
}

fn corrupt(error: &dyn std::error::Error) -> StoreError {
    StoreError::Corrupt(format!("invalid account JID: {error}"))
}

fn read_account(
    connection: &Connection,
    account: &BareJid,
) -> Result<Option<AccountBackup>, EmbeddedStoreError> {
    let sql = "SELECT id, roster_version, roster_floor, record FROM accounts
               JOIN credentials ON credentials.account = id WHERE host = ?1 AND local = ?2";
    let found: Option<(i64, roster::RosterVersionColumns, Vec<u8>)> = connection
        .prepare_cached(sql)?
        .query_row([account.domain(), local(account)], |row| {
            let versions = roster::RosterVersionColumns {
                version: row.get(1)?,
                floor: row.get(2)?,
            };
            Ok((row.get(0)?, versions, row.get(3)?))
        })
        .optional()?;
    let Some((id, versions, credentials)) = found else {
        return Ok(None);
    };
    let sql = "SELECT kind, name, value FROM data WHERE account = ?1 ORDER BY kind, name";
    let mut statement = connection.prepare_cached(sql)?;
    let mut rows = statement.query([id])?;
    let mut data = Vec::new();
    while let Some(row) = rows.next()? {
        let datum = AccountRecord {
            kind: row.get(0)?,
            name: row.get(1)?,
            value: row.get(2)?,
        };
        let terms = read_terms(connection, id, &datum)?;
        data.push(RecordBackup {
            record: datum,
            terms,
        });
    }
    Ok(Some(AccountBackup {
        account: account.clone(),
        entity: StoredEntityKind::from_record(account, &credentials)?,
        roster: roster::load(connection, id, versions)?,
        data,
    }))
}

fn read_terms(
    connection: &Connection,
    account: i64,
    datum: &AccountRecord,
) -> Result<Vec<(String, String)>, EmbeddedStoreError> {
    let sql = "SELECT field, text FROM data_terms INDEXED BY data_terms_of_record
               WHERE account = ?1 AND kind = ?2 AND name = ?3 ORDER BY field, text";
    let mut statement = connection.prepare_cached(sql)?;
    let of_record = params![account, datum.kind, datum.name];
    let terms = statement.query_map(of_record, |row| Ok((row.get(0)?, row.get(1)?)))?;
    Ok(terms.collect::<rusqlite::Result<_>>()?)
}

#[async_trait]
impl AccountImportStore for EmbeddedStore {
    async fn import_account(&self, copy: AccountBackup) -> Result<EntityCreateOutcome, StoreError> {
        self.write(move |connection| put_account(connection, &copy))
            .await
    }
}

fn put_account(
    connection: &Connection,
    copy: &AccountBackup,
) -> rusqlite::Result<EntityCreateOutcome> {
    let AccountBackup {
        account,
        entity,
        roster,
        data,
    } = copy;
    let (version, floor) = (roster.version.cast_signed(), roster.floor.cast_signed());
    let bytes = |it: &RecordBackup| it.record.name.len() + it.record.value.len();
    let bytes = count(data.iter().map(bytes).sum());
    let sql = "INSERT INTO accounts (host, local, roster_version, roster_floor, data_bytes)
               VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT DO NOTHING";
    let values = params![account.domain(), local(account), version, floor, bytes];
    if connection.prepare_cached(sql)?.execute(values)? == 0 {
        return Ok(EntityCreateOutcome::Exists);
    }
    let id = connection.last_insert_rowid();
    let sql = "INSERT INTO credentials (account, record) VALUES (?1, ?2)";
    connection
        .prepare_cached(sql)?
        .execute(params![id, entity.to_record()])?;
    let sql = "INSERT INTO roster_items (account, jid, record) VALUES (?1, ?2, ?3)";
    let mut statement = connection.prepare_cached(sql)?;
    for item in &roster.items {
        statement.execute(params![id, item.jid.as_str(), item.to_record()])?;
    }
    let sql = "INSERT INTO roster_tombstones (account, jid, removed) VALUES (?1, ?2, ?3)";
    let mut statement = connection.prepare_cached(sql)?;
    for gone in &roster.tombstones {
        statement.execute(params![id, gone.jid.as_str(), gone.removed.cast_signed()])?;
    }
    for RecordBackup {
        record: datum,
        terms,
    } in data
    {
        let sql = "INSERT INTO data (account, kind, name, value) VALUES (?1, ?2, ?3, ?4)";
        let values = params![id, datum.kind, datum.name, datum.value];
        connection.prepare_cached(sql)?.execute(values)?;
        let sql = "INSERT INTO data_terms (host, kind, field, text, account, name)
                   VALUES (?1, ?2, ?3, ?4, ?5, ?6)";
        let mut statement = connection.prepare_cached(sql)?;
        for (field, text) in terms {
            let values = params![account.domain(), datum.kind, field, text, id, datum.name];
            statement.execute(values)?;
        }
    }
    Ok(EntityCreateOutcome::New)
}
