//! Builds and broadcasts occupant presence (XEP-0045 §7.2.3 to §7.2.5, §17.3).

use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, Jid, PresenceType, Stanza, StanzaType};
use rookery_xml::Element;

use super::Room;
use super::followers::PresenceCause;
use super::occupants::{Occupant, OccupantClient};
use super::step::{RoomInputOutcome, RoomIqEffectCollector};
use crate::affiliation::{Affiliation, Role};
use crate::ns;

/// Status codes (§15.6).
pub(crate) mod status {
    pub(crate) const JIDS_ARE_SHOWN: u16 = 100;
    pub(crate) const AFFILIATION_CHANGED: u16 = 101;
    pub(crate) const CONFIGURATION_CHANGED: u16 = 104;
    pub(crate) const SELF: u16 = 110;
    pub(crate) const LOGGED: u16 = 170;
    pub(crate) const NOT_LOGGED: u16 = 171;
    pub(crate) const NON_ANONYMOUS: u16 = 172;
    pub(crate) const SEMI_ANONYMOUS: u16 = 173;
    pub(crate) const CREATED: u16 = 201;
    pub(crate) const BANNED: u16 = 301;
    pub(crate) const NICK_CHANGED: u16 = 303;
    pub(crate) const KICKED: u16 = 307;
    pub(crate) const MEMBERSHIP_REVOKED: u16 = 321;
    pub(crate) const MEMBERS_ONLY: u16 = 322;
    pub(crate) const REMOVED_BY_ERROR: u16 = 333;
}

/// Status codes and item details to add to an occupant's presence.
#[derive(Clone, Debug, Default)]
pub(crate) struct MucPresenceAnnotations {
    /// Status codes for all recipients.
    pub(crate) codes: Vec<u16>,
    /// Status codes for the self-presence only.
    pub(crate) own_codes: Vec<u16>,
    /// The new nickname (§7.6).
    pub(crate) nick: Option<String>,
    /// The nickname of the moderator or admin who caused the change.
    pub(crate) actor: Option<String>,
    pub(crate) reason: Option<String>,
    /// Selects the MUC/Sub nodes.
    pub(crate) cause: PresenceCause,
}

/// The occupant and client that a presence describes, and the role that it shows.
#[derive(Clone, Copy)]
pub(crate) struct OccupantPresenceDetails<'a> {
    pub(super) occupant: &'a Occupant,
    client: &'a OccupantClient,
    role: Role,
}

/// The recipient of an occupant's presence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PresenceRecipient {
    /// The occupant whom the presence describes (self-presence).
    Own,
    /// Another occupant.
    Other { sees_jids: bool },
}

// === impl OccupantPresenceDetails ===

impl<'a> OccupantPresenceDetails<'a> {
    /// Describes a client that is in the room, so that its presence shows the occupant's current role.
    pub(crate) fn present(occupant: &'a Occupant, client: &'a OccupantClient) -> Self {
        Self {
            occupant,
            client,
            role: occupant.role,
        }
    }

    /// Describes a client that leaves the room, so that its presence shows the role `none`.
    pub(crate) fn leaving(occupant: &'a Occupant, client: &'a OccupantClient) -> Self {
        Self {
            occupant,
            client,
            role: Role::None,
        }
    }
}

// === impl PresenceRecipient ===

impl PresenceRecipient {
    fn sees_jid(self) -> bool {
        match self {
            Self::Own => true,
            Self::Other { sees_jids } => sees_jids,
        }
    }
}

// === impl Room ===

impl Room {
    /// Builds an occupant's presence, with the real JID if the recipient may see it.
    pub(crate) fn presence(
        &self,
        source: OccupantPresenceDetails<'_>,
        note: &MucPresenceAnnotations,
        recipient: PresenceRecipient,
    ) -> Stanza {
        let OccupantPresenceDetails {
            occupant,
            client,
            role,
        } = source;
        let is_own = recipient == PresenceRecipient::Own;
        let mut item = self.item(occupant, role);
        if recipient.sees_jid() {
            item.set_attribute("jid", client.jid.to_string());
        }
        if let Some(nick) = &note.nick {
            item.set_attribute("nick", nick.clone());
        }
        if let Some(actor) = &note.actor {
            item.push(Element::new("actor", ns::USER).with_attribute("nick", actor.clone()));
        }
        if let Some(reason) = &note.reason {
            item.push(Element::new("reason", ns::USER).with_text(reason));
        }
        let own = is_own.then_some(&status::SELF).into_iter();
        let own = own.chain(note.own_codes.iter().filter(|_| is_own));
        let mut codes: Vec<u16> = own.chain(&note.codes).copied().collect();
        codes.sort_unstable();
        let x = Element::new("x", ns::USER).with_child(item);
        let x = codes
            .into_iter()
            .fold(x, |x, code| x.with_child(status_element(code)));
        let mut presence = client.presence.clone().with_from(occupant.address.clone());
        if occupant.role == Role::Visitor && !self.access.settings.visitors.show_status {
            presence.retain(|it| !it.is("status", rookery_stanza::ns::CLIENT));
        }
        presence.append(x);
        presence.append(occupant_id(&occupant.id));
        if let Some(hats) = self.hats.of(&occupant.account) {
            presence.append(hats);
        }
        presence
    }

    fn item(&self, occupant: &Occupant, role: Role) -> Element {
        let affiliation = self.access.affiliation_of(&occupant.account);
        Element::new("item", ns::USER)
            .with_attribute("affiliation", affiliation.as_str())
            .with_attribute("role", role.as_str())
    }

    /// Broadcasts an occupant's presence: first to the others, then to the occupant.
    pub(crate) fn announce(
        &self,
        occupant: &Occupant,
        client: &OccupantClient,
        note: &MucPresenceAnnotations,
        step: &mut RoomInputOutcome,
    ) {
        self.announce_to_others(occupant, client, note, step);
        self.announce_to_self(occupant, client, note, step);
    }

    pub(crate) fn announce_to_self(
        &self,
        occupant: &Occupant,
        client: &OccupantClient,
        note: &MucPresenceAnnotations,
        step: &mut RoomInputOutcome,
    ) {
        let source = OccupantPresenceDetails::present(occupant, client);
        let own = self.presence(source, note, PresenceRecipient::Own);
        step.fan_out(own, occupant.jids());
    }

    pub(crate) fn announce_to_others(
        &self,
        occupant: &Occupant,
        client: &OccupantClient,
        note: &MucPresenceAnnotations,
        step: &mut RoomInputOutcome,
    ) {
        if !self.access.announces(occupant.role) {
            return;
        }
        let source = OccupantPresenceDetails::present(occupant, client);
        self.send_to_others(source, note, step);
    }

    /// Sends the presence to all other occupants.
    fn send_to_others(
        &self,
        source: OccupantPresenceDetails<'_>,
        note: &MucPresenceAnnotations,
        step: &mut RoomInputOutcome,
    ) {
        let others = self.occupants.clients();
        let others = others.filter(|(it, _)| it.address != source.occupant.address);
        let (seeing, others): (Vec<_>, Vec<_>) =
            others.partition(|(it, _)| self.access.shows_jids_to_role(it.role));
        for (sees_jids, list) in [(true, seeing), (false, others)] {
            if list.is_empty() {
                continue;
            }
            let presence = self.presence(source, note, PresenceRecipient::Other { sees_jids });
            let list = list.into_iter().map(|(_, client)| client.jid.clone());
            step.fan_out(presence, list.collect());
        }
        self.publish_presence(source, note, step);
    }

    /// Announces that an occupant has been kicked or otherwise removed. XEP-0045 §8.2 sets the order: the occupant is
    /// told first, then the moderator gets the IQ result, and then the other occupants are told.
    pub(crate) fn announce_leaving(
        &self,
        occupant: &Occupant,
        goodbye: &Stanza,
        note: &MucPresenceAnnotations,
        split: &mut RoomIqEffectCollector<'_>,
    ) {
        for client in &occupant.clients {
            let last = OccupantClient {
                presence: goodbye.clone(),
                ..client.clone()
            };
            let source = OccupantPresenceDetails::leaving(occupant, &last);
            let own = self.presence(source, note, PresenceRecipient::Own);
            split.main.send(own.with_to(client.jid.clone()));
        }
        if let Some(client) = occupant.displayed_client()
            && self.access.announces(occupant.role)
        {
            let last = OccupantClient {
                presence: goodbye.clone(),
                ..client.clone()
            };
            let source = OccupantPresenceDetails::leaving(occupant, &last);
            self.send_to_others(source, note, split.deferred);
        }
    }
}

/// An empty unavailable presence.
pub(crate) fn unavailable() -> Stanza {
    Stanza::presence(PresenceType::Unavailable)
}

/// Strips from a presence its addresses, and any elements that only the room may add (§17.3, rule 6).
pub(crate) fn sanitized(mut presence: Stanza, room: &BareJid) -> Stanza {
    StanzaId::remove_forged(&mut presence, room);
    presence.retain(|child| !is_reserved_namespace(child.namespace()));
    presence.from = None;
    presence.to = None;
    presence
}

/// Whether only the room may add elements in this namespace.
pub(crate) fn is_reserved_namespace(namespace: &str) -> bool {
    matches!(
        namespace,
        ns::MUC | ns::USER | ns::OCCUPANT_ID | ns::HATS | ns::POST
    )
}

/// Builds a `<status/>` element with this MUC status code.
pub(crate) fn status_element(code: u16) -> Element {
    Element::new("status", ns::USER).with_attribute("code", code.to_string())
}

/// Builds an `<occupant-id/>` element (XEP-0421).
pub(crate) fn occupant_id(id: &str) -> Element {
    Element::new("occupant-id", ns::OCCUPANT_ID).with_attribute("id", id.to_owned())
}

/// Wraps an element in the `<x/>` of `muc#user`.
pub(crate) fn user(child: Element) -> Element {
    Element::new("x", ns::USER).with_child(child)
}

/// Whether two presences have the same type and payload.
pub(crate) fn is_same(one: &Stanza, other: &Stanza) -> bool {
    one.kind == other.kind && one.payload() == other.payload()
}

/// The kick presence that tells a client that it is not in the room.
pub(crate) fn not_in_the_room(presence: &Stanza) -> Option<Stanza> {
    let (room, client): (&Jid, &Jid) = (presence.to.as_ref()?, presence.from.as_ref()?);
    debug_assert!(matches!(presence.kind, StanzaType::Presence(_)));
    let item = Element::new("item", ns::USER)
        .with_attribute("affiliation", Affiliation::None.as_str())
        .with_attribute("role", Role::None.as_str())
        .with_child(Element::new("reason", ns::USER).with_text("You are not in the room."));
    let codes = [status::SELF, status::KICKED, status::REMOVED_BY_ERROR];
    let x = codes
        .into_iter()
        .fold(user(item), |x, code| x.with_child(status_element(code)));
    Some(
        unavailable()
            .with_from(room.clone())
            .with_to(client.clone())
            .with_payload(x),
    )
}
