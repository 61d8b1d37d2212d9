//! Namespaces in XML 1.0: prefix bindings and their scopes.

use std::borrow::Cow;

use smallvec::SmallVec;

use crate::error::XmlError;
use crate::limits::XmlLimits;

/// The namespace that is always bound to the prefix `xml`.
pub const XML_NAMESPACE: &str = "http://www.w3.org/XML/1998/namespace";

/// The namespace that is always bound to the prefix `xmlns`.
pub(crate) const XMLNS_NAMESPACE: &str = "http://www.w3.org/2000/xmlns/";

/// The namespaces that a stream header declared, which are in scope for every stanza. `default()` has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamNamespaces {
    default: Box<str>,
    prefixes: Box<[(Box<str>, Box<str>)]>,
}

/// The bindings in scope while one stanza is read.
#[derive(Debug)]
pub(crate) struct NamespaceScope<'a> {
    outer: &'a StreamNamespaces,
    bindings: SmallVec<[NamespaceBinding<'a>; 4]>,
    /// The prefixes that the stanza has used so far and that are declared in the stream header, not in the stanza.
    pub(crate) borrowed: SmallVec<[&'a str; 2]>,
    /// Whether any element inside the stanza inherits its default namespace from the stanza's start
    /// tag or from the stream header.
    pub(crate) inherits_default: bool,
}

/// One namespace declaration that is in scope.
#[derive(Debug)]
struct NamespaceBinding<'a> {
    /// The declared prefix; empty for the default namespace.
    prefix: &'a str,
    namespace: Cow<'a, str>,
    /// Depth of the declaring element; 1 is the stanza itself.
    depth: usize,
}

// === impl StreamNamespaces ===

impl StreamNamespaces {
    /// Creates the namespaces of a stream whose header declares only a default namespace.
    pub fn with_default(namespace: &str) -> Self {
        Self {
            default: namespace.into(),
            prefixes: Box::default(),
        }
    }

    /// Adds a binding of `prefix` to `namespace`, without validating either.
    #[must_use]
    pub fn and_prefix(mut self, prefix: &str, namespace: &str) -> Self {
        let mut prefixes = self.prefixes.into_vec();
        prefixes.push((prefix.into(), namespace.into()));
        self.prefixes = prefixes.into_boxed_slice();
        self
    }

    /// The namespace of unprefixed elements; empty if the header declared none.
    pub fn default_namespace(&self) -> &str {
        &self.default
    }

    /// Returns the namespace that the header bound to `prefix`.
    pub fn namespace_of(&self, prefix: &str) -> Option<&str> {
        self.prefixes
            .iter()
            .find(|(bound, _)| &**bound == prefix)
            .map(|(_, namespace)| &**namespace)
    }

    /// All prefixes that the header bound, with their namespaces; without the default namespace.
    pub fn prefixes(&self) -> impl Iterator<Item = (&str, &str)> {
        self.prefixes
            .iter()
            .map(|(prefix, namespace)| (&**prefix, &**namespace))
    }
}

/// A namespace URI of up to this many bytes is accepted even if `max_name_bytes` is lower.
const NAMESPACE_BYTES: usize = 256;

// === impl NamespaceScope ===

impl<'a> NamespaceScope<'a> {
    pub(crate) fn new(outer: &'a StreamNamespaces) -> Self {
        Self {
            outer,
            bindings: SmallVec::new(),
            borrowed: SmallVec::new(),
            inherits_default: false,
        }
    }

    /// Adds a declaration made at `depth`; an empty prefix is the default namespace. The caller checks for
    /// duplicate declarations on one element.
    #[inline]
    pub(crate) fn declare(
        &mut self,
        prefix: &'a str,
        namespace: Cow<'a, str>,
        depth: usize,
        limits: &XmlLimits,
    ) -> Result<(), XmlError> {
        check_declaration(prefix, &namespace)?;
        // Limit the length of the namespace name, because every parsed element in that namespace
        // stores a copy of it.
        if namespace.len() > limits.max_name_bytes.max(NAMESPACE_BYTES) {
            return Err(XmlError::NameTooLong);
        }
        if self.bindings.len() + self.outer.prefixes.len() >= limits.max_namespaces {
            return Err(XmlError::TooManyNamespaces);
        }
        self.bindings.push(NamespaceBinding {
            prefix,
            namespace,
            depth,
        });
        Ok(())
    }

    /// Removes the namespace declarations of elements nested deeper than `depth`, which have ended.
    pub(crate) fn leave(&mut self, depth: usize) {
        while self
            .bindings
            .last()
            .is_some_and(|binding| binding.depth > depth)
        {
            self.bindings.pop();
        }
    }

    /// Resolves a prefix used at `depth`. The empty prefix resolves to the default namespace, which may be empty.
    #[inline]
    pub(crate) fn resolve(
        &mut self,
        prefix: &'a str,
        depth: usize,
    ) -> Result<Cow<'a, str>, XmlError> {
        let inner = self
            .bindings
            .iter()
            .rev()
            .find(|binding| binding.prefix == prefix);
        if prefix.is_empty() && depth > 1 && inner.is_none_or(|binding| binding.depth <= 1) {
            self.inherits_default = true;
        }
        if let Some(binding) = inner {
            return Ok(binding.namespace.clone());
        }
        Ok(Cow::Borrowed(match prefix {
            "" => self.outer.default_namespace(),
            "xml" => XML_NAMESPACE,
            "xmlns" => {
                return Err(XmlError::BadNamespace(
                    "the prefix xmlns is only for declarations",
                ));
            }
            _ => {
                let namespace = self
                    .outer
                    .namespace_of(prefix)
                    .ok_or(XmlError::UnboundPrefix)?;
                if !self.borrowed.contains(&prefix) {
                    self.borrowed.push(prefix);
                }
                namespace
            }
        }))
    }

    /// The current default namespace.
    pub(crate) fn default_namespace(&self) -> &str {
        let inner = self
            .bindings
            .iter()
            .rev()
            .find(|binding| binding.prefix.is_empty());
        inner.map_or(self.outer.default_namespace(), |binding| {
            &*binding.namespace
        })
    }

    /// Turns the declarations read from a stream header into the namespaces that every stanza of the stream inherits.
    pub(crate) fn into_stream(self) -> StreamNamespaces {
        let mut default = Box::default();
        let mut prefixes = Vec::new();
        for binding in self.bindings {
            let namespace = binding.namespace.into_owned().into_boxed_str();
            if binding.prefix.is_empty() {
                default = namespace;
            } else {
                prefixes.push((binding.prefix.into(), namespace));
            }
        }
        StreamNamespaces {
            default,
            prefixes: prefixes.into_boxed_slice(),
        }
    }
}

/// Checks a namespace declaration (Namespaces in XML 1.0 §3). It must not rebind the reserved `xml`
/// and `xmlns` prefixes or their namespaces, or undeclare a prefix, and its value must be a URI.
fn check_declaration(prefix: &str, namespace: &str) -> Result<(), XmlError> {
    match (prefix, namespace) {
        ("xml", XML_NAMESPACE) | ("", "") => Ok(()),
        ("xml", _) => Err(XmlError::BadNamespace("the prefix xml is reserved")),
        ("xmlns", _) => Err(XmlError::BadNamespace("the prefix xmlns is reserved")),
        (_, XML_NAMESPACE) => Err(XmlError::BadNamespace("the xml namespace is reserved")),
        (_, XMLNS_NAMESPACE) => Err(XmlError::BadNamespace("the xmlns namespace is reserved")),
        (_, "") => Err(XmlError::BadNamespace("a prefix cannot be undeclared")),
        _ if !is_uri(namespace) => Err(XmlError::BadNamespace("a namespace must be a URI")),
        _ => Ok(()),
    }
}

/// Whether a namespace has only characters that a URI or IRI allows. Others break some client
/// parsers, which use such a character internally to separate namespace and name (`}` in Python's
/// ElementTree).
pub(crate) fn is_uri(namespace: &str) -> bool {
    // Check sixteen bytes at a time. The last chunk may overlap the one before.
    let is_part = |some: &[u8; 16]| some.iter().fold(0, |found, &b| found | illegal_in_uri(b)) == 0;
    let bytes = namespace.as_bytes();
    match bytes.last_chunk() {
        Some(last) => is_part(last) && bytes.as_chunks().0.iter().all(is_part),
        None => bytes.iter().all(|&b| illegal_in_uri(b) == 0),
    }
}

/// Returns 1 for a byte that is illegal in a URI (RFC 3986 §2), else 0. Non-ASCII bytes pass, as in an IRI. The
/// result is a number so that callers can be vectorised.
pub(crate) fn illegal_in_uri(b: u8) -> u8 {
    let others = b"\"<>\\^`{|}\x7F".iter();
    others.fold(u8::from(b <= b' '), |found, &it| found | u8::from(b == it))
}
