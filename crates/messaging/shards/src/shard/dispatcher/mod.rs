//! Routes the stanzas that leave an account: to an account on the same worker thread, to another thread, or to a
//! service such as a room.

mod batches;
mod services;

use std::sync::Arc;

use rookery_accounts::{AccountEffect, SharedAccountContext};
use rookery_delivery::{
    FlowControlPermit, HookEvent, ReportedMessage, RoutedPayload, RoutedStanzas,
};
use rookery_lifecycle::Clock;
use rookery_stanza::payload::mucsub;
use rookery_stanza::{
    Condition, Jid, PresenceType, Stanza, StanzaDedupId, StanzaError, StanzaType,
};

use super::deferred_work::{DeferredShardWork, DeferredShardWorkQueue};
use super::message::FeatureIqAnswered;
use super::tasks::ShardTaskSpawner;
use crate::metrics::{MessageLossReason, RouterMetrics, RoutingOutcome};

/// Routes the outgoing stanzas of one worker thread's accounts to other accounts and to services such as rooms.
pub(super) struct StanzaDispatcher {
    pub(super) env: Arc<SharedAccountContext>,
    tasks: ShardTaskSpawner,
    clock: Clock,
    metrics: RouterMetrics,
    /// The stanzas that wait to be sent to the accounts of each other worker thread.
    batches: Vec<Vec<RoutedStanzas>>,
    /// Whether a batch must be retried, because the mailbox of its shard was full.
    pub(super) is_waiting: bool,
    /// Whether push services can no longer answer this node. The accounts then leave their unfinished work to the next home.
    pub(super) is_stopping: bool,
    /// Follow-up work that this shard does before it takes its next actor message.
    pub(super) follow_ups: DeferredShardWorkQueue,
}

impl StanzaDispatcher {
    pub(super) fn new(
        rules: Arc<SharedAccountContext>,
        tasks: ShardTaskSpawner,
        clock: Clock,
    ) -> Self {
        Self {
            env: rules,
            metrics: tasks.metrics.clone(),
            tasks,
            clock,
            batches: Vec::new(),
            is_waiting: false,
            is_stopping: false,
            follow_ups: DeferredShardWorkQueue::default(),
        }
    }

    /// Performs an account's action that involves no session of this shard, such as routing or bouncing a stanza.
    pub(super) fn send(&mut self, effect: AccountEffect, permit: Option<&FlowControlPermit>) {
        match effect {
            AccountEffect::Route(stanza) => self.route(stanza, None, permit),
            AccountEffect::Report(event) => self.env.hooks.report(*event),
            AccountEffect::Forward(stanza, ingress) => self.forward(stanza, ingress, permit),
            AccountEffect::SendSessionPresence(stanza, ingress) => {
                self.route(stanza, Some(ingress), permit);
            }
            AccountEffect::FanOut { stanza, to } => {
                let name = match stanza.kind {
                    StanzaType::Presence(_) => "presence.fan_out",
                    // The only other stanzas that an account sends to many recipients are PEP notifications (XEP-0163).
                    StanzaType::Message(_) | StanzaType::Iq(_) => "pubsub.fan_out",
                };
                let traced = permit.and_then(|permit| permit.fan_out(name, || to.len()));
                let permit = traced.as_ref().or(permit);
                self.fan_out(to, permit, |to| RoutedPayload::Many(stanza.clone(), to));
            }
            AccountEffect::Probe { from, to } => {
                let name = "presence.fan_out";
                let traced = permit.and_then(|permit| permit.fan_out(name, || to.len()));
                let permit = traced.as_ref().or(permit);
                self.fan_out(to, permit, |to| RoutedPayload::Probe(from.clone(), to));
            }
            AccountEffect::Bounce(stanza, error) => self.bounce(&stanza, &error, permit),
            AccountEffect::BounceUnknownAccount(message) => self.bounce_unknown(&message, permit),
            AccountEffect::AnswerLater(request, future) => {
                self.answer_later(*request, future, permit);
            }
            AccountEffect::Accepted => self.metrics.count_accepted(),
            AccountEffect::Settled(kind, outcome) => self.settle(kind, outcome, permit),
            AccountEffect::Limited(limit) => self.metrics.shared.count_exceeded(limit),
            AccountEffect::Unreadable => {
                self.metrics.count_accepted();
                self.metrics.count_lost(MessageLossReason::Decode);
            }
            AccountEffect::ArchiveCopyLost(_) => self.metrics.archive_copies_lost.increment(),
            AccountEffect::Deliver(..)
            | AccountEffect::NotificationsAbandoned(_)
            | AccountEffect::Bound(..)
            | AccountEffect::Close(..)
            | AccountEffect::Online(_)
            | AccountEffect::Return(..)
            | AccountEffect::End(_)
            | AccountEffect::Reload
            | AccountEffect::StartRoomsTimer
            | AccountEffect::Expire(_)
            | AccountEffect::State(..)
            | AccountEffect::Suspended(_)
            | AccountEffect::Forget(_)
            | AccountEffect::Confirm(_)
            | AccountEffect::Redo(_)
            | AccountEffect::Trace(_)
            | AccountEffect::Results(..) => {}
        }
    }

    /// Answers a message to an account that does not exist, unless that is hidden from its sender.
    fn bounce_unknown(&mut self, message: &Stanza, permit: Option<&FlowControlPermit>) {
        if !self.tasks.shards.services.reveals_unknown_account(message) {
            return self.settle(message.kind, RoutingOutcome::Dropped, permit);
        }
        // Only this error ends a room's subscription, because `service-unavailable` has other causes too.
        let gone = mucsub::unwrap(message).map(|_| Condition::Gone);
        let condition = gone.unwrap_or(Condition::ServiceUnavailable);
        self.bounce(message, &condition.into(), permit);
    }

    /// Routes an account's message. Reports it to the hooks if no account or room of this server will.
    fn forward(
        &mut self,
        stanza: Stanza,
        ingress: StanzaDedupId,
        permit: Option<&FlowControlPermit>,
    ) {
        let (env, ingress) = (&self.env, Some(ingress));
        if env.hooks.wants_events()
            && let Some(to) = &stanza.to
            && env.hosts.is_external(to.domain())
            && !env.services.has_rooms(to.domain())
        {
            env.hooks.report(HookEvent::Message(ReportedMessage {
                stanza: stanza.clone(),
                row: None,
                ingress,
            }));
        }
        self.route(stanza, ingress, permit);
    }

    /// Counts the routing outcome of a stanza, and records the latency of a message that was stored offline. Sessions
    /// record the latency of delivered messages.
    fn settle(
        &self,
        kind: StanzaType,
        outcome: RoutingOutcome,
        permit: Option<&FlowControlPermit>,
    ) {
        self.metrics.settle(kind, outcome);
        if let (StanzaType::Message(_), RoutingOutcome::Offline, Some(permit)) =
            (kind, outcome, permit)
        {
            let now = self.clock.now().into_std();
            self.metrics.shared.record_stored(permit.since(), now);
        }
    }

    /// Routes a stanza to the worker thread of the recipient's account, or to a service such as a
    /// room.
    fn route(
        &mut self,
        stanza: Stanza,
        ingress: Option<StanzaDedupId>,
        permit: Option<&FlowControlPermit>,
    ) {
        match &stanza.to {
            Some(to) if self.env.hosts.is_external(to.domain()) => {
                self.send_to_service(stanza, ingress, permit);
            }
            Some(to) => {
                let home = self.tasks.shards.index_of(to);
                self.enqueue(RoutedPayload::One(stanza, ingress), home, permit);
            }
            None => self.metrics.settle(stanza.kind, RoutingOutcome::Dropped),
        }
    }

    /// Sends a stanza to several accounts. Each worker thread gets one copy, with the list of its recipients.
    pub(super) fn fan_out(
        &mut self,
        to: Vec<Jid>,
        permit: Option<&FlowControlPermit>,
        content: impl Fn(Vec<Jid>) -> RoutedPayload,
    ) {
        let mut homes: Vec<Vec<Jid>> = vec![Vec::new(); self.tasks.shards.all().len()];
        let mut outside = Vec::new();
        for jid in to {
            if self.env.hosts.is_external(jid.domain()) {
                outside.push(jid);
            } else if let Some(home) = homes.get_mut(self.tasks.shards.index_of(&jid)) {
                home.push(jid);
            }
        }
        if !outside.is_empty() {
            self.fan_out_to_services(content(outside), permit);
        }
        for (home, to) in homes.into_iter().enumerate() {
            if !to.is_empty() {
                self.enqueue(content(to), home, permit);
            }
        }
    }

    /// Returns a stanza to its sender with an error, unless it is one that is never answered with an error.
    pub(super) fn bounce(
        &mut self,
        stanza: &Stanza,
        error: &StanzaError,
        permit: Option<&FlowControlPermit>,
    ) {
        if let Some(reply) = self.error_reply(stanza, error) {
            self.route(reply, None, permit);
        }
    }

    /// Builds and counts the error reply to a stanza, if it may be answered with one.
    pub(super) fn error_reply(&self, stanza: &Stanza, error: &StanzaError) -> Option<Stanza> {
        let Some(reply) = stanza.error_reply(error) else {
            self.metrics.settle(stanza.kind, RoutingOutcome::Dropped);
            return None;
        };
        self.metrics.settle(stanza.kind, RoutingOutcome::Bounced);
        self.env.traces.record_refusal(stanza, error, &self.clock);
        self.metrics
            .shared
            .count_error_reply(stanza.kind, error.condition);
        if let StanzaType::Message(_) = reply.kind {
            self.metrics.count_accepted();
        }
        Some(reply)
    }

    /// Answers a request when its future resolves, without blocking the account.
    fn answer_later(
        &mut self,
        request: Stanza,
        future: futures_util::future::BoxFuture<'static, rookery_accounts::IqReplyPayload>,
        permit: Option<&FlowControlPermit>,
    ) {
        let (shards, index) = self.tasks.address();
        let (asked, held) = (request.clone(), permit.cloned());
        let task = async move {
            let answer = future.await;
            shards
                .send_to_shard(
                    index,
                    FeatureIqAnswered {
                        request: asked,
                        answer,
                        permit: held,
                    },
                )
                .await;
        };
        if !self.tasks.spawn("iq-answer", task) {
            let answer = Err(Condition::ResourceConstraint.into());
            self.follow_ups
                .push_back(DeferredShardWork::Replied(Box::new(FeatureIqAnswered {
                    request,
                    answer,
                    permit: permit.cloned(),
                })));
        }
    }

    /// Sends a feature's answer to an IQ request back to the requester.
    pub(super) fn replied(&mut self, replied: FeatureIqAnswered) {
        let FeatureIqAnswered {
            request,
            answer,
            permit,
        } = replied;
        let mut effects = rookery_accounts::AccountEffects::default();
        effects.answer(request, answer);
        for effect in effects.0 {
            self.send(effect, permit.as_ref());
        }
    }

    /// Reports a session that crashed with its node to the session's account, which notifies the
    /// contacts.
    pub(super) fn report_lost_session(&mut self, session: Jid) {
        self.enqueue(
            RoutedPayload::One(departure(session), None),
            self.tasks.index,
            None,
        );
    }
}

/// The stanza that tells an account of a session that has crashed with its node.
pub(super) fn departure(session: Jid) -> Stanza {
    let account = session.bare().to_jid();
    (Stanza::presence(PresenceType::Unavailable).with_from(session)).with_to(account)
}
