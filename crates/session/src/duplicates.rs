//! Drops the duplicates that a home resends after a crash.

use rookery_delivery::Delivery;
use rookery_stanza::{Kind, MessageType};

use crate::actor::SessionActor;

impl SessionActor {
    /// Drops the room messages, carbons and IQ responses that the client has been sent before.
    pub(crate) fn drop_duplicates(&mut self, batch: &mut Vec<Delivery>) {
        let shared = &self.shared;
        batch.retain(|it| {
            let has_rooms = |domain: &str| shared.homes.has_rooms(domain);
            let is_of_room = it.stanza.kind == Kind::Message(MessageType::Groupchat);
            let is_duplicate = self.positions.is_duplicate(it, has_rooms)
                || self.requests.is_duplicate(&it.stanza)
                || is_of_room && self.repeats.get_or_insert_default().include(&it.stanza);
            if is_duplicate {
                self.budget.give_back(it.stanza.size());
                shared.metrics.repeated.increment();
            }
            !is_duplicate
        });
    }
}
