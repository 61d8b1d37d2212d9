//! Stanzas (RFC 6120 §8), with parsed routing attributes and the payload kept as raw bytes.
//!
//! A stanza is parsed once ([`Stanza::parse`]). Its own tag becomes fields. The payload stays as bytes, is shared
//! between clones, and is written out unchanged ([`Stanza::write`]). Only the names of the first-level children are
//! recorded; a handler that needs more parses a child into a tree on demand.

mod content;
mod name;
mod parse;
mod payload;
mod reply;
#[cfg(test)]
mod tests;
mod write;

pub use name::PayloadName;
pub use parse::{InvalidStanza, StanzaParseError};
pub(crate) use payload::NO_LIMITS;

use crate::Jid;
use bytes::Bytes;
use content::StanzaContent;
use rookery_xml::Element;
use std::sync::Arc;

/// Types of message (RFC 6121 §5.2.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum MessageType {
    /// A message outside a conversation. A missing or unknown type also means this.
    #[default]
    Normal,
    /// A message in a one-to-one conversation.
    Chat,
    /// A message in a multi-user chat room.
    Groupchat,
    /// A notice to which no reply is expected.
    Headline,
    /// An error about an earlier message.
    Error,
}

/// Types of presence (RFC 6121 §4.7.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum PresenceType {
    /// The sender is available; written without a `type` attribute.
    #[default]
    Available,
    /// The sender is no longer available.
    Unavailable,
    /// Asks for a subscription.
    Subscribe,
    /// Grants a subscription.
    Subscribed,
    /// Ends one's own subscription.
    Unsubscribe,
    /// Denies or cancels a subscription of the recipient.
    Unsubscribed,
    /// Asks for current presence.
    Probe,
    /// An error about an earlier presence.
    Error,
}

/// Types of IQ (RFC 6120 §8.2.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum IqType {
    /// Asks for information.
    Get,
    /// Provides data or changes something.
    Set,
    /// Answers a request that succeeded.
    Result,
    /// Answers a request that failed.
    Error,
}

/// The kind of a stanza with its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StanzaType {
    /// `<message/>`: pushed to a recipient.
    Message(MessageType),
    /// `<presence/>`: broadcast to subscribers, or directed.
    Presence(PresenceType),
    /// `<iq/>`: a request or its answer.
    Iq(IqType),
}

/// One stanza. Routing moves and clones it often, so it is small and its clones share all strings and the payload.
#[derive(Clone, Debug)]
pub struct Stanza {
    /// Whether the stanza is a message, presence or IQ, and its `type`.
    pub kind: StanzaType,
    /// The recipient's address.
    pub to: Option<Jid>,
    /// The sender's address.
    pub from: Option<Jid>,
    /// The `id` attribute, unescaped.
    pub id: Option<Arc<str>>,
    /// The `xml:lang` attribute. If it is missing, the stream's reader sets it to the stream's language (RFC 6120
    /// §8.1.5).
    pub lang: Option<Arc<str>>,
    /// The payload and other attributes, parsed on demand.
    content: StanzaContent,
}

impl MessageType {
    /// The message type as written in the `type` attribute.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::Chat => "chat",
            Self::Groupchat => "groupchat",
            Self::Headline => "headline",
            Self::Error => "error",
        }
    }

    /// Parses a message type; an unknown one is `normal` (RFC 6121 §5.2.2).
    fn from_name(name: &str) -> Self {
        match name {
            "chat" => Self::Chat,
            "groupchat" => Self::Groupchat,
            "headline" => Self::Headline,
            "error" => Self::Error,
            _ => Self::Normal,
        }
    }
}

impl PresenceType {
    /// The presence type as written in the `type` attribute; `None` for available presence, which has none.
    pub fn as_str(self) -> Option<&'static str> {
        match self {
            Self::Available => None,
            Self::Unavailable => Some("unavailable"),
            Self::Subscribe => Some("subscribe"),
            Self::Subscribed => Some("subscribed"),
            Self::Unsubscribe => Some("unsubscribe"),
            Self::Unsubscribed => Some("unsubscribed"),
            Self::Probe => Some("probe"),
            Self::Error => Some("error"),
        }
    }

    fn from_name(name: &str) -> Option<Self> {
        match name {
            "unavailable" => Some(Self::Unavailable),
            "subscribe" => Some(Self::Subscribe),
            "subscribed" => Some(Self::Subscribed),
            "unsubscribe" => Some(Self::Unsubscribe),
            "unsubscribed" => Some(Self::Unsubscribed),
            "probe" => Some(Self::Probe),
            "error" => Some(Self::Error),
            _ => None,
        }
    }
}

impl IqType {
    /// The IQ type as written in the `type` attribute.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
            Self::Result => "result",
            Self::Error => "error",
        }
    }

    fn from_name(name: &str) -> Option<Self> {
        match name {
            "get" => Some(Self::Get),
            "set" => Some(Self::Set),
            "result" => Some(Self::Result),
            "error" => Some(Self::Error),
            _ => None,
        }
    }

    /// True for `get` and `set`, which require a reply.
    pub fn is_request(self) -> bool {
        matches!(self, Self::Get | Self::Set)
    }
}

impl StanzaType {
    /// All stanza kinds. Cluster nodes send each other the index in this list, so only append to it.
    pub const ALL: [Self; 17] = [
        Self::Message(MessageType::Normal),
        Self::Message(MessageType::Chat),
        Self::Message(MessageType::Groupchat),
        Self::Message(MessageType::Headline),
        Self::Message(MessageType::Error),
        Self::Presence(PresenceType::Available),
        Self::Presence(PresenceType::Unavailable),
        Self::Presence(PresenceType::Subscribe),
        Self::Presence(PresenceType::Subscribed),
        Self::Presence(PresenceType::Unsubscribe),
        Self::Presence(PresenceType::Unsubscribed),
        Self::Presence(PresenceType::Probe),
        Self::Presence(PresenceType::Error),
        Self::Iq(IqType::Get),
        Self::Iq(IqType::Set),
        Self::Iq(IqType::Result),
        Self::Iq(IqType::Error),
    ];

    /// The element's name: `message`, `presence` or `iq`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Message(_) => "message",
            Self::Presence(_) => "presence",
            Self::Iq(_) => "iq",
        }
    }

    /// The value of the `type` attribute; `None` where it is left out: a normal message, available presence.
    pub fn type_name(self) -> Option<&'static str> {
        match self {
            Self::Message(MessageType::Normal) => None,
            Self::Message(message_type) => Some(message_type.as_str()),
            Self::Presence(presence_type) => presence_type.as_str(),
            Self::Iq(iq_type) => Some(iq_type.as_str()),
        }
    }

    /// True for type `error` of any kind.
    pub fn is_error(self) -> bool {
        matches!(
            self,
            Self::Message(MessageType::Error)
                | Self::Presence(PresenceType::Error)
                | Self::Iq(IqType::Error)
        )
    }

    /// True for an IQ that requires a reply.
    pub fn is_request(self) -> bool {
        matches!(self, Self::Iq(iq_type) if iq_type.is_request())
    }

    /// Whether the stanza is a response: an error or an IQ result.
    pub fn is_response(self) -> bool {
        self.is_error() || self == Self::Iq(IqType::Result)
    }

    /// Whether the sender gets an error if the stanza cannot be delivered.
    pub fn gets_error_reply(self) -> bool {
        match self {
            Self::Message(_) => !self.is_error(),
            Self::Iq(_) => self.is_request(),
            Self::Presence(_) => false,
        }
    }
}

impl Stanza {
    /// Creates an empty stanza of this kind.
    fn new(kind: StanzaType) -> Self {
        Self {
            kind,
            to: None,
            from: None,
            id: None,
            lang: None,
            content: StanzaContent::default(),
        }
    }

    /// Builds a stanza from parts that were already parsed: its non-standard
    /// [attributes](Self::attributes), its [payload](Self::payload) and the [names](Self::names) of
    /// its children.
    pub fn of_parts(
        kind: StanzaType,
        attributes: Bytes,
        payload: Bytes,
        names: impl IntoIterator<Item = PayloadName>,
    ) -> Self {
        Self {
            content: StanzaContent::new(attributes, payload, names.into_iter().collect()),
            ..Self::new(kind)
        }
    }

    /// An empty message.
    pub fn message(message_type: MessageType) -> Self {
        Self::new(StanzaType::Message(message_type))
    }

    /// An empty presence.
    pub fn presence(presence_type: PresenceType) -> Self {
        Self::new(StanzaType::Presence(presence_type))
    }

    /// An empty IQ; `id` is required for this kind (RFC 6120 §8.2.3).
    pub fn iq(iq_type: IqType, id: impl Into<Arc<str>>) -> Self {
        Self::new(StanzaType::Iq(iq_type)).with_id(id)
    }

    /// Sets the recipient.
    pub fn with_to(mut self, to: impl Into<Jid>) -> Self {
        self.to = Some(to.into());
        self
    }

    /// Sets the sender.
    pub fn with_from(mut self, from: impl Into<Jid>) -> Self {
        self.from = Some(from.into());
        self
    }

    /// Sets the id, which must be valid XML text.
    pub fn with_id(mut self, id: impl Into<Arc<str>>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// Appends a child element to the payload.
    pub fn with_payload(mut self, child: Element) -> Self {
        self.add(&child);
        self
    }

    /// Appends several child elements to the payload.
    pub fn with_payloads(mut self, children: &[Element]) -> Self {
        for child in children {
            self.add(child);
        }
        self
    }

    /// The non-standard attributes and namespace declarations of the stanza's tag, as received, each preceded by a
    /// space.
    pub fn attributes(&self) -> &Bytes {
        self.content.attributes()
    }

    /// The raw XML between the stanza's start and end tags, including any children that the server has added.
    pub fn payload(&self) -> &Bytes {
        self.content.payload()
    }

    /// The names of the first-level children, in order.
    pub fn names(&self) -> &[PayloadName] {
        self.content.names()
    }

    /// True if a first-level child has this name.
    pub fn has(&self, name: &str, namespace: &str) -> bool {
        self.names()
            .iter()
            .any(|payload| payload.is(name, namespace))
    }

    /// True for type `error` of any kind.
    pub fn is_error(&self) -> bool {
        self.kind.is_error()
    }

    /// True for an IQ that requires a reply.
    pub fn is_request(&self) -> bool {
        self.kind.is_request()
    }
}
