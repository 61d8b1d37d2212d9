//! Certificate store: loads and reloads the certificates of all hosts.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rookery_lifecycle::Clock;
use rookery_telemetry::MetricRegistry;
use rustls::CipherSuite;
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;

use crate::acceptor::ClientTlsAcceptor;
use crate::certificate::CertificateChainAndKey;
use crate::client_trust::{SharedClientCertVerifier, verifier};
use crate::config::{HostTlsConfig, MinimumTlsVersion, TlsConfig};
use crate::error::CertificateError;
use crate::files::ReloadableFromFiles;
use crate::metrics::{CertificateMetrics, CertificateReloadResult};
use crate::nodes::{self, NodeTls};
use crate::servers::PeerAuthorities;
use crate::snapshot::CertificateSnapshot;
use crate::source::{ConfiguredCertificate, pair_paths, to_ascii_host};
use crate::uploaded::{HostCertificateStatus, UploadedCertificate};

/// Holds the certificates that the configuration names, and reloads them.
#[derive(Debug)]
pub struct CertificateStore {
    provider: Arc<CryptoProvider>,
    min_version: MinimumTlsVersion,
    clock: Clock,
    metrics: CertificateMetrics,
    files: Mutex<CertificateFiles>,
    current: RwLock<Arc<CertificateSnapshot>>,
    /// Signals that the CAs or revocation lists for clients may have changed.
    pub(crate) client_trust_changes: watch::Sender<()>,
    /// The CAs of each [`S2sTls`](crate::S2sTls).
    pub(crate) peer_authorities: Mutex<Vec<Arc<PeerAuthorities>>>,
}

/// Summary of a loaded certificate, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The section of the configuration file that names the certificate, such as `tls`.
    pub table: String,
    /// The path of the certificate chain file.
    pub path: PathBuf,
    /// The DNS names and IP addresses that the certificate is issued for.
    pub names: Vec<String>,
    /// When the certificate expires, in seconds since 1970-01-01T00:00:00Z.
    pub not_after: i64,
}

/// Result of a certificate reload. Unchanged files are not listed.
#[derive(Debug, Default)]
pub struct CertificateReloadReport {
    /// The configuration sections, such as `tls`, whose changed certificate files are now in use.
    pub changed: Vec<String>,
    /// The configuration sections whose changed certificate files are invalid, with the errors. Their previous
    /// certificates stay in use.
    pub refused: Vec<(String, CertificateError)>,
}

/// Selects the certificate for each handshake from the store's latest certificates, so that reloads take effect.
#[derive(Debug)]
struct CurrentCertificateResolver(Arc<CertificateStore>);

/// The configured certificate files and their reload state.
#[derive(Debug)]
struct CertificateFiles {
    /// The `[tls]` and `[host.tls]` settings that name the certificate files.
    configured: (TlsConfig, Vec<(String, HostTlsConfig)>),
    /// The configured certificates; never empty. The last one is the fallback for a missing or unknown SNI name.
    sources: Vec<ConfiguredCertificate>,
    uploaded: Vec<UploadedCertificate>,
    client_trust: Option<ReloadableFromFiles<SharedClientCertVerifier>>,
    nodes: Option<NodeTls>,
    /// The configuration sections, such as `tls`, whose certificate files were invalid at the last reload.
    invalid_tables: BTreeSet<String>,
}

const CLIENT_TRUST: &str = "tls.client_ca";
const PEER_TRUST: &str = "authorities";

/// Builds the crypto provider, with the cipher suites in the server's order of preference.
///
/// For TLS 1.3, AES-128-GCM comes first. Every peer supports it (RFC 8446 §9.1), and its handshakes
/// are cheaper: they hash with SHA-256, which CPUs accelerate, while AES-256-GCM uses SHA-384,
/// which few do.
fn provider() -> CryptoProvider {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    provider
}

// === impl CertificateStore ===

impl CertificateStore {
    /// Loads all configured certificates. `hosts` lists all hosts of the server. A host without its
    /// own certificate uses the one in `default`.
    pub fn load(
        default: &TlsConfig,
        hosts: &[(String, HostTlsConfig)],
        clock: Clock,
        registry: &MetricRegistry,
    ) -> Result<Arc<Self>, CertificateError> {
        let provider = Arc::new(provider());
        let files = CertificateFiles::load(default, hosts, &provider)?;
        let current = RwLock::new(Arc::new(files.snapshot()?));
        let store = Self {
            min_version: default.min_version,
            current,
            files: Mutex::new(files),
            client_trust_changes: watch::Sender::new(()),
            peer_authorities: Mutex::default(),
            metrics: CertificateMetrics::new(registry),
            provider,
            clock,
        };
        store.report_loaded(&store.files.lock());
        Ok(Arc::new(store))
    }

    /// Checks that all configured files can be loaded.
    ///
    /// # Errors
    /// Returns the first load error.
    pub fn check(
        default: &TlsConfig,
        hosts: &[(String, HostTlsConfig)],
    ) -> Result<(), CertificateError> {
        let files = CertificateFiles::load(default, hosts, &Arc::new(provider()))?;
        files.snapshot().map(drop)
    }

    /// Switches to the files that these settings name. The minimum TLS version does not change.
    ///
    /// # Errors
    /// Fails if a file is invalid. The previous certificates stay in use.
    pub fn configure(
        &self,
        default: &TlsConfig,
        hosts: &[(String, HostTlsConfig)],
    ) -> Result<(), CertificateError> {
        let mut files = self.files.lock();
        if files.configured.0 == *default && files.configured.1 == hosts {
            return Ok(());
        }
        let mut new = CertificateFiles::load(default, hosts, &self.provider)?;
        new.uploaded.clone_from(&files.uploaded);
        *self.current.write() = Arc::new(new.snapshot()?);
        self.client_trust_changes.send_replace(());
        new.nodes = files.nodes.take();
        // These files are not reloaded here. If they were invalid before, keep them marked as invalid.
        for table in [nodes::TABLE, PEER_TRUST] {
            new.invalid_tables.extend(files.invalid_tables.take(table));
        }
        *files = new;
        self.report_loaded(&files);
        Ok(())
    }

    /// Replaces the certificates that are not in files.
    pub fn set_uploaded(&self, uploaded: Vec<UploadedCertificate>) -> Result<(), CertificateError> {
        let mut files = self.files.lock();
        if files.uploaded != uploaded {
            files.uploaded = uploaded;
            let snapshot = Arc::new(files.snapshot()?);
            *self.current.write() = snapshot;
            self.update_expiry_metrics(&files);
        }
        Ok(())
    }

    /// Checks the certificate that the clients of `host` get.
    pub fn status(&self, host: &str) -> HostCertificateStatus {
        let host = to_ascii_host(host);
        HostCertificateStatus::of(self.snapshot().select(Some(&host)), &host, self.now())
    }

    /// Whether any certificate has not yet expired.
    pub fn has_unexpired(&self) -> bool {
        let (files, now) = (self.files.lock(), self.now());
        let own = files.sources.iter().map(|it| &it.pair.value);
        let mut all = own.chain(files.uploaded.iter().map(|it| &it.pair));
        all.any(|pair| pair.leaf.not_after.timestamp() > now)
    }

    /// Logs newly loaded certificates and updates the metrics.
    fn report_loaded(&self, files: &CertificateFiles) {
        for source in &files.sources {
            source.log(self.now());
        }
        self.update_expiry_metrics(files);
        if files.invalid_tables.is_empty() {
            self.metrics.record_load_success(self.now());
        }
    }

    /// Creates a TLS acceptor that offers these ALPN protocols: `xmpp-client` for direct TLS
    /// (XEP-0368 §3), none for STARTTLS.
    pub fn acceptor(self: &Arc<Self>, alpn: &[&str]) -> ClientTlsAcceptor {
        ClientTlsAcceptor::new(Arc::clone(self), alpn)
    }

    /// Reloads the certificate files that have changed; new TLS sessions use them. If a file is
    /// invalid, the previous certificate stays in use, and the error is reported, logged and
    /// counted only once. Blocks on file I/O.
    pub fn reload(&self) -> CertificateReloadReport {
        let mut files = self.files.lock();
        let mut report = CertificateReloadReport::default();
        for source in &mut files.sources {
            let refreshed = source.pair.refresh(self.now(), |paths, contents| {
                CertificateChainAndKey::make(paths, contents, &self.provider).map(Arc::new)
            });
            if matches!(refreshed, Some(Ok(()))) {
                source.log(self.now());
            }
            report.add(&source.table, refreshed);
        }
        if let Some(trust) = &mut files.client_trust {
            let refreshed = trust.refresh(self.now(), |paths, contents| {
                verifier(paths, contents, &self.provider)
            });
            report.add(CLIENT_TRUST, refreshed);
        }
        if let Some(nodes) = &files.nodes {
            report.add(nodes::TABLE, nodes.refresh(self.now()));
        }
        for authorities in &*self.peer_authorities.lock() {
            report.add(PEER_TRUST, authorities.refresh(self.now(), &self.provider));
        }
        if !report.changed.is_empty() {
            match files.snapshot() {
                Ok(loaded) => *self.current.write() = Arc::new(loaded),
                Err(error) => report.refused.push(("tls".to_owned(), error)),
            }
            self.update_expiry_metrics(&files);
        }
        if report.changed.iter().any(|it| it == CLIENT_TRUST) {
            self.client_trust_changes.send_replace(());
        }
        report.log_and_count(&self.metrics);
        self.update_reload_status(&mut files, &report);
        report
    }

    /// Includes the cluster's TLS files in reloads and metrics.
    pub fn track_node_tls(&self, nodes: NodeTls) {
        let mut files = self.files.lock();
        files.nodes = Some(nodes);
        self.update_expiry_metrics(&files);
    }

    /// The certificate files in use.
    pub fn certificates(&self) -> Vec<CertificateInfo> {
        self.files
            .lock()
            .sources
            .iter()
            .map(ConfiguredCertificate::info)
            .collect()
    }

    pub(crate) fn snapshot(&self) -> Arc<CertificateSnapshot> {
        Arc::clone(&self.current.read())
    }

    /// Builds a rustls configuration for HTTPS that always presents the current certificates.
    ///
    /// # Errors
    /// Fails if rustls rejects the provider or the versions.
    pub fn https(self: &Arc<Self>) -> Result<rustls::ServerConfig, rustls::Error> {
        let current: Arc<dyn ResolvesServerCert> =
            Arc::new(CurrentCertificateResolver(Arc::clone(self)));
        let config = rustls::ServerConfig::builder_with_provider(Arc::clone(&self.provider));
        let config = config.with_protocol_versions(self.versions())?;
        Ok(config.with_no_client_auth().with_cert_resolver(current))
    }

    pub(crate) fn provider(&self) -> &Arc<CryptoProvider> {
        &self.provider
    }

    /// The enabled TLS versions.
    pub(crate) fn versions(&self) -> &'static [&'static rustls::SupportedProtocolVersion] {
        const NEWEST: &[&rustls::SupportedProtocolVersion] = &[&rustls::version::TLS13];
        match self.min_version {
            MinimumTlsVersion::Tls12 => rustls::ALL_VERSIONS,
            MinimumTlsVersion::Tls13 => NEWEST,
        }
    }

    fn now(&self) -> i64 {
        self.clock.unix_seconds()
    }

    /// Records which configuration sections have invalid certificate files after a reload, and updates the metric.
    fn update_reload_status(&self, files: &mut CertificateFiles, report: &CertificateReloadReport) {
        files
            .invalid_tables
            .retain(|table| !report.changed.contains(table));
        let refused = report.refused.iter().map(|(table, _)| table.clone());
        files.invalid_tables.extend(refused);
        if !files.invalid_tables.is_empty() {
            self.metrics.record_load_failure();
        } else if !report.changed.is_empty() {
            self.metrics.record_load_success(self.now());
        }
    }

    fn update_expiry_metrics(&self, files: &CertificateFiles) {
        let infos: Vec<_> = files
            .sources
            .iter()
            .map(ConfiguredCertificate::info)
            .collect();
        let own = infos.iter().map(|info| (&*info.table, info.not_after));
        let nodes = files.nodes.iter();
        let nodes = nodes.map(|nodes| (nodes::TABLE, nodes.not_after()));
        let uploaded = files.uploaded.iter();
        let uploaded = uploaded.map(|it| (&*it.table, it.pair.leaf.not_after.timestamp()));
        self.metrics
            .set_expiry_times(own.chain(nodes).chain(uploaded).collect());
    }
}

impl ResolvesServerCert for CurrentCertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.snapshot().resolve(hello)
    }
}

// === impl CertificateFiles ===

impl CertificateFiles {
    fn load(
        default: &TlsConfig,
        hosts: &[(String, HostTlsConfig)],
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, CertificateError> {
        let mut sources = Vec::new();
        let mut others = Vec::new();
        for (host, config) in hosts {
            let table = format!("host[{host}].tls");
            let host = to_ascii_host(host);
            match pair_paths(&table, config.certificate.as_ref(), config.key.as_ref())? {
                Some(paths) => {
                    sources.push(ConfiguredCertificate::load(
                        table,
                        vec![host],
                        paths,
                        provider,
                    )?);
                }
                None => others.push(host),
            }
        }
        match pair_paths("tls", default.certificate.as_ref(), default.key.as_ref())? {
            Some(paths) => sources.push(ConfiguredCertificate::load(
                "tls".to_owned(),
                others,
                paths,
                provider,
            )?),
            None if others.is_empty() && !sources.is_empty() => sources.rotate_left(1),
            None => {
                return Err(CertificateError::NotConfigured {
                    table: "tls".to_owned(),
                });
            }
        }
        let client_trust = default.client_ca.as_ref().map(|ca| {
            let paths = [Some(ca), default.client_crl.as_ref()];
            let paths = paths.into_iter().flatten().cloned().collect();
            ReloadableFromFiles::load(paths, |paths, contents| verifier(paths, contents, provider))
        });
        Ok(Self {
            configured: (default.clone(), hosts.to_vec()),
            sources,
            client_trust: client_trust.transpose()?,
            nodes: None,
            uploaded: Vec::new(),
            invalid_tables: BTreeSet::new(),
        })
    }

    fn snapshot(&self) -> Result<CertificateSnapshot, CertificateError> {
        let verifier = match &self.client_trust {
            Some(trust) => Arc::clone(&trust.value),
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let snapshot = CertificateSnapshot::new(&self.sources, &self.uploaded, verifier);
        snapshot.ok_or_else(|| CertificateError::NotConfigured {
            table: "tls".to_owned(),
        })
    }
}

// === impl CertificateReloadReport ===

impl CertificateReloadReport {
    fn add(&mut self, table: &str, refreshed: Option<Result<(), CertificateError>>) {
        match refreshed {
            None => {}
            Some(Ok(())) => self.changed.push(table.to_owned()),
            Some(Err(error)) => self.refused.push((table.to_owned(), error)),
        }
    }

    fn log_and_count(&self, metrics: &CertificateMetrics) {
        for table in &self.changed {
            tracing::info!(table, "TLS files reloaded");
            metrics.reloads.of(CertificateReloadResult::Ok).increment();
            metrics.rejected.require_success();
        }
        for (table, error) in &self.refused {
            tracing::error!(table, %error, "cannot reload TLS files; the previous ones stay in use");
            metrics
                .reloads
                .of(CertificateReloadResult::Error)
                .increment();
        }
    }
}
