//! Drops the duplicate stanzas that an account or room resends to a session after a node crash.

use actix::Context;
use rookery_delivery::SessionDelivery;
use rookery_stanza::{MessageType, StanzaType};

use crate::actor::SessionActor;

impl SessionActor {
    /// Drops the room messages, unstored messages, carbons and IQ responses that the client has been sent before.
    pub(crate) fn drop_duplicates(
        &mut self,
        batch: &mut Vec<SessionDelivery>,
        ctx: &mut Context<Self>,
    ) {
        let (shared, mut repeated) = (&self.shared, Vec::new());
        batch.retain(|it| {
            let has_rooms = |domain: &str| shared.homes.has_rooms(domain);
            let is_of_room = it.stanza.kind == StanzaType::Message(MessageType::Groupchat);
            let is_duplicate = self.positions.is_duplicate(it, has_rooms)
                || self.requests.is_duplicate(&it.stanza)
                || it.recovery.digest().is_some_and(|digest| {
                    self.recent_messages
                        .get_or_insert_default()
                        .check_hash(digest)
                })
                || is_of_room
                    && self
                        .recent_messages
                        .get_or_insert_default()
                        .check_duplicate(&it.stanza);
            if is_duplicate {
                self.budget.release(it.stanza.size());
                shared.metrics.duplicates.increment();
                repeated.extend(it.recovery.row());
            }
            !is_duplicate
        });
        if !repeated.is_empty() {
            // A new home repeats the room messages whose confirmation its predecessor had not stored.
            self.confirm(repeated, ctx);
        }
    }
}
