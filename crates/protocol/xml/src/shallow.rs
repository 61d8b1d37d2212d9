//! Strictly validates a stanza and extracts its top level, without building a tree.

use std::borrow::Cow;
use std::ops::Range;

use smallvec::SmallVec;

use crate::chars::is_blank;
use crate::error::XmlError;
use crate::limits::XmlLimits;
use crate::namespaces::StreamNamespaces;
use crate::reader::{StrictXmlReader, XmlReaderToken};
use crate::tag::XmlStartTag;

/// The top level of a stanza, which is all that routing needs. Ranges are byte offsets in the stanza.
#[derive(Clone, Debug)]
pub struct ShallowParsedStanza<'a> {
    /// Namespace of the element; empty for none.
    pub namespace: Cow<'a, str>,
    /// Local name of the element.
    pub name: &'a str,
    /// Attributes, without namespace declarations.
    pub attributes: SmallVec<[ResolvedAttribute<'a>; 5]>,
    /// Namespace declarations on the element itself.
    pub declarations: SmallVec<[NamespaceDeclaration<'a>; 2]>,
    /// Byte range of the element's content, between its start tag and its end tag.
    pub content: Range<usize>,
    /// The child elements, in order.
    pub children: SmallVec<[ChildElementSpan<'a>; 4]>,
    /// Whether the element has text of its own other than white space.
    pub has_text: bool,
    /// Prefixes that are used in names anywhere in the stanza and bound by the stream header.
    pub borrowed_prefixes: SmallVec<[&'a str; 2]>,
    /// Whether the stanza's content keeps its namespaces if it is copied byte for byte under a new
    /// start tag. The new tag is assumed to be unprefixed, with `namespace` as its default
    /// namespace and the prefixes from `declarations`.
    ///
    /// False if unprefixed child elements would end up in a different namespace. Prefixes from the
    /// stream header (`borrowed_prefixes`) do not affect this flag.
    pub is_self_contained: bool,
    /// Whether the stanza has rare syntax that some clients reject, and that
    /// [`write_normalised`](crate::write_normalised) normalises.
    pub is_unusual: bool,
}

/// An attribute whose prefix has been resolved to a namespace.
#[derive(Clone, Debug)]
pub struct ResolvedAttribute<'a> {
    /// The attribute's namespace; empty for none.
    pub namespace: Cow<'a, str>,
    /// The attribute's prefix; empty for none.
    pub prefix: &'a str,
    /// The attribute's local name.
    pub name: &'a str,
    /// The value, with references resolved and white space normalised.
    pub value: Cow<'a, str>,
    /// Byte range from the name to the closing quote.
    pub range: Range<usize>,
}

/// A namespace declaration in a start tag.
#[derive(Clone, Debug)]
pub struct NamespaceDeclaration<'a> {
    /// The declared prefix; empty for the default namespace.
    pub prefix: &'a str,
    /// The bound namespace; empty if the default namespace is undeclared.
    pub namespace: Cow<'a, str>,
    /// Byte range from `xmlns` to the closing quote.
    pub range: Range<usize>,
}

/// The name and byte range of a first-level child of a stanza.
#[derive(Clone, Debug)]
pub struct ChildElementSpan<'a> {
    /// The child's namespace; empty for none.
    pub namespace: Cow<'a, str>,
    /// The child's local name.
    pub name: &'a str,
    /// Byte range of the whole element.
    pub range: Range<usize>,
}

/// Checks one complete stanza as strictly as [`Element::parse`](crate::Element::parse) does, and describes its top
/// level.
///
/// # Errors
/// Fails unless the input is exactly one element that is well-formed, namespace-well-formed under `namespaces`, and
/// within the limits.
pub fn read_outline<'a>(
    stanza: &'a [u8],
    namespaces: &'a StreamNamespaces,
    limits: &XmlLimits,
) -> Result<ShallowParsedStanza<'a>, XmlError> {
    let mut reader = StrictXmlReader::new(stanza, namespaces, limits)?;
    let mut tag = XmlStartTag::default();
    reader.advance(&mut tag)?;
    let mut top = ShallowParsedStanza {
        is_self_contained: reader.scope.default_namespace() == tag.namespace,
        namespace: tag.namespace,
        name: tag.name,
        attributes: tag.attributes,
        declarations: tag.declarations,
        content: reader.position()..reader.position(),
        children: SmallVec::new(),
        has_text: false,
        borrowed_prefixes: SmallVec::new(),
        is_unusual: false,
    };
    let mut tag = XmlStartTag::default();
    loop {
        match reader.advance(&mut tag)? {
            XmlReaderToken::Start if reader.depth() == 2 => top.children.push(ChildElementSpan {
                namespace: std::mem::take(&mut tag.namespace),
                name: tag.name,
                range: reader.start()..reader.start(),
            }),
            XmlReaderToken::End if reader.depth() == 1 => {
                if let Some(child) = top.children.last_mut() {
                    child.range.end = reader.position();
                }
            }
            XmlReaderToken::End if reader.depth() == 0 => top.content.end = reader.start(),
            XmlReaderToken::Text(text) if reader.depth() == 1 => top.has_text |= !is_blank(text),
            XmlReaderToken::Character(c) if reader.depth() == 1 => {
                top.has_text |= !c.is_ascii_whitespace();
            }
            XmlReaderToken::Eof => break,
            _ => {}
        }
    }
    top.is_self_contained |= !reader.scope.inherits_default;
    top.borrowed_prefixes = reader.scope.borrowed;
    top.is_unusual = reader.is_unusual;
    Ok(top)
}
