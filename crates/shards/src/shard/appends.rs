//! Batches small appends to the message log from many accounts, so that they share one sync, task, timer and reply.
//!
//! Appends collect while the thread drains the mailbox. Only small ones are batched, so no account waits for capacity
//! that another needs. A large append runs alone, and no other job of its account starts beside it.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_accounts::JobResults;
use rookery_storage::message_log::{Appended, NewRow};
use rookery_telemetry::Span;
use tokio::time::timeout;

use super::message::{JobFinished, JobsFinished};
use super::slots::SlotIndex;
use super::store_jobs::{STORE_TIMEOUT, StoreJobs};

/// The size in bytes at which a batch of appends is closed. Kept small, because all its messages are delivered at once
/// and may be for one session.
const MAX_BATCH_BYTES: usize = 64 * 1024;

/// The collected appends: one batch for each task that has not started.
#[derive(Debug, Default)]
pub(super) struct Appends(Mutex<VecDeque<Batch>>);

#[derive(Debug, Default)]
struct Batch {
    messages: Vec<NewRow>,
    bytes: usize,
    /// The jobs that the messages belong to, in order.
    parts: Vec<BatchPart>,
}

/// The share of one account's store job in a batch of appends.
#[derive(Debug)]
struct BatchPart {
    place: SlotIndex,
    number: u64,
    count: usize,
    /// The tracing span of the job, which ends when its messages are durable.
    _span: Option<Span>,
}

impl StoreJobs {
    /// Appends the messages of a job to the message log, batched with those of other accounts. Returns failed results
    /// if the task cannot be started.
    pub(super) fn append(
        &self,
        place: SlotIndex,
        number: u64,
        messages: Vec<NewRow>,
        span: Option<Span>,
    ) -> Option<JobsFinished> {
        let part = BatchPart {
            place,
            number,
            count: messages.len(),
            _span: span,
        };
        if self.appends.add(part, messages) {
            return None;
        }
        let (log, (shards, index)) = (Arc::clone(&self.entities.log), self.tasks.address());
        let appends = Arc::clone(&self.appends);
        let task = async move {
            let Some(Batch {
                messages, parts, ..
            }) = appends.first()
            else {
                return;
            };
            let appended = timeout(STORE_TIMEOUT, log.append(messages)).await;
            let appended = appended.ok().and_then(Result::ok);
            shards.tell(index, written(parts, appended)).await;
        };
        if self.tasks.spawn_here("account-append", task) {
            return None;
        }
        let parts = self.appends.last().map(|batch| batch.parts);
        Some(written(parts.unwrap_or_default(), None))
    }
}

// === impl Appends ===

impl Appends {
    /// Adds the messages of a job. Returns false if they start a new batch, which needs a task.
    fn add(&self, part: BatchPart, mut messages: Vec<NewRow>) -> bool {
        let mut batches = self.0.lock();
        let bytes = size(&messages);
        if let Some(batch) = batches.back_mut()
            && batch.bytes < MAX_BATCH_BYTES
        {
            batch.messages.append(&mut messages);
            batch.bytes += bytes;
            batch.parts.push(part);
            return true;
        }
        let parts = vec![part];
        batches.push_back(Batch {
            messages,
            bytes,
            parts,
        });
        false
    }

    /// Takes the oldest batch, because tasks start in order.
    fn first(&self) -> Option<Batch> {
        self.0.lock().pop_front()
    }

    /// Removes the newest batch, whose task could not be started.
    fn last(&self) -> Option<Batch> {
        self.0.lock().pop_back()
    }
}

fn size(rows: &[NewRow]) -> usize {
    rows.iter().map(|row| row.message.payload.len()).sum()
}

/// Splits the result of a batch among its jobs. If `appended` is `None`, every job's outcome is unknown.
fn written(parts: Vec<BatchPart>, appended: Option<Vec<Appended>>) -> JobsFinished {
    let mut appended = appended.map(Vec::into_iter);
    let answered = parts.into_iter().map(|part| {
        let answers = match &mut appended {
            Some(rows) => JobResults::appended(rows.take(part.count).collect()),
            None => JobResults::none(),
        };
        JobFinished {
            place: part.place,
            number: part.number,
            answers,
        }
    });
    JobsFinished(answered.collect())
}
