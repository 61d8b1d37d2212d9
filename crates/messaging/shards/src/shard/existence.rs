//! Checks whether the recipients of presence probes exist, if their accounts are not in memory.
//!
//! A login probes the user's contacts (RFC 6121 §4.3.1), and no answer means offline. But a subscription to a
//! nonexistent account must end (§4.3.2), so the store is queried once for each account.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_accounts::SharedAccountContext;
use rookery_delivery::{RoutedPayload, RoutedStanzas};
use rookery_lifecycle::Clock;
use rookery_stanza::{BareJid, Jid, PresenceType, Stanza};

use super::ShardStanzaBatch;
use super::store_jobs::StoreJobBatcher;
use crate::shard::AccountRemovalNotifier;

/// The capacity of the cache of existing accounts. A full cache is cleared.
const MAX_CACHED_ACCOUNTS: usize = 65_536;

/// Recipients of presence probes whose accounts are not in memory, and must be looked up in the store.
#[derive(Debug, Default)]
pub(super) struct AccountExistenceChecks {
    /// The accounts to check, each with the sender of the probe.
    queued: Vec<(BareJid, Jid)>,
    known: Arc<AccountExistenceCache>,
}

/// A cache of the hashes of accounts that are known to exist.
#[derive(Debug, Default)]
struct AccountExistenceCache {
    hashes: Mutex<HashSet<u64>>,
    hasher: RandomState,
}

// === impl AccountExistenceCache ===

impl AccountExistenceCache {
    fn has(&self, account: &BareJid) -> bool {
        let hash = self.hasher.hash_one(account);
        self.hashes.lock().contains(&hash)
    }

    fn add(&self, account: &BareJid) {
        let mut hashes = self.hashes.lock();
        if hashes.len() >= MAX_CACHED_ACCOUNTS {
            hashes.clear();
        }
        hashes.insert(self.hasher.hash_one(account));
    }
}

// === impl StoreJobBatcher ===

impl StoreJobBatcher {
    /// Queues an existence check for a probed account that is not in memory.
    pub(super) fn queue_existence_check(
        &mut self,
        account: &BareJid,
        from: Jid,
        rules: &SharedAccountContext,
    ) {
        let is_here = rules.hosts.get(account.domain()).is_some();
        if is_here && account.local().is_some() && !self.existence_checks.known.has(account) {
            self.existence_checks.queued.push((account.clone(), from));
        }
    }

    /// Queries the store for the queued accounts.
    pub(super) fn run_existence_checks(&mut self) {
        if self.existence_checks.queued.is_empty() {
            return;
        }
        let asked = std::mem::take(&mut self.existence_checks.queued);
        let (store, shards) = (
            Arc::clone(&self.entities.store),
            Arc::clone(&self.tasks.shards),
        );
        let known = Arc::clone(&self.existence_checks.known);
        let task = async move {
            for (account, from) in asked {
                match store.account_exists(&account).await {
                    Ok(true) => known.add(&account),
                    Ok(false) => {
                        let home = shards.index_of(&from);
                        shards
                            .send_to_shard(home, unsubscribe_stanzas(&account, &from))
                            .await;
                    }
                    // The store failed. The next probe repeats the check.
                    Err(_) => return,
                }
            }
        };
        self.tasks.spawn_here("account-exists", task);
    }

    /// Checks in the background whether an account was removed from the store, and if so notifies
    /// its contacts. Called after the account's sessions were closed.
    pub(super) fn notify_contacts_if_removed(&self, account: BareJid, clock: &Clock) {
        let removal = AccountRemovalNotifier {
            shards: Arc::clone(&self.tasks.shards),
            store: Arc::clone(&self.entities.store),
            clock: clock.clone(),
            metrics: self.tasks.metrics.clone(),
        };
        let task = async move {
            if removal.is_removed(&account).await {
                removal.notify_contacts(&account).await;
            }
        };
        self.tasks.spawn_here("account-removed", task);
    }
}

/// The stanzas that end the subscriptions between `to` and a nonexistent account.
fn unsubscribe_stanzas(account: &BareJid, to: &Jid) -> ShardStanzaBatch {
    let ends = [PresenceType::Unsubscribed, PresenceType::Unsubscribe];
    let ends = ends.map(|kind| Stanza::presence(kind).with_from(account.to_jid()));
    let routed = ends.map(|end| RoutedStanzas {
        content: RoutedPayload::One(end.with_to(to.bare().to_jid()), None),
        permit: None,
    });
    ShardStanzaBatch(routed.into())
}
