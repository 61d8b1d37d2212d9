//! Certificate and TLS session errors.

use std::io;
use std::path::PathBuf;

use rustls::AlertDescription;

use crate::actual_content::UnexpectedFileContent;
use crate::metrics::TlsHandshakeResult;
use crate::pem::PemBlockKind;

/// Why certificates could not be loaded. Each message names the file and what to do.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A configuration table names no certificate, and there is no fallback.
    #[error("{table}.certificate is not set: name a PEM file with the certificate chain")]
    NotConfigured {
        /// The configuration table that lacks a certificate, such as `tls`.
        table: String,
    },
    /// A configuration table names a certificate or a key, but not both.
    #[error("{table}.{missing} is not set: certificate and key belong together, name both")]
    Incomplete {
        /// The incomplete configuration table, such as `tls`.
        table: String,
        /// The name of the missing setting.
        missing: &'static str,
    },
    /// A certificate or key file cannot be read.
    #[error("cannot read {path}: {source}; check the path and that the server may read it")]
    Unreadable {
        /// The path of the unreadable file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A certificate or key file cannot be written.
    #[error("cannot write {path}: {source}; check that the directory exists and is writable")]
    Unwritable {
        /// The path of the file or directory that cannot be written.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A file is too large to be a certificate chain or a key.
    #[error(
        "{path} is larger than {limit} bytes, too large for a certificate or key file; check the path"
    )]
    TooLarge {
        /// The path of the oversized file.
        path: PathBuf,
        /// The maximum file size in bytes.
        limit: u64,
    },
    /// A file was written to while it was read.
    #[error("{path} changed while it was being read; retrying shortly")]
    ChangedDuringRead {
        /// The path of the file that kept changing.
        path: PathBuf,
    },
    /// A file has the wrong content. The message never quotes it, because it may be a key.
    #[error("{path} holds no {wanted} that can be read: {}", instead.advice(path, *wanted))]
    Unusable {
        /// The path of the file with the wrong content.
        path: PathBuf,
        /// The kind of PEM block that the file should hold.
        wanted: PemBlockKind,
        /// What the file holds instead.
        instead: UnexpectedFileContent,
    },
    /// A private key is damaged or of an unsupported type.
    #[error(
        "the key in {path} is damaged or of an unsupported type: generate a new key (RSA with 2048 bits or more, \
         ECDSA with P-256, P-384 or P-521, or Ed25519) and get a certificate for it"
    )]
    UnknownKey {
        /// The path of the key file.
        path: PathBuf,
    },
    /// A file of CA certificates or revocation lists cannot be used to verify certificates.
    #[error("{path} cannot be used to verify certificates: {reason}")]
    Trust {
        /// The path of the CA or revocation list file.
        path: PathBuf,
        /// The error text from rustls.
        reason: String,
    },
    /// The key does not match the certificate.
    #[error(
        "the key in {key} belongs to no certificate in {certificate}: name the key that the certificate was requested with. \
         For a matching pair, openssl pkey -pubout -in {key} prints the same as \
         openssl x509 -pubkey -noout -in {certificate}"
    )]
    KeyMismatch {
        /// The certificate's file.
        certificate: PathBuf,
        /// The key's file.
        key: PathBuf,
    },
    /// A configured name is not a valid DNS name.
    #[error("{table}.name {name:?} is not a DNS name: use a name like cluster.example.org")]
    Name {
        /// The configuration table with the invalid name.
        table: String,
        /// The configured name, which is not a DNS name.
        name: String,
    },
    /// A node's certificate does not contain the cluster's name.
    #[error(
        "{path} is issued for {names}, not for {wanted}, so the other nodes would refuse it: add that DNS name to \
         the certificates of all nodes, or set cluster.tls.name to a name that they all have"
    )]
    ClusterNameMissing {
        /// The certificate's file.
        path: PathBuf,
        /// The DNS names that the certificate is issued for.
        names: String,
        /// The cluster name that the certificate should contain.
        wanted: String,
    },
    /// A development certificate could not be generated.
    #[error("cannot generate a development certificate: {0}")]
    Development(#[from] rcgen::Error),
    /// The TLS library refuses the configuration.
    #[error("invalid TLS configuration: {0}")]
    Library(#[from] rustls::Error),
}

/// Why a TLS session failed. The caller should still send the pending output, which may hold an alert.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum TlsError {
    /// The peer violated the TLS protocol or sent a fatal alert.
    #[error("TLS failed: {0}")]
    Protocol(#[from] rustls::Error),
    /// Plaintext was to be sent before the handshake was complete.
    #[error("cannot send data before the TLS handshake is complete")]
    Handshaking,
}

// === impl TlsError ===

impl TlsError {
    /// The metric label for a handshake that failed with this error.
    pub fn handshake_result(&self) -> TlsHandshakeResult {
        let Self::Protocol(error) = self else {
            return TlsHandshakeResult::Other;
        };
        match error {
            rustls::Error::AlertReceived(alert) if about_certificate(*alert) => {
                TlsHandshakeResult::Certificate
            }
            rustls::Error::AlertReceived(_) => TlsHandshakeResult::ClientAlert,
            rustls::Error::InvalidCertificate(_)
            | rustls::Error::InvalidCertRevocationList(_)
            | rustls::Error::NoCertificatesPresented
            | rustls::Error::UnsupportedNameType => TlsHandshakeResult::Certificate,
            rustls::Error::FailedToGetCurrentTime
            | rustls::Error::FailedToGetRandomBytes
            | rustls::Error::General(_)
            | rustls::Error::Other(_) => TlsHandshakeResult::Other,
            _ => TlsHandshakeResult::Protocol,
        }
    }
}

/// Whether the alert means that the client rejects our certificate.
fn about_certificate(alert: AlertDescription) -> bool {
    matches!(
        alert,
        AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA
    )
}
