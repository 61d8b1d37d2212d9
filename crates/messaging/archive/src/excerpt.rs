//! Shortens a message for a push notification. No client gets such an excerpt.

use rookery_stanza::{MessageType, Stanza, ns};
use rookery_xml::Element;

/// Maximum payload of an excerpt.
const EXCERPT_BYTES: usize = 1024;

/// The characters of the body that an excerpt keeps. They fit even if all are escaped.
const EXCERPT_BODY_CHARS: usize = 100;

/// Reduces a message to what a push notification needs: the start of its body, and the names of its other children.
pub fn excerpt(message: &Stanza) -> Stanza {
    let mut children = message.children().unwrap_or_default();
    children.sort_by_key(|it| !it.is("body", ns::CLIENT));
    let (mut kept, mut room) = (Vec::new(), EXCERPT_BYTES);
    for child in children {
        let mut short = Element::new(child.name().to_owned(), child.namespace().to_owned());
        if kept.is_empty() && child.is("body", ns::CLIENT) {
            let text: String = child.text().chars().take(EXCERPT_BODY_CHARS).collect();
            short.push_text(text);
        }
        if let Some(left) = room.checked_sub(short.to_bytes(ns::CLIENT).len()) {
            room = left;
            kept.push(short);
        }
    }
    // A clone would keep the whole message's buffer alive.
    let mut excerpt = Stanza::message(MessageType::Chat).with_payloads(&kept);
    excerpt.kind = message.kind;
    excerpt.to.clone_from(&message.to);
    excerpt.from.clone_from(&message.from);
    excerpt.id = message.id.clone().filter(|it| it.len() <= EXCERPT_BYTES);
    excerpt
}

#[cfg(test)]
mod tests {
    use crate::{MessageClassification, SenderOrRecipient};

    use super::*;

    #[test]
    fn an_excerpt_is_small_and_as_urgent_as_its_message() {
        let text = "&amp;".repeat(5000);
        let urgency =
            |it: &Stanza| MessageClassification::of(it, SenderOrRecipient::Recipient).push;
        for payload in [
            format!("{}<body>{text}</body>", "<x xmlns='urn:x'/>".repeat(100)),
            format!("<encrypted xmlns='urn:xmpp:omemo:2'><payload>{text}</payload></encrypted>"),
            "<propose xmlns='urn:xmpp:jingle-message:0' id='1'/>".to_owned(),
            "<received xmlns='urn:xmpp:receipts' id='1'/>".to_owned(),
        ] {
            let xml = format!("<message type='chat' from='a@b/c' id='m'>{payload}</message>");
            let message = Stanza::parse_trusted(xml.into()).unwrap();
            let short = excerpt(&message);
            assert!(short.payload().len() <= EXCERPT_BYTES);
            assert_eq!(urgency(&short), urgency(&message));
            assert_eq!((short.from, short.id), (message.from, message.id));
        }
    }
}
