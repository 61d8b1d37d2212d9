//! XEP-0045 §7.14, §18.1.2 and §11: leaving a room, and removing unreachable occupants.

use rookery_stanza::{
    Condition, Jid, MessageType, Stanza, StanzaError, StanzaErrorType, ns as names,
};

use super::followers::PresenceCause;
use super::occupants::OccupantClient;
use super::presence::{
    self, MucPresenceAnnotations, OccupantPresenceDetails, PresenceRecipient, status,
};
use super::record::{OccupantRecord, RoomDeliveryProgressRecord};
use super::step::{RoomEffect, RoomInputOutcome, RoomIqEffectCollector};
use super::{IncomingRoomStanza, Room};
use crate::affiliation::Affiliation;

impl Room {
    /// Handles unavailable presence from a client, or from its server on its behalf.
    pub(super) fn handle_leave(
        &mut self,
        from: &Jid,
        mut goodbye: Stanza,
        step: &mut RoomInputOutcome,
    ) {
        if self.access.forbids(&goodbye) && self.is_screened(from) {
            goodbye = presence::unavailable();
        }
        self.remove_client(
            from,
            presence::sanitized(goodbye, &self.jid),
            &MucPresenceAnnotations {
                cause: PresenceCause::JoinOrLeave,
                ..MucPresenceAnnotations::default()
            },
            self.time,
            step,
        );
    }

    /// Handles an error from a client, and removes the client if the error means that it is unreachable.
    pub(super) fn handle_client_error(
        &mut self,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) {
        let IncomingRoomStanza {
            stanza, from, now, ..
        } = incoming;
        let error = stanza.child("error", names::CLIENT).ok().flatten();
        let error = error.map(|error| StanzaError::parse(&error));
        if from.is_bare()
            && error.as_ref().is_some_and(is_worth_resending)
            && self.access.followers.get(&from.bare()).is_some()
            && let Some(row) = stanza.id.as_deref().and_then(|it| it.parse().ok())
        {
            step.effects
                .push(RoomEffect::WrapperBounced(from.bare(), row));
        }
        match error.map(|it| it.condition) {
            // This `service-unavailable` may only mean that the user blocks private messages
            // (XEP-0191 §3.3). To find out, send an empty groupchat message from the room, which
            // bounces only if the client is offline.
            Some(Condition::ServiceUnavailable)
                if self.may_answer_private_message(from, stanza) =>
            {
                let probe = Stanza::message(MessageType::Groupchat).with_from(self.jid.to_jid());
                step.send(probe.with_to(from.clone()));
            }
            // The bounce may be meant for an earlier session with the same full JID, which has just
            // left, or for a saved one. So look up the client's current session, and remove the client
            // only if that session has ended too.
            Some(Condition::ServiceUnavailable)
                if self.has_new_session(from, now) || self.may_be_saved(from) =>
            {
                step.effects.push(RoomEffect::CheckSession(from.clone()));
            }
            // A subscriber's server reports that the account no longer exists.
            Some(Condition::Gone | Condition::ItemNotFound)
                if from.is_bare()
                    && self.occupants.of(from).is_none()
                    && self.access.followers.subscription(from).is_some() =>
            {
                self.remove_follower(&from.bare(), step);
                self.destroy_if_empty(from, step);
            }
            Some(Condition::ResourceConstraint) => {
                self.wake_overloaded_phone(from, stanza, step);
                self.remove_overloaded_client(from, now, step);
            }
            Some(condition) if !is_unreachable(condition) => {}
            _ => {
                self.wake_lost_phone(from, step);
                self.remove_lost_client(from, step);
            }
        }
    }

    fn may_answer_private_message(&self, from: &Jid, error: &Stanza) -> bool {
        let occupant = self.occupants.of(from);
        let mut clients = occupant.into_iter().flat_map(|it| &it.clients);
        error.to.as_ref().is_some_and(Jid::is_full)
            && clients.any(|it| it.jid == *from && it.has_private_messages)
    }

    /// Removes a client that has disappeared without sending unavailable presence.
    pub fn remove_lost_client(&mut self, client: &Jid, step: &mut RoomInputOutcome) {
        self.remove_after_error(client, self.time, step);
    }

    /// Removes a client with status 333. It has got the messages until `last_seen`.
    pub(super) fn remove_after_error(
        &mut self,
        client: &Jid,
        last_seen: u64,
        step: &mut RoomInputOutcome,
    ) {
        let note = MucPresenceAnnotations {
            codes: vec![status::REMOVED_BY_ERROR],
            cause: PresenceCause::JoinOrLeave,
            ..MucPresenceAnnotations::default()
        };
        self.remove_client(client, presence::unavailable(), &note, last_seen, step);
    }

    fn remove_client(
        &mut self,
        from: &Jid,
        goodbye: Stanza,
        note: &MucPresenceAnnotations,
        last_seen: u64,
        step: &mut RoomInputOutcome,
    ) {
        let Some((left, client)) = self.occupants.remove(from) else {
            return; // §17.2, rule 5
        };
        step.remove(OccupantRecord::KIND, from.as_str());
        self.record_departure(from, left.nick(), last_seen, step);
        self.allow_return(from, client.joined_at);
        let last = OccupantClient {
            presence: goodbye.clone(),
            ..client.clone()
        };
        if left.clients.is_empty() {
            let mut occupant = left;
            occupant.clients.push(last);
            let mut rest = RoomInputOutcome::default();
            let mut split = RoomIqEffectCollector {
                main: step,
                deferred: &mut rest,
            };
            self.announce_leaving(&occupant, &goodbye, note, &mut split);
            step.effects.append(&mut rest.effects);
        } else {
            // Only this client leaves: the user's other clients stay in the room under the same
            // nickname.
            let source = OccupantPresenceDetails::leaving(&left, &last);
            let own = self.presence(source, note, PresenceRecipient::Own);
            step.send(own.with_to(from.clone()));
            if let Some(shown) = left.displayed_client()
                && !presence::is_same(&shown.presence, &client.presence)
            {
                self.announce(&left, shown, &MucPresenceAnnotations::default(), step);
            }
        }
        self.destroy_if_empty(from, step);
    }

    /// Destroys an empty room if it is temporary (§7.14) and has no followers, or if its owner
    /// left without configuring it (§10.1.3).
    pub(super) fn destroy_if_empty(&self, from: &Jid, step: &mut RoomInputOutcome) {
        if !self.occupants.is_empty() {
            return;
        }
        if !self.is_publishing {
            step.remove(RoomDeliveryProgressRecord::KIND, "");
        }
        let is_abandoned =
            self.access.is_locked && self.requester(from).affiliation == Affiliation::Owner;
        if (self.is_temporary() && self.followers() == 0) || is_abandoned {
            step.destroys = true;
        }
    }
}

/// Whether an error is temporary (RFC 6120 §8.3.2), or comes from a failed lookup of the server.
///
/// ejabberd answers `resource-constraint` when a user's offline storage is full, and would archive each repeat.
fn is_worth_resending(error: &StanzaError) -> bool {
    match error.condition {
        Condition::RemoteServerNotFound => true,
        Condition::ResourceConstraint => false,
        _ => error.error_type == StanzaErrorType::Wait,
    }
}

/// Whether an error means that a client is unreachable (§18.1.2), or that its server could not accept a stanza.
///
/// A client that has missed a stanza is removed from the room, so that it notices the gap and rejoins. A groupchat
/// message to an offline client bounces with `service-unavailable` (RFC 6121 §8.5.3.2.1).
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
