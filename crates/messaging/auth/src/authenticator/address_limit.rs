//! Limits the failed logins of each IP address.

use std::net::IpAddr;

use parking_lot::MutexGuard;
use rookery_lifecycle::IpRateLimiter;
use rookery_stream::SaslCondition;

use super::{Authenticator, LoginFailure};
use crate::exchange::SaslFailure;
use crate::login::SaslLogin;
use crate::mechanism::SaslMechanism;
use crate::metrics::LoginResult;

impl Authenticator {
    /// Whether several accounts have logged in from this address, as from behind a gateway.
    pub fn is_shared_address(&self, address: IpAddr) -> bool {
        self.inner.shared_addresses.contains(address)
    }

    /// Refuses the login if its IP address has had too many failed logins. `message` is the client's latest.
    pub(super) fn check_address_not_blocked(
        &self,
        login: &SaslLogin,
        mechanism: SaslMechanism,
        message: &[u8],
    ) -> Result<(), LoginFailure> {
        let now = self.inner.clock.now();
        if !self.failures().is_blocked(login.origin().address, now) {
            return Ok(());
        }
        let address = login.origin().address;
        if self.inner.shared_addresses.is_bystander(address, message) {
            self.inner.metrics.blocked.failed(address.to_canonical());
        }
        Err(LoginFailure {
            failure: SaslFailure {
                condition: SaslCondition::TemporaryAuthFailure,
                text: Some("too many failed logins; try again later"),
                is_incompatible: false,
            },
            text: None,
            mechanism: Some(mechanism),
            result: LoginResult::Policy,
            close: true,
            cause: None,
            may_be_a_guess: false,
        })
    }

    /// Locks the per-IP limiter of failed logins, and updates its limit from the current settings.
    fn failures(&self) -> MutexGuard<'_, IpRateLimiter> {
        let config = self.inner.settings.get();
        let mut failures = self.inner.failures.lock();
        failures.set_limit(config.failures_per_address, config.window());
        failures
    }

    pub(super) fn remember_failure(&self, address: IpAddr) {
        let now = self.inner.clock.now();
        let mut failures = self.failures();
        let was_blocked = failures.is_blocked(address, now);
        failures.count(address, now);
        if !was_blocked && failures.is_blocked(address, now) {
            tracing::warn!(%address, "IP address temporarily blocked after too many failed logins");
        }
        let networks = i64::try_from(failures.networks()).unwrap_or(i64::MAX);
        drop(failures);
        self.inner.metrics.addresses.set(networks);
    }
}
