//! Why an address, stanza or object cannot be mapped.

/// Why an address, stanza or CPIM object cannot be mapped between XMPP and SIP. The error messages
/// never quote the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SipMappingError {
    /// The JID or URI is invalid, or has no unique counterpart in the other protocol.
    #[error("the address cannot be mapped between XMPP and SIP")]
    Address,
    /// The URI has a scheme other than `sip`, `im` or `pres`. This includes `sips`, which demands TLS on every hop:
    /// XMPP cannot promise that (RFC 7247 §8).
    #[error("the URI scheme is not supported; expected sip, im or pres")]
    Scheme,
    /// The content type, charset or transfer encoding cannot be mapped.
    #[error("the content type, charset or transfer encoding is not supported")]
    ContentType,
    /// The CPIM object has a `Require` header, and the recipient may lack the required feature (RFC 3922 §4.2.7).
    #[error("the CPIM message requires an extension that is not supported")]
    RequiredExtension,
    /// The input breaks the rules of its format.
    #[error("{0}")]
    Malformed(&'static str),
}
