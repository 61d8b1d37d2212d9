//! Reference parser for differential tests: rxml, which is independent of ours and strict by construction.

use std::collections::BTreeMap;

use rxml::parser::{Options, WithOptions as _};
use rxml::parser::{RawEvent, RawQName};
use rxml::{Event, Parse as _, Parser, RawParser};

/// A piece of a document's content, independent of how it is serialised.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum XmlToken {
    /// Namespace and name of an element, and its attributes.
    Start(String, String, BTreeMap<(String, String), String>),
    /// Adjacent character data, merged.
    Text(String),
    /// The end of an element.
    End,
}

/// Parses an element in the context of a `jabber:client` stream. Returns `None` if rxml rejects it.
pub(crate) fn read(element: &[u8]) -> Option<Vec<XmlToken>> {
    const STREAM: &[u8] = b"<stream:stream xmlns='jabber:client' \
        xmlns:stream='http://etherx.jabber.org/streams' xmlns:p='urn:p'>";
    let document = [STREAM, element, b"</stream:stream>"].concat();
    let mut tokens = Vec::new();
    Parser::with_options(options())
        .parse_all(&mut document.as_slice(), true, |event| {
            push_event(event, &mut tokens);
        })
        .ok()?;
    Some(tokens)
}

fn options() -> Options {
    Options {
        max_token_length: 1 << 20,
        ..Options::default()
    }
}

fn push_event(event: Event, tokens: &mut Vec<XmlToken>) {
    match event {
        Event::XmlDeclaration(..) => {}
        Event::StartElement(_, (namespace, name), attributes) => {
            let attributes = attributes
                .iter()
                .map(|((space, name), value)| {
                    ((space.to_string(), name.to_string()), value.clone())
                })
                .collect();
            tokens.push(XmlToken::Start(
                namespace.to_string(),
                name.to_string(),
                attributes,
            ));
        }
        Event::EndElement(_) => tokens.push(XmlToken::End),
        Event::Text(_, text) => push_text(text, tokens),
    }
}

fn push_text(text: String, tokens: &mut Vec<XmlToken>) {
    match tokens.last_mut() {
        _ if text.is_empty() => {}
        Some(XmlToken::Text(before)) => before.push_str(&text),
        _ => tokens.push(XmlToken::Text(text)),
    }
}

/// Parses an element into its canonical form, which keeps prefixes and namespace declarations as written.
/// Returns `None` if rxml rejects it.
pub(crate) fn canonical(mut element: &[u8]) -> Option<Vec<XmlToken>> {
    let name = |(prefix, name): RawQName| {
        (
            prefix.map_or_else(String::new, |it| it.to_string()),
            name.to_string(),
        )
    };
    let mut tokens = Vec::new();
    RawParser::with_options(options())
        .parse_all(&mut element, true, |event| match event {
            RawEvent::ElementHeadOpen(_, opened) => {
                let (prefix, name) = name(opened);
                tokens.push(XmlToken::Start(prefix, name, BTreeMap::new()));
            }
            RawEvent::Attribute(_, key, value) => {
                let key = name(key);
                if let Some(XmlToken::Start(.., attributes)) = tokens.last_mut()
                    && key != ("xmlns".to_owned(), "xml".to_owned())
                {
                    attributes.insert(key, value);
                }
            }
            RawEvent::ElementFoot(_) => tokens.push(XmlToken::End),
            RawEvent::Text(_, text) => push_text(text, &mut tokens),
            RawEvent::XmlDeclaration(..) | RawEvent::ElementHeadClose(_) => {}
        })
        .ok()?;
    Some(tokens)
}

/// Whether rxml 0.14 rejects or misreads this valid XML.
///
/// It mishandles carriage returns in attribute values without a following line feed, and those after a bracket in
/// CDATA sections (XML 1.0 §2.11, §3.3.3).
pub(crate) fn is_wrong_about(element: &str) -> bool {
    let mut returns = element.split('\r').skip(1);
    returns.any(|after| !after.starts_with('\n') || element.contains("<![CDATA["))
}
