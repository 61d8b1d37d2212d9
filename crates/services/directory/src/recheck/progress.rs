//! The state that one periodic check leaves for the next. It outlasts a change of the directory's settings.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_auth::directory::RevocationCause;
use rookery_stanza::BareJid;
use tokio::sync::RwLock;
use tokio::time::Instant;

use super::users::Logins;

#[derive(Default)]
pub(crate) struct Progress {
    /// The answers that would log an account out, with the time at which each was first given.
    pub(super) doubts: Mutex<HashMap<BareJid, (RevocationCause, Instant)>>,
    /// The accounts whose last lookup has timed out, with its time.
    pub(super) timed_out: Mutex<HashMap<BareJid, Instant>>,
    pub(super) sweeps: Mutex<HashMap<BareJid, Sweep>>,
    /// Each revocation holds a share until it has ended the sessions. A check takes the whole lock before it stops.
    pub(super) revoking: RwLock<()>,
}

/// The state of the visit of a host's idle accounts. Its position is in the store.
#[derive(Clone, Default)]
pub(super) struct Sweep {
    /// The accounts of the last check of sessions and push registrations; `None` while that is held back.
    pub(super) active: Option<Arc<Logins>>,
    /// Whether the page is visited again, for the answers that must be repeated.
    pub(super) is_repeated: bool,
}

impl Progress {
    pub(super) fn note_lookup(&self, accounts: &[BareJid], is_timeout: bool) {
        let mut timed_out = self.timed_out.lock();
        for account in accounts {
            timed_out.remove(account);
            timed_out.extend(is_timeout.then(|| (account.clone(), Instant::now())));
        }
    }

    /// Forgets other hosts than these, and answers that are older than `max_age`.
    pub(super) fn prune(&self, hosts: &[BareJid], max_age: Duration) {
        let hosts: HashSet<_> = hosts.iter().collect();
        self.sweeps.lock().retain(|it, _| hosts.contains(it));
        self.doubts.lock().retain(|_, it| it.1.elapsed() < max_age);
        self.timed_out.lock().retain(|_, it| it.elapsed() < max_age);
    }
}
