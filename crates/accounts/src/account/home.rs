//! Runs an account on the [`Scheduler`]: picks the next input, and decides which actions may overtake a pending write.

use std::panic::{AssertUnwindSafe, catch_unwind};

use rookery_extension::FeatureState;
use rookery_homes::Scheduler;
use rookery_storage::AccountState;
use rookery_storage::message_log::Tail;

use super::effect::{Effect, Effects, Step};
use super::subscription::removed_contacts;
use super::{Account, Cause, Context, Input, InputQueue, JobResults, OwedSummary, QueuedInput};

/// Steps that wait for the store, each with the origin of the input that caused it.
pub type PendingSteps = Vec<(Step, Cause)>;

/// A batch of an account's inputs that are handled together.
pub type Turn = rookery_homes::Turn<(Step, Cause)>;
/// The shard's next action after a turn.
pub type NextAction = rookery_homes::NextAction<(Step, Cause)>;
/// A finished store job of an account.
pub type FinishedJob = rookery_homes::FinishedJob<(Step, Cause), JobResults>;

/// An account with its queued inputs and pending writes.
#[derive(Debug)]
pub struct Home {
    /// The account's state machine.
    pub account: Account,
    /// The inputs that the account has not handled yet.
    pub waiting: InputQueue,
    /// Tracks the home's lifecycle and pending store writes.
    pub scheduler: Scheduler<(Step, Cause), JobResults>,
}

/// The account's state machine has panicked.
#[derive(Debug)]
pub struct AccountPanic;

/// The work that follows a finished store job.
#[derive(Debug)]
pub struct Continuation {
    /// The steps that follow from the store's results.
    pub steps: PendingSteps,
    /// A turn with the steps that need the store again. The writes of `steps` go after them.
    pub turn: Turn,
    /// The account's state machine has panicked.
    pub is_broken: bool,
}

// === impl Home ===

impl Home {
    /// Creates a home that must load its account first. The home of a host's own domain has nothing to load.
    pub fn new(mut account: Account) -> Self {
        let is_host = account.jid().local().is_none();
        if is_host {
            account.load(None);
        }
        let mut scheduler = Scheduler::default();
        scheduler.is_stale = !is_host;
        Self {
            account,
            waiting: InputQueue::default(),
            scheduler,
        }
    }

    /// Initialises the account from the store.
    pub fn loaded(
        &mut self,
        stored: Option<(AccountState, FeatureState, Tail)>,
        owed_summary: OwedSummary,
    ) {
        if let Some((state, ..)) = &stored {
            for removed in removed_contacts(self.account.jid(), &state.data) {
                self.waiting.push_front((removed, Cause::default()));
            }
        }
        self.account.load(stored);
        self.account.set_owed(owed_summary);
        if self.account.needs_offline_scan() {
            // Queue an empty registration, which makes the sessions catch up with the message log first. Otherwise the
            // next live message would reach them through the log, marked as delayed.
            let nobody_new = Input::Registered(Vec::new());
            self.waiting.push_front((nobody_new, Cause::default()));
        }
        self.scheduler.is_stale = false;
    }

    /// Handles a failed load of the account. The next input retries the load.
    ///
    /// Returns the inputs to refuse, and the actions of the other inputs, which are handled with the state in memory.
    pub fn not_loaded(&mut self, cx: &Context<'_>) -> (Vec<QueuedInput>, Vec<(Effects, Cause)>) {
        let waiting = self.waiting.take().into_iter();
        let is_refused = |(input, _): &QueuedInput| {
            input.may_be_refused() || matches!(input, Input::Recall) && self.account.is_loaded()
        };
        let (refused, left): (Vec<_>, Vec<_>) = waiting.partition(is_refused);
        let mut handled = Vec::new();
        for (input, cause) in left {
            if !cx.is_only_home && !self.account.is_loaded() {
                // Keep the input queued until the account's sessions are known.
                self.waiting.push_back((input, cause));
                continue;
            }
            let mut step = Step::default();
            if catch_panic(|| self.account.handle(input, cx, &mut step)) {
                handled.push((self.account.not_stored(step, cx), cause));
            }
        }
        (refused, handled)
    }

    /// Takes the next input that may be handled now: `first`, and then the queue.
    #[inline]
    pub fn next(&mut self, turn: &Turn, first: &mut Option<QueuedInput>) -> Option<QueuedInput> {
        if !self.scheduler.admits(turn) {
            return None;
        }
        if self.account.has_suspended() {
            return self.next_while_paused(turn, first);
        }
        let (input, _) = first.as_ref().or_else(|| self.waiting.front())?;
        if turn.is_waiting() && input.waits_for_writes() {
            return None;
        }
        let mut next = if first.is_some() {
            first.take()
        } else {
            self.waiting.pop_front()
        };
        if let Some((
            Input::Unbound {
                session,
                undelivered,
            },
            _,
        )) = &mut next
        {
            undelivered.extend(self.waiting.take_refused(session.id));
        }
        next
    }

    /// Takes the next input while a session is moving to another node. Only sessions' status reports are handled then.
    ///
    /// Stanzas wait, because the home may move along with the session, and only unprocessed inputs can be returned to
    /// their senders in order.
    fn next_while_paused(
        &mut self,
        turn: &Turn,
        first: &mut Option<QueuedInput>,
    ) -> Option<QueuedInput> {
        if let Some(first) = first.take() {
            self.waiting.push_front(first);
        }
        let (at, input) = self.waiting.find(|input| match input {
            Input::Unbound { session, .. } => self.account.is_suspended(session.id),
            Input::Expired(session) => self.account.is_suspended(*session),
            Input::Confirmed { .. }
            | Input::Connected(..)
            | Input::Detached { .. }
            | Input::Suspend(_)
            | Input::Registered(_)
            | Input::Recall => true,
            _ => false,
        })?;
        if turn.is_waiting() && input.waits_for_writes() {
            return None;
        }
        self.waiting.remove(at)
    }

    /// Runs an input through the account, and leaves in `step` the actions that can be performed at once.
    #[inline]
    pub fn handle(
        &mut self,
        turn: &mut Turn,
        (input, cause): (Input, &Cause),
        cx: &Context<'_>,
        step: &mut Step,
    ) -> Result<(), AccountPanic> {
        let may_be_fenced = !cx.is_only_home && turn.is_waiting();
        let redo = may_be_fenced.then(|| input.answerable()).flatten();
        if !catch_panic(|| self.account.handle(input, cx, step)) {
            return Err(AccountPanic);
        }
        step.redo = redo.filter(|_| step.writes.is_empty()).map(Box::new);
        self.hold(turn, step, cause);
        Ok(())
    }

    /// Leaves in `step` the actions that depend on no pending write, and holds the rest in `turn`.
    #[inline]
    pub fn hold(&mut self, turn: &mut Turn, step: &mut Step, cause: &Cause) {
        let (mut effects, redo) = (Effects::default(), step.redo.take());
        if turn.is_waiting() {
            let now = take_unordered(step, turn.sends() || redo.is_some());
            effects.0 = std::mem::replace(&mut step.effects.0, now);
        } else if step.effects.0.iter().any(Effect::is_again) {
            for again in step.effects.0.extract_if(.., |effect| effect.is_again()) {
                if let Effect::Again(input) = again {
                    self.waiting.push_again((*input, cause.clone()));
                }
            }
        }
        if !step.writes.is_empty() || !effects.0.is_empty() {
            let writes = std::mem::take(&mut step.writes);
            let held = Step {
                effects,
                writes,
                redo,
            };
            turn.hold((held, cause.clone()));
        }
    }

    /// Ends the turn, and requeues `first` if it was not handled.
    #[inline]
    pub fn end(&mut self, turn: Turn, first: Option<QueuedInput>) -> NextAction {
        if let Some(first) = first {
            self.waiting.push_front(first);
        }
        self.scheduler.end(turn)
    }

    /// Continues the steps of a finished store job.
    pub fn go_on(&mut self, done: FinishedJob, cx: &Context<'_>) -> Continuation {
        let FinishedJob {
            steps,
            answer: mut answers,
            retries,
            unblocked,
        } = done;
        self.scheduler.is_stale |= answers.uncertain;
        match answers.fenced {
            // This single node uses a store that a cluster wrote earlier, so it adopts that cluster's epoch.
            Some(epoch) if cx.is_only_home => self.account.begin_epoch(epoch),
            Some(_) => self.scheduler.is_fenced = true,
            None => {}
        }
        let (mut next, mut is_broken) = (PendingSteps::with_capacity(steps.len()), false);
        for (step, cause) in steps {
            let mut then = Step::default();
            then.append(step.effects);
            then.redo = step.redo;
            for (write, after) in step.writes {
                let answer = answers.next(&write.change);
                is_broken |= !catch_panic(|| self.account.stored(write, answer, cx, &mut then));
                then.append(after);
            }
            next.push((then, cause));
        }
        next.extend(unblocked);
        if self.scheduler.is_fenced {
            for (step, _) in &mut next {
                if let Some(input) = step.redo.take() {
                    step.effects.0 = vec![Effect::Again(input)];
                }
            }
        }
        Continuation {
            steps: next,
            turn: Turn::closed(retries),
            is_broken,
        }
    }

    /// How many messages are queued or wait for the store.
    pub fn messages(&self) -> i64 {
        let held = self.scheduler.steps().map(|(step, _)| step.messages());
        held.sum::<i64>() + self.waiting.messages()
    }
}

/// Removes the actions that need not wait for earlier writes: delivery confirmations, which later reads must see, and
/// outgoing messages, unless an earlier step also `sends` a stanza.
fn take_unordered(step: &mut Step, mut sends: bool) -> Vec<Effect> {
    let passes = |effect: &mut Effect| match effect {
        Effect::Confirm(_) => true,
        Effect::Accepted | Effect::PassOn(..) => !sends,
        other => {
            sends = sends || other.sends();
            false
        }
    };
    step.effects.0.extract_if(.., passes).collect()
}

/// Runs a state machine, and returns `false` if it panicked. The panic hook has logged the location.
pub(crate) fn catch_panic(run: impl FnOnce()) -> bool {
    catch_unwind(AssertUnwindSafe(run)).is_ok()
}

#[cfg(test)]
mod tests {
    use rookery_delivery::SessionId;
    use rookery_stanza::RowId;

    use super::*;

    #[test]
    fn only_confirmations_bypass_pending_writes() {
        let mut step = Step::default();
        step.now().push(Effect::Forget(SessionId(1)));
        let rows = vec![RowId::from_halves(1, 1)];
        step.now().push(Effect::Confirm(rows));
        let passed = take_unordered(&mut step, true);
        assert!(matches!(passed[..], [Effect::Confirm(_)]));
        assert!(matches!(step.effects.0[..], [Effect::Forget(_)]));
    }
}
