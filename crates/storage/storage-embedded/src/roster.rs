//! Rosters in SQL (RFC 6121 §2).

use async_trait::async_trait;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord;
use rookery_storage::{
    Roster, RosterItem, RosterStore, RosterTombstone, RosterUpdate, RosterWrite, StoreError,
    WriteFencingToken,
};
use rusqlite::{Connection, OptionalExtension, params};

use crate::accounts::local;
use crate::failure::EmbeddedStoreError;
use crate::store::EmbeddedStore;

/// Converts a roster version to SQLite's signed integer. The cast keeps the bits, and versions never get large enough
/// to turn negative.
fn column(version: u64) -> i64 {
    version.cast_signed()
}

/// The SQLite form of a roster's [`version`](Roster::version), and of the oldest version that
/// supports incremental updates ([`floor`](Roster::floor)).
#[derive(Clone, Copy, Debug)]
pub(crate) struct RosterVersionColumns {
    pub(crate) version: i64,
    pub(crate) floor: i64,
}

/// A roster change, encoded for storage. Encoding happens before the transaction, so that a retry need not repeat it.
enum EncodedRosterWrite {
    Put { jid: BareJid, record: Vec<u8> },
    RemoveUnlisted(BareJid),
    Remove(RosterTombstone),
}

#[async_trait]
impl RosterStore for EmbeddedStore {
    async fn update_roster(
        &self,
        update: RosterUpdate,
        _: WriteFencingToken,
    ) -> Result<bool, StoreError> {
        let RosterUpdate {
            account,
            version,
            floor,
            writes,
        } = update;
        let steps: Vec<EncodedRosterWrite> =
            writes.into_iter().map(EncodedRosterWrite::of).collect();
        self.write(move |connection| {
            let Some(id) = set_version(connection, &account, version, floor)? else {
                return Ok(false);
            };
            for step in &steps {
                step.apply(connection, id)?;
            }
            let sql = "DELETE FROM roster_tombstones WHERE account = ?1 AND removed < ?2";
            connection
                .prepare_cached(sql)?
                .execute([id, column(floor)])?;
            Ok(true)
        })
        .await
    }
}

/// Sets the roster version and returns the account's SQL id; `None` if the account does not exist.
fn set_version(
    connection: &Connection,
    account: &BareJid,
    version: u64,
    floor: u64,
) -> rusqlite::Result<Option<i64>> {
    let sql = "UPDATE accounts SET roster_version = ?3, roster_floor = ?4
               WHERE host = ?1 AND local = ?2 RETURNING id";
    let values = params![
        account.domain(),
        local(account),
        column(version),
        column(floor)
    ];
    connection
        .prepare_cached(sql)?
        .query_row(values, |row| row.get(0))
        .optional()
}

/// Reads a roster.
pub(crate) fn load(
    connection: &Connection,
    id: i64,
    versions: RosterVersionColumns,
) -> Result<Roster, EmbeddedStoreError> {
    Ok(Roster {
        version: versions.version.cast_unsigned(),
        floor: versions.floor.cast_unsigned(),
        items: items(connection, id)?,
        tombstones: tombstones(connection, id)?,
    })
}

fn items(connection: &Connection, id: i64) -> Result<Vec<RosterItem>, EmbeddedStoreError> {
    let sql = "SELECT record FROM roster_items WHERE account = ?1 ORDER BY jid";
    let mut statement = connection.prepare_cached(sql)?;
    let mut rows = statement.query([id])?;
    let mut items = Vec::new();
    while let Some(row) = rows.next()? {
        let record = row.get_ref(0)?.as_blob().map_err(rusqlite::Error::from)?;
        items.push(RosterItem::from_record(record)?);
    }
    Ok(items)
}

fn tombstones(
    connection: &Connection,
    id: i64,
) -> Result<Vec<RosterTombstone>, EmbeddedStoreError> {
    let sql = "SELECT jid, removed FROM roster_tombstones WHERE account = ?1 ORDER BY removed, jid";
    let mut statement = connection.prepare_cached(sql)?;
    let mut rows = statement.query([id])?;
    let mut tombstones = Vec::new();
    while let Some(row) = rows.next()? {
        let (jid, removed): (String, i64) = (row.get(0)?, row.get(1)?);
        let jid = BareJid::parse(&jid)
            .map_err(|error| StoreError::Corrupt(format!("invalid roster tombstone: {error}")))?;
        tombstones.push(RosterTombstone {
            jid,
            removed: removed.cast_unsigned(),
        });
    }
    Ok(tombstones)
}

// === impl EncodedRosterWrite ===

impl EncodedRosterWrite {
    fn of(write: RosterWrite) -> Self {
        match write {
            RosterWrite::Put(item) => Self::Put {
                record: item.to_record(),
                jid: item.jid,
            },
            RosterWrite::RemoveUnlisted(jid) => Self::RemoveUnlisted(jid),
            RosterWrite::Remove(tombstone) => Self::Remove(tombstone),
        }
    }

    fn apply(&self, connection: &Connection, id: i64) -> rusqlite::Result<()> {
        match self {
            Self::Put { jid, record } => {
                let sql = "INSERT OR REPLACE INTO roster_items (account, jid, record)
                           VALUES (?1, ?2, ?3)";
                connection
                    .prepare_cached(sql)?
                    .execute(params![id, jid.as_str(), record])?;
                let sql = "DELETE FROM roster_tombstones WHERE account = ?1 AND jid = ?2";
                connection
                    .prepare_cached(sql)?
                    .execute(params![id, jid.as_str()])?;
            }
            Self::RemoveUnlisted(jid) => delete(connection, id, jid)?,
            Self::Remove(tombstone) => {
                delete(connection, id, &tombstone.jid)?;
                let sql = "INSERT OR REPLACE INTO roster_tombstones (account, jid, removed)
                           VALUES (?1, ?2, ?3)";
                let values = params![id, tombstone.jid.as_str(), column(tombstone.removed)];
                connection.prepare_cached(sql)?.execute(values)?;
            }
        }
        Ok(())
    }
}

fn delete(connection: &Connection, id: i64, jid: &BareJid) -> rusqlite::Result<()> {
    let sql = "DELETE FROM roster_items WHERE account = ?1 AND jid = ?2";
    connection
        .prepare_cached(sql)?
        .execute(params![id, jid.as_str()])?;
    Ok(())
}
