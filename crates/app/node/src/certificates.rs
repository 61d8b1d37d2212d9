//! Loads the configured certificates, or a development certificate.

use std::io::ErrorKind;
use std::slice;
use std::sync::Arc;

use rookery_lifecycle::Clock;
use rookery_telemetry::MetricRegistry;
use rookery_tls::{
    CertificateStore, CertificateWarning, HostTlsConfig, NodeTls, ensure_development_certificate,
    to_ascii_host, uncovered_services,
};

use crate::directory::DataDirectory;
use crate::error::NodeError;
use crate::hosts::{HostsChanged, normalized_hosts};
use crate::{acme, federation};
use rookery_config::RookeryConfig;

/// Maximum stored hosts that the development certificate names. Clients refuse a very large certificate.
const MAX_DEVELOPMENT_NAMES: usize = 100;

/// The key of the development CA, in the TLS directory.
const CA_KEY: &str = "ca-key.pem";

impl DataDirectory {
    /// Reads the key of the development CA, if there is one.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn ca_key(&self) -> Result<Option<Vec<u8>>, NodeError> {
        let path = self.tls().join(CA_KEY);
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read
                .map(Some)
                .map_err(|source| NodeError::File { path, source }),
        }
    }

    /// Replaces the key of the development CA. The next start issues the certificates with it.
    ///
    /// # Errors
    /// When the files cannot be written.
    pub fn replace_ca_key(&self, key: &[u8]) -> Result<(), NodeError> {
        if self.ca_key()?.as_deref() == Some(key) {
            return Ok(());
        }
        Self::prepare(&self.tls())?;
        let path = self.tls().join("ca.pem");
        match std::fs::remove_file(&path) {
            Err(source) if source.kind() != ErrorKind::NotFound => {
                Err(NodeError::File { path, source })
            }
            _ => crate::directory::write_private(&self.tls().join(CA_KEY), key),
        }
    }
}

/// Loads the certificates of the file's hosts. A host without a configured certificate gets a development certificate.
pub(crate) fn load(
    config: &RookeryConfig,
    directory: &DataDirectory,
    clock: &Clock,
    registry: &MetricRegistry,
) -> Result<Arc<CertificateStore>, NodeError> {
    let (tls, hosts) = files(config, &[], directory, clock)?;
    if config.tls.certificate != tls.certificate && !config.acme.enabled {
        tracing::warn!(
            hosts = hosts_without_certificate(&hosts).join(","),
            ca = %directory.tls().join("ca.pem").display(),
            "no certificate is configured: using a development certificate, which clients accept only if they \
             trust its CA; set tls.certificate and tls.key"
        );
    }
    let store = CertificateStore::load(&tls, &hosts, clock.clone(), registry)?;
    Ok(store)
}

/// Switches to the certificates of changed hosts or of a reloaded configuration. The caller has validated them.
pub(crate) fn reload(
    store: &CertificateStore,
    change: HostsChanged<'_>,
    directory: &DataDirectory,
    clock: &Clock,
) -> Result<(), NodeError> {
    store.set_uploaded(change.certificates)?;
    let (tls, hosts) = files(change.file, &change.without_certificate, directory, clock)?;
    store.configure(&tls, &hosts)?;
    if tls != change.file.tls {
        // The development certificate may have new names under the same path.
        store.reload();
    }
    Ok(())
}

/// Returns the TLS settings of the server and of each host. Fills in a development or ACME certificate where none is
/// configured. The development certificate also names `stored_hosts`.
fn files(
    config: &RookeryConfig,
    stored_hosts: &[String],
    directory: &DataDirectory,
    clock: &Clock,
) -> Result<(rookery_tls::TlsConfig, Vec<(String, HostTlsConfig)>), NodeError> {
    let mut tls = config.tls.clone();
    let hosts = hosts(config);
    let mut without = hosts_without_certificate(&hosts);
    if tls.certificate.is_none() && !without.is_empty() {
        without.extend(stored_hosts.iter().take(MAX_DEVELOPMENT_NAMES).cloned());
        let made = ensure_development_certificate(&directory.tls(), &without, clock)?;
        if config.acme.enabled {
            rookery_acme::install_placeholder(&directory.tls(), &made)?;
            let path = rookery_acme::certificate_path(&directory.tls());
            tls.certificate = Some(path.clone());
            tls.key = Some(path);
            return Ok((tls, hosts));
        }
        tls.certificate = Some(made.certificate);
        tls.key = Some(made.key);
    }
    Ok((tls, hosts))
}

/// The hosts that have no certificate of their own.
fn hosts_without_certificate(hosts: &[(String, HostTlsConfig)]) -> Vec<String> {
    let without = hosts.iter().filter(|(_, host)| host.certificate.is_none());
    without.map(|(name, _)| name.clone()).collect()
}

/// Whether two configurations differ in their certificate files or hosts.
pub(crate) fn differ(one: &RookeryConfig, other: &RookeryConfig) -> bool {
    one.tls != other.tls || hosts(one) != hosts(other)
}

/// Test-loads the configured certificates, and returns the hosts that they cover.
pub(crate) fn load_all(config: &RookeryConfig) -> Result<Vec<(String, HostTlsConfig)>, NodeError> {
    let mut hosts = hosts(config);
    if config.tls.certificate.is_none() {
        hosts.retain(|(_, host)| host.certificate.is_some());
    }
    if config.tls.certificate.is_some() || !hosts.is_empty() {
        CertificateStore::check(&config.tls, &hosts)?;
    }
    Ok(hosts)
}

/// Test-loads the configured certificates, and returns warnings about problems for which clients or other nodes may
/// reject them.
///
/// # Errors
/// The first certificate that cannot be used.
pub fn check(config: &RookeryConfig) -> Result<Vec<CertificateWarning>, NodeError> {
    let hosts = load_all(config)?;
    let mut findings = rookery_tls::certificate_warnings(&config.tls, &hosts, &Clock::system())?;
    if config.federation.is_enabled() {
        findings.extend(service_findings(config, &hosts)?);
    }
    if config.cluster.listen.is_some() {
        let nodes = NodeTls::load(&config.cluster.tls)?;
        findings.extend(nodes.iter().flat_map(NodeTls::warnings));
    }
    Ok(findings)
}

/// Warns about service domains, such as `conference.HOST`, that no certificate covers.
/// `configured` lists the hosts that have a certificate in the configuration.
fn service_findings(
    config: &RookeryConfig,
    configured: &[(String, HostTlsConfig)],
) -> Result<Vec<CertificateWarning>, NodeError> {
    let mut domains = federation::service_domains(config);
    let ordered = acme::certificate_names(config);
    if !config.acme.enabled || ordered.is_empty() {
        return Ok(uncovered_services(&config.tls, configured, &domains)?);
    }
    domains.retain(|domain| !ordered.contains(&to_ascii_host(domain)));
    let mut findings = Vec::new();
    for domain in domains {
        let uncovered = || uncovered_services(&config.tls, configured, slice::from_ref(&domain));
        if configured.is_empty() || !uncovered()?.is_empty() {
            findings.push(CertificateWarning {
                is_certain: true,
                path: rookery_acme::certificate_path(&config.data_dir.join("tls")),
                text: format!(
                    "will not name {domain}, so servers that require certificates cannot reach that \
                     service: add it to acme.names"
                ),
            });
        }
    }
    Ok(findings)
}

fn hosts(config: &RookeryConfig) -> Vec<(String, HostTlsConfig)> {
    normalized_hosts(config)
        .map(|(jid, host)| (jid.domain().to_owned(), host.tls.clone()))
        .collect()
}
