//! The internal stanzas between a room and the accounts of its followers (`docs/architecture/followers.md`).

use rookery_xml::{Element, StreamNamespaces, read_outline};

use super::forwarded::{ForwardedStanza, write_nested};
use super::mucsub::{EventNode, EventNodes};
use crate::stanza::NO_LIMITS;
use crate::{BareJid, IqType, Jid, PresenceType, Stanza, StanzaType, ns};

const NAMESPACE: &str = "urn:rookery:muc:followers";
const UPDATE: &str = "update";
/// The name of an update that an account without sessions would drop.
const LIVE_UPDATE: &str = "live-update";

/// The header of a room's update, which tells the account what to do with its stanzas.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoomUpdate {
    /// The purpose of the stanzas.
    pub kind: RoomUpdateKind,
    /// The follower's nickname, if it occurs in a message.
    pub nick: Option<String>,
    /// The account's resources that are in the room, and so have the stanzas already.
    pub joined: Vec<String>,
}

/// The purpose of a [`RoomUpdate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RoomUpdateKind {
    /// Consecutive messages of the room's log, for a subscriber.
    Messages {
        /// The log has no other message between this sort key and the first message.
        previous: u64,
        /// Whether the subscription begins with these messages.
        is_first: bool,
        /// The subscribed nodes.
        nodes: EventNodes,
    },
    /// Messages for which the addressed resource gets a push notification.
    Wake,
    /// An event that is not in the room's log.
    Event {
        /// The event's node.
        node: EventNode,
        /// Whether an offline subscriber gets it later.
        is_stored: bool,
    },
}

impl RoomUpdate {
    /// Creates a header that fits many followers.
    pub fn new(kind: RoomUpdateKind) -> Self {
        Self {
            kind,
            nick: None,
            joined: Vec::new(),
        }
    }

    /// Whether a stanza has the form of an update. The caller must check that its sender is a room of this server.
    #[inline]
    pub fn matches(stanza: &Stanza) -> bool {
        stanza.kind == StanzaType::Iq(IqType::Result)
            && matches!(stanza.names(), [it] if it.namespace() == NAMESPACE)
            && stanza.from.as_ref().is_some_and(Jid::is_bare)
    }

    /// Whether a stanza is an update that matters to an account without sessions.
    pub fn concerns_offline_account(stanza: &Stanza) -> bool {
        Self::matches(stanza) && stanza.has(UPDATE, NAMESPACE)
    }

    /// Builds the update, without a recipient. An event's wrapper gets the `id`.
    pub fn to_stanza(&self, room: &BareJid, id: &str, stanzas: &[Stanza]) -> Stanza {
        self.to_shared_stanza(room, id, stanzas, &[])
    }

    /// Like [`Self::to_stanza`], with a nickname and resources of their own for some recipients.
    pub fn to_shared_stanza(
        &self,
        room: &BareJid,
        id: &str,
        stanzas: &[Stanza],
        individual: &[(Jid, Self)],
    ) -> Stanza {
        let is_live = matches!(
            self.kind,
            RoomUpdateKind::Event {
                is_stored: false,
                ..
            }
        );
        let name = if is_live { LIVE_UPDATE } else { UPDATE };
        let attributes = match self.kind {
            RoomUpdateKind::Messages {
                previous,
                is_first,
                nodes,
            } => {
                format!(
                    " previous='{previous}' first='{is_first}' nodes='{}'",
                    nodes.0
                )
            }
            RoomUpdateKind::Wake => String::new(),
            RoomUpdateKind::Event { node, .. } => format!(" node='{}'", node.as_str()),
        };
        let mut update = Stanza::iq(IqType::Result, id).with_from(room.to_jid());
        update.add_written(NAMESPACE, name, |out| {
            out.extend_from_slice(format!("<{name} xmlns='{NAMESPACE}'{attributes}>").as_bytes());
            for detail in self.details() {
                detail.write(NAMESPACE, out);
            }
            for (to, header) in individual {
                for detail in header.details() {
                    detail
                        .with_attribute("for", to.to_string())
                        .write(NAMESPACE, out);
                }
            }
            for stanza in stanzas {
                write_nested(&ForwardedStanza::new(stanza).stanza, out);
            }
            out.extend_from_slice(format!("</{name}>").as_bytes());
        });
        update
    }

    fn details(&self) -> impl Iterator<Item = Element> {
        let nick = self.nick.iter().map(|it| ("nick", it));
        nick.chain(self.joined.iter().map(|it| ("joined", it)))
            .map(|(name, text)| Element::new(name, NAMESPACE).with_text(text))
    }

    /// Parses an update into the header for its recipient, and its stanzas.
    pub fn parse(stanza: &Stanza) -> Option<(Self, Vec<Stanza>)> {
        let (xml, namespaces) = (stanza.payload(), StreamNamespaces::with_default(ns::CLIENT));
        let top = read_outline(xml, &namespaces, &NO_LIMITS).ok()?;
        let attribute = |name| Some(&*top.attributes.iter().find(|it| it.name == name)?.value);
        let mut update = Self::new(match (attribute("previous"), attribute("node")) {
            (Some(previous), _) => RoomUpdateKind::Messages {
                previous: previous.parse().ok()?,
                is_first: attribute("first")? == "true",
                nodes: EventNodes(attribute("nodes")?.parse().ok()?),
            },
            (_, Some(node)) => RoomUpdateKind::Event {
                node: EventNode::from_name(node)?,
                is_stored: top.name == UPDATE,
            },
            _ => RoomUpdateKind::Wake,
        });
        let mut stanzas = Vec::new();
        for child in &top.children {
            let xml = xml.slice(child.range.clone());
            if child.namespace != NAMESPACE {
                stanzas.push(Stanza::parse_trusted(xml).ok()?);
                continue;
            }
            let detail = Element::parse(&xml, &namespaces, &NO_LIMITS).ok()?;
            match (child.name, detail.attribute("for")) {
                (_, to @ Some(_)) if to != stanza.to.as_ref().map(Jid::as_str) => {}
                ("nick", _) => update.nick = Some(detail.text().into_owned()),
                _ => update.joined.push(detail.text().into_owned()),
            }
        }
        Some((update, stanzas))
    }
}

/// Builds an account's request that a room wakes the resource `phone` while that is away, or no longer does. A bare JID
/// stands for the account's resources that are not in the room.
pub fn follow_request(phone: &Jid, room: &BareJid, follows: bool) -> Stanza {
    Stanza::presence(PresenceType::Probe)
        .with_from(phone.clone())
        .with_to(room.to_jid())
        .with_payload(Element::new(
            if follows { "follow" } else { "unfollow" },
            NAMESPACE,
        ))
}

/// Parses a [`follow_request`] into its `follows`.
pub fn parse_follow_request(presence: &Stanza) -> Option<bool> {
    let request = presence
        .names()
        .iter()
        .find(|it| it.namespace() == NAMESPACE)?;
    Some(request.name() == "follow")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::MessageType;

    proptest! {
        #[test]
        fn update_keeps_any_text(texts in prop::collection::vec("[ -~äß]{1,12}", 0..4), previous: u64, flag: bool) {
            let body = |text| Element::new("body", ns::CLIENT).with_text(text);
            let sent: Vec<_> = texts.iter().map(|it| Stanza::message(MessageType::Groupchat).with_payload(body(it))).collect();
            for kind in [
                RoomUpdateKind::Wake,
                RoomUpdateKind::Messages { previous, is_first: flag, nodes: EventNodes(3) },
                RoomUpdateKind::Event { node: EventNode::Config, is_stored: flag },
            ] {
                let update = RoomUpdate { kind, nick: texts.first().cloned(), joined: texts.clone() };
                let [room, to, other] = ["room@muc.example", "a@example", "b@example"].map(|it| Jid::parse(it).unwrap());
                let individual = [(to.clone(), update.clone()), (other, update.clone())];
                let stanza = RoomUpdate::new(kind).to_shared_stanza(&room.bare(), "id", &sent, &individual).with_to(to);
                let stanza = ForwardedStanza::new(&stanza).stanza().unwrap();
                prop_assert!(RoomUpdate::matches(&stanza));
                let (header, received) = RoomUpdate::parse(&stanza).unwrap();
                prop_assert_eq!(header, update);
                prop_assert!(received.iter().map(ForwardedStanza::new).eq(sent.iter().map(ForwardedStanza::new)));
            }
        }
    }
}
