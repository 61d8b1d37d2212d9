//! Reads and changes rosters.

use async_trait::async_trait;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord;
use rookery_storage::{
    Roster, RosterItem, RosterStore, RosterTombstone, RosterUpdate, RosterWrite, StoreError,
    WriteFencingToken,
};
use tokio_postgres::Row;

use crate::statement::{Statement, array, bound, unsigned, value};
use crate::store::PostgresStore;

#[async_trait]
impl RosterStore for PostgresStore {
    async fn update_roster(
        &self,
        update: RosterUpdate,
        fence: WriteFencingToken,
    ) -> Result<bool, StoreError> {
        let statement = Statement::write(
            "SELECT rookery.update_roster($3, $4, $5, $6, $7, $8, $9, $10) FROM rookery.begin_write($1)",
        )
        .with_address(&update.account)
        .with(bound(fence.epoch().unwrap_or_default()));
        match value(&self.database.run(with_roster(statement, update)).await?)? {
            "fenced" => Err(StoreError::Fenced),
            outcome => Ok(outcome == "done"),
        }
    }
}

/// Adds the five parameters of a roster update: the version, the floor and three arrays of changes.
fn with_roster(statement: Statement, update: RosterUpdate) -> Statement {
    let statement = statement
        .with(update.version.cast_signed())
        .with(update.floor.cast_signed());
    with_contacts(statement, update.writes)
}

/// Adds the arrays of contacts, items and removal versions.
pub(crate) fn with_contacts(statement: Statement, writes: Vec<RosterWrite>) -> Statement {
    let (mut contacts, mut items, mut removals) = (Vec::new(), Vec::new(), Vec::new());
    for write in writes {
        let (contact, item, removed) = match &write {
            RosterWrite::Put(item) => (&item.jid, Some(item.to_record()), None),
            RosterWrite::RemoveUnlisted(jid) => (jid, None, None),
            RosterWrite::Remove(gone) => (&gone.jid, None, Some(gone.removed.cast_signed())),
        };
        contacts.push(contact.to_string());
        items.push(item);
        removals.push(removed);
    }
    statement.with(contacts).with(items).with(removals)
}

/// Reads the roster from a result of `rookery.read_entity`.
pub(crate) fn read_roster(row: &Row) -> Result<Roster, StoreError> {
    let mut roster = Roster {
        version: unsigned(row, 2)?,
        floor: unsigned(row, 3)?,
        ..Roster::default()
    };
    for item in array::<Option<&[u8]>>(row, 5)?.into_iter().flatten() {
        roster.items.push(RosterItem::from_record(item)?);
    }
    let removals = array::<Option<i64>>(row, 6)?;
    for (contact, removed) in array::<&str>(row, 4)?.into_iter().zip(removals) {
        let Some(removed) = removed else { continue };
        let jid = BareJid::parse(contact);
        roster.tombstones.push(RosterTombstone {
            jid: jid.map_err(|error| StoreError::Corrupt(format!("a removed contact: {error}")))?,
            removed: removed.cast_unsigned(),
        });
    }
    roster.items.sort_by(|one, other| one.jid.cmp(&other.jid));
    roster
        .tombstones
        .sort_by(|one, other| (one.removed, &one.jid).cmp(&(other.removed, &other.jid)));
    Ok(roster)
}
