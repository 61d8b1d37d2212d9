//! Limits and timeouts of streams.

use std::time::Duration;

use rookery_xml::XmlLimits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The lowest allowed stanza size limit, in bytes: every server must accept this much (RFC 6120 §13.12, rule 4).
const MIN_STANZA_LIMIT: usize = 10_000;

/// Upper bound for all timeouts: one day, in seconds.
const MAX_TIMEOUT_SECONDS: u64 = 86_400;

/// `[stream]`: limits and timeouts of each client stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct ClientStreamConfig {
    /// The largest stanza that is accepted from an authenticated client, in bytes; at least 10000.
    /// Announced to clients (XEP-0478).
    pub max_stanza_bytes: usize,
    /// The largest element that is accepted before authentication, in bytes; at least 10000.
    pub max_stanza_bytes_before_auth: usize,
    /// Total bytes that a client may send before authentication. The count restarts after each answered
    /// registration request.
    pub max_bytes_before_auth: usize,
    /// Maximum nesting depth of the elements in a stanza.
    pub max_depth: usize,
    /// Maximum number of attributes on one element, including namespace declarations.
    pub max_attributes: usize,
    /// Maximum number of namespace declarations in scope at any point of a stanza.
    pub max_namespaces: usize,
    /// The longest name of an element or attribute, in bytes.
    pub max_name_bytes: usize,
    /// Time that a client has from connecting to binding a resource, in seconds.
    pub negotiation_timeout_seconds: u64,
    /// How long the server waits for the client to close its side of a stream, in seconds.
    pub close_timeout_seconds: u64,
    /// Seconds without input from the client after which the server sends a whitespace keepalive, to detect dead
    /// connections. 0 turns this off.
    pub keepalive_seconds: u64,
    /// Number of retries after a failed authentication: 2 to 5. Up to 12 attempts that the client aborts, or
    /// that SCRAM refuses without testing the password, do not count.
    pub sasl_retries: u32,
    /// Number of retries after a failed resource binding: 5 to 10.
    pub bind_retries: u32,
}

/// STARTTLS policy of a plain-text listener.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StartTlsPolicy {
    /// Clients must start TLS before they can authenticate.
    #[default]
    Required,
    /// Clients may start TLS; without it they cannot use the mechanism PLAIN.
    Optional,
    /// TLS is not offered. For tests, or behind a proxy that terminates TLS.
    Off,
}

/// A setting whose value is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} must be {allowed}")]
pub struct ClientStreamConfigError {
    /// The name of the setting.
    pub key: &'static str,
    /// The allowed range.
    pub allowed: &'static str,
}

// === impl ClientStreamConfig ===

impl Default for ClientStreamConfig {
    fn default() -> Self {
        let limits = XmlLimits::default();
        Self {
            max_stanza_bytes: limits.max_stanza_bytes,
            max_stanza_bytes_before_auth: MIN_STANZA_LIMIT,
            max_bytes_before_auth: 64 * 1024,
            max_depth: limits.max_depth,
            max_attributes: limits.max_attributes,
            max_namespaces: limits.max_namespaces,
            max_name_bytes: limits.max_name_bytes,
            negotiation_timeout_seconds: 30,
            close_timeout_seconds: 5,
            keepalive_seconds: 300,
            sasl_retries: 3,
            bind_retries: 5,
        }
    }
}

impl ClientStreamConfig {
    /// Checks the ranges of the settings, including those that RFC 6120 prescribes.
    ///
    /// # Errors
    /// The first value that is out of bounds.
    pub fn validate(&self) -> Result<(), ClientStreamConfigError> {
        let check = |holds: bool, key, allowed| {
            if holds {
                Ok(())
            } else {
                Err(ClientStreamConfigError { key, allowed })
            }
        };
        let smallest = MIN_STANZA_LIMIT;
        check(
            self.max_stanza_bytes >= smallest,
            "max_stanza_bytes",
            "at least 10000",
        )?;
        check(
            self.max_stanza_bytes_before_auth >= smallest,
            "max_stanza_bytes_before_auth",
            "at least 10000",
        )?;
        check(
            self.max_bytes_before_auth >= self.max_stanza_bytes_before_auth,
            "max_bytes_before_auth",
            "at least max_stanza_bytes_before_auth",
        )?;
        check(self.max_depth >= 8, "max_depth", "at least 8")?;
        check(self.max_attributes >= 8, "max_attributes", "at least 8")?;
        check(self.max_namespaces >= 8, "max_namespaces", "at least 8")?;
        check(self.max_name_bytes >= 64, "max_name_bytes", "at least 64")?;
        let negotiation = self.negotiation_timeout_seconds;
        check(
            (1..=MAX_TIMEOUT_SECONDS).contains(&negotiation),
            "negotiation_timeout_seconds",
            "1 to 86400",
        )?;
        let close = self.close_timeout_seconds;
        check(
            (1..=MAX_TIMEOUT_SECONDS).contains(&close),
            "close_timeout_seconds",
            "1 to 86400",
        )?;
        check(
            self.keepalive_seconds <= MAX_TIMEOUT_SECONDS,
            "keepalive_seconds",
            "0 to 86400",
        )?;
        // RFC 6120 prescribes the ranges for SASL retries (§6.4.5) and bind retries (§7.7.3).
        check(
            (2..=5).contains(&self.sasl_retries),
            "sasl_retries",
            "2 to 5",
        )?;
        check(
            (5..=10).contains(&self.bind_retries),
            "bind_retries",
            "5 to 10",
        )
    }

    /// Returns the XML limits for an authenticated or unauthenticated client.
    pub fn limits(&self, authenticated: bool) -> XmlLimits {
        XmlLimits {
            max_stanza_bytes: if authenticated {
                self.max_stanza_bytes
            } else {
                self.max_stanza_bytes_before_auth
            },
            max_depth: self.max_depth,
            max_attributes: self.max_attributes,
            max_namespaces: self.max_namespaces,
            max_name_bytes: self.max_name_bytes,
        }
    }

    pub(crate) fn negotiation_timeout(&self) -> Duration {
        Duration::from_secs(self.negotiation_timeout_seconds)
    }

    pub(crate) fn close_timeout(&self) -> Duration {
        Duration::from_secs(self.close_timeout_seconds)
    }

    pub(crate) fn keepalive(&self) -> Option<Duration> {
        (self.keepalive_seconds > 0).then(|| Duration::from_secs(self.keepalive_seconds))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stanzas_of_10000_bytes_are_always_accepted_s13_12() {
        let config = ClientStreamConfig {
            max_stanza_bytes: 9_999,
            ..ClientStreamConfig::default()
        };
        assert_eq!(config.validate().unwrap_err().key, "max_stanza_bytes");
        let config = ClientStreamConfig {
            max_stanza_bytes_before_auth: 9_999,
            ..ClientStreamConfig::default()
        };
        assert_eq!(
            config.validate().unwrap_err().key,
            "max_stanza_bytes_before_auth"
        );
        assert_eq!(ClientStreamConfig::default().validate(), Ok(()));
    }

    #[test]
    fn retries_stay_within_s6_4_5_and_s7_7_3() {
        for sasl_retries in [1, 6] {
            let config = ClientStreamConfig {
                sasl_retries,
                ..ClientStreamConfig::default()
            };
            assert_eq!(
                config.validate().unwrap_err().to_string(),
                "sasl_retries must be 2 to 5"
            );
        }
        for bind_retries in [4, 11] {
            let config = ClientStreamConfig {
                bind_retries,
                ..ClientStreamConfig::default()
            };
            assert_eq!(config.validate().unwrap_err().key, "bind_retries");
        }
    }
}
