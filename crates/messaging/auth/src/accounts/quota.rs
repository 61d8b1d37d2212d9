//! Limits the number of accounts of a host.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use rookery_lifecycle::{DomainSet, ReloadableSettings};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::AccountManager;
use crate::account_error::{AccountError, HostLimit};

/// The maximum number of accounts of each host that has a quota. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct AccountQuotas(ReloadableSettings<HashMap<String, AccountQuota>>);

#[derive(Debug)]
struct AccountQuota {
    max: usize,
    limit: HostLimit,
    /// Held from counting the accounts until the new ones are stored.
    lock: Arc<Mutex<()>>,
}

/// How many more accounts some hosts may have. Until this is dropped, other creations on this node wait.
#[derive(Default)]
pub(super) struct FreePlaces {
    by_host: HashMap<String, (Result<usize, StoreError>, HostLimit)>,
    locks: Vec<OwnedMutexGuard<()>>,
}

impl AccountQuotas {
    /// Replaces the quotas of all hosts. `closed` has the hosts whose quota is 0 because they are not active.
    pub fn set(&self, quotas: HashMap<String, u64>, closed: &DomainSet) {
        let before = self.0.snapshot();
        let quotas = quotas.into_iter().map(|(host, max)| {
            let quota = AccountQuota {
                max: usize::try_from(max).unwrap_or(usize::MAX),
                limit: if closed.contains(&host) {
                    HostLimit::Closed
                } else {
                    HostLimit::Accounts(max)
                },
                lock: before
                    .get(&host)
                    .map(|it| Arc::clone(&it.lock))
                    .unwrap_or_default(),
            };
            (host, quota)
        });
        self.0.set(quotas.collect());
    }
}

impl AccountManager {
    /// Sets the quotas that new accounts are checked against.
    #[must_use]
    pub fn with_quotas(self, quotas: AccountQuotas) -> Self {
        Self { quotas, ..self }
    }

    /// Fails if the account's host is full. Keep the result until the account is stored.
    pub(super) async fn take_place(&self, account: &BareJid) -> Result<FreePlaces, AccountError> {
        let mut places = self.free_places([account.domain()].into()).await;
        places.take(account).map(|()| places)
    }

    /// Locks the hosts in order, so that two imports cannot deadlock, and counts their accounts.
    pub(super) async fn free_places(&self, hosts: BTreeSet<&str>) -> FreePlaces {
        let (quotas, mut places) = (self.quotas.0.snapshot(), FreePlaces::default());
        for host in hosts {
            let Some(quota) = quotas.get(host) else {
                continue;
            };
            places
                .locks
                .push(Arc::clone(&quota.lock).lock_owned().await);
            let accounts = self.store.list_accounts(host, Some(""), quota.max).await;
            let free = accounts.map(|it| quota.max.saturating_sub(it.len()));
            places.by_host.insert(host.to_owned(), (free, quota.limit));
        }
        places
    }
}

impl FreePlaces {
    pub(super) fn take(&mut self, account: &BareJid) -> Result<(), AccountError> {
        if let Some((free, limit)) = self.by_host.get_mut(account.domain()) {
            *free = Ok(free.clone()?.checked_sub(1).ok_or(*limit)?);
        }
        Ok(())
    }
}
