//! Bounded, blocking job queue that feeds the store's threads.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rookery_storage::StoreError;
use rookery_telemetry::Gauge;

/// The sending end of a job queue. Dropping it closes the queue.
#[derive(Debug)]
pub(crate) struct BlockingJobQueue<Job> {
    name: &'static str,
    limit: usize,
    shared: Arc<SharedJobQueue<Job>>,
    /// Gauge of the queue length. The threads that take jobs decrement it.
    length_gauge: Gauge,
}

/// The receiving end of a job queue. Clone it to share the queue between threads.
#[derive(Debug)]
pub(crate) struct JobReceiver<Job>(Arc<SharedJobQueue<Job>>);

#[derive(Debug)]
struct SharedJobQueue<Job> {
    state: Mutex<JobQueueState<Job>>,
    /// Notified when a job is added or the queue is closed.
    changed: Condvar,
}

#[derive(Debug)]
struct JobQueueState<Job> {
    jobs: VecDeque<Job>,
    is_open: bool,
    /// Number of receivers. The queue closes when the last one is dropped.
    receivers: usize,
}

/// Result of waiting for a job with a timeout.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum JobWaitOutcome<Job> {
    /// The next job from the queue.
    Job(Job),
    /// The timeout passed.
    TimedOut,
    /// The queue is closed and empty.
    Closed,
}

/// Why the queue rejected a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobSubmitError {
    /// The queue is full.
    Full {
        /// Name of the queue.
        queue: &'static str,
        /// Capacity of the queue.
        limit: usize,
    },
    /// The store is closed.
    Closed,
}

// === impl BlockingJobQueue ===

impl<Job> BlockingJobQueue<Job> {
    /// Creates a queue for at most `limit` jobs, and its receiver.
    pub(crate) fn new(
        name: &'static str,
        limit: usize,
        waiting: Gauge,
    ) -> (Self, JobReceiver<Job>) {
        let state = Mutex::new(JobQueueState {
            jobs: VecDeque::new(),
            is_open: true,
            receivers: 1,
        });
        let shared = Arc::new(SharedJobQueue {
            state,
            changed: Condvar::new(),
        });
        let queue = Self {
            name,
            limit,
            shared: Arc::clone(&shared),
            length_gauge: waiting,
        };
        (queue, JobReceiver(shared))
    }

    /// Queues a job, unless the queue is full or closed.
    pub(crate) fn submit(&self, job: Job) -> Result<(), JobSubmitError> {
        let mut state = self.shared.state.lock();
        if !state.is_open {
            return Err(JobSubmitError::Closed);
        }
        if state.jobs.len() >= self.limit {
            return Err(JobSubmitError::Full {
                queue: self.name,
                limit: self.limit,
            });
        }
        self.length_gauge.add(1);
        state.jobs.push_back(job);
        // Unlock first: the woken thread needs the lock.
        drop(state);
        self.shared.changed.notify_one();
        Ok(())
    }

    /// Rejects new jobs. The threads finish the queued ones and then exit.
    pub(crate) fn close(&self) {
        self.shared.state.lock().is_open = false;
        self.shared.changed.notify_all();
    }
}

impl<Job> Drop for BlockingJobQueue<Job> {
    fn drop(&mut self) {
        self.close();
    }
}

// === impl JobReceiver ===

impl<Job> JobReceiver<Job> {
    /// Sleeps until there is a job; `None` when the queue is closed and empty.
    pub(crate) fn next(&self) -> Option<Job> {
        let mut state = self.0.state.lock();
        self.0
            .changed
            .wait_while(&mut state, |state| state.is_open_and_empty());
        state.jobs.pop_front()
    }

    /// Sleeps until there is a job, at most this long.
    pub(crate) fn next_within(&self, timeout: Duration) -> JobWaitOutcome<Job> {
        let mut state = self.0.state.lock();
        let is_quiet = |state: &mut JobQueueState<Job>| state.is_open_and_empty();
        self.0.changed.wait_while_for(&mut state, is_quiet, timeout);
        match state.jobs.pop_front() {
            Some(job) => JobWaitOutcome::Job(job),
            None if state.is_open => JobWaitOutcome::TimedOut,
            None => JobWaitOutcome::Closed,
        }
    }

    /// The next job, if there is one now.
    pub(crate) fn next_now(&self) -> Option<Job> {
        self.0.state.lock().jobs.pop_front()
    }
}

impl<Job> Clone for JobReceiver<Job> {
    fn clone(&self) -> Self {
        self.0.state.lock().receivers += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<Job> Drop for JobReceiver<Job> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.receivers -= 1;
        if state.receivers > 0 {
            return;
        }
        state.is_open = false;
        let undone = std::mem::take(&mut state.jobs);
        // Dropping a job drops its reply channel, so its caller gets an error instead of waiting forever.
        drop(state);
        drop(undone);
    }
}

// === impl JobQueueState ===

impl<Job> JobQueueState<Job> {
    /// Whether the queue is open and empty.
    fn is_open_and_empty(&self) -> bool {
        self.is_open && self.jobs.is_empty()
    }
}

// === impl StoreError ===

impl From<JobSubmitError> for StoreError {
    fn from(refused: JobSubmitError) -> Self {
        Self::Rejected(match refused {
            JobSubmitError::Full { queue, limit } => {
                format!("busy, {limit} operations are already queued for the {queue}")
            }
            JobSubmitError::Closed => "closed, the server is shutting down".to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use rookery_telemetry::MetricRegistry;

    use super::*;

    fn queue(limit: usize) -> (BlockingJobQueue<u32>, JobReceiver<u32>, Gauge) {
        let waiting = MetricRegistry::new().gauge("store_queue_operations", "Queued jobs.");
        let (queue, jobs) = BlockingJobQueue::new("writer", limit, waiting.clone());
        (queue, jobs, waiting)
    }

    fn all(jobs: &JobReceiver<u32>) -> Vec<u32> {
        std::iter::from_fn(|| jobs.next()).collect()
    }

    #[test]
    fn a_full_queue_rejects_jobs_and_a_closed_queue_drains() {
        let (queue, jobs, waiting) = queue(2);
        assert_eq!(queue.submit(1), Ok(()));
        assert_eq!(queue.submit(2), Ok(()));
        assert_eq!(
            queue.submit(3),
            Err(JobSubmitError::Full {
                queue: "writer",
                limit: 2
            })
        );
        assert_eq!(waiting.get(), 2);
        queue.close();
        assert_eq!(queue.submit(4), Err(JobSubmitError::Closed));
        assert_eq!(all(&jobs), [1, 2]);
        assert_eq!(
            jobs.next_within(Duration::from_secs(60)),
            JobWaitOutcome::Closed
        );
    }

    #[test]
    fn idle_workers_wake_for_new_jobs_and_on_close() {
        let (queue, jobs, _) = queue(1000);
        let threads: Vec<_> = (0..4)
            .map(|_| jobs.clone())
            .map(|jobs| thread::spawn(move || all(&jobs)))
            .collect();
        for job in 0..1000 {
            queue.submit(job).unwrap();
        }
        drop(queue);
        let mut done: Vec<u32> = threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect();
        done.sort_unstable();
        assert!(done.into_iter().eq(0..1000));
    }

    #[test]
    fn waiting_for_a_job_times_out() {
        let (queue, jobs, _) = queue(1);
        assert_eq!(
            jobs.next_within(Duration::from_millis(1)),
            JobWaitOutcome::TimedOut
        );
        assert_eq!(jobs.next_now(), None);
        queue.submit(1).unwrap();
        assert_eq!(
            jobs.next_within(Duration::from_secs(60)),
            JobWaitOutcome::Job(1)
        );
    }

    #[test]
    fn dropping_the_last_receiver_drops_jobs_and_closes_the_queue() {
        let waiting = MetricRegistry::new().gauge("store_queue_operations", "Queued jobs.");
        let (queue, jobs) = BlockingJobQueue::new("writer", 2, waiting);
        let job = Arc::new(());
        queue.submit(Arc::clone(&job)).unwrap();
        drop(jobs.clone());
        assert_eq!(Arc::strong_count(&job), 2, "one receiver remains");
        drop(jobs);
        assert_eq!(Arc::strong_count(&job), 1);
        assert_eq!(queue.submit(job), Err(JobSubmitError::Closed));
    }
}
