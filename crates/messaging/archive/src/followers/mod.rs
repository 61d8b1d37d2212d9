//! A subscriber's access to the logs of rooms (`docs/architecture/followers.md`).

mod cleared;
mod merged;
mod record;
mod unread;

use futures_util::future::try_join_all;
use rookery_stanza::payload::mucsub::{EventNode, EventNodes};
use rookery_stanza::{BareJid, Stanza, StoredMessageId};
use rookery_storage::message_log::{ArchiveRange, MessageRow};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{AccountDataStore, StoreError, removal};

pub use cleared::ClearedRoom;
pub use merged::SubscribedArchives;
pub use record::{FollowerRecord, PhoneRecord, RoomPositionRecord, SubscribedSpan};
pub use unread::{RoomsToRead, UnreadPage, UnreadQuery};

/// Marks an [`occupant_position`]. Sort keys stay below it until the year 2109.
const OCCUPANT_FLAG: u64 = 1 << 62;

/// An account's current or ended subscription to the messages or subjects of one room.
#[derive(Clone, Debug)]
pub struct Subscription {
    /// The room's address.
    pub room: BareJid,
    /// The subscriber's nickname.
    pub nick: String,
    /// The subscribed nodes.
    pub nodes: EventNodes,
    /// The subscriber gets the messages above this sort key.
    pub since: u64,
    /// The highest sort key that the subscriber gets; [`SubscribedSpan::OPEN`] while the subscription lasts.
    pub until: u64,
    /// Whether the messages are part of the subscriber's own archive.
    pub is_archived: bool,
}

/// Finds the rooms at `domains` that an account follows or has followed, sorted by address.
///
/// # Errors
/// The store fails.
pub async fn followed_rooms(
    store: &dyn AccountDataStore,
    domains: &[String],
    account: &BareJid,
) -> Result<Vec<(BareJid, FollowerRecord)>, StoreError> {
    let terms = vec![removal::account_search_term(account)];
    let mut found = store
        .find_in_domains(domains, FollowerRecord::KIND, terms)
        .await?;
    // The store matches by prefix.
    found.retain(|(_, record)| record.name == account.as_str());
    found.sort_by(|(one, _), (other, _)| one.cmp(other));
    found
        .into_iter()
        .map(|(room, it)| Ok((room, FollowerRecord::from_record(&it.value)?)))
        .collect()
}

/// Identifies a room in [`StoredMessageId::of_room_position`], by FNV-1a. Saved sessions contain it.
pub fn room_key(room: &BareJid) -> u64 {
    let add = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    room.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, add)
}

/// The id by which a session reports that its client, as an occupant, has received a room's messages up to this sort key.
pub fn occupant_position(room: &BareJid, order: u64) -> StoredMessageId {
    StoredMessageId::of_room_position(room_key(room), order | OCCUPANT_FLAG)
}

/// The room's key and the sort key, if the id is an [`occupant_position`].
pub fn parse_occupant_position(id: StoredMessageId) -> Option<(u64, u64)> {
    let (room, order) = id.room_position()?;
    (order & OCCUPANT_FLAG != 0).then_some((room, order & !OCCUPANT_FLAG))
}

impl Subscription {
    /// Finds an account's subscriptions at `domains`.
    ///
    /// # Errors
    /// The store fails.
    pub async fn find(
        store: &dyn AccountDataStore,
        domains: &[String],
        account: &BareJid,
    ) -> Result<Vec<Self>, StoreError> {
        let rooms = followed_rooms(store, domains, account).await?.into_iter();
        Ok(rooms
            .flat_map(|(room, record)| Self::of(&room, &record))
            .collect())
    }

    /// Reads an account's subscriptions to a few rooms.
    async fn read(
        store: &dyn AccountDataStore,
        rooms: Vec<BareJid>,
        account: &BareJid,
    ) -> Result<Vec<Self>, StoreError> {
        let read = |room| async move {
            let stored = store
                .read_data(&room, FollowerRecord::KIND, Some(account.as_str()))
                .await?;
            let record = stored
                .first()
                .map(|it| FollowerRecord::from_record(&it.value));
            Ok::<_, StoreError>(Self::of(&room, &record.transpose()?.unwrap_or_default()))
        };
        Ok(try_join_all(rooms.into_iter().map(read))
            .await?
            .into_iter()
            .flatten()
            .collect())
    }

    /// The subscriptions in a room's record of a user, oldest first.
    pub fn of(room: &BareJid, record: &FollowerRecord) -> Vec<Self> {
        let of_span = |span: SubscribedSpan| Self {
            room: room.clone(),
            nick: record.nick.clone(),
            nodes: EventNodes(span.nodes),
            since: span.since,
            until: span.until,
            is_archived: !record.hides_archive,
        };
        record.spans().map(of_span).collect()
    }

    /// Whether the subscription is unchanged among the `current` ones, which are sorted by room.
    pub fn is_among(&self, current: &[Self]) -> bool {
        current
            .binary_search_by(|it| it.extent().cmp(&self.extent()))
            .is_ok()
    }

    fn extent(&self) -> (&BareJid, u64, u64, bool) {
        (&self.room, self.since, self.until, self.is_archived)
    }

    /// The subscriber's part of the room's log above a sort key.
    fn range_after(&self, order: u64) -> ArchiveRange {
        let after = StoredMessageId::from_halves(order.max(self.since), u64::MAX);
        let before = self.until.checked_add(1);
        let before = before.map(|it| StoredMessageId::from_halves(it, 0));
        ArchiveRange::for_delivery(&self.room, Some(after), before)
    }

    /// Parses a message of the room's log, if its node is subscribed.
    pub fn message(&self, row: &MessageRow) -> Option<Stanza> {
        row.to_room_message(&self.room)
            .filter(|it| self.nodes.contains(EventNode::of_message(it)))
    }
}
