//! Persists clients' delivery confirmations in the message log, in the background. Nothing waits for these writes,
//! except a read of the unconfirmed messages and a move of the home, which end the batching delay.
//!
//! A crash loses the batch. Confirmations are therefore written at once if their session is moving, and so
//! could survive that crash.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::message_log::MessageLog;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::WorkerLocalAccounts;
use super::deferred_work::{DeferredShardWork, DeferredShardWorkQueue};
use super::message::DeliveryConfirmationsWritten;
use super::slot::LoadedAccount;
use super::store_jobs::StoreJobBatcher;

/// How long clients' delivery confirmations are collected for one write. A crash loses the collected ones, so clients
/// get those messages again in their next session.
pub(super) const BATCH_DELAY: Duration = Duration::from_millis(250);

/// The age from which a batch shares the write of the next message. Without it, batches would stay small under load.
pub(super) const MIN_BATCH_AGE: Duration = Duration::from_millis(150);

/// Maximum batched confirmations of one account in a cluster. Far fewer than a session's node remembers for the next
/// home.
const MAX_BATCHED_ROWS: usize = 32;

/// Clients' delivery confirmations that wait to be written to the message log together, by account.
#[derive(Debug, Default)]
pub(super) struct DeliveryConfirmationBatch {
    accounts: Mutex<BTreeMap<BareJid, UnsavedDeliveryConfirmations>>,
    /// When the batch began; `None` if it is empty or about to be written.
    since: Mutex<Option<Instant>>,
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
    /// Writes the collected delivery confirmations without further delay, because a read or a move waits for them.
    pub(super) fn hurry(&self) {
        self.hurry_if_older(Duration::ZERO);
    }

    /// Writes the collected delivery confirmations now if the first has waited for `age`.
    pub(super) fn hurry_if_older(&self, age: Duration) {
        let since = self.since.lock().take_if(|it| it.elapsed() >= age);
        if since.is_some() {
            self.hurry.notify_one();
        }
    }

    /// Waits for the batching delay, then takes the batch.
    async fn next(&self) -> BTreeMap<BareJid, UnsavedDeliveryConfirmations> {
        // The timeout and an early flush both end the wait.
        drop(tokio::time::timeout(BATCH_DELAY, self.hurry.notified()).await);
        *self.since.lock() = None;
        std::mem::take(&mut *self.accounts.lock())
    }
}

// === impl StoreJobBatcher ===

impl StoreJobBatcher {
    /// Adds delivery confirmations to the batch.
    fn confirm(
        &self,
        slot: &mut LoadedAccount,
        rows: Vec<StoredMessageId>,
        todo: &mut DeferredShardWorkQueue,
    ) {
        let mut accounts = self.confirmations.accounts.lock();
        let pending = accounts.get_mut(slot.home.account.jid());
        let count = rows.len() + pending.as_ref().map_or(0, |it| it.rows.len());
        if self.is_clustered && count > MAX_BATCHED_ROWS {
            self.confirmations.hurry();
            return self.persist_now(slot, rows, false);
        }
        if let Some(pending) = pending {
            return pending.rows.extend(rows);
        }
        let is_first = accounts.is_empty();
        let pending = UnsavedDeliveryConfirmations::new(slot, rows, false);
        accounts.insert(slot.home.account.jid().clone(), pending);
        drop(accounts);
        if !is_first {
            return;
        }
        *self.confirmations.since.lock() = Some(Instant::now());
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
        self.confirmations.hurry();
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
    /// Persists delivery confirmations that only this node knows of.
    pub(super) fn confirm(&mut self, account: &BareJid, rows: Vec<StoredMessageId>) {
        let is_moving = |id| {
            let port = self.sessions.ports.get(&id);
            port.is_none_or(|it| it.is_suspended)
        };
        if self.store.is_clustered
            && let Some(slot) = self.slots.of(account)
            && let (bound, _) = slot.home.account.session_ids()
            && (bound.is_empty() || bound.into_iter().any(is_moving))
        {
            return self.store.persist_now(slot, rows, false);
        }
        self.confirm_later(account, rows);
    }

    /// Persists delivery confirmations with the next batch.
    pub(super) fn confirm_later(&mut self, account: &BareJid, rows: Vec<StoredMessageId>) {
        if let Some(slot) = self.slots.of(account) {
            self.store
                .confirm(slot, rows, &mut self.dispatcher.follow_ups);
        }
    }

    /// Ends the batching delay if the account has delivery confirmations to write.
    pub(super) fn hurry_confirmations(&mut self, account: &BareJid) {
        let slot = self.slots.of(account);
        if slot.is_some_and(|it| it.is_persisting_confirmations()) {
            self.store.confirmations.hurry();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_old_enough_batch_is_hurried_and_only_once() {
        let batch = DeliveryConfirmationBatch::default();
        for (age, wait) in [
            (MIN_BATCH_AGE, Duration::ZERO),
            (Duration::ZERO, BATCH_DELAY),
        ] {
            batch.hurry();
            *batch.since.lock() = Some(Instant::now());
            tokio::time::advance(age).await;
            let start = Instant::now();
            let append_twice = async {
                batch.hurry_if_older(MIN_BATCH_AGE);
                batch.hurry_if_older(MIN_BATCH_AGE);
            };
            tokio::join!(batch.next(), append_twice);
            assert_eq!(start.elapsed(), wait);
        }
    }
}
