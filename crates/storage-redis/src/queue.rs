//! Write queue that is fair between accounts.
//!
//! Each account's writes stay in order, and accounts are served round-robin, so a busy account delays only itself.
//! While one write connection is sending requests of an account, the other connections get none of that account's.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_telemetry::Gauge;
use tokio::sync::Notify;

use crate::lane::WriteJob;

/// Multiplier of the queue limit for writes whose senders are under backpressure.
const BACKPRESSURE_FACTOR: usize = 16;

/// What to do with a write when the queue is at its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WhenFull {
    /// Queue the write anyway, up to a higher limit.
    Wait,
    /// Reject the write.
    Refuse,
}

/// Why the queue rejected a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PushError {
    /// The queue is full.
    Full,
    /// The queue is closed.
    Closed,
}

/// Index of one of a Redis server's write connections.
pub(crate) type LaneNumber = usize;

/// The write queue of one Redis server, from which its write connections take requests.
#[derive(Debug)]
pub(crate) struct Queue {
    most: usize,
    waiting: Mutex<QueueState>,
    ready: Notify,
    gauge: Gauge,
}

#[derive(Debug, Default)]
struct QueueState {
    accounts: HashMap<Arc<str>, AccountQueue>,
    /// Accounts with queued jobs, in round-robin order.
    turns: VecDeque<Arc<str>>,
    count: usize,
    closed: bool,
}

/// The queued write requests of one account.
#[derive(Debug, Default)]
struct AccountQueue {
    jobs: VecDeque<WriteJob>,
    /// Whether the account is scheduled in the round-robin list `turns`.
    queues: bool,
    /// The write connection that is sending requests of this account.
    lane: Option<LaneNumber>,
}

// === impl Queue ===

impl Queue {
    pub(crate) fn new(most: usize, gauge: Gauge) -> Self {
        Self {
            most,
            waiting: Mutex::default(),
            ready: Notify::new(),
            gauge,
        }
    }

    /// Queues a write request behind the other requests of its account.
    pub(crate) fn push(&self, job: WriteJob, crowded: WhenFull) -> Result<(), PushError> {
        let most = match crowded {
            WhenFull::Wait => self.most.saturating_mul(BACKPRESSURE_FACTOR),
            WhenFull::Refuse => self.most,
        };
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return Err(PushError::Closed);
        }
        if waiting.count >= most {
            return Err(PushError::Full);
        }
        waiting.push(job);
        drop(waiting);
        self.gauge.add(1);
        self.ready.notify_one();
        Ok(())
    }

    /// Waits for requests that this write connection may send, and takes up to `most`. Returns none once the queue is
    /// closed and drained.
    pub(crate) async fn take(&self, lane: LaneNumber, most: usize) -> Vec<WriteJob> {
        loop {
            let (jobs, is_closed, more) = {
                let mut waiting = self.waiting.lock();
                let next = || waiting.pop(lane);
                let jobs: Vec<WriteJob> = std::iter::from_fn(next).take(most).collect();
                (jobs, waiting.closed, !waiting.turns.is_empty())
            };
            if more || is_closed {
                // Wake another write connection too.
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

    /// Releases these accounts after a write connection has finished their requests.
    pub(crate) fn done(&self, accounts: &[Arc<str>]) {
        let mut waiting = self.waiting.lock();
        for account in accounts {
            waiting.release(account);
        }
        if !waiting.turns.is_empty() {
            self.ready.notify_one();
        }
    }

    /// Rejects all further writes.
    pub(crate) fn close(&self) {
        self.waiting.lock().closed = true;
        self.ready.notify_one();
    }
}

// === impl QueueState ===

impl QueueState {
    fn push(&mut self, job: WriteJob) {
        self.count += 1;
        let stem = Arc::clone(&job.stem);
        let row = self.accounts.entry(Arc::clone(&stem)).or_default();
        row.jobs.push_back(job);
        if row.lane.is_none() && !row.queues {
            row.queues = true;
            self.turns.push_back(stem);
        }
    }

    /// Takes the next request that this write connection may send.
    fn pop(&mut self, lane: LaneNumber) -> Option<WriteJob> {
        loop {
            let account = self.turns.pop_front()?;
            let Some(row) = self.accounts.get_mut(&account) else {
                continue;
            };
            row.queues = false;
            // The account rejoins `turns` when the other write connection releases it.
            if row.lane.is_some_and(|other| other != lane) {
                continue;
            }
            let Some(job) = row.jobs.pop_front() else {
                continue;
            };
            row.lane = Some(lane);
            if !row.jobs.is_empty() {
                row.queues = true;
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
        row.lane = None;
        if row.jobs.is_empty() {
            self.accounts.remove(account);
        } else if !row.queues {
            row.queues = true;
            self.turns.push_back(Arc::clone(account));
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_telemetry::Registry;
    use tokio::sync::oneshot;
    use tokio::time::Instant;

    use super::*;

    fn job(stem: &str, number: usize) -> WriteJob {
        WriteJob {
            commands: vec![redis::cmd("PING"); number],
            stem: stem.into(),
            deadline: Instant::now(),
            caller: oneshot::channel().0,
        }
    }

    fn queue(most: usize) -> (Queue, Gauge) {
        let gauge = Registry::new().gauge("waiting", "Queued jobs.");
        (Queue::new(most, gauge.clone()), gauge)
    }

    fn names(jobs: &[WriteJob]) -> Vec<String> {
        let name = |job: &WriteJob| format!("{}{}", job.stem, job.commands.len());
        jobs.iter().map(name).collect()
    }

    #[tokio::test]
    async fn accounts_take_turns_and_each_keeps_its_order() {
        let (queue, gauge) = queue(100);
        for (stem, number) in [("a", 1), ("a", 2), ("a", 3), ("b", 1), ("c", 1), ("c", 2)] {
            queue.push(job(stem, number), WhenFull::Refuse).unwrap();
        }
        assert_eq!(names(&queue.take(1, 4).await), ["a1", "b1", "c1", "a2"]);
        assert_eq!(gauge.get(), 2);
        assert_eq!(names(&queue.take(1, 4).await), ["c2", "a3"]);
    }

    #[tokio::test]
    async fn a_lane_skips_accounts_held_by_another_lane() {
        let (queue, _) = queue(100);
        for (stem, number) in [("a", 1), ("a", 2), ("b", 1)] {
            queue.push(job(stem, number), WhenFull::Refuse).unwrap();
        }
        assert_eq!(names(&queue.take(1, 1).await), ["a1"]);
        queue.push(job("a", 3), WhenFull::Refuse).unwrap();
        assert_eq!(names(&queue.take(2, 100).await), ["b1"]);
        queue.done(&["a".into()]);
        assert_eq!(names(&queue.take(2, 100).await), ["a2", "a3"]);
        queue.push(job("a", 4), WhenFull::Refuse).unwrap();
        queue.close();
        // The lane that holds the account picks up its remaining jobs.
        assert!(queue.take(1, 100).await.is_empty());
        queue.done(&["a".into(), "b".into()]);
        assert_eq!(names(&queue.take(2, 100).await), ["a4"]);
        queue.done(&["a".into()]);
        assert!(queue.take(2, 100).await.is_empty());
        assert!(queue.waiting.lock().accounts.is_empty());
    }

    #[tokio::test]
    async fn a_full_queue_rejects_jobs_and_drains_after_close() {
        let (queue, _) = queue(1);
        queue.push(job("a", 1), WhenFull::Refuse).unwrap();
        assert_eq!(
            queue.push(job("b", 1), WhenFull::Refuse),
            Err(PushError::Full)
        );
        for _ in 1..BACKPRESSURE_FACTOR {
            queue.push(job("b", 1), WhenFull::Wait).unwrap();
        }
        assert_eq!(
            queue.push(job("b", 1), WhenFull::Wait),
            Err(PushError::Full)
        );
        queue.close();
        assert_eq!(
            queue.push(job("c", 1), WhenFull::Wait),
            Err(PushError::Closed)
        );
        assert_eq!(queue.take(1, 100).await.len(), BACKPRESSURE_FACTOR);
        assert!(queue.take(1, 100).await.is_empty());
    }
}
