//! XEP-0045 §7.14, §18.1.2 and §11: leaving a room, and those who vanish.

use rookery_stanza::{Condition, Jid, MessageType, Stanza, StanzaError, ns as names};

use super::Room;
use super::occupants::Client;
use super::presence::{self, Note, status};
use super::record::{OccupantRecord, OccupiedRecord};
use super::step::Step;
use crate::affiliation::Affiliation;

impl Room {
    /// A client leaves, or its server says that it is gone.
    pub(super) fn leaves(&mut self, from: &Jid, goodbye: Stanza, step: &mut Step) {
        self.gone(
            from,
            presence::cleaned(goodbye, &self.jid),
            &Note::default(),
            step,
        );
    }

    /// An error came from a client: if that means that it cannot be reached, it is not in the room any more.
    pub(super) fn vanished(&mut self, from: &Jid, stanza: &Stanza, step: &mut Step) {
        let error = stanza.child("error", names::CLIENT).ok().flatten();
        match error.map(|error| StanzaError::parse(&error).condition) {
            // A block list answers a private message with the same error (XEP-0191 §3.3). A client that is really gone also
            // bounces a message from the room itself.
            Some(Condition::ServiceUnavailable)
                if self.may_answer_private_message(from, stanza) =>
            {
                let probe = Stanza::message(MessageType::Groupchat).with_from(self.jid.to_jid());
                step.send(probe.with_to(from.clone()));
            }
            Some(condition) if !is_unreachable(condition) => {}
            _ => self.lost(from, step),
        }
    }

    fn may_answer_private_message(&self, from: &Jid, error: &Stanza) -> bool {
        let occupant = self.occupants.of(from);
        let mut clients = occupant.into_iter().flat_map(|it| &it.clients);
        error.to.as_ref().is_some_and(Jid::is_full)
            && clients.any(|it| it.jid == *from && it.has_private_messages)
    }

    /// A client is gone without having said so.
    pub fn lost(&mut self, client: &Jid, step: &mut Step) {
        let note = Note {
            codes: vec![status::TECHNICAL],
            ..Note::default()
        };
        self.gone(client, presence::unavailable(), &note, step);
    }

    fn gone(&mut self, from: &Jid, goodbye: Stanza, note: &Note, step: &mut Step) {
        let Some((left, client)) = self.occupants.remove(from) else {
            return; // §17.2, rule 5
        };
        step.remove(OccupantRecord::KIND, from.as_str());
        let last = Client {
            presence: goodbye.clone(),
            ..client.clone()
        };
        if left.clients.is_empty() {
            let mut occupant = left;
            occupant.clients.push(last);
            let mut rest = Step::default();
            self.announce_leaving(&occupant, &goodbye, note, (step, &mut rest));
            step.then.append(&mut rest.then);
        } else {
            // His other clients stay, under the same name.
            let role = crate::affiliation::Role::None;
            let own = self.presence(&left, (&last, role), note, (true, true));
            step.send(own.with_to(from.clone()));
            if let Some(shown) = left.shown()
                && !presence::is_same(&shown.presence, &client.presence)
            {
                self.announce(&left, shown, &Note::default(), step);
            }
        }
        self.end_if_empty(from, step);
    }

    /// §7.14: a room that is not persistent ends with the last who leaves; §10.1.3: so does one that nobody has configured.
    pub(super) fn end_if_empty(&self, from: &Jid, step: &mut Step) {
        if !self.occupants.is_empty() {
            return;
        }
        step.remove(OccupiedRecord::KIND, "");
        let is_abandoned = self.is_locked && self.affiliation(from) == Affiliation::Owner;
        if self.is_temporary() || is_abandoned {
            step.destroys = true;
        }
    }
}

/// Whether an error says that a client cannot be reached (§18.1.2), or that its server could not take what the room has said: whoever
/// misses something has to know it, and enters again. A groupchat message for a client that is not there is answered with
/// `service-unavailable` (RFC 6121 §8.5.3.2.1).
pub(super) fn is_unreachable(condition: Condition) -> bool {
    matches!(
        condition,
        Condition::Gone
            | Condition::InternalServerError
            | Condition::ItemNotFound
            | Condition::RecipientUnavailable
            | Condition::Redirect
            | Condition::RemoteServerNotFound
            | Condition::RemoteServerTimeout
            | Condition::ResourceConstraint
            | Condition::ServiceUnavailable
    )
}
