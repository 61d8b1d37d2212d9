//! Tests of the mapping rules, by the section that states them.

mod addresses;
mod messages;
mod presence;
mod properties;
mod secured;

use rookery_stanza::{Jid, Stanza};

fn jid(text: &str) -> Jid {
    Jid::parse(text).unwrap()
}

fn stanza(xml: &str) -> Stanza {
    Stanza::parse_trusted(xml.as_bytes().to_vec().into()).unwrap()
}

/// The children of a stanza, as XML.
fn payload(stanza: &Stanza) -> &str {
    str::from_utf8(stanza.payload()).unwrap()
}
