//! Push notifications for room messages that wait until a session is known to be disconnected.
//!
//! The session is not sent these messages, so it cannot report them when it loses its connection.

use rookery_archive::followers::room_key;
use rookery_delivery::SessionDelivery;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{Jid, Stanza, StoredMessageId};

use crate::account::effect::AccountInputOutcome;
use crate::account::session::AccountSession;
use crate::account::{Account, AccountInputContext};

/// Beyond this size, a session drops its oldest deferred messages. The newest always stays, and wakes the device.
const MAX_BYTES: usize = 16 * 1024;

#[derive(Clone, Debug)]
pub(in crate::account) struct DeferredPush {
    /// Addressed to a phone's full JID, or to a subscriber's bare JID.
    pub(in crate::account) message: Stanza,
    /// The user's nickname in the room.
    pub(in crate::account) nick: Option<String>,
}

/// The last deferred message of each room, oldest first.
#[derive(Clone, Debug, Default)]
pub(in crate::account) struct DeferredPushes(Vec<DeferredPush>);

impl DeferredPushes {
    pub(in crate::account) fn add(&mut self, push: DeferredPush) {
        if let Some(room) = &push.message.from {
            self.remove(room);
        }
        let mut bytes = push.message.size();
        let last_dropped = self.0.iter().rposition(|it| {
            bytes += it.message.size();
            bytes > MAX_BYTES
        });
        self.0.drain(..last_dropped.map_or(0, |it| it + 1));
        self.0.push(push);
    }

    pub(in crate::account) fn remove(&mut self, room: &Jid) {
        self.0
            .retain(|it| it.message.from.as_ref().map(Jid::bare_str) != Some(room.bare_str()));
    }
}

impl Account {
    /// Defers the notification of a phone that seems connected, but that the room has removed or not yet seen again.
    pub(super) fn defer_wake(
        &mut self,
        phone: &Jid,
        message: &Stanza,
        nick: Option<&str>,
        cx: &AccountInputContext<'_>,
    ) {
        let is_elsewhere = |it: &&AccountSession| it.key.jid != *phone && it.is_attended(cx);
        let is_in_room = |it: &AccountSession| {
            message
                .from
                .as_ref()
                .is_some_and(|room| it.nickname_in(room).is_some())
        };
        let is_seen = self.sessions.iter().filter(is_elsewhere).any(is_in_room);
        if let Some(session) = self.sessions.at_mut(phone).filter(|_| !is_seen)
            && session.presence.is_some()
            && session.seems_connected()
        {
            session.deferred_pushes.add(DeferredPush {
                message: message.clone(),
                nick: nick.map(str::to_owned),
            });
        }
    }

    /// Drops a phone's deferred notification if this message shows that it is in the room again.
    pub(in crate::account) fn cancel_deferred_wake(&mut self, message: &Stanza) {
        for session in self.sessions.iter_mut() {
            session.deferred_pushes.0.retain(|it| {
                let room = it.message.from.as_ref().map(Jid::bare_str);
                it.message.to != message.to || room != message.from.as_ref().map(Jid::bare_str)
            });
        }
    }

    /// The deferred notifications that a session takes to the next home: its own, and those of the subscriptions.
    pub(in crate::account) fn saved_pushes(&self, session: &AccountSession) -> Vec<DeferredPush> {
        let mut pushes = session.deferred_pushes.clone();
        pushes
            .0
            .retain(|it| !self.is_confirmed_in_room(&it.message));
        let rooms = self.rooms.iter().filter(|_| !session.is_detached());
        for position in rooms.flat_map(|it| it.rooms.values()) {
            if let Some(message) = position.unpushed.as_deref().cloned() {
                let nick = position.nick.clone();
                pushes.add(DeferredPush { message, nick });
            }
        }
        pushes.0
    }

    /// Sends the deferred notifications of a session that has ended or lost its connection, except for the messages
    /// that it has `returned`, which cause their own.
    pub(in crate::account) fn send_deferred_pushes(
        &mut self,
        pushes: DeferredPushes,
        returned: &[SessionDelivery],
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        for DeferredPush { message, nick } in pushes.0 {
            let id = position_of(&message)
                .map(|(room, order)| StoredMessageId::of_room_position(room, order));
            let is_for_subscriber = message.to.as_ref().is_some_and(Jid::is_bare);
            let is_covered = (is_for_subscriber && self.has_active_reader(cx))
                || self.is_confirmed_in_room(&message)
                || (id.is_some() && returned.iter().any(|it| it.recovery.row() == id));
            if !is_covered
                && self.is_unseen_in_room(&message, cx)
                && self.still_passes_filters(&message, cx)
            {
                self.push_missed(&[message], nick, cx, step);
            }
        }
    }

    fn is_confirmed_in_room(&self, message: &Stanza) -> bool {
        position_of(message).is_some_and(|(room, order)| {
            let position = self.rooms.as_ref().and_then(|it| it.rooms.get(&room));
            position.is_some_and(|it| it.confirmed >= order && it.confirmed > it.since)
        })
    }
}

/// The room's key and the message's sort key.
pub(super) fn position_of(message: &Stanza) -> Option<(u64, u64)> {
    let room = room_key(&message.from.as_ref()?.bare());
    Some((room, StanzaId::row_of_room(message)?.order()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_message_of_each_room_stays_up_to_the_size_limit() {
        let mut pushes = DeferredPushes::default();
        let mut add = |room: &str, bytes: usize| {
            let body = "x".repeat(bytes);
            let xml = format!(
                "<message from='{room}@rooms/n{bytes}' id='{room}'><body>{body}</body></message>"
            );
            let message = Stanza::parse_trusted(xml.into()).unwrap();
            pushes.add(DeferredPush {
                message,
                nick: None,
            });
            let ids = pushes.0.iter().filter_map(|it| it.message.id.as_deref());
            ids.collect::<String>()
        };
        assert_eq!(add("a", 1), "a");
        assert_eq!(add("b", MAX_BYTES / 2), "ab");
        assert_eq!(add("a", 2), "ba");
        assert_eq!(add("c", MAX_BYTES / 2), "ac");
        assert_eq!(add("d", 2 * MAX_BYTES), "d");
    }
}
