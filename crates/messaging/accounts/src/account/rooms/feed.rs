//! Feeds a subscriber's sessions with the messages of rooms, from updates or from the rooms' logs.

use rookery_archive::followers::{UnreadPage, UnreadQuery, room_key};
use rookery_delivery::{SessionDelivery, SessionId, UndeliveredStanzaRecovery};
use rookery_extension::RoomServices;
use rookery_stanza::payload::mucsub::EventNode;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{Stanza, StoredMessageId, ns};

use super::ReceivedUpdate;
use super::positions::ReadState;
use crate::account::effect::{
    AccountEffect, AccountInputOutcome, AccountStoreOperation, StoreOperationWithEffects,
};
use crate::account::session::AccountSession;
use crate::account::{Account, AccountInputContext};

/// A message of a room's log.
pub(super) struct LoggedMessage {
    pub(super) row: StoredMessageId,
    /// `None` if its node is not subscribed, or its sender is blocked.
    pub(super) stanza: Option<Stanza>,
    /// The time for the delay stamp, if the message is late.
    received: Option<u64>,
}

impl LoggedMessage {
    pub(super) fn of(message: &Stanza, is_wanted: bool) -> Option<Self> {
        Some(Self {
            row: StanzaId::row_of_room(message)?,
            stanza: is_wanted.then(|| message.clone()),
            received: None,
        })
    }
}

/// A detached session is not fed, so that it holds no copies.
pub(super) fn can_be_fed(session: &AccountSession) -> bool {
    session.takes_messages() && !session.is_detached() && !session.is_held() && !session.suspended
}

impl Account {
    /// Gives the messages that follow the sort key `previous` to each session that has all earlier ones.
    pub(super) fn feed_live(
        &mut self,
        update: &ReceivedUpdate,
        previous: u64,
        messages: &[LoggedMessage],
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (room, window) = (room_key(&update.room), cx.env.config.get().room_window());
        let sessions: Vec<_> = self
            .sessions
            .iter()
            .map(|it| (it.key.id, update.is_joined(it), can_be_fed(it)))
            .collect();
        for (id, is_joined, is_fed) in sessions {
            let rooms = self.rooms.get_or_insert_default();
            let (Some(sent), Some(feed)) = (rooms.sent(id, room), rooms.feeds.get_mut(&id)) else {
                continue;
            };
            let Some(last) = messages
                .last()
                .map(|it| it.row.order())
                .filter(|it| *it > sent)
            else {
                continue;
            };
            if sent >= previous && is_joined {
                rooms.skip(id, room, last, is_fed);
                self.start_rooms_timer(step);
            } else if sent >= previous && is_fed && !feed.unconfirmed.fills(window) {
                for message in messages.iter().filter(|it| it.row.order() > sent) {
                    self.feed(id, room, message, cx, step);
                }
            } else {
                feed.fall_behind(&update.room);
            }
        }
    }

    fn feed(
        &mut self,
        id: SessionId,
        room: u64,
        message: &LoggedMessage,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (row, stanza) = (message.row, message.stanza.as_ref());
        let Some(stanza) = stanza.filter(|it| !self.hidden_from(it, cx).contains(&id)) else {
            self.rooms
                .get_or_insert_default()
                .skip(id, room, row.order(), true);
            return self.start_rooms_timer(step);
        };
        let mut stanza = EventNode::of_message(stanza).wrap(stanza, &row.to_string(), &self.jid);
        if self.is_archived(cx) {
            StanzaId::add(&mut stanza, row, &self.jid);
        }
        if let Some(received) = message.received {
            self.add_delay_stamp(&mut stanza, received);
        }
        let position = StoredMessageId::of_room_position(room, row.order());
        let feed = self
            .rooms
            .get_or_insert_default()
            .feeds
            .entry(id)
            .or_default();
        feed.add(position, stanza.size());
        if let Some(session) = self.sessions.get_mut(id) {
            let recovery = UndeliveredStanzaRecovery::Log(position);
            session.deliver(
                SessionDelivery {
                    recovery,
                    ..stanza.into()
                },
                step.next_effects(),
            );
        }
    }

    /// Starts to read the rooms' logs for a session that is behind. Called after every input.
    pub(in crate::account) fn read_rooms(
        &mut self,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let Some(rooms) = self
            .rooms
            .as_mut()
            .filter(|it| it.read_state == ReadState::Idle)
        else {
            return;
        };
        let page = cx.env.config.get().room_window().half();
        let due = self
            .sessions
            .iter()
            .filter(|it| can_be_fed(it))
            .map(|it| it.key.id)
            .find(|id| {
                let feed = rooms.feeds.entry(*id).or_default();
                feed.is_behind() && !feed.unconfirmed.fills(page)
            });
        if let Some(id) = due
            && let Some(feed) = rooms.feeds.get(&id)
            && let Some(RoomServices(domains)) = self.feature_state.get()
        {
            let query = UnreadQuery {
                domains: domains.clone(),
                limit: page.messages,
                bytes: page.bytes,
                ..rooms.query(feed)
            };
            rooms.read_state = ReadState::Reading(id);
            step.write(StoreOperationWithEffects::new(
                AccountStoreOperation::ReadRooms(Box::new(query)),
            ));
        }
    }

    /// Delivers the result of [`Self::read_rooms`]; `None` if the read has failed.
    pub(in crate::account) fn rooms_read(
        &mut self,
        page: Option<&UnreadPage>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let rooms = self.rooms.get_or_insert_default();
        let (ReadState::Reading(id), Some(page)) = (std::mem::take(&mut rooms.read_state), page)
        else {
            rooms.read_state = ReadState::Paused;
            return self.start_rooms_timer(step);
        };
        if self.sessions.get(id).is_some_and(can_be_fed) {
            let outdated = rooms.apply(id, page);
            for (index, row) in &page.messages.rows {
                let Some(subscription) = page.subscriptions.get(*index) else {
                    continue;
                };
                let stanza = subscription
                    .message(row)
                    .map(|it| it.with_to(self.jid.to_jid()));
                let is_wanted = |it: &Stanza| {
                    !it.has("retracted", ns::RETRACTION) && self.still_passes_filters(it, cx)
                };
                let message = LoggedMessage {
                    row: row.id,
                    stanza: stanza.filter(is_wanted),
                    received: Some(row.received),
                };
                self.feed(id, room_key(&subscription.room), &message, cx, step);
            }
            self.write_exempt_records(outdated, step);
        }
        self.read_rooms(cx, step);
    }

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
            self.rooms
                .get_or_insert_default()
                .feeds
                .entry(session)
                .or_default()
                .add(id, 0);
        }
    }

    pub(in crate::account) fn unconfirmed_room_messages(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = StoredMessageId> {
        let feed = self.rooms.as_ref().and_then(|it| it.feeds.get(&session));
        feed.into_iter().flat_map(|it| it.unconfirmed.iter())
    }

    fn start_rooms_timer(&mut self, step: &mut AccountInputOutcome) {
        if !std::mem::replace(&mut self.rooms.get_or_insert_default().has_timer, true) {
            step.effects.push(AccountEffect::StartRoomsTimer);
        }
    }

    pub(in crate::account) fn rooms_timer_expired(&mut self, step: &mut AccountInputOutcome) {
        if let Some(rooms) = &mut self.rooms {
            rooms.has_timer = false;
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
            let writes = rooms.take_writes();
            self.write_exempt_records(writes, step);
        }
    }
}
