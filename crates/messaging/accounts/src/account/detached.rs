//! Detached sessions, whose clients have lost their connections and may resume (XEP-0198 §5).
//!
//! A detached session stays bound and keeps receiving stanzas. But its messages count as pending, like offline
//! messages, its resource is not protected in a conflict, and connected sessions are preferred.

use rookery_delivery::{HookEvent, SessionDelivery, SessionId};
use rookery_stanza::Jid;

use super::effect::{AccountEffect, AccountInputOutcome};
use super::push::Notice;
use super::session::AccountSession;
use super::{Account, AccountInputContext};

impl Account {
    /// Marks a session as disconnected but resumable (XEP-0198 §5). Its client has not confirmed the `waiting` messages.
    pub(super) fn detached(
        &mut self,
        id: SessionId,
        waiting: &[SessionDelivery],
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let Some(session) = self.sessions.get_mut(id) else {
            // The session has already ended. Its unconfirmed messages became offline messages, so do nothing.
            return;
        };

        let was_connected = !session.detached;
        (session.detached, session.suspended, session.has_moved) = (true, false, false);
        session.detached_at.get_or_insert(cx.now);
        step.next_effects()
            .push(AccountEffect::State(id, session.state()));
        self.note_waiting(id, waiting, cx);
        if was_connected {
            self.store_room_positions(step);
        }
    }

    /// Arranges a push notification when a disconnected session expires while it is in rooms on other
    /// servers. The client must wake up and rejoin, because until then those send it nothing.
    pub(super) fn note_expiry(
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
            self.add_notice(Some(Notice::of_expiry(&ended.key.jid)), cx);
            let orders = cx
                .env
                .features
                .on_session_expired(&ended.key.jid, self.view(cx));
            self.run_orders(orders, None, cx, step);
        }
    }
}
