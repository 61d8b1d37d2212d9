//! TLS for streams: certificates with reload, SNI, and sessions without I/O, over rustls.
//!
//! * [`CertificateStore`] holds what [`Config`] and [`HostConfig`] name, and keeps it current ([`watch`]).
//! * [`Acceptor`] makes a [`TlsSession`] for each connection, with what is current then.
//! * [`TlsSession`] takes ciphertext in and gives plaintext out, and the other way round. Whoever owns
//!   the socket moves the bytes.
//! * [`findings`] says what clients may not like about the certificates.
//! * [`clean_pem`] reads files for other libraries as this one does.
//! * [`ServerTls`] is for streams with other servers.
//! * [`NodeTls`] is how the nodes of a cluster know each other.
//! * [`server_end_point`] and [`xmpp_addresses`] read what SASL needs from certificates.
//!
//! This crate does not know what a stream is: it never looks at the plaintext.

mod acceptor;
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
mod instead;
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
pub use client_identity::xmpp_addresses;
pub use config::{Config, HostConfig, MinimumVersion};
pub use dane::Association;
pub use development::{Development, ensure_development_certificate};
pub use end_point::server_end_point;
pub use error::{CertificateError, TlsError};
pub use findings::{Finding, findings, uncovered_services};
pub use instead::Instead;
pub use metrics::{HandshakeResult, ReloadResult};
pub use nodes::{NodeConfig, NodeStream, NodeTls};
pub use pem::{Wanted, clean_pem};
pub use servers::{ServerIdentity, ServerTls, Unproven};
pub use session::{TlsInfo, TlsSession};
pub use source::ascii;
pub use store::{CertificateInfo, CertificateStore, ReloadReport};
pub use watch::watch;
