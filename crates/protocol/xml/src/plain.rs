//! Normalises XML to the syntax that most servers write.

use crate::error::XmlError;
use crate::escape::{escape_attribute, escape_text, line_ends};
use crate::limits::XmlLimits;
use crate::namespaces::StreamNamespaces;
use crate::reader::{StrictXmlReader, XmlReaderToken};
use crate::tag::XmlStartTag;

/// Rewrites one element without the legal but rare syntax that some client parsers reject.
///
/// That is: CDATA sections, needless references, carriage returns in text, white space in tags other than a space
/// before each attribute, and the declaration of the prefix `xml`.
///
/// The canonical form of the element stays the same: names keep their prefixes, and declarations their places.
///
/// # Errors
/// As [`read_outline`](crate::read_outline).
pub fn write_normalised(
    element: &[u8],
    namespaces: &StreamNamespaces,
    limits: &XmlLimits,
) -> Result<Vec<u8>, XmlError> {
    let mut reader = StrictXmlReader::new(element, namespaces, limits)?;
    let mut out = Vec::with_capacity(element.len());
    let mut tag = XmlStartTag::default();
    // Names of the elements that are open.
    let mut open = Vec::new();
    // Whether the last start tag written still lacks its `>`. If its element turns out to be empty,
    // the tag is closed with `/>` instead.
    let mut is_empty = false;
    loop {
        let token = reader.advance(&mut tag)?;
        if is_empty && !matches!(token, XmlReaderToken::End | XmlReaderToken::Text("")) {
            out.push(b'>');
            is_empty = false;
        }
        match token {
            XmlReaderToken::Start => {
                write_start(&tag, &mut out);
                open.push((tag.prefix, tag.name));
                is_empty = true;
            }
            XmlReaderToken::End if std::mem::take(&mut is_empty) => {
                open.pop();
                out.extend_from_slice(b"/>");
            }
            XmlReaderToken::End => {
                let (prefix, name) = open.pop().unwrap_or_default();
                out.extend_from_slice(b"</");
                write_name(prefix, name, &mut out);
                out.push(b'>');
            }
            XmlReaderToken::Text(raw) => escape_text(&line_ends(raw), &mut out),
            XmlReaderToken::Character(c) => escape_text(c.encode_utf8(&mut [0; 4]), &mut out),
            XmlReaderToken::Eof => return Ok(out),
        }
    }
}

/// Writes a start tag without its closing `>`.
fn write_start(tag: &XmlStartTag<'_>, out: &mut Vec<u8>) {
    out.push(b'<');
    write_name(tag.prefix, tag.name, out);
    for declaration in &tag.declarations {
        match declaration.prefix {
            "xml" => {}
            "" => write_attribute("", "xmlns", &declaration.namespace, out),
            prefix => write_attribute("xmlns", prefix, &declaration.namespace, out),
        }
    }
    for attribute in &tag.attributes {
        write_attribute(attribute.prefix, attribute.name, &attribute.value, out);
    }
}

fn write_attribute(prefix: &str, name: &str, value: &str, out: &mut Vec<u8>) {
    out.push(b' ');
    write_name(prefix, name, out);
    out.extend_from_slice(b"='");
    escape_attribute(value, out);
    out.push(b'\'');
}

fn write_name(prefix: &str, name: &str, out: &mut Vec<u8>) {
    if !prefix.is_empty() {
        out.extend_from_slice(prefix.as_bytes());
        out.push(b':');
    }
    out.extend_from_slice(name.as_bytes());
}
