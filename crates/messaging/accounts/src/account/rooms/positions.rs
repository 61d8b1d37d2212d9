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

/// Maximum messages that a session has got as an occupant and that await their update. Beyond that, older ones come twice.
const MAX_JOINED_MESSAGES: usize = 4096;

/// The state of an account that has subscribed to rooms.
#[derive(Debug, Default)]
pub(super) struct RoomPositions {
    pub(super) rooms: BTreeMap<u64, RoomPosition>,
    pub(super) feeds: BTreeMap<SessionId, SessionFeed>,
    /// The number of rooms when the stored positions were last read; `None` before that.
    pub(super) listed: Option<usize>,
    pub(super) read_state: ReadState,
    pub(super) has_timer: bool,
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
    /// Where the first subscription began. A position there has confirmed nothing.
    since: u64,
    confirmed: u64,
    stored: u64,
    /// The newest message that an update has brought.
    pub(super) newest: u64,
    /// The oldest one.
    pub(super) oldest: Option<u64>,
}

/// The progress of one session.
#[derive(Debug, Default)]
pub(super) struct SessionFeed {
    /// The last message that was sent or skipped, by room. In other rooms the session begins at the account's position.
    sent: BTreeMap<u64, u64>,
    pub(super) unconfirmed: ClientUnackedMessageIds,
    behind: RoomsToRead,
    /// The room and sort key of each message beyond `sent` that the session got as an occupant.
    joined: BTreeSet<(u64, u64)>,
    as_occupant: BTreeMap<u64, OccupantProgress>,
}

/// The sort keys of the last message that a session got as a room's occupant, and of the last that its client confirmed.
#[derive(Clone, Copy, Debug, Default)]
struct OccupantProgress {
    sent: u64,
    confirmed: u64,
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

    pub(super) fn has_as_occupant(&self, room: u64, order: u64) -> bool {
        self.joined.contains(&(room, order))
    }

    pub(super) fn has_later_as_occupant(&self, room: u64, order: u64) -> bool {
        self.as_occupant
            .get(&room)
            .is_some_and(|it| it.sent > order)
    }

    /// The newest messages that the session got as an occupant, and whose updates have yet to come.
    pub(super) fn awaited_updates(&self, limit: usize) -> impl Iterator<Item = StoredMessageId> {
        let mut joined: Vec<_> = self.joined.iter().copied().collect();
        joined.sort_unstable_by_key(|(_, order)| std::cmp::Reverse(*order));
        joined
            .into_iter()
            .take(limit)
            .map(|(room, order)| StoredMessageId::of_room_position(room, order))
    }

    /// Takes over a position from an earlier home. The session may have got the messages up to there as an occupant.
    pub(super) fn restore(&mut self, room: u64, order: u64) {
        self.advance(room, order);
        self.sent_as_occupant(room, order);
    }

    fn sent_as_occupant(&mut self, room: u64, order: u64) {
        let progress = self.as_occupant.entry(room).or_default();
        progress.sent = order.max(progress.sent);
    }

    /// Whether the session has been sent this message, or has skipped it.
    pub(super) fn has_passed(&self, room: u64, order: u64) -> bool {
        self.sent.get(&room) >= Some(&order) || self.has_as_occupant(room, order)
    }

    /// The sort key up to which the client has confirmed every message that it was sent.
    fn settled(&self, room: u64) -> Option<u64> {
        let wrappers = self
            .unconfirmed
            .iter()
            .filter_map(StoredMessageId::room_position);
        let wrappers = wrappers
            .filter(|it| it.0 == room)
            .map(|it| it.1.saturating_sub(1));
        let plain = self
            .as_occupant
            .get(&room)
            .filter(|it| it.confirmed < it.sent);
        let sent = *self.sent.get(&room)?;
        Some(
            wrappers
                .chain(plain.map(|it| it.confirmed))
                .fold(sent, u64::min),
        )
    }

    /// Records a message as sent or skipped.
    pub(super) fn advance(&mut self, room: u64, order: u64) {
        let sent = self.sent.entry(room).or_default();
        *sent = order.max(*sent);
        while let Some(&passed) = self.joined.range((room, 0)..=(room, order)).next() {
            self.joined.remove(&passed);
        }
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
        let position = self.room(room);
        position.since = since.max(position.since);
        position.raise_stored(since);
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

    pub(super) fn feed(&mut self, session: SessionId) -> &mut SessionFeed {
        self.feeds.entry(session).or_default()
    }

    /// Records a message that a session gets as an occupant. Returns false if the room is not subscribed.
    pub(super) fn add_as_occupant(&mut self, session: SessionId, room: u64, order: u64) -> bool {
        let may_be_subscribed = self.listed.is_none() || self.rooms.contains_key(&room);
        if may_be_subscribed {
            let feed = self.feed(session);
            feed.sent_as_occupant(room, order);
            let joined = &mut feed.joined;
            if joined.len() >= MAX_JOINED_MESSAGES {
                let newest = joined.iter().map(|(_, it)| *it).max().unwrap_or_default();
                let oldest = joined.iter().map(|(_, it)| *it).min().unwrap_or_default();
                joined.retain(|(_, it)| *it > oldest.midpoint(newest));
            }
            joined.insert((room, order));
        }
        may_be_subscribed
    }

    /// Records that a client has received a wrapper.
    pub(super) fn confirm(&mut self, session: SessionId, room: u64, order: u64) {
        let feed = self.feed(session);
        feed.unconfirmed
            .remove(StoredMessageId::of_room_position(room, order));
        if let Some(progress) = feed.as_occupant.get_mut(&room) {
            progress.confirmed = order.max(progress.confirmed);
        }
        self.raise_confirmed(room, order);
    }

    /// Records that a client has received a room's messages up to this sort key as an occupant.
    pub(super) fn confirm_as_occupant(&mut self, session: SessionId, room: u64, order: u64) {
        let progress = self.feed(session).as_occupant.entry(room).or_default();
        progress.confirmed = order.max(progress.confirmed);
    }

    /// Moves the account's position past the messages that a session has confirmed as an occupant, or has skipped.
    pub(super) fn settle(&mut self, session: SessionId, room: u64) {
        if let Some(order) = self.feed(session).settled(room) {
            self.raise_confirmed(room, order);
        }
    }

    /// Moves the account's position, and leaves the sessions where they are.
    pub(super) fn raise_confirmed(&mut self, room: u64, order: u64) {
        let position = self.rooms.entry(room).or_default();
        for feed in self.feeds.values_mut().filter(|_| self.listed.is_some()) {
            feed.sent.entry(room).or_insert(position.confirmed);
        }
        position.confirmed = order.max(position.confirmed);
    }

    /// The session's positions that another home would not find in the store.
    pub(super) fn unstored(&self, session: SessionId) -> BTreeMap<u64, u64> {
        let mut sent = self
            .feeds
            .get(&session)
            .map(|it| it.sent.clone())
            .unwrap_or_default();
        sent.retain(|room, order| {
            self.rooms
                .get(room)
                .is_none_or(|it| it.stored != *order || it.confirmed != *order)
        });
        sent
    }

    /// The account's positions that another home may not find in the store.
    pub(super) fn unstored_confirmations(
        &self,
        may_be_writing: bool,
    ) -> impl Iterator<Item = (u64, u64)> {
        self.rooms
            .iter()
            .filter(move |(_, it)| may_be_writing || it.confirmed != it.stored)
            .map(|(room, it)| (*room, it.confirmed))
    }

    /// Whether a confirmation cannot be stored until the subscriptions have been read.
    pub(super) fn awaits_list(&self) -> bool {
        self.listed.is_none() && self.rooms.values().any(|it| it.confirmed != it.stored)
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
                feed.joined.retain(|(room, _)| current.contains(room));
                feed.as_occupant.retain(|room, _| current.contains(room));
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
        let (mut behind, mut last_room) = (BTreeSet::new(), None);
        for (subscription, has_more) in page.subscriptions.iter().zip(&page.messages.has_more) {
            if last_room.replace(&subscription.room) != Some(&subscription.room) {
                self.begin_at(&subscription.room, subscription.since);
            }
            self.room(&subscription.room).nick = Some(subscription.nick.clone());
            behind.extend(has_more.then(|| subscription.room.clone()));
        }
        self.feed(session).behind = RoomsToRead::Some(behind);
        outdated
    }

    /// Builds the writes for the positions that have moved.
    pub(super) fn take_writes(&mut self) -> Vec<AccountRecordWrite> {
        let moved = self
            .rooms
            .values_mut()
            .filter(|it| self.listed.is_some() && it.confirmed != it.stored);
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
