//! Finds the text and the further addresses in a stanza between strangers.

use rookery_archive::MessageContentKind;
use rookery_stanza::{Jid, PayloadName, Stanza, ns};
use rookery_xml::Element;

use crate::invitations;

const MUC_ADMIN: &str = "http://jabber.org/protocol/muc#admin";
const NICK: &str = "http://jabber.org/protocol/nick";

/// A longer nickname in a contact request counts as text.
const MAX_NICK_CHARS: usize = 40;

/// Whether a message has more than clients send by themselves, such as receipts and typing notifications.
pub(super) fn has_content(message: &Stanza) -> bool {
    use MessageContentKind::{Ephemeral, Marker, Nothing, Receipt};
    // Each payload is classified alone, because a receipt outranks a subject and unknown payloads.
    let kind = |payload: &PayloadName| MessageContentKind::of(std::slice::from_ref(payload));
    let mut payloads = message.names().iter();
    payloads.any(|it| !matches!(kind(it), Nothing | Ephemeral | Receipt | Marker))
}

/// The users whom a room will invite for the sender: those of a mediated invitation (XEP-0045 §7.8.2), and those who
/// get an affiliation (§9.3, §9.5).
pub(super) fn invitees(stanza: &Stanza) -> Vec<Jid> {
    let payload = if stanza.is_request() {
        stanza.child("query", MUC_ADMIN)
    } else {
        stanza.child("x", ns::MUC_USER)
    };
    let invitee = |child: &Element| {
        let jid = match (child.name(), child.attribute("affiliation")) {
            ("invite", _) => child.attribute("to"),
            ("item", Some("member" | "admin" | "owner")) => child.attribute("jid"),
            _ => None,
        };
        Jid::parse(jid?).ok()
    };
    let payload = payload.ok().flatten();
    let children = payload.iter().flat_map(Element::children);
    children.filter_map(invitee).collect()
}

/// The user in whose name a room sends a mediated invitation (XEP-0045 §7.8.2).
pub(super) fn inviter(message: &Stanza) -> Option<Jid> {
    let x = message.child("x", ns::MUC_USER).ok()??;
    Jid::parse(x.child("invite", ns::MUC_USER)?.attribute("from")?).ok()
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
    let nick = request.child("nick", NICK).ok().flatten();
    request.retain(|it| it.is(invitations::PREAUTH, invitations::NAMESPACE));
    if let Some(nick) = nick.filter(|it| it.text().chars().count() <= MAX_NICK_CHARS) {
        request.append(Element::new("nick", NICK).with_text(nick.text()));
    }
}
