//! `[tls]`: certificate files and TLS versions.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[tls]`: the default certificate, and the TLS settings for all hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct TlsConfig {
    /// PEM file with the certificate chain, the server's certificate first. If unset, a development certificate is
    /// generated in `data_dir`, which clients do not trust by default.
    pub certificate: Option<PathBuf>,
    /// PEM file with the private key of the certificate.
    pub key: Option<PathBuf>,
    /// PEM file with the authorities whose client certificates are accepted (SASL EXTERNAL). If unset,
    /// clients are not asked for a certificate.
    pub client_ca: Option<PathBuf>,
    /// PEM file with the revocation lists of these authorities. A certificate that one of them lists is
    /// refused.
    pub client_crl: Option<PathBuf>,
    /// The minimum TLS version: `1.2` or `1.3`.
    #[schemars(extend("x-reload" = false))]
    pub min_version: MinimumTlsVersion,
}

/// `[host.tls]`: a certificate for one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct HostTlsConfig {
    /// PEM file with the certificate chain, the host's own certificate first. If unset, `tls.certificate`
    /// is used.
    pub certificate: Option<PathBuf>,
    /// PEM file with the private key of the certificate.
    pub key: Option<PathBuf>,
}

/// The minimum TLS version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MinimumTlsVersion {
    /// TLS 1.2 and 1.3.
    #[default]
    #[serde(rename = "1.2")]
    Tls12,
    /// TLS 1.3 only.
    #[serde(rename = "1.3")]
    Tls13,
}
