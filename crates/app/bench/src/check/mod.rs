//! Client-side checks of a running server, for `rookery check`. Also contains `run_script`, which a
//! development server uses to create its sample data.

mod login;
mod nodes;
mod probe;
mod script;

use crate::error::BenchError;
use crate::harness::BenchHarness;
use crate::options::{BenchOptions, BenchSaslMechanism, BenchTransportMode};

pub use login::{LoginCheckResult, login};
pub use nodes::{CrossNodeDeliveryResult, exchange};
pub use probe::{ProbeClient, ProbeSlot};
pub use script::run_script;

/// The credentials of an existing account that a check logs in with.
#[derive(Clone)]
pub struct LoginCheckCredentials {
    /// The localpart of the account's JID.
    pub user: String,
    /// The domain, which is also the name that the certificate must have.
    pub domain: String,
    /// The account's password.
    pub password: String,
}

/// The TLS options with which a check connects.
#[derive(Clone, Debug, Default)]
pub struct CheckTlsOptions {
    /// Use direct TLS (XEP-0368) instead of STARTTLS.
    pub direct_tls: bool,
    /// A PEM file with the trusted CAs; by default the system's.
    pub ca: Option<String>,
}

// === impl LoginCheckCredentials ===

impl LoginCheckCredentials {
    /// Builds a benchmark harness that logs in as this account.
    fn harness(&self, security: &CheckTlsOptions) -> Result<BenchHarness, BenchError> {
        BenchHarness::new(BenchOptions {
            domain: self.domain.clone(),
            mode: if security.direct_tls {
                BenchTransportMode::Tls
            } else {
                BenchTransportMode::Starttls
            },
            ca: security.ca.clone(),
            mechanism: BenchSaslMechanism::Best,
            stream_management: true,
            users: 1,
            user: self.user.clone(),
            password: self.password.clone(),
            ..BenchOptions::default()
        })
    }
}
