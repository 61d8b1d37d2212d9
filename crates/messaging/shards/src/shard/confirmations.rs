//! Persists clients' delivery confirmations in the message log, in the background. Nothing waits for these writes,
//! except a read of the unconfirmed messages.
//!
//! A single node batches confirmations briefly, so that one write covers many messages. In a cluster they are written
//! at once, because the home may have to move at any moment.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::message_log::MessageLog;
use tokio::sync::{Notify, watch};

use super::WorkerLocalAccounts;
use super::deferred_work::{DeferredShardWork, DeferredShardWorkQueue};
use super::message::DeliveryConfirmationsWritten;
use super::slot::LoadedAccount;
use super::store_jobs::StoreJobBatcher;

/// How long clients' delivery confirmations are collected for one write. A crash loses the collected ones, so clients
/// get those messages again.
const BATCH_DELAY: Duration = Duration::from_millis(20);

/// Clients' delivery confirmations that wait to be written to the message log together, by account.
#[derive(Debug, Default)]
pub(super) struct DeliveryConfirmationBatch {
    accounts: Mutex<BTreeMap<BareJid, UnsavedDeliveryConfirmations>>,
    hurry: Notify,
}

/// One account's delivery confirmations that wait to be written to the message log.
#[derive(Debug)]
struct UnsavedDeliveryConfirmations {
    rows: Vec<StoredMessageId>,
    /// Whether this is a retry of a failed write.
    is_retry: bool,
    /// Blocks reads of the account's unconfirmed messages until the write is done.
    _confirming: watch::Receiver<()>,
}

// === impl DeliveryConfirmationBatch ===

impl DeliveryConfirmationBatch {
    /// Writes the collected delivery confirmations without further delay, because a read waits for them.
    pub(super) fn hurry(&self) {
        if !self.accounts.lock().is_empty() {
            self.hurry.notify_one();
        }
    }

    /// Waits for the batching delay, then takes the batch.
    async fn next(&self) -> BTreeMap<BareJid, UnsavedDeliveryConfirmations> {
        // The timeout and an early flush both end the wait.
        drop(tokio::time::timeout(BATCH_DELAY, self.hurry.notified()).await);
        std::mem::take(&mut *self.accounts.lock())
    }
}

// === impl StoreJobBatcher ===

impl StoreJobBatcher {
    /// Persists delivery confirmations: batched on a single node, and immediately in a cluster.
    pub(super) fn confirm(
        &self,
        slot: &mut LoadedAccount,
        rows: Vec<StoredMessageId>,
        todo: &mut DeferredShardWorkQueue,
    ) {
        if self.is_clustered {
            return self.persist_now(slot, rows, false);
        }
        let mut accounts = self.confirmations.accounts.lock();
        if let Some(pending) = accounts.get_mut(slot.home.account.jid()) {
            return pending.rows.extend(rows);
        }
        let is_first = accounts.is_empty();
        let pending = UnsavedDeliveryConfirmations::new(slot, rows, false);
        accounts.insert(slot.home.account.jid().clone(), pending);
        drop(accounts);
        if !is_first {
            return;
        }
        let (log, (shards, index)) = (Arc::clone(&self.entities.log), self.tasks.address());
        let gathered = Arc::clone(&self.confirmations);
        let task = async move {
            let accounts = gathered.next().await.into_iter();
            let tell = |noted| shards.send_to_shard(index, noted);
            join_all(accounts.map(|(account, pending)| pending.persist(account, &*log, tell)))
                .await;
        };
        if !self.tasks.spawn_here("log-confirm", task) {
            for (account, pending) in std::mem::take(&mut *self.confirmations.accounts.lock()) {
                todo.push_back(DeferredShardWork::ConfirmationFailed(Box::new(
                    DeliveryConfirmationsWritten::failed(account, pending.rows),
                )));
            }
        }
    }

    /// Resumes processing an account's input queue once its pending delivery confirmations are
    /// written to the message log.
    pub(super) fn resume_after_confirmations(&self, slot: &mut LoadedAccount) {
        if slot.awaits_confirmations {
            return;
        }
        let (confirming, (shards, index)) = (slot.confirming().clone(), self.tasks.address());
        let finished = DeliveryConfirmationsWritten {
            account: slot.home.account.jid().clone(),
            rows: Vec::new(),
            is_persisted: true,
        };
        slot.awaits_confirmations = self.tasks.spawn_here("log-confirm", async move {
            confirming.closed().await;
            shards.send_to_shard(index, finished).await;
        });
    }

    /// Persists the delivery confirmations of one account immediately.
    fn persist_now(&self, slot: &mut LoadedAccount, rows: Vec<StoredMessageId>, again: bool) {
        let (log, (shards, index)) = (Arc::clone(&self.entities.log), self.tasks.address());
        let (account, pending) = (
            slot.home.account.jid().clone(),
            UnsavedDeliveryConfirmations::new(slot, rows, again),
        );
        self.tasks.spawn_here("log-confirm", async move {
            let tell = |noted| shards.send_to_shard(index, noted);
            pending.persist(account, &*log, tell).await;
        });
    }
}

// === impl WorkerLocalAccounts ===

impl WorkerLocalAccounts {
    pub(super) fn confirm(&mut self, account: &BareJid, rows: Vec<StoredMessageId>) {
        if let Some(slot) = self.slots.of(account) {
            self.store
                .confirm(slot, rows, &mut self.dispatcher.follow_ups);
        }
    }

    /// Handles the result of writing clients' delivery confirmations to the message log. On
    /// success, resumes the account's input queue; on failure, schedules a retry. A successful
    /// first attempt arrives here only if a queued input waits for it.
    pub(super) fn handle_confirmation_result(&mut self, noted: DeliveryConfirmationsWritten) {
        let Some(slot) = self.slots.of(&noted.account) else {
            return;
        };
        if noted.is_persisted {
            slot.awaits_confirmations = false;
            slot.home.account.confirmations_persisted(&noted.rows);
            return self.resume_account(&noted.account);
        }
        slot.home.account.confirmations_failed(noted.rows);
        self.unpersisted.insert(noted.account);
    }

    /// Retries the confirmations that could not be persisted.
    pub(super) fn retry_confirmations(&mut self) {
        for account in std::mem::take(&mut self.unpersisted) {
            let Some(slot) = self.slots.of(&account) else {
                continue;
            };
            let rows = slot.home.account.unpersisted_confirmations();
            if rows.is_empty() {
                continue;
            }
            // Retry the failed write of these delivery confirmations only while the account has no
            // other store operation. Once the write succeeds, the account drops its own record of
            // them. A concurrent read could still list the messages as undelivered, and they would
            // then be delivered twice.
            if !slot.home.scheduler.is_busy() && !slot.is_persisting_confirmations() {
                self.store.persist_now(slot, rows, true);
            }
            self.unpersisted.insert(account);
        }
    }
}

// === impl UnsavedDeliveryConfirmations ===

impl UnsavedDeliveryConfirmations {
    fn new(slot: &mut LoadedAccount, rows: Vec<StoredMessageId>, again: bool) -> Self {
        Self {
            rows,
            is_retry: again,
            _confirming: slot.confirming().subscribe(),
        }
    }

    /// Writes clients' delivery confirmations to the message log.
    ///
    /// Calls `tell` if a first attempt fails or a retry succeeds. The account gets that result
    /// before it next reads its undelivered messages.
    async fn persist<T: Future<Output = ()>>(
        self,
        account: BareJid,
        log: &dyn MessageLog,
        tell: impl Fn(DeliveryConfirmationsWritten) -> T,
    ) {
        let noted = log.confirm(&account, self.rows.clone()).await;
        if let Err(error) = &noted {
            tracing::warn!(%account, %error, "cannot record in the message log which messages a client has received; will retry");
        }
        let is_noted = noted.is_ok();
        if is_noted == self.is_retry {
            let rows = self.rows;
            tell(DeliveryConfirmationsWritten {
                account,
                rows,
                is_persisted: is_noted,
            })
            .await;
        }
    }
}

// === impl DeliveryConfirmationsWritten ===

impl DeliveryConfirmationsWritten {
    fn failed(account: BareJid, rows: Vec<StoredMessageId>) -> Self {
        Self {
            account,
            rows,
            is_persisted: false,
        }
    }
}
