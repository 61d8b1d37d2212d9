//! The requests that the server answers itself, which a backend therefore cannot take over.

/// Each also stands for its forms with `#` and a suffix.
const NAMESPACES: [&str; 41] = [
    "http://jabber.org/protocol/commands",
    "http://jabber.org/protocol/disco",
    "http://jabber.org/protocol/muc",
    "http://jabber.org/protocol/offline",
    "http://jabber.org/protocol/pubsub",
    "jabber:client",
    "jabber:iq:last",
    "jabber:iq:privacy",
    "jabber:iq:private",
    "jabber:iq:register",
    "jabber:iq:roster",
    "jabber:iq:search",
    "jabber:iq:version",
    "jabber:x:data",
    "urn:ietf:params:xml:ns:vcard-4.0",
    "urn:ietf:params:xml:ns:xmpp-bind",
    "urn:ietf:params:xml:ns:xmpp-session",
    "urn:xmpp:blocking",
    "urn:xmpp:cam:0",
    "urn:xmpp:carbons:2",
    "urn:xmpp:extdisco:1",
    "urn:xmpp:extdisco:2",
    "urn:xmpp:fasten:0",
    "urn:xmpp:fulltext:0",
    "urn:xmpp:hats:0",
    "urn:xmpp:http:upload",
    "urn:xmpp:http:upload:0",
    "urn:xmpp:mam:1",
    "urn:xmpp:mam:2",
    "urn:xmpp:message-moderate:0",
    "urn:xmpp:message-moderate:1",
    "urn:xmpp:message-retract:1",
    "urn:xmpp:mucsub:0",
    "urn:xmpp:occupant-id:0",
    "urn:xmpp:pie:0",
    "urn:xmpp:ping",
    "urn:xmpp:privilege:2",
    "urn:xmpp:push:0",
    "urn:xmpp:sid:0",
    "urn:xmpp:time",
    "vcard-temp",
];

/// The beginnings of the nodes of the server's own ad-hoc commands.
const COMMANDS: [&str; 3] = [
    "http://jabber.org/protocol/admin#",
    "urn:xmpp:hats:",
    "urn:xmpp:invite#",
];

const OWN: &str = "urn:rookery:";

/// Whether the server itself answers the IQ requests in a namespace.
pub fn is_served_namespace(namespace: &str) -> bool {
    let base = namespace.split('#').next().unwrap_or_default();
    NAMESPACES.contains(&base) || namespace.starts_with(OWN)
}

/// Whether the node belongs to the server's own ad-hoc commands.
pub fn is_served_command(node: &str) -> bool {
    node == "ping" || node.starts_with(OWN) || COMMANDS.iter().any(|it| node.starts_with(it))
}
