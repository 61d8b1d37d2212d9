//! The recent failed logins of this node, with their causes.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_stanza::BareJid;

use crate::mechanism::SaslMechanism;

/// Maximum remembered logins. The oldest are dropped.
const MAX_FAILED_LOGINS: usize = 10_000;

/// The recent failed logins of this node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct FailedLogins(Arc<Mutex<VecDeque<FailedLogin>>>);

/// A failed SASL exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedLogin {
    /// When the login failed, in Unix milliseconds.
    pub at: u64,
    /// The account that the client claimed, or only the host if the login failed before that was known.
    pub account: BareJid,
    /// The client's IP address.
    pub address: IpAddr,
    /// The mechanism that the client chose, if the server knows it.
    pub mechanism: Option<SaslMechanism>,
    /// The cause, for operators. Unlike the client's error, it tells an unknown account from a wrong password.
    pub cause: &'static str,
}

impl FailedLogins {
    pub(crate) fn record(&self, login: FailedLogin) {
        let mut logins = self.0.lock();
        logins.truncate(MAX_FAILED_LOGINS - 1);
        logins.push_front(login);
    }

    /// Forgets the failed logins of an account.
    pub fn remove(&self, account: &BareJid) {
        self.0.lock().retain(|it| it.account != *account);
    }

    /// Forgets the failed logins at a host.
    pub fn remove_host(&self, host: &str) {
        self.0.lock().retain(|it| it.account.domain() != host);
    }

    /// Lists up to `limit` logins that pass `filter`, newest first.
    pub fn list(&self, limit: usize, filter: impl Fn(&FailedLogin) -> bool) -> Vec<FailedLogin> {
        let logins = self.0.lock();
        logins
            .iter()
            .filter(|it| filter(it))
            .take(limit)
            .cloned()
            .collect()
    }
}
