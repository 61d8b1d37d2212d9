//! Strict parsing of a start tag: its name, attributes and namespace declarations.

use std::borrow::Cow;
use std::ops::Range;

use memchr::{memchr, memchr3};
use smallvec::SmallVec;

use crate::chars::{is_space, split_before, trim_start};
use crate::error::XmlError;
use crate::escape::{attribute_value, is_usual_value};
use crate::limits::XmlLimits;
use crate::names::split_qname;
use crate::namespaces::NamespaceScope;
use crate::shallow::{NamespaceDeclaration, ResolvedAttribute};

/// With up to this many attributes, duplicate names are found by comparing all pairs. Longer lists
/// are sorted instead.
const MAX_PAIRWISE_NAMES: usize = 16;

/// A start tag that has been checked, with its names resolved.
#[derive(Debug, Default)]
pub(crate) struct XmlStartTag<'a> {
    /// The prefix of the element's name; empty if it has none.
    pub(crate) prefix: &'a str,
    pub(crate) name: &'a str,
    pub(crate) namespace: Cow<'a, str>,
    pub(crate) attributes: SmallVec<[ResolvedAttribute<'a>; 5]>,
    pub(crate) declarations: SmallVec<[NamespaceDeclaration<'a>; 2]>,
    /// Whether the tag has legal but rare syntax, such as extra white space, that some clients
    /// reject. [`write_normalised`](crate::write_normalised) removes such syntax.
    pub(crate) is_unusual: bool,
}

/// Reads the attributes of a tag one by one and checks their syntax.
#[derive(Debug)]
pub(crate) struct AttributeParser<'a> {
    rest: &'a str,
    /// Byte offset in the stanza at which the tag's attribute text ends.
    end: usize,
    /// Whether the remaining text may contain tabs or line ends, which must be replaced by spaces
    /// in attribute values.
    has_controls: bool,
    /// Whether an attribute was not written in the usual form ` key='value'`, or has needless references.
    is_unusual: bool,
}

/// One attribute before namespace resolution.
#[derive(Debug)]
pub(crate) struct RawAttribute<'a> {
    pub(crate) key: &'a str,
    /// The value, with references resolved and white space normalised.
    pub(crate) value: Cow<'a, str>,
    /// Byte range of the attribute in the stanza, from its name to the closing quote.
    pub(crate) range: Range<usize>,
}

// === impl XmlStartTag ===

impl<'a> XmlStartTag<'a> {
    /// Parses the start tag of an element at `depth`, and adds its namespace declarations to
    /// `scope`.
    pub(crate) fn read(
        &mut self,
        name: &'a str,
        mut attributes: AttributeParser<'a>,
        depth: usize,
        scope: &mut NamespaceScope<'a>,
        limits: &XmlLimits,
    ) -> Result<(), XmlError> {
        self.attributes.clear();
        self.declarations.clear();
        (self.prefix, self.name) = checked_name(name, limits)?;
        self.is_unusual = false;
        for written in &mut attributes {
            self.add(written?, depth, scope, limits)?;
        }
        self.is_unusual |= attributes.is_unusual;
        self.namespace = scope.resolve(self.prefix, depth)?;
        self.resolve_attributes(depth, scope)
    }

    /// Adds an attribute or a namespace declaration.
    fn add(
        &mut self,
        written: RawAttribute<'a>,
        depth: usize,
        scope: &mut NamespaceScope<'a>,
        limits: &XmlLimits,
    ) -> Result<(), XmlError> {
        if self.attributes.len() + self.declarations.len() >= limits.max_attributes {
            return Err(XmlError::TooManyAttributes);
        }
        let RawAttribute { key, value, range } = written;
        let (prefix, name) = checked_name(key, limits)?;
        let declared = match (prefix, name) {
            ("", "xmlns") => "",
            ("xmlns", declared) => {
                // Declaring the built-in prefix `xml` is legal but needless, so flag it for
                // normalising.
                self.is_unusual |= declared == "xml";
                declared
            }
            _ => {
                let namespace = Cow::Borrowed("");
                self.attributes.push(ResolvedAttribute {
                    namespace,
                    prefix,
                    name,
                    value,
                    range,
                });
                return Ok(());
            }
        };
        scope.declare(declared, value.clone(), depth, limits)?;
        self.declarations.push(NamespaceDeclaration {
            prefix: declared,
            namespace: value,
            range,
        });
        Ok(())
    }

    /// Resolves the prefixes of attributes, now that all declarations are known, and refuses two
    /// attributes of one name (XML 1.0 §3.1, Namespaces in XML 1.0 §6.3).
    fn resolve_attributes(
        &mut self,
        depth: usize,
        scope: &mut NamespaceScope<'a>,
    ) -> Result<(), XmlError> {
        for attribute in &mut self.attributes {
            if !attribute.prefix.is_empty() {
                attribute.namespace = scope.resolve(attribute.prefix, depth)?;
            }
        }
        let declared = self.declarations.iter().map(|d| (d.prefix, ""));
        let attributes = self.attributes.iter().map(|a| (a.name, &*a.namespace));
        if has_duplicate(attributes) || has_duplicate(declared) {
            return Err(XmlError::NotWellFormed("duplicate attribute"));
        }
        Ok(())
    }
}

/// Whether two names are equal. Sorts long lists to avoid quadratic time.
fn has_duplicate<'n>(names: impl ExactSizeIterator<Item = (&'n str, &'n str)> + Clone) -> bool {
    if names.len() > MAX_PAIRWISE_NAMES {
        let mut sorted: Vec<_> = names.collect();
        sorted.sort_unstable();
        return sorted
            .windows(2)
            .any(|pair| matches!(pair, [a, b] if a == b));
    }
    let mut rest = names;
    while let Some(name) = rest.next() {
        if rest.clone().any(|other| other == name) {
            return true;
        }
    }
    false
}

/// Checks a name's length and syntax, and splits it into prefix and local part.
fn checked_name<'a>(name: &'a str, limits: &XmlLimits) -> Result<(&'a str, &'a str), XmlError> {
    if name.len() > limits.max_name_bytes {
        return Err(XmlError::NameTooLong);
    }
    split_qname(name).ok_or(XmlError::ILLEGAL_NAME)
}

// === impl AttributeParser ===

impl<'a> AttributeParser<'a> {
    /// Creates a parser for `rest`, the text between a tag's name and its `>`. `end` is the byte offset in the stanza
    /// at which that text ends.
    pub(crate) fn new(rest: &'a str, end: usize, has_controls: bool) -> Self {
        Self {
            rest,
            end,
            has_controls,
            is_unusual: false,
        }
    }

    /// Parses one attribute: a name, an equals sign and a quoted value (XML 1.0, production 41).
    #[inline]
    fn read(&mut self, begun: &'a str) -> Result<RawAttribute<'a>, XmlError> {
        let (key, after) = split_before(begun, |b| b == b'=' || is_space(b));
        let (quote, after) = if let [b'=', quote @ (b'\'' | b'"'), ..] = after.as_bytes() {
            (*quote, skip(after, 2))
        } else {
            self.is_unusual = true;
            equals_and_quote(after)?
        };
        let (value, rest) = self.value(quote, after)?;
        self.rest = rest;
        Ok(RawAttribute {
            key,
            value,
            range: self.end - begun.len()..self.end - rest.len(),
        })
    }

    /// Returns the value up to `quote`, and the text after the quote.
    #[inline]
    fn value(&mut self, quote: u8, begun: &'a str) -> Result<(Cow<'a, str>, &'a str), XmlError> {
        let bytes = begun.as_bytes();
        let end = memchr3(quote, b'<', b'&', bytes);
        let stands_for_itself =
            !self.has_controls && end.is_some_and(|end| bytes.get(end) == Some(&quote));
        let end = if stands_for_itself {
            end
        } else {
            memchr(quote, bytes)
        };
        let (raw, rest) = end
            .and_then(|end| begun.split_at_checked(end))
            .and_then(|(raw, after)| Some((raw, after.split_at_checked(1)?.1)))
            .ok_or(XmlError::NotWellFormed("unterminated attribute value"))?;
        let value = if stands_for_itself {
            Cow::Borrowed(raw)
        } else {
            let value = attribute_value(raw)?;
            self.is_unusual |= matches!(value, Cow::Owned(_)) && !is_usual_value(raw);
            value
        };
        Ok((value, rest))
    }
}

impl<'a> Iterator for AttributeParser<'a> {
    type Item = Result<RawAttribute<'a>, XmlError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let begun = match self.rest.as_bytes() {
            [] => return None,
            [b' ', next, ..] if !is_space(*next) => skip(self.rest, 1),
            [first, ..] => {
                self.is_unusual = true;
                if !is_space(*first) {
                    let error = XmlError::NotWellFormed("no white space before an attribute");
                    return Some(Err(error));
                }
                let begun = trim_start(self.rest);
                if begun.is_empty() {
                    return None;
                }
                begun
            }
        };
        Some(self.read(begun))
    }
}

/// Parses an equals sign with optional white space and the opening quote. Returns the quote and the rest.
fn equals_and_quote(text: &str) -> Result<(u8, &str), XmlError> {
    let after = trim_start(text)
        .strip_prefix('=')
        .map(trim_start)
        .ok_or(XmlError::NotWellFormed("attribute without a value"))?;
    match after.bytes().next() {
        Some(quote @ (b'\'' | b'"')) => Ok((quote, skip(after, 1))),
        _ => Err(XmlError::NotWellFormed("attribute value without quotes")),
    }
}

/// Returns `text` without its first `bytes` bytes, which must be ASCII.
fn skip(text: &str, bytes: usize) -> &str {
    text.get(bytes..).unwrap_or_default()
}
