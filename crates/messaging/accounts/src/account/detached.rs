//! Detached sessions, whose clients have lost their connections and may resume (XEP-0198 §5).
//!
//! A detached session stays bound and keeps receiving stanzas. But its messages count as pending, like offline
//! messages, its resource is not protected in a conflict, and connected sessions are preferred.

use rookery_archive::{MessageClassification, SenderOrRecipient};
use rookery_delivery::{HookEvent, SessionDelivery, SessionId};
use rookery_stanza::{Jid, MessageType, Stanza, StanzaType};

use super::effect::{AccountEffect, AccountInputOutcome};
use super::session::AccountSession;
use super::{Account, AccountInputContext};

impl Account {
    /// Marks a session as disconnected but resumable (XEP-0198 §5), and requests push notifications for its queued
    /// messages.
    pub(super) fn detached(
        &mut self,
        id: SessionId,
        mut waiting: Vec<SessionDelivery>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let Some(session) = self.sessions.get_mut(id) else {
            // The session has already ended. Its unconfirmed messages became offline messages, so do nothing.
            return;
        };
        self.owed.allow_renotify(session);
        let was_connected = !session.detached;
        (session.detached, session.suspended, session.has_moved) = (true, false, false);
        session.detached_at.get_or_insert(cx.now);
        step.next_effects()
            .push(AccountEffect::State(id, session.state()));

        let deferred = std::mem::take(&mut session.deferred_pushes);
        self.send_deferred_pushes(deferred, &waiting, cx, step);
        self.remove_pushed_since_move(id, &mut waiting);
        self.take_room_messages(&mut waiting, was_connected, cx, step);
        let messages = waiting.into_iter().filter_map(|delivery| {
            let row = delivery.recovery.row();
            // The message needs no push notification if another client has received or confirmed it meanwhile.
            let waits = match row {
                Some(row) => self.sessions.have_row(row) || self.owed.unseen.contains(&row),
                None if delivery.stanza.kind == StanzaType::Message(MessageType::Groupchat) => {
                    self.is_unseen_in_room(&delivery.stanza, cx)
                }
                None => self.reached_no_attended_client(id, &delivery.stanza, cx),
            };
            waits.then_some((delivery.stanza, row))
        });
        let messages: Vec<_> = messages.collect();
        self.report_pending(&messages, cx, step);
        self.notify_of_expected(cx, step);
        if was_connected {
            self.store_room_positions(step);
        }
    }

    /// Lets features send a push notification when a disconnected session expires while it is in rooms on other
    /// servers. The client must wake up and rejoin, because until then those send it nothing.
    pub(super) fn wake_to_rejoin(
        &mut self,
        ended: &AccountSession,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let is_replaced = self.pending.iter().any(|next| next.jid == ended.key.jid);
        if ended.is_detached() && !is_replaced && ended.directed_recipients.iter().any(Jid::is_full)
        {
            if cx.env.hooks.wants_events() {
                step.report(HookEvent::SessionExpired(ended.key.clone()));
            }
            if self.is_phone(&ended.key.jid, cx) {
                // The phone may have joined while the room or the account was on release 0.1.0.
                ended.follow_rooms(true, cx, step);
            }
            let is_remote_room = |it: &Jid| it.is_full() && !cx.env.services.has_rooms(it.domain());
            if !ended.directed_recipients.iter().any(is_remote_room) {
                return;
            }
            let orders = cx
                .env
                .features
                .on_session_expired(&ended.key.jid, self.view(cx));
            self.run_orders(orders, None, cx, step);
        }
    }

    /// Whether a room message is from another occupant, and the user is not actively using any client in that room.
    pub(super) fn is_unseen_in_room(&self, message: &Stanza, cx: &AccountInputContext<'_>) -> bool {
        let Some(from) = &message.from else {
            return false;
        };
        !self.sessions.iter().any(|session| {
            let is_own = session.directed_recipients.contains(from);
            let is_reading = session.is_attended(cx) && !session.is_absent_after_move();
            is_own || (is_reading && session.nickname_in(from).is_some())
        })
    }

    /// Whether an unstored message would qualify for offline storage, and has reached no client that the user is
    /// actively using.
    fn reached_no_attended_client(
        &self,
        id: SessionId,
        message: &Stanza,
        cx: &AccountInputContext<'_>,
    ) -> bool {
        let to_bare = message.to.as_ref().is_some_and(Jid::is_bare);
        let session = self.sessions.get(id).filter(|_| to_bare);
        let mut others = session
            .into_iter()
            .flat_map(|it| self.sessions.covering(it));
        let is_owed =
            MessageClassification::of(message, SenderOrRecipient::Recipient).stored_until_delivered;
        is_owed && !others.any(|session| session.is_attended(cx))
    }
}
