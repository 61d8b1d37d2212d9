//! Admission to the writer's queue, which is bounded by jobs and by bytes. Callers wait for room in order.
//!
//! First come, first served is fair between accounts and rooms, because each home has only a few jobs at a time.
//! Delivery confirmations have separate capacity.

use std::sync::Arc;

use rookery_storage::StoreError;
use rookery_telemetry::Gauge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::group::Job;
use crate::queue::{JobReceiver, Queue, SubmitError};

/// Limits queued delivery confirmations: this many message ids for each job that the queue can hold.
const CONFIRMED_ROWS_PER_JOB: usize = 64;

/// The writer's queue, with its limits on jobs and bytes.
pub(crate) struct WriteQueue {
    queue: Queue<(Job, QueuePermit)>,
    everybody: Capacity,
    /// Separate capacity for delivery confirmations, which counts message ids instead of bytes.
    confirmations: Capacity,
}

/// Semaphores that limit queued jobs and bytes.
#[derive(Clone, Debug)]
struct Capacity {
    /// Held by the caller that is next in line, so that callers get capacity in FIFO order.
    turn: Arc<Semaphore>,
    jobs: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    most_bytes: usize,
}

/// A job's share of the queue capacity; released on drop.
#[derive(Debug)]
pub(crate) struct QueuePermit {
    _room: Permits,
}

type Permits = (OwnedSemaphorePermit, OwnedSemaphorePermit);

// === impl WriteQueue ===

impl WriteQueue {
    /// Creates a queue with these limits, and its receiver.
    pub(crate) fn new(
        jobs: usize,
        bytes: u32,
        waiting: Gauge,
    ) -> (Arc<Self>, JobReceiver<(Job, QueuePermit)>) {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        // Confirmations have separate capacity, so the queue must hold both kinds.
        let (queue, receiver) = Queue::new("message log", jobs.saturating_mul(2), waiting);
        let write_queue = Self {
            queue,
            everybody: Capacity::new(jobs, bytes),
            confirmations: Capacity::new(jobs, jobs.saturating_mul(CONFIRMED_ROWS_PER_JOB)),
        };
        (Arc::new(write_queue), receiver)
    }

    /// Waits for capacity and queues a job. A job larger than the byte limit takes the whole limit.
    pub(crate) async fn enter(&self, job: Job, bytes: usize) -> Result<(), StoreError> {
        let room = self.everybody.take(bytes).await?;
        Ok(self.queue.submit((job, QueuePermit { _room: room }))?)
    }

    /// Waits for capacity and queues a job that confirms the delivery of `rows` messages.
    pub(crate) async fn enter_confirmation(&self, job: Job, rows: usize) -> Result<(), StoreError> {
        let room = self.confirmations.take(rows).await?;
        Ok(self.queue.submit((job, QueuePermit { _room: room }))?)
    }

    /// Queues a job without waiting. Returns false if the queue has no capacity for it.
    pub(crate) fn try_enter(&self, job: Job, bytes: usize) -> bool {
        let room = self.everybody.try_take(bytes);
        room.is_some_and(|room| {
            self.queue
                .submit((job, QueuePermit { _room: room }))
                .is_ok()
        })
    }

    /// Rejects new jobs. Queued jobs still run.
    pub(crate) fn close(&self) {
        self.queue.close();
        self.everybody.close();
        self.confirmations.close();
    }
}

// === impl Capacity ===

impl Capacity {
    fn new(jobs: usize, bytes: usize) -> Self {
        let most_bytes = bytes.min(Semaphore::MAX_PERMITS);
        Self {
            turn: Arc::new(Semaphore::new(1)),
            jobs: Arc::new(Semaphore::new(jobs.min(Semaphore::MAX_PERMITS))),
            bytes: Arc::new(Semaphore::new(most_bytes)),
            most_bytes,
        }
    }

    async fn take(&self, bytes: usize) -> Result<Permits, StoreError> {
        let closed = |_| StoreError::from(SubmitError::Closed);
        let _turn = self.turn.acquire().await.map_err(closed)?;
        let job = self.jobs.clone().acquire_owned().await.map_err(closed)?;
        let bytes = self.bytes.clone().acquire_many_owned(self.part(bytes));
        Ok((job, bytes.await.map_err(closed)?))
    }

    fn try_take(&self, bytes: usize) -> Option<Permits> {
        let _turn = self.turn.try_acquire().ok()?;
        let job = self.jobs.clone().try_acquire_owned().ok()?;
        let bytes = self.bytes.clone().try_acquire_many_owned(self.part(bytes));
        Some((job, bytes.ok()?))
    }

    fn part(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.most_bytes)).unwrap_or(u32::MAX)
    }

    fn close(&self) {
        for semaphore in [&self.turn, &self.jobs, &self.bytes] {
            semaphore.close();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use rookery_stanza::BareJid;
    use rookery_telemetry::Registry;
    use tokio::sync::oneshot;

    use super::*;

    fn job() -> Job {
        Job::Erase {
            account: BareJid::parse("romeo@montague.example").unwrap(),
            caller: oneshot::channel().0,
        }
    }

    fn write_queue(jobs: usize) -> (Arc<WriteQueue>, JobReceiver<(Job, QueuePermit)>) {
        let waiting = Registry::new().gauge("message_log_queue_writes", "Queued jobs.");
        WriteQueue::new(jobs, 1 << 20, waiting)
    }

    #[test]
    fn jobs_wait_for_queue_capacity_in_order() {
        let (write_queue, jobs) = write_queue(32);
        assert_eq!(write_queue.enter(job(), 10).now_or_never(), Some(Ok(())));
        let mut large = Box::pin(write_queue.enter(job(), usize::MAX));
        assert_eq!((&mut large).now_or_never(), None);
        assert_eq!(write_queue.enter(job(), 10).now_or_never(), None);
        drop(jobs.next());
        assert_eq!(large.now_or_never(), Some(Ok(())));
    }

    #[test]
    fn confirmations_have_their_own_queue_capacity() {
        let (write_queue, _jobs) = write_queue(2);
        for _ in 0..2 {
            let entered = write_queue.enter(job(), 10).now_or_never();
            assert_eq!(entered, Some(Ok(())));
        }
        let full = write_queue.enter(job(), 10).now_or_never();
        assert_eq!(full, None);
        assert!(!write_queue.try_enter(job(), 10));
        let confirmed = write_queue.enter_confirmation(job(), 10).now_or_never();
        assert_eq!(confirmed, Some(Ok(())));
    }
}
