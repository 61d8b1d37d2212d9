//! Room subscriptions (`docs/architecture/followers.md`): the positions of an account and its sessions in the rooms' logs.

mod feed;
mod positions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use rookery_archive::followers::{occupant_position, parse_occupant_position, room_key};
use rookery_delivery::SessionId;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, Stanza, StoredMessageId};
use rookery_storage::AccountRecordWrite;

use super::effect::{AccountEffect, AccountInputOutcome};
use super::registration::AccountSessionRecord;
use super::sessions::AccountSessions;
pub(super) use feed::{LoggedMessage, RoomFeeds, can_be_fed};
use positions::{ReadState, RoomPositions};

/// A session takes this many messages to its next home that it got as an occupant and that await their update.
const MAX_CARRIED_MESSAGES: usize = 64;

/// An account's subscriptions. Takes no memory until the account has had one.
#[derive(Debug, Default)]
pub(super) struct RoomSubscriptions(Option<Box<RoomPositions>>);

impl RoomSubscriptions {
    pub(super) fn is_in_use(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn begin_use(&mut self) {
        self.0.get_or_insert_default();
    }

    /// Moves all positions in a room up to the start of its first subscription.
    pub(super) fn begin_at(&mut self, room: &BareJid, since: u64) {
        self.0.get_or_insert_default().begin_at(room, since);
    }

    /// Records a room's update. Returns the highest sort key of the earlier ones.
    pub(super) fn updated(
        &mut self,
        room: &BareJid,
        nick: Option<&String>,
        messages: &[LoggedMessage],
    ) -> u64 {
        let position = self.0.get_or_insert_default().room(room);
        if let Some(nick) = nick {
            position.nick = Some(nick.clone());
        }
        let known = position.newest;
        let orders = || messages.iter().map(|it| it.row.order());
        position.newest = orders().fold(known, u64::max);
        position.oldest = orders().chain(position.oldest).min();
        known
    }

    /// Whether a room's message is older than all that updates have brought to this home.
    pub(super) fn predates_home(&self, room: u64, order: u64) -> bool {
        let position = self.0.as_ref().and_then(|it| it.rooms.get(&room));
        (position.and_then(|it| it.oldest)).is_none_or(|oldest| order < oldest)
    }

    /// The subscriber's nickname in the room with this key.
    pub(super) fn nick(&self, room: u64) -> Option<&str> {
        self.0.as_ref()?.rooms.get(&room)?.nick.as_deref()
    }

    /// Whether a session has been sent a room's message in any form, or has skipped it.
    pub(super) fn has_passed(&self, session: SessionId, room: u64, order: u64) -> bool {
        let feed = self.0.as_ref().and_then(|it| it.feeds.get(&session));
        feed.is_some_and(|it| it.has_passed(room, order))
    }

    /// Notes a message that these sessions get as occupants, so that they get no wrapper of it. Returns the id by which
    /// they must confirm it, if its room is subscribed.
    pub(super) fn add_as_occupant(
        &mut self,
        sessions: &[SessionId],
        message: &Stanza,
    ) -> Option<StoredMessageId> {
        let rooms = self.0.as_mut()?;
        let order = StanzaId::row_of_room(message)?.order();
        let room = message.from.as_ref()?.bare();
        let key = room_key(&room);
        let added = sessions.iter().filter(|it| {
            // A session drops a resent message that is older than one it has had, even if it has missed the original.
            let feed = rooms.feeds.get(it);
            feed.is_some_and(|it| it.has_later_as_occupant(key, order))
                || rooms.add_as_occupant(**it, key, order)
        });
        (added.count() > 0).then(|| occupant_position(&room, order))
    }

    /// Takes the rooms' messages out of a session's confirmations, and moves the positions.
    pub(super) fn confirm(
        &mut self,
        session: SessionId,
        ids: &mut Vec<StoredMessageId>,
        step: &mut AccountInputOutcome,
    ) {
        let mut changed = BTreeSet::new();
        for id in ids.extract_if(.., |it| it.room_position().is_some()) {
            if let Some((room, order)) = parse_occupant_position(id) {
                if let Some(rooms) = &mut self.0 {
                    rooms.confirm_as_occupant(session, room, order);
                    changed.insert(room);
                }
            } else if let Some((room, order)) = id.room_position() {
                self.0.get_or_insert_default().confirm(session, room, order);
                changed.insert(room);
            }
        }
        for room in changed {
            self.settle(session, room, step);
        }
    }

    fn settle(&mut self, session: SessionId, room: u64, step: &mut AccountInputOutcome) {
        self.0.get_or_insert_default().settle(session, room);
        self.start_timer(step);
    }

    /// Takes the rooms' messages out of those that a registering session has yet to confirm.
    pub(super) fn register(&mut self, session: SessionId, ids: &mut Vec<StoredMessageId>) {
        for id in ids.extract_if(.., |it| it.room_position().is_some()) {
            self.0.get_or_insert_default().feed(session).add(id, 0);
        }
    }

    pub(super) fn unconfirmed(&self, session: SessionId) -> impl Iterator<Item = StoredMessageId> {
        let feed = self.0.as_ref().and_then(|it| it.feeds.get(&session));
        feed.into_iter().flat_map(|it| it.unconfirmed.iter())
    }

    /// Adds the positions that another home would not find in the store. With `may_be_writing`, that is all of them.
    pub(super) fn write(
        &self,
        session: SessionId,
        may_be_writing: bool,
        record: &mut AccountSessionRecord,
    ) {
        let Some(rooms) = &self.0 else {
            return;
        };
        record.room_positions = rooms.unstored(session);
        record.room_confirmations = rooms.unstored_confirmations(may_be_writing).collect();
        let feed = rooms.feeds.get(&session).into_iter();
        let awaited = feed.flat_map(|it| it.awaited_updates(MAX_CARRIED_MESSAGES));
        record.occupant_messages = awaited.map(Into::into).collect();
    }

    pub(super) fn restore(&mut self, session: SessionId, record: &AccountSessionRecord) {
        for (room, order) in &record.room_positions {
            self.0
                .get_or_insert_default()
                .feed(session)
                .restore(*room, *order);
        }
        for (room, order) in &record.room_confirmations {
            self.0
                .get_or_insert_default()
                .raise_confirmed(*room, *order);
        }
        let ids = record.occupant_messages.iter();
        for (room, order) in ids.filter_map(|it| StoredMessageId::from(*it).room_position()) {
            self.0
                .get_or_insert_default()
                .add_as_occupant(session, room, order);
        }
    }

    /// The confirmations that a closing home cannot store. Their session may have ended, and then does not carry them.
    pub(super) fn handover(&self) -> BTreeMap<u64, u64> {
        let rooms = self.0.iter().filter(|it| it.awaits_list());
        rooms
            .flat_map(|it| it.unstored_confirmations(false))
            .collect()
    }

    pub(super) fn take_over(
        &mut self,
        confirmations: BTreeMap<u64, u64>,
        step: &mut AccountInputOutcome,
    ) {
        for (room, order) in confirmations {
            self.0.get_or_insert_default().raise_confirmed(room, order);
            self.start_timer(step);
        }
    }

    pub(super) fn start_timer(&mut self, step: &mut AccountInputOutcome) {
        if let Some(rooms) = &mut self.0
            && !std::mem::replace(&mut rooms.has_timer, true)
        {
            step.effects.push(AccountEffect::StartRoomsTimer);
        }
    }

    pub(super) fn timer_expired(&mut self) {
        if let Some(rooms) = &mut self.0 {
            rooms.has_timer = false;
            if rooms.read_state == ReadState::Paused {
                rooms.read_state = ReadState::Idle;
            }
        }
    }

    /// Builds the writes for the positions that have moved, and forgets those of ended sessions.
    pub(super) fn take_writes(&mut self, sessions: &AccountSessions) -> Vec<AccountRecordWrite> {
        self.0.as_mut().map_or_else(Vec::new, |rooms| {
            rooms.feeds.retain(|id, _| sessions.get(*id).is_some());
            rooms.take_writes()
        })
    }
}
