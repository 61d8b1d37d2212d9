//! Work that the actor of a worker thread queues for itself, and does before it takes its next actor message.

use std::collections::VecDeque;

use rookery_accounts::AccountInput;
use rookery_delivery::{
    BatchRejectReason, FlowControlPermit, RoutedStanzas, SessionDelivery, SessionId, SessionKey,
};
use rookery_stanza::BareJid;

use super::message::{
    AccountLoaded, DeliveryConfirmationsWritten, FeatureIqAnswered, StoreJobsFinished,
};

/// An item of follow-up work. Rare variants are boxed, because every locally routed stanza is moved through this
/// type.
#[derive(Debug)]
pub(super) enum DeferredShardWork {
    /// Route stanzas to accounts of this shard.
    Receive(RoutedStanzas),
    /// Pass an input to an account.
    Input(BareJid, AccountInput, Option<FlowControlPermit>),
    /// Handle an account's queued inputs.
    Resume(BareJid),
    /// Reroute the unsent deliveries of a session that has moved to another node.
    Resend(BareJid, SessionId, Vec<SessionDelivery>),
    /// Handle a failed account load, whose background task could not be started.
    Loaded(Box<AccountLoaded>),
    /// Handle failed store jobs, whose background task could not be started.
    Written(StoreJobsFinished),
    /// Handle a failed write of clients' delivery confirmations, whose background task could not be started.
    ConfirmationFailed(Box<DeliveryConfirmationsWritten>),
    /// Route a feature's answer to an IQ request.
    Replied(Box<FeatureIqAnswered>),
}

/// The queue of a shard's follow-up work.
#[derive(Debug, Default)]
pub(super) struct DeferredShardWorkQueue(VecDeque<DeferredShardWork>);

impl DeferredShardWorkQueue {
    pub(super) fn push_back(&mut self, todo: DeferredShardWork) {
        self.0.push_back(todo);
    }

    pub(super) fn pop_front(&mut self) -> Option<DeferredShardWork> {
        self.0.pop_front()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Queues stanzas that could not be delivered to a session, to be handed back to its account. `permit` delays the
    /// acknowledgement to their senders until then.
    pub(super) fn undelivered(
        &mut self,
        account: &BareJid,
        session: SessionId,
        batch: Vec<SessionDelivery>,
        permit: Option<FlowControlPermit>,
    ) {
        let refused = AccountInput::Refused {
            session,
            why: BatchRejectReason::Gone,
            batch,
        };
        self.push_back(DeferredShardWork::Input(account.clone(), refused, permit));
    }

    /// Queues the unbind of a session that has ended and can no longer send one itself.
    pub(super) fn unbound(&mut self, session: SessionKey) {
        let account = session.jid.bare();
        let unbound = AccountInput::Unbound {
            session,
            undelivered: Vec::new(),
        };
        self.push_back(DeferredShardWork::Input(account, unbound, None));
    }
}
