//! The stream header: an optional XML declaration and the start tag of the root.

use std::borrow::Cow;

use crate::chars::{is_space, trim_start};
use crate::error::XmlError;
use crate::limits::XmlLimits;
use crate::namespaces::StreamNamespaces;
use crate::reader::{StrictXmlReader, checked_text};
use crate::tag::{AttributeParser, RawAttribute, XmlStartTag};

/// The well-formed start tag of a stream's root element. The caller validates it against RFC 6120 §4.7 and §4.8.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XmlStreamHeader {
    /// Prefix of the stream element's name; empty for none.
    pub prefix: String,
    /// Local name of the stream element.
    pub name: String,
    /// Namespace of the stream element; empty for none.
    pub namespace: String,
    /// The stream element's attributes, without namespace declarations.
    pub attributes: Vec<StreamHeaderAttribute>,
    /// The namespace declarations, which apply to every stanza of the stream.
    pub namespaces: StreamNamespaces,
}

/// An attribute of the stream header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamHeaderAttribute {
    /// The attribute's namespace; empty for none.
    pub namespace: String,
    /// The attribute's local name.
    pub name: String,
    /// The value, with references resolved and white space normalised.
    pub value: String,
}

impl XmlStreamHeader {
    /// The value of an attribute that has no namespace.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        self.attribute_ns(name, "")
    }

    /// The value of an attribute in a namespace, such as `lang` in [`XML_NAMESPACE`](crate::XML_NAMESPACE).
    pub fn attribute_ns(&self, name: &str, namespace: &str) -> Option<&str> {
        self.attributes
            .iter()
            .find(|attribute| attribute.name == name && attribute.namespace == namespace)
            .map(|attribute| attribute.value.as_str())
    }
}

/// Reads a stream header as the scanner delimits it: from the XML declaration, if there is one,
/// to the `>` of the start tag.
///
/// # Errors
/// Fails if the header is not well-formed, is not UTF-8, declares another encoding, or exceeds the limits.
pub fn read_header(bytes: &[u8], limits: &XmlLimits) -> Result<XmlStreamHeader, XmlError> {
    let (text, has_controls) = checked_text(bytes, limits)?;
    let tag_text = match text
        .strip_prefix("<?xml")
        .filter(|rest| rest.starts_with(blank))
    {
        Some(rest) => {
            let (declaration, rest) = rest
                .split_once("?>")
                .ok_or(XmlError::NotWellFormed("unterminated XML declaration"))?;
            check_declaration(declaration)?;
            trim_start(rest)
        }
        None => text,
    };
    if tag_text.starts_with("<?") {
        return Err(XmlError::NotWellFormed("malformed XML declaration"));
    }
    let nothing = StreamNamespaces::default();
    let mut reader = StrictXmlReader::of_text(tag_text, has_controls, &nothing, limits)?;
    let mut tag = XmlStartTag::default();
    reader.advance(&mut tag)?;
    if reader.position() != tag_text.len() || tag_text.ends_with("/>") {
        return Err(XmlError::NotWellFormed("stream header is not a start tag"));
    }
    Ok(XmlStreamHeader {
        prefix: tag.prefix.to_owned(),
        name: tag.name.to_owned(),
        namespace: tag.namespace.into_owned(),
        attributes: tag
            .attributes
            .into_iter()
            .map(|attribute| StreamHeaderAttribute {
                namespace: attribute.namespace.into_owned(),
                name: attribute.name.to_owned(),
                value: attribute.value.into_owned(),
            })
            .collect(),
        namespaces: reader.scope.into_stream(),
    })
}

fn blank(c: char) -> bool {
    u8::try_from(c).is_ok_and(is_space)
}

/// Checks the `<?xml ...?>` declaration: `version`, then optionally `encoding` and `standalone`, in
/// that order (XML 1.0, production 23). `standalone` is ignored, and the encoding must be UTF-8
/// (RFC 6120 §11.5, §11.6).
fn check_declaration(declaration: &str) -> Result<(), XmlError> {
    let ill_formed = XmlError::NotWellFormed("malformed XML declaration");
    let mut expected = ["version", "encoding", "standalone"].into_iter();
    let mut has_version = false;
    for pseudo_attribute in AttributeParser::new(declaration, declaration.len(), true) {
        let RawAttribute {
            key,
            value: Cow::Borrowed(value),
            ..
        } = pseudo_attribute?
        else {
            return Err(ill_formed);
        };
        if !expected.any(|name| name == key) {
            return Err(ill_formed);
        }
        match key {
            "version" if value == "1.0" => has_version = true,
            "version" => return Err(XmlError::NotWellFormed("XML version other than 1.0")),
            _ if !has_version => return Err(ill_formed),
            "encoding" if !value.eq_ignore_ascii_case("utf-8") => {
                return Err(XmlError::UnsupportedEncoding);
            }
            "standalone" if !matches!(value, "yes" | "no") => return Err(ill_formed),
            _ => {}
        }
    }
    if has_version { Ok(()) } else { Err(ill_formed) }
}
