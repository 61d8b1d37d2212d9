//! Revokes logins that began before their account was removed or its password changed.
//!
//! Such a change closes existing sessions. A client that has authenticated but not bound has no session yet, and must
//! not get one: the name may have a new owner.

use std::collections::HashMap;

use rookery_stanza::BareJid;

/// How long an account removal or password change is remembered, in milliseconds. A client that authenticated just
/// before it must still be refused when it binds its resource, which it does within this time.
const RETENTION_MILLIS: u64 = 5 * 60 * 1000;
/// The tolerated clock skew between nodes, in milliseconds.
const MAX_CLOCK_SKEW_MILLIS: u64 = 250;

/// When each account was last removed or had its password changed, in unix milliseconds. Earlier logins may not bind.
#[derive(Debug, Default)]
pub(super) struct RevokedLogins(HashMap<BareJid, u64>);

// === impl RevokedLogins ===

impl RevokedLogins {
    /// Revokes the logins of this account that began before `now`.
    pub(super) fn revoke(&mut self, account: &BareJid, now: u64) {
        self.0.insert(account.clone(), now);
    }

    /// Whether the login of a client that connected at this time is revoked.
    pub(super) fn includes(&self, account: &BareJid, connected: Option<u64>) -> bool {
        let since = self.0.get(account);
        since.is_some_and(|since| {
            connected.is_some_and(|at| at.saturating_add(MAX_CLOCK_SKEW_MILLIS) < *since)
        })
    }

    /// Forgets the account removals and password changes that are too old to affect a login in progress.
    pub(super) fn forget(&mut self, now: u64) {
        self.0
            .retain(|_, since| now < since.saturating_add(RETENTION_MILLIS));
        self.0.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocation_covers_only_earlier_logins_of_the_account_and_expires() {
        let account = |name| BareJid::parse(name).unwrap();
        let (romeo, juliet) = (account("romeo@a.example"), account("juliet@a.example"));
        let mut revoked = RevokedLogins::default();
        revoked.revoke(&romeo, 10_000);
        assert!(revoked.includes(&romeo, Some(9_000)));
        for (account, connected) in [(&romeo, Some(9_900)), (&romeo, None), (&juliet, Some(0))] {
            assert!(!revoked.includes(account, connected));
        }
        revoked.forget(10_000 + RETENTION_MILLIS);
        assert!(!revoked.includes(&romeo, Some(9_000)));
    }
}
