//! Runs the inputs of an account in order, interleaved with its store jobs.

use rookery_accounts::{
    AccountEffect, AccountInput, AccountInputBatch, AccountInputContext, AccountInputOutcome,
    AccountPanic, AccountSchedulerAction, ActionsAfterStoreReply, EffectsAwaitingStoreWrite,
    FinishedAccountStoreJob, InputSourceAndPermit, QueuedInput,
};
use rookery_delivery::ExceededLimit;
use rookery_stanza::{BareJid, Condition, StanzaType};

use super::message::{AccountStoreJobResult, StoreJobsFinished};
use super::slot::LoadedAccount;
use super::slots::AccountSlotIndex;
use super::{DeferredShardWork, WorkerLocalAccounts};

impl WorkerLocalAccounts {
    /// Handles or queues a stanza or event for an account that this node owns.
    pub(super) fn submit_input(
        &mut self,
        account: &BareJid,
        input: AccountInput,
        cause: InputSourceAndPermit,
    ) {
        if (self.remote.as_ref()).is_some_and(|it| !it.admits(account, &input, cause.source)) {
            return;
        }
        if let AccountInput::Bind(_) = input {
            self.unbind_former_sessions(account);
        }
        let Some(place) = self.slots.find(account) else {
            if !input.needs_offline_account() && !self.concerns_elsewhere(account, &input) {
                return self.drop_for_absent(account, input, cause.permit.as_ref());
            }
            let place = self.open(account);
            return self.process_queue(
                place,
                Some((input, cause)),
                EffectsAwaitingStoreWrite::new(),
            );
        };
        let Some(slot) = self.slots.get_mut(place) else {
            return;
        };
        if !slot.home.scheduler.is_busy() && slot.home.queue.is_empty() {
            if matches!(input, AccountInput::Suspend(_)) && slot.only_lacks_reload() {
                // A session's state is in memory. Waiting for a slow store could make it miss the shutdown deadline.
                slot.home.queue.push((input, cause));
                return self.process_without_store(account, place);
            }
            return self.process_queue(
                place,
                Some((input, cause)),
                EffectsAwaitingStoreWrite::new(),
            );
        }
        self.queue_input(account, place, (input, cause));
    }

    /// Queues an input for a busy account, or refuses it if the queue is full.
    fn queue_input(
        &mut self,
        account: &BareJid,
        place: AccountSlotIndex,
        (input, cause): QueuedInput,
    ) {
        let Some(slot) = self.slots.get_mut(place) else {
            return;
        };
        let config = self.env.config.get();
        let (stanzas, bytes) = (config.waiting_stanzas, config.waiting_bytes);
        if input.may_be_refused() && !slot.home.queue.has_room(&input, stanzas, bytes) {
            self.metrics.count_full_account_queue(account);
            self.metrics
                .shared
                .count_exceeded(ExceededLimit::QueuedStanzas);
            let permit = cause.permit.as_ref();
            return self.refuse(input, Condition::ResourceConstraint, permit);
        }
        match &input {
            AccountInput::Unbound { session, .. } => slot.home.account.expect_end(session.id),
            AccountInput::Connected(session, _) => slot.home.account.expect_resumption(*session),
            _ => {}
        }
        slot.home.queue.push((input, cause));
        if !slot.home.scheduler.is_busy() {
            self.process_queue(place, None, EffectsAwaitingStoreWrite::new());
        } else if slot.home.queue.len() == 1 && slot.admits_concurrent_inputs() {
            // Collect the account's other inputs of this actor message first, so that they share one store job.
            let resume = DeferredShardWork::Resume(account.clone());
            self.dispatcher.follow_ups.push_back(resume);
        }
    }

    /// Unbinds the account's sessions on other nodes that the routing table no longer lists.
    fn unbind_former_sessions(&mut self, account: &BareJid) {
        let slot = self.remote.as_ref().zip(self.slots.of(account));
        let former = slot.map(|(remote, slot)| remote.former_sessions(slot, &self.sessions));
        for session in former.unwrap_or_default() {
            let undelivered = Vec::new();
            let unbound = AccountInput::Unbound {
                session,
                undelivered,
            };
            self.submit_input(account, unbound, InputSourceAndPermit::default());
        }
    }

    /// Whether the routing table lists sessions of this account, so that the account must be loaded
    /// to handle `input`. Always false if `input` reports the end of a session.
    fn concerns_elsewhere(&self, account: &BareJid, input: &AccountInput) -> bool {
        let is_over = matches!(
            input,
            AccountInput::Unbound { .. } | AccountInput::Expired(_)
        );
        let remote = self.remote.as_ref().filter(|_| !is_over);
        remote.is_some_and(|remote| remote.has_sessions(account))
    }

    /// Creates the in-memory state of an account on this node, and returns its index.
    pub(super) fn open(&mut self, account: &BareJid) -> AccountSlotIndex {
        let mut slot = LoadedAccount::new(account.clone(), self.numbers.next());
        if let Some(remote) = &mut self.remote {
            slot.home.account.begin_epoch(remote.epoch(account));
            slot.opened_at = Some(self.clock.now().into_std());
            remote.await_registrations(&mut slot, self.now);
        }
        let is_unfenced = slot.home.account.epoch() == 0 && account.local().is_some();
        let place = self.slots.add(slot);
        // The routing table changes on another thread, so the account may have moved since the caller looked.
        if let Some(remote) = self.remote.as_mut().filter(|_| is_unfenced) {
            remote.mark_if_leaving(account, &mut self.slots);
        }
        self.make_room();
        place
    }

    /// Unloads all idle accounts when there are too many.
    fn make_room(&mut self) {
        if self.slots.len()
            > self
                .sessions
                .ports
                .len()
                .saturating_add(self.env.config.get().idle_accounts)
        {
            let abandoned = &self.metrics.abandoned_notifications;
            self.slots.unload_idle(|it| {
                abandoned.add(it.home.account.untaken_notifications() as u64);
                true
            });
        }
    }

    /// Handles the input `first` and then the account's queue, as far as running store jobs allow.
    /// `steps` holds the writes and actions of earlier inputs that still wait for the store.
    pub(super) fn process_queue(
        &mut self,
        place: AccountSlotIndex,
        mut first: Option<QueuedInput>,
        steps: EffectsAwaitingStoreWrite,
    ) {
        self.slots.watch(place);
        let slot = self.slots.get_mut(place);
        let Some(mut turn) = slot.and_then(|slot| slot.begin(steps)) else {
            return;
        };
        let mut step = std::mem::take(&mut self.scratch);
        while let Some(slot) = self.slots.get_mut(place)
            && let Some((mut input, cause)) = slot.home.next(&turn, &mut first)
        {
            match &mut input {
                AccountInput::Recall => {
                    if let Some(remote) = &mut self.remote {
                        remote.answer_recall(slot, cause.source, &mut self.sessions);
                    }
                    continue;
                }
                // A session asks to move to another node. Wait until its delivery confirmations are
                // written: the account may move with it, and the new node would deliver the
                // confirmed messages again.
                AccountInput::Suspend(_)
                    if self.remote.is_some() && slot.is_persisting_confirmations() =>
                {
                    self.store.resume_after_confirmations(slot);
                    first = Some((input, cause));
                    break;
                }
                AccountInput::Bind(bind) if slot.home.must_reload_for(bind, self.now) => {
                    (bind.is_rechecked, slot.home.scheduler.is_stale) = (true, true);
                    first = Some((input, cause));
                    break;
                }
                AccountInput::Unbound {
                    session,
                    undelivered,
                } => {
                    if let Some(port) = self.sessions.ports.get_mut(&session.id) {
                        undelivered.append(&mut port.outgoing);
                    }
                }
                _ if self.remote.is_some() => mark_state_change(slot, &input, &cause),
                _ => {}
            }
            let cx = AccountInputContext {
                env: &self.env,
                now: self.now,
                must_be_durable: cause.is_awaited(),
                is_only_home: self.remote.is_none(),
            };
            // Keep a copy of the stanza, to bounce it if the account panics. Inbound presence is skipped, because it
            // is most of the traffic and needs no error.
            let spare = input.clone_if_error_expected();
            #[cfg(test)]
            if super::tests::breaks_account(&input) {
                return self.recover_from_panic(place, spare, cause.permit, turn.steps);
            }
            let handled = (slot.home).handle(&mut turn, input, &cause, &cx, &mut step);
            if let Err(AccountPanic) = handled {
                return self.recover_from_panic(place, spare, cause.permit, turn.steps);
            }
            let account = slot.home.account.jid().clone();
            self.perform_all(&account, &mut step, &cause);
        }
        self.scratch = step;
        self.end_turn(place, turn, first);
    }

    /// Ends a batch of the account's stanzas and events, and starts the store write or load that is
    /// due next. `first`, if set, was not handled and is queued again.
    fn end_turn(
        &mut self,
        place: AccountSlotIndex,
        turn: AccountInputBatch,
        first: Option<QueuedInput>,
    ) {
        let Some(slot) = self.slots.get_mut(place) else {
            return;
        };
        let todo = &mut self.dispatcher.follow_ups;
        match slot.home.end(turn, first) {
            AccountSchedulerAction::Write(steps) => self.store.write(place, slot, steps, todo),
            AccountSchedulerAction::Open => {
                self.store
                    .open(slot, self.env.features.clone(), false, todo);
            }
            AccountSchedulerAction::Idle => self.handle_idle(place),
            AccountSchedulerAction::Wait | AccountSchedulerAction::Leave => {}
        }
    }

    /// Continues with an account's queue, unless it must wait for the store.
    pub(super) fn resume_account(&mut self, account: &BareJid) {
        if let Some(place) = self.slots.find(account)
            && self.slots.get(place).is_some_and(|slot| {
                !slot.home.scheduler.is_busy() || slot.admits_concurrent_inputs()
            })
        {
            self.process_queue(place, None, EffectsAwaitingStoreWrite::new());
        }
    }

    /// Performs those actions of a handled input that need not wait for the store.
    fn perform_all(
        &mut self,
        account: &BareJid,
        step: &mut AccountInputOutcome,
        cause: &InputSourceAndPermit,
    ) {
        for effect in step.effects.0.drain(..) {
            match effect {
                // The session's node remembers them, and registers them with the next home.
                AccountEffect::Confirm(rows) if cause.source.node().is_some() => {
                    self.confirm_later(account, rows);
                }
                effect => self.perform(account, effect, cause.permit.as_ref()),
            }
        }
    }

    /// Handles an account that has no queued input and no pending store work. Unloads it if it has
    /// no session and is not in the store.
    fn handle_idle(&mut self, place: AccountSlotIndex) {
        let Some(slot) = self.slots.get_mut(place) else {
            return;
        };
        let account = &slot.home.account;
        if account.is_idle() && !account.is_stored() {
            if slot.is_idle() {
                return self.slots.remove(place);
            }
            // The account is not in the store now, but may be created at any time, so reload it on its next input.
            slot.home.scheduler.is_stale |= account.jid().local().is_some();
        }
        slot.mark_idle(self.now);
        if slot.has_changed() {
            self.sessions.send_states(slot);
        }
    }

    /// Handles the results of store jobs.
    pub(super) fn written(&mut self, written: StoreJobsFinished) {
        for done in written.0 {
            self.answered(done);
        }
    }

    /// Handles the result of one store job.
    fn answered(&mut self, answered: AccountStoreJobResult) {
        let AccountStoreJobResult {
            slot_index: place,
            number,
            answers,
        } = answered;
        let Some(slot) = self.slots.get_mut(place) else {
            return;
        };
        slot.home.scheduler.answered(number, answers);
        while let Some(slot) = self.slots.get_mut(place)
            && let Some(done) = slot.home.scheduler.take_done()
        {
            self.finish_job(place, done);
        }
    }

    /// Applies the results of a finished store job, and performs the actions that waited for it.
    fn finish_job(&mut self, place: AccountSlotIndex, done: FinishedAccountStoreJob) {
        let Some(slot) = self.slots.get_mut(place) else {
            return;
        };
        let account = slot.home.account.jid().clone();
        let fenced = done.answer.fenced;
        let cx = AccountInputContext {
            env: &self.env,
            now: self.now,
            must_be_durable: true,
            is_only_home: self.remote.is_none(),
        };
        let ActionsAfterStoreReply {
            steps,
            mut turn,
            has_panicked: is_broken,
        } = slot.home.continue_after_job(done, &cx);
        if is_broken {
            turn.steps.extend(steps);
            return self.recover_from_panic(place, None, None, turn.steps);
        }
        for (mut step, cause) in steps {
            let Some(slot) = self.slots.get_mut(place) else {
                return;
            };
            slot.home.hold(&mut turn, &mut step, &cause);
            slot.home.account.drop_redundant_carbons(&mut step);
            self.perform_all(&account, &mut step, &cause);
        }
        if let (Some(epoch), Some(remote), Some(slot)) =
            (fenced, &mut self.remote, self.slots.get_mut(place))
        {
            remote.fenced(slot, epoch);
        }
        self.process_queue(place, None, turn.steps);
    }

    /// Refuses the stanzas that have waited too long.
    pub(super) fn refuse_overdue(&mut self) {
        self.dispatcher.bounce_overdue();
        let now = self.clock.now().into_std();
        let timeouts = self.store.tasks.shards.timeouts;
        let last_failover = self.remote.as_ref().and_then(|it| it.last_failover);
        let Some(before) = timeouts.queue_cutoff(now, last_failover) else {
            return;
        };
        let remote = self.remote.as_mut().map(|it| it.take_overdue(before));
        let local = (self.slots)
            .take_overdue(|it| timeouts.queue_cutoff(now, last_failover.max(it.opened_at)));
        for (input, cause) in local.into_iter().chain(remote.unwrap_or_default()) {
            self.refuse(input, Condition::ResourceConstraint, cause.permit.as_ref());
        }
    }
}

/// If the input may change a session's state, flags the account so that the state is sent to the
/// sessions' nodes.
fn mark_state_change(slot: &mut LoadedAccount, input: &AccountInput, cause: &InputSourceAndPermit) {
    let is_change = match input {
        AccountInput::Sent { stanza, .. } => !matches!(stanza.kind, StanzaType::Message(_)),
        AccountInput::Connected(..)
        | AccountInput::Detached { .. }
        | AccountInput::GroupsChanged => true,
        _ => false,
    };
    if is_change {
        let shared = slot.shared();
        shared.is_changed = true;
        shared.changed.extend(cause.permit.clone());
    }
}
