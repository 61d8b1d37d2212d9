//! Limits on the memory and parsing work that one stream can cause.

/// Hard limit on nesting, because trees are written and dropped recursively.
const MAX_DEPTH: usize = 1024;

/// Limits on one stream's XML. Each limit has its own `XmlError` variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(
    clippy::struct_field_names,
    reason = "each field is read far from this type"
)]
pub struct XmlLimits {
    /// Maximum bytes of one stanza, and of the stream header. RFC 6120 §13.12 requires at least 10 000.
    pub max_stanza_bytes: usize,
    /// Maximum nesting depth, including the stanza itself. Values above 1024 act as 1024.
    pub max_depth: usize,
    /// Maximum attributes of one element, including namespace declarations.
    pub max_attributes: usize,
    /// Maximum namespace bindings in scope at once, including those of the stream header.
    pub max_namespaces: usize,
    /// Maximum bytes of an element or attribute name, including its prefix.
    ///
    /// `usize::MAX` has a second meaning: the input is XML from the server's own storage, and the
    /// parser repairs illegal names in it instead of rejecting them.
    pub max_name_bytes: usize,
}

impl Default for XmlLimits {
    fn default() -> Self {
        Self {
            max_stanza_bytes: 256 * 1024,
            max_depth: 64,
            max_attributes: 64,
            max_namespaces: 64,
            max_name_bytes: 256,
        }
    }
}

impl XmlLimits {
    /// The effective nesting limit: `max_depth`, capped to keep recursion safe.
    pub(crate) fn depth(&self) -> usize {
        self.max_depth.min(MAX_DEPTH)
    }
}
