//! Moves a subscriber's positions on confirmations, stores them, and carries a session's own to the next home.

use std::collections::{BTreeMap, BTreeSet};

use rookery_archive::followers::room_key;
use rookery_delivery::{SessionDelivery, SessionId};
use rookery_extension::RoomServices;
use rookery_stanza::StoredMessageId;
use rookery_stanza::payload::stanza_id::StanzaId;

use super::feed::can_be_fed;
use super::positions::ReadState;
use super::without_delay;
use crate::account::Account;
use crate::account::effect::{AccountEffect, AccountInputOutcome};
use crate::account::session::AccountSession;

/// An occupant that is still connected this long after a message has received it.
const OCCUPANT_CONFIRMATION_MS: u64 = 5 * 60_000;

impl Account {
    /// Takes the rooms' messages out of a session's confirmations, and moves the positions.
    pub(in crate::account) fn confirm_room_messages(
        &mut self,
        session: SessionId,
        ids: &mut Vec<StoredMessageId>,
        step: &mut AccountInputOutcome,
    ) {
        for id in ids.extract_if(.., |it| it.room_position().is_some()) {
            self.rooms.get_or_insert_default().confirm(session, id);
            self.start_rooms_timer(step);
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

    /// Settles the positions of a session that has ended. A message that it got as an occupant has no confirmation of its
    /// own, so it counts as read if it came before the connection was lost and before all `undelivered` ones.
    pub(in crate::account) fn settle_room_positions(
        &mut self,
        ended: &AccountSession,
        undelivered: &[SessionDelivery],
    ) {
        let Some(rooms) = &mut self.rooms else { return };
        let lost = StoredMessageId::order_at(ended.detached_at.unwrap_or(u64::MAX));
        let mut limits = BTreeMap::new();
        for SessionDelivery { stanza, .. } in undelivered {
            if let Some((row, from)) =
                StanzaId::row_of_room(&without_delay(stanza)).zip(stanza.from.as_ref())
            {
                let limit = limits.entry(room_key(&from.bare())).or_insert(lost);
                *limit = row.order().saturating_sub(1).min(*limit);
            }
        }
        rooms.confirm_skipped(ended.key.id, |room| {
            limits.get(&room).copied().unwrap_or(lost)
        });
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
            && !std::mem::replace(&mut rooms.has_timer, true)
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
            rooms.has_timer = false;
            let settled = StoredMessageId::order_at(now.saturating_sub(OCCUPANT_CONFIRMATION_MS));
            for session in self.sessions.iter().filter(|it| can_be_fed(it)) {
                let joined: BTreeSet<_> = session
                    .directed_recipients
                    .iter()
                    .map(|it| room_key(&it.bare()))
                    .collect();
                let limit = |room| joined.get(&room).map_or(u64::MAX, |_| settled);
                rooms.confirm_skipped(session.key.id, limit);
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
