//! Tests of normalising unusual syntax. quick-xml checks that the content is unchanged.

use std::collections::BTreeMap;

use proptest::prelude::*;
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion, escape};
use rookery_xml::{StreamNamespaces, XmlLimits, read_outline, write_normalised};

use crate::documents;

/// The parts of a document's canonical form (Canonical XML 1.0 §2.3), including prefixes and declarations.
#[derive(Debug, PartialEq, Eq)]
enum CanonicalNode {
    Start(String, BTreeMap<String, String>),
    Text(String),
    End,
}

fn canonical(document: &str) -> Vec<CanonicalNode> {
    let mut reader = Reader::from_str(document);
    let mut items = Vec::new();
    loop {
        match reader.read_event().unwrap() {
            Event::Start(tag) => items.push(start(&tag)),
            Event::Empty(tag) => items.extend([start(&tag), CanonicalNode::End]),
            Event::End(_) => items.push(CanonicalNode::End),
            Event::Text(text) => add(&text.xml10_content(), &mut items),
            Event::CData(text) => add(&text.xml10_content(), &mut items),
            Event::GeneralRef(name) => {
                let character = name.resolve_char_ref().unwrap().map(String::from);
                let entity = || escape::resolve_predefined_entity(&name).unwrap().to_owned();
                add(&character.unwrap_or_else(entity), &mut items);
            }
            Event::Eof => return items,
            other => panic!("{other:?}"),
        }
    }
}

fn start(tag: &BytesStart<'_>) -> CanonicalNode {
    let attributes = tag.attributes().map(|attribute| {
        let attribute = attribute.unwrap();
        let value = attribute.normalized_value(XmlVersion::Implicit1_0).unwrap();
        (attribute.key.0.to_owned(), value.into_owned())
    });
    // Drop `xmlns:xml`: the prefix `xml` is always bound, so canonical XML omits its declaration.
    let attributes = attributes.filter(|(name, _)| name != "xmlns:xml");
    CanonicalNode::Start(tag.name().0.to_owned(), attributes.collect())
}

/// Adds text, merging it with adjacent text.
fn add(text: &str, items: &mut Vec<CanonicalNode>) {
    match items.last_mut() {
        _ if text.is_empty() => {}
        Some(CanonicalNode::Text(before)) => before.push_str(text),
        _ => items.push(CanonicalNode::Text(text.to_owned())),
    }
}

/// The normalised document, if it is valid.
fn normalise(document: &str) -> Option<String> {
    let written = write_normalised(
        document.as_bytes(),
        &StreamNamespaces::default(),
        &XmlLimits::default(),
    );
    written.ok().map(|it| String::from_utf8(it).unwrap())
}

fn is_unusual(document: &str) -> bool {
    let namespaces = StreamNamespaces::default();
    read_outline(document.as_bytes(), &namespaces, &XmlLimits::default())
        .unwrap()
        .is_unusual
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn normalisation_preserves_content_and_is_idempotent(document in documents::document()) {
        if let Some(written) = normalise(&document) {
            prop_assert_eq!(canonical(&written), canonical(&document));
            prop_assert!(!is_unusual(&written), "{}", written);
            prop_assert_eq!(normalise(&written), Some(written));
        }
    }
}

#[test]
fn unusual_syntax_is_normalised() {
    for (rare, plain) in [
        ("<a><![CDATA[<b> & ]]></a>", "<a>&lt;b&gt; &amp; </a>"),
        ("<a>]]<![CDATA[>]]></a>", "<a>]]&gt;</a>"),
        ("<a><![CDATA[]]></a>", "<a/>"),
        ("<a>Gr&#252;&#xDF;e</a>", "<a>Grüße</a>"),
        ("<a>&#9;&#10;&#x3C;&#x0D;</a>", "<a>\t\n&lt;&#13;</a>"),
        ("<a>1\r\n2\r3</a>", "<a>1\n2\n3</a>"),
        ("<a\n  b='1'\n  c=\"2\"\n/>", "<a b='1' c='2'/>"),
        ("<a\tb='1'/>", "<a b='1'/>"),
        ("<a  b='1'/>", "<a b='1'/>"),
        ("<a b ='1'/>", "<a b='1'/>"),
        ("<a b= '1'/>", "<a b='1'/>"),
        ("<a />", "<a/>"),
        ("<a ></a>", "<a/>"),
        ("<a b='1' >c</a>", "<a b='1'>c</a>"),
        ("<a>b</a >", "<a>b</a>"),
        ("<a>b</a\n>", "<a>b</a>"),
        ("<a b='1\t2\r\n3'/>", "<a b='1 2 3'/>"),
        ("<a b='&#65;&#xA;&#x9;&#xD;'/>", "<a b='A&#10;&#9;&#13;'/>"),
        (
            "<a xmlns:xml='http://www.w3.org/XML/1998/namespace' xml:lang='en'/>",
            "<a xml:lang='en'/>",
        ),
        (
            "<p:a xmlns:p='urn:p' ><p:b p:c=\"'\" xmlns='urn:&#97;'/></p:a>",
            "<p:a xmlns:p='urn:p'><p:b xmlns='urn:a' p:c='&apos;'/></p:a>",
        ),
    ] {
        assert!(is_unusual(rare), "{rare:?}");
        assert_eq!(normalise(rare).as_deref(), Some(plain), "{rare:?}");
        assert!(!is_unusual(plain), "{plain:?}");
    }
}

#[test]
fn common_syntax_is_not_flagged_as_unusual() {
    for usual in [
        "<a/>",
        "<a></a>",
        "<a b='1' c=\"2\" d='&lt;&gt;&amp;&apos;&quot;'/>",
        "<a b='&#9;&#10;&#13;'/>",
        "<a>it's &quot;1 > 0&quot; &amp;&lt;&gt;&apos;&#13;</a>",
        "<a>\n\t<b/>\n</a>",
        "<p:a xmlns:p='urn:p' xmlns:q='urn:p'><q:b xmlns=''/></p:a>",
        "<a>\u{7F}\u{85}\u{2028}\u{FDD0}\u{1FFFE}</a>",
    ] {
        assert!(!is_unusual(usual), "{usual:?}");
    }
}
