//! Decides which stanzas can be held back (XEP-0352 §3.2).

use rookery_archive::MessageContentKind;
use rookery_delivery::SessionDelivery;
use rookery_stanza::payload::carbon::{CarbonDirection, CarbonPayload};
use rookery_stanza::payload::mucsub::{self, EventNode};
use rookery_stanza::payload::room_status;
use rookery_stanza::{Jid, MessageType, PayloadName, PresenceType, Stanza, StanzaType, ns};

use super::config::ClientStateConfig;

/// How urgently an inactive client needs a stanza.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CsiStanzaUrgency {
    /// The stanza must be sent at once.
    High,
    /// The stanza may be held back, but must be delivered eventually.
    Low,
    /// The stanza may be held back. A later presence or chat state of the same sender replaces it.
    Latest(StanzaCoalescingKey),
}

/// Identifies one sender's presence or chat state. An inactive client is sent only the latest
/// stanza for each key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum StanzaCoalescingKey {
    /// The sender's presence.
    Presence(Jid),
    /// The sender's chat state, in a room or in a one-to-one chat.
    ChatState(Jid, MessageType),
}

// === impl CsiStanzaUrgency ===

impl CsiStanzaUrgency {
    /// Classifies a stanza for an inactive client. Stored messages and unrecognised stanzas are always important.
    pub(super) fn of(delivery: &SessionDelivery, config: &ClientStateConfig) -> Self {
        let stanza = &delivery.stanza;
        let Some(from) = &stanza.from else {
            return Self::High;
        };
        if delivery.recovery.row().is_some() {
            return Self::High;
        }
        match stanza.kind {
            StanzaType::Presence(PresenceType::Available | PresenceType::Unavailable)
                if config.hold_presence =>
            {
                Self::of_presence(stanza, from)
            }
            StanzaType::Message(MessageType::Error) => Self::High,
            StanzaType::Message(kind) if config.hold_chat_states => {
                Self::of_message(stanza, from, kind)
            }
            StanzaType::Presence(_) | StanzaType::Message(_) | StanzaType::Iq(_) => Self::High,
        }
    }

    /// Decides whether a presence can be held back from an inactive client.
    ///
    /// Room presence reports joins and leaves, so a later one never replaces it. The user's own room presence is sent
    /// at once, because the client may be waiting for it.
    fn of_presence(stanza: &Stanza, from: &Jid) -> Self {
        if !stanza.has("x", ns::MUC_USER) {
            Self::Latest(StanzaCoalescingKey::Presence(from.clone()))
        } else if room_status::has(stanza, room_status::SELF) {
            Self::High
        } else {
            Self::Low
        }
    }

    fn of_message(stanza: &Stanza, from: &Jid, kind: MessageType) -> Self {
        if is_chat_state(stanza.names()) {
            return Self::Latest(StanzaCoalescingKey::ChatState(from.clone(), kind));
        }
        let momentary = MessageContentKind::of(stanza.names()) == MessageContentKind::Ephemeral
            || is_transient_carbon(stanza)
            || mucsub::unwrap(stanza).is_some_and(|(node, inner)| {
                matches!(node, EventNode::Presence | EventNode::Participants)
                    || is_chat_state(inner.names())
            });
        if momentary { Self::Low } else { Self::High }
    }
}

/// Whether a message carries a chat state (XEP-0085) and no content that must be delivered.
pub(crate) fn is_chat_state(names: &[PayloadName]) -> bool {
    let real_time_text = |name: &PayloadName| name.is("rtt", "urn:xmpp:rtt:0");
    MessageContentKind::of(names) == MessageContentKind::Ephemeral
        && !names.iter().any(real_time_text)
}

/// Whether the stanza is a carbon (XEP-0280) of a transient message, such as a chat state.
fn is_transient_carbon(stanza: &Stanza) -> bool {
    let copy = [CarbonDirection::Sent, CarbonDirection::Received]
        .into_iter()
        .find_map(|direction| stanza.child(direction.as_str(), ns::CARBONS).ok()?);
    let original = copy.and_then(|copy| CarbonPayload::parse(&copy).ok()?.message.stanza().ok());
    original.is_some_and(|original| {
        original.kind != StanzaType::Message(MessageType::Error)
            && MessageContentKind::of(original.names()) == MessageContentKind::Ephemeral
    })
}
