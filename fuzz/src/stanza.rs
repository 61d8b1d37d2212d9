//! XML and stanzas: accepted input keeps its meaning when serialised, for our parsers and for the reference parser.
//!
//! The output has the form that most servers write, and a rejected stanza gets a valid error reply.

use bytes::Bytes;
use rookery_stanza::stanza::StanzaParseError;
use rookery_stanza::{Condition, Stanza, StanzaError, ns};
use rookery_xml::{
    Element, FrameScanner, ScannedFrame, StreamNamespaces, XmlLimits, read_outline,
    write_normalised,
};

use crate::reference;

/// The header of the stream that contains the input.
const HEADER: &[u8] = b"<stream:stream xmlns='jabber:client' \
    xmlns:stream='http://etherx.jabber.org/streams' xmlns:p='urn:p'>";

const NO_LIMITS: XmlLimits = XmlLimits {
    max_stanza_bytes: usize::MAX,
    max_depth: usize::MAX,
    max_attributes: usize::MAX,
    max_namespaces: usize::MAX,
    max_name_bytes: usize::MAX,
};

/// Parses the fuzzer's input as a first-level stream element, and checks that serialising it keeps its meaning.
pub fn check(bytes: &[u8]) {
    check_stored(bytes);
    let namespaces = StreamNamespaces::with_default(ns::CLIENT)
        .and_prefix("stream", ns::STREAM)
        .and_prefix("p", "urn:p");
    let limits = XmlLimits::default();
    let tree = Element::parse(bytes, &namespaces, &limits);
    let top = read_outline(bytes, &namespaces, &limits);
    assert_eq!(
        top.err(),
        tree.as_ref().err().copied(),
        "the two readers disagree"
    );
    let parsed = Stanza::parse(Bytes::copy_from_slice(bytes), &namespaces, &limits);
    let Ok(tree) = tree else {
        assert!(
            matches!(parsed, Err(StanzaParseError::Xml(_))),
            "a stanza of bad XML"
        );
        return;
    };
    check_frame(bytes);
    check_tree(bytes, &tree);
    check_normalised(bytes, &namespaces);
    match parsed {
        Ok(stanza) => check_stanza(&tree, &stanza),
        Err(StanzaParseError::Stanza(fault)) => check_reply(fault.reply()),
        Err(error) => assert!(!matches!(error, StanzaParseError::Xml(_)), "{error}"),
    }
}

/// Checks that any stored bytes that parse as a stanza can be forwarded.
fn check_stored(bytes: &[u8]) {
    if let Ok(stanza) = Stanza::parse_trusted(Bytes::copy_from_slice(bytes)) {
        let client = StreamNamespaces::with_default(ns::CLIENT);
        let written = bytes_of(&stanza);
        let top = read_outline(&written, &client, &NO_LIMITS);
        assert!(top.is_ok_and(|top| !top.is_unusual), "unfit to forward");
    }
}

/// Checks that the scanner frames an element that the parsers accept, with the right length.
fn check_frame(bytes: &[u8]) {
    let mut stream = [HEADER, bytes, b"<z/>"].concat();
    let mut scanner = FrameScanner::new(&XmlLimits::default());
    let len = HEADER.len();
    assert_eq!(
        scanner.scan(&stream),
        Ok(Some(ScannedFrame::Header { len }))
    );
    stream.drain(..len);
    let len = bytes.len();
    let found = scanner.scan(&stream);
    // An element named like the stream's root is reported as a second stream header, without its end tag.
    if !matches!(found, Ok(Some(ScannedFrame::Header { .. }))) {
        assert_eq!(found, Ok(Some(ScannedFrame::Stanza { len })));
    }
}

/// Checks that an element keeps its meaning when serialised, for both parsers.
fn check_tree(bytes: &[u8], tree: &Element) {
    let written = tree.to_bytes(ns::CLIENT);
    let again = read_again(&written);
    assert_eq!(again.as_ref(), Some(tree), "changed in a round trip");
    if reference::is_wrong_about(&String::from_utf8_lossy(bytes)) {
        return;
    }
    let theirs = reference::read(bytes);
    assert!(theirs.is_some(), "rxml refuses what we accept");
    assert_eq!(
        theirs,
        reference::read(&written),
        "rxml reads the output differently"
    );
}

/// Checks that normalising an element keeps its canonical form and is idempotent.
fn check_normalised(bytes: &[u8], namespaces: &StreamNamespaces) {
    let again = |bytes: &[u8]| write_normalised(bytes, namespaces, &NO_LIMITS).unwrap_or_default();
    let written = again(bytes);
    assert_eq!(again(&written), written);
    let top = read_outline(&written, namespaces, &NO_LIMITS);
    assert!(top.is_ok_and(|top| !top.is_unusual), "still unusual");
    if !reference::is_wrong_about(&String::from_utf8_lossy(bytes)) {
        let theirs = reference::canonical(bytes);
        assert!(theirs.is_some(), "rxml refuses what we accept");
        assert_eq!(theirs, reference::canonical(&written), "meaning changed");
    }
}

/// Checks that a forwarded stanza equals the received one.
fn check_stanza(tree: &Element, stanza: &Stanza) {
    let written = bytes_of(stanza);
    let again = Stanza::parse_trusted(written.clone());
    assert!(again.is_ok(), "our own output does not parse");
    let Ok(again) = again else { return };
    assert_eq!(again.kind, stanza.kind);
    assert_eq!(again.from, stanza.from);
    assert_eq!(again.to, stanza.to);
    assert_eq!(again.id, stanza.id);
    assert_eq!(again.lang, stanza.lang);
    assert_eq!(again.payload(), stanza.payload());
    assert_eq!(bytes_of(&again), written);
    let client = StreamNamespaces::with_default(ns::CLIENT);
    let top = read_outline(&written, &client, &NO_LIMITS);
    assert!(top.is_ok_and(|top| !top.is_unusual), "not normalised");
    let read = read_again(&written);
    assert!(
        read.as_ref()
            .is_some_and(|read| read.children().eq(tree.children())
                && read.text() == tree.text()
                && other_attributes(read) == other_attributes(tree)),
        "the payload changed: {read:?}"
    );
    if !reference::is_wrong_about(&String::from_utf8_lossy(&written)) {
        assert!(
            reference::read(&written).is_some(),
            "rxml refuses what we write"
        );
    }
    for name in stanza.names() {
        let child = stanza.child(name.name(), name.namespace());
        assert!(
            matches!(child, Ok(Some(_))),
            "a listed child cannot be found"
        );
    }
    check_reply(stanza.error_reply(&StanzaError::new(Condition::ServiceUnavailable)));
}

/// The attributes that routing does not rewrite.
fn other_attributes(element: &Element) -> Vec<(&str, &str, &str)> {
    let routed = |name: &str, namespace: &str| {
        (namespace.is_empty() && ["to", "from", "id", "type"].contains(&name))
            || (namespace == ns::XML && name == "lang")
    };
    let mut other_attributes: Vec<_> = element
        .attributes()
        .filter(|(name, namespace, _)| !routed(name, namespace))
        .collect();
    other_attributes.sort_unstable();
    other_attributes
}

/// Checks that an error reply can be parsed.
fn check_reply(reply: Option<Stanza>) {
    if let Some(reply) = reply {
        assert!(reply.is_error());
        assert!(
            Stanza::parse_trusted(bytes_of(&reply)).is_ok(),
            "the error reply does not parse"
        );
    }
}

fn bytes_of(stanza: &Stanza) -> Bytes {
    let mut out = Vec::new();
    stanza.write(&mut out);
    out.into()
}

/// Parses our output with only the default namespace inherited. No limits apply, because the output may be larger
/// and have more declarations than a client may send.
fn read_again(written: &[u8]) -> Option<Element> {
    Element::parse(
        written,
        &StreamNamespaces::with_default(ns::CLIENT),
        &NO_LIMITS,
    )
    .ok()
}
