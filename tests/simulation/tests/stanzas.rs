//! The stanzas that simulated users send to services.

use rookery_stanza::{BareJid, IqType, Jid, MessageType, PresenceType, Stanza, ns};
use rookery_xml::Element;

use crate::node::PUBSUB;

const MUC: &str = "http://jabber.org/protocol/muc";

/// Joins a room without asking for its history.
pub(crate) fn join(room: &BareJid, user: &Jid) -> Stanza {
    let nick = user.as_str().replace(['@', '/'], " ");
    let history = Element::new("history", MUC).with_attribute("maxstanzas", "0");
    let presence = Stanza::presence(PresenceType::Available);
    let presence = presence.with_to(room.with_resource(&nick).unwrap());
    presence.with_payload(Element::new("x", MUC).with_child(history))
}

pub(crate) fn message(kind: MessageType, id: String, to: Jid) -> Stanza {
    let body = Element::new("body", ns::CLIENT).with_text("what light");
    let message = Stanza::message(kind).with_id(id);
    message.with_to(to).with_payload(body)
}

fn pubsub(kind: IqType, id: String, request: &str) -> Stanza {
    let xml = format!("<pubsub xmlns='http://jabber.org/protocol/pubsub'>{request}</pubsub>");
    let iq = Stanza::iq(kind, id).with_to(Jid::parse(PUBSUB).unwrap());
    iq.with_payload(Element::parse_str(&xml).unwrap())
}

/// Builds the request that creates a pubsub node with an open publish model.
pub(crate) fn create_node() -> Stanza {
    let fields = [
        ("FORM_TYPE", "http://jabber.org/protocol/pubsub#node_config"),
        ("pubsub#publish_model", "open"),
        ("pubsub#max_items", "max"),
        ("pubsub#send_last_published_item", "never"),
    ];
    let fields =
        fields.map(|(var, value)| format!("<field var='{var}'><value>{value}</value></field>"));
    let form = format!(
        "<x xmlns='jabber:x:data' type='submit'>{}</x>",
        fields.concat()
    );
    let request = format!("<create node='news'/><configure>{form}</configure>");
    pubsub(IqType::Set, "create".to_owned(), &request)
}

pub(crate) fn subscribe(user: &Jid) -> Stanza {
    let request = format!("<subscribe node='news' jid='{user}'/>");
    pubsub(IqType::Set, "subscribe".to_owned(), &request)
}

pub(crate) fn publish(number: u64) -> Stanza {
    let item = format!("<item id='item{number}'><entry xmlns='urn:example'/></item>");
    let request = format!("<publish node='news'>{item}</publish>");
    pubsub(IqType::Set, format!("publish{number}"), &request)
}

pub(crate) fn list_items() -> Stanza {
    pubsub(IqType::Get, "list".to_owned(), "<items node='news'/>")
}
