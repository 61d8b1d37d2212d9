//! Performs the actions that an account's state machine requests, such as deliveries and bind results.

use rookery_accounts::{AccountEffect, AccountInput};
use rookery_delivery::{
    BatchRejectReason, BoundResource, FlowControlPermit, MessageFate, RejectedBatch, Sender,
    SessionCloseReason, SessionDelivery, SessionId, SessionKey, Usage,
};
use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::{BareJid, Jid, Stanza, StanzaError, ns};

use super::WorkerLocalAccounts;
use super::deferred_work::DeferredShardWork;
use super::sessions::{BindReply, SessionFlushResult};
use crate::metrics::RoutingOutcome;

impl WorkerLocalAccounts {
    /// Performs one action that the state machine of `account` has requested.
    pub(super) fn perform(
        &mut self,
        account: &BareJid,
        effect: AccountEffect,
        permit: Option<&FlowControlPermit>,
    ) {
        match effect {
            AccountEffect::Deliver(session, mut delivery) => {
                // Exclude stanzas with a delay stamp (XEP-0203), such as offline messages, from the latency metric.
                if !delivery.stanza.has(DelayedDelivery::NAME, ns::DELAY) {
                    delivery.since = permit.map(FlowControlPermit::since);
                }
                let todo = &mut self.dispatcher.follow_ups;
                self.sessions
                    .deliver(account, session, delivery, permit, todo);
            }
            AccountEffect::Online(true) => self.metrics.online(account.domain(), 1),
            AccountEffect::Online(false) => self.metrics.online(account.domain(), -1),
            AccountEffect::Bound(session, bound) => {
                self.bound(Some(account), session, bound, permit);
            }
            AccountEffect::Close(session, reason) => self.close(session, reason),
            AccountEffect::Return(session, stanza, error) => {
                if let Some(reply) = self.dispatcher.error_reply(&stanza, &error) {
                    self.metrics.settle(reply.kind, RoutingOutcome::Local);
                    let todo = &mut self.dispatcher.follow_ups;
                    self.sessions
                        .deliver(account, session, reply.into(), permit, todo);
                }
            }
            // Close the account's sessions later, once their pending stanzas have been sent.
            AccountEffect::End(reason) => self.ending.push((account.clone(), reason)),
            AccountEffect::StartRoomsTimer => self.start_rooms_timer(account),
            AccountEffect::Reload => self.mark_stale(account),
            AccountEffect::NotificationsAbandoned(it) => self.metrics.count_abandoned(account, it),
            AccountEffect::Trace(traced) => self.trace(account, *traced),
            AccountEffect::Expire(session) => {
                self.sessions.expire(account, session, self.clock.now());
            }
            AccountEffect::State(session, state) => {
                self.sessions.count_as(session, state);
                let slot = self.slots.of(account);
                if slot.is_none_or(|slot| !slot.home.account.is_suspended(session)) {
                    self.sessions.resume_port(session);
                }
            }
            AccountEffect::Suspended(session) => self.suspend(account, session, permit),
            AccountEffect::Forget(session) => self.forget(account, session, permit),
            AccountEffect::Confirm(rows) => self.confirm(account, rows),
            AccountEffect::Results(request, results) => {
                self.results(account, *request, results, permit);
            }
            AccountEffect::SendSessionPresence(ref presence, ingress) => {
                let session = SessionId(ingress.session);
                let remote = self.remote.as_ref();
                let departure = remote.and_then(|it| it.departure_permit(presence, session));
                self.dispatcher.send(effect, departure.as_ref().or(permit));
            }
            AccountEffect::FanOut { .. } | AccountEffect::Probe { .. } => {
                self.broadcast(account, effect, permit);
            }
            other => self.dispatcher.send(other, permit),
        }
    }

    fn trace(&self, account: &BareJid, (message, fate, reason): (Stanza, MessageFate, String)) {
        let (host, now) = (Some(account.domain()), self.clock.unix_millis());
        self.env
            .traces
            .record_fate_at(host, &message, fate, &reason, now);
    }

    fn broadcast(
        &mut self,
        account: &BareJid,
        effect: AccountEffect,
        permit: Option<&FlowControlPermit>,
    ) {
        self.record_early_presence(&effect);
        let AccountEffect::FanOut { stanza, to } = effect else {
            return self.dispatcher.send(effect, permit);
        };
        let (sender, usage) = (
            Sender::Client(account.clone(), None),
            Usage::deliveries(to.len()),
        );
        self.metrics.shared.traffic.record(sender, usage);
        self.fan_out(stanza, to, permit);
    }

    /// Sends a stanza to several recipients. An ended session's resource waits only for its local contacts, because
    /// another server may be unreachable.
    fn fan_out(&mut self, stanza: Stanza, mut to: Vec<Jid>, permit: Option<&FlowControlPermit>) {
        let remote = self.remote.as_ref();
        if let Some(departure) = remote.and_then(|it| it.broadcast_permit(&stanza)) {
            let is_local = |to: &mut Jid| !self.env.hosts.is_external(to.domain());
            let local = AccountEffect::FanOut {
                stanza: stanza.clone(),
                to: to.extract_if(.., is_local).collect(),
            };
            self.dispatcher.send(local, Some(&departure));
        }
        self.dispatcher
            .send(AccountEffect::FanOut { stanza, to }, permit);
    }

    /// Answers a session's request to bind a resource.
    pub(super) fn bound(
        &mut self,
        account: Option<&BareJid>,
        session: SessionId,
        bound: Result<BoundResource, Box<StanzaError>>,
        permit: Option<&FlowControlPermit>,
    ) {
        let answer = self.sessions.binding.get(&session).map(|it| &it.answer);
        if let (Some(BindReply::Remote(remote_port)), Some(account), true) =
            (answer, account, bound.is_ok())
            && let Some(slot) = self.slots.of(account)
            && let Some((state, _)) = slot.home.account.serialize_session(session)
        {
            remote_port.send_state(state, None);
        }
        let todo = &mut self.dispatcher.follow_ups;
        self.sessions.bound(account, session, bound, permit, todo);
    }

    /// Sends a session its pending stanzas, then asks it to close.
    pub(super) fn close(&mut self, session: SessionId, reason: SessionCloseReason) {
        self.flush_session(session);
        self.sessions.close(session, reason);
    }

    /// Prepares a session's move to another node: sends it its pending stanzas and its state, then pauses deliveries.
    fn suspend(
        &mut self,
        account: &BareJid,
        session: SessionId,
        permit: Option<&FlowControlPermit>,
    ) {
        self.flush_session(session);
        let slot = self.slots.of(account);
        let state = slot.and_then(|slot| slot.home.account.serialize_session(session));
        self.sessions
            .suspend(session, state.unwrap_or_default().0, permit);
    }

    /// Removes a session that has unbound.
    fn forget(&mut self, account: &BareJid, id: SessionId, permit: Option<&FlowControlPermit>) {
        self.hurry_confirmations(account);
        let known = self.sessions.remove(id).map(|port| {
            if !port.outgoing.is_empty() {
                self.dispatcher.follow_ups.undelivered(
                    account,
                    id,
                    port.outgoing,
                    FlowControlPermit::merge(port.permits),
                );
            }
            (SessionKey { jid: port.jid, id }, port.remote_port)
        });
        if let Some(remote) = &mut self.remote {
            remote.queue_release(account, id, known, permit);
        }
    }

    /// Sends every session its pending stanzas. A session that cannot accept them gets no further ones.
    pub(super) fn flush_sessions(&mut self) {
        let mut touched = std::mem::take(&mut self.sessions.unflushed);
        for session in touched.drain(..) {
            self.flush_session(session);
        }
        self.sessions.unflushed = touched;
    }

    /// Sends a session its batch of deliveries, if there is one.
    pub(super) fn flush_session(&mut self, session: SessionId) {
        if let Some((account, batch)) = self.try_flush_session(session) {
            self.dispatcher
                .follow_ups
                .push_back(DeferredShardWork::Resend(account, session, batch));
        }
    }

    /// Sends a session its pending stanzas. If the session has moved to another node, returns them
    /// with the account's JID instead.
    pub(super) fn try_flush_session(
        &mut self,
        session: SessionId,
    ) -> Option<(BareJid, Vec<SessionDelivery>)> {
        let (account, RejectedBatch { why, batch }, permit) = match self.sessions.flush(session) {
            SessionFlushResult::Nothing => return None,
            SessionFlushResult::Taken => {
                self.remote
                    .as_mut()?
                    .watch_backpressure(session, &self.sessions);
                return None;
            }
            SessionFlushResult::Refused(account, refused, permit) => (account, refused, permit),
        };
        let remote = self
            .remote
            .as_ref()
            .filter(|_| why == BatchRejectReason::Gone);
        if remote.is_some_and(|it| it.lives_elsewhere(&account, session)) {
            return Some((account, batch));
        }
        let input = AccountInput::Refused {
            session,
            why,
            batch,
        };
        self.dispatcher
            .follow_ups
            .push_back(DeferredShardWork::Input(account, input, permit));
        None
    }

    pub(super) fn mark_stale(&mut self, account: &BareJid) {
        if let Some(slot) = self.slots.of(account) {
            slot.home.scheduler.is_stale = true;
        }
    }

    /// Closes all sessions of an account, including those still binding, and marks its data for reloading.
    pub(super) fn close_account(&mut self, account: &BareJid, reason: SessionCloseReason) {
        let Some(slot) = self.slots.of(account) else {
            return;
        };
        slot.home.scheduler.is_stale = true;
        let (bound, waiting) = slot.home.account.session_ids();
        for session in bound.into_iter().chain(waiting) {
            self.close(session, reason);
        }
    }
}
