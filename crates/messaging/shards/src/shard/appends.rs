//! Batches small appends to the message log from many accounts, so that they share one sync, task, timer and reply.
//!
//! Appends collect while the thread drains the mailbox. Only small ones are batched, so no account waits for capacity
//! that another needs. A large append runs alone, and no other job of its account starts beside it.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_accounts::StoreJobResults;
use rookery_storage::message_log::{AppendOutcome, NewMessageRow};
use rookery_telemetry::TraceSpan;
use tokio::time::timeout;

use super::confirmations::MIN_BATCH_AGE;
use super::message::{AccountStoreJobResult, StoreJobsFinished};
use super::slots::AccountSlotIndex;
use super::store_jobs::StoreJobBatcher;

/// The size in bytes at which a batch of message log appends is full. It is small, because all its messages are
/// delivered at once after the write, and could flood a single session.
const MAX_BATCH_BYTES: usize = 64 * 1024;

/// Batches of messages that wait to be appended to the message log. Each has a write task that has not started yet.
#[derive(Debug, Default)]
pub(super) struct PendingAppendBatches(Mutex<VecDeque<AppendBatch>>);

#[derive(Debug, Default)]
struct AppendBatch {
    messages: Vec<NewMessageRow>,
    bytes: usize,
    /// Which account's store job each run of consecutive messages in the batch belongs to, in order.
    parts: Vec<AccountAppendsInBatch>,
}

/// Identifies one account's store job within a shared message log write, and counts the messages that it added.
#[derive(Debug)]
struct AccountAppendsInBatch {
    slot_index: AccountSlotIndex,
    number: u64,
    count: usize,
    /// The tracing span of the job, which ends when its messages are durable.
    _span: Option<TraceSpan>,
}

impl StoreJobBatcher {
    /// Appends the messages of a job to the message log, batched with those of other accounts. Returns failed results
    /// if the task cannot be started.
    pub(super) fn append(
        &self,
        place: AccountSlotIndex,
        number: u64,
        messages: Vec<NewMessageRow>,
        span: Option<TraceSpan>,
    ) -> Option<StoreJobsFinished> {
        let part = AccountAppendsInBatch {
            slot_index: place,
            number,
            count: messages.len(),
            _span: span,
        };
        let may_join = self.entities.log.commits_across_entities();
        if self.appends.add(part, messages, may_join) {
            return None;
        }
        let (log, (shards, index)) = (Arc::clone(&self.entities.log), self.tasks.address());
        let appends = Arc::clone(&self.appends);
        let task = async move {
            let Some(AppendBatch {
                messages, parts, ..
            }) = appends.first()
            else {
                return;
            };
            let appended = timeout(shards.timeouts.store, log.append(messages)).await;
            let appended = appended.ok().and_then(Result::ok);
            shards
                .send_to_shard(index, split_results(parts, appended))
                .await;
        };
        // Confirmations go first, because a store delays them for a message, but not a message for them.
        self.confirmations.hurry_if_older(MIN_BATCH_AGE);
        if self.tasks.spawn_here("account-append", task) {
            return None;
        }
        let parts = self.appends.last().map(|batch| batch.parts);
        Some(split_results(parts.unwrap_or_default(), None))
    }
}

// === impl PendingAppendBatches ===

impl PendingAppendBatches {
    /// Adds the messages of one account's store job to the newest batch, if they `may_join` it. Returns false if
    /// they start a new batch, for which the caller must spawn a write task.
    fn add(
        &self,
        part: AccountAppendsInBatch,
        mut messages: Vec<NewMessageRow>,
        may_join: bool,
    ) -> bool {
        let mut batches = self.0.lock();
        let bytes = size(&messages);
        if let Some(batch) = batches.back_mut()
            && may_join
            && batch.bytes < MAX_BATCH_BYTES
        {
            batch.messages.append(&mut messages);
            batch.bytes += bytes;
            batch.parts.push(part);
            return true;
        }
        let parts = vec![part];
        batches.push_back(AppendBatch {
            messages,
            bytes,
            parts,
        });
        false
    }

    /// Takes the oldest batch of messages, to write it. Each batch has its own write task, and the
    /// tasks start in the order of the batches.
    fn first(&self) -> Option<AppendBatch> {
        self.0.lock().pop_front()
    }

    /// Removes the newest batch, whose task could not be started.
    fn last(&self) -> Option<AppendBatch> {
        self.0.lock().pop_back()
    }
}

fn size(rows: &[NewMessageRow]) -> usize {
    rows.iter().map(|row| row.message.payload.len()).sum()
}

/// Splits the result of a shared write among the accounts' jobs that it covered. If `appended` is `None`, it is
/// unknown whether any of them was written.
fn split_results(
    parts: Vec<AccountAppendsInBatch>,
    appended: Option<Vec<AppendOutcome>>,
) -> StoreJobsFinished {
    let mut appended = appended.map(Vec::into_iter);
    let answered = parts.into_iter().map(|part| {
        let answers = match &mut appended {
            Some(rows) => StoreJobResults::appended(rows.take(part.count).collect()),
            None => StoreJobResults::unknown(),
        };
        AccountStoreJobResult {
            slot_index: part.slot_index,
            number: part.number,
            answers,
        }
    });
    StoreJobsFinished(answered.collect())
}
