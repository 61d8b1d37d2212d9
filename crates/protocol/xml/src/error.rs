//! Why XML was refused.

use thiserror::Error;

/// Why bytes of a stream were refused. All of these end the stream (RFC 6120 §4.9.3, §11).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum XmlError {
    /// Not well-formed XML 1.0 (RFC 6120 §11.3).
    #[error("the XML is not well-formed: {0}")]
    NotWellFormed(&'static str),
    /// A comment, processing instruction, document type or custom entity (RFC 6120 §11.1).
    #[error("restricted XML, which XMPP does not allow: {0}")]
    Restricted(&'static str),
    /// Bytes that are not UTF-8 (RFC 6120 §11.6).
    #[error("the XML is not UTF-8")]
    NotUtf8,
    /// The peer declared or used another encoding than UTF-8 (RFC 6120 §11.6).
    #[error("the stream uses an encoding other than UTF-8")]
    UnsupportedEncoding,
    /// A prefix that no declaration in scope binds.
    #[error("unbound namespace prefix: the XML uses a prefix that it does not declare")]
    UnboundPrefix,
    /// A declaration or use that Namespaces in XML forbids.
    #[error("invalid use of an XML namespace: {0}")]
    BadNamespace(&'static str),
    /// The stream header is an empty-element tag, which would end the stream at once.
    #[error("the stream header is an empty element instead of a start tag")]
    EmptyStream,
    /// Text other than white space between the first-level elements of a stream.
    #[error("text between stanzas is not allowed")]
    TextBetweenStanzas,
    /// A stanza or stream header has more bytes than
    /// [`XmlLimits::max_stanza_bytes`](crate::XmlLimits::max_stanza_bytes).
    #[error("the stanza is too large")]
    TooLarge,
    /// Elements are nested deeper than [`XmlLimits::max_depth`](crate::XmlLimits::max_depth).
    #[error("XML elements are nested too deep")]
    TooDeep,
    /// An element has more attributes than [`XmlLimits::max_attributes`](crate::XmlLimits::max_attributes).
    #[error("an XML element has too many attributes")]
    TooManyAttributes,
    /// More namespaces are in scope than [`XmlLimits::max_namespaces`](crate::XmlLimits::max_namespaces).
    #[error("too many XML namespaces in scope")]
    TooManyNamespaces,
    /// A name or namespace is longer than [`XmlLimits::max_name_bytes`](crate::XmlLimits::max_name_bytes).
    #[error("XML name too long")]
    NameTooLong,
}

impl XmlError {
    /// An element or attribute name with characters that are not allowed.
    pub const ILLEGAL_NAME: Self = Self::NotWellFormed("illegal name");

    /// Whether the XML exceeds one of the [`XmlLimits`](crate::XmlLimits), and may be correct otherwise.
    pub fn is_over_limit(self) -> bool {
        matches!(
            self,
            Self::TooLarge
                | Self::TooDeep
                | Self::TooManyAttributes
                | Self::TooManyNamespaces
                | Self::NameTooLong
        )
    }
}
