//! Benchmarks of finding the end of a stanza in a stream, and of parsing a stanza into an element tree.

use std::hint::black_box;

use rookery_xml::{Element, FrameScanner, ScannedFrame, StreamNamespaces, XmlLimits};

const HEADER: &str = "<stream:stream to='example.com' version='1.0' xmlns='jabber:client' \
    xmlns:stream='http://etherx.jabber.org/streams'>";

pub(crate) fn scan(stanza: &'static str) -> Box<dyn FnMut()> {
    let mut scanner = FrameScanner::new(&XmlLimits::default());
    let header = scanner.scan(HEADER.as_bytes()).unwrap();
    assert!(matches!(header, Some(ScannedFrame::Header { .. })));
    Box::new(move || {
        let frame = scanner.scan(black_box(stanza.as_bytes())).unwrap();
        assert_eq!(frame, Some(ScannedFrame::Stanza { len: stanza.len() }));
    })
}

pub(crate) fn tree(stanza: &'static str) -> Box<dyn FnMut()> {
    let namespaces = StreamNamespaces::with_default("jabber:client");
    let limits = XmlLimits::default();
    Box::new(move || {
        let element = Element::parse(black_box(stanza.as_bytes()), &namespaces, &limits);
        black_box(element.unwrap());
    })
}
