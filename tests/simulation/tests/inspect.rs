//! Helpers that extract sequence numbers, storage ids and carbon directions from the simulation's stanzas.

use rookery_delivery::{PeerMessage, RoutedPayload};
use rookery_stanza::{BareJid, Jid, PresenceType, Stanza, StanzaType, StoredMessageId, ns};

use crate::checker::StreamId;

/// Parses the number of a message or request from its id.
pub(crate) fn number(stanza: &Stanza) -> Option<u64> {
    numbered(stanza, "m")
}

/// Parses a stanza id of the form `<prefix><number>`, and returns the number.
pub(crate) fn numbered(stanza: &Stanza, prefix: &str) -> Option<u64> {
    stanza.id.as_deref()?.strip_prefix(prefix)?.parse().ok()
}

/// The numbers of the pubsub items in a stanza.
pub(crate) fn items(stanza: &Stanza) -> impl Iterator<Item = u64> {
    let text = std::str::from_utf8(stanza.payload()).unwrap_or_default();
    let items = text.split(" id='item").skip(1);
    items.filter_map(|rest| rest.split_once('\'')?.0.parse().ok())
}

/// Finds the `N` of `id='mN'` in a serialised message, also inside a carbon copy. A `<stanza-id/>` cannot match,
/// because its id never starts with `m`.
pub(crate) fn number_in(payload: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(payload).ok()?;
    let (_, after) = text.split_once(" id='m")?;
    let (number, _) = after.split_once('\'')?;
    number.parse().ok()
}

/// For a carbon copy (XEP-0280), returns whether it is `<sent/>` rather than `<received/>`.
pub(crate) fn carbon(stanza: &Stanza) -> Option<bool> {
    if stanza.has("received", ns::CARBONS) {
        return Some(false);
    }
    stanza.has("sent", ns::CARBONS).then_some(true)
}

/// Returns the message's storage id, from the `<stanza-id/>` (XEP-0359) whose `by` is `account`.
pub(crate) fn row(stanza: &Stanza, account: &BareJid) -> Option<StoredMessageId> {
    if !stanza.has("stanza-id", ns::STANZA_ID) {
        return None;
    }
    let text = std::str::from_utf8(stanza.payload()).ok()?;
    let ids = text.split("<stanza-id ").skip(1);
    let mut ids = ids.filter_map(|rest| Some(rest.split_once("/>")?.0));
    let own = ids.find(|id| attribute(id, "by") == Some(account.as_str()))?;
    attribute(own, "id")?.parse().ok()
}

fn attribute<'a>(attributes: &'a str, name: &str) -> Option<&'a str> {
    let mut attributes = attributes.split(' ');
    let value = attributes.find_map(|one| one.strip_prefix(name)?.strip_prefix("='"))?;
    value.strip_suffix('\'')
}

/// Returns the storage id of the message inside a carbon copy, from its `<stanza-id/>` (XEP-0359).
pub(crate) fn row_in(payload: &[u8]) -> Option<StoredMessageId> {
    let text = std::str::from_utf8(payload).ok()?;
    let (_, after) = text.split_once("<stanza-id ")?;
    let (_, after) = after.split_once(" id='")?;
    after.split_once('\'')?.0.parse().ok()
}

/// Whether the carbon copy wraps an error.
pub(crate) fn is_of_error(copy: &Stanza) -> bool {
    let text = std::str::from_utf8(copy.payload()).unwrap_or_default();
    text.contains("type='error'")
}

/// Returns the priority of a presence, 0 by default.
pub(crate) fn priority(presence: &Stanza) -> i8 {
    let priority = presence.child("priority", ns::CLIENT).ok().flatten();
    let priority = priority.and_then(|priority| priority.text().parse().ok());
    priority.unwrap_or_default()
}

/// Summarises a stanza for the event log.
pub(crate) fn brief(stanza: &Stanza) -> String {
    let kind = match (stanza.kind, carbon(stanza)) {
        (StanzaType::Message(_), Some(_)) => "copy of message",
        (StanzaType::Message(_), None) if stanza.is_error() => "error about message",
        (StanzaType::Message(_), None) => "message",
        (StanzaType::Presence(PresenceType::Available), _) => "presence",
        (StanzaType::Presence(PresenceType::Error), _) => "presence error",
        (StanzaType::Presence(_), _) => "unavailable",
        (StanzaType::Iq(kind), _) => kind.as_str(),
    };
    let inner = || number_in(stanza.payload()).map(|number| format!("m{number}"));
    let item = || items(stanza).next().map(|number| format!("item{number}"));
    let id = item()
        .or_else(|| stanza.id.as_deref().map(str::to_owned))
        .or_else(inner);
    let number = id.map(|id| format!(" {id}")).unwrap_or_default();
    let to = stanza.to.as_ref().map(Jid::as_str).unwrap_or_default();
    let late = if stanza.has("delay", ns::DELAY) {
        ", delayed"
    } else {
        ""
    };
    let from = stanza.from.as_ref().map(Jid::as_str).unwrap_or_default();
    let error = stanza.child("error", ns::CLIENT).ok().flatten();
    let error = error.and_then(|it| Some(format!(": {}", it.children().next()?.name())));
    let error = error.unwrap_or_default();
    format!("{kind}{number} from {from} for {to}{late}{error}")
}

/// Summarises a peer message for the event log.
pub(crate) fn peer_message(message: &PeerMessage) -> String {
    // The name of a variant, without its fields.
    let name = |debug: String| {
        debug
            .split(['(', ' '])
            .next()
            .unwrap_or_default()
            .to_owned()
    };
    match message {
        PeerMessage::Stanzas(RoutedPayload::One(stanza, _) | RoutedPayload::Many(stanza, _))
        | PeerMessage::ForService(stanza, _) => brief(stanza),
        PeerMessage::FromSession(key, call) => {
            format!("{} of {:?}", name(format!("{call:?}")), StreamId(key.id.0))
        }
        PeerMessage::ToSession(key, notice) => {
            format!(
                "{} for {:?}",
                name(format!("{notice:?}")),
                StreamId(key.id.0)
            )
        }
        PeerMessage::Register(account, sessions) => {
            let sessions = sessions
                .iter()
                .map(|it| (StreamId(it.key.id.0), it.is_suspended));
            format!("Register {account} {:?}", sessions.collect::<Vec<_>>())
        }
        other => format!("{other:?}"),
    }
}
