//! The two SASL profiles: RFC 6120 §6, and XEP-0388 with XEP-0386, which binds the resource during
//! authentication and needs no stream restart.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::error::BenchError;

/// A SASL profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BenchSaslProfile {
    /// Classic SASL (RFC 6120 §6).
    Sasl,
    /// SASL2 (XEP-0388), with inline resource binding (XEP-0386).
    Sasl2,
}

/// The inline bind request.
const BIND: &str = "<bind xmlns='urn:xmpp:bind:0'><tag>bench</tag></bind>";

// === impl BenchSaslProfile ===

impl BenchSaslProfile {
    /// Whether authentication also binds a resource.
    pub(crate) fn binds(self) -> bool {
        self == Self::Sasl2
    }

    /// Whether these stream features offer the mechanism.
    pub(crate) fn offers(self, features: &str, mechanism: &str) -> bool {
        let offered = match self {
            Self::Sasl => Some(features),
            Self::Sasl2 => features
                .split_once("<authentication xmlns='urn:xmpp:sasl:2'")
                .map(|(_, offered)| offered),
        };
        let wanted = format!("<mechanism>{mechanism}</mechanism>");
        offered.is_some_and(|offered| offered.contains(&wanted))
    }

    /// Builds the `<auth/>` or `<authenticate/>` element that starts a SASL exchange.
    pub(crate) fn begin(self, mechanism: &str, message: &str) -> String {
        let message = STANDARD.encode(message);
        let namespace = self.namespace();
        match self {
            Self::Sasl => {
                format!("<auth xmlns='{namespace}' mechanism='{mechanism}'>{message}</auth>")
            }
            Self::Sasl2 => format!(
                "<authenticate xmlns='{namespace}' mechanism='{mechanism}'>\
                 <initial-response>{message}</initial-response>{BIND}</authenticate>"
            ),
        }
    }

    /// The response to a challenge.
    pub(crate) fn respond(self, message: &str) -> String {
        let message = STANDARD.encode(message);
        format!(
            "<response xmlns='{}'>{message}</response>",
            self.namespace()
        )
    }

    /// Returns the part of a `<success/>` element that holds the mechanism's additional data.
    pub(crate) fn additional(self, success: String) -> Result<String, BenchError> {
        if self == Self::Sasl {
            return Ok(success);
        }
        if !success.contains("<bound xmlns='urn:xmpp:bind:0'") {
            return Err(BenchError::Unexpected("a bound resource", success));
        }
        let data = success.find("<additional-data>");
        let data = data.and_then(|begin| success.get(begin..));
        Ok(data.unwrap_or_default().to_owned())
    }

    fn namespace(self) -> &'static str {
        match self {
            Self::Sasl => "urn:ietf:params:xml:ns:xmpp-sasl",
            Self::Sasl2 => "urn:xmpp:sasl:2",
        }
    }
}
