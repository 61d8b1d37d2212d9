//! The running store jobs of one account, room or pubsub service, and the *steps* (writes and actions) awaiting them.
//!
//! Jobs that only append run concurrently: the message log takes them in order, and one sync may cover several. Any
//! other job starts when all of those are done, so a read sees every earlier write.

use std::collections::VecDeque;

use super::{ActorInputOutcome, FinishedStoreJob};

/// Maximum concurrent store jobs of one account or room. Later stanzas and events wait, and their
/// writes are then batched into one job.
const MAX_JOBS: usize = 4;

/// The running store jobs of one account, room or pubsub service, oldest first.
#[derive(Debug)]
pub(super) struct RunningStoreJobs<S, A> {
    running: VecDeque<RunningStoreJob<S, A>>,
    /// Follow-up writes and actions of finished store jobs. They start once all running jobs are
    /// done.
    retries: Vec<S>,
    /// Pending store operations, with their actions, that include more than appends to the message
    /// log. They must wait until all running jobs are done.
    blocked: Vec<S>,
}

#[derive(Debug)]
struct RunningStoreJob<S, A> {
    number: u64,
    steps: Vec<S>,
    /// Whether any action that waits for this job sends a stanza.
    sends: bool,
    /// Whether other append-only jobs may run concurrently with this job.
    is_shared: bool,
    /// The store's result for this job, held until all earlier jobs are done.
    answer: Option<A>,
}

impl<S: ActorInputOutcome, A> RunningStoreJobs<S, A> {
    pub(super) fn new() -> Self {
        Self {
            // Allocate room for one store job, the usual case. A `VecDeque` would otherwise
            // allocate room for four, which is too large for the allocator's fast path.
            running: VecDeque::with_capacity(1),
            retries: Vec::new(),
            blocked: Vec::new(),
        }
    }

    /// Whether one more job may start.
    pub(super) fn has_room(&self) -> bool {
        self.running.len() < MAX_JOBS
            && self.retries.is_empty()
            && self.blocked.is_empty()
            && self.running.iter().all(|job| job.is_shared)
    }

    pub(super) fn start(&mut self, number: u64, steps: Vec<S>, is_exclusive: bool) {
        self.running.push_back(RunningStoreJob {
            number,
            sends: steps.iter().any(S::sends),
            is_shared: !is_exclusive && steps.iter().all(S::only_appends),
            steps,
            answer: None,
        });
    }

    /// Queues the writes and actions in `steps` behind the running store jobs. Returns them instead
    /// if they can start at once, as a concurrent job.
    pub(super) fn join(&mut self, mut steps: Vec<S>) -> Option<Vec<S>> {
        let Some(job) = self.running.back_mut() else {
            return Some(steps);
        };
        if !steps.iter().all(S::only_appends) {
            self.blocked = steps;
            return None;
        }
        if steps.iter().any(S::has_writes) {
            return Some(steps);
        }
        job.sends |= steps.iter().any(S::sends);
        job.steps.append(&mut steps);
        None
    }

    /// Sets aside work that needs another store operation, until all running jobs are done.
    pub(super) fn retry_later(&mut self, steps: Vec<S>) {
        if !steps.is_empty() {
            self.retries = steps;
        }
    }

    pub(super) fn answered(&mut self, number: u64, answer: A) {
        if let Some(job) = self.running.iter_mut().find(|job| job.number == number) {
            job.answer = Some(answer);
        }
    }

    /// Removes the oldest job if it is done.
    pub(super) fn take_done(&mut self) -> Option<FinishedStoreJob<S, A>> {
        let answer = self.running.front_mut()?.answer.take()?;
        let steps = self.running.pop_front()?.steps;
        let unblocked = if self.is_empty() {
            std::mem::take(&mut self.blocked)
        } else {
            Vec::new()
        };
        Some(FinishedStoreJob {
            steps,
            answer,
            retries: std::mem::take(&mut self.retries),
            unblocked,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn sends(&self) -> bool {
        self.running.iter().any(|job| job.sends)
    }

    pub(super) fn steps(&self) -> impl Iterator<Item = &S> {
        let running = self.running.iter().flat_map(|job| &job.steps);
        running.chain(&self.retries).chain(&self.blocked)
    }
}
