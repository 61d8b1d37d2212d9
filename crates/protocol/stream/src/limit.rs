//! Identifies the limit that a client exceeded, for metrics. All limits share one stream error (RFC 6120 §4.9.3.14).

use rookery_xml::XmlError;

/// The stream limit that a client exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamLimitKind {
    /// The maximum size of a stanza or other first-level element.
    StanzaBytes,
    /// The maximum nesting depth of elements.
    Depth,
    /// The maximum number of attributes on one element.
    Attributes,
    /// The maximum number of namespace declarations in scope.
    Namespaces,
    /// The maximum length of an element or attribute name.
    NameBytes,
    /// The maximum bytes that a client may send before authentication, or while the server has
    /// paused processing its input.
    BytesBeforeAuth,
    /// The maximum number of authentication attempts (RFC 6120 §6.4.5).
    SaslRetries,
    /// The maximum number of attempts to bind a resource (RFC 6120 §7.7.3).
    BindRetries,
}

// === impl StreamLimitKind ===

impl StreamLimitKind {
    /// The limit that caused an XML error, if any.
    pub(crate) fn of(refused: &XmlError) -> Option<Self> {
        match refused {
            XmlError::TooLarge => Some(Self::StanzaBytes),
            XmlError::TooDeep => Some(Self::Depth),
            XmlError::TooManyAttributes => Some(Self::Attributes),
            XmlError::TooManyNamespaces => Some(Self::Namespaces),
            XmlError::NameTooLong => Some(Self::NameBytes),
            _ => None,
        }
    }
}
