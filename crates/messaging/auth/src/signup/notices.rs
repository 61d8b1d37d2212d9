//! Queue of the new accounts that operators have not been notified of.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use rookery_stanza::BareJid;
use tokio::sync::Notify;

/// Maximum accounts that one notice names. Further ones are counted.
const MAX_LISTED: usize = 20;

/// One node's new accounts, by host.
#[derive(Debug, Default)]
pub struct SignupNotices {
    hosts: Mutex<BTreeMap<String, NewAccounts>>,
    filled: Notify,
}

/// A host's new accounts since its last notice.
#[derive(Debug, Default)]
pub struct NewAccounts {
    /// The first accounts, each with its inviter.
    pub listed: Vec<(BareJid, Option<BareJid>)>,
    /// The number of further accounts.
    pub unlisted: u64,
}

impl SignupNotices {
    pub(super) fn push(&self, account: &BareJid, inviter: Option<&BareJid>) {
        let mut hosts = self.hosts.lock();
        let new = hosts.entry(account.domain().to_owned()).or_default();
        if new.listed.len() < MAX_LISTED {
            new.listed.push((account.clone(), inviter.cloned()));
        } else {
            new.unlisted += 1;
        }
        self.filled.notify_one();
    }

    /// Empties the queue.
    pub fn take(&self) -> BTreeMap<String, NewAccounts> {
        std::mem::take(&mut self.hosts.lock())
    }

    /// Waits until an account has been queued since the last call.
    pub async fn filled(&self) {
        self.filled.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wave_is_counted_and_hides_no_account_of_another_host() {
        let queue = SignupNotices::default();
        let wave = (0..500).map(|number| format!("{number}@a.example"));
        for account in wave.chain(["x@b.example".to_owned()]) {
            queue.push(&BareJid::parse(&account).unwrap(), None);
        }
        let hosts = queue.take().into_values();
        let counts: Vec<_> = hosts.map(|it| (it.listed.len(), it.unlisted)).collect();
        assert_eq!(counts, [(20, 480), (1, 0)]);
        assert!(queue.take().is_empty());
    }
}
