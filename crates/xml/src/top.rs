//! Strictly validates a stanza and extracts its top level, without building a tree.

use std::borrow::Cow;
use std::ops::Range;

use smallvec::SmallVec;

use crate::chars::is_blank;
use crate::error::XmlError;
use crate::limits::Limits;
use crate::namespaces::StreamNamespaces;
use crate::reader::{Reader, Token};
use crate::tag::Tag;

/// The top level of a stanza, which is all that routing needs. Ranges are byte offsets in the stanza.
#[derive(Clone, Debug)]
pub struct Top<'a> {
    /// Namespace of the element; empty for none.
    pub namespace: Cow<'a, str>,
    /// Local name of the element.
    pub name: &'a str,
    /// Attributes, without namespace declarations.
    pub attributes: SmallVec<[TopAttribute<'a>; 5]>,
    /// Namespace declarations on the element itself.
    pub declarations: SmallVec<[Declaration<'a>; 2]>,
    /// Byte range of the element's content, between its start tag and its end tag.
    pub content: Range<usize>,
    /// The child elements, in order.
    pub children: SmallVec<[Child<'a>; 4]>,
    /// Whether the element has text of its own other than white space.
    pub has_text: bool,
    /// Prefixes that are used in names anywhere in the stanza and bound by the stream header.
    pub borrowed_prefixes: SmallVec<[&'a str; 2]>,
    /// Whether `content` keeps its meaning under an unprefixed element with `namespace` as the default namespace
    /// and the same prefix `declarations`.
    ///
    /// False if unprefixed elements in the content inherit another default namespace. `borrowed_prefixes` are not
    /// considered.
    pub plain: bool,
    /// Whether the stanza has rare syntax that some clients reject, and that
    /// [`write_plainly`](crate::write_plainly) normalises.
    pub is_unusual: bool,
}

/// An attribute whose prefix has been resolved to a namespace.
#[derive(Clone, Debug)]
pub struct TopAttribute<'a> {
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
pub struct Declaration<'a> {
    /// The declared prefix; empty for the default namespace.
    pub prefix: &'a str,
    /// The bound namespace; empty if the default namespace is undeclared.
    pub namespace: Cow<'a, str>,
    /// Byte range from `xmlns` to the closing quote.
    pub range: Range<usize>,
}

/// The name and byte range of a first-level child of a stanza.
#[derive(Clone, Debug)]
pub struct Child<'a> {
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
pub fn read_top<'a>(
    stanza: &'a [u8],
    namespaces: &'a StreamNamespaces,
    limits: &Limits,
) -> Result<Top<'a>, XmlError> {
    let mut reader = Reader::new(stanza, namespaces, limits)?;
    let mut tag = Tag::default();
    reader.advance(&mut tag)?;
    let mut top = Top {
        plain: reader.scope.default_namespace() == tag.namespace,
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
    let mut tag = Tag::default();
    loop {
        match reader.advance(&mut tag)? {
            Token::Start if reader.depth() == 2 => top.children.push(Child {
                namespace: std::mem::take(&mut tag.namespace),
                name: tag.name,
                range: reader.start()..reader.start(),
            }),
            Token::End if reader.depth() == 1 => {
                if let Some(child) = top.children.last_mut() {
                    child.range.end = reader.position();
                }
            }
            Token::End if reader.depth() == 0 => top.content.end = reader.start(),
            Token::Text(text) if reader.depth() == 1 => top.has_text |= !is_blank(text),
            Token::Character(c) if reader.depth() == 1 => top.has_text |= !c.is_ascii_whitespace(),
            Token::Eof => break,
            _ => {}
        }
    }
    top.plain |= !reader.scope.inherits_default;
    top.borrowed_prefixes = reader.scope.borrowed;
    top.is_unusual = reader.is_unusual;
    Ok(top)
}
