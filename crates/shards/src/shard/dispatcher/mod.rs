//! Routes the stanzas that leave an account: to an account of this shard, to another shard, or to a service.

mod hops;
mod services;

use std::sync::Arc;

use rookery_accounts::{AccountEnv, Effect};
use rookery_delivery::{Permit, Routed, Stanzas};
use rookery_lifecycle::Clock;
use rookery_stanza::{Condition, IngressId, Jid, Kind, PresenceType, Stanza, StanzaError};

use super::message::FeatureReply;
use super::tasks::Tasks;
use super::todo::{FollowUp, FollowUps};
use crate::metrics::{Lost, Metrics, Outcome};

/// Routes the outgoing stanzas of one shard's accounts to shards and services.
pub(super) struct Dispatcher {
    rules: Arc<AccountEnv>,
    tasks: Tasks,
    clock: Clock,
    metrics: Metrics,
    /// The batch for each other shard.
    hops: Vec<Vec<Routed>>,
    /// Whether a batch must be retried, because the mailbox of its shard was full.
    pub(super) is_waiting: bool,
    /// Follow-up work that this shard does before it takes its next actor message.
    pub(super) todo: FollowUps,
}

impl Dispatcher {
    pub(super) fn new(rules: Arc<AccountEnv>, tasks: Tasks, clock: Clock) -> Self {
        Self {
            rules,
            metrics: tasks.metrics.clone(),
            tasks,
            clock,
            hops: Vec::new(),
            is_waiting: false,
            todo: FollowUps::default(),
        }
    }

    /// Performs an account's action that involves no session of this shard, such as routing or bouncing a stanza.
    pub(super) fn send(&mut self, effect: Effect, permit: Option<&Permit>) {
        match effect {
            Effect::Route(stanza) => self.route(stanza, None, permit),
            Effect::PassOn(stanza, ingress) => self.route(stanza, Some(ingress), permit),
            Effect::Introduce(stanza, session) => {
                let ingress = IngressId {
                    session: session.0,
                    count: 1,
                };
                self.route(stanza, Some(ingress), permit);
            }
            Effect::FanOut { stanza, to } => {
                let name = match stanza.kind {
                    Kind::Presence(_) => "presence.fan_out",
                    // A PEP notification (XEP-0163).
                    Kind::Message(_) | Kind::Iq(_) => "pubsub.fan_out",
                };
                let traced = permit.and_then(|permit| permit.fan_out(name, || to.len()));
                let permit = traced.as_ref().or(permit);
                self.spread(to, permit, |to| Stanzas::Many(stanza.clone(), to));
            }
            Effect::Probe { from, to } => {
                let name = "presence.fan_out";
                let traced = permit.and_then(|permit| permit.fan_out(name, || to.len()));
                let permit = traced.as_ref().or(permit);
                self.spread(to, permit, |to| Stanzas::Probe(from.clone(), to));
            }
            Effect::Bounce(stanza, error) => self.bounce(&stanza, &error, permit),
            Effect::Unknown(message) if self.tasks.shards.services.is_told(&message) => {
                self.bounce(&message, &Condition::ServiceUnavailable.into(), permit);
            }
            Effect::Unknown(message) => self.settle(message.kind, Outcome::Dropped, permit),
            Effect::Later(request, future) => self.later(*request, future, permit),
            Effect::Accepted => self.metrics.accept(),
            Effect::Settled(kind, outcome) => self.settle(kind, outcome, permit),
            Effect::Limited(limit) => self.metrics.shared.exceeded(limit),
            Effect::Unreadable => {
                self.metrics.accept();
                self.metrics.lose(Lost::Decode);
            }
            Effect::Uncopied(_) => self.metrics.uncopied.increment(),
            Effect::Deliver(..)
            | Effect::Bound(..)
            | Effect::Close(..)
            | Effect::Online(_)
            | Effect::Return(..)
            | Effect::End(_)
            | Effect::Revoke
            | Effect::Expire(_)
            | Effect::State(..)
            | Effect::Suspended(_)
            | Effect::Forget(_)
            | Effect::Confirm(_)
            | Effect::Again(_)
            | Effect::Results(..) => {}
        }
    }

    /// Counts the routing outcome of a stanza, and records the latency of a message that was stored offline. Sessions
    /// record the latency of delivered messages.
    fn settle(&self, kind: Kind, outcome: Outcome, permit: Option<&Permit>) {
        self.metrics.settle(kind, outcome);
        if let (Kind::Message(_), Outcome::Offline, Some(permit)) = (kind, outcome, permit) {
            let now = self.clock.now().into_std();
            self.metrics.shared.stored(permit.since(), now);
        }
    }

    /// Sends a stanza to the home of its recipient.
    fn route(&mut self, stanza: Stanza, ingress: Option<IngressId>, permit: Option<&Permit>) {
        match &stanza.to {
            Some(to) if self.rules.hosts.is_component(to.domain()) => {
                self.send_to_service(stanza, ingress, permit);
            }
            Some(to) => {
                let home = self.tasks.shards.index_of(to);
                self.enqueue(Stanzas::One(stanza, ingress), home, permit);
            }
            None => self.metrics.settle(stanza.kind, Outcome::Dropped),
        }
    }

    /// Fans a stanza out to several accounts, once to each shard.
    pub(super) fn spread(
        &mut self,
        to: Vec<Jid>,
        permit: Option<&Permit>,
        content: impl Fn(Vec<Jid>) -> Stanzas,
    ) {
        let mut homes: Vec<Vec<Jid>> = vec![Vec::new(); self.tasks.shards.all().len()];
        let mut outside = Vec::new();
        for jid in to {
            if self.rules.hosts.is_component(jid.domain()) {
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
    pub(super) fn bounce(&mut self, stanza: &Stanza, error: &StanzaError, permit: Option<&Permit>) {
        if let Some(reply) = self.error_reply(stanza, error) {
            self.route(reply, None, permit);
        }
    }

    /// Builds and counts the error reply to a stanza, if it may be answered with one.
    pub(super) fn error_reply(&self, stanza: &Stanza, error: &StanzaError) -> Option<Stanza> {
        let Some(reply) = stanza.error_reply(error) else {
            self.metrics.settle(stanza.kind, Outcome::Dropped);
            return None;
        };
        self.metrics.settle(stanza.kind, Outcome::Bounced);
        self.metrics.shared.answered(stanza.kind, error.condition);
        if let Kind::Message(_) = reply.kind {
            self.metrics.accept();
        }
        Some(reply)
    }

    /// Answers a request when its future resolves, without blocking the account.
    fn later(
        &mut self,
        request: Stanza,
        future: futures_util::future::BoxFuture<'static, rookery_accounts::IqResult>,
        permit: Option<&Permit>,
    ) {
        let (shards, index) = self.tasks.address();
        let (asked, held) = (request.clone(), permit.cloned());
        let task = async move {
            let answer = future.await;
            shards
                .tell(
                    index,
                    FeatureReply {
                        request: asked,
                        answer,
                        permit: held,
                    },
                )
                .await;
        };
        if !self.tasks.spawn("iq-answer", task) {
            let answer = Err(Condition::ResourceConstraint.into());
            self.todo
                .push_back(FollowUp::Replied(Box::new(FeatureReply {
                    request,
                    answer,
                    permit: permit.cloned(),
                })));
        }
    }

    /// Routes a feature's answer.
    pub(super) fn replied(&mut self, replied: FeatureReply) {
        let FeatureReply {
            request,
            answer,
            permit,
        } = replied;
        let mut effects = rookery_accounts::Effects::default();
        effects.answer(request, answer);
        for effect in effects.0 {
            self.send(effect, permit.as_ref());
        }
    }

    /// Reports a session that crashed with its node to the account's current home, which notifies the contacts.
    pub(super) fn departed(&mut self, session: Jid) {
        let account = session.bare();
        let gone = Stanza::presence(PresenceType::Unavailable);
        let gone = gone.with_from(session).with_to(account.to_jid());
        self.enqueue(Stanzas::One(gone, None), self.tasks.index, None);
    }
}
