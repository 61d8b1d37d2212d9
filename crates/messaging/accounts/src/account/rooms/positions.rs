//! The positions of an account and of its sessions in the logs of subscribed rooms. Rooms are named by their [`room_key`].

use std::collections::{BTreeMap, BTreeSet};

use rookery_archive::followers::{
    RoomPositionRecord, RoomsToRead, UnreadPage, UnreadQuery, room_key,
};
use rookery_delivery::SessionId;
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::AccountRecordWrite;
use rookery_storage::record::VersionedRecord as _;

use crate::account::ClientUnackedMessageIds;

/// After this many new rooms, the account reads its subscriptions again, to forget those that have ended.
const MAX_NEW_ROOMS: usize = 1000;

/// The state of an account that has subscribed to rooms.
#[derive(Debug, Default)]
pub(in crate::account) struct RoomPositions {
    pub(super) rooms: BTreeMap<u64, RoomPosition>,
    pub(super) feeds: BTreeMap<SessionId, SessionFeed>,
    /// The number of rooms when the stored positions were last read; `None` before that.
    listed: Option<usize>,
    pub(super) read_state: ReadState,
    pub(super) has_timer: bool,
    /// The messages for which a push notification was due since a client last confirmed one.
    pub(super) unread: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReadState {
    #[default]
    Idle,
    Reading(SessionId),
    /// The last read failed, and the timer starts the next.
    Paused,
}

/// Sort keys in one room's log.
#[derive(Debug, Default)]
pub(super) struct RoomPosition {
    /// `None` while only a session's registration has named the room.
    jid: Option<BareJid>,
    pub(super) nick: Option<String>,
    confirmed: u64,
    stored: u64,
    /// The newest message that an update has brought.
    pub(super) newest: u64,
}

/// The progress of one session.
#[derive(Debug, Default)]
pub(super) struct SessionFeed {
    /// The last message that was sent or skipped, by room. In other rooms the session begins at the account's position.
    sent: BTreeMap<u64, u64>,
    pub(super) unconfirmed: ClientUnackedMessageIds,
    behind: RoomsToRead,
}

impl SessionFeed {
    pub(super) fn is_behind(&self) -> bool {
        !matches!(&self.behind, RoomsToRead::Some(rooms) if rooms.is_empty())
    }

    pub(super) fn fall_behind(&mut self, room: &BareJid) {
        if let RoomsToRead::Some(rooms) = &mut self.behind {
            rooms.insert(room.clone());
        }
    }

    /// Records a message that the client has to confirm.
    pub(super) fn add(&mut self, id: StoredMessageId, size: usize) {
        if let Some((room, order)) = id.room_position() {
            self.unconfirmed.add_sized(id, size);
            self.advance(room, order);
        }
    }

    fn advance(&mut self, room: u64, order: u64) {
        let sent = self.sent.entry(room).or_default();
        *sent = order.max(*sent);
    }
}

impl RoomPositions {
    pub(super) fn room(&mut self, room: &BareJid) -> &mut RoomPosition {
        if self
            .listed
            .is_some_and(|it| self.rooms.len() > it + MAX_NEW_ROOMS)
        {
            for feed in self.feeds.values_mut() {
                feed.behind = RoomsToRead::All;
            }
        }
        let position = self.rooms.entry(room_key(room)).or_default();
        position.jid.get_or_insert_with(|| room.clone());
        position
    }

    /// Moves all positions up to the start of the subscription.
    pub(super) fn begin_at(&mut self, room: &BareJid, since: u64) {
        self.room(room).raise_stored(since);
        for sent in self
            .feeds
            .values_mut()
            .filter_map(|it| it.sent.get_mut(&room_key(room)))
        {
            *sent = since.max(*sent);
        }
    }

    /// The session's position; `None` while it waits for a read of all rooms.
    pub(super) fn sent(&mut self, session: SessionId, room: u64) -> Option<u64> {
        let feed = self
            .feeds
            .get_mut(&session)
            .filter(|it| !matches!(it.behind, RoomsToRead::All))?;
        Some(
            *feed
                .sent
                .entry(room)
                .or_insert(self.rooms.get(&room)?.confirmed),
        )
    }

    /// Passes over a message that the session does not need. With `is_final`, no later session needs it either.
    pub(super) fn skip(&mut self, session: SessionId, room: u64, order: u64, is_final: bool) {
        let feed = self.feeds.entry(session).or_default();
        feed.advance(room, order);
        if is_final && feed.unconfirmed.iter().all(|it| it.salt() != room) {
            self.confirm(session, StoredMessageId::of_room_position(room, order));
        }
    }

    pub(super) fn confirm(&mut self, session: SessionId, id: StoredMessageId) {
        if let Some(feed) = self.feeds.get_mut(&session) {
            feed.unconfirmed.remove(id);
        }
        if let Some((room, order)) = id.room_position() {
            let position = self.rooms.entry(room).or_default();
            (position.confirmed, self.unread) = (order.max(position.confirmed), 0);
        }
    }

    /// The rooms and positions for a session's next page.
    pub(super) fn query(&self, feed: &SessionFeed) -> UnreadQuery {
        UnreadQuery {
            rooms: feed.behind.clone(),
            sent: feed.sent.clone(),
            confirmed: self
                .rooms
                .iter()
                .map(|(key, it)| (*key, it.confirmed))
                .collect(),
            ..UnreadQuery::default()
        }
    }

    /// Takes over the subscriptions and positions of a page. Returns the writes that delete outdated positions.
    pub(super) fn apply(
        &mut self,
        session: SessionId,
        page: &UnreadPage,
    ) -> Vec<AccountRecordWrite> {
        let mut outdated = Vec::new();
        if let Some(stored) = &page.stored {
            let current: BTreeSet<u64> = page
                .subscriptions
                .iter()
                .map(|it| room_key(&it.room))
                .collect();
            self.listed = Some(current.len());
            self.rooms.retain(|room, _| current.contains(room));
            for feed in self.feeds.values_mut() {
                feed.sent.retain(|room, _| current.contains(room));
            }
            for (room, order) in stored {
                if current.contains(&room_key(room)) {
                    self.room(room).raise_stored(*order);
                } else {
                    outdated.push(AccountRecordWrite::Remove {
                        kind: RoomPositionRecord::KIND,
                        name: room.to_string(),
                    });
                }
            }
        }
        let mut behind = BTreeSet::new();
        for (subscription, has_more) in page.subscriptions.iter().zip(&page.messages.has_more) {
            self.begin_at(&subscription.room, subscription.since);
            self.room(&subscription.room).nick = Some(subscription.nick.clone());
            behind.extend(has_more.then(|| subscription.room.clone()));
        }
        self.feeds.entry(session).or_default().behind = RoomsToRead::Some(behind);
        outdated
    }

    /// Builds the writes for the positions that have moved.
    pub(super) fn take_writes(&mut self) -> Vec<AccountRecordWrite> {
        let moved = self
            .rooms
            .values_mut()
            .filter(|it| self.listed.is_some() && it.confirmed > it.stored);
        let write = |position: &mut RoomPosition| {
            let (name, confirmed) = (position.jid.as_ref()?.to_string(), position.confirmed);
            position.stored = confirmed;
            Some(AccountRecordWrite::Put {
                kind: RoomPositionRecord::KIND,
                name,
                value: RoomPositionRecord { confirmed }.to_record(),
                terms: Vec::new(),
            })
        };
        moved.filter_map(write).collect()
    }
}

impl RoomPosition {
    fn raise_stored(&mut self, order: u64) {
        (self.stored, self.confirmed) = (order.max(self.stored), order.max(self.confirmed));
    }
}
