//! Handles the result of loading an account from the store.

use rookery_accounts::{
    AccountInput, AccountInputContext, EffectsAwaitingStoreWrite, SharedAccountContext,
};
use rookery_stanza::BareJid;
use rookery_stanza::Condition;
use rookery_storage::{AccountAccess, OpenForWritingResult};

use super::WorkerLocalAccounts;
use super::message::AccountLoaded;
use super::slot::LoadedAccount;
use super::slots::AccountSlotIndex;

impl WorkerLocalAccounts {
    /// Handles the result of loading an account from the store. On success, starts to process the
    /// account's queued inputs.
    pub(super) fn loaded(&mut self, loaded: AccountLoaded) {
        let AccountLoaded {
            account,
            state,
            is_provisioned,
        } = loaded;
        let Some(place) = self.slots.find(&account) else {
            return;
        };
        let Some(slot) = self.slots.get_mut(place) else {
            return;
        };
        slot.home.scheduler.end_opening();
        if matches!(state, Ok((OpenForWritingResult::Missing, _)))
            && !is_provisioned
            && needs_provisioning(slot, &self.env)
        {
            return self.store.open(
                slot,
                self.env.features.clone(),
                true,
                &mut self.dispatcher.follow_ups,
            );
        }
        let kept = |(opening, debt)| match opening {
            OpenForWritingResult::Found(state, tail) => {
                let kept = self.env.features.load_account_data(&state.data)?;
                let access = AccountAccess::from_records(&state.data)?;
                Ok(Ok((Some((state, kept, tail)), access, debt)))
            }
            OpenForWritingResult::Missing => Ok(Ok((None, AccountAccess::default(), debt))),
            OpenForWritingResult::Fenced { epoch } => Ok(Err(epoch)),
        };
        match state.and_then(kept) {
            Ok(Err(epoch)) => {
                slot.home.scheduler.is_fenced = true;
                if let Some(remote) = &mut self.remote {
                    remote.fenced(slot, epoch);
                }
            }
            Ok(Ok((stored, access, debt))) => {
                slot.home.loaded(stored, debt);
                slot.home.account.try_refresh_groups(&self.env);
                slot.home.access_loaded(access, self.now);
                self.process_queue(place, None, EffectsAwaitingStoreWrite::new());
            }
            Err(error) => {
                tracing::warn!(%account, %error, "cannot load an account from the store; its queued stanzas bounce");
                let had_sessions = !slot.home.account.is_idle();
                self.load_failed(&account, place);
                if had_sessions
                    && let Some(slot) = self.slots.get_mut(place)
                    && let steps = slot.home.writes_after_failed_load()
                    && !steps.is_empty()
                {
                    self.process_queue(place, None, steps);
                }
            }
        }
    }

    /// Handles a failed load of an account. The next input retries the load.
    fn load_failed(&mut self, account: &BareJid, place: AccountSlotIndex) {
        let Some(slot) = self.slots.get_mut(place) else {
            return;
        };
        if slot.is_leaving() {
            // The account is moving to another node, which will load it and handle the queued
            // stanzas and events.
            return;
        }
        let is_suspend = |input: &AccountInput| matches!(input, AccountInput::Suspend(_));
        let is_moving = self.remote.is_some() && slot.home.queue.find(is_suspend).is_some();
        if is_moving && slot.is_persisting_confirmations() {
            // A session is waiting to move to another node, and the account may follow it. Wait
            // until the pending delivery confirmations are written, or the new node would deliver
            // those messages again. Then retry loading the account.
            return self.store.resume_after_confirmations(slot);
        }
        // The move must also wait for confirmations that are still queued ahead of its request. Start their writes.
        // That need not be the first request: a cancelled one, or another session's, may come before them.
        let mut is_after_confirmation = false;
        let must_wait = slot.home.queue.find(|input| {
            is_after_confirmation |= matches!(input, AccountInput::Confirmed { .. });
            is_after_confirmation && is_suspend(input)
        });
        let Some((at, _)) = must_wait.filter(|_| is_moving && slot.home.account.is_loaded()) else {
            return self.process_without_store(account, place);
        };
        let later = slot.home.queue.split_off(at);
        self.process_without_store(account, place);
        if let Some(slot) = self.slots.get_mut(place) {
            for input in later {
                slot.home.queue.push_back(input);
            }
            self.load_failed(account, place);
        }
    }

    /// Refuses the account's queued inputs that allow an error, and handles the others with the state in memory.
    pub(super) fn process_without_store(&mut self, account: &BareJid, place: AccountSlotIndex) {
        let Some(slot) = self.slots.get_mut(place) else {
            return;
        };
        let cx = AccountInputContext {
            env: &self.env,
            now: self.now,
            must_be_durable: true,
            is_only_home: self.remote.is_none(),
        };
        let (refused, handled) = slot.home.load_failed(&cx);
        if (self.remote.is_some() || !slot.home.queue.is_empty()) && !slot.home.account.is_loaded()
        {
            self.failed_loads.insert(account.clone());
        }
        if slot.home.account.is_idle()
            && slot.home.queue.is_empty()
            && !slot.home.account.is_loaded()
        {
            if slot.home.account.has_subscribed() || slot.home.account.deadline().is_some() {
                // A timer will load the account again, and finish its work.
                slot.mark_idle(self.now);
            } else {
                self.slots.remove(place);
            }
        }
        for (input, cause) in refused {
            if let (AccountInput::Recall, Some(remote)) = (&input, &mut self.remote) {
                remote.returns.answer_recall(account, cause.source);
            }
            self.refuse(input, Condition::ResourceConstraint, cause.permit.as_ref());
        }
        let mut permits = Vec::new();
        for (effects, cause) in handled {
            for effect in effects.0 {
                self.perform(account, effect, cause.permit.as_ref());
            }
            permits.extend(cause.permit);
        }
        // The inputs that were just handled may have changed a session's state. Send that state to
        // the session's node before the inputs are acknowledged, because after that the node could
        // not resend them if this one crashed.
        if let Some(slot) = self.slots.get_mut(place).filter(|_| self.remote.is_some()) {
            slot.shared().changed.extend(permits);
            self.sessions.send_states(slot);
        }
    }
}

/// Whether a stanza waits for a name that has no account, and that the host's directory may know.
fn needs_provisioning(slot: &LoadedAccount, env: &SharedAccountContext) -> bool {
    let host = env.hosts.get(slot.home.account.jid().domain());
    host.is_some_and(|it| it.has_directory)
        && slot.home.account.is_idle()
        && !slot.is_leaving()
        && slot
            .home
            .queue
            .find(AccountInput::creates_account)
            .is_some()
}
