//! `RosterStore` implementation.

use async_trait::async_trait;
use redis::Value;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord;
use rookery_storage::{
    Roster, RosterItem, RosterStore, RosterTombstone, RosterUpdate, RosterWrite, StoreError,
    WriteFencingToken,
};

use crate::fence::hex_digits;
use crate::queue::FullQueuePolicy;
use crate::reply;
use crate::store::RedisStore;

#[async_trait]
impl RosterStore for RedisStore {
    async fn update_roster(
        &self,
        update: RosterUpdate,
        fence: WriteFencingToken,
    ) -> Result<bool, StoreError> {
        let keys = self.dispatcher.keys(&update.account);
        let names = ["account", "roster", "tombstones", "home"].map(|name| keys.key(name));
        let mut command = self.dispatcher.scripts.update_roster.call(&names);
        command.arg(hex_digits(fence.epoch().unwrap_or(u64::MAX)));
        command.arg(update.version).arg(update.floor);
        for write in &update.writes {
            match write {
                RosterWrite::Put(item) => command
                    .arg("p")
                    .arg(item.jid.as_str())
                    .arg(item.to_record()),
                RosterWrite::RemoveUnlisted(jid) => command.arg("f").arg(jid.as_str()),
                RosterWrite::Remove(gone) => {
                    command.arg("r").arg(gone.jid.as_str()).arg(gone.removed)
                }
            };
        }
        let answer = reply::one(
            self.dispatcher
                .write(&keys, vec![command], FullQueuePolicy::Reject)
                .await?,
        )?;
        match reply::int(&answer)? {
            2 => Err(StoreError::Fenced),
            done => Ok(done == 1),
        }
    }
}

/// Builds a roster from four Redis replies: its version, the oldest version that supports incremental updates
/// (`floor`), its items, and its removed contacts.
pub(crate) fn read(
    version: Value,
    floor: Value,
    items: Value,
    tombstones: Value,
) -> Result<Roster, StoreError> {
    let items = reply::pairs(items)?
        .into_iter()
        .map(|(_, item)| RosterItem::from_record(&reply::bytes(item)?));
    let mut items = items.collect::<Result<Vec<_>, _>>()?;
    items.sort_by(|one, other| one.jid.cmp(&other.jid));
    let tombstones = reply::pairs(tombstones)?.into_iter().map(|(jid, removed)| {
        let jid = BareJid::parse(&reply::text(jid)?);
        Ok(RosterTombstone {
            jid: jid.map_err(|error| {
                StoreError::Corrupt(format!("invalid roster tombstone: {error}"))
            })?,
            removed: reply::stored_number(removed)?,
        })
    });
    Ok(Roster {
        version: reply::stored_number(version)?,
        floor: reply::stored_number(floor)?,
        items,
        tombstones: tombstones.collect::<Result<_, StoreError>>()?,
    })
}
