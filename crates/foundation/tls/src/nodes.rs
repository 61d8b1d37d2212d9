//! Mutual TLS between cluster nodes. Each presents a certificate for the cluster's name.
//!
//! Unlike `TlsSession`, this does its own I/O, because the RPC transport between nodes needs sockets.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ResolvesServerCert;
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::certificate::{CertificateChainAndKey, CertificateFields};
use crate::client_trust::{SharedClientCertVerifier, name_verifier, roots, trust_error};
use crate::error::CertificateError;
use crate::files::{FileContents, ReloadableFromFiles};
use crate::source::to_ascii_host;
use crate::trust_watch::TrustWatch;
use crate::warnings::{self, CertificateWarning};

/// The name of the configuration table for TLS between nodes.
pub(crate) const TABLE: &str = "cluster.tls";

/// ALPN id of HTTP/2, which carries the calls between nodes (RFC 9113 §3.2).
const HTTP2: &[u8] = b"h2";

/// `[cluster.tls]`: mutual TLS between the nodes. Set all three files or none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NodeTlsConfig {
    /// PEM file with the certificate chain that this node presents, its own certificate first.
    pub certificate: Option<PathBuf>,
    /// PEM file with the private key of the certificate.
    pub key: Option<PathBuf>,
    /// PEM file with the CAs that sign the nodes' certificates. During a CA rotation, include the old and the new one.
    /// Removing a CA disconnects the nodes that still have its certificates.
    pub ca: Option<PathBuf>,
    /// The DNS name in the certificates of all nodes of this cluster. These CAs must issue no other certificate for
    /// it. It does not have to resolve.
    pub name: String,
}

/// Accepts and opens TLS connections between cluster nodes, always with the current certificate. Cheap to clone.
#[derive(Clone)]
pub struct NodeTls {
    inner: Arc<NodeTlsState>,
}

/// A TLS connection with another node.
pub type NodeTlsStream = TlsStream<TcpStream>;

struct NodeTlsState {
    provider: Arc<CryptoProvider>,
    name: ServerName<'static>,
    files: Mutex<ReloadableFromFiles<Arc<NodeRustlsConfigs>>>,
    current: RwLock<Arc<NodeRustlsConfigs>>,
    reloads: watch::Sender<()>,
}

/// The rustls configurations for incoming and outgoing node connections.
#[derive(Debug)]
struct NodeRustlsConfigs {
    server_config: Arc<ServerConfig>,
    client_config: Arc<ClientConfig>,
    client_verifier: SharedClientCertVerifier,
    server_verifier: Arc<WebPkiServerVerifier>,
    leaf: CertificateFields,
    /// Reasons why the other nodes will refuse this certificate, as of the last load.
    warnings: Vec<CertificateWarning>,
}

// === impl NodeTlsConfig ===

impl NodeTlsConfig {
    /// Paths of the certificate, key and CA files, or `None` if none is set.
    fn paths(&self) -> Result<Option<[PathBuf; 3]>, CertificateError> {
        let missing = match (&self.certificate, &self.key, &self.ca) {
            (None, None, None) => return Ok(None),
            (Some(certificate), Some(key), Some(ca)) => {
                return Ok(Some([certificate.clone(), key.clone(), ca.clone()]));
            }
            (None, ..) => "certificate",
            (_, None, _) => "key",
            (.., None) => "ca",
        };
        Err(CertificateError::Incomplete {
            table: TABLE.to_owned(),
            missing,
        })
    }
}

impl Default for NodeTlsConfig {
    fn default() -> Self {
        Self {
            certificate: None,
            key: None,
            ca: None,
            name: "rookery-cluster".to_owned(),
        }
    }
}

// === impl NodeTls ===

impl NodeTls {
    /// Loads the configured files. Returns `None` if none is set.
    ///
    /// # Errors
    /// When a file cannot be used, or the other nodes would refuse the certificate for its name.
    pub fn load(config: &NodeTlsConfig) -> Result<Option<Self>, CertificateError> {
        let Some(paths) = config.paths()? else {
            return Ok(None);
        };
        let name = to_ascii_host(&config.name);
        let name = ServerName::try_from(name).map_err(|_| CertificateError::Name {
            table: TABLE.to_owned(),
            name: config.name.clone(),
        })?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let files = ReloadableFromFiles::load(paths.to_vec(), |paths, contents| {
            NodeRustlsConfigs::make(paths, contents, &name, &provider).map(Arc::new)
        })?;
        warnings::log(TABLE, &files.value.warnings);
        let inner = NodeTlsState {
            current: RwLock::new(Arc::clone(&files.value)),
            files: Mutex::new(files),
            reloads: watch::Sender::new(()),
            provider,
            name,
        };
        Ok(Some(Self {
            inner: Arc::new(inner),
        }))
    }

    /// Reloads changed files. Returns `None` if nothing changed. Blocks on file I/O.
    pub(crate) fn refresh(&self, now: i64) -> Option<Result<(), CertificateError>> {
        let NodeTlsState { provider, name, .. } = &*self.inner;
        let mut files = self.inner.files.lock();
        let refreshed = files.refresh(now, |paths, contents| {
            NodeRustlsConfigs::make(paths, contents, name, provider).map(Arc::new)
        });
        if matches!(refreshed, Some(Ok(()))) {
            warnings::log(TABLE, &files.value.warnings);
            *self.inner.current.write() = Arc::clone(&files.value);
            self.inner.reloads.send_replace(());
        }
        refreshed
    }

    /// Reasons why the other nodes will refuse this node's certificate, as far as they can be detected locally.
    pub fn warnings(&self) -> Vec<CertificateWarning> {
        self.current().warnings.clone()
    }

    /// When the certificate in use expires, in seconds since 1970-01-01T00:00:00Z.
    pub(crate) fn not_after(&self) -> i64 {
        self.current().leaf.not_after.timestamp()
    }

    /// Performs the server handshake with another node.
    ///
    /// # Errors
    /// Fails if the peer's certificate is from another CA or lacks the cluster's name.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<NodeTlsStream> {
        let config = Arc::clone(&self.current().server_config);
        Ok(TlsAcceptor::from(config).accept(socket).await?.into())
    }

    /// Performs the client handshake with another node. If that node rejects this node's
    /// certificate, the error appears only on the first read.
    ///
    /// # Errors
    /// Fails if the peer is not a node of this cluster.
    pub async fn connect(&self, socket: TcpStream) -> io::Result<NodeTlsStream> {
        let config = Arc::clone(&self.current().client_config);
        let name = self.inner.name.clone();
        Ok(TlsConnector::from(config)
            .connect(name, socket)
            .await?
            .into())
    }

    /// Completes when a handshake would refuse the peer's certificate, because it has expired or its CA was removed.
    pub fn refusal_of(&self, stream: &NodeTlsStream) -> impl Future<Output = io::Error> + use<> {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let (tls, chain) = (self.clone(), chain.to_vec());
        let is_incoming = matches!(stream, TlsStream::Server(_));
        TrustWatch::new(&self.inner.reloads, &chain)
            .until_refused(move || tls.verify(&chain, is_incoming).map_err(io::Error::other))
    }

    fn verify(&self, chain: &[CertificateDer<'_>], is_incoming: bool) -> Result<(), rustls::Error> {
        let (own, others) = chain
            .split_first()
            .ok_or(rustls::Error::NoCertificatesPresented)?;
        let (current, name, now) = (self.current(), &self.inner.name, UnixTime::now());
        if is_incoming {
            current
                .client_verifier
                .verify_client_cert(own, others, now)?;
        } else {
            current
                .server_verifier
                .verify_server_cert(own, others, name, &[], now)?;
        }
        Ok(())
    }

    fn current(&self) -> Arc<NodeRustlsConfigs> {
        Arc::clone(&self.inner.current.read())
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NodeTls").field(&self.inner.name).finish()
    }
}

// === impl NodeRustlsConfigs ===

impl NodeRustlsConfigs {
    /// Builds the rustls server and client configurations from the contents of the certificate, key and CA files.
    fn make(
        paths: &[PathBuf],
        contents: &FileContents,
        name: &ServerName<'static>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, CertificateError> {
        let [certificate, key, ca] = paths else {
            return Err(CertificateError::NotConfigured {
                table: TABLE.to_owned(),
            });
        };
        let pair =
            CertificateChainAndKey::make(&[certificate.clone(), key.clone()], contents, provider)?;
        let wanted = name.to_str();
        if !pair.leaf.covers_host(&wanted) {
            return Err(CertificateError::ClusterNameMissing {
                path: certificate.clone(),
                names: pair.leaf.names.join(", "),
                wanted: wanted.into_owned(),
            });
        }
        let authorities = Arc::new(roots(ca, contents.get(2))?);
        let own = Arc::new(SingleCertAndKey::from(Arc::clone(&pair.certified)));
        let resolver: Arc<dyn ResolvesServerCert> = own.clone();
        let verifier = name_verifier(Arc::clone(&authorities), name.clone(), provider)
            .map_err(|error| trust_error(ca, &error))?;
        let server_verifier =
            WebPkiServerVerifier::builder_with_provider(authorities, Arc::clone(provider))
                .build()
                .map_err(|error| trust_error(ca, &error))?;
        let findings = refusal(&pair, &server_verifier, name).map(|reason| CertificateWarning {
            is_certain: true,
            path: certificate.clone(),
            text: format!(
                "{reason}: the other nodes refuse it, if they trust the authorities in {} as this one does",
                ca.display()
            ),
        });
        let mut server_config = ServerConfig::builder_with_provider(Arc::clone(provider))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(Arc::clone(&verifier))
            .with_cert_resolver(resolver);
        let mut client_config = ClientConfig::builder_with_provider(Arc::clone(provider))
            .with_protocol_versions(&[&TLS13])?
            .with_webpki_verifier(Arc::clone(&server_verifier))
            .with_client_cert_resolver(own);
        server_config.alpn_protocols = vec![HTTP2.to_vec()];
        client_config.alpn_protocols = vec![HTTP2.to_vec()];
        // Node connections are few and long-lived, so disable resumption and authenticate each one in full.
        server_config.send_tls13_tickets = 0;
        client_config.resumption = Resumption::disabled();
        Ok(Self {
            server_config: Arc::new(server_config),
            client_config: Arc::new(client_config),
            client_verifier: verifier,
            server_verifier,
            leaf: pair.leaf,
            warnings: findings.into_iter().collect(),
        })
    }
}

/// Why a cluster node that trusts these CAs would refuse this certificate. `None` if it would accept it.
fn refusal(
    pair: &CertificateChainAndKey,
    verifier: &WebPkiServerVerifier,
    name: &ServerName<'static>,
) -> Option<String> {
    let (own, others) = pair.certified.cert.split_first()?;
    let verified = verifier.verify_server_cert(own, others, name, &[], UnixTime::now());
    let issuer = &pair.leaf.issuer;
    match verified {
        Ok(_) => None,
        Err(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => {
            Some(format!(
                "does not lead to a configured CA; the chain or CA file lacks the certificate of {issuer}"
            ))
        }
        Err(error) => Some(format!("cannot be verified, {error}")),
    }
}
