//! Recovers from a panic in an account's state machine. Only that account's sessions end, and their contacts get
//! unavailable presence.

use rookery_accounts::{
    Account, AccountEffect, AccountEffects, AccountInput, EffectsAwaitingStoreWrite,
    InputSourceAndPermit, StoreOperationWithEffects,
};
use rookery_delivery::{FlowControlPermit, SessionCloseReason, SessionId};
use rookery_stanza::{BareJid, Condition, StanzaError};

use super::WorkerLocalAccounts;
use super::slots::AccountSlotIndex;
use crate::metrics::{RestartCause, StateMachineLabel};

impl WorkerLocalAccounts {
    /// Resets an account whose state machine panicked: closes its sessions and reloads it from the store. Bounces
    /// `input`, and the stanzas whose store writes had not started.
    pub(super) fn recover_from_panic(
        &mut self,
        place: AccountSlotIndex,
        input: Option<AccountInput>,
        permit: Option<FlowControlPermit>,
        steps: EffectsAwaitingStoreWrite,
    ) {
        self.metrics
            .restarts
            .of(StateMachineLabel::Account, RestartCause::Panic)
            .increment();
        let ingress = self.numbers.next();
        let Some(slot) = self.slots.get_mut(place) else {
            return;
        };
        let account = &slot.home.account.jid().clone();
        let (sessions, binding) = slot.home.account.session_ids();
        let mut anew = Account::new(account.clone(), ingress);
        anew.keep_log_position(&slot.home.account);
        let crashed = std::mem::replace(&mut slot.home.account, anew).into_lost_sessions();
        slot.home.scheduler.is_stale = true;
        if !crashed.is_empty() {
            slot.home.queue.push_front((
                AccountInput::SessionsLost(crashed),
                InputSourceAndPermit::default(),
            ));
        }
        tracing::error!(%account, sessions = sessions.len(), "bug: an account state machine panicked; closing that account's sessions");
        self.end_sessions(account, sessions, binding);
        for (step, cause) in steps {
            let failed = |(write, after): (StoreOperationWithEffects, AccountEffects)| {
                write.into_failed().0.into_iter().chain(after.0)
            };
            let writes = step.writes.into_iter().flat_map(failed);
            for effect in step.effects.0.into_iter().chain(writes) {
                self.perform(account, effect, cause.permit.as_ref());
            }
        }
        if let Some(input) = input {
            self.refuse(input, Condition::InternalServerError, permit.as_ref());
        }
        self.process_queue(place, None, EffectsAwaitingStoreWrite::new());
    }

    fn end_sessions(
        &mut self,
        account: &BareJid,
        sessions: Vec<SessionId>,
        binding: Vec<SessionId>,
    ) {
        if !sessions.is_empty() {
            self.perform(account, AccountEffect::Online(false), None);
        }
        for session in &sessions {
            self.perform(
                account,
                AccountEffect::Close(*session, SessionCloseReason::Internal),
                None,
            );
            self.perform(account, AccountEffect::Forget(*session), None);
        }
        // Include the bound sessions: one of them may still be waiting for the answer to its bind request.
        for session in sessions.into_iter().chain(binding) {
            let error = StanzaError::new(Condition::InternalServerError);
            self.perform(
                account,
                AccountEffect::Bound(session, Err(Box::new(error))),
                None,
            );
        }
    }
}
