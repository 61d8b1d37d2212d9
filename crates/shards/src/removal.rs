//! Notifies the contacts of a removed account, on whichever node their homes are.
//!
//! Removing an account stores a record for each of its contacts ([`removal::REMOVED`]). A home reads these records
//! when it loads its account. This module notifies the homes that are loaded already.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_accounts::notice;
use rookery_delivery::{Credit, Load, Permit, Routed, ServiceStanza, Settlements, Stanzas};
use rookery_extension::Hosts;
use rookery_lifecycle::Clock;
use rookery_stanza::{BareJid, Stanza};
use rookery_storage::{Store, StoreError, removal};
use tokio::time::timeout;

use crate::homes::Shards;
use crate::metrics::Metrics;
use crate::shard::Hop;

/// How many contacts are notified at once.
const CONTACT_BATCH_SIZE: usize = 256;

/// How many attempts are made to notify the contacts.
const MAX_ATTEMPTS: usize = 3;

/// How long to wait for the contacts' homes to process a removal: the store's timeout plus that of the input queues.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends removal notices to the contacts of an account.
pub(crate) struct RemovalNotifier {
    pub(crate) shards: Arc<Shards>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) hosts: Hosts,
    pub(crate) clock: Clock,
    pub(crate) metrics: Metrics,
}

// === impl RemovalNotifier ===

impl RemovalNotifier {
    /// Makes the account's home reload the account. If the account was removed, also notifies its contacts and waits
    /// until the local ones have ended their subscriptions.
    pub(crate) async fn tell_all(&self, account: &BareJid) {
        let own = notice(account, account);
        if self.is_removed(account).await {
            self.send(own, None).await;
            self.tell_contacts(account).await;
        } else {
            self.send_and_wait(own).await;
        }
    }

    /// Whether the store confirms that the account does not exist.
    pub(crate) async fn is_removed(&self, account: &BareJid) -> bool {
        self.store.account_exists(account).await == Ok(false)
    }

    /// Notifies the contacts of a removed account, and waits until they have ended their subscriptions.
    pub(crate) async fn tell_contacts(&self, account: &BareJid) {
        for _ in 0..MAX_ATTEMPTS {
            match self.contacts(account).await {
                Ok(contacts) if contacts.is_empty() => return,
                Ok(contacts) => {
                    for some in contacts.chunks(CONTACT_BATCH_SIZE) {
                        let notices = some.iter().filter_map(|contact| notice(account, contact));
                        self.send_and_wait(notices).await;
                    }
                }
                Err(error) => {
                    tracing::warn!(%account, %error, "cannot look up the contacts of a removed account; they are updated when next loaded");
                    return;
                }
            }
        }
        tracing::warn!(%account, "some contacts of a removed account did not respond; they are updated when next loaded");
    }

    /// The contacts that have a removal record for this account.
    async fn contacts(&self, account: &BareJid) -> Result<Vec<BareJid>, StoreError> {
        let mut contacts = Vec::new();
        let hosts = self.hosts.iter().map(|host| host.name());
        for domain in hosts.chain(self.shards.services.domains()) {
            let terms = vec![removal::about(account)];
            let found = self
                .store
                .find_data(domain, removal::REMOVED, terms, usize::MAX);
            let found = found.await?;
            // The search matches terms by prefix.
            let noted = found
                .into_iter()
                .filter(|(_, note)| note.name == account.as_str());
            contacts.extend(noted.map(|(contact, _)| contact));
        }
        Ok(contacts)
    }

    /// Sends stanzas to the homes of their recipients, and waits until the homes have processed them.
    async fn send_and_wait(&self, stanzas: impl IntoIterator<Item = Stanza>) {
        let settlements = Settlements::new();
        let load = Load {
            stanzas: 1,
            bytes: 0,
        };
        let permit = Credit::new(load).take(load, self.clock.now().into_std());
        let permit = permit.settling(&settlements, 0..1);
        self.send(stanzas, Some(permit)).await;
        if timeout(SETTLE_TIMEOUT, settlements.next()).await.is_err() {
            tracing::debug!("timed out waiting for homes to process an account removal");
        }
    }

    /// Sends a removal notice to a room. A room that misses the notice finds the removal record when it loads.
    fn send_to_service(&self, stanza: Stanza, permit: Option<Permit>) {
        let outward = ServiceStanza::new(stanza, None, permit);
        let handed = self.shards.send_to_service(outward, &self.metrics);
        if let Err(untaken) = handed {
            tracing::debug!(why = ?untaken.why, "cannot notify a room of an account removal");
        }
    }

    /// Sends stanzas to the homes of their recipients.
    async fn send(&self, stanzas: impl IntoIterator<Item = Stanza>, permit: Option<Permit>) {
        let mut hops: BTreeMap<usize, Vec<Routed>> = BTreeMap::new();
        for stanza in stanzas {
            if let Some(to) = &stanza.to
                && self.shards.services.serves(to.domain())
            {
                self.send_to_service(stanza, permit.clone());
                continue;
            }
            let home = stanza.to.as_ref().map(|to| self.shards.index_of(to));
            let hop = hops.entry(home.unwrap_or_default()).or_default();
            hop.push(Routed {
                content: Stanzas::One(stanza, None),
                permit: permit.clone(),
            });
        }
        drop(permit);
        let hops = hops.into_iter();
        join_all(hops.map(|(home, hop)| self.shards.tell(home, Hop(hop)))).await;
    }
}

impl fmt::Debug for RemovalNotifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemovalNotifier").finish_non_exhaustive()
    }
}
