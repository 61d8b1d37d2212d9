//! Creates TLS sessions with the current certificates.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::UnixTime;
use rustls::server::NoServerSessionStorage;

use crate::error::TlsError;
use crate::session::TlsSession;
use crate::snapshot::CertificateSnapshot;
use crate::store::CertificateStore;
use crate::trust_watch::TrustWatch;

/// Creates the TLS sessions for one kind of client listener. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ClientTlsAcceptor {
    inner: Arc<ClientTlsAcceptorState>,
}

#[derive(Debug)]
struct ClientTlsAcceptorState {
    store: Arc<CertificateStore>,
    alpn: Vec<Vec<u8>>,
    /// Cached rustls configurations, one per fallback certificate. The fallback is the certificate
    /// that a client gets if it sends no SNI.
    cached_configs: Mutex<BTreeMap<usize, CachedTlsConfig>>,
}

/// A rustls configuration and the certificates that it was built from.
#[derive(Clone, Debug)]
struct CachedTlsConfig {
    from: Arc<CertificateSnapshot>,
    config: Arc<ServerConfig>,
}

// === impl ClientTlsAcceptor ===

impl ClientTlsAcceptor {
    /// Creates an acceptor that offers the protocols in `alpn`, such as `xmpp-client`. A client
    /// that offers only other protocols is refused (RFC 7301 §3.2). A client without ALPN is
    /// accepted, because XEP-0368 §3 only recommends it.
    pub(crate) fn new(store: Arc<CertificateStore>, alpn: &[&str]) -> Self {
        let alpn = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
        let made = Mutex::default();
        let acceptor = Self {
            inner: Arc::new(ClientTlsAcceptorState {
                store,
                alpn,
                cached_configs: made,
            }),
        };
        // Create and drop one TLS session, so that the first client does not have to wait for the
        // crypto library's random generator, whose first use takes tenths of a second. An error can
        // be ignored here, because the first real session reports it again.
        drop(acceptor.session());
        acceptor
    }

    /// Creates a TLS session for a newly accepted connection.
    pub fn session(&self) -> Result<TlsSession, TlsError> {
        self.session_for(None)
    }

    /// Creates a session after STARTTLS. A client that sends no SNI gets the certificate of `host`, the domain in its
    /// stream header (RFC 6120 §5.4.3.1, rule 4).
    pub fn session_for(&self, host: Option<&str>) -> Result<TlsSession, TlsError> {
        let current = self.inner.store.snapshot();
        let wanted = match host {
            None => CertificateSnapshot::clone(&current),
            Some(host) => current.with_fallback_host(host),
        };
        let CachedTlsConfig { from, config } = self.cached_config(wanted)?;
        TlsSession::new(config, from)
    }

    /// Completes when a handshake would refuse the client's certificate, because it has expired, is revoked, or its CA
    /// was removed. `None` if the client has presented none.
    pub fn refusal_of(
        &self,
        session: &TlsSession,
    ) -> Option<impl Future<Output = rustls::Error> + use<>> {
        let (store, chain) = (&self.inner.store, session.peer_certificates());
        let (own, others) = chain.split_first()?;
        let (store, own, others) = (Arc::clone(store), own.clone(), others.to_vec());
        let watch = TrustWatch::new(&store.client_trust_changes, chain);
        Some(watch.until_refused(move || {
            let verifier = store.snapshot().client_verifier();
            if !verifier.offer_client_auth() {
                return Err(rustls::CertificateError::UnknownIssuer.into());
            }
            verifier
                .verify_client_cert(&own, &others, UnixTime::now())
                .map(drop)
        }))
    }

    /// Returns the cached configuration for these certificates, or builds it and evicts outdated ones.
    fn cached_config(&self, wanted: CertificateSnapshot) -> Result<CachedTlsConfig, TlsError> {
        let mut all = self.inner.cached_configs.lock();
        if all
            .values()
            .next()
            .is_some_and(|made| !made.from.is_same_generation(&wanted))
        {
            all.clear();
        }
        if let Some(made) = all.get(&wanted.fallback_id()) {
            return Ok(made.clone());
        }
        let from = Arc::new(wanted);
        let config = Arc::new(self.config(&from)?);
        let made = CachedTlsConfig { from, config };
        all.insert(made.from.fallback_id(), made.clone());
        Ok(made)
    }

    fn config(&self, loaded: &Arc<CertificateSnapshot>) -> Result<ServerConfig, rustls::Error> {
        let provider = Arc::clone(self.inner.store.provider());
        let resolver: Arc<CertificateSnapshot> = Arc::clone(loaded);
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(self.inner.store.versions())?
            .with_client_cert_verifier(loaded.client_verifier())
            .with_cert_resolver(resolver);
        config.alpn_protocols.clone_from(&self.inner.alpn);
        // RFC 9266 §2: `tls-exporter` is defined for TLS 1.2 only with an extended master secret.
        config.require_ems = true;
        // Use the server's cipher suite order, which the certificate store defines.
        config.ignore_client_order = true;
        // Resumption uses stateless tickets. Their keys belong to this configuration, so a new certificate or CA
        // invalidates them.
        config.ticketer = rustls::crypto::aws_lc_rs::Ticketer::new()?;
        config.send_tls13_tickets = 1;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use rookery_lifecycle::Clock;
    use rookery_telemetry::MetricRegistry;
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, ServerName};
    use rustls::{ClientConfig, ClientConnection, RootCertStore};

    use super::*;
    use crate::{HostTlsConfig, TlsConfig, ensure_development_certificate, server_end_point};

    const HOSTS: [&str; 3] = ["first.example", "second.example", "münchen.example"];

    /// Creates a certificate from a separate CA for each host. Returns the host configurations and their trust roots.
    fn hosts(directory: &std::path::Path) -> (Vec<(String, HostTlsConfig)>, Vec<RootCertStore>) {
        let host = |host: &str| {
            let names = [crate::source::to_ascii_host(host)];
            let made =
                ensure_development_certificate(&directory.join(host), &names, &Clock::system());
            let made = made.unwrap();
            let mut roots = RootCertStore::empty();
            let authority = CertificateDer::from_pem_file(made.ca).unwrap();
            roots.add(authority).unwrap();
            let config = HostTlsConfig {
                certificate: Some(made.certificate),
                key: Some(made.key),
            };
            ((host.to_owned(), config), roots)
        };
        HOSTS.into_iter().map(host).unzip()
    }

    /// Runs the handshake of a client for `host`, which it sends as SNI only if `names` is set.
    fn run_handshake(
        session: &mut TlsSession,
        roots: &RootCertStore,
        host: &str,
        names: bool,
    ) -> bool {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions().unwrap();
        let mut config = config
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        config.enable_sni = names;
        let name = ServerName::try_from(crate::source::to_ascii_host(host)).unwrap();
        let mut client = ClientConnection::new(Arc::new(config), name).unwrap();
        while session.is_handshaking() {
            let mut wire = Vec::new();
            client.write_tls(&mut wire).unwrap();
            session.receive(&wire, &mut BytesMut::new()).unwrap();
            wire.clear();
            session.take_output(&mut wire);
            client.read_tls(&mut wire.as_slice()).unwrap();
            if client.process_new_packets().is_err() {
                return false;
            }
        }
        let seen = client.peer_certificates().unwrap().first().unwrap();
        assert_eq!(session.info().server_end_point, server_end_point(seen));
        true
    }

    #[test]
    fn client_without_sni_gets_the_certificate_of_the_stream_host_rfc6120_s5_4_3_1() {
        let directory = tempfile::tempdir().unwrap();
        let (hosts, roots) = hosts(directory.path());
        let registry = MetricRegistry::new();
        let store =
            CertificateStore::load(&TlsConfig::default(), &hosts, Clock::system(), &registry);
        let acceptor = store.unwrap().acceptor(&[]);
        for (host, roots) in HOSTS.into_iter().zip(&roots) {
            let mut session = acceptor.session_for(Some(host)).unwrap();
            assert!(run_handshake(&mut session, roots, host, false), "{host}");
            let mut session = acceptor.session_for(Some(HOSTS[1])).unwrap();
            assert!(
                run_handshake(&mut session, roots, host, true),
                "SNI takes precedence: {host}"
            );
            let mut session = acceptor.session().unwrap();
            let is_first = host == HOSTS[0];
            assert_eq!(
                run_handshake(&mut session, roots, host, false),
                is_first,
                "{host}"
            );
        }
        assert_eq!(
            acceptor.inner.cached_configs.lock().len(),
            HOSTS.len(),
            "one for each certificate"
        );
    }
}
