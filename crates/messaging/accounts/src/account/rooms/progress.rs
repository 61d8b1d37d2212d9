//! Moves a subscriber's positions on confirmations, stores them, and carries a session's own to the next home.

use std::collections::{BTreeMap, BTreeSet};

use rookery_archive::followers::{parse_occupant_position, room_key};
use rookery_delivery::{SessionDelivery, SessionId};
use rookery_extension::RoomServices;
use rookery_stanza::StoredMessageId;

use super::feed::can_be_fed;
use super::positions::{ReadState, TimerState};
use crate::account::Account;
use crate::account::effect::{AccountEffect, AccountInputOutcome};
use crate::account::session::AccountSession;

/// An occupant that is still connected this long after a message has received it. Leaving the room proves nothing.
const OCCUPANT_CONFIRMATION_MS: u64 = 5 * 60_000;

impl Account {
    /// Takes the rooms' messages out of a session's confirmations, and moves the positions.
    pub(in crate::account) fn confirm_room_messages(
        &mut self,
        session: SessionId,
        ids: &mut Vec<StoredMessageId>,
        step: &mut AccountInputOutcome,
    ) {
        let mut as_occupant = BTreeMap::new();
        for id in ids.extract_if(.., |it| it.room_position().is_some()) {
            match parse_occupant_position(id) {
                Some(position) => as_occupant.extend([position]),
                None => self.rooms.get_or_insert_default().confirm(session, id),
            }
            self.start_rooms_timer(step);
        }
        if let Some(rooms) = self.rooms.as_mut().filter(|_| !as_occupant.is_empty()) {
            rooms.confirm_skipped(session, |room| {
                as_occupant.get(&room).copied().unwrap_or_default()
            });
            rooms.feed(session).final_positions.extend(as_occupant);
        }
    }

    /// Takes the rooms' messages out of those that a registering session has yet to confirm.
    pub(in crate::account) fn register_room_messages(
        &mut self,
        session: SessionId,
        ids: &mut Vec<StoredMessageId>,
    ) {
        for id in ids.extract_if(.., |it| it.room_position().is_some()) {
            self.feed_of(session).add(id, 0);
        }
    }

    pub(in crate::account) fn unconfirmed_room_messages(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = StoredMessageId> {
        let feed = self.rooms.as_ref().and_then(|it| it.feeds.get(&session));
        feed.into_iter().flat_map(|it| it.unconfirmed.iter())
    }

    pub(in crate::account) fn saved_room_positions(
        &self,
        session: SessionId,
    ) -> BTreeMap<u64, u64> {
        self.rooms
            .as_ref()
            .map(|it| it.unstored(session))
            .unwrap_or_default()
    }

    pub(in crate::account) fn restore_room_positions(
        &mut self,
        session: SessionId,
        sent: BTreeMap<u64, u64>,
    ) {
        for (room, order) in sent {
            self.feed_of(session).advance(room, order);
        }
    }

    pub(in crate::account) fn saved_room_confirmations(
        &self,
        session: &AccountSession,
    ) -> BTreeMap<u64, u64> {
        self.rooms
            .iter()
            .flat_map(|it| it.unstored_confirmations(session.suspended))
            .collect()
    }

    pub(in crate::account) fn restore_room_confirmations(
        &mut self,
        confirmed: &BTreeMap<u64, u64>,
    ) {
        for (room, order) in confirmed {
            self.rooms
                .get_or_insert_default()
                .raise_confirmed(*room, *order);
        }
    }

    /// Settles the positions of an ended session in the rooms that it was no longer in. It has confirmed the others itself.
    pub(in crate::account) fn settle_room_positions(
        &mut self,
        ended: &AccountSession,
        undelivered: &[SessionDelivery],
    ) {
        if let Some(rooms) = &mut self.rooms {
            let senders = undelivered.iter().filter_map(|it| it.stanza.from.as_ref());
            let open: BTreeSet<_> = senders
                .chain(&ended.directed_recipients)
                .map(|it| room_key(&it.bare()))
                .collect();
            rooms.confirm_skipped(ended.key.id, |room| open.get(&room).map_or(u64::MAX, |_| 0));
        }
    }

    /// Writes all positions and room services again later, because a write of the account's records has failed.
    pub(in crate::account) fn retry_room_records(&mut self, step: &mut AccountInputOutcome) {
        if let Some(rooms) = &mut self.rooms {
            rooms.has_failed_write = true;
        }
        self.start_rooms_timer(step);
    }

    pub(in crate::account) fn start_rooms_timer(&mut self, step: &mut AccountInputOutcome) {
        if let Some(rooms) = &mut self.rooms
            && std::mem::replace(&mut rooms.timer, TimerState::Running) == TimerState::Stopped
        {
            step.effects.push(AccountEffect::StartRoomsTimer);
        }
    }

    pub(in crate::account) fn rooms_timer_expired(
        &mut self,
        now: u64,
        step: &mut AccountInputOutcome,
    ) {
        if let Some(rooms) = &mut self.rooms {
            let is_quiet = std::mem::take(&mut rooms.timer) == TimerState::AwaitingOccupant;
            let settled = StoredMessageId::order_at(now.saturating_sub(OCCUPANT_CONFIRMATION_MS));
            for session in self.sessions.iter().filter(|it| can_be_fed(it)) {
                let recent = rooms.unconfirmed_after(session.key.id, settled);
                // Wait for the room's last message, to avoid a write at every expiry.
                let waits = |room| is_quiet && recent.contains(&room);
                rooms.confirm_skipped(session.key.id, |room| if waits(room) { 0 } else { settled });
                if !recent.is_empty() {
                    rooms.timer = TimerState::AwaitingOccupant;
                }
            }
            if rooms.timer == TimerState::AwaitingOccupant {
                step.effects.push(AccountEffect::StartRoomsTimer);
            }
            if rooms.read_state == ReadState::Paused {
                rooms.read_state = ReadState::Idle;
            }
        }
        self.store_room_positions(step);
    }

    /// Stores the positions that have moved, and forgets those of ended sessions.
    pub(in crate::account) fn store_room_positions(&mut self, step: &mut AccountInputOutcome) {
        if let Some(rooms) = &mut self.rooms {
            rooms.feeds.retain(|id, _| self.sessions.get(*id).is_some());
            let mut writes = rooms.take_writes();
            if std::mem::take(&mut rooms.has_failed_write) {
                writes.extend(
                    self.feature_state
                        .get()
                        .into_iter()
                        .flat_map(RoomServices::writes),
                );
            }
            self.write_exempt_records(writes, step);
        }
    }
}
