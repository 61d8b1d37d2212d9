//! Error replies for a room that does not exist or cannot be loaded.

use rookery_stanza::payload::room_update::parse_follow_request;
use rookery_stanza::{Jid, PresenceType, Stanza, StanzaError, StanzaType};
use rookery_xml::Element;

use crate::ns;

/// Builds the error reply to a stanza that a room did not handle. `None` for stanzas that must not be answered.
pub(super) fn refusal(stanza: &Stanza, error: impl Into<StanzaError>) -> Option<Stanza> {
    if matches!(stanza.kind, StanzaType::Presence(kind) if kind != PresenceType::Available) {
        return None;
    }
    let room = stanza.to.as_ref()?.bare().to_jid();
    let mut reply = stanza.error_reply(&error.into().with_by(room))?;
    if let StanzaType::Presence(_) = reply.kind {
        reply.append(Element::new("x", ns::MUC));
    }
    Some(reply)
}

pub(super) fn is_join(stanza: &Stanza) -> bool {
    stanza.kind == StanzaType::Presence(PresenceType::Available)
        && stanza.has("x", ns::MUC)
        && stanza.to.as_ref().is_some_and(Jid::is_full)
}

/// Whether a stanza cannot be bounced, and changes the room.
pub(super) fn is_retried(stanza: &Stanza) -> bool {
    match stanza.kind {
        StanzaType::Presence(PresenceType::Unavailable) => true,
        StanzaType::Presence(PresenceType::Probe) => parse_follow_request(stanza).is_some(),
        kind => kind.is_error(),
    }
}
