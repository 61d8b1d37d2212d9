//! Parses and writes the XML in records.

use rookery_xml::{Element, StreamNamespaces, XmlError, XmlLimits};

/// A reader reports a larger row, term or element as damaged.
pub const MAX_RECORD_BYTES: usize = 16 << 20;
/// The deepest nesting of a term or element.
pub const MAX_DEPTH: usize = 128;

/// The parser limits for stored XML.
pub const XML_LIMITS: XmlLimits = XmlLimits {
    max_stanza_bytes: MAX_RECORD_BYTES,
    max_depth: MAX_DEPTH,
    max_attributes: 1024,
    max_namespaces: 1024,
    max_name_bytes: usize::MAX,
};

/// Parses one element. The default namespace is `jabber:client`.
pub fn parse_xml(text: &str) -> Result<Element, XmlError> {
    Element::parse(
        text.trim().as_bytes(),
        &StreamNamespaces::with_default("jabber:client"),
        &XML_LIMITS,
    )
}

/// Writes an element with its namespace.
pub fn xml_text(element: &Element) -> String {
    String::from_utf8_lossy(&element.to_bytes("")).into_owned()
}
