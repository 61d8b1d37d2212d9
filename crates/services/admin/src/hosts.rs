//! Hosts, as operators see them.

use std::collections::BTreeMap;
use std::fmt;

use async_trait::async_trait;

use crate::error::AdminResult;
use crate::values::Secret;

/// The nodes that have not confirmed a change. They apply it when they next read the store.
pub type PendingNodes = Vec<u64>;

/// Administration of hosts. Names are normalised, and options are written as `OPTION=VALUE`.
#[async_trait]
pub trait HostControl: Send + Sync + fmt::Debug {
    /// Returns a host's settings.
    fn settings(&self, host: &str) -> AdminResult<HostSettings>;

    /// Describes the certificate that a host's clients get; `None` if no server runs.
    fn certificate(&self, host: &str) -> Option<CertificateSummary>;

    /// Fails unless the host is in the store, so that it can be changed.
    async fn check_is_stored(&self, host: &str) -> AdminResult<()>;

    /// Stores a new host, and serves it on all nodes.
    async fn add(
        &self,
        host: &str,
        options: &[String],
        certificate: Option<PemCertificate>,
    ) -> AdminResult<PendingNodes>;

    /// Changes options of a stored host.
    async fn configure(&self, host: &str, options: &[String]) -> AdminResult<PendingNodes>;

    /// Replaces or removes the certificate of a stored host.
    async fn set_certificate(
        &self,
        host: &str,
        certificate: Option<PemCertificate>,
    ) -> AdminResult<PendingNodes>;

    /// Stops serving a stored host. Its accounts and rooms stay in the store.
    async fn remove(&self, host: &str) -> AdminResult<PendingNodes>;
}

/// The settings of a host.
#[derive(Debug)]
pub struct HostSettings {
    /// False if the host is in the configuration file.
    pub is_stored: bool,
    /// The value of every option.
    pub options: BTreeMap<String, String>,
    /// The domains that the host lists in service discovery.
    pub services: Vec<String>,
}

/// A certificate chain and its key, in PEM.
#[derive(Debug)]
pub struct PemCertificate {
    /// The host's certificate and its issuers.
    pub chain: String,
    /// The private key.
    pub key: Secret,
}

/// The certificate that a host's clients get.
#[derive(Debug, Default)]
pub struct CertificateSummary {
    /// The names that the certificate is issued for.
    pub names: Vec<String>,
    /// When the certificate expires, in Unix milliseconds.
    pub expires: u64,
    /// Why clients refuse the certificate.
    pub problems: Vec<String>,
}
