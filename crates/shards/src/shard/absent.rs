//! Accounts that are not in memory, and those that are no more.
//!
//! Who logs in asks for the presence of his contacts (RFC 6121 §4.3.1). No answer means that one is away. But if there is no
//! such account, the subscription has to end (§4.3.2): so the store is asked, once for each account.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_accounts::Rules;
use rookery_delivery::{Routed, Stanzas};
use rookery_lifecycle::Clock;
use rookery_stanza::{BareJid, Jid, PresenceType, Stanza};

use super::Hop;
use super::store_jobs::StoreJobs;
use crate::removal::Removal;

/// Accounts of which is remembered that they are there. With more, all are forgotten, and the store is asked again.
const KNOWN: usize = 65_536;

/// Who was asked for presence and is not in memory.
#[derive(Debug, Default)]
pub(super) struct Absent {
    /// Each with who asked.
    asked: Vec<(BareJid, Jid)>,
    known: Arc<Known>,
}

/// Accounts that there were when the store was asked, by their hashes.
#[derive(Debug, Default)]
struct Known {
    hashes: Mutex<HashSet<u64>>,
    hasher: RandomState,
}

// === impl Known ===

impl Known {
    fn has(&self, account: &BareJid) -> bool {
        let hash = self.hasher.hash_one(account);
        self.hashes.lock().contains(&hash)
    }

    fn add(&self, account: &BareJid) {
        let mut hashes = self.hashes.lock();
        if hashes.len() >= KNOWN {
            hashes.clear();
        }
        hashes.insert(self.hasher.hash_one(account));
    }
}

// === impl StoreJobs ===

impl StoreJobs {
    /// Somebody wants to know the presence of an account that is not in memory.
    pub(super) fn probed_in_vain(&mut self, account: &BareJid, from: Jid, rules: &Rules) {
        let is_here = rules.hosts.get(account.domain()).is_some();
        if is_here && account.local().is_some() && !self.absent.known.has(account) {
            self.absent.asked.push((account.clone(), from));
        }
    }

    /// Asks the store whether there are the accounts that were probed.
    pub(super) fn look_for_absent(&mut self) {
        if self.absent.asked.is_empty() {
            return;
        }
        let asked = std::mem::take(&mut self.absent.asked);
        let (store, shards) = (
            Arc::clone(&self.entities.store),
            Arc::clone(&self.tasks.shards),
        );
        let known = Arc::clone(&self.absent.known);
        let task = async move {
            for (account, from) in asked {
                match store.account_exists(&account).await {
                    Ok(true) => known.add(&account),
                    Ok(false) => {
                        let home = shards.index_of(&from);
                        shards.tell(home, nobody(&account, &from)).await;
                    }
                    // Whoever asks next may learn it.
                    Err(_) => return,
                }
            }
        };
        self.tasks.spawn_here("account-exists", task);
    }

    /// The sessions of an account were asked to end. If it is removed, its contacts lose it.
    pub(super) fn tell_contacts(&self, account: BareJid, rules: &Rules, clock: &Clock) {
        let removal = Removal {
            shards: Arc::clone(&self.tasks.shards),
            store: Arc::clone(&self.entities.store),
            hosts: rules.hosts.clone(),
            clock: clock.clone(),
            metrics: self.tasks.metrics.clone(),
        };
        let task = async move {
            if removal.is_removed(&account).await {
                removal.tell_contacts(&account).await;
            }
        };
        self.tasks.spawn_here("account-removed", task);
    }
}

/// What ends the subscriptions between somebody and an account that there is not.
fn nobody(account: &BareJid, to: &Jid) -> Hop {
    let ends = [PresenceType::Unsubscribed, PresenceType::Unsubscribe];
    let ends = ends.map(|kind| Stanza::presence(kind).with_from(account.to_jid()));
    let routed = ends.map(|end| Routed {
        content: Stanzas::One(end.with_to(to.bare().to_jid()), None),
        permit: None,
    });
    Hop(routed.into())
}
