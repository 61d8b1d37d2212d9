//! Feeds a subscriber's sessions with the messages of rooms, from updates or from the rooms' logs.

use rookery_archive::followers::{UnreadPage, UnreadQuery, room_key};
use rookery_delivery::{SessionDelivery, SessionId, UndeliveredStanzaRecovery};
use rookery_extension::{AccountView, RoomServices, RosterView};
use rookery_stanza::payload::mucsub::EventNode;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, Stanza, StoredMessageId, ns};

use super::RoomSubscriptions;
use super::positions::{ReadState, SessionFeed};
use crate::account::AccountInputContext;
use crate::account::effect::{
    AccountInputOutcome, AccountStoreOperation, StoreOperationWithEffects,
};
use crate::account::profile::{Profile, add_delay_stamp, hidden_from, still_passes_filters};
use crate::account::session::AccountSession;
use crate::account::sessions::AccountSessions;

/// A message of a room's log.
pub(in crate::account) struct LoggedMessage {
    pub(in crate::account) row: StoredMessageId,
    /// `None` if its node is not subscribed, or its sender is blocked.
    pub(in crate::account) stanza: Option<Stanza>,
    /// The time for the delay stamp, if the message is late.
    received: Option<u64>,
}

impl LoggedMessage {
    pub(in crate::account) fn of(message: &Stanza, is_wanted: bool) -> Option<Self> {
        Some(Self {
            row: StanzaId::row_of_room(message)?,
            stanza: is_wanted.then(|| message.clone()),
            received: None,
        })
    }
}

/// A message that an online session gets from the log within this time is not late. The first one after a pause of a
/// subscription comes that way.
const LIVE_MS: u64 = 1000;

/// Reads the subscriptions for the confirmations of sessions that have ended.
const NO_SESSION: SessionId = SessionId(u64::MAX);

/// A detached session is not fed, so that it holds no copies.
pub(in crate::account) fn can_be_fed(session: &AccountSession) -> bool {
    session.takes_messages() && !session.is_detached() && !session.is_held() && !session.suspended
}

/// The subscriptions together with what they need from the rest of the account.
pub(in crate::account) struct RoomFeeds<'a> {
    pub(in crate::account) rooms: &'a mut RoomSubscriptions,
    pub(in crate::account) sessions: &'a mut AccountSessions,
    pub(in crate::account) profile: Profile<'a>,
    pub(in crate::account) roster: &'a dyn RosterView,
}

impl RoomFeeds<'_> {
    fn view(&self, cx: &AccountInputContext<'_>) -> AccountView<'_> {
        self.profile.view(self.roster, self.sessions, cx)
    }

    fn feed_of(&mut self, session: SessionId) -> &mut SessionFeed {
        self.rooms.0.get_or_insert_default().feed(session)
    }

    /// Gives the messages that follow the sort key `previous` to each session that has all earlier ones.
    pub(in crate::account) fn feed_live(
        &mut self,
        jid: &BareJid,
        previous: u64,
        messages: &[LoggedMessage],
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (room, window) = (room_key(jid), cx.env.config.get().room_window());
        let sessions: Vec<_> = self
            .sessions
            .iter()
            .map(|it| (it.key.id, can_be_fed(it)))
            .collect();
        let Some(last) = messages.last().map(|it| it.row.order()) else {
            return;
        };
        for (id, is_fed) in sessions {
            let rooms = self.rooms.0.get_or_insert_default();

            let Some(sent) = rooms.sent(id, room).filter(|it| *it < last) else {
                continue;
            };
            let feed = rooms.feed(id);
            let new = || messages.iter().filter(|it| it.row.order() > sent);
            if sent >= previous && new().all(|it| feed.has_as_occupant(room, it.row.order())) {
                feed.advance(room, last);
                self.rooms.settle(id, room, step);
            } else if sent >= previous && is_fed && !feed.unconfirmed.fills(window) {
                for message in new() {
                    self.feed(id, room, message, cx, step);
                }
            } else {
                feed.fall_behind(jid);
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
        let row = message.row;
        let has_it = self.feed_of(id).has_as_occupant(room, row.order());
        let stanza = message.stanza.as_ref().filter(|_| !has_it);
        let Some(stanza) =
            stanza.filter(|it| !hidden_from(it, self.sessions, self.view(cx), cx).contains(&id))
        else {
            self.feed_of(id).advance(room, row.order());
            return self.rooms.settle(id, room, step);
        };
        let mut stanza =
            EventNode::of_message(stanza).wrap(stanza, &row.to_string(), self.profile.jid);
        if self.profile.is_archived(cx) {
            StanzaId::add(&mut stanza, row, self.profile.jid);
        }
        if let Some(received) = message.received {
            add_delay_stamp(self.profile.jid, &mut stanza, received);
        }
        let position = StoredMessageId::of_room_position(room, row.order());
        self.feed_of(id).add(position, stanza.size());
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
            .0
            .as_mut()
            .filter(|it| it.read_state == ReadState::Idle)
        else {
            return;
        };
        let page = cx.env.config.get().room_window().half();
        let mut due = None;
        for session in self.sessions.iter() {
            if !session.takes_messages() && !rooms.feeds.contains_key(&session.key.id) {
                continue;
            }

            // Without the list of rooms, the positions of a session that is not fed could not be stored.
            let needs_list = rooms.listed.is_none() && !session.is_held() && !session.suspended;
            let feed = rooms.feed(session.key.id);
            if needs_list
                || (can_be_fed(session) && feed.is_behind() && !feed.unconfirmed.fills(page))
            {
                due = Some(session.key.id);
            }
        }
        if self.sessions.is_empty() && rooms.awaits_list() {
            rooms.feed(NO_SESSION);
            due = Some(NO_SESSION);
        }
        if let Some(id) = due
            && let Some(feed) = rooms.feeds.get(&id)
            && let Some(RoomServices(domains)) = self.profile.feature_state.get()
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
        let rooms = self.rooms.0.get_or_insert_default();
        let (ReadState::Reading(id), Some(page)) = (std::mem::take(&mut rooms.read_state), page)
        else {
            rooms.read_state = ReadState::Paused;
            return self.rooms.start_timer(step);
        };
        let awaited_list = rooms.awaits_list();
        if let Some(session) = self.sessions.get(id) {
            let is_fed = can_be_fed(session);
            let online_since = session.presence.as_ref().and_then(|it| it.sent_at);
            let live_after =
                online_since.map_or(u64::MAX, |it| it.max(cx.now.saturating_sub(LIVE_MS)));
            let outdated = rooms.apply(id, page);
            for (index, row) in &page.messages.rows {
                let Some(subscription) = page.subscriptions.get(*index) else {
                    continue;
                };
                if !is_fed {
                    self.feed_of(id).fall_behind(&subscription.room);
                    continue;
                }
                let stanza = subscription
                    .message(row)
                    .map(|it| it.with_to(self.profile.jid.to_jid()));
                let is_wanted = |it: &Stanza| {
                    !it.has("retracted", ns::RETRACTION)
                        && still_passes_filters(it, self.view(cx), cx)
                };
                let message = LoggedMessage {
                    row: row.id,
                    stanza: stanza.filter(is_wanted),
                    received: Some(row.received).filter(|it| *it <= live_after),
                };
                self.feed(id, room_key(&subscription.room), &message, cx, step);
            }
            step.write_records(self.profile.jid, outdated);
            if awaited_list {
                // The timer may have expired while the positions could not be stored.
                self.rooms.start_timer(step);
            }
        } else if id == NO_SESSION {
            let outdated = rooms.apply(id, page);
            step.write_records(self.profile.jid, outdated);
            step.write_records(self.profile.jid, self.rooms.take_writes(self.sessions));
        }
        self.read_rooms(cx, step);
    }
}
