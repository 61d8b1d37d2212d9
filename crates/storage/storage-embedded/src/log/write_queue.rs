//! The message log writer's queue, limited in jobs and in bytes. When it is full, callers wait in arrival order.
//!
//! That order is fair between accounts and rooms, because the actor of each has only a few jobs queued at a time.
//! Delivery confirmations have separate capacity.

use std::sync::Arc;

use rookery_storage::StoreError;
use rookery_telemetry::Gauge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::commit_group::LogWriteJob;
use crate::queue::{BlockingJobQueue, JobReceiver, JobSubmitError};

/// Average number of message ids allowed per queued delivery confirmation. Multiplied by the queue's job limit, it
/// gives the limit on message ids in all queued confirmations.
const CONFIRMED_ROWS_PER_JOB: usize = 64;

/// The writer's queue, with its limits on jobs and bytes.
pub(crate) struct LogWriteQueue {
    queue: BlockingJobQueue<(LogWriteJob, WriteQueuePermit)>,
    general: WriteQueueCapacity,
    /// Separate queue limits for the jobs that mark messages as delivered. Their size is counted in message ids, not
    /// bytes.
    confirmations: WriteQueueCapacity,
}

/// Semaphores that limit queued jobs and bytes.
#[derive(Clone, Debug)]
struct WriteQueueCapacity {
    /// A caller holds this semaphore while it waits for queue capacity, so that callers are served
    /// in FIFO order.
    turn: Arc<Semaphore>,
    jobs: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    max_bytes: usize,
}

/// The write queue capacity that one job has reserved. It is released on drop.
#[derive(Debug)]
pub(crate) struct WriteQueuePermit {
    _room: JobAndBytePermits,
}

type JobAndBytePermits = (OwnedSemaphorePermit, OwnedSemaphorePermit);

// === impl LogWriteQueue ===

impl LogWriteQueue {
    /// Creates a queue with these limits, and its receiver.
    pub(crate) fn new(
        jobs: usize,
        bytes: u32,
        waiting: Gauge,
    ) -> (Arc<Self>, JobReceiver<(LogWriteJob, WriteQueuePermit)>) {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        // The queue holds up to `jobs` delivery confirmations plus up to `jobs` other jobs.
        let (queue, receiver) =
            BlockingJobQueue::new("message log", jobs.saturating_mul(2), waiting);
        let write_queue = Self {
            queue,
            general: WriteQueueCapacity::new(jobs, bytes),
            confirmations: WriteQueueCapacity::new(
                jobs,
                jobs.saturating_mul(CONFIRMED_ROWS_PER_JOB),
            ),
        };
        (Arc::new(write_queue), receiver)
    }

    /// Waits for capacity and queues a job. A job larger than the queue's byte limit is still accepted: it reserves
    /// all of the queue's bytes.
    pub(crate) async fn enqueue(&self, job: LogWriteJob, bytes: usize) -> Result<(), StoreError> {
        let room = self.general.take(bytes).await?;
        Ok(self.queue.submit((job, WriteQueuePermit { _room: room }))?)
    }

    /// Waits for capacity and queues a job that confirms the delivery of `rows` messages.
    pub(crate) async fn enqueue_confirmation(
        &self,
        job: LogWriteJob,
        rows: usize,
    ) -> Result<(), StoreError> {
        let room = self.confirmations.take(rows).await?;
        Ok(self.queue.submit((job, WriteQueuePermit { _room: room }))?)
    }

    /// Queues a job without waiting. Returns false if the queue has no capacity for it.
    pub(crate) fn try_enqueue(&self, job: LogWriteJob, bytes: usize) -> bool {
        let room = self.general.try_take(bytes);
        room.is_some_and(|room| {
            self.queue
                .submit((job, WriteQueuePermit { _room: room }))
                .is_ok()
        })
    }

    /// Rejects new jobs. Queued jobs still run.
    pub(crate) fn close(&self) {
        self.queue.close();
        self.general.close();
        self.confirmations.close();
    }
}

// === impl WriteQueueCapacity ===

impl WriteQueueCapacity {
    fn new(jobs: usize, bytes: usize) -> Self {
        let most_bytes = bytes.min(Semaphore::MAX_PERMITS);
        Self {
            turn: Arc::new(Semaphore::new(1)),
            jobs: Arc::new(Semaphore::new(jobs.min(Semaphore::MAX_PERMITS))),
            bytes: Arc::new(Semaphore::new(most_bytes)),
            max_bytes: most_bytes,
        }
    }

    async fn take(&self, bytes: usize) -> Result<JobAndBytePermits, StoreError> {
        let closed = |_| StoreError::from(JobSubmitError::Closed);
        let _turn = self.turn.acquire().await.map_err(closed)?;
        let job = self.jobs.clone().acquire_owned().await.map_err(closed)?;
        let bytes = self
            .bytes
            .clone()
            .acquire_many_owned(self.byte_permits(bytes));
        Ok((job, bytes.await.map_err(closed)?))
    }

    fn try_take(&self, bytes: usize) -> Option<JobAndBytePermits> {
        let _turn = self.turn.try_acquire().ok()?;
        let job = self.jobs.clone().try_acquire_owned().ok()?;
        let bytes = self
            .bytes
            .clone()
            .try_acquire_many_owned(self.byte_permits(bytes));
        Some((job, bytes.ok()?))
    }

    fn byte_permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.max_bytes)).unwrap_or(u32::MAX)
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
    use rookery_telemetry::MetricRegistry;
    use tokio::sync::oneshot;

    use super::*;

    fn job() -> LogWriteJob {
        LogWriteJob::Erase {
            account: BareJid::parse("romeo@montague.example").unwrap(),
            caller: oneshot::channel().0,
        }
    }

    fn write_queue(
        jobs: usize,
    ) -> (
        Arc<LogWriteQueue>,
        JobReceiver<(LogWriteJob, WriteQueuePermit)>,
    ) {
        let waiting = MetricRegistry::new().gauge("message_log_queue_writes", "Queued jobs.");
        LogWriteQueue::new(jobs, 1 << 20, waiting)
    }

    #[test]
    fn jobs_wait_for_queue_capacity_in_order() {
        let (write_queue, jobs) = write_queue(32);
        assert_eq!(write_queue.enqueue(job(), 10).now_or_never(), Some(Ok(())));
        let mut large = Box::pin(write_queue.enqueue(job(), usize::MAX));
        assert_eq!((&mut large).now_or_never(), None);
        assert_eq!(write_queue.enqueue(job(), 10).now_or_never(), None);
        drop(jobs.next());
        assert_eq!(large.now_or_never(), Some(Ok(())));
    }

    #[test]
    fn confirmations_have_their_own_queue_capacity() {
        let (write_queue, _jobs) = write_queue(2);
        for _ in 0..2 {
            let entered = write_queue.enqueue(job(), 10).now_or_never();
            assert_eq!(entered, Some(Ok(())));
        }
        let full = write_queue.enqueue(job(), 10).now_or_never();
        assert_eq!(full, None);
        assert!(!write_queue.try_enqueue(job(), 10));
        let confirmed = write_queue.enqueue_confirmation(job(), 10).now_or_never();
        assert_eq!(confirmed, Some(Ok(())));
    }
}
