//! Client-side checks of a running server, for `rookery check`, and the client that sets up a development server.

mod login;
mod nodes;
mod script;

use crate::error::BenchError;
use crate::harness::Harness;
use crate::options::{Mechanism, Mode, Options};

pub use login::{LoggedIn, login};
pub use nodes::{Flow, exchange};
pub use script::run_script;

/// The credentials of an existing account that a check logs in with.
#[derive(Clone)]
pub struct Account {
    /// The localpart of the account's JID.
    pub user: String,
    /// The domain, which is also the name that the certificate must have.
    pub domain: String,
    /// The account's password.
    pub password: String,
}

/// The TLS options with which a check connects.
#[derive(Clone, Debug, Default)]
pub struct Security {
    /// Use direct TLS (XEP-0368) instead of STARTTLS.
    pub direct_tls: bool,
    /// A PEM file with the trusted CAs; by default the system's.
    pub ca: Option<String>,
}

// === impl Account ===

impl Account {
    /// Builds a benchmark harness that logs in as this account.
    fn harness(&self, security: &Security) -> Result<Harness, BenchError> {
        Harness::new(Options {
            domain: self.domain.clone(),
            mode: if security.direct_tls {
                Mode::Tls
            } else {
                Mode::Starttls
            },
            ca: security.ca.clone(),
            mechanism: Mechanism::Scram,
            stream_management: true,
            users: 1,
            user: self.user.clone(),
            password: self.password.clone(),
            ..Options::default()
        })
    }
}
