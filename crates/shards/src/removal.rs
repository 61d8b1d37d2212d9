//! Accounts that were removed: whoever has to do with them loses them, wherever his home is.
//!
//! Whoever removes an account leaves a note to each of its contacts ([`removal::REMOVED`]). A home reads the notes with its
//! account; one that has its account in memory is told here.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_accounts::notice;
use rookery_delivery::{Credit, ForService, Load, Permit, Routed, Settlements, Stanzas};
use rookery_extension::Hosts;
use rookery_lifecycle::Clock;
use rookery_stanza::{BareJid, Stanza};
use rookery_storage::{Store, StoreError, removal};
use tokio::time::timeout;

use crate::homes::Shards;
use crate::metrics::Metrics;
use crate::shard::Hop;

/// How many contacts are told at once.
const CONTACTS: usize = 256;

/// How often those are told again whose homes did not take it.
const TRIES: usize = 3;

/// How long homes may take: as long as their stores, and what waits for these.
const PATIENCE: Duration = Duration::from_secs(30);

/// What it takes to tell them.
pub(crate) struct Removal {
    pub(crate) shards: Arc<Shards>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) hosts: Hosts,
    pub(crate) clock: Clock,
    pub(crate) metrics: Metrics,
}

// === impl Removal ===

impl Removal {
    /// The home of an account reads its data again. If the account is removed, everybody who has to do with it hears of it; when
    /// this is over, its contacts here have lost it.
    pub(crate) async fn tell_all(&self, account: &BareJid) {
        let own = notice(account, account);
        if self.is_removed(account).await {
            self.send(own, None).await;
            self.tell_contacts(account).await;
        } else {
            self.send_and_wait(own).await;
        }
    }

    /// Whether there is no such account.
    pub(crate) async fn is_removed(&self, account: &BareJid) -> bool {
        self.store.account_exists(account).await == Ok(false)
    }

    /// The contacts of an account that is removed lose it. When this is over, they have.
    pub(crate) async fn tell_contacts(&self, account: &BareJid) {
        for _ in 0..TRIES {
            match self.contacts(account).await {
                Ok(contacts) if contacts.is_empty() => return,
                Ok(contacts) => {
                    for some in contacts.chunks(CONTACTS) {
                        let notices = some.iter().filter_map(|contact| notice(account, contact));
                        self.send_and_wait(notices).await;
                    }
                }
                Err(error) => {
                    tracing::warn!(%account, %error, "contacts of a removed account are told later");
                    return;
                }
            }
        }
        tracing::warn!(%account, "some contacts of a removed account lose it only when their data are read again");
    }

    /// Those who have a note that this account is removed.
    async fn contacts(&self, account: &BareJid) -> Result<Vec<BareJid>, StoreError> {
        let mut contacts = Vec::new();
        let hosts = self.hosts.iter().map(|host| host.name());
        for domain in hosts.chain(self.shards.services.domains()) {
            let terms = vec![removal::about(account)];
            let found = self
                .store
                .find_data(domain, removal::REMOVED, terms, usize::MAX);
            let found = found.await?;
            // Terms are found by how they begin.
            let noted = found
                .into_iter()
                .filter(|(_, note)| note.name == account.as_str());
            contacts.extend(noted.map(|(contact, _)| contact));
        }
        Ok(contacts)
    }

    /// Sends stanzas to the homes of their recipients, and waits until all that comes of them is settled.
    async fn send_and_wait(&self, stanzas: impl IntoIterator<Item = Stanza>) {
        let settlements = Settlements::new();
        let load = Load {
            stanzas: 1,
            bytes: 0,
        };
        let permit = Credit::new(load).take(load, self.clock.now().into_std());
        let permit = permit.settling(&settlements, 0..1);
        self.send(stanzas, Some(permit)).await;
        if timeout(PATIENCE, settlements.next()).await.is_err() {
            tracing::debug!("homes take long to note that an account is removed");
        }
    }

    /// Tells a room. One that does not hear it reads it with its data.
    fn hand_out(&self, stanza: Stanza, permit: Option<Permit>) {
        let outward = ForService::new(stanza, None, permit);
        let handed = self.shards.hand_out(outward, &self.metrics);
        if let Err(untaken) = handed {
            tracing::debug!(why = ?untaken.why, "a room is not told that an account is removed");
        }
    }

    /// Sends stanzas to the homes of their recipients.
    async fn send(&self, stanzas: impl IntoIterator<Item = Stanza>, permit: Option<Permit>) {
        let mut hops: BTreeMap<usize, Vec<Routed>> = BTreeMap::new();
        for stanza in stanzas {
            if let Some(to) = &stanza.to
                && self.shards.services.serves(to.domain())
            {
                self.hand_out(stanza, permit.clone());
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

impl fmt::Debug for Removal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Removal").finish_non_exhaustive()
    }
}
