//! Parses XML into an element tree.

use std::borrow::Cow;

use crate::element::{Element, ElementAttribute};
use crate::error::XmlError;
use crate::escape::line_ends;
use crate::limits::XmlLimits;
use crate::mend::repair_names;
use crate::namespaces::StreamNamespaces;
use crate::reader::{StrictXmlReader, XmlReaderToken};
use crate::tag::XmlStartTag;

impl Element {
    /// Parses exactly one element.
    ///
    /// If `max_name_bytes` is `usize::MAX`, the input is taken to be stored XML. An earlier server version may have
    /// accepted names that are now illegal; those are replaced with [`repair_names`].
    ///
    /// # Errors
    /// As [`read_outline`](crate::read_outline).
    pub fn parse(
        bytes: &[u8],
        namespaces: &StreamNamespaces,
        limits: &XmlLimits,
    ) -> Result<Self, XmlError> {
        let read = |bytes: &[u8]| build(StrictXmlReader::new(bytes, namespaces, limits)?);
        match read(bytes) {
            Err(error) if limits.max_name_bytes == usize::MAX => {
                read(&repair_names(bytes).ok_or(error)?)
            }
            read => read,
        }
    }

    /// Parses exactly one standalone element, with no outer namespaces and the default limits.
    ///
    /// # Errors
    /// As [`read_outline`](crate::read_outline).
    pub fn parse_str(text: &str) -> Result<Self, XmlError> {
        Self::parse(
            text.as_bytes(),
            &StreamNamespaces::default(),
            &XmlLimits::default(),
        )
    }
}

/// Builds the element that the reader finds, without recursion.
fn build(mut reader: StrictXmlReader<'_>) -> Result<Element, XmlError> {
    let mut open: Vec<Element> = Vec::new();
    let mut complete = None;
    let mut tag = XmlStartTag::default();
    loop {
        match (reader.advance(&mut tag)?, open.last_mut()) {
            (XmlReaderToken::Start, _) => open.push(element(&mut tag)),
            (XmlReaderToken::End, _) => {
                let ended = open.pop();
                match open.last_mut() {
                    Some(parent) => ended.into_iter().for_each(|child| parent.push(child)),
                    None => complete = ended,
                }
            }
            (XmlReaderToken::Text(raw), Some(parent)) => parent.push_legal_text(line_ends(raw)),
            (XmlReaderToken::Character(c), Some(parent)) => {
                parent.push_legal_text(Cow::Borrowed(c.encode_utf8(&mut [0; 4])));
            }
            // Cannot happen: the reader rejects text outside the top-level element.
            (XmlReaderToken::Text(_) | XmlReaderToken::Character(_), None) => {}
            (XmlReaderToken::Eof, _) => {
                return complete.ok_or(XmlError::NotWellFormed("no element"));
            }
        }
    }
}

/// Creates an empty element from a start tag. The reader has already validated the tag's names.
fn element(tag: &mut XmlStartTag<'_>) -> Element {
    let mut element = Element::from_checked(
        owned(Cow::Borrowed(tag.name)),
        owned(std::mem::take(&mut tag.namespace)),
    );
    element.attributes = tag
        .attributes
        .drain(..)
        .map(|attribute| ElementAttribute {
            name: owned(Cow::Borrowed(attribute.name)),
            namespace: owned(attribute.namespace),
            value: owned(attribute.value),
        })
        .collect();
    element
}

/// Converts to an owned string, without allocating for an empty one.
fn owned(text: Cow<'_, str>) -> Cow<'static, str> {
    if text.is_empty() {
        Cow::Borrowed("")
    } else {
        Cow::Owned(text.into_owned())
    }
}
