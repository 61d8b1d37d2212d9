//! Stanzas of which nothing came in a room: another home has them, or their senders are told.

use std::time::Duration;

use rookery_delivery::{ForService, Routed, Source, Stanzas};
use rookery_stanza::{Condition, Jid, Kind, PresenceType, Stanza, StanzaError};

use super::actor::RoomActor;
use super::opening::Failure;
use crate::ns;

/// How many departures and errors wait for the store. An occupant whose departure is dropped is removed with its next error.
const MAX_DEFERRED: usize = 10_000;

/// How long such a stanza counts as unsettled.
const CREDIT_TIMEOUT: Duration = Duration::from_secs(15);

impl RoomActor {
    /// The store has failed, and nothing has come of these stanzas.
    pub(super) fn failed(&mut self, failure: &Failure, stanzas: Vec<ForService>) {
        if !failure.is_fenced && !self.is_elsewhere() {
            tracing::warn!(room = %self.jid, error = %failure.error, "the store failed; the room is read again");
        }
        self.return_all(stanzas, failure.is_fenced);
    }

    /// Returns stanzas to their outboxes if the home has moved. Otherwise their senders are told to try again.
    pub(super) fn return_all(&mut self, stanzas: Vec<ForService>, is_fenced: bool) {
        if is_fenced || self.is_elsewhere() {
            if let Some(world) = self.shared.running.get() {
                world.inlet.not_owner(stanzas);
            }
            return;
        }
        for mut arrived in stanzas {
            let kind = arrived.stanza.kind;
            if !kind.is_error() && kind != Kind::Presence(PresenceType::Unavailable) {
                self.refuse(&arrived, Condition::ResourceConstraint.into());
                if !is_entering(&arrived.stanza) {
                    continue;
                }
                // The join may have been stored all the same.
                let (from, to) = (arrived.stanza.from.take(), arrived.stanza.to.take());
                arrived.stanza = Stanza::presence(PresenceType::Unavailable);
                (arrived.stanza.from, arrived.stanza.to) = (from, to);
            }
            self.defer(arrived);
        }
    }

    /// Keeps a stanza until the store works again. Its sender's credit is returned if that takes long.
    fn defer(&mut self, mut stanza: ForService) {
        let now = self.shared.clock.now().into_std();
        if stanza
            .permit
            .as_ref()
            .is_some_and(|it| it.since() + CREDIT_TIMEOUT < now)
        {
            (stanza.permit, stanza.source) = (None, Source::Here);
        }
        if self.deferred.len() < MAX_DEFERRED {
            self.deferred.push(stanza);
        } else if let Some(world) = self.shared.running.get() {
            world.inlet.written(stanza.stanza.kind);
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
