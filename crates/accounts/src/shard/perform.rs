//! Carrying out what an account wants done.

use std::sync::Arc;

use rookery_delivery::{
    BindRefused, BoundResource, Close, Delivery, Limit, Permit, SessionId, SessionKey, Stanzas,
    ToSession,
};
use rookery_stanza::payload::delay::Delay;
use rookery_stanza::{BareJid, Condition, Jid, Kind, Stanza, StanzaError, ns};
use rookery_storage::message_log::IngressId;

use super::message::Replied;
use super::outbox::Port;
use super::{Answer, Binding, HomeShard, Todo, UNBIND_TIME};
use crate::account::{Effect, Input};
use crate::metrics::{Lost, Outcome, SessionState};

/// As many deliveries wait for a session that goes to another node.
const SUSPENDED: usize = 10_000;

impl HomeShard {
    /// Does one thing that `account` wants done.
    pub(super) fn perform(&mut self, account: &BareJid, effect: Effect, permit: Option<&Permit>) {
        match effect {
            Effect::Deliver(session, mut delivery) => {
                // What was kept is not from just now.
                if !delivery.stanza.has(Delay::NAME, ns::DELAY) {
                    delivery.since = permit.map(Permit::since);
                }
                self.deliver(account, session, delivery, permit);
            }
            Effect::Online(online) => {
                let change = if online { 1 } else { -1 };
                self.metrics.online(account.domain(), change);
            }
            Effect::Bound(session, bound) => self.bound(Some(account), session, bound, permit),
            Effect::Close(session, reason) => self.close(session, reason),
            Effect::Return(session, stanza, error) => {
                if let Some(reply) = self.error_reply(&stanza, &error) {
                    self.metrics.settle(reply.kind, Outcome::Local);
                    self.deliver(account, session, reply.into(), permit);
                }
            }
            // Not before what the account was told has been handed over.
            Effect::End(reason) => self.ending.push((account.clone(), reason)),
            Effect::Revoke => self.revoked.revoke(account, self.now),
            Effect::Expire(session) => {
                let until = self.clock.now() + UNBIND_TIME;
                self.expiring.push_back((until, account.clone(), session));
            }
            Effect::State(session, state) => {
                self.count_as(session, state);
                let slot = self.slots.of(account);
                if slot.is_none_or(|slot| !slot.home.account.is_suspended(session)) {
                    self.resume_port(session);
                }
            }
            Effect::Suspended(session) => self.suspend(account, session, permit),
            Effect::Forget(session) => self.forget(account, session, permit),
            Effect::Confirm(rows) => self.confirm(account, rows),
            Effect::Results(request, results) => self.results(account, *request, results, permit),
            other => self.send(other, permit),
        }
    }

    /// Does one thing that is not about a session of an account of this shard.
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
            Effect::FanOut { stanza, mut to } => {
                if let Some((rooms, permit)) = self.take_rooms(&stanza, &mut to) {
                    self.spread(rooms, Some(&permit), |to| Stanzas::Many(stanza.clone(), to));
                }
                let name = match stanza.kind {
                    Kind::Presence(_) => "presence.fan_out",
                    // Of nodes of the account (XEP-0163).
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
            Effect::Unknown(message) if self.shards.services.is_told(&message) => {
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

    /// A stanza has left; how long it took into the store is measured, on the way to a client its session
    /// does that.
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
                self.hand_out(stanza, ingress, permit);
            }
            Some(to) => {
                let home = self.shards.index_of(to);
                self.enqueue(Stanzas::One(stanza, ingress), home, permit);
            }
            None => self.metrics.settle(stanza.kind, Outcome::Dropped),
        }
    }

    /// Sends the same to several accounts, once to each of their homes.
    fn spread(
        &mut self,
        to: Vec<Jid>,
        permit: Option<&Permit>,
        content: impl Fn(Vec<Jid>) -> Stanzas,
    ) {
        let mut homes: Vec<Vec<Jid>> = vec![Vec::new(); self.shards.all().len()];
        let mut outside = Vec::new();
        for jid in to {
            if self.rules.hosts.is_component(jid.domain()) {
                outside.push(jid);
            } else if let Some(home) = homes.get_mut(self.shards.index_of(&jid)) {
                home.push(jid);
            }
        }
        if !outside.is_empty() {
            self.hand_out_all(content(outside), permit);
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

    /// The stanza that returns another with an error, if it is one that may be answered so; counted.
    fn error_reply(&self, stanza: &Stanza, error: &StanzaError) -> Option<Stanza> {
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

    /// Answers a request when its answer is known; nothing else waits for it.
    fn later(
        &mut self,
        request: Stanza,
        future: futures_util::future::BoxFuture<'static, crate::account::Answered>,
        permit: Option<&Permit>,
    ) {
        let (shards, index) = (Arc::clone(&self.shards), self.index);
        let (asked, held) = (request.clone(), permit.cloned());
        let task = async move {
            let answer = future.await;
            shards
                .tell(
                    index,
                    Replied {
                        request: asked,
                        answer,
                        permit: held,
                    },
                )
                .await;
        };
        if self.scope.spawn("iq-answer", task).is_err() {
            self.metrics.shared.exceeded(Limit::Tasks);
            let answer = Err(Condition::ResourceConstraint.into());
            self.todo.push_back(Todo::Replied(Box::new(Replied {
                request,
                answer,
                permit: permit.cloned(),
            })));
        }
    }

    /// Puts a delivery into the outgoing batch of a session.
    fn deliver(
        &mut self,
        account: &BareJid,
        session: SessionId,
        delivery: Delivery,
        permit: Option<&Permit>,
    ) {
        match self.ports.get_mut(&session) {
            Some(port) if port.is_suspended && port.outgoing.len() >= SUSPENDED => {
                self.give_back_to_home(account, session, vec![delivery]);
            }
            Some(port) => {
                let may_return = port.is_suspended || !port.is_here();
                if may_return && delivery.custody.row().is_none() {
                    // It is in no log: whoever sent it may have to send it again.
                    port.permits.extend(permit.cloned());
                }
                if port.outgoing.is_empty() {
                    self.outbox.touched.push(session);
                }
                port.outgoing.push(delivery);
            }
            None => match self.binding.get_mut(&session) {
                Some(binding) => binding.early.push(delivery),
                None => self.give_back_to_home(account, session, vec![delivery]),
            },
        }
    }

    /// Answers a request to bind.
    pub(super) fn bound(
        &mut self,
        account: Option<&BareJid>,
        session: SessionId,
        bound: Result<BoundResource, Box<StanzaError>>,
        permit: Option<&Permit>,
    ) {
        let Some(binding) = self.binding.remove(&session) else {
            if let (Ok(bound), Some(account)) = (bound, account)
                && !self.ports.contains_key(&session)
            {
                self.went_early(account, &bound.jid, session);
            }
            return;
        };
        let Binding {
            port,
            answer,
            early,
            state: known,
        } = binding;
        match (bound, account) {
            (Ok(bound), Some(account)) => {
                if !early.is_empty() {
                    self.outbox.touched.push(session);
                }
                let (jid, state) = (bound.jid.clone(), SessionState::Active);
                let far = match answer {
                    Answer::There(far) => {
                        self.tell_first_state(&far);
                        far.tell(ToSession::Bound(Ok(bound)), permit.cloned());
                        Some(far)
                    }
                    Answer::Here(answer) => {
                        self.metrics.session(account.domain(), state, 1);
                        if answer.send(Ok(bound)).is_err() {
                            self.went_early(account, &jid, session);
                        }
                        None
                    }
                };
                let port = Port {
                    far,
                    outgoing: early,
                    ..Port::here(port, jid, state)
                };
                self.ports.insert(session, port);
                if !known.is_empty() {
                    self.keep_state(session, known, Vec::new(), &[]);
                }
            }
            (Err(error), _) => match answer {
                Answer::Here(answer) => drop(answer.send(Err(BindRefused(*error)))),
                Answer::There(far) => far.tell(ToSession::Bound(Err(*error)), permit.cloned()),
            },
            (Ok(_), None) => {}
        }
    }

    /// A client went while it waited for its resource.
    fn went_early(&mut self, account: &BareJid, jid: &Jid, id: SessionId) {
        let jid = jid.clone();
        let unbound = Input::Unbound {
            session: SessionKey { jid, id },
            undelivered: Vec::new(),
        };
        self.todo.push_back(Todo::Input(account.clone(), unbound));
    }

    /// Asks all sessions of an account to end, those that wait for a resource too, and has its data read
    /// again before they are used again.
    pub(super) fn close_account(&mut self, account: &BareJid, reason: Close) {
        self.revoked.revoke(account, self.now);
        let Some(slot) = self.slots.of(account) else {
            return;
        };
        slot.home.scheduler.is_stale = true;
        let (bound, waiting) = slot.home.account.session_ids();
        for session in bound.into_iter().chain(waiting) {
            self.close(session, reason);
        }
    }

    /// Asks a session to end, which is bound or waits for a resource, once it has what it was given before. One whose
    /// mailbox is full does not hear of it: it is asked again until it has ended.
    pub(super) fn close(&mut self, session: SessionId, reason: Close) {
        self.hand_over_to(session);
        let bound = self.ports.get(&session);
        let bound = bound.map(|bound| (&bound.port, bound.far.is_some()));
        let waiting = || {
            let waiting = self.binding.get(&session)?;
            Some((&waiting.port, matches!(waiting.answer, Answer::There(_))))
        };
        let Some((port, is_far)) = bound.or_else(waiting) else {
            return;
        };
        port.close(reason);
        // One that lives elsewhere is asked again there.
        if !is_far {
            self.closing.entry(session).or_insert(reason);
        }
    }

    /// A session is in this state from now on. It is counted where it lives.
    pub(super) fn count_as(&mut self, session: SessionId, state: SessionState) {
        let port = self.ports.get_mut(&session);
        if let Some(port) = port.filter(|port| port.far.is_none()) {
            let host = port.jid.domain();
            self.metrics.session(host, port.state, -1);
            self.metrics.session(host, state, 1);
            port.state = state;
        }
    }

    /// A session goes to another node: it is handed nothing more, and what its home knows of it.
    fn suspend(&mut self, account: &BareJid, session: SessionId, permit: Option<&Permit>) {
        self.hand_over_to(session);
        let state = self
            .slots
            .of(account)
            .and_then(|slot| slot.home.account.state(session));
        let (Some(port), (state, _)) = (self.ports.get_mut(&session), state.unwrap_or_default())
        else {
            return;
        };
        let Some(far) = &port.far else {
            return port.suspended(state);
        };
        port.is_suspended = true;
        // If this node crashes before the answer has arrived, the request is resent.
        far.suspend(state, permit.cloned());
    }

    /// A session is no longer bound.
    fn forget(&mut self, account: &BareJid, session: SessionId, permit: Option<&Permit>) {
        let Some(port) = self.ports.remove(&session) else {
            return self.let_go(account, session, None, permit);
        };
        if port.is_here() {
            self.metrics.session(account.domain(), port.state, -1);
        }
        if !port.outgoing.is_empty() {
            self.give_back_to_home(account, session, port.outgoing);
        }
        let key = SessionKey {
            jid: port.jid,
            id: session,
        };
        self.let_go(account, session, Some((key, port.far)), permit);
    }
}
