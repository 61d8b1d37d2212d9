//! Follow-up work that a shard does before it takes its next message.

use std::collections::VecDeque;

use rookery_accounts::Input;
use rookery_delivery::{Delivery, Permit, RejectReason, Routed, SessionId, SessionKey};
use rookery_stanza::BareJid;

use super::message::{AccountLoaded, ConfirmationResult, FeatureReply, JobsFinished};

/// An item of follow-up work. Rare variants are boxed, because every locally routed stanza is moved through this
/// type.
#[derive(Debug)]
pub(super) enum FollowUp {
    /// Hand a stanza to accounts of this shard.
    Receive(Routed),
    /// Hand an input to an account.
    Input(BareJid, Input, Option<Permit>),
    /// Reroute the unsent deliveries of a session that has moved to another node.
    Resend(BareJid, Vec<Delivery>),
    /// A load could not be started.
    Loaded(Box<AccountLoaded>),
    /// A write could not be started.
    Written(JobsFinished),
    /// A confirmation write could not be started.
    Noted(Box<ConfirmationResult>),
    /// A feature has answered.
    Replied(Box<FeatureReply>),
}

/// The follow-ups, in order.
#[derive(Debug, Default)]
pub(super) struct FollowUps(VecDeque<FollowUp>);

impl FollowUps {
    pub(super) fn push_back(&mut self, todo: FollowUp) {
        self.0.push_back(todo);
    }

    pub(super) fn pop_front(&mut self) -> Option<FollowUp> {
        self.0.pop_front()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns deliveries for a session that is gone to its home.
    pub(super) fn undelivered(
        &mut self,
        account: &BareJid,
        session: SessionId,
        batch: Vec<Delivery>,
    ) {
        let refused = Input::Refused {
            session,
            why: RejectReason::Gone,
            batch,
        };
        self.push_back(FollowUp::Input(account.clone(), refused, None));
    }

    /// Reports the end of a session that cannot report it itself.
    pub(super) fn unbound(&mut self, session: SessionKey) {
        let account = session.jid.bare();
        let unbound = Input::Unbound {
            session,
            undelivered: Vec::new(),
        };
        self.push_back(FollowUp::Input(account, unbound, None));
    }
}
