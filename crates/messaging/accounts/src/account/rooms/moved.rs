//! Push notifications for room messages to a session that has moved, and waits for its client.

use rookery_delivery::{SessionDelivery, SessionId};
use rookery_stanza::Stanza;
use rookery_stanza::payload::room_update::RoomUpdate;

use super::deferred_push::position_of;
use super::push::without_delay;
use crate::account::effect::AccountInputOutcome;
use crate::account::session::AccountSession;
use crate::account::{Account, AccountInputContext};

impl Account {
    /// Wakes a phone for a room message to its moved session. The session would report the message only when it stops
    /// waiting for the client, and a crash before that would lose the notification.
    pub(in crate::account) fn wake_after_move(
        &mut self,
        message: &Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let is_meant = |it: &&AccountSession| {
            it.is_absent_after_move() && message.to.as_ref() == Some(&it.key.jid)
        };
        let session = self.sessions.iter().find(is_meant);
        if let Some(session) = session
            && self.is_for_absent_phone(message, cx)
        {
            let nick = message.from.as_ref().and_then(|it| session.nickname_in(it));
            self.push_missed(
                std::slice::from_ref(message),
                nick.map(str::to_owned),
                cx,
                step,
            );
        }
    }

    /// Remembers a notification, so that a moved session's report does not repeat it.
    pub(super) fn note_push_since_move(&mut self, message: &Stanza, update: &RoomUpdate) {
        for session in self
            .sessions
            .iter_mut()
            .filter(|it| it.is_absent_after_move())
        {
            let jid = &session.key.jid;
            if let Some((room, order)) = position_of(message)
                && message
                    .to
                    .as_ref()
                    .is_some_and(|to| to.is_bare() || to == jid)
                && update.joined.iter().all(|it| jid.resource() != Some(it))
                && session.pushed_since_move.iter().all(|it| it.0 != room)
            {
                session.pushed_since_move = [&*session.pushed_since_move, &[(room, order)]]
                    .concat()
                    .into();
            }
        }
    }

    /// Removes the messages that have had their notification from those that a session reports.
    pub(in crate::account) fn remove_pushed_since_move(
        &mut self,
        id: SessionId,
        waiting: &mut Vec<SessionDelivery>,
    ) {
        let pushed = self
            .sessions
            .get_mut(id)
            .map(|it| std::mem::take(&mut it.pushed_since_move));
        let Some(pushed) = pushed.filter(|it| !it.is_empty()) else {
            return;
        };
        waiting.retain(|delivery| {
            let position = match delivery.recovery.row() {
                Some(row) => row.room_position(),
                None => position_of(&without_delay(&delivery.stanza)),
            };
            position
                .is_none_or(|(room, order)| pushed.iter().all(|it| it.0 != room || order < it.1))
        });
    }
}
