//! TLS with other servers (RFC 6120 §13.7.2, RFC 7590).
//!
//! The peer's certificate, if any, is verified after the handshake. A server without a valid one may still
//! authenticate by dialback (XEP-0220).

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_lifecycle::ReloadableSettings;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, Error, RootCertStore, ServerConfig, SignatureScheme};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use crate::client_trust::{roots, trust_error};
use crate::error::CertificateError;
use crate::files::{FileContents, ReloadableFromFiles};
use crate::peer_verifier::S2sHandshakeVerifier;
use crate::source::to_ascii_host;
use crate::store::CertificateStore;
use crate::trust_watch::TrustWatch;

/// The application protocol of streams between servers (XEP-0368 §3).
const ALPN: &[u8] = b"xmpp-server";

/// Performs the TLS handshakes of s2s connections. Cheap to clone.
#[derive(Clone)]
pub struct S2sTls {
    store: Arc<CertificateStore>,
    provider: Arc<CryptoProvider>,
    authorities: Arc<PeerAuthorities>,
}

/// The CAs that are trusted for other servers.
#[derive(Debug)]
pub(crate) struct PeerAuthorities {
    /// Has no path for the system's CAs.
    file: Mutex<ReloadableFromFiles<Arc<WebPkiServerVerifier>>>,
    current: ReloadableSettings<Arc<WebPkiServerVerifier>>,
    changes: watch::Sender<()>,
}

/// The certificate chain that a remote server presented.
#[derive(Clone)]
pub struct PeerCertificateChain {
    /// The peer's certificates; empty unless the peer has proved that it holds the private key.
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// Why the peer's handshake signature could not be checked.
    pub(crate) unsupported: Option<Error>,
    pub(crate) pkix_verifier: ReloadableSettings<Arc<WebPkiServerVerifier>>,
    pub(crate) provider: Arc<CryptoProvider>,
}

/// Why a remote server's certificate does not authenticate a domain.
#[derive(Debug, thiserror::Error)]
pub enum PeerCertificateError {
    /// The server presented no certificate.
    #[error("the server presented no certificate")]
    Absent,
    /// The certificate's format or key is not supported.
    #[error("the certificate has a format or key too old or unusual to be checked: {0}")]
    Unsupported(Error),
    /// The domain is not a valid DNS name.
    #[error("the domain is not a valid DNS name")]
    Name,
    /// The certificate matches none of the domain's TLSA records (RFC 6698).
    #[error("the certificate matches none of the domain's TLSA records")]
    TlsaMismatch,
    /// The certificate is not valid for the domain.
    #[error("{}", describe_error(.0))]
    Invalid(Error),
}

/// Describes common certificate errors for operators.
fn describe_error(error: &Error) -> String {
    use rustls::CertificateError::{NotValidForName, NotValidForNameContext, UnknownIssuer};
    match error {
        Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {
            "the certificate is for other names".to_owned()
        }
        Error::InvalidCertificate(UnknownIssuer) => {
            "no trusted CA has signed the certificate, or an intermediate certificate is missing"
                .to_owned()
        }
        other => other.to_string(),
    }
}

/// Presents the local domain's certificate as the client certificate.
#[derive(Debug)]
struct OwnCertificateResolver(Arc<CertifiedKey>);

// === impl S2sTls ===

impl S2sTls {
    /// Creates the s2s TLS settings, which trust the CAs in the PEM file `authorities`, or else the system's CAs. The
    /// store reloads that file.
    ///
    /// # Errors
    /// Fails if no CA certificate can be loaded.
    pub fn new(
        store: &Arc<CertificateStore>,
        authorities: Option<&Path>,
    ) -> Result<Self, CertificateError> {
        let provider = Arc::clone(store.provider());
        let paths = Vec::from_iter(authorities.map(Path::to_owned));
        let file =
            ReloadableFromFiles::load(paths, |paths, pem| pkix_verifier(paths, pem, &provider))?;
        let authorities = Arc::new(PeerAuthorities {
            current: ReloadableSettings::new(Arc::clone(&file.value)),
            file: Mutex::new(file),
            changes: watch::Sender::new(()),
        });
        store.peer_authorities.lock().push(Arc::clone(&authorities));
        Ok(Self {
            store: Arc::clone(store),
            provider,
            authorities,
        })
    }

    /// Watches for the moments at which a peer must be verified again.
    pub fn watch(&self, peer: &PeerCertificateChain) -> TrustWatch {
        TrustWatch::new(&self.authorities.changes, &peer.chain)
    }

    /// Wakes every [watch](Self::watch), after a change of the rules for peers.
    pub fn recheck_peers(&self) {
        self.authorities.changes.send_replace(());
    }

    /// Checks that the CA file can be loaded, as [`new`](Self::new) would load it.
    ///
    /// # Errors
    /// Fails if the file cannot be read or holds no CA certificate.
    pub fn check_authorities(authorities: Option<&Path>) -> Result<(), CertificateError> {
        trusted_roots(authorities).map(drop)
    }

    /// Accepts a TLS connection from another server. `is_direct` selects direct TLS (XEP-0368)
    /// instead of STARTTLS.
    ///
    /// `domain` is the `to` of the stream header before STARTTLS. It selects the certificate for a peer that sends no
    /// SNI, as Prosody 0.12 does (RFC 6120 §5.4.3.1).
    ///
    /// # Errors
    /// The handshake fails.
    pub async fn accept(
        &self,
        socket: TcpStream,
        domain: Option<&str>,
        is_direct: bool,
    ) -> io::Result<(server::TlsStream<TcpStream>, PeerCertificateChain)> {
        let loaded = self.store.snapshot();
        let certificates = match domain {
            Some(domain) => Arc::new(loaded.with_fallback_host(domain)),
            None => loaded,
        };
        let verifier = S2sHandshakeVerifier::new(&self.provider);
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(self.store.versions())
            .map_err(io::Error::other)?
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(certificates);
        // Disable TLS session resumption: a resumed session has no handshake signature, which is
        // needed to authenticate the peer.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        if is_direct {
            config.alpn_protocols = vec![ALPN.to_vec()];
        }
        let stream = TlsAcceptor::from(Arc::new(config)).accept(socket).await?;
        let identity = self.identity(stream.get_ref().1.peer_certificates(), &verifier);
        Ok((stream, identity))
    }

    /// Whether the certificate of the local `domain` may be used as a TLS client certificate (RFC 5280 §4.2.1.12).
    pub fn allows_client_auth(&self, domain: &str) -> bool {
        let loaded = self.store.snapshot();
        loaded
            .select(Some(&to_ascii_host(domain)))
            .leaf
            .allows_client_auth
    }

    /// Performs the client handshake with the server of `remote`, presenting the certificate of `local`.
    ///
    /// # Errors
    /// The handshake fails.
    pub async fn connect(
        &self,
        socket: TcpStream,
        local: &str,
        remote: &str,
        is_direct: bool,
    ) -> io::Result<(client::TlsStream<TcpStream>, PeerCertificateChain)> {
        let name = ServerName::try_from(to_ascii_host(remote)).map_err(io::Error::other)?;
        let pair = Arc::clone(self.store.snapshot().select(Some(&to_ascii_host(local))));
        let own: Arc<dyn ResolvesClientCert> =
            Arc::new(OwnCertificateResolver(Arc::clone(&pair.certified)));
        let verifier = S2sHandshakeVerifier::new(&self.provider);
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(self.store.versions())
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(own);
        if is_direct {
            config.alpn_protocols = vec![ALPN.to_vec()];
        }
        let connector = TlsConnector::from(Arc::new(config));
        let stream = connector.connect(name, socket).await?;
        let identity = self.identity(stream.get_ref().1.peer_certificates(), &verifier);
        Ok((stream, identity))
    }

    fn identity(
        &self,
        chain: Option<&[CertificateDer<'static>]>,
        verifier: &S2sHandshakeVerifier,
    ) -> PeerCertificateChain {
        let signature = verifier.signature();
        let chain = chain.filter(|_| signature == Some(Ok(())));
        PeerCertificateChain {
            unsupported: signature.and_then(Result::err),
            chain: chain.unwrap_or_default().to_vec(),
            pkix_verifier: self.authorities.current.clone(),
            provider: Arc::clone(&self.provider),
        }
    }
}

impl PeerAuthorities {
    /// Reloads the file. Returns `None` if it is unchanged. Blocks on file I/O.
    pub(crate) fn refresh(
        &self,
        now: i64,
        provider: &Arc<CryptoProvider>,
    ) -> Option<Result<(), CertificateError>> {
        let mut file = self.file.lock();
        let refreshed = file.refresh(now, |paths, pem| pkix_verifier(paths, pem, provider))?;
        Some(refreshed.map(|()| {
            self.current.set(Arc::clone(&file.value));
            self.changes.send_replace(());
        }))
    }
}

fn pkix_verifier(
    paths: &[PathBuf],
    pem: &FileContents,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<WebPkiServerVerifier>, CertificateError> {
    let (path, trusted) = match paths.first() {
        Some(path) => (path.as_path(), roots(path, pem.get(0))?),
        None => (Path::new("/etc/ssl/certs"), system_roots()),
    };
    WebPkiServerVerifier::builder_with_provider(Arc::new(trusted), Arc::clone(provider))
        .build()
        .map_err(|error| trust_error(path, &error))
}

/// The authorities in this PEM file, or else those that the system trusts.
pub(crate) fn trusted_roots(authorities: Option<&Path>) -> Result<RootCertStore, CertificateError> {
    let Some(path) = authorities else {
        return Ok(system_roots());
    };
    let pem = std::fs::read(path).map_err(|error| trust_error(path, &error))?;
    roots(path, &pem)
}

/// Loads the system's trusted CAs. If there are none, no certificate is valid.
fn system_roots() -> RootCertStore {
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        tracing::warn!(%error, "cannot read a CA certificate from the system trust store; that CA is not trusted");
    }
    let mut trusted = RootCertStore::empty();
    trusted.add_parsable_certificates(found.certs);
    trusted
}

impl fmt::Debug for S2sTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S2sTls").finish_non_exhaustive()
    }
}

// === impl PeerCertificateChain ===

impl PeerCertificateChain {
    /// Checks that the peer's certificate is currently valid for this domain (RFC 9525 §6). Even if
    /// the peer is the TLS client, it is checked as a server certificate, because few CAs issue
    /// client certificates.
    ///
    /// # Errors
    /// Why the certificate is not valid for the domain.
    pub fn verify_domain(&self, domain: &str) -> Result<(), PeerCertificateError> {
        if let Some(error) = &self.unsupported {
            return Err(PeerCertificateError::Unsupported(error.clone()));
        }
        let (own, others) = self
            .chain
            .split_first()
            .ok_or(PeerCertificateError::Absent)?;
        let name =
            ServerName::try_from(to_ascii_host(domain)).map_err(|_| PeerCertificateError::Name)?;
        let verified =
            self.pkix_verifier
                .get()
                .verify_server_cert(own, others, &name, &[], UnixTime::now());
        verified.map(drop).map_err(PeerCertificateError::Invalid)
    }
}

impl fmt::Debug for PeerCertificateChain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerCertificateChain")
            .field("certificates", &self.chain.len())
            .finish_non_exhaustive()
    }
}

// === impl OwnCertificateResolver ===

impl ResolvesClientCert for OwnCertificateResolver {
    fn resolve(
        &self,
        _root_hint_subjects: &[&[u8]],
        _sigschemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
