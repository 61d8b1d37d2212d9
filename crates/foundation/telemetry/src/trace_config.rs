//! The `[tracing]` settings.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[tracing]`: exports traces of logins and stanzas across all nodes over OTLP/gRPC, for example to the OpenTelemetry
/// Collector, Tempo or Jaeger. Traces contain no messages and no user addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TracingConfig {
    /// Whether tracing is on. Set it on all nodes of a cluster.
    pub enabled: bool,
    /// Where the collector listens: `http://host:4317`, or `https://` with a certificate that the system trusts.
    pub endpoint: String,
    /// Sampling rate: 100 traces one in 100, and 1 traces all. It applies to logins, and to the
    /// batches of stanzas that are read from connections.
    pub one_in: u64,
    /// A file with extra headers for the collector, such as a token. One `name: value` per line.
    pub headers_file: Option<PathBuf>,
}

/// An invalid `[tracing]` setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TracingConfigError {
    /// The endpoint is not a valid URL.
    #[error("tracing.endpoint \"{0}\" is not a valid URL; use a form like http://collector:4317")]
    Endpoint(String),
    /// The sampling rate is 0.
    #[error("tracing.one_in must be at least 1; set tracing.enabled to false to trace nothing")]
    OneIn,
}

// === impl TracingConfig ===

impl Default for TracingConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            endpoint: "http://localhost:4317".to_owned(),
            one_in: 100,
            headers_file: None,
        }
    }
}

impl TracingConfig {
    /// Checks the settings without contacting the collector.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), TracingConfigError> {
        let endpoint = &self.endpoint;
        let host = endpoint
            .strip_prefix("http://")
            .or(endpoint.strip_prefix("https://"));
        let is_host = |host: &str| {
            !host.is_empty() && !host.starts_with('/') && host.chars().all(|c| c.is_ascii_graphic())
        };
        if !host.is_some_and(is_host) {
            return Err(TracingConfigError::Endpoint(endpoint.clone()));
        }
        if self.one_in == 0 {
            return Err(TracingConfigError::OneIn);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_endpoint_and_zero_sampling_interval_are_rejected() {
        let with = |endpoint: &str, one_in| {
            let endpoint = endpoint.to_owned();
            let config = TracingConfig {
                endpoint,
                one_in,
                ..TracingConfig::default()
            };
            config.validate().map_err(|error| error.to_string())
        };
        assert_eq!(TracingConfig::default().validate(), Ok(()));
        assert_eq!(with("https://collector.example:4317", 1), Ok(()));
        for endpoint in [
            "",
            "collector:4317",
            "http://",
            "http:///v1/traces",
            "http://a b",
        ] {
            let error = with(endpoint, 1).unwrap_err();
            assert!(error.starts_with("tracing.endpoint "), "{error}");
        }
        let error = with("http://collector:4317", 0).unwrap_err();
        assert!(error.starts_with("tracing.one_in must"), "{error}");
    }
}
