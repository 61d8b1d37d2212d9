//! Decides when an account, room or pubsub service may handle input, write to the store and send
//! stanzas. Does no I/O itself.
//!
//! The actor that owns the scheduler handles its inputs in batches:
//!
//! 1. Start a batch with [`StoreJobScheduler::begin`].
//! 2. Handle inputs while the scheduler [`admits`](StoreJobScheduler::admits) them. Each input yields
//!    store writes and actions, together called a *step*. Perform a step at once if it has no
//!    writes and no earlier step [waits](ActorInputBatch::is_waiting) for the store. Otherwise pass
//!    it to [`ActorInputBatch::hold`].
//! 3. Call [`StoreJobScheduler::end`], and do what the returned [`SchedulerAction`] says.
//! 4. When the store has [`answered`](StoreJobScheduler::answered), perform the steps that
//!    [`StoreJobScheduler::take_done`] returns, and start the next batch.

mod jobs;
#[cfg(test)]
mod tests;

use jobs::RunningStoreJobs;

/// Maximum inputs of one account, room or pubsub service whose store writes are combined into one
/// batch.
const MAX_BATCH: usize = 256;

/// The result of handling one stanza or event of an account or room: store writes, and the actions
/// that follow them.
pub trait ActorInputOutcome {
    /// Whether handling the input requested any store read or write.
    fn has_writes(&self) -> bool;

    /// Whether all of these store operations are appends to the message log, which may run
    /// concurrently.
    fn only_appends(&self) -> bool;

    /// Whether later inputs depend on the result of these store operations, and so must not be
    /// added to the same batch.
    fn ends_batch(&self) -> bool;

    /// Whether handling the input produced a stanza to send, which later stanzas must not overtake.
    fn sends(&self) -> bool;
}

/// Tracks the lifecycle and store jobs of one account, room or pubsub service. `S` holds the writes
/// and actions that one stanza or event causes; `A` is the store's result for a job.
#[derive(Debug)]
pub struct StoreJobScheduler<S, A> {
    phase: StoreActivityState<S, A>,
    /// The account or room must be loaded before the next input: it never was, or memory may differ from the store.
    pub is_stale: bool,
    /// Another owner has taken over the account or room in the store, so no more work is started.
    pub is_fenced: bool,
    /// The routing table names another node as the owner, so the running store jobs finish and no
    /// more work is started.
    pub is_leaving: bool,
}

#[derive(Debug)]
enum StoreActivityState<S, A> {
    Idle,
    Opening,
    Writing(RunningStoreJobs<S, A>),
}

/// A batch of inputs that are handled together.
#[derive(Debug)]
pub struct ActorInputBatch<S> {
    /// The writes and actions of the batch's inputs that wait for the store.
    pub steps: Vec<S>,
    /// Whether store jobs of earlier batches of inputs are still running.
    is_writing: bool,
    /// Whether an earlier input will send a stanza once its write is done. Later stanzas must not overtake that one.
    sends: bool,
    /// No further input may be handled until the store has answered.
    is_closed: bool,
}

/// What the actor of an account or room must do after handling a batch of stanzas and events.
#[derive(Debug, PartialEq, Eq)]
pub enum SchedulerAction<S> {
    /// Start one store job for these writes, and record it with [`StoreJobScheduler::start_job`].
    Write(Vec<S>),
    /// Wait for the store.
    Wait,
    /// Load the account or room from the store.
    Open,
    /// Close the account or room on this node: no store job is running, and its queued stanzas
    /// belong to the new owner node.
    Leave,
    /// Do nothing: the account or room has no pending work.
    Idle,
}

/// A job that the store has finished.
#[derive(Debug)]
pub struct FinishedStoreJob<S, A> {
    /// The writes that the job performed, with the actions that follow them.
    pub steps: Vec<S>,
    /// The store's answer.
    pub answer: A,
    /// Follow-up store operations of earlier jobs, such as retried appends, with the actions that wait for them.
    pub retries: Vec<S>,
    /// Later writes and actions that had to wait for this job, and may start now.
    pub unblocked: Vec<S>,
}

impl<S: ActorInputOutcome, C> ActorInputOutcome for (S, C) {
    fn has_writes(&self) -> bool {
        self.0.has_writes()
    }

    fn only_appends(&self) -> bool {
        self.0.only_appends()
    }

    fn ends_batch(&self) -> bool {
        self.0.ends_batch()
    }

    fn sends(&self) -> bool {
        self.0.sends()
    }
}

// === impl StoreJobScheduler ===

impl<S: ActorInputOutcome, A> Default for StoreJobScheduler<S, A> {
    fn default() -> Self {
        Self {
            phase: StoreActivityState::Idle,
            is_stale: true,
            is_fenced: false,
            is_leaving: false,
        }
    }
}

impl<S: ActorInputOutcome, A> StoreJobScheduler<S, A> {
    /// Records that the account or room is being loaded from the store.
    pub fn begin_opening(&mut self) {
        self.phase = StoreActivityState::Opening;
    }

    /// Records that loading has succeeded or failed. The caller clears `is_stale` after a success.
    pub fn end_opening(&mut self) {
        self.phase = StoreActivityState::Idle;
    }

    /// Starts a batch of inputs. The batch begins with `steps`, the pending writes and actions of
    /// earlier inputs, and accepts no new input if `is_paused`.
    ///
    /// Returns `None` if the running store jobs must finish first. `steps` are then kept for later.
    pub fn begin(&mut self, steps: Vec<S>, is_paused: bool) -> Option<ActorInputBatch<S>> {
        let is_closed = is_paused || self.is_fenced || self.is_leaving;
        let takes_more = steps.is_empty() && !is_paused && self.admits_concurrent_inputs();
        match &mut self.phase {
            StoreActivityState::Writing(jobs) if takes_more => Some(ActorInputBatch {
                steps,
                is_writing: true,
                sends: jobs.sends(),
                is_closed,
            }),
            StoreActivityState::Writing(jobs) => {
                jobs.retry_later(steps);
                None
            }
            StoreActivityState::Idle | StoreActivityState::Opening => Some(ActorInputBatch {
                is_closed: is_closed || steps.iter().any(S::ends_batch),
                ..ActorInputBatch::closed(steps)
            }),
        }
    }

    /// Whether the account or room may handle another stanza or event in the current batch.
    pub fn admits(&self, turn: &ActorInputBatch<S>) -> bool {
        !turn.is_closed && !self.is_stale && turn.steps.len() < MAX_BATCH
    }

    /// Ends a batch of inputs, and returns what the caller must do next.
    pub fn end(&mut self, turn: ActorInputBatch<S>) -> SchedulerAction<S> {
        if !turn.steps.is_empty() {
            let steps = match &mut self.phase {
                StoreActivityState::Writing(jobs) => jobs.join(turn.steps),
                StoreActivityState::Idle | StoreActivityState::Opening => Some(turn.steps),
            };
            return steps.map_or(SchedulerAction::Wait, SchedulerAction::Write);
        }
        if turn.is_writing {
            SchedulerAction::Wait
        } else if self.is_fenced || self.is_leaving {
            SchedulerAction::Leave
        } else if self.is_stale {
            SchedulerAction::Open
        } else {
            SchedulerAction::Idle
        }
    }

    /// Records that a store job has started for the writes in `steps`. While an exclusive job runs,
    /// no other job starts.
    pub fn start_job(&mut self, number: u64, steps: Vec<S>, is_exclusive: bool) {
        if !matches!(self.phase, StoreActivityState::Writing(_)) {
            self.phase = StoreActivityState::Writing(RunningStoreJobs::new());
        }
        if let StoreActivityState::Writing(jobs) = &mut self.phase {
            jobs.start(number, steps, is_exclusive);
        }
    }

    /// Records the store's answer to a job.
    pub fn answered(&mut self, number: u64, answer: A) {
        if let StoreActivityState::Writing(jobs) = &mut self.phase {
            jobs.answered(number, answer);
        }
    }

    /// Removes the oldest job if it is done.
    pub fn take_done(&mut self) -> Option<FinishedStoreJob<S, A>> {
        let StoreActivityState::Writing(jobs) = &mut self.phase else {
            return None;
        };
        let done = jobs.take_done();
        if jobs.is_empty() {
            self.phase = StoreActivityState::Idle;
        }
        done
    }

    /// Whether the account or room may handle more stanzas and events while its store jobs are
    /// still running.
    pub fn admits_concurrent_inputs(&self) -> bool {
        let is_serving = !self.is_stale && !self.is_fenced && !self.is_leaving;
        is_serving && matches!(&self.phase, StoreActivityState::Writing(jobs) if jobs.has_room())
    }

    /// Whether the account or room is being loaded or has a store job running.
    pub fn is_busy(&self) -> bool {
        !matches!(self.phase, StoreActivityState::Idle)
    }

    /// Whether the account or room is being loaded from the store.
    pub fn is_opening(&self) -> bool {
        matches!(self.phase, StoreActivityState::Opening)
    }

    /// Iterates over the writes and actions that wait for the store.
    pub fn steps(&self) -> impl Iterator<Item = &S> {
        let jobs = match &self.phase {
            StoreActivityState::Writing(jobs) => Some(jobs),
            StoreActivityState::Idle | StoreActivityState::Opening => None,
        };
        jobs.into_iter().flat_map(RunningStoreJobs::steps)
    }
}

// === impl ActorInputBatch ===

impl<S: ActorInputOutcome> ActorInputBatch<S> {
    /// Creates a batch that accepts no new input and holds only `steps`: the writes and actions
    /// that are left to do after a store job has finished.
    pub fn closed(steps: Vec<S>) -> Self {
        Self {
            sends: steps.iter().any(S::sends),
            steps,
            is_writing: false,
            is_closed: true,
        }
    }

    /// Whether an earlier input still waits for a store operation.
    pub fn is_waiting(&self) -> bool {
        self.is_writing || !self.steps.is_empty()
    }

    /// Whether an earlier input will send a stanza once its store write is done.
    pub fn sends(&self) -> bool {
        self.sends
    }

    /// Holds back the actions of one input until its own writes and all earlier ones are durable.
    pub fn hold(&mut self, step: S) {
        self.sends = self.sends || step.sends();
        self.is_closed |= step.ends_batch();
        self.steps.push(step);
    }
}
