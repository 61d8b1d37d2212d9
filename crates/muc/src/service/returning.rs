//! Stanzas of which nothing came in a room: another home has them, or their senders are told.

use rookery_delivery::{ForService, Routed, Stanzas};
use rookery_stanza::{Condition, Jid, Kind, PresenceType, Stanza, StanzaError};

use super::actor::RoomActor;
use crate::ns;

impl RoomActor {
    /// Nothing has come of these stanzas here. The room's home has them if that is elsewhere now; otherwise their senders are told to
    /// try again.
    pub(super) fn return_all(&mut self, stanzas: Vec<ForService>) {
        if self.is_elsewhere() {
            if let Some(world) = self.shared.running.get() {
                world.inlet.not_owner(stanzas);
            }
            return;
        }
        for arrived in stanzas {
            let stanza = &arrived.stanza;
            let is_gone = stanza.kind == Kind::Presence(PresenceType::Unavailable);
            if is_gone || is_entering(stanza) {
                self.gone.extend(stanza.from.clone());
            }
            self.refuse(&arrived, Condition::ResourceConstraint.into());
        }
    }

    pub(super) fn refuse(&self, arrived: &ForService, error: StanzaError) {
        let Some(world) = self.shared.running.get() else {
            return;
        };
        let error = error.with_by(self.jid.to_jid());
        let is_answered = match arrived.stanza.kind {
            Kind::Presence(kind) => kind == PresenceType::Available,
            _ => true,
        };
        if let Some(mut reply) = arrived.stanza.error_reply(&error).filter(|_| is_answered) {
            if let Kind::Presence(_) = reply.kind {
                reply.append(rookery_xml::Element::new("x", ns::MUC));
            }
            let routed = Routed {
                content: Stanzas::One(reply, None),
                permit: arrived.permit.clone(),
            };
            if let Some(passed) = self.shared.pass(vec![routed]) {
                world.run("answer of a room", passed);
            }
        }
        world.inlet.written(arrived.stanza.kind);
    }
}

/// Whether somebody wants to enter a room.
pub(super) fn is_entering(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Presence(PresenceType::Available)
        && stanza.has("x", ns::MUC)
        && stanza.to.as_ref().is_some_and(Jid::is_full)
}
