//! IQs to a room and between its occupants (XEP-0045 §17.4), including self-ping (XEP-0410).

use rookery_delivery::RoomStanding;
use rookery_stanza::payload::archive::{ArchiveMetadata, MamQuery};
use rookery_stanza::payload::command::AdHocCommandPayload;
use rookery_stanza::payload::mucsub;
use rookery_stanza::{Condition, IqType, Jid, Stanza, StanzaError, StanzaType, ns as names};
use rookery_xml::Element;

use super::step::{RoomEffect, RoomInputOutcome};
use super::{IncomingRoomStanza, Room, StanzaHandlingResult, refuse};
use crate::affiliation::Affiliation;
use crate::ns;

/// Parses the only child of an IQ request.
fn request_payload(stanza: &Stanza) -> Result<Element, Box<StanzaError>> {
    let [name] = stanza.names() else {
        return refuse(Condition::BadRequest);
    };
    match stanza.child(name.name(), name.namespace()) {
        Ok(Some(payload)) => Ok(payload),
        Ok(None) | Err(_) => refuse(Condition::BadRequest),
    }
}

impl Room {
    pub(super) fn handle_iq(
        &mut self,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let IncomingRoomStanza { stanza, from, .. } = incoming;
        if incoming.to.is_full() {
            return self.iq_to_occupant(incoming, step);
        }
        let StanzaType::Iq(kind @ (IqType::Get | IqType::Set)) = stanza.kind else {
            return Ok(()); // The room sends no requests, so this is unsolicited.
        };
        let bad = || StanzaError::from(Condition::BadRequest);
        let payload = request_payload(stanza)?;
        let is_set = kind == IqType::Set;
        let answer = match (payload.name(), payload.namespace()) {
            ("query", ns::ADMIN) if is_set => {
                return self.change_lists(&payload, stanza, from, step);
            }
            ("query", ns::ADMIN) => Some(self.list(&payload, from)?),
            ("query", ns::OWNER) if self.access.is_new => {
                return self.configure_missing(&payload, incoming, step);
            }
            ("query", ns::OWNER) if is_set => {
                return self.handle_owner_set(&payload, stanza, from, step);
            }
            ("query", ns::OWNER) => Some(self.configuration(from)?),
            ("query", ns::REGISTER) if is_set => {
                return self.register(&payload, stanza, from, step);
            }
            ("query", ns::REGISTER) => Some(self.registration(from)?),
            ("query", names::DISCO_INFO) if !is_set => Some(self.info(&payload, from)?),
            ("query", names::DISCO_ITEMS) if !is_set => Some(self.items(&payload, from)),
            ("moderate", ns::MODERATION) | ("apply-to", ns::FASTENING) if is_set => {
                return self.moderate(&payload, stanza, from, incoming.now, step);
            }
            (AdHocCommandPayload::NAME, names::COMMANDS) if is_set => {
                return self.execute(&payload, stanza, from, incoming.now, step);
            }
            ("erase", ns::ERASE) if is_set && self.access.is_operator(from) => {
                self.erase_listed(&payload, incoming, step);
                return Ok(());
            }
            ("clear", ns::ERASE) if is_set && self.access.is_operator(from) => {
                let until = payload.attribute("until").and_then(|it| it.parse().ok());
                step.effects.push(RoomEffect::Clear(until.ok_or_else(bad)?));
                None
            }
            ("vCard", ns::VCARD) if is_set => return self.set_card(&payload, stanza, from, step),
            ("vCard", ns::VCARD) => Some(self.card()),
            (_, mucsub::NAMESPACE) => {
                return self.handle_subscription_request(&payload, incoming, step);
            }
            ("ping", names::PING) if !is_set => None,
            (RoomStanding::NAME, RoomStanding::NAMESPACE) => Some(self.standing(from)?),
            (MamQuery::NAME | ArchiveMetadata::NAME, names::ARCHIVE)
            | (MamQuery::NAME, names::ARCHIVE_V1) => {
                return self.query_archive(stanza, from, step);
            }
            _ => return refuse(Condition::ServiceUnavailable),
        };
        step.send(stanza.result_reply(answer));
        Ok(())
    }

    /// Tells a user its own affiliation and role, which its session passes on to the provider's backend.
    fn standing(&self, from: &Jid) -> Result<Element, Box<StanzaError>> {
        let user = self.requester(from);
        if self.access.is_locked && user.affiliation != Affiliation::Owner {
            return refuse(Condition::ItemNotFound);
        }
        let standing = RoomStanding {
            affiliation: user.affiliation.as_str().to_owned(),
            role: user.role.as_str().to_owned(),
        };
        Ok(standing.into_element())
    }

    /// Checks the requester's access to the archive, and queues the query for the service to answer (XEP-0313 §5.1.2).
    fn query_archive(
        &self,
        stanza: &Stanza,
        from: &Jid,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let user = self.requester(from);
        if !self.access.shows_archive(&user) {
            return refuse(Condition::Forbidden);
        }
        let sees_jids = self.access.shows_jids(&user);
        let request = stanza.clone();
        step.effects
            .push(RoomEffect::Archive { request, sees_jids });
        Ok(())
    }

    /// Forwards an IQ to one client of an occupant, without revealing either side's real JID (§17.4, rule 3).
    fn iq_to_occupant(
        &self,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let IncomingRoomStanza { stanza, from, .. } = incoming;
        let is_request = stanza.kind.is_request();
        let nick = incoming.to.resource().unwrap_or_default();
        let Some(asker) = self.occupants.of(from) else {
            if !is_request {
                self.forward_bare_jid_response(incoming, step);
                return Ok(());
            }
            // The sender is not in the room. Reply `bad-request` to a disco query (XEP-0045 §6.6).
            // Reply `not-acceptable` to anything else, which tells a self-pinging client that it is
            // not joined (XEP-0410).
            let is_disco = stanza
                .names()
                .iter()
                .any(|it| matches!(it.namespace(), names::DISCO_INFO | names::DISCO_ITEMS));
            return refuse(if is_disco {
                Condition::BadRequest
            } else {
                Condition::NotAcceptable
            });
        };
        if !is_request {
            self.forward_response(stanza, &asker.address, incoming.to, step);
            return Ok(());
        }
        let Some(asked) = self.occupants.named(nick) else {
            return refuse(Condition::ItemNotFound);
        };
        if asked.address == asker.address && stanza.has("ping", names::PING) {
            step.send(stanza.result_reply(None));
            return Ok(());
        }
        let is_exempt = asked.address == asker.address || stanza.has("vCard", ns::VCARD);
        if !self.access.settings.messaging.allows_queries && !is_exempt {
            return refuse(Condition::NotAllowed);
        }
        let Some(client) = asked.displayed_client() else {
            return refuse(Condition::ItemNotFound);
        };
        // Forward vCard and PEP requests to the occupant's real bare JID, and all others to one of
        // its clients.
        let of_account = stanza
            .names()
            .iter()
            .any(|it| matches!(it.namespace(), ns::VCARD | ns::PUBSUB));
        let to = if of_account {
            asked.account.to_jid()
        } else {
            client.jid.clone()
        };
        // Prefix the IQ id with a keyed hash of the requester's JID. The room can then route the
        // response back without revealing that JID.
        let id = stanza.id.as_deref().unwrap_or_default();
        let passed = stanza
            .clone()
            .with_id(format!("{}-{id}", self.pseudonym(from.as_str())));
        step.send(passed.with_from(asker.address.clone()).with_to(to));
        Ok(())
    }

    /// Forwards an IQ response that an occupant's server sent from the occupant's real bare JID,
    /// such as a vCard result.
    fn forward_bare_jid_response(
        &self,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) {
        let IncomingRoomStanza { stanza, from, .. } = incoming;
        if let Some(occupant) = self.occupants.of_account(&from.bare()).next()
            && from.is_bare()
        {
            self.forward_response(stanza, &occupant.address, incoming.to, step);
        }
    }

    /// Forwards a response to the client that sent the request.
    fn forward_response(&self, stanza: &Stanza, from: &Jid, to: &Jid, step: &mut RoomInputOutcome) {
        let Some((marked, id)) = stanza.id.as_deref().and_then(|id| id.split_once('-')) else {
            return;
        };
        let asker = self.occupants.named(to.resource().unwrap_or_default());
        let mut clients = asker.into_iter().flat_map(|it| &it.clients);
        if let Some(client) = clients.find(|it| *self.pseudonym(it.jid.as_str()) == *marked) {
            let answer = stanza.clone().with_id(id).with_from(from.clone());
            step.send(answer.with_to(client.jid.clone()));
        }
    }
}
