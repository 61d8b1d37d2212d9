//! Certificate verifier for TLS handshakes with other servers. It accepts any certificate; whether that is valid for
//! the peer's domain is checked after the handshake.
//!
//! rustls cannot check the handshake signature of some certificates that servers still use: X.509 version 1, an
//! unknown critical extension, an RSA key below 2048 bits. Such a peer is treated like one without a certificate, so
//! it can still use dialback.

use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::public_key::PublicKey;

/// The sizes of RSA keys, in bits, whose signatures aws-lc verifies.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;

/// Verifies one handshake, and records whether the peer has proved that it holds its certificate's key.
#[derive(Debug)]
pub(crate) struct S2sHandshakeVerifier {
    provider: Arc<CryptoProvider>,
    signature: OnceLock<Result<(), Error>>,
}

impl S2sHandshakeVerifier {
    pub(crate) fn new(provider: &Arc<CryptoProvider>) -> Arc<Self> {
        Arc::new(Self {
            provider: Arc::clone(provider),
            signature: OnceLock::new(),
        })
    }

    /// The result of checking the handshake signature. `None` if the peer sent none.
    pub(crate) fn signature(&self) -> Option<Result<(), Error>> {
        self.signature.get().cloned()
    }

    /// Records the result of checking the peer's handshake signature. A wrong signature aborts the handshake
    /// (RFC 8446 §4.4.3); one that rustls cannot check does not.
    fn record(
        &self,
        certificate: &CertificateDer<'_>,
        checked: Result<HandshakeSignatureValid, Error>,
    ) -> Result<HandshakeSignatureValid, Error> {
        let result = match checked {
            Ok(_) => Ok(()),
            Err(error @ Error::InvalidCertificate(CertificateError::BadSignature)) => {
                let bits = unsupported_rsa_bits(certificate).ok_or(error)?;
                Err(Error::General(format!("RSA key of {bits} bits")))
            }
            Err(error @ Error::InvalidCertificate(_)) => Err(error),
            Err(error) => return Err(error),
        };
        self.signature.get_or_init(|| result);
        Ok(HandshakeSignatureValid::assertion())
    }
}

/// The size of the certificate's RSA key, if it is outside of [`RSA_BITS`].
fn unsupported_rsa_bits(certificate: &CertificateDer<'_>) -> Option<usize> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let PublicKey::RSA(key) = certificate.public_key().parsed().ok()? else {
        return None;
    };
    let bytes = key.modulus.iter().skip_while(|byte| **byte == 0).count();
    Some(bytes * 8).filter(|bits| !RSA_BITS.contains(bits))
}

impl ServerCertVerifier for S2sHandshakeVerifier {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        self.record(cert, verify_tls12_signature(message, cert, dss, algorithms))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        self.record(cert, verify_tls13_signature(message, cert, dss, algorithms))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for S2sHandshakeVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn verify_client_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls12_signature(self, message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls13_signature(self, message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ServerCertVerifier::supported_verify_schemes(self)
    }
}
