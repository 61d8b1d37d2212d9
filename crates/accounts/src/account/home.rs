//! What runs an account: its inputs, the writes that are under way, and what waits behind them, in one order.
//!
//! Whoever has a home [begins](Home::begin) a turn; as long as there is a [next](Home::next) input, has the account
//! [handle](Home::handle) it and does at once what the step then says; and [ends](Home::end) the turn, which says what the store
//! is asked for. With each answer the home [goes on](Home::go_on).

use std::panic::{AssertUnwindSafe, catch_unwind};

use rookery_extension::FeatureState;
use rookery_storage::AccountState;
use rookery_storage::message_log::Tail;

use super::effect::{Effect, Effects, Step};
use super::pending_writes::{Before, Done, PendingSteps, PendingWrites};
use super::subscription::removed_contacts;
use super::{Account, Answers, Cause, Context, Debt, Input, Inputs, Waiting};

/// Inputs that may be handled together while their writes wait.
const BATCH: usize = 256;

/// An account, and what is under way for it.
#[derive(Debug)]
pub(crate) struct Home {
    pub(crate) account: Account,
    pub(crate) waiting: Inputs,
    busy: Option<Busy>,
    /// Its data are to be read again.
    pub(crate) stale: bool,
    /// A later home has opened the log: this one does nothing more, and what waits is for that one.
    pub(crate) fenced: bool,
}

/// What the store is doing for an account.
#[derive(Debug)]
enum Busy {
    /// It reads the account's data.
    Loading,
    /// It writes.
    Writing(PendingWrites),
}

/// Inputs that are handled in one go.
#[derive(Debug)]
pub(crate) struct Turn {
    /// What waits for the store.
    pub(crate) steps: PendingSteps,
    before: Before,
    /// The store works for earlier steps.
    is_writing: bool,
    /// Nothing more may be handled until the store has answered.
    is_closed: bool,
}

/// What comes after a turn.
#[derive(Debug)]
pub(crate) enum Then {
    /// The store is to make the writes of these steps.
    Write(PendingSteps),
    /// It goes on when the store has answered.
    Wait,
    /// The account's data are to be read.
    Load,
    /// There is nothing to do.
    Rest,
}

/// The account failed by a mistake of its own.
#[derive(Debug)]
pub(crate) struct Broken;

/// What is to be done since the store has answered.
#[derive(Debug)]
pub(crate) struct Next {
    pub(crate) steps: PendingSteps,
    /// These ask the store again. What comes of `steps` is behind them.
    pub(crate) turn: Turn,
    /// The account failed by a mistake of its own.
    pub(crate) is_broken: bool,
}

// === impl Home ===

impl Home {
    /// An account whose data have to be read first. A host has no account, and nothing to be read.
    pub(crate) fn new(mut account: Account) -> Self {
        let is_host = account.jid().local().is_none();
        if is_host {
            account.load(None);
        }
        Self {
            account,
            waiting: Inputs::default(),
            busy: None,
            stale: !is_host,
            fenced: false,
        }
    }

    /// The store reads the account's data.
    pub(crate) fn load(&mut self) {
        self.busy = Some(Busy::Loading);
    }

    /// The store has read the account's data, or has not.
    pub(crate) fn stop_loading(&mut self) {
        self.busy = None;
    }

    /// What the store has of the account.
    pub(crate) fn loaded(
        &mut self,
        stored: Option<(AccountState, FeatureState, Tail)>,
        debt: Debt,
    ) {
        if let Some((state, ..)) = &stored {
            for removed in removed_contacts(self.account.jid(), &state.data) {
                self.waiting.push_front((removed, Cause::default()));
            }
        }
        self.account.load(stored);
        self.account.owes(debt);
        if self.account.is_reloaded_with_debt() {
            // Sessions catch up first. Otherwise the next message would reach them through the log, marked as delayed.
            let nobody_new = Input::Registered(Vec::new());
            self.waiting.push_front((nobody_new, Cause::default()));
        }
        self.stale = false;
    }

    /// The account's data could not be read. Returns what is refused, and what is to be done about the rest, as far as is known.
    /// The store is asked again with the next input.
    pub(crate) fn not_loaded(&mut self, cx: &Context<'_>) -> (Vec<Waiting>, Vec<(Effects, Cause)>) {
        let waiting = self.waiting.take().into_iter();
        let is_refused = |(input, _): &Waiting| {
            input.may_be_refused() || matches!(input, Input::Recall) && self.account.is_loaded()
        };
        let (refused, left): (Vec<_>, Vec<_>) = waiting.partition(is_refused);
        let mut handled = Vec::new();
        for (input, cause) in left {
            if !cx.alone && !self.account.is_loaded() {
                // It is for sessions that are not known yet.
                self.waiting.push_back((input, cause));
                continue;
            }
            let mut step = Step::default();
            if contained(|| self.account.handle(input, cx, &mut step)) {
                handled.push((self.account.not_stored(step, cx), cause));
            }
        }
        (refused, handled)
    }

    /// Begins to handle what waits, behind `steps` that wait for the store already. Not if it has to answer before. `may_begin`:
    /// as far as other nodes are concerned.
    pub(crate) fn begin(&mut self, steps: PendingSteps, may_begin: bool) -> Option<Turn> {
        let takes_more = steps.is_empty() && may_begin && self.takes_more();
        let before = match self.writes() {
            Some(writes) if takes_more => writes.before(),
            Some(writes) => {
                writes.ask_again(steps);
                return None;
            }
            None => Before::of(&steps),
        };
        // Any of them: what is read is read behind all that is written.
        let is_depended_on = steps.iter().any(|(step, _)| step.ends_batch());
        Some(Turn {
            is_writing: before.waits && steps.is_empty(),
            is_closed: self.fenced || !may_begin || is_depended_on,
            steps,
            before,
        })
    }

    /// What may be handled now: `first`, and then what waits.
    pub(crate) fn next(&mut self, turn: &Turn, first: &mut Option<Waiting>) -> Option<Waiting> {
        if turn.is_closed || self.stale || turn.steps.len() >= BATCH {
            return None;
        }
        if self.account.has_suspended() {
            return self.next_while_paused(turn, first);
        }
        let (input, _) = first.as_ref().or_else(|| self.waiting.front())?;
        // The log may refuse what was begun, if another node is the home by now; and what a session is still to be handed goes
        // another way along with the rest when it ends, in order (RFC 6120 §10.1).
        if turn.before.waits && matches!(input, Input::Recall | Input::Unbound { .. }) {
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

    /// While a session moves to another node, stanzas wait: the home may move along with it, and only unstarted inputs can go back
    /// to their senders in order. What sessions report about themselves is still handled.
    fn next_while_paused(&mut self, turn: &Turn, first: &mut Option<Waiting>) -> Option<Waiting> {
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
        if turn.before.waits && matches!(input, Input::Recall | Input::Unbound { .. }) {
            return None;
        }
        self.waiting.remove(at)
    }

    /// The account handles an input. What is to be done at once is in `step` then.
    pub(crate) fn handle(
        &mut self,
        turn: &mut Turn,
        (input, cause): (Input, &Cause),
        cx: &Context<'_>,
        step: &mut Step,
    ) -> Result<(), Broken> {
        if !contained(|| self.account.handle(input, cx, step)) {
            return Err(Broken);
        }
        self.hold(turn, step, cause, cx.alone);
        Ok(())
    }

    /// Leaves in a step what waits for nothing before it. The rest waits for the store.
    pub(crate) fn hold(&mut self, turn: &mut Turn, step: &mut Step, cause: &Cause, alone: bool) {
        let mut effects = Effects::default();
        if turn.before.waits {
            // Where homes move, what is sent keeps its place behind whatever came before it.
            let before = Before {
                sends: turn.before.sends || !alone,
                ..turn.before
            };
            let now = before.let_pass(step);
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
            let held = Step { effects, writes };
            turn.before.add(&held);
            turn.is_closed |= held.ends_batch();
            turn.steps.push((held, cause.clone()));
        }
    }

    /// Nothing more is handled for now.
    pub(crate) fn end(&mut self, turn: Turn, first: Option<Waiting>) -> Then {
        if let Some(first) = first {
            self.waiting.push_front(first);
        }
        if !turn.steps.is_empty() {
            let steps = match self.writes() {
                Some(writes) => writes.join(turn.steps),
                None => Some(turn.steps),
            };
            return steps.map_or(Then::Wait, Then::Write);
        }
        // What waits for one that is fenced off is for the next home.
        match (turn.is_writing || self.fenced, self.stale) {
            (true, _) => Then::Wait,
            (false, true) => Then::Load,
            (false, false) => Then::Rest,
        }
    }

    /// The store is given a job for these steps. `is_alone`: nothing begins beside it.
    pub(crate) fn write(&mut self, number: u64, steps: PendingSteps, is_alone: bool) {
        if let Some(writes) = self.writes() {
            return writes.begin(number, steps, is_alone);
        }
        let writes = PendingWrites::of(number, steps, is_alone);
        self.busy = Some(Busy::Writing(writes));
    }

    /// The store has done a job.
    pub(crate) fn answered(&mut self, number: u64, answers: Answers) {
        if let Some(writes) = self.writes() {
            writes.answered(number, answers);
        }
    }

    /// Takes out the first job, if that is done.
    pub(crate) fn take_done(&mut self) -> Option<Done> {
        let writes = self.writes()?;
        let done = writes.take_done();
        if writes.is_done() {
            self.busy = None;
        }
        done
    }

    /// Goes on with the steps of a job that the store has done.
    pub(crate) fn go_on(&mut self, done: Done, cx: &Context<'_>) -> Next {
        let Done {
            steps,
            mut answers,
            again,
            last,
        } = done;
        self.stale |= answers.uncertain;
        match answers.fenced {
            // There is one node, and its store was that of several.
            Some(epoch) if cx.alone => self.account.begin_epoch(epoch),
            Some(_) => self.fenced = true,
            None => {}
        }
        let (mut next, mut is_broken) = (PendingSteps::with_capacity(steps.len()), false);
        for (step, cause) in steps {
            let mut then = Step::default();
            then.append(step.effects);
            for (write, after) in step.writes {
                let answer = answers.next(&write.change);
                is_broken |= !contained(|| self.account.stored(write, answer, cx, &mut then));
                then.append(after);
            }
            next.push((then, cause));
        }
        next.extend(last);
        Next {
            steps: next,
            turn: Turn {
                before: Before::of(&again),
                steps: again,
                is_writing: false,
                is_closed: true,
            },
            is_broken,
        }
    }

    fn writes(&mut self) -> Option<&mut PendingWrites> {
        match &mut self.busy {
            Some(Busy::Writing(writes)) => Some(writes),
            Some(Busy::Loading) | None => None,
        }
    }

    /// Whether something may be handled while the store works.
    pub(crate) fn takes_more(&self) -> bool {
        let is_sound = !self.stale && !self.fenced;
        is_sound && matches!(&self.busy, Some(Busy::Writing(writes)) if writes.takes_more())
    }

    /// Whether the store does something for it.
    pub(crate) fn is_busy(&self) -> bool {
        self.busy.is_some()
    }

    /// Whether the store reads its data.
    pub(crate) fn is_loading(&self) -> bool {
        matches!(self.busy, Some(Busy::Loading))
    }

    /// How many messages lie here.
    pub(crate) fn messages(&self) -> i64 {
        let written = match &self.busy {
            Some(Busy::Writing(writes)) => writes.messages(),
            Some(Busy::Loading) | None => 0,
        };
        written + self.waiting.messages()
    }
}

/// Runs a state machine; `false` when it failed by a mistake of its own. Where, the process has logged.
pub(crate) fn contained(run: impl FnOnce()) -> bool {
    catch_unwind(AssertUnwindSafe(run)).is_ok()
}
