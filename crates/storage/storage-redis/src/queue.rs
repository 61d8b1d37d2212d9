//! Write queue that is fair between accounts.
//!
//! Each account's writes stay in order, and accounts are served round-robin, so a busy account delays only itself.
//! Only one connection at a time sends an account's requests, so that they cannot overtake each other.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_telemetry::Gauge;
use tokio::sync::Notify;

use crate::write_connection::RedisWriteJob;

/// Hard limit of the write queue, as a multiple of its normal limit. Between the two limits,
/// `FullQueuePolicy::Overfill` writes are still accepted, and backpressure slows their senders.
const BACKPRESSURE_FACTOR: usize = 16;

/// What to do with a write when the queue is at its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FullQueuePolicy {
    /// Queue the write anyway, up to a higher limit.
    Overfill,
    /// Reject the write.
    Reject,
}

/// Why the queue rejected a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteQueuePushError {
    /// The queue is full.
    Full,
    /// The queue is closed.
    Closed,
}

/// Index of one of a Redis server's write connections.
pub(crate) type WriteConnectionIndex = usize;

/// The write queue of one Redis server, from which its write connections take requests.
#[derive(Debug)]
pub(crate) struct FairWriteQueue {
    limit: usize,
    state: Mutex<FairWriteQueueState>,
    ready: Notify,
    gauge: Gauge,
}

#[derive(Debug, Default)]
struct FairWriteQueueState {
    accounts: HashMap<Arc<str>, AccountWriteQueue>,
    /// Accounts with queued jobs, in round-robin order.
    turns: VecDeque<Arc<str>>,
    count: usize,
    closed: bool,
}

/// The queued write requests of one account.
#[derive(Debug, Default)]
struct AccountWriteQueue {
    jobs: VecDeque<RedisWriteJob>,
    /// Whether the account is scheduled in the round-robin list `turns`.
    is_scheduled: bool,
    /// The write connection that is sending requests of this account.
    connection: Option<WriteConnectionIndex>,
}

// === impl FairWriteQueue ===

impl FairWriteQueue {
    pub(crate) fn new(most: usize, gauge: Gauge) -> Self {
        Self {
            limit: most,
            state: Mutex::default(),
            ready: Notify::new(),
            gauge,
        }
    }

    /// Queues a write request behind the other requests of its account.
    pub(crate) fn push(
        &self,
        job: RedisWriteJob,
        crowded: FullQueuePolicy,
    ) -> Result<(), WriteQueuePushError> {
        let most = match crowded {
            FullQueuePolicy::Overfill => self.limit.saturating_mul(BACKPRESSURE_FACTOR),
            FullQueuePolicy::Reject => self.limit,
        };
        let mut waiting = self.state.lock();
        if waiting.closed {
            return Err(WriteQueuePushError::Closed);
        }
        if waiting.count >= most {
            return Err(WriteQueuePushError::Full);
        }
        waiting.push(job);
        drop(waiting);
        self.gauge.add(1);
        self.ready.notify_one();
        Ok(())
    }

    /// Waits for write requests that this connection may send, and takes up to `most` of them. Returns an empty list
    /// once the queue is closed and drained.
    pub(crate) async fn take(&self, lane: WriteConnectionIndex, most: usize) -> Vec<RedisWriteJob> {
        loop {
            let (jobs, is_closed, more) = {
                let mut waiting = self.state.lock();
                let next = || waiting.pop(lane);
                let jobs: Vec<RedisWriteJob> = std::iter::from_fn(next).take(most).collect();
                (jobs, waiting.closed, !waiting.turns.is_empty())
            };
            if more || is_closed {
                // Wake another write connection, so that it takes the remaining requests or sees that the queue is
                // closed.
                self.ready.notify_one();
            }
            if !jobs.is_empty() || is_closed {
                self.gauge
                    .add(-i64::try_from(jobs.len()).unwrap_or(i64::MAX));
                return jobs;
            }
            self.ready.notified().await;
        }
    }

    /// Called when a write connection has finished a batch: releases the accounts in that batch, so
    /// that any connection may send their next requests.
    pub(crate) fn release_accounts(&self, accounts: &[Arc<str>]) {
        let mut waiting = self.state.lock();
        for account in accounts {
            waiting.release(account);
        }
        if !waiting.turns.is_empty() {
            self.ready.notify_one();
        }
    }

    /// Rejects all further writes.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.ready.notify_one();
    }
}

// === impl FairWriteQueueState ===

impl FairWriteQueueState {
    fn push(&mut self, job: RedisWriteJob) {
        self.count += 1;
        let stem = Arc::clone(&job.key_prefix);
        let row = self.accounts.entry(Arc::clone(&stem)).or_default();
        row.jobs.push_back(job);
        if row.connection.is_none() && !row.is_scheduled {
            row.is_scheduled = true;
            self.turns.push_back(stem);
        }
    }

    /// Takes the next request that this write connection may send.
    fn pop(&mut self, lane: WriteConnectionIndex) -> Option<RedisWriteJob> {
        loop {
            let account = self.turns.pop_front()?;
            let Some(row) = self.accounts.get_mut(&account) else {
                continue;
            };
            row.is_scheduled = false;
            // Another connection is sending this account's requests, so skip the account to keep its requests in order.
            // The account is scheduled again when that connection has finished.
            if row.connection.is_some_and(|other| other != lane) {
                continue;
            }
            let Some(job) = row.jobs.pop_front() else {
                continue;
            };
            row.connection = Some(lane);
            if !row.jobs.is_empty() {
                row.is_scheduled = true;
                self.turns.push_back(account);
            }
            self.count -= 1;
            return Some(job);
        }
    }

    fn release(&mut self, account: &Arc<str>) {
        let Some(row) = self.accounts.get_mut(account) else {
            return;
        };
        row.connection = None;
        if row.jobs.is_empty() {
            self.accounts.remove(account);
        } else if !row.is_scheduled {
            row.is_scheduled = true;
            self.turns.push_back(Arc::clone(account));
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_telemetry::MetricRegistry;
    use tokio::sync::oneshot;
    use tokio::time::Instant;

    use super::*;

    fn job(stem: &str, number: usize) -> RedisWriteJob {
        RedisWriteJob {
            commands: vec![redis::cmd("PING"); number],
            key_prefix: stem.into(),
            deadline: Instant::now(),
            caller: oneshot::channel().0,
        }
    }

    fn queue(most: usize) -> (FairWriteQueue, Gauge) {
        let gauge = MetricRegistry::new().gauge("waiting", "Queued jobs.");
        (FairWriteQueue::new(most, gauge.clone()), gauge)
    }

    fn names(jobs: &[RedisWriteJob]) -> Vec<String> {
        let name = |job: &RedisWriteJob| format!("{}{}", job.key_prefix, job.commands.len());
        jobs.iter().map(name).collect()
    }

    #[tokio::test]
    async fn accounts_take_turns_and_each_keeps_its_order() {
        let (queue, gauge) = queue(100);
        for (stem, number) in [("a", 1), ("a", 2), ("a", 3), ("b", 1), ("c", 1), ("c", 2)] {
            queue
                .push(job(stem, number), FullQueuePolicy::Reject)
                .unwrap();
        }
        assert_eq!(names(&queue.take(1, 4).await), ["a1", "b1", "c1", "a2"]);
        assert_eq!(gauge.get(), 2);
        assert_eq!(names(&queue.take(1, 4).await), ["c2", "a3"]);
    }

    #[tokio::test]
    async fn a_lane_skips_accounts_held_by_another_lane() {
        let (queue, _) = queue(100);
        for (stem, number) in [("a", 1), ("a", 2), ("b", 1)] {
            queue
                .push(job(stem, number), FullQueuePolicy::Reject)
                .unwrap();
        }
        assert_eq!(names(&queue.take(1, 1).await), ["a1"]);
        queue.push(job("a", 3), FullQueuePolicy::Reject).unwrap();
        assert_eq!(names(&queue.take(2, 100).await), ["b1"]);
        queue.release_accounts(&["a".into()]);
        assert_eq!(names(&queue.take(2, 100).await), ["a2", "a3"]);
        queue.push(job("a", 4), FullQueuePolicy::Reject).unwrap();
        queue.close();
        // Connection 1 gets no job: the remaining one belongs to an account whose writes another
        // connection is sending.
        assert!(queue.take(1, 100).await.is_empty());
        queue.release_accounts(&["a".into(), "b".into()]);
        assert_eq!(names(&queue.take(2, 100).await), ["a4"]);
        queue.release_accounts(&["a".into()]);
        assert!(queue.take(2, 100).await.is_empty());
        assert!(queue.state.lock().accounts.is_empty());
    }

    #[tokio::test]
    async fn a_full_queue_rejects_jobs_and_drains_after_close() {
        let (queue, _) = queue(1);
        queue.push(job("a", 1), FullQueuePolicy::Reject).unwrap();
        assert_eq!(
            queue.push(job("b", 1), FullQueuePolicy::Reject),
            Err(WriteQueuePushError::Full)
        );
        for _ in 1..BACKPRESSURE_FACTOR {
            queue.push(job("b", 1), FullQueuePolicy::Overfill).unwrap();
        }
        assert_eq!(
            queue.push(job("b", 1), FullQueuePolicy::Overfill),
            Err(WriteQueuePushError::Full)
        );
        queue.close();
        assert_eq!(
            queue.push(job("c", 1), FullQueuePolicy::Overfill),
            Err(WriteQueuePushError::Closed)
        );
        assert_eq!(queue.take(1, 100).await.len(), BACKPRESSURE_FACTOR);
        assert!(queue.take(1, 100).await.is_empty());
    }
}
