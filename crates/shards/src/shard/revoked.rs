//! Logins that count no more: since they began, their account was removed, or got another password.
//!
//! Sessions end with that. But whoever has logged in and has no resource yet has no session, and must not get one: the name may be
//! somebody else's by now.

use std::collections::HashMap;

use rookery_stanza::BareJid;

/// How long it is remembered, in milliseconds: no connection takes so long until it has a resource.
const REMEMBERED: u64 = 5 * 60 * 1000;
/// How far the clocks of two nodes may be apart, in milliseconds.
const APART: u64 = 250;

/// Since when logins count, for accounts where that is not long ago; in unix milliseconds.
#[derive(Debug, Default)]
pub(super) struct Revoked(HashMap<BareJid, u64>);

// === impl Revoked ===

impl Revoked {
    /// Logins of this account that have begun by now count no more.
    pub(super) fn revoke(&mut self, account: &BareJid, now: u64) {
        self.0.insert(account.clone(), now);
    }

    /// Whether the login of a client that connected at this time counts no more.
    pub(super) fn includes(&self, account: &BareJid, connected: Option<u64>) -> bool {
        let since = self.0.get(account);
        since.is_some_and(|since| connected.is_some_and(|at| at.saturating_add(APART) < *since))
    }

    /// Forgets what is long ago.
    pub(super) fn forget(&mut self, now: u64) {
        self.0
            .retain(|_, since| now < since.saturating_add(REMEMBERED));
        self.0.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_earlier_logins_of_that_account_are_revoked_and_not_for_ever() {
        let account = |name| BareJid::parse(name).unwrap();
        let (romeo, juliet) = (account("romeo@a.example"), account("juliet@a.example"));
        let mut revoked = Revoked::default();
        revoked.revoke(&romeo, 10_000);
        assert!(revoked.includes(&romeo, Some(9_000)));
        for (account, connected) in [(&romeo, Some(9_900)), (&romeo, None), (&juliet, Some(0))] {
            assert!(!revoked.includes(account, connected));
        }
        revoked.forget(10_000 + REMEMBERED);
        assert!(!revoked.includes(&romeo, Some(9_000)));
    }
}
