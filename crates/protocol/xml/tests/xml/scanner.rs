//! Tests of frame boundaries, however the input is split.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use rookery_xml::{Element, FrameScanner, ScannedFrame, StreamNamespaces, XmlError, XmlLimits};

use crate::documents;

const HEADER: &str = "<?xml version='1.0'?> <stream:stream xmlns='jabber:client' \
     xmlns:stream='http://etherx.jabber.org/streams' note='a>b/'>";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FrameKind {
    Header,
    Stanza,
    Whitespace,
    End,
}

/// Returns all frames of a stream, and the error that ended it. Merges adjacent white space frames,
/// because the scanner may split white space anywhere.
fn frames<'a, P: IntoIterator<Item = &'a [u8]>>(
    pieces: P,
    limits: &XmlLimits,
) -> (Vec<(FrameKind, String)>, Option<XmlError>) {
    let mut scanner = FrameScanner::new(limits);
    let mut buffer = Vec::new();
    let mut found: Vec<(FrameKind, String)> = Vec::new();
    for piece in pieces {
        buffer.extend_from_slice(piece);
        loop {
            let (kind, len) = match scanner.scan(&buffer) {
                Ok(None) => break,
                Ok(Some(ScannedFrame::Header { len })) => (FrameKind::Header, len),
                Ok(Some(ScannedFrame::Stanza { len })) => (FrameKind::Stanza, len),
                Ok(Some(ScannedFrame::Whitespace { len })) => (FrameKind::Whitespace, len),
                Ok(Some(ScannedFrame::End { len })) => (FrameKind::End, len),
                Err(error) => return (found, Some(error)),
            };
            let text: String = String::from_utf8_lossy(&buffer[..len]).into_owned();
            buffer.drain(..len);
            match found.last_mut() {
                Some((FrameKind::Whitespace, before)) if kind == FrameKind::Whitespace => {
                    before.push_str(&text);
                }
                _ => found.push((kind, text)),
            }
        }
    }
    (found, None)
}

fn scan(text: &str) -> (Vec<(FrameKind, String)>, Option<XmlError>) {
    frames([text.as_bytes()], &XmlLimits::default())
}

/// The scanner's error for `text` after a stream header, if any.
fn scan_error(text: &str) -> Option<XmlError> {
    scan(&format!("{HEADER}{text}")).1
}

fn stream(parts: &[&[u8]]) -> Vec<u8> {
    [HEADER.as_bytes(), &parts.concat(), b"</stream:stream>"].concat()
}

proptest! {
    #[test]
    fn frames_do_not_depend_on_how_the_input_is_split(
        stanzas in vec(documents::mutated(), 1..4),
        cuts in vec(any::<Index>(), 0..12),
        max in prop_oneof![Just(1 << 20), 40..400_usize],
        max_depth in 1..6_usize,
    ) {
        let limits = XmlLimits { max_stanza_bytes: max, max_depth, ..XmlLimits::default() };
        let bytes = stream(&stanzas.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let whole = frames([bytes.as_slice()], &limits);
        prop_assert_eq!(&frames(bytes.chunks(1), &limits), &whole);
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len())).collect();
        cuts.sort_unstable();
        let ends = cuts.iter().copied().chain([bytes.len()]);
        let starts = [0].into_iter().chain(cuts.iter().copied());
        let pieces = starts.zip(ends).map(|(start, end)| &bytes[start..end]);
        prop_assert_eq!(&frames(pieces, &limits), &whole);
    }

    #[test]
    fn every_well_formed_stanza_is_framed_exactly(stanza in documents::mutated()) {
        let limits = XmlLimits::default();
        if Element::parse(&stanza, &StreamNamespaces::default(), &limits).is_ok() {
            let (found, error) = frames([stream(&[&stanza, b" ", &stanza]).as_slice()], &limits);
            let stanza = String::from_utf8(stanza).unwrap();
            prop_assert_eq!(error, None);
            prop_assert_eq!(found, [
                (FrameKind::Header, HEADER.to_owned()),
                (FrameKind::Stanza, stanza.clone()),
                (FrameKind::Whitespace, " ".to_owned()),
                (FrameKind::Stanza, stanza),
                (FrameKind::End, "</stream:stream>".to_owned()),
            ]);
        }
    }

    #[test]
    fn random_bytes_scan_the_same_whole_or_bytewise(bytes in vec(any::<u8>(), 0..200), after in any::<bool>()) {
        let limits = XmlLimits { max_stanza_bytes: 100, ..XmlLimits::default() };
        let header = if after { HEADER } else { "" };
        let limits = XmlLimits { max_stanza_bytes: HEADER.len().max(limits.max_stanza_bytes), ..limits };
        let bytes = [header.as_bytes(), &bytes].concat();
        prop_assert_eq!(frames(bytes.chunks(1), &limits), frames([bytes.as_slice()], &limits));
    }
}

#[test]
fn stream_splits_into_header_stanza_white_space_and_end_frames() {
    let text = format!(
        "\n{HEADER}\r\n<a b='>' c=\"/>'\"/><m><m></m>\n<![CDATA[</m>]]]>]]></m> </stream:stream >\n"
    );
    let (found, error) = scan(&text);
    assert_eq!(error, None);
    let found: Vec<_> = found
        .iter()
        .map(|(kind, text)| (*kind, text.as_str()))
        .collect();
    assert_eq!(
        found,
        [
            (FrameKind::Whitespace, "\n"),
            (FrameKind::Header, HEADER),
            (FrameKind::Whitespace, "\r\n"),
            (FrameKind::Stanza, "<a b='>' c=\"/>'\"/>"),
            (FrameKind::Stanza, "<m><m></m>\n<![CDATA[</m>]]]>]]></m>"),
            (FrameKind::Whitespace, " "),
            (FrameKind::End, "</stream:stream >"),
            (FrameKind::Whitespace, "\n"),
        ]
    );
}

#[test]
fn a_restarted_stream_begins_with_a_header_again_s4_3_3() {
    let mut scanner = FrameScanner::new(&XmlLimits::default());
    for _ in 0..2 {
        let header = scanner.scan(HEADER.as_bytes());
        assert_eq!(header, Ok(Some(ScannedFrame::Header { len: HEADER.len() })));
        assert_eq!(
            scanner.scan(b"<a/>"),
            Ok(Some(ScannedFrame::Stanza { len: 4 }))
        );
        assert_eq!(scanner.scan(b"<b"), Ok(None));
        scanner.restart();
    }
    // Without a restart, a second header is reported at once instead of being read as an unfinished stanza.
    assert_eq!(
        scanner.scan(b"<a>"),
        Ok(Some(ScannedFrame::Header { len: 3 }))
    );
    assert_eq!(
        scanner.scan(b"<a>"),
        Ok(Some(ScannedFrame::Header { len: 3 }))
    );
    assert_eq!(scanner.scan(b"<b>"), Ok(None));
}

#[test]
fn mismatched_end_tag_is_rejected_immediately_s4_9_3_13() {
    let mut scanner = FrameScanner::new(&XmlLimits::default());
    scanner.scan(HEADER.as_bytes()).unwrap();
    let refused = scanner.scan(b"<message><body>No closing tag!</message>");
    assert!(
        matches!(refused, Err(XmlError::NotWellFormed(_))),
        "{refused:?}"
    );
}

#[test]
fn restricted_xml_is_rejected_immediately_s11_1() {
    for restricted in [
        "<!--",
        "<!D",
        "<a><!--",
        "<a><!DOCTYPE",
        "<a><!ENTITY",
        "<?",
        "<?xml version='1.0'?>",
        "<a><?pi",
    ] {
        assert!(
            matches!(scan_error(restricted), Some(XmlError::Restricted(_))),
            "{restricted}"
        );
    }
    for restricted in [
        "<!DOCTYPE a>",
        "<!--",
        "<?pi",
        "<?xmlx",
        "<?xml-stylesheet?>",
        "<?xml version='1.0'?><?xml",
    ] {
        assert!(
            matches!(scan(restricted).1, Some(XmlError::Restricted(_))),
            "{restricted}"
        );
    }
}

#[test]
fn malformed_markup_declaration_is_not_well_formed_s11_3() {
    for ill_formed in [
        "<!>",
        "<!-x",
        "<a><!->",
        "<a><! DOCTYPE",
        "<!doctype",
        "<a><![cdata[",
        "<a><![INCLUDE[",
    ] {
        assert!(
            matches!(scan_error(ill_formed), Some(XmlError::NotWellFormed(_))),
            "{ill_formed}"
        );
    }
}

#[test]
fn self_closing_element_is_not_a_stream_header_s4_9_3_1() {
    assert_eq!(scan("<iq/>").1, Some(XmlError::EmptyStream));
}

#[test]
fn text_between_stanzas_is_refused_s11_7() {
    for text in ["x", "&amp;", " x", "<a/>x", "]", "\u{FEFF}", "<![CDATA["] {
        assert_eq!(
            scan_error(text),
            Some(XmlError::TextBetweenStanzas),
            "{text}"
        );
    }
}

#[test]
fn invalid_stream_start_is_rejected() {
    for text in [
        "GET / HTTP/1.1\r\n",
        "x",
        "</a>",
        "<1",
        "< ",
        "<![CDATA[",
        "<?xml version='1.0'>",
        "\u{FEFF}<a>",
    ] {
        assert!(
            matches!(scan(text).1, Some(XmlError::NotWellFormed(_))),
            "{text}: {:?}",
            scan(text)
        );
    }
}

#[test]
fn utf_16_is_detected_from_the_first_bytes_s11_6() {
    for bytes in [&b"\xFE\xFF"[..], b"\xFF\xFE", b"<\0", b"\0<"] {
        let (found, error) = frames([bytes], &XmlLimits::default());
        assert_eq!(
            (found, error),
            (Vec::new(), Some(XmlError::UnsupportedEncoding))
        );
    }
}

#[test]
fn the_end_tag_of_the_stream_must_match_and_ends_it() {
    assert_eq!(scan_error("</stream:stream>\n"), None);
    for text in ["</stream>", "</a>", "</>", "</stream:stream x>"] {
        let refused = scan_error(text);
        let expected =
            (text != "</stream:stream x>").then_some(XmlError::NotWellFormed("mismatched end tag"));
        assert_eq!(refused, expected, "{text}");
    }
    for text in ["x", "<a/>", "</stream:stream>"] {
        let refused = scan_error(&format!("</stream:stream>{text}"));
        assert!(
            matches!(refused, Some(XmlError::NotWellFormed(_))),
            "{text}"
        );
    }
}

#[test]
fn unfinished_frame_cannot_exceed_the_size_limit() {
    let limits = XmlLimits {
        max_stanza_bytes: 1000,
        ..XmlLimits::default()
    };
    let endless = "x".repeat(1000);
    for begin in [
        "<",
        "<a b='",
        "<a ",
        "<?xml ",
        "<?xml version='1.0'?><a b=\"",
    ] {
        let text = format!("{begin}{endless}");
        assert_eq!(
            frames(text.as_bytes().chunks(7), &limits).1,
            Some(XmlError::TooLarge),
            "{begin}"
        );
    }
    for begin in [
        "<",
        "<a b='",
        "<a ",
        "<a>",
        "<a><b/>",
        "<a><![CDATA[",
        "<a></",
    ] {
        let text = format!("{HEADER}{begin}{endless}");
        assert_eq!(
            frames(text.as_bytes().chunks(7), &limits).1,
            Some(XmlError::TooLarge),
            "{begin}"
        );
    }
    let of_size = |n: usize| format!("{HEADER}<a>{}</a>", "x".repeat(n - 7));
    assert_eq!(frames([of_size(1000).as_bytes()], &limits).1, None);
    assert_eq!(
        frames([of_size(1001).as_bytes()], &limits).1,
        Some(XmlError::TooLarge)
    );
}

#[test]
fn depth_limit_applies_before_the_stanza_is_complete() {
    let limits = XmlLimits {
        max_depth: 3,
        ..XmlLimits::default()
    };
    let error = |text: &str| frames([format!("{HEADER}{text}").as_bytes()], &limits).1;
    assert_eq!(error("<a><b><c/><c></c></b></a>"), None);
    assert_eq!(error("<a><b><c><d"), Some(XmlError::TooDeep));
    assert_eq!(scan_error(&"<a>".repeat(100)), Some(XmlError::TooDeep));
}

#[test]
fn limits_can_be_raised_mid_stream() {
    let small = XmlLimits {
        max_stanza_bytes: 10,
        ..XmlLimits::default()
    };
    let mut scanner = FrameScanner::new(&small);
    assert_eq!(
        scanner.scan(b"<a>"),
        Ok(Some(ScannedFrame::Header { len: 3 }))
    );
    scanner.set_limits(&XmlLimits::default());
    assert_eq!(
        scanner.scan(b"<a b='123456789'/>"),
        Ok(Some(ScannedFrame::Stanza { len: 18 }))
    );
}
