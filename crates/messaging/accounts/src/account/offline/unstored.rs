//! Queues messages that are not stored, while a session still has older stored messages to receive. This keeps them
//! from overtaking the stored ones (RFC 6120 §10.1).

use rookery_delivery::SessionDelivery;
use rookery_stanza::{MessageType, StanzaType, StoredMessageId};

use super::OfflineDelivery;
use crate::account::effect::AccountEffects;
use crate::account::session::AccountSession;

impl AccountSession {
    /// Delivers an unstored message to the session, after its backlog if it has one.
    ///
    /// Room messages skip the queue, to stay in order with the room's presence. Errors skip it too, because a client
    /// that gets a late error might assume that its message was delivered.
    pub(in crate::account) fn deliver_after_backlog(
        &mut self,
        message: SessionDelivery,
        out: &mut AccountEffects,
    ) {
        let comes_at_once = matches!(
            message.stanza.kind,
            StanzaType::Message(MessageType::Groupchat | MessageType::Error)
        );
        let waits = self.held.is_none() && !comes_at_once;
        if let Some(backlog) = self.inbox.backlog.as_mut().filter(|_| waits) {
            if backlog.unlogged.has_room(&message.stanza) {
                return backlog.unlogged.push(message);
            }
            // The queue is full: flush it in order.
            for earlier in self.take_unlogged() {
                self.deliver(earlier, out);
            }
        }
        self.deliver(message, out);
    }

    /// Delivers the queued messages that precede the stored message `row`.
    pub(super) fn deliver_unlogged_before(
        &mut self,
        row: StoredMessageId,
        out: &mut AccountEffects,
    ) {
        while let Some(message) = self
            .inbox
            .backlog
            .as_mut()
            .and_then(|backlog| backlog.unlogged.next_before(row))
        {
            self.deliver(message, out);
        }
    }

    /// Takes all queued messages.
    pub(in crate::account) fn take_unlogged(
        &mut self,
    ) -> impl Iterator<Item = SessionDelivery> + use<> {
        let unlogged = self
            .inbox
            .backlog
            .as_mut()
            .map(|it| std::mem::take(&mut it.unlogged));
        let messages = unlogged.unwrap_or_default().messages;
        messages.into_iter().map(|(_, message)| message)
    }
}

impl OfflineDelivery<'_> {
    /// Preserves the order of an ended session's rerouted messages: the unstored ones that are queued so far for the
    /// session that receives offline messages will be delivered before the stored message `row`.
    pub(in crate::account) fn returned_before(&mut self, row: StoredMessageId) {
        let offline_recipient = self
            .owed
            .offline_recipient
            .and_then(|offline_recipient| self.sessions.get_mut(offline_recipient));
        if let Some(backlog) =
            offline_recipient.and_then(|offline_recipient| offline_recipient.inbox.backlog.as_mut())
        {
            backlog.unlogged.precede(row);
        }
    }
}
