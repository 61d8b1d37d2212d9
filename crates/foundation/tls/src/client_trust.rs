//! Verifiers for the certificates of connecting clients (RFC 6120 §13.7.2) and cluster nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use crate::certificate::chain;
use crate::error::CertificateError;
use crate::files::FileContents;
use crate::pem::{self, PemBlockKind};

/// A shared rustls verifier that accepts or rejects a client's certificate during the handshake.
pub(crate) type SharedClientCertVerifier = Arc<dyn ClientCertVerifier>;

/// Accepts only client certificates that are valid for one given name.
#[derive(Debug)]
struct ClientCertNameVerifier {
    authorities: SharedClientCertVerifier,
    name: ServerName<'static>,
}

/// Builds a verifier for optional client certificates from a CA file and an optional revocation
/// list file. An untrusted or revoked certificate fails the handshake, as RFC 6120 §13.7.2.2.1
/// (sub-case 3) allows.
pub(crate) fn verifier(
    paths: &[PathBuf],
    contents: &FileContents,
    provider: &Arc<CryptoProvider>,
) -> Result<SharedClientCertVerifier, CertificateError> {
    let mut paths = paths.iter();
    let ca = paths.next().cloned().unwrap_or_default();
    let roots = Arc::new(roots(&ca, contents.get(0))?);
    let mut builder = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider))
        .allow_unauthenticated();
    let mut blamed = ca;
    if let Some(path) = paths.next() {
        let lists: Vec<CertificateRevocationListDer<'static>> =
            pem::read(path, contents.get(1), PemBlockKind::RevocationList)?;
        builder = builder.with_crls(lists).allow_unknown_revocation_status();
        blamed.clone_from(path);
    }
    builder
        .build()
        .map_err(|error| trust_error(&blamed, &error))
}

/// Builds a verifier that requires a certificate for `name` from one of these CAs.
pub(crate) fn name_verifier(
    authorities: Arc<RootCertStore>,
    name: ServerName<'static>,
    provider: &Arc<CryptoProvider>,
) -> Result<SharedClientCertVerifier, VerifierBuilderError> {
    let authorities =
        WebPkiClientVerifier::builder_with_provider(authorities, Arc::clone(provider)).build()?;
    Ok(Arc::new(ClientCertNameVerifier { authorities, name }))
}

/// Parses the CA certificates in the PEM text of the file `path`. Fails if there is none.
pub(crate) fn roots(path: &Path, pem: &[u8]) -> Result<RootCertStore, CertificateError> {
    let mut roots = RootCertStore::empty();
    for authority in chain(path, pem)? {
        roots
            .add(authority)
            .map_err(|error| trust_error(path, &error))?;
    }
    Ok(roots)
}

/// Wraps a rustls error. Its text is safe to show, because CA certificates and revocation lists are public.
pub(crate) fn trust_error(path: &Path, error: &dyn std::error::Error) -> CertificateError {
    CertificateError::Trust {
        path: path.to_owned(),
        reason: error.to_string(),
    }
}

// === impl ClientCertNameVerifier ===

impl ClientCertVerifier for ClientCertNameVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.authorities.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self
            .authorities
            .verify_client_cert(end_entity, intermediates, now)?;
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, &self.name)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.supported_verify_schemes()
    }
}
