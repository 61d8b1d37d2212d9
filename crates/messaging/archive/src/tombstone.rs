//! XEP-0424 §4: tombstones, which replace retracted messages in the archive.

use rookery_stanza::payload::retraction::{RetractionRequest, RetractionTombstone};
use rookery_stanza::{Jid, MessageType, Stanza, StanzaType, ns};

const CORRECTION: &str = "urn:xmpp:message-correct:0";
/// Namespace of the element that rooms add to private messages (XEP-0045 §7.5).
const MUC_USER: &str = "http://jabber.org/protocol/muc#user";

/// Returns a message's `<retract/>`, which names an earlier message of the conversation. `None` if there is none,
/// for errors, and for groupchat messages, which the room handles.
pub fn retracts(message: &Stanza) -> Option<RetractionRequest> {
    let in_conversation = matches!(
        message.kind,
        StanzaType::Message(MessageType::Normal | MessageType::Chat)
    );
    // Ignore a retraction that has no id itself, because the tombstone must cite that id (XEP-0424 §4).
    if !in_conversation
        || message.id.is_none()
        || !message.has(RetractionRequest::NAME, ns::RETRACTION)
    {
        return None;
    }
    let element = message
        .child(RetractionRequest::NAME, ns::RETRACTION)
        .ok()??;
    RetractionRequest::parse(&element).ok()
}

/// Builds the tombstone for `original`, retracted by `retraction` at `received` (unix milliseconds).
///
/// The tombstone keeps the message's type, addresses and id, but no payload. A correction
/// (XEP-0308) of the retracted message also gets a tombstone. Returns `None` if `original`:
///
/// * is neither the retracted message nor a correction of it;
/// * has a different sender (XEP-0424 §5);
/// * is already a tombstone;
/// * is itself a retraction, which is kept for clients that have not seen it yet (XEP-0424 §5).
pub fn tombstone(original: &Stanza, retraction: &Stanza, received: i64) -> Option<Stanza> {
    let retract = retracts(retraction)?;
    let is_it = original.id.as_deref() == Some(&*retract.id);
    let is_meant = (is_it || corrects(original, &retract.id))
        && same_sender(original, retraction)
        && same_account(original.to.as_ref(), retraction.to.as_ref())
        && !original.has(RetractionTombstone::NAME, ns::RETRACTION)
        && retracts(original).is_none();
    let (true, StanzaType::Message(kind)) = (is_meant, original.kind) else {
        return None;
    };
    let retracted = RetractionTombstone {
        // A tombstone must cite the id of the retraction message (XEP-0424 §4), so return `None` if
        // the retraction has no id.
        id: retraction.id.as_deref()?.into(),
        by: None,
        stamp: Some(received),
    };
    let mut tombstone = Stanza::message(kind);
    tombstone.from.clone_from(&original.from);
    tombstone.to.clone_from(&original.to);
    tombstone.id.clone_from(&original.id);
    Some(tombstone.with_payload(retracted.to_element()))
}

/// Whether a message corrects the one with this id (XEP-0308 §3).
fn corrects(message: &Stanza, id: &str) -> bool {
    message.has("replace", CORRECTION)
        && matches!(message.child("replace", CORRECTION), Ok(Some(replace)) if replace.attribute("id") == Some(id))
}

/// Whether two messages have the same sender. For private MUC messages, that means the same
/// occupant (XEP-0424 §5).
fn same_sender(one: &Stanza, other: &Stanza) -> bool {
    let is_of_room = |message: &Stanza| message.has("x", MUC_USER);
    if is_of_room(one) || is_of_room(other) {
        return one.from.is_some() && one.from == other.from;
    }
    same_account(one.from.as_ref(), other.from.as_ref())
}

/// Whether both JIDs are present and have the same bare JID.
fn same_account(one: Option<&Jid>, other: Option<&Jid>) -> bool {
    one.zip(other)
        .is_some_and(|(one, other)| one.bare_str() == other.bare_str())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const ORIGINAL: &str = "<message from='romeo@montague.example/orchard' to='lord@capulet.example' type='chat' \
        id='wrong-recipient-1' xml:lang='en'><body>Have not saints lips</body><store xmlns='urn:xmpp:hints'/></message>";

    fn stanza(xml: &str) -> Stanza {
        Stanza::parse_trusted(Bytes::from(xml.to_owned())).unwrap()
    }

    fn retraction(addresses: &str, id: &str) -> Stanza {
        stanza(&format!(
            "<message {addresses} id='retract-message-1'><retract id='{id}' xmlns='urn:xmpp:message-retract:1'/>\
             <body>/me retracted a previous message</body></message>"
        ))
    }

    const SAME: &str =
        "from='romeo@montague.example/phone' to='lord@capulet.example/hall' type='chat'";

    #[test]
    fn a_tombstone_keeps_none_of_the_content_s4() {
        let retraction = retraction(SAME, "wrong-recipient-1");
        let tombstone = tombstone(&stanza(ORIGINAL), &retraction, 1_569_020_972_000).unwrap();
        let mut written = Vec::new();
        tombstone.write(&mut written);
        assert_eq!(
            String::from_utf8(written).unwrap(),
            "<message from='romeo@montague.example/orchard' to='lord@capulet.example' id='wrong-recipient-1' \
             type='chat'><retracted xmlns='urn:xmpp:message-retract:1' stamp='2019-09-20T23:09:32Z' \
             id='retract-message-1'/></message>"
        );
        assert!(
            super::tombstone(&tombstone, &retraction, 0).is_none(),
            "a tombstone cannot be retracted"
        );
    }

    #[test]
    fn a_retraction_cannot_be_retracted_s5() {
        let first = retraction(SAME, "wrong-recipient-1");
        assert!(tombstone(&first, &retraction(SAME, "retract-message-1"), 0).is_none());
    }

    #[test]
    fn only_the_sender_can_retract_and_only_the_named_message_s5() {
        let original = stanza(ORIGINAL);
        let with_id = "wrong-recipient-1";
        for (addresses, id) in [
            (SAME, "another"),
            (
                "from='lord@capulet.example' to='romeo@montague.example' type='chat'",
                with_id,
            ),
            (
                "from='tybalt@capulet.example' to='lord@capulet.example' type='chat'",
                with_id,
            ),
            (
                "from='romeo@montague.example' to='tybalt@capulet.example' type='chat'",
                with_id,
            ),
            ("from='romeo@montague.example' type='chat'", with_id),
            (
                "from='romeo@montague.example' to='lord@capulet.example' type='error'",
                with_id,
            ),
            (
                "from='romeo@montague.example' to='lord@capulet.example' type='groupchat'",
                with_id,
            ),
        ] {
            let found = tombstone(&original, &retraction(addresses, id), 0);
            assert!(found.is_none(), "{addresses} {id}");
        }
    }

    #[test]
    fn corrections_are_retracted_with_their_original() {
        let replace =
            "<replace xmlns='urn:xmpp:message-correct:0' id='wrong-recipient-1'/></message>";
        let correction = ORIGINAL
            .replace("id='wrong-recipient-1'", "id='better'")
            .replace("</message>", replace);
        let retracted = |id| tombstone(&stanza(&correction), &retraction(SAME, id), 0);
        let tombstone = retracted("wrong-recipient-1").unwrap();
        assert_eq!(tombstone.id.as_deref(), Some("better"));
        assert!(retracted("another").is_none());
    }

    #[test]
    fn retraction_without_an_id_leaves_the_message_s4() {
        let mut retraction = retraction(SAME, "wrong-recipient-1");
        retraction.id = None;
        assert!(retracts(&retraction).is_none());
        assert!(tombstone(&stanza(ORIGINAL), &retraction, 0).is_none());
    }
}
