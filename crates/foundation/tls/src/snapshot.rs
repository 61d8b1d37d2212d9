//! Selects a certificate by SNI (RFC 6066 §3).

use std::collections::HashMap;
use std::sync::Arc;

use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::certificate::CertificateChainAndKey;
use crate::client_trust::SharedClientCertVerifier;
use crate::source::{ConfiguredCertificate, to_ascii_host};
use crate::uploaded::UploadedCertificate;

/// An immutable snapshot of all certificates. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct CertificateSnapshot {
    names: Arc<CertificateNameIndex>,
    /// The certificate for clients that send no SNI or an unknown name.
    fallback: Arc<CertificateChainAndKey>,
    client_verifier: SharedClientCertVerifier,
}

/// Certificates indexed by host name.
#[derive(Debug, Default)]
struct CertificateNameIndex {
    exact: HashMap<String, Arc<CertificateChainAndKey>>,
    /// Wildcard certificates, keyed by the part of the name after `*.`.
    wildcard: HashMap<String, Arc<CertificateChainAndKey>>,
}

// === impl CertificateSnapshot ===

impl CertificateSnapshot {
    /// Indexes certificates by name. The last of `sources` is the fallback; `None` if there is none.
    pub(crate) fn new(
        sources: &[ConfiguredCertificate],
        uploaded: &[UploadedCertificate],
        client_verifier: SharedClientCertVerifier,
    ) -> Option<Self> {
        let mut names = CertificateNameIndex::default();
        for ConfiguredCertificate { hosts, pair, .. } in sources {
            for host in hosts {
                names.add(host, &pair.value);
            }
        }
        for certificate in uploaded {
            names.add(&certificate.host, &certificate.pair);
        }
        for ConfiguredCertificate { pair, .. } in sources {
            for name in &pair.value.leaf.names {
                names.add(name, &pair.value);
            }
        }
        for certificate in uploaded {
            for name in certificate.subdomains() {
                names.add(name, &certificate.pair);
            }
        }
        Some(Self {
            names: Arc::new(names),
            fallback: Arc::clone(&sources.last()?.pair.value),
            client_verifier,
        })
    }

    /// Selects the certificate for an SNI name: the host's own, then an exact match, then a wildcard, then the default.
    pub(crate) fn select(&self, sni: Option<&str>) -> &Arc<CertificateChainAndKey> {
        let exact = sni.and_then(|host| self.names.exact.get(host));
        let wildcard = || {
            let (_, parent) = sni?.split_once('.')?;
            self.names.wildcard.get(parent)
        };
        exact.or_else(wildcard).unwrap_or(&self.fallback)
    }

    /// Returns a copy whose fallback is the certificate of `host`, for clients that send no SNI after STARTTLS.
    pub(crate) fn with_fallback_host(&self, host: &str) -> Self {
        Self {
            fallback: Arc::clone(self.select(Some(&to_ascii_host(host)))),
            ..self.clone()
        }
    }

    /// Whether both snapshots come from the same load of the certificate files.
    pub(crate) fn is_same_generation(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.names, &other.names)
    }

    /// Identifies the fallback certificate within this generation.
    pub(crate) fn fallback_id(&self) -> usize {
        Arc::as_ptr(&self.fallback).addr()
    }

    pub(crate) fn client_verifier(&self) -> SharedClientCertVerifier {
        Arc::clone(&self.client_verifier)
    }
}

impl ResolvesServerCert for CertificateSnapshot {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.select(hello.server_name()).certified))
    }
}

impl CertificateNameIndex {
    /// Adds a name, which may be a wildcard, unless an earlier certificate has it.
    fn add(&mut self, name: &str, pair: &Arc<CertificateChainAndKey>) {
        let (map, name) = match name.strip_prefix("*.") {
            Some(parent) => (&mut self.wildcard, parent),
            None => (&mut self.exact, name),
        };
        map.entry(name.to_owned())
            .or_insert_with(|| Arc::clone(pair));
    }
}
