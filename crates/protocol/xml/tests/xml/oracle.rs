//! Compares our readers with rxml, an independent parser that is strict by construction.
//!
//! Both must accept the same documents and see the same content. All exceptions are deliberate. Ours:
//! - limits (depth, attributes, namespaces, names);
//! - names that only the fifth edition of XML 1.0 allows, and namespaces that are not URIs;
//! - white space, an XML declaration or a byte order mark around the element: a stanza has none.
//!
//! Bugs in rxml 0.14:
//! - it accepts a namespace declared twice on one element (XML 1.0 §3.1);
//! - it accepts declarations of the namespace that belongs to `xmlns` (Namespaces in XML 1.0 §3);
//! - it refuses or drops a literal carriage return in an attribute value unless a line feed follows
//!   (§2.11 normalises it to a line feed, and §3.3.3 to a space).

use std::collections::BTreeMap;

use proptest::prelude::*;
use rookery_xml::{Element, StreamNamespaces, XmlError, XmlLimits, read_outline};
use rxml::parser::{Options, WithOptions};
use rxml::{Event, Parse, Parser};

use crate::documents;

/// A parse event, independent of the syntax that produced it.
#[derive(Debug, PartialEq, Eq)]
enum XmlEvent {
    Start(String, String, BTreeMap<(String, String), String>),
    Text(String),
    End,
}

/// Reads a whole document with rxml; `None` if it is refused.
fn rxml_parse(mut document: &[u8]) -> Option<Vec<XmlEvent>> {
    let options = Options {
        max_token_length: 1 << 16,
        ..Options::default()
    };
    let mut events: Vec<XmlEvent> = Vec::new();
    let take = |event| match event {
        Event::XmlDeclaration(..) => {}
        Event::StartElement(_, (namespace, name), attributes) => {
            let attributes = attributes
                .iter()
                .map(|((namespace, name), value)| {
                    ((namespace.to_string(), name.to_string()), value.clone())
                })
                .collect();
            events.push(XmlEvent::Start(
                namespace.to_string(),
                name.to_string(),
                attributes,
            ));
        }
        Event::EndElement(_) => events.push(XmlEvent::End),
        Event::Text(_, text) => match events.last_mut() {
            _ if text.is_empty() => {}
            Some(XmlEvent::Text(before)) => before.push_str(&text),
            _ => events.push(XmlEvent::Text(text)),
        },
    };
    Parser::with_options(options)
        .parse_all(&mut document, true, take)
        .ok()?;
    Some(events)
}

/// Parses a document with `Element::parse`, and asserts that `read_outline` accepts or rejects it in the same way.
fn our_parse(document: &[u8]) -> Result<Element, XmlError> {
    let (namespaces, limits) = (StreamNamespaces::default(), XmlLimits::default());
    let tree = Element::parse(document, &namespaces, &limits);
    let top = read_outline(document, &namespaces, &limits);
    assert_eq!(
        top.err(),
        tree.as_ref().err().copied(),
        "the two readers disagree"
    );
    tree
}

/// Compares both parsers and describes any difference.
fn compare(document: &[u8]) -> Result<(), String> {
    let ours = our_parse(document);
    let theirs = rxml_parse(document);
    let shown = String::from_utf8_lossy(document);
    match (ours, theirs) {
        (Ok(_), _) if rxml_is_wrong_about(&shown) => Ok(()),
        (Ok(tree), Some(theirs)) => {
            let written = tree.to_bytes("");
            match rxml_parse(&written) {
                Some(again) if again == theirs => Ok(()),
                again => Err(format!(
                    "{shown:?} was understood as {again:?}, not {theirs:?}"
                )),
            }
        }
        (Ok(_), None) => Err(format!("we accept {shown:?}, rxml refuses it")),
        (Err(error), Some(_)) if !is_deliberate(document, error) => {
            Err(format!("we refuse {shown:?} as {error}, rxml accepts it"))
        }
        (Err(_), _) => Ok(()),
    }
}

/// Whether we reject this document on purpose: one of our exceptions, or a case that rxml wrongly accepts.
fn is_deliberate(document: &[u8], error: XmlError) -> bool {
    let stands_alone =
        document.starts_with(b"<") && document.ends_with(b">") && !document.starts_with(b"<?xml");
    match error {
        XmlError::TooDeep
        | XmlError::TooManyAttributes
        | XmlError::TooManyNamespaces
        | XmlError::NameTooLong
        | XmlError::TooLarge
        | XmlError::BadNamespace("the xmlns namespace is reserved" | "a namespace must be a URI") => {
            true
        }
        XmlError::NotWellFormed("illegal name") => !document.is_ascii(),
        XmlError::NotWellFormed("duplicate attribute") => {
            String::from_utf8_lossy(document).matches("xmlns").count() > 1
        }
        _ => !stands_alone,
    }
}

/// Whether rxml rejects or misreads this valid input.
fn rxml_is_wrong_about(document: &str) -> bool {
    let mut returns = document.split('\r').skip(1);
    returns.any(|after| !after.starts_with('\n'))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn parser_agrees_with_rxml_on_mutated_documents(document in documents::mutated()) {
        prop_assert_eq!(compare(&document), Ok(()));
    }

    #[test]
    fn rxml_accepts_our_serialised_output(element in documents::element()) {
        prop_assert!(rxml_parse(&element.to_bytes("")).is_some());
    }
}

#[test]
fn parser_agrees_with_rxml_on_edge_cases() {
    let wrong: Vec<String> = EDGE_CASES
        .iter()
        .filter_map(|document| compare(document.as_bytes()).err())
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Fixed edge cases that complement the generated documents.
const EDGE_CASES: &[&str] = &[
    "<a>\0</a>",
    "<a>\u{1}</a>",
    "<a b='\u{1}'/>",
    "<a>\u{FFFF}</a>",
    "<a>\u{FFFE}</a>",
    "<a>\u{7F}</a>",
    "<a>\u{FEFF}</a>",
    "<a>&#x1;</a>",
    "<a>&#0;</a>",
    "<a>&#xD800;</a>",
    "<a>&#x10FFFF;</a>",
    "<a>&#xFFFF;</a>",
    "<a>&#00065;</a>",
    "<a>]]></a>",
    "<a>]]&gt;</a>",
    "<a>]]]></a>",
    "<a>]&#93;></a>",
    "<a b=']]>'/>",
    "<a b='<'/>",
    "<a b='&lt;'/>",
    "<a b='>'/>",
    "<a b='\"' c=\"'\"/>",
    "<a a='1'b='2'/>",
    "<a a='1'\tb='2'/>",
    "<1a/>",
    "<a:b:c/>",
    "<:a/>",
    "<a:/>",
    "<a b:='1'/>",
    "<a.b/>",
    "<\u{B7}/>",
    "<a\u{B7}/>",
    "<\u{D7}/>",
    "<\u{F7}/>",
    "<\u{37E}/>",
    "<\u{2FF}/>",
    "<\u{3000}/>",
    "<\u{3001}/>",
    "<\u{10000}/>",
    "<\u{EFFFF}/>",
    "<\u{F0000}/>",
    "<a xmlns:p='u' xmlns:q='u' p:a='' q:a=''/>",
    "<a xmlns:p='u' p:a='' a=''/>",
    "<a xmlns='u' xmlns:p='u' p:a='' a=''/>",
    "<a xmlns:p=''/>",
    "<a xmlns=''/>",
    "<a xmlns='u' xmlns='u'/>",
    "<a xmlns:xml='http://www.w3.org/XML/1998/namespace'/>",
    "<a xmlns:xml='u'/>",
    "<a xmlns:xmlns='u'/>",
    "<a xmlns:p='http://www.w3.org/2000/xmlns/'/>",
    "<a xmlns='http://www.w3.org/2000/xmlns/'/>",
    "<a xmlns:p='http://www.w3.org/XML/1998/namespace'/>",
    "<a xmlns='http://www.w3.org/XML/1998/namespace'/>",
    "<xml:a/>",
    "<xmlns:a/>",
    "<xmlns/>",
    "<a xml:lang='en'/>",
    "<a xml:lang='en' lang='de'/>",
    "<p:a/>",
    "<a p:b=''/>",
    "<a",
    "<a>",
    "<a><b>",
    "<a></b>",
    "<a></a></a>",
    "<a/><b/>",
    "<a/>x",
    "x<a/>",
    "",
    "<a></a >",
    "<a></ a>",
    "<a></a x>",
    "<a ></a>",
    "< a/>",
    "<a / >",
    "<a b/>",
    "<a b=1/>",
    "<a b = '1' />",
    "<a b='1'",
    "<a b='1/>",
    "<a>&</a>",
    "<a>&amp</a>",
    "<a>& amp;</a>",
    "<a>&nbsp;</a>",
    "<a>&AMP;</a>",
    "<a b='&nbsp;'/>",
    "<a b='&amp;lt;'/>",
    "<a><!-- --></a>",
    "<a><?x?></a>",
    "<!DOCTYPE a><a/>",
    "<a><![CDATA[x]]></a>",
    "<a><![CDATA[]]></a>",
    "<a><![CDATA[]]]]></a>",
    "<a><![CDATA[]]]></a>",
    "<a><![cdata[x]]></a>",
    "<a><![CDATA[x]]</a>",
    "<![CDATA[x]]>",
    "<a b='x\r\ny\tz\n'/>",
    "<a b='&#13;&#10;'/>",
    "<a>x\r\ny\rz\n</a>",
    "<a>\r<![CDATA[\n]]></a>",
    "<a><![CDATA[\r\n]]>\r</a>",
    "<a>\r&#10;</a>",
    "<a>&#13;\n</a>",
    "<a b='\r&#10;'/>",
    "<a xmlns:p='a&amp;b'><p:c/></a>",
    "<a xmlns:p='a b'><p:c/></a>",
    "<a xmlns:p=' u'/>",
];

#[test]
fn bytes_that_are_not_utf_8_are_refused_by_both() {
    for bytes in [
        &b"<a>\xFF</a>"[..],
        b"<a>\xC3</a>",
        b"<a>\xED\xA0\x80</a>",
        b"<a>\xF8\x88\x80\x80\x80</a>",
    ] {
        assert_eq!(our_parse(bytes), Err(XmlError::NotUtf8));
        assert_eq!(rxml_parse(bytes), None);
    }
}
