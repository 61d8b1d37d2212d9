//! Reports the messages of followed rooms for push notifications (XEP-0357) and to the hooks.

use std::collections::BTreeMap;

use rookery_delivery::{HookEvent, ReportedMessage, SessionDelivery};
use rookery_extension::{AccountSessionsView, AccountView, SessionView, UndeliveredMessage};
use rookery_stanza::payload::mucsub;
use rookery_stanza::payload::room_update::{RoomUpdate, RoomUpdateKind, follow_request};
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{Jid, Stanza, StoredMessageId, ns};

use super::ReceivedUpdate;
use super::feed::{LoggedMessage, can_be_fed};
use crate::account::effect::AccountInputOutcome;
use crate::account::notifications::is_quiet;
use crate::account::session::AccountSession;
use crate::account::sessions::AccountSessions;
use crate::account::{Account, AccountInputContext};

/// The account's sessions as push must see them for an update.
#[derive(Debug)]
struct FollowerSessions<'a> {
    sessions: &'a AccountSessions,
    update: &'a RoomUpdate,
}

impl AccountSessionsView for FollowerSessions<'_> {
    /// A detached session in the room asks for its own notification, so it counts as connected.
    fn each<'a>(&'a self, look: &mut dyn FnMut(SessionView<'a>)) {
        for session in self.sessions.iter() {
            let is_joined = self
                .update
                .joined
                .iter()
                .any(|it| session.key.jid.resource() == Some(it));
            look(SessionView {
                is_connected: is_joined || session.seems_connected(),
                ..session.view()
            });
        }
    }

    fn nickname_in(&self, _: &Jid) -> Option<&str> {
        self.update.nick.as_deref()
    }
}

impl Account {
    /// Wakes a phone that is not in the room.
    pub(super) fn wake_phone(
        &mut self,
        phone: &Jid,
        update: &ReceivedUpdate,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if !self.is_phone(phone, cx) {
            return step
                .next_effects()
                .route(follow_request(phone, &update.room, false));
        }
        let is_due =
            |it: &&Stanza| is_news(it, &update.header) && self.still_passes_filters(it, cx);
        let mut messages: Vec<_> = update.stanzas.iter().filter(is_due).collect();
        if let Some(last) = messages.last() {
            self.defer_wake(phone, last, update.header.nick.as_deref(), cx);
        }
        messages.retain(|it| self.is_unseen_in_room(it, cx));
        self.push_room_messages(&messages, &update.header, messages.len() as u64, cx, step);
    }

    /// Notifies a subscriber's devices of new messages, unless the user is active on one.
    pub(super) fn notify_subscriber(
        &mut self,
        update: &ReceivedUpdate,
        messages: &[LoggedMessage],
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let has_reader = self.has_active_reader(cx);
        let position = self.rooms.get_or_insert_default().room(&update.room);
        if update.header.nick.is_some() {
            position.nick.clone_from(&update.header.nick);
        }
        let known = position.newest;
        position.newest = known.max(messages.last().map_or(0, |it| it.row.order()));
        let new = messages
            .iter()
            .filter(|it| it.row.order() > known)
            .filter_map(|it| it.stanza.as_ref());
        let mut new: Vec<_> = new.filter(|it| is_news(it, &update.header)).collect();
        if let Some(&last) = new.last()
            && position.confirmed < position.newest
            && self
                .sessions
                .iter()
                .filter(|it| has_reader || !it.is_absent_after_move())
                .any(|it| it.presence.is_some() && !it.is_detached() && !update.is_joined(it))
        {
            position.unpushed = Some(Box::new(last.clone()));
        }
        if has_reader {
            return;
        }
        new.retain(|it| self.is_unseen_in_room(it, cx));
        if cx.env.hooks.wants_events() && !self.sessions.iter().any(AccountSession::takes_messages)
        {
            for &message in &new {
                step.report(HookEvent::OfflineMessage(ReportedMessage {
                    stanza: message.clone(),
                    row: StanzaId::row_of_room(message),
                    ingress: None,
                }));
            }
        }
        let rooms = self.rooms.get_or_insert_default();
        // Only the confirmation of a wrapper resets the total, and an occupant gets none.
        let mut unread = new.len() as u64;
        if update.header.joined.is_empty() {
            rooms.unread += std::mem::take(&mut unread);
        }
        self.push_room_messages(&new, &update.header, unread, cx, step);
    }

    /// Takes the rooms' messages out of a session's unconfirmed deliveries. They stay unread in the rooms' logs. If the
    /// client was connected until now, its device has not been notified of them yet.
    pub(in crate::account) fn take_room_messages(
        &mut self,
        deliveries: &mut Vec<SessionDelivery>,
        was_connected: bool,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let room_of = |it: &SessionDelivery| {
            Some(
                it.recovery
                    .row()
                    .and_then(StoredMessageId::room_position)?
                    .0,
            )
        };
        let taken: Vec<_> = deliveries
            .extract_if(.., |it| room_of(it).is_some())
            .collect();
        let is_due = was_connected && !self.has_active_reader(cx);
        // A phone that seems connected gets no notification now, and needs one if it turns out not to be.
        let is_skipped = |it: &AccountSession| {
            it.presence.is_some() && it.seems_connected() && self.is_phone(&it.key.jid, cx)
        };
        let stays_due = self.has_subscribed() && self.sessions.iter().any(is_skipped);
        let Some(rooms) = self.rooms.as_mut().filter(|_| is_due) else {
            return;
        };
        let mut by_room = BTreeMap::<_, Vec<_>>::new();
        for delivery in &taken {
            by_room
                .entry(room_of(delivery))
                .or_default()
                .push(mucsub::content(&delivery.stanza));
        }
        for (room, position) in &mut rooms.rooms {
            if let Some(message) = position.unpushed.take() {
                position.unpushed = stays_due.then(|| message.clone());
                by_room.entry(Some(*room)).or_default().push(*message);
            }
        }
        for (room, mut messages) in by_room {
            messages.dedup_by_key(|it| StanzaId::row_of_room(it));
            let nick = || self.rooms.as_ref()?.rooms.get(&room?)?.nick.clone();
            self.push_missed(&messages, nick(), cx, step);
        }
    }

    /// Wakes a phone for the room messages that its session had not delivered when it ended. A detached session has
    /// reported those that reached it, which are the ones with a delay stamp.
    pub(in crate::account) fn wake_for_returned(
        &mut self,
        ended: &AccountSession,
        returned: &[SessionDelivery],
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let mut by_nick = BTreeMap::<_, Vec<_>>::new();
        let is_unreported =
            |it: &&SessionDelivery| !ended.is_detached() || !it.stanza.has("delay", ns::DELAY);
        let unreported = returned
            .iter()
            .filter(is_unreported)
            .map(|it| without_delay(&it.stanza));
        for stanza in unreported.filter(|it| self.is_for_absent_phone(it, cx)) {
            if let Some(nick) = stanza.from.as_ref().and_then(|it| ended.nickname_in(it)) {
                by_nick.entry(nick).or_default().push(stanza);
            }
        }
        for (nick, messages) in by_nick {
            self.push_missed(&messages, Some(nick.to_owned()), cx, step);
        }
    }

    /// Wakes a phone for a message of a room that has not yet noticed the end of its session.
    pub(in crate::account) fn wake_for_bounced(
        &mut self,
        message: &Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if self.is_for_absent_phone(message, cx) {
            self.push_missed(std::slice::from_ref(message), None, cx, step);
        }
    }

    pub(super) fn is_for_absent_phone(
        &self,
        message: &Stanza,
        cx: &AccountInputContext<'_>,
    ) -> bool {
        let (Some(from), Some(to), Some(_)) =
            (&message.from, &message.to, StanzaId::of_room(message))
        else {
            return false;
        };
        self.is_phone(to, cx)
            && cx.env.services.has_rooms(from.domain())
            && self.is_unseen_in_room(message, cx)
    }

    pub(super) fn push_missed(
        &mut self,
        messages: &[Stanza],
        nick: Option<String>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let header = RoomUpdate {
            nick,
            ..RoomUpdate::new(RoomUpdateKind::Wake)
        };
        let messages: Vec<_> = messages.iter().filter(|it| is_news(it, &header)).collect();
        self.push_room_messages(&messages, &header, messages.len() as u64, cx, step);
    }

    pub(super) fn has_active_reader(&self, cx: &AccountInputContext<'_>) -> bool {
        self.sessions
            .iter()
            .any(|it| can_be_fed(it) && it.seems_connected() && it.is_attended(cx))
    }

    fn push_room_messages(
        &mut self,
        messages: &[&Stanza],
        update: &RoomUpdate,
        unread: u64,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if messages.is_empty() {
            return;
        }
        let count = self.unread_count().saturating_add(unread);
        let waiting: Vec<_> = messages
            .iter()
            .map(|stanza| UndeliveredMessage { stanza, count })
            .collect();
        let sessions = &FollowerSessions {
            sessions: &self.sessions,
            update,
        };
        let actions = cx.env.features.on_messages_waiting(
            &waiting,
            AccountView {
                sessions,
                ..self.view(cx)
            },
        );
        if cx.env.hooks.wants_events() {
            let reported: Vec<_> = messages
                .iter()
                .map(|it| (*it, StanzaId::row_of_room(it)))
                .collect();
            self.report_for_push(&reported, !actions.is_empty(), step);
        }
        if let Some(first) = messages.first().filter(|_| !actions.is_empty()) {
            self.note_push_since_move(first, update);
        }
        self.run_orders(actions, None, cx, step);
    }
}

/// Whether a message has readable content from another user.
fn is_news(message: &Stanza, update: &RoomUpdate) -> bool {
    let is_own = update.nick.is_some()
        && update.nick.as_deref() == message.from.as_ref().and_then(Jid::resource);
    !is_own && !is_quiet(message)
}

/// Removes the delay stamp that a session adds to a message that it returns.
pub(super) fn without_delay(message: &Stanza) -> Stanza {
    let mut message = message.clone();
    message.retain(|it| it.namespace() != ns::DELAY);
    message
}
