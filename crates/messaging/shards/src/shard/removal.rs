//! Notifies the contacts of a removed account, through their *homes* (the actors of their accounts) on any node.
//!
//! Removing an account stores a record for each of its contacts ([`removal::REMOVED_CONTACT_KIND`]). A home reads these records
//! when it loads its account. This module notifies the homes that are loaded already.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_accounts::removal_notice;
use rookery_delivery::{
    FlowControlPermit, HandledStanzaNotifier, RoutedPayload, RoutedStanzas, SenderCredit,
    ServiceStanza, StanzaAndByteCount,
};
use rookery_lifecycle::Clock;
use rookery_stanza::{BareJid, Stanza};
use rookery_storage::{AccountDataStore, StoreError, removal};
use tokio::time::timeout;

use crate::metrics::RouterMetrics;
use crate::shard::AccountWorkerAddresses;
use crate::shard::ShardStanzaBatch;

/// How many contacts are notified at once.
const CONTACT_BATCH_SIZE: usize = 256;

/// How many attempts are made to notify the contacts.
const MAX_ATTEMPTS: usize = 3;

/// How long to wait for the contacts' accounts to process an account's removal. It is the sum of
/// the store timeout and the time for which a stanza may be queued.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends removal notices to the contacts of an account.
pub(crate) struct AccountRemovalNotifier {
    pub(crate) shards: Arc<AccountWorkerAddresses>,
    pub(crate) store: Arc<dyn AccountDataStore>,
    pub(crate) clock: Clock,
    pub(crate) metrics: RouterMetrics,
}

// === impl AccountRemovalNotifier ===

impl AccountRemovalNotifier {
    /// Makes the account's actor reload it from the store. If the account was removed, also
    /// notifies its contacts and waits until the local ones have ended their subscriptions.
    ///
    /// Returns false if the home of an existing account has not confirmed in time. The notice stays queued.
    pub(crate) async fn reload_and_notify(&self, account: &BareJid) -> bool {
        let own = removal_notice(account, account);
        if self.is_removed(account).await {
            self.send(own, None).await;
            self.notify_contacts(account).await;
            true
        } else {
            self.send_and_wait(own).await
        }
    }

    /// Whether the store confirms that the account does not exist.
    pub(crate) async fn is_removed(&self, account: &BareJid) -> bool {
        self.store.account_exists(account).await == Ok(false)
    }

    /// Notifies the contacts of a removed account, and waits until they have ended their subscriptions.
    pub(crate) async fn notify_contacts(&self, account: &BareJid) {
        for _ in 0..MAX_ATTEMPTS {
            match self.contacts(account).await {
                Ok(contacts) if contacts.is_empty() => return,
                Ok(contacts) => {
                    for some in contacts.chunks(CONTACT_BATCH_SIZE) {
                        let notices = some
                            .iter()
                            .filter_map(|contact| removal_notice(account, contact));
                        self.send_and_wait(notices).await;
                    }
                }
                Err(error) => {
                    tracing::warn!(%account, %error, "cannot look up the contacts of a removed account; each contact's roster is corrected when the server next loads that contact's account");
                    return;
                }
            }
        }
        tracing::warn!(%account, "a removed account is still in some contacts' rosters; each roster is corrected when the server next loads that contact's account");
    }

    /// The contacts that have a removal record for this account.
    async fn contacts(&self, account: &BareJid) -> Result<Vec<BareJid>, StoreError> {
        let mut domains = self.shards.services.domains_with_records();
        domains.extend(
            self.shards
                .hosts
                .get()
                .iter()
                .map(|host| host.name().to_owned()),
        );
        let terms = vec![removal::account_search_term(account)];
        let found = self
            .store
            .find_in_domains(&domains, removal::REMOVED_CONTACT_KIND, terms);
        // The store matches search terms by prefix, so keep only the records that name exactly this account.
        let noted = found
            .await?
            .into_iter()
            .filter(|(_, note)| note.name == account.as_str());
        Ok(noted.map(|(contact, _)| contact).collect())
    }

    /// Sends stanzas to their recipients' accounts, and waits until those have processed them. Returns false after a timeout.
    async fn send_and_wait(&self, stanzas: impl IntoIterator<Item = Stanza>) -> bool {
        let settlements = HandledStanzaNotifier::new();
        let load = StanzaAndByteCount {
            stanzas: 1,
            bytes: 0,
        };
        let permit = SenderCredit::new(load).take(load, self.clock.now().into_std());
        let permit = permit.report_when_settled(&settlements, 0..1);
        self.send(stanzas, Some(permit)).await;
        timeout(SETTLE_TIMEOUT, settlements.next()).await.is_ok()
    }

    /// Sends a removal notice to a room. A room that misses the notice finds the removal record when it loads.
    fn send_to_service(&self, stanza: Stanza, permit: Option<FlowControlPermit>) {
        let outward = ServiceStanza::new(stanza, None, permit);
        let handed = self.shards.send_to_service(outward, &self.metrics);
        if let Err(untaken) = handed {
            tracing::debug!(why = ?untaken.why, "account removal not sent to a room; it applies when the room loads");
        }
    }

    /// Sends stanzas to the actors of their recipients.
    async fn send(
        &self,
        stanzas: impl IntoIterator<Item = Stanza>,
        permit: Option<FlowControlPermit>,
    ) {
        let mut hops: BTreeMap<usize, Vec<RoutedStanzas>> = BTreeMap::new();
        for stanza in stanzas {
            if let Some(to) = &stanza.to
                && self.shards.services.serves(to.domain())
            {
                self.send_to_service(stanza, permit.clone());
                continue;
            }
            let home = stanza.to.as_ref().map(|to| self.shards.index_of(to));
            let hop = hops.entry(home.unwrap_or_default()).or_default();
            hop.push(RoutedStanzas {
                content: RoutedPayload::One(stanza, None),
                permit: permit.clone(),
            });
        }
        drop(permit);
        let hops = hops.into_iter();
        join_all(hops.map(|(home, hop)| self.shards.send_to_shard(home, ShardStanzaBatch(hop))))
            .await;
    }
}

impl fmt::Debug for AccountRemovalNotifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccountRemovalNotifier")
            .finish_non_exhaustive()
    }
}
