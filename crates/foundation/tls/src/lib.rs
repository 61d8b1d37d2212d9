//! TLS for streams: certificates with reload, SNI, and sessions without I/O, over rustls.
//!
//! * [`CertificateStore`] holds the certificates from [`TlsConfig`] and [`HostTlsConfig`], and reloads them ([`watch`]).
//! * [`ClientTlsAcceptor`] creates a [`TlsSession`] with the current certificates for each connection.
//! * [`TlsSession`] converts between ciphertext and plaintext. The owner of the socket does the I/O.
//! * [`certificate_warnings`] reports certificate problems that clients may hit.
//! * [`clean_pem`] normalises PEM files for other libraries.
//! * [`S2sTls`] secures server-to-server streams.
//! * [`client_config`] and [`libpq_client_config`] secure connections to a database.
//! * [`NodeTls`] provides mutual TLS between cluster nodes.
//! * [`TrustWatch`] keeps a connection from outliving its certificate.
//! * [`server_end_point`] and [`xmpp_addresses`] extract the certificate data that SASL needs.
//!
//! This crate does not know what a stream is: it never looks at the plaintext.

mod acceptor;
mod actual_content;
mod certificate;
mod client;
mod client_identity;
mod client_trust;
mod config;
mod dane;
mod development;
mod end_point;
mod error;
mod files;
mod libpq_verifier;
mod metrics;
mod nodes;
mod peer_verifier;
mod pem;
mod servers;
mod session;
mod snapshot;
mod source;
mod store;
mod trust_watch;
mod uploaded;
mod warnings;
mod watch;

#[cfg(test)]
mod tests;

pub use acceptor::ClientTlsAcceptor;
pub use actual_content::UnexpectedFileContent;
pub use client::{client_config, libpq_client_config};
pub use client_identity::xmpp_addresses;
pub use config::{HostTlsConfig, MinimumTlsVersion, TlsConfig};
pub use dane::TlsaRecord;
pub use development::{DevelopmentCertificateFiles, ensure_development_certificate};
pub use end_point::server_end_point;
pub use error::{CertificateError, TlsError};
pub use libpq_verifier::ServerNameCheck;
pub use metrics::{CertificateReloadResult, TlsHandshakeResult};
pub use nodes::{NodeTls, NodeTlsConfig, NodeTlsStream};
pub use pem::{PemBlockKind, clean_pem};
pub use servers::{PeerCertificateChain, PeerCertificateError, S2sTls};
pub use session::{TlsSession, TlsSessionInfo};
pub use source::to_ascii_host;
pub use store::{CertificateInfo, CertificateReloadReport, CertificateStore};
pub use trust_watch::TrustWatch;
pub use uploaded::{HostCertificateStatus, UploadedCertificate};
pub use warnings::{CertificateWarning, certificate_warnings, uncovered_services};
pub use watch::watch;
