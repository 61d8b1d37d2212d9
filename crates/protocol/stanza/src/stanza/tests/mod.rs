//! Tests of stanzas.

mod exact;
mod parse;
mod payload;
mod reply;

use super::*;
use crate::ns;
use rookery_xml::{StreamNamespaces, XmlLimits};

/// The namespaces of an ordinary stream header (RFC 6120 §4.8).
fn ordinary() -> StreamNamespaces {
    StreamNamespaces::with_default(ns::CLIENT).and_prefix("stream", ns::STREAM)
}

/// Parses a stanza on an ordinary client stream.
fn stanza(xml: &str) -> Stanza {
    stanza_under(xml, &ordinary())
}

/// Parses a stanza on a stream whose header declares `namespaces`.
fn stanza_under(xml: &str, namespaces: &StreamNamespaces) -> Stanza {
    let frame = Bytes::copy_from_slice(xml.as_bytes());
    Stanza::parse(frame, namespaces, &XmlLimits::default()).unwrap()
}

/// The parse error for this input on an ordinary stream.
fn refused(xml: &str) -> StanzaParseError {
    let frame = Bytes::copy_from_slice(xml.as_bytes());
    Stanza::parse(frame, &ordinary(), &XmlLimits::default()).unwrap_err()
}

/// Serialises a stanza.
fn written(stanza: &Stanza) -> String {
    let mut out = Vec::new();
    stanza.write(&mut out);
    String::from_utf8(out).unwrap()
}

fn jid(text: &str) -> Jid {
    Jid::parse(text).unwrap()
}
