//! Gives push the messages that a device may not have, and the clients' confirmations. Nothing is sent here: see
//! `notifications`.

use rookery_archive::{MessageClassification, SenderOrRecipient};
use rookery_delivery::{SessionDelivery, SessionId};
use rookery_extension::{AccountSessionsView, AccountView, SessionView};
use rookery_stanza::payload::mucsub;
use rookery_stanza::{Jid, MessageType, Stanza, StanzaType, StoredMessageId, ns};
use rookery_storage::message_log::MessageRow;

use super::deliver::stored_message;
use super::push::Notice;
use super::session::AccountSession;
use super::sessions::AccountSessions;
use super::{Account, AccountInputContext};

/// How long a message of an earlier home waits for that home's positions, which may show that its devices were notified. A node
/// that is cut off for longer loses its lease.
const HANDOVER_WAIT_MS: u64 = 10_000;

/// The account's sessions, with the nickname that a room has named for the user.
#[derive(Debug)]
struct SessionsWithNick<'a>(&'a AccountSessions, Option<&'a str>);

impl AccountSessionsView for SessionsWithNick<'_> {
    fn each<'a>(&'a self, look: &mut dyn FnMut(SessionView<'a>)) {
        self.0.each(look);
    }

    fn nickname_in(&self, room: &Jid) -> Option<&str> {
        self.1.or_else(|| self.0.nickname_in(room))
    }
}

impl Account {
    /// Whether anything may be notified. An account that could not be loaded does not know its devices.
    pub(super) fn has_devices(&self, cx: &AccountInputContext<'_>) -> bool {
        cx.env.hooks.wants_events()
            || !self.is_loaded()
            || !cx.env.features.devices(self.view(cx)).is_empty()
    }

    pub(super) fn add_notice(&mut self, notice: Option<Notice>, cx: &AccountInputContext<'_>) {
        if let Some(mut notice) = notice.filter(|_| self.has_devices(cx)) {
            let sessions = &SessionsWithNick(&self.sessions, notice.nick.as_deref());
            let view = AccountView {
                sessions,
                ..self.view(cx)
            };
            notice.is_muted = notice.is_message() && cx.env.features.is_muted(&notice.stanza, view);
            self.push.add(notice);
        }
    }

    /// Notes a one-to-one message, which is stored as `row` or nowhere.
    pub(super) fn note_message(
        &mut self,
        message: &Stanza,
        row: Option<StoredMessageId>,
        cx: &AccountInputContext<'_>,
    ) {
        if self.has_devices(cx) {
            let notice = Notice::of_message(message, row);
            if let Some(row) = row {
                self.unread.add(row, message, notice.is_some());
            }
            self.add_notice(notice, cx);
        }
    }

    /// Notes a room's message to a full JID. A session that waits for its client would report it too late.
    pub(super) fn note_room_message(&mut self, message: &Stanza, cx: &AccountInputContext<'_>) {
        let (Some(from), Some(to)) = (&message.from, &message.to) else {
            return;
        };
        let session = self.sessions.at(to);
        let is_absent = session.is_none_or(AccountSession::is_absent_after_move);
        let notice = is_absent.then(|| self.notice_for_phone(message, session, cx));
        if session.is_some() {
            self.push.forget_room(from, Some(to));
        }
        self.add_notice(notice.flatten(), cx);
    }

    /// A logged message of a local room, if it is addressed to a phone.
    fn notice_for_phone(
        &self,
        message: &Stanza,
        session: Option<&AccountSession>,
        cx: &AccountInputContext<'_>,
    ) -> Option<Notice> {
        let (from, to) = (message.from.as_ref()?, message.to.as_ref()?);
        if !cx.env.services.has_rooms(from.domain()) || !self.is_phone(to, cx) {
            return None;
        }
        Notice::of_room(message, session.and_then(|it| it.nickname_in(from)))
            .filter(|it| it.row.is_some())
    }

    /// Notes the messages that a detached session's client has not confirmed.
    pub(super) fn note_waiting(
        &mut self,
        id: SessionId,
        waiting: &[SessionDelivery],
        cx: &AccountInputContext<'_>,
    ) {
        for delivery in waiting {
            let (message, Some(session)) = (&delivery.stanza, self.sessions.get(id)) else {
                return;
            };
            if let Some(row) = delivery.recovery.row() {
                self.note_stored(message, row, session.has(row), cx);
            } else if message.kind == StanzaType::Message(MessageType::Groupchat) {
                let notice = match &message.from {
                    Some(from) if cx.env.services.has_rooms(from.domain()) => {
                        Notice::of_room(&without_delay(message), session.nickname_in(from))
                    }
                    _ => Notice::of_message(message, None),
                };
                self.add_notice(notice, cx);
            } else if self.reached_no_attended_client(session, message, cx) {
                self.note_message(message, None, cx);
            }
        }
    }

    /// Notes the logged messages that a session has returned. The others are routed again.
    pub(super) fn note_returned(
        &mut self,
        ended: Option<&AccountSession>,
        returned: &[SessionDelivery],
        cx: &AccountInputContext<'_>,
    ) {
        for SessionDelivery {
            stanza, recovery, ..
        } in returned
        {
            if let Some(row) = recovery.row() {
                self.note_stored(stanza, row, ended.is_none_or(|it| it.has(row)), cx);
            } else if stanza.kind == StanzaType::Message(MessageType::Groupchat) {
                self.add_notice(self.notice_for_phone(&without_delay(stanza), ended, cx), cx);
            }
        }
    }

    /// Notes that a session was lost, and so cannot report its unconfirmed messages. They are read from the log instead.
    pub(super) fn note_lost_session(&mut self, cx: &AccountInputContext<'_>) {
        let devices = cx.env.features.devices(self.view(cx)).into_iter();
        if let Some(after) = devices.map(|it| self.push.own_position(it.key)).min() {
            self.owed.read_for_push(after);
        }
    }

    /// Notes the messages of the log that no session has.
    pub(super) fn note_unreported(&mut self, rows: &[MessageRow], cx: &AccountInputContext<'_>) {
        for row in rows {
            if !self.sessions.have_row(row.id)
                && !self.owed.is_unpersisted(row.id)
                && let Ok(message) = stored_message(row, self.view(cx), cx)
            {
                self.note_stored(&message, row.id, true, cx);
            }
        }
    }

    /// Notes a wrapper or a one-to-one message that a session has not confirmed. Unless it `is_owed`, another one has.
    fn note_stored(
        &mut self,
        message: &Stanza,
        id: StoredMessageId,
        is_owed: bool,
        cx: &AccountInputContext<'_>,
    ) {
        if !self.has_devices(cx) {
            return;
        }
        let (notice, predates_home) = if let Some((room, order)) = id.room_position() {
            let notice = Notice::of_room(&mucsub::content(message), self.rooms.nick(room));
            let notice = notice.map(|it| it.at((room, order)));
            (notice, self.rooms.predates_home(room, order))
        } else if is_owed
            || !self.push.may_be_seen(id) && !self.sessions.iter().any(|it| it.is_attended(cx))
        {
            let notice = Notice::of_message(message, Some(id));
            if is_owed {
                self.unread.add(id, message, notice.is_some());
            }
            (notice, self.owed.predates_home(id))
        } else {
            return;
        };
        let held_until = (predates_home && !cx.is_only_home).then_some(cx.now + HANDOVER_WAIT_MS);
        self.add_notice(notice.map(|it| it.held_until(held_until)), cx);
    }

    /// Whether an unstored message would qualify for offline storage, and has reached no client that the user is
    /// actively using.
    fn reached_no_attended_client(
        &self,
        session: &AccountSession,
        message: &Stanza,
        cx: &AccountInputContext<'_>,
    ) -> bool {
        let to_bare = message.to.as_ref().is_some_and(Jid::is_bare);
        MessageClassification::of(message, SenderOrRecipient::Recipient).stored_until_delivered
            && !(to_bare && self.sessions.covering(session).any(|it| it.is_attended(cx)))
    }

    /// Notes a client's confirmations. One for a room can come before that room's update.
    pub(super) fn note_confirmed(
        &mut self,
        id: SessionId,
        ids: &[StoredMessageId],
        cx: &AccountInputContext<'_>,
    ) {
        self.unread.remove(ids);
        if !self.push.is_in_use() && (!self.rooms.is_in_use() || !self.has_devices(cx)) {
            return;
        }
        let session = self.sessions.get(id);
        let devices = cx.env.features.devices(self.view(cx)).into_iter();
        let own = devices
            .filter(|device| session.is_some_and(|it| device.has_session(&it.key.jid, it.client)));
        let own: Vec<_> = own.map(|it| it.key).collect();
        self.push.confirm(
            ids,
            &own,
            session.is_some_and(|it| it.is_attended(cx)),
            cx.now,
        );
    }

    /// Ends the untaken notifications of one-to-one messages, if a client in active use has left none unconfirmed.
    pub(super) fn note_caught_up(&mut self, id: SessionId, cx: &AccountInputContext<'_>) {
        if self.push.untaken() > 0
            && self.sessions.get(id).is_some_and(|it| it.is_attended(cx))
            && !self.offline().has_unconfirmed()
        {
            self.push.confirm_all_chats();
        }
    }

    /// Notes messages that need no delivery any more, although no client has confirmed them.
    pub(super) fn note_removed(&mut self, rows: &[StoredMessageId]) {
        self.unread.remove(rows);
        self.push.forget_rows(rows);
    }
}

/// Removes the delay stamp that a session or a room adds to an earlier message.
pub(super) fn without_delay(message: &Stanza) -> Stanza {
    let mut message = message.clone();
    message.retain(|it| it.namespace() != ns::DELAY);
    message
}
