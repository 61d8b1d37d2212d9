//! An account's *home*: its state machine, input queue and [`StoreJobScheduler`], on the node that owns the account.
//!
//! Picks the account's next input, and decides which actions need not wait for a pending store write.

use std::panic::{AssertUnwindSafe, catch_unwind};

use rookery_extension::FeatureStateMap;
use rookery_homes::StoreJobScheduler;
use rookery_storage::message_log::LastIdAndUndeliveredCount;
use rookery_storage::{AccountAccess, StoredAccountState};

use super::contacts::removed_contacts;
use super::effect::{AccountEffect, AccountEffects, AccountInputOutcome, AccountStoreOperation};
use super::notifications::is_notification_answer;
use super::{
    Account, AccountInput, AccountInputContext, InputQueue, InputSourceAndPermit, QueuedInput,
    ResourceBindRequest, StoreJobResults, UnackedMessageSummary,
};

/// An account's actions that wait for store writes: one entry for each handled stanza or event,
/// with the node that it came from and its sender's flow-control permit.
pub type EffectsAwaitingStoreWrite = Vec<(AccountInputOutcome, InputSourceAndPermit)>;

/// A batch of an account's inputs that are handled together.
pub type AccountInputBatch =
    rookery_homes::ActorInputBatch<(AccountInputOutcome, InputSourceAndPermit)>;
/// What to do after a batch of an account's inputs, such as starting a store write or loading the account.
pub type AccountSchedulerAction =
    rookery_homes::SchedulerAction<(AccountInputOutcome, InputSourceAndPermit)>;
/// A finished batch of an account's store reads and writes, with its results.
pub type FinishedAccountStoreJob =
    rookery_homes::FinishedStoreJob<(AccountInputOutcome, InputSourceAndPermit), StoreJobResults>;

/// An account with its queued inputs and pending writes.
#[derive(Debug)]
pub struct AccountActorState {
    /// The account's state machine.
    pub account: Account,
    /// The inputs that the account has not handled yet.
    pub queue: InputQueue,
    /// Tracks whether the account is loaded and still owned by this node, and its pending store writes.
    pub scheduler: StoreJobScheduler<(AccountInputOutcome, InputSourceAndPermit), StoreJobResults>,
}

/// The account's state machine has panicked.
#[derive(Debug)]
pub struct AccountPanic;

/// The work that an account has left to do after a batch of its store operations has finished.
#[derive(Debug)]
pub struct ActionsAfterStoreReply {
    /// The actions and further writes that follow from the store's results.
    pub steps: EffectsAwaitingStoreWrite,
    /// Store operations left over from earlier batches, such as retried appends. They run before any writes in `steps`.
    pub turn: AccountInputBatch,
    /// The account's state machine has panicked.
    pub has_panicked: bool,
}

// === impl AccountActorState ===

impl AccountActorState {
    /// Wraps an account that has yet to be loaded from the store. A host's own domain, which is handled like an
    /// account, has nothing to load.
    pub fn new(mut account: Account) -> Self {
        let is_host = account.jid().local().is_none();
        if is_host {
            account.load(None);
        }
        let mut scheduler = StoreJobScheduler::default();
        scheduler.is_stale = !is_host;
        Self {
            account,
            queue: InputQueue::default(),
            scheduler,
        }
    }

    /// Initialises the account from the store.
    pub fn loaded(
        &mut self,
        stored: Option<(
            StoredAccountState,
            FeatureStateMap,
            LastIdAndUndeliveredCount,
        )>,
        owed_summary: UnackedMessageSummary,
    ) {
        if let Some((state, ..)) = &stored {
            for removed in removed_contacts(self.account.jid(), &state.data) {
                self.queue
                    .push_front((removed, InputSourceAndPermit::default()));
            }
        }
        self.account.load(stored);
        self.account.set_owed(owed_summary);
        if self.account.needs_offline_scan() {
            // Queue a dummy input (an empty list of sessions to add), so that the existing sessions
            // read their stored messages now. If that read waited for the next incoming message, it
            // would include that message and wrongly give it a delay stamp.
            let nobody_new = AccountInput::Registered(Vec::new());
            self.queue
                .push_front((nobody_new, InputSourceAndPermit::default()));
        }
        self.scheduler.is_stale = false;
    }

    /// Sets the credential version and ban that were loaded. The sessions that they revoke are closed next.
    pub fn access_loaded(&mut self, access: AccountAccess, now: u64) {
        if self.account.set_access(access, now) {
            let check = AccountInput::Registered(Vec::new());
            self.queue
                .push_front((check, InputSourceAndPermit::default()));
        }
    }

    /// Whether to load the account again before a bind is refused. The login may have read a newer credential version.
    pub fn must_reload_for(&self, bind: &ResourceBindRequest, now: u64) -> bool {
        !bind.is_rechecked && self.account.refuses(&bind.params, now)
    }

    /// Handles a failure to load the account from the store. The account's next input retries the
    /// load.
    ///
    /// Returns two lists: the queued inputs that the caller must refuse, and the actions that
    /// result from handling the other inputs with the state in memory.
    pub fn load_failed(
        &mut self,
        cx: &AccountInputContext<'_>,
    ) -> (
        Vec<QueuedInput>,
        Vec<(AccountEffects, InputSourceAndPermit)>,
    ) {
        let waiting = self.queue.take().into_iter();
        let is_refused = |(input, _): &QueuedInput| {
            input.may_be_refused() && !(input.is_headline() && self.account.is_loaded())
                || matches!(input, AccountInput::Recall) && self.account.is_loaded()
        };
        let (refused, left): (Vec<_>, Vec<_>) = waiting.partition(is_refused);
        let mut handled = Vec::new();
        for (input, cause) in left {
            if !self.account.is_loaded() {
                // Keep the input queued until the account's sessions and devices are known.
                self.queue.push_back((input, cause));
                continue;
            }
            let mut step = AccountInputOutcome::default();
            if catch_panic(|| self.account.handle(input, cx, &mut step)) {
                handled.push((self.account.fail_writes(step, cx), cause));
            }
        }
        (refused, handled)
    }

    /// The writes to try although a load has failed: the positions in rooms that no session would carry to the next home.
    pub fn writes_after_failed_load(&mut self) -> EffectsAwaitingStoreWrite {
        let mut step = AccountInputOutcome::default();
        if self.account.is_idle() && !self.scheduler.is_fenced {
            self.account.store_room_positions(&mut step);
        }
        let has_writes = !step.writes.is_empty();
        Vec::from_iter(has_writes.then(|| (step, InputSourceAndPermit::default())))
    }

    /// Takes the next stanza or event that the account may handle now: `first` if it is set,
    /// otherwise one from the queue.
    #[inline]
    pub fn next(
        &mut self,
        turn: &AccountInputBatch,
        first: &mut Option<QueuedInput>,
    ) -> Option<QueuedInput> {
        if !self.scheduler.admits(turn) {
            return None;
        }
        if self.account.has_suspended() {
            return self.next_while_paused(turn, first);
        }
        let (input, _) = first.as_ref().or_else(|| self.queue.front())?;
        if turn.is_waiting() && input.waits_for_writes() {
            return None;
        }
        let mut next = if first.is_some() {
            first.take()
        } else {
            self.queue.pop_front()
        };
        if let Some((
            AccountInput::Unbound {
                session,
                undelivered,
            },
            _,
        )) = &mut next
        {
            undelivered.extend(self.queue.take_refused(session.id));
        }
        next
    }

    /// Takes the next input while one of the account's sessions is moving to another node. Only
    /// status reports from sessions and answers of push services are handled during the move.
    ///
    /// Other stanzas stay queued, because the account may move along with the session, and only
    /// unprocessed stanzas can be returned to their senders in order.
    fn next_while_paused(
        &mut self,
        turn: &AccountInputBatch,
        first: &mut Option<QueuedInput>,
    ) -> Option<QueuedInput> {
        if let Some(first) = first.take() {
            self.queue.push_front(first);
        }
        let (at, input) = self.queue.find(|input| match input {
            AccountInput::Unbound { session, .. } => self.account.is_suspended(session.id),
            AccountInput::Expired(session) => self.account.is_suspended(*session),
            AccountInput::Confirmed { .. }
            | AccountInput::Connected(..)
            | AccountInput::Detached { .. }
            | AccountInput::Suspend(_)
            | AccountInput::Registered(_)
            | AccountInput::Recall => true,
            AccountInput::Received(stanza, _) => is_notification_answer(stanza),
            _ => false,
        })?;
        if turn.is_waiting() && input.waits_for_writes() {
            return None;
        }
        self.queue.remove(at)
    }

    /// Passes an input to the account's state machine. Afterwards `step` holds the resulting
    /// actions that need not wait for the store.
    #[inline]
    pub fn handle(
        &mut self,
        turn: &mut AccountInputBatch,
        input: AccountInput,
        cause: &InputSourceAndPermit,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) -> Result<(), AccountPanic> {
        let may_be_fenced = !cx.is_only_home && turn.is_waiting();
        let redo = may_be_fenced.then(|| input.clone_if_stanza()).flatten();
        if !catch_panic(|| self.account.handle(input, cx, step)) {
            return Err(AccountPanic);
        }
        step.redo = redo.filter(|_| step.writes.is_empty()).map(Box::new);
        self.hold(turn, step, cause);
        Ok(())
    }

    /// Splits the result of handling a stanza or event. Actions that can be performed at once stay
    /// in `step`. Store writes, and the actions that must wait for them, move to the batch `turn`.
    #[inline]
    pub fn hold(
        &mut self,
        turn: &mut AccountInputBatch,
        step: &mut AccountInputOutcome,
        cause: &InputSourceAndPermit,
    ) {
        let (mut effects, redo) = (AccountEffects::default(), step.redo.take());
        if turn.is_waiting() {
            effects.0 = take_ordered(step, turn.sends() || redo.is_some());
        } else if step.effects.0.iter().any(AccountEffect::is_redo) {
            for again in step.effects.0.extract_if(.., |effect| effect.is_redo()) {
                if let AccountEffect::Redo(input) = again {
                    self.queue.push_redo((*input, cause.clone()));
                }
            }
        }
        if !step.writes.is_empty() || !effects.0.is_empty() {
            let writes = std::mem::take(&mut step.writes);
            for (write, _) in &writes {
                self.account.note_operation(&write.change);
            }
            let held = AccountInputOutcome {
                effects,
                writes,
                redo,
            };
            turn.hold((held, cause.clone()));
        }
    }

    /// Ends a batch of stanzas and events, and returns what the caller must do next. `first`, if
    /// set, was not handled and goes back to the front of the queue.
    #[inline]
    pub fn end(
        &mut self,
        turn: AccountInputBatch,
        first: Option<QueuedInput>,
    ) -> AccountSchedulerAction {
        if let Some(first) = first {
            self.queue.push_front(first);
        }
        self.scheduler.end(turn)
    }

    /// Applies the results of a finished store job to the account, and returns the work that follows from them.
    pub fn continue_after_job(
        &mut self,
        done: FinishedAccountStoreJob,
        cx: &AccountInputContext<'_>,
    ) -> ActionsAfterStoreReply {
        let FinishedAccountStoreJob {
            steps,
            answer: mut answers,
            retries,
            unblocked,
        } = done;
        self.scheduler.is_stale |= answers.uncertain;
        match answers.fenced {
            // The store was last written by a cluster, whose higher epoch (fencing number) blocks our appends. This
            // node runs without a cluster, so no other node owns the account, and it is safe to adopt that epoch.
            Some(epoch) if cx.is_only_home => self.account.begin_epoch(epoch),
            Some(_) => self.scheduler.is_fenced = true,
            None => {}
        }
        let (mut next, mut is_broken) =
            (EffectsAwaitingStoreWrite::with_capacity(steps.len()), false);
        for (step, cause) in steps {
            let mut then = AccountInputOutcome {
                effects: step.effects,
                writes: Vec::new(),
                redo: step.redo,
            };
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
                    step.effects.0 = vec![AccountEffect::Redo(input)];
                }
            }
        }
        ActionsAfterStoreReply {
            steps: next,
            turn: AccountInputBatch::closed(retries),
            has_panicked: is_broken,
        }
    }

    /// Whether an update of the account's records, such as its last logout, waits for the store.
    pub fn is_updating_records(&self) -> bool {
        let mut writes = self.scheduler.steps().flat_map(|(step, _)| &step.writes);
        writes.any(|(write, _)| matches!(write.change, AccountStoreOperation::Data(_)))
    }

    /// How many messages are queued or wait for the store.
    pub fn messages(&self) -> i64 {
        let held = self.scheduler.steps().map(|(step, _)| step.messages());
        held.sum::<i64>() + self.queue.messages()
    }
}

/// Removes and returns the actions that must wait for earlier store writes.
///
/// Delivery confirmations never wait, because later reads of the message log must see them.
/// An outgoing message waits only behind an earlier stanza that has yet to be sent. `sends` is true
/// if such a stanza is already waiting.
fn take_ordered(step: &mut AccountInputOutcome, mut sends: bool) -> Vec<AccountEffect> {
    let waits = |effect: &mut AccountEffect| match effect {
        AccountEffect::Confirm(_) => false,
        AccountEffect::Accepted | AccountEffect::Forward(..) => sends,
        other => {
            sends = sends || other.sends();
            true
        }
    };
    step.effects.0.extract_if(.., waits).collect()
}

/// Runs a state machine, and returns `false` if it panicked. The panic hook has logged the location.
pub(crate) fn catch_panic(run: impl FnOnce()) -> bool {
    catch_unwind(AssertUnwindSafe(run)).is_ok()
}

#[cfg(test)]
mod tests {
    use rookery_delivery::{SessionId, SessionKey};
    use rookery_extension::NOTIFICATION_ID_PREFIX;
    use rookery_stanza::{IqType, Jid, Stanza, StoredMessageId};

    use super::*;

    #[test]
    fn only_a_push_services_answer_passes_a_suspended_session() {
        let (jid, id) = (Jid::parse("a@example.com/b").unwrap(), SessionId(1));
        let mut home = AccountActorState::new(Account::new(jid.bare(), 1));
        home.scheduler.is_stale = false;
        let bare = jid.bare().to_jid();
        home.account.sessions.add(SessionKey {
            jid: jid.clone(),
            id,
        });
        home.account.offline().suspend(id);
        let push = format!("{NOTIFICATION_ID_PREFIX}1");
        for (kind, id, to, passes) in [
            (IqType::Set, &*push, &bare, false),
            (IqType::Error, "other", &bare, false),
            (IqType::Error, &*push, &jid, false),
            (IqType::Error, &*push, &bare, true),
        ] {
            let input = AccountInput::Received(Stanza::iq(kind, id).with_to(to.clone()), None);
            home.queue.push((input, InputSourceAndPermit::default()));
            let turn = home.scheduler.begin(Vec::new(), false).unwrap();
            assert_eq!(home.next(&turn, &mut None).is_some(), passes);
        }
    }

    #[test]
    fn only_confirmations_bypass_pending_writes() {
        let mut step = AccountInputOutcome::default();
        step.next_effects()
            .push(AccountEffect::Forget(SessionId(1)));
        let rows = vec![StoredMessageId::from_halves(1, 1)];
        step.next_effects().push(AccountEffect::Confirm(rows));
        let held = take_ordered(&mut step, true);
        assert!(matches!(step.effects.0[..], [AccountEffect::Confirm(_)]));
        assert!(matches!(held[..], [AccountEffect::Forget(_)]));
    }
}
