//! Replies to a stanza: results and errors.

use super::{IqType, MessageType, PayloadName, PresenceType, Stanza, StanzaType};
use crate::payload::delay::DelayedDelivery;
use crate::payload::stanza_id::StanzaId;
use crate::{Condition, StanzaError, ns};
use rookery_xml::Element;

/// Maximum size of a message payload that an error reply echoes.
const MAX_ECHOED_BYTES: usize = 4096;

impl Stanza {
    /// Builds the error reply (RFC 6120 §8.3.1): the same kind and id, with the addresses swapped.
    ///
    /// For a message, the original payload precedes the `<error/>`, so that the sender sees what was not delivered
    /// (rule 6). Returns `None` for errors and results, which never get an error reply (rule 8; §8.2.3, rule 4).
    pub fn error_reply(&self, error: &StanzaError) -> Option<Self> {
        let kind = match self.kind {
            kind if kind.is_error() => return None,
            StanzaType::Iq(IqType::Result) => return None,
            StanzaType::Iq(_) => StanzaType::Iq(IqType::Error),
            StanzaType::Message(_) => StanzaType::Message(MessageType::Error),
            StanzaType::Presence(_) => StanzaType::Presence(PresenceType::Error),
        };
        let reply = match kind {
            StanzaType::Message(_) if self.echoes_payload(error) => self.with_original(kind),
            _ => self.reply(kind),
        };
        Some(reply.with_payload(error.to_element()))
    }

    /// Whether an error reply echoes the payload: only if it is small and the server is not overloaded.
    fn echoes_payload(&self, error: &StanzaError) -> bool {
        let bytes = self.attributes().len() + self.payload().len();
        bytes <= MAX_ECHOED_BYTES && error.condition != Condition::ResourceConstraint
    }

    /// Builds a reply of this kind that echoes the sender's payload.
    fn with_original(&self, kind: StanzaType) -> Self {
        let mut reply = Self {
            lang: self.lang.clone(),
            content: self.content.clone(),
            ..self.reply(kind)
        };
        reply.retain(|child| !is_added_by_server(child) && !child.is("error", ns::CLIENT));
        reply
    }

    /// The result to send back for an IQ request (RFC 6120 §8.2.3): addresses swapped, the same id, and at
    /// most one child.
    pub fn result_reply(&self, child: Option<Element>) -> Self {
        self.reply(StanzaType::Iq(IqType::Result))
            .with_payloads(child.as_slice())
    }

    /// Builds an empty reply of this kind.
    fn reply(&self, kind: StanzaType) -> Self {
        Self {
            to: self.from.clone(),
            from: self.to.clone(),
            id: self.id.clone(),
            ..Self::new(kind)
        }
    }
}

/// Whether this child is a `<delay/>` or `<stanza-id/>`, which servers add. Error replies omit them, because they
/// would tell the sender when and where the message was stored.
fn is_added_by_server(child: &PayloadName) -> bool {
    child.is(DelayedDelivery::NAME, ns::DELAY) || child.is(StanzaId::NAME, ns::STANZA_ID)
}
