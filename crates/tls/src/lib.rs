//! TLS for streams: certificates with reload, SNI, and sessions without I/O, over rustls.
//!
//! * [`CertificateStore`] holds the certificates from [`Config`] and [`HostConfig`], and reloads them ([`watch`]).
//! * [`Acceptor`] creates a [`TlsSession`] with the current certificates for each connection.
//! * [`TlsSession`] converts between ciphertext and plaintext. The owner of the socket does the I/O.
//! * [`findings`] reports certificate problems that clients may hit.
//! * [`clean_pem`] normalises PEM files for other libraries.
//! * [`ServerTls`] secures server-to-server streams.
//! * [`NodeTls`] provides mutual TLS between cluster nodes.
//! * [`server_end_point`] and [`xmpp_addresses`] extract the certificate data that SASL needs.
//!
//! This crate does not know what a stream is: it never looks at the plaintext.

mod acceptor;
mod actual_content;
mod certificate;
mod client_identity;
mod client_trust;
mod config;
mod dane;
mod development;
mod end_point;
mod error;
mod files;
mod findings;
mod metrics;
mod nodes;
mod peer_verifier;
mod pem;
mod servers;
mod session;
mod source;
mod store;
mod watch;

#[cfg(test)]
mod tests;

pub use acceptor::Acceptor;
pub use actual_content::ActualContent;
pub use client_identity::xmpp_addresses;
pub use config::{Config, HostConfig, MinimumVersion};
pub use dane::TlsaRecord;
pub use development::{DevelopmentFiles, ensure_development_certificate};
pub use end_point::server_end_point;
pub use error::{CertificateError, TlsError};
pub use findings::{Finding, findings, uncovered_services};
pub use metrics::{HandshakeResult, ReloadResult};
pub use nodes::{NodeConfig, NodeStream, NodeTls};
pub use pem::{PemKind, clean_pem};
pub use servers::{IdentityError, ServerIdentity, ServerTls};
pub use session::{TlsInfo, TlsSession};
pub use source::ascii;
pub use store::{CertificateInfo, CertificateStore, ReloadReport};
pub use watch::watch;
