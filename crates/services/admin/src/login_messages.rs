//! Sends the message of the day and the welcome message to accounts that come online.
//!
//! An account's home queues the account, and one task on that node works through the queue. So a login never waits for
//! these messages, and two sessions of an account cannot both cause one.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use rookery_auth::{HostMessage, HostMessageKind};
use rookery_stanza::{BareJid, MessageType};
use tokio::sync::Notify;

use crate::error::{AdminError, AdminResult};
use crate::executor::AdminOperations;
use crate::operations::messages::message;

/// Maximum queued accounts. Further ones get their messages at a later login.
const MAX_QUEUED: usize = 16_384;
const CONCURRENT_ACCOUNTS: usize = 16;
/// How long a node that missed the notice of a change keeps the former messages.
const CACHE_LIFETIME: Duration = Duration::from_secs(60);

type HostMessages = Vec<(HostMessageKind, HostMessage)>;

/// The accounts that have come online on this node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct LoginMessageQueue(Arc<QueueState>);

#[derive(Debug, Default)]
struct QueueState {
    accounts: Mutex<BTreeSet<BareJid>>,
    filled: Notify,
    is_cache_stale: AtomicBool,
}

impl LoginMessageQueue {
    pub(crate) fn invalidate_cache(&self) {
        self.0.is_cache_stale.store(true, Ordering::SeqCst);
    }
}

impl AdminOperations {
    /// Queues an account that has sent initial presence.
    pub(crate) fn queue_login_messages(&self, account: &BareJid) {
        let Some(node) = &self.services.node else {
            return;
        };
        let queue = &node.login_messages.0;
        let mut accounts = queue.accounts.lock();
        if accounts.len() < MAX_QUEUED {
            accounts.insert(account.clone());
        } else {
            self.metrics.postponed.increment();
        }
        drop(accounts);
        queue.filled.notify_one();
    }

    /// Sends the messages that queued accounts are due. Runs until it is cancelled.
    pub async fn send_login_messages(self) {
        let clock = &self.services.clock;
        let (mut cache, mut cached_at) = (HashMap::new(), clock.now());
        while let Ok(node) = self.services.node() {
            let queue = &node.login_messages.0;
            queue.filled.notified().await;
            let accounts = std::mem::take(&mut *queue.accounts.lock());
            if queue.is_cache_stale.swap(false, Ordering::SeqCst)
                || clock.now() > cached_at + CACHE_LIFETIME
            {
                (cache, cached_at) = (HashMap::new(), clock.now());
            }
            if let Err(error) = self.fill_cache(&mut cache, &accounts).await {
                self.postpone(&error);
            }
            let (this, cache) = (&self, &cache);
            let send = |account: BareJid| async move {
                if let Some(messages) = cache.get(account.domain()).filter(|it| !it.is_empty())
                    && let Err(error) = this.send_due(&account, messages).await
                {
                    this.postpone(&error);
                }
            };
            stream::iter(accounts)
                .for_each_concurrent(CONCURRENT_ACCOUNTS, send)
                .await;
        }
    }

    async fn fill_cache(
        &self,
        cache: &mut HashMap<String, HostMessages>,
        accounts: &BTreeSet<BareJid>,
    ) -> AdminResult<()> {
        for account in accounts {
            let host = account.domain();
            if cache.contains_key(host) {
                continue;
            }
            let (records, mut messages) = (self.services.accounts.host_records(host), Vec::new());
            for kind in [HostMessageKind::Welcome, HostMessageKind::Motd] {
                messages.extend(records.message(kind).await?.map(|it| (kind, it)));
            }
            cache.insert(host.to_owned(), messages);
        }
        Ok(())
    }

    async fn send_due(&self, account: &BareJid, messages: &HostMessages) -> AdminResult<()> {
        let (accounts, router) = (&self.services.accounts, self.services.router()?);
        let (status, host) = (
            accounts.status(account).await?,
            BareJid::from_prepared(account.domain()),
        );
        for (kind, text) in messages {
            let is_due = match kind {
                HostMessageKind::Motd => status.motd != Some(text.since),
                HostMessageKind::Welcome => {
                    !status.is_welcomed && status.created >= Some(text.since)
                }
            };
            if is_due && accounts.mark_notified(account.clone(), *kind, text).await? {
                let stanza = message(MessageType::Normal, &text.body, text.subject.as_deref())?;
                router
                    .send(vec![
                        stanza.with_from(host.to_jid()).with_to(account.to_jid()),
                    ])
                    .await;
            }
        }
        Ok(())
    }

    fn postpone(&self, error: &AdminError) {
        self.metrics.postponed.increment();
        tracing::debug!(%error, "message of the day postponed until the next login");
    }
}
