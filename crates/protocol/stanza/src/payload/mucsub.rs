//! MUC/Sub, ejabberd's protocol for following a room without joining it: event nodes and wrappers.

use rookery_xml::escape_attribute;

use super::forwarded::{ForwardedStanza, write_nested};
use crate::{BareJid, MessageType, Stanza, StanzaType, ns};

/// The namespace of subscription requests.
pub const NAMESPACE: &str = "urn:xmpp:mucsub:0";

/// A kind of event to which a user can subscribe. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventNode {
    /// Groupchat messages.
    Messages = 0,
    /// Changes of the subject.
    Subject = 1,
    /// The occupants' presence.
    Presence = 2,
    /// Joins and leaves.
    Participants = 3,
    /// Changes of affiliations and roles.
    Affiliations = 4,
    /// New and ended subscriptions.
    Subscribers = 5,
    /// Changes of the configuration, and the room's destruction.
    Config = 6,
}

/// A set of [`EventNode`]s, with one bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventNodes(pub u32);

impl EventNode {
    const ALL: [Self; 7] = [
        Self::Messages,
        Self::Subject,
        Self::Presence,
        Self::Participants,
        Self::Affiliations,
        Self::Subscribers,
        Self::Config,
    ];

    /// The node's name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Messages => "urn:xmpp:mucsub:nodes:messages",
            Self::Subject => "urn:xmpp:mucsub:nodes:subject",
            Self::Presence => "urn:xmpp:mucsub:nodes:presence",
            Self::Participants => "urn:xmpp:mucsub:nodes:participants",
            Self::Affiliations => "urn:xmpp:mucsub:nodes:affiliations",
            Self::Subscribers => "urn:xmpp:mucsub:nodes:subscribers",
            Self::Config => "urn:xmpp:mucsub:nodes:config",
        }
    }

    /// Parses a node's name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == name)
    }

    /// The node of a groupchat message (XEP-0045 §8.1).
    pub fn of_message(message: &Stanza) -> Self {
        let has = |name| message.has(name, ns::CLIENT);
        if has("subject") && !has("body") && !has("thread") {
            Self::Subject
        } else {
            Self::Messages
        }
    }

    /// Wraps a room's stanza for the subscriber `to`. Of a [`Self::Subscribers`] event, only the payload is wrapped.
    pub fn wrap(self, stanza: &Stanza, id: &str, to: &BareJid) -> Stanza {
        let mut wrapper = Stanza::message(MessageType::Normal).with_to(to.to_jid());
        wrapper.from = stanza.from.as_ref().map(|it| it.bare().to_jid());
        wrapper.id = (self != Self::Subscribers).then(|| id.into());
        wrapper.add_written(ns::PUBSUB_EVENT, "event", |out| {
            out.reserve(stanza.size() + 256);
            out.extend_from_slice(
                b"<event xmlns='http://jabber.org/protocol/pubsub#event'><items node='",
            );
            out.extend_from_slice(self.as_str().as_bytes());
            out.extend_from_slice(b"'><item id='");
            escape_attribute(id, out);
            out.extend_from_slice(b"'>");
            if self == Self::Subscribers {
                out.extend_from_slice(stanza.payload());
            } else {
                write_nested(
                    &ForwardedStanza::new(&stanza.clone().with_to(to.to_jid())).stanza,
                    out,
                );
            }
            out.extend_from_slice(b"</item></items></event>");
        });
        wrapper
    }
}

impl EventNodes {
    /// Whether the set has this node.
    pub fn contains(self, node: EventNode) -> bool {
        self.0 & (1 << node as u32) != 0
    }

    /// The nodes of the set.
    pub fn iter(self) -> impl Iterator<Item = EventNode> {
        EventNode::ALL
            .into_iter()
            .filter(move |it| self.contains(*it))
    }

    /// The nodes of the set whose events are in the room's log; `None` if it has none.
    pub fn logged(self) -> Option<Self> {
        let logged = self.0 & Self::from_iter([EventNode::Messages, EventNode::Subject]).0;
        (logged != 0).then_some(Self(logged))
    }
}

impl FromIterator<EventNode> for EventNodes {
    fn from_iter<I: IntoIterator<Item = EventNode>>(nodes: I) -> Self {
        Self(
            nodes
                .into_iter()
                .fold(0, |set, node| set | (1 << node as u32)),
        )
    }
}

/// Takes the stanza out of a wrapper. `None` for any other stanza, and if the wrapped one claims another sender than
/// the wrapper's room.
#[inline]
pub fn unwrap(wrapper: &Stanza) -> Option<(EventNode, Stanza)> {
    let may_be_one = wrapper.kind == StanzaType::Message(MessageType::Normal)
        && wrapper.has("event", ns::PUBSUB_EVENT);
    may_be_one.then(|| parse_wrapper(wrapper)).flatten()
}

/// The stanza inside a wrapper, or else the stanza itself.
pub fn content(stanza: &Stanza) -> Stanza {
    unwrap(stanza).map_or_else(|| stanza.clone(), |(_, inner)| inner)
}

fn parse_wrapper(wrapper: &Stanza) -> Option<(EventNode, Stanza)> {
    let room = wrapper.from.as_ref().filter(|it| it.is_bare())?;
    let event = wrapper.child("event", ns::PUBSUB_EVENT).ok()??;
    let items = event.child("items", ns::PUBSUB_EVENT)?;
    let node = EventNode::from_name(items.attribute("node")?)?;
    let inner = items.child("item", ns::PUBSUB_EVENT)?.children().next()?;
    let mut inner = Stanza::parse_trusted(inner.to_bytes(ns::CLIENT)).ok()?;
    inner.to.clone_from(&wrapper.to);
    let is_nested = inner.kind == wrapper.kind && inner.has("event", ns::PUBSUB_EVENT);
    (inner.from.as_ref()?.bare_str() == room.as_str() && !is_nested).then_some((node, inner))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Jid;

    #[test]
    fn only_a_room_can_wrap_its_occupants_messages() {
        let xml =
            "<message type='groupchat' from='room@muc.example/a&apos;b'><body>x</body></message>";
        let message = Stanza::parse_trusted(xml.into()).unwrap();
        let wrapper =
            EventNode::Messages.wrap(&message, "'<", &BareJid::parse("b@example").unwrap());
        let (node, inner) = unwrap(&wrapper).unwrap();
        assert_eq!(
            (node, &inner.from, inner.payload()),
            (EventNode::Messages, &message.from, message.payload())
        );
        for other in ["other@muc.example", "room@muc.example/nick"] {
            assert!(unwrap(&wrapper.clone().with_from(Jid::parse(other).unwrap())).is_none());
        }
    }
}
