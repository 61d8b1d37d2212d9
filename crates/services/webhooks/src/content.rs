//! Finds the stanzas that carry a user's text, and the recipients that their payloads name.

use std::collections::BTreeSet;

use rookery_archive::MessageContentKind;
use rookery_stanza::payload::mucsub;
use rookery_stanza::{IqType, Jid, MessageType, PayloadName, PresenceType, Stanza, StanzaType, ns};

const ADDRESS: &str = "http://jabber.org/protocol/address";
const JINGLE: &str = "urn:xmpp:jingle:1";
const NICK: &str = "http://jabber.org/protocol/nick";
const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
const REAL_TIME_TEXT: &str = "urn:xmpp:rtt:0";
const VCARD: &str = "vcard-temp";

/// Namespaces of the presence payloads that a client adds without its user.
const PRESENCE_METADATA: [&str; 7] = [
    ns::CAPS,
    ns::DELAY,
    ADDRESS,
    "jabber:iq:last",
    "urn:xmpp:caps",
    "urn:xmpp:idle:1",
    "vcard-temp:x:update",
];

/// Namespaces of the requests whose text is shown to other users.
const PUBLISHING_REQUESTS: [&str; 7] = [
    VCARD,
    "urn:ietf:params:xml:ns:vcard-4.0",
    "http://jabber.org/protocol/muc#admin",
    "http://jabber.org/protocol/muc#owner",
    "http://jabber.org/protocol/pubsub#owner",
    "urn:xmpp:fasten:0",
    "urn:xmpp:message-moderate:1",
];

/// Prefixes of the PEP nodes that hold keys, images or private state.
const UNCHECKED_PEP_NODES: [&str; 7] = [
    "eu.siacs.conversations.axolotl.",
    "storage:bookmarks",
    "urn:xmpp:avatar:",
    "urn:xmpp:bookmarks:",
    "urn:xmpp:mds:",
    "urn:xmpp:omemo:",
    "urn:xmpp:openpgp:",
];

/// Whether a stanza can show a user's text to others. Unknown payloads count as text, unless the server handles them.
pub(crate) fn has_content(stanza: &Stanza) -> bool {
    let mut payloads = stanza.names().iter();
    match stanza.kind {
        StanzaType::Message(_) => payloads.any(is_message_content),
        StanzaType::Presence(kind) => {
            // The resource of an occupant JID is a nickname (XEP-0045 §7.2.1, §7.6).
            let may_set_nickname = kind == PresenceType::Available
                && (stanza.to.iter().chain(&listed_recipients(stanza))).any(Jid::is_full);
            may_set_nickname || payloads.any(is_presence_content)
        }
        StanzaType::Iq(IqType::Set) => payloads.any(|it| match it.namespace() {
            PUBSUB => is_publication(stanza),
            // A nickname (XEP-0045 §7.10) or a hat (XEP-0317) in a room. The same request to a host or gateway holds a password.
            "jabber:iq:register" | ns::COMMANDS => {
                !is_for_own_account(stanza)
                    && stanza
                        .to
                        .as_ref()
                        .is_some_and(|it| it.is_bare() && it.local().is_some())
            }
            "http://jabber.org/protocol/ibb" | "http://jabber.org/protocol/bytestreams" => false,
            // A subscriber chooses a nickname.
            mucsub::NAMESPACE => it.name() == "subscribe",
            JINGLE if is_jingle_transport(stanza) => false,
            namespace => PUBLISHING_REQUESTS.contains(&namespace) || is_for_another_user(stanza),
        }),
        StanzaType::Iq(_) => false,
    }
}

/// Whether a stanza asks for a presence subscription (RFC 6121 §3.1).
pub(crate) fn is_contact_request(stanza: &Stanza) -> bool {
    stanza.kind == StanzaType::Presence(PresenceType::Subscribe)
}

/// Whether a request chooses a nickname under which its sender can write to a room without a join.
pub(crate) fn sets_nickname(stanza: &Stanza) -> bool {
    stanza.has("subscribe", mucsub::NAMESPACE)
}

/// Whether a user sees a stanza from an unknown sender. Clients show groupchat messages only of rooms that they joined.
pub(crate) fn is_shown_to_account(stanza: &Stanza) -> bool {
    match stanza.kind {
        StanzaType::Message(MessageType::Groupchat) | StanzaType::Iq(_) => false,
        StanzaType::Message(_) => has_content(stanza),
        StanzaType::Presence(_) => {
            is_contact_request(stanza) || stanza.names().iter().any(is_presence_content)
        }
    }
}

fn is_message_content(payload: &PayloadName) -> bool {
    use MessageContentKind::{Ephemeral, Marker, Nothing, Receipt};
    // Classify each payload alone, because a receipt outranks a subject and unknown payloads.
    let kind = MessageContentKind::of(std::slice::from_ref(payload));
    !matches!(kind, Nothing | Ephemeral | Receipt | Marker)
        || matches!(payload.namespace(), REAL_TIME_TEXT | NICK)
}

fn is_presence_content(payload: &PayloadName) -> bool {
    match payload.namespace() {
        ns::CLIENT => !matches!(payload.name(), "show" | "priority"),
        namespace => !PRESENCE_METADATA.contains(&namespace),
    }
}

fn is_for_own_account(stanza: &Stanza) -> bool {
    let own = stanza.from.as_ref().map(Jid::bare_str);
    stanza.to.as_ref().is_none_or(|to| Some(to.as_str()) == own)
}

/// Whether a request goes to a client of another account, or to an occupant (RFC 6121 §8.5.3.1).
fn is_for_another_user(stanza: &Stanza) -> bool {
    let own = stanza.from.as_ref().map(Jid::bare_str);
    (stanza.to.as_ref()).is_some_and(|to| to.is_full() && Some(to.bare_str()) != own)
}

/// Whether a request only negotiates the network path of a call or transfer (XEP-0166 §7.2).
fn is_jingle_transport(stanza: &Stanza) -> bool {
    let jingle = stanza.child("jingle", JINGLE).ok().flatten();
    jingle.is_some_and(|it| {
        it.attribute("action")
            .is_some_and(|it| it.starts_with("transport-"))
    })
}

/// Whether a pubsub request creates a node or publishes an item that others read (XEP-0060 §7.1, §8.1).
fn is_publication(stanza: &Stanza) -> bool {
    let Ok(Some(request)) = stanza.child("pubsub", PUBSUB) else {
        return false;
    };
    let is_exempt = |node: &str| {
        is_for_own_account(stanza) && UNCHECKED_PEP_NODES.iter().any(|it| node.starts_with(it))
    };
    request.children().any(|it| {
        matches!(it.name(), "publish" | "create") && !it.attribute("node").is_some_and(is_exempt)
    })
}

/// Removes the photo from a vCard request, where it would exceed the size limit of most services.
pub(crate) fn without_photo(mut stanza: Stanza) -> Stanza {
    if stanza.is_request()
        && stanza.names().len() == 1
        && let Ok(Some(mut card)) = stanza.child("vCard", VCARD)
    {
        card.retain_children(|it| it.name() != "PHOTO");
        stanza.retain(|_| false);
        stanza.append(card);
    }
    stanza
}

/// Whether the sender's own host only copies a stanza to the [`listed_recipients`].
pub(crate) fn is_multicast(stanza: &Stanza) -> bool {
    stanza.has("addresses", ADDRESS)
        && stanza.to.as_ref().map(Jid::as_str) == stanza.from.as_ref().map(Jid::domain)
}

/// The JIDs to which the addressee passes a stanza on: those of a multicast (XEP-0033 §4.6), and those of a mediated
/// invitation or its decline (XEP-0045 §7.8.2).
pub(crate) fn listed_recipients(stanza: &Stanza) -> BTreeSet<Jid> {
    if !stanza.has("addresses", ADDRESS) && !stanza.has("x", ns::MUC_USER) {
        return BTreeSet::new();
    }
    let payloads = stanza.children().unwrap_or_default();
    let mut recipients = BTreeSet::new();
    for payload in &payloads {
        let listed = payload.children().filter_map(|it| {
            match (it.namespace(), it.name(), it.attribute("type")) {
                (ADDRESS, "address", Some("to" | "cc" | "bcc"))
                    if it.attribute("delivered") != Some("true") =>
                {
                    it.attribute("jid")
                }
                (ns::MUC_USER, "invite" | "decline", _) => it.attribute("to"),
                _ => None,
            }
        });
        recipients.extend(listed.filter_map(|it| Jid::parse(it).ok()));
    }
    recipients
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_for_others_is_content_but_state_and_secrets_are_not() {
        let set = |to: &str, payload: &str| {
            format!("<iq type='set' id='1' from='a@b/c' to='{to}'>{payload}</iq>")
        };
        let publish = |node| format!("<pubsub xmlns='{PUBSUB}'><publish node='{node}'/></pubsub>");
        let register = "<query xmlns='jabber:iq:register'/>";
        let command = "<command xmlns='http://jabber.org/protocol/commands'/>";
        let jingle = |action| format!("<jingle xmlns='{JINGLE}' action='{action}'/>");
        let link = "<query xmlns='jabber:iq:oob'/>";
        for (expected, xml) in [
            (true, "<message><rtt xmlns='urn:xmpp:rtt:0'/></message>"),
            (true, "<presence><status>s</status></presence>"),
            (true, "<presence to='room@b/nick'/>"),
            (true, &set("a@b", "<vCard xmlns='vcard-temp'/>")),
            (true, &set("a@b", &publish(NICK))),
            (true, &set("pubsub.b", &publish("storage:bookmarks"))),
            (true, &set("room@b", register)),
            (true, &set("room@b", command)),
            (
                true,
                &set("room@b", "<subscribe xmlns='urn:xmpp:mucsub:0' nick='n'/>"),
            ),
            (
                false,
                &set("room@b", "<unsubscribe xmlns='urn:xmpp:mucsub:0'/>"),
            ),
            (true, &set("d@b/e", &jingle("session-initiate"))),
            (true, &set("d@b/e", link)),
            (false, &set("a@b/e", link)),
            (false, &set("d@b/e", &jingle("transport-info"))),
            (
                false,
                &set("d@b/e", "<data xmlns='http://jabber.org/protocol/ibb'/>"),
            ),
            (false, &set("b", command)),
            (false, "<presence><show>away</show></presence>"),
            (false, "<presence to='room@b/nick' type='unavailable'/>"),
            (false, &set("a@b", &publish("storage:bookmarks"))),
            (false, &set("a@b", register)),
            (false, &set("b", register)),
        ] {
            let stanza = Stanza::parse_trusted(xml.to_owned().into()).unwrap();
            assert_eq!(has_content(&stanza), expected, "{xml}");
        }
    }
}
