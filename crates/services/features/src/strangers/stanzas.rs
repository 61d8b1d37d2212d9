//! Finds the text and the further addresses in a stanza between strangers.

use rookery_archive::MessageContentKind;
use rookery_stanza::payload::mucsub;
use rookery_stanza::{Jid, PayloadName, Stanza, ns};
use rookery_xml::Element;

use crate::invitations;

const MUC_ADMIN: &str = "http://jabber.org/protocol/muc#admin";
const DIRECT_INVITATION: &str = "jabber:x:conference";
const MENTIONS: &str = "urn:xmpp:mmn:0";
const PUBSUB_EVENT: &str = "http://jabber.org/protocol/pubsub#event";
const PUBSUB_OWNER: &str = "http://jabber.org/protocol/pubsub#owner";
const OMEMO: [&str; 2] = ["eu.siacs.conversations.axolotl", "urn:xmpp:omemo:2"];
const NICK: &str = "http://jabber.org/protocol/nick";

/// A longer nickname in a contact request counts as text.
const MAX_NICK_CHARS: usize = 40;

/// Whether a message has more than clients send by themselves, such as receipts and typing notifications.
pub(super) fn has_content(message: &Stanza) -> bool {
    message.names().iter().any(is_content)
}

fn is_content(payload: &PayloadName) -> bool {
    use MessageContentKind::{Ephemeral, Marker, Nothing, Receipt};
    // Each payload is classified alone, because a receipt outranks a subject and unknown payloads.
    let kind = MessageContentKind::of(std::slice::from_ref(payload));
    !matches!(kind, Nothing | Ephemeral | Receipt | Marker)
}

/// Whether a message is an empty OMEMO message, with which the members of a group build their sessions (XEP-0384 §6).
pub(super) fn has_only_keys(message: &Stanza) -> bool {
    let mut content = (message.names().iter())
        .filter(|it| is_content(it) && !it.is("encryption", "urn:xmpp:eme:0"));
    let (Some(only), None) = (content.next(), content.next()) else {
        return false;
    };
    let encrypted = message.child("encrypted", only.namespace()).ok().flatten();
    OMEMO.contains(&only.namespace())
        && encrypted.is_some_and(|it| it.children().map(Element::name).eq(["header"]))
}

/// Whether a message is a pubsub notification (XEP-0060 §7.1.2), with nothing that a client shows as a chat.
pub(super) fn has_only_event(message: &Stanza) -> bool {
    message.has("event", PUBSUB_EVENT)
        && MessageContentKind::of(message.names()) == MessageContentKind::Other
}

/// Whether a room forwards a message to an absent member (XEP-0452).
pub(super) fn is_mention(message: &Stanza) -> bool {
    message.has("mentions", MENTIONS)
}

/// The users whom a request subscribes to a room (MUC/Sub) or to a pubsub node (XEP-0060 §8.8.2).
pub(super) fn subscribers(request: &Stanza) -> Vec<Jid> {
    let jid = |element: &Element| Jid::parse(element.attribute("jid")?).ok();
    if let Ok(Some(subscribe)) = request.child("subscribe", mucsub::NAMESPACE) {
        return Vec::from_iter(jid(&subscribe));
    }
    let pubsub = request.child("pubsub", PUBSUB_OWNER).ok().flatten();
    let list = pubsub
        .iter()
        .filter_map(|it| it.child("subscriptions", PUBSUB_OWNER));
    let entries = list.flat_map(Element::children);
    let added = entries.filter(|it| it.attribute("subscription").is_some_and(|it| it != "none"));
    added.filter_map(jid).collect()
}

/// The users to whom a room will write for the sender: those of a mediated invitation or its decline (XEP-0045 §7.8.2),
/// and those who get an affiliation (§9.3, §9.5).
pub(super) fn invitees(stanza: &Stanza) -> Vec<Jid> {
    let payload = if stanza.is_request() {
        stanza.child("query", MUC_ADMIN)
    } else {
        stanza.child("x", ns::MUC_USER)
    };
    let invitee = |child: &Element| {
        let jid = match (child.name(), child.attribute("affiliation")) {
            ("invite" | "decline", _) => child.attribute("to"),
            ("item", Some("member" | "admin" | "owner")) => child.attribute("jid"),
            _ => None,
        };
        Jid::parse(jid?).ok()
    };
    let payload = payload.ok().flatten();
    let children = payload.iter().flat_map(Element::children);
    children.filter_map(invitee).collect()
}

/// The user in whose name a room sends a mediated invitation or its decline (XEP-0045 §7.8.2).
pub(super) fn inviter(message: &Stanza) -> Option<Jid> {
    let x = message.child("x", ns::MUC_USER).ok()??;
    let mut children = x.children();
    let relayed = children.find(|it| matches!(it.name(), "invite" | "decline"))?;
    Jid::parse(relayed.attribute("from")?).ok()
}

/// Whether the text or the nickname in a contact request has a link.
pub(super) fn has_link(request: &Stanza) -> bool {
    let payloads = request.children().unwrap_or_default();
    payloads.iter().any(|payload| {
        let text = payload.text().to_ascii_lowercase();
        text.contains("://") || text.contains("www.")
    })
}

/// Removes all payloads of a contact request but a short nickname (XEP-0172) and an invitation's token (XEP-0379).
pub(super) fn remove_text(request: &mut Stanza) {
    let is_name =
        |text: &str| text.chars().count() <= MAX_NICK_CHARS && !text.contains(['/', ':', '@']);
    let nick = request.child("nick", NICK).ok().flatten();
    request.retain(|it| it.is(invitations::PREAUTH, invitations::NAMESPACE));
    if let Some(nick) = nick.filter(|it| is_name(&it.text())) {
        request.append(Element::new("nick", NICK).with_text(nick.text()));
    }
}

/// Removes the status and the nickname from presence. The rest may belong to a room that the user has just left.
pub(super) fn remove_status(presence: &mut Stanza) {
    presence.retain(|it| !it.is("status", ns::CLIENT) && !it.is("nick", NICK));
}

/// Turns the invitation that a room relays into one from its inviter (XEP-0249), so that it waits with that user's contact
/// request, or bounces to that user.
pub(super) fn make_direct(invitation: &mut Stanza, inviter: Jid) {
    let room = invitation.from.replace(inviter);
    invitation.retain(|it| !it.is("x", ns::MUC_USER));
    if let Some(room) = room.filter(|_| !invitation.has("x", DIRECT_INVITATION)) {
        invitation
            .append(Element::new("x", DIRECT_INVITATION).with_attribute("jid", room.to_string()));
    }
}
