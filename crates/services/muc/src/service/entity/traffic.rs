//! Attributes the load of a stanza to the room and to the sender.

use rookery_delivery::{Sender, Usage};
use rookery_stanza::Stanza;

use super::RoomActorState;
use crate::home::RoomWritesAndActions;

impl RoomActorState {
    pub(super) fn record_traffic(&self, stanza: &Stanza, step: &RoomWritesAndActions) {
        let (shared, room) = (&self.context.shared, self.handle.entity());
        let (deliveries, errors) = step.recipients_and_errors();
        let usage = Usage {
            deliveries: deliveries as u64,
            errors: errors as u64,
            ..Usage::of(std::slice::from_ref(stanza))
        };
        shared
            .metrics
            .traffic
            .record(Sender::Room(room.clone()), usage);
        if let Some(from) = stanza.from.as_ref().filter(|_| deliveries > 0) {
            let sender = if shared.hosts.contains(from.domain()) {
                Sender::Client(from.bare(), None)
            } else {
                Sender::Domain(from.clone(), room.to_jid())
            };
            shared
                .metrics
                .traffic
                .record(sender, Usage::deliveries(deliveries));
        }
    }
}
