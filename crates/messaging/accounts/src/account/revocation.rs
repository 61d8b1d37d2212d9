//! Refuses logins and closes sessions whose [credential version](rookery_storage::access) is outdated.

use rookery_delivery::{BindParams, SessionCloseReason};
use rookery_storage::AccountAccess;

use super::Account;
use super::effect::AccountEffects;
use super::session::AccountSession;

impl Account {
    /// Whether a bind is not allowed by the credential version and ban as they were loaded.
    pub(super) fn refuses(&self, bind: &BindParams, now: u64) -> bool {
        bind.connected_at.is_some()
            && !self
                .access
                .allows(bind.credential_version, bind.client, now)
    }

    /// Sets the stored credential version and ban. Returns whether that revokes a session.
    pub(super) fn set_access(&mut self, access: AccountAccess, now: u64) -> bool {
        self.access = access;
        self.sessions.iter().any(|it| self.is_revoked(it, now))
    }

    pub(super) fn is_revoked(&self, session: &AccountSession, now: u64) -> bool {
        let version = session.credential_version;
        version.is_some() && !self.access.allows(version, session.client, now)
    }

    pub(super) fn close_revoked(&mut self, now: u64, out: &mut AccountEffects) {
        let revoked = self.sessions.iter().filter(|it| self.is_revoked(it, now));
        for id in revoked.map(|it| it.key.id).collect::<Vec<_>>() {
            self.displace(id, SessionCloseReason::NotAuthorized, out);
        }
    }
}
