//! Performs the actions that an account's state machine requests, such as deliveries and bind results.

use rookery_accounts::{Effect, Input};
use rookery_delivery::{
    BoundResource, Close, Delivery, Permit, RejectReason, RejectedBatch, SessionId, SessionKey,
};
use rookery_stanza::payload::delay::Delay;
use rookery_stanza::{BareJid, StanzaError, ns};

use super::LocalHomes;
use super::sessions::{BindReply, FlushResult};
use super::todo::FollowUp;
use crate::metrics::Outcome;

impl LocalHomes {
    /// Performs one action that the state machine of `account` has requested.
    pub(super) fn perform(&mut self, account: &BareJid, effect: Effect, permit: Option<&Permit>) {
        match effect {
            Effect::Deliver(session, mut delivery) => {
                // Delayed stanzas do not count towards delivery latency.
                if !delivery.stanza.has(Delay::NAME, ns::DELAY) {
                    delivery.since = permit.map(Permit::since);
                }
                let todo = &mut self.dispatcher.todo;
                self.sessions
                    .deliver(account, session, delivery, permit, todo);
            }
            Effect::Online(online) => {
                let change = if online { 1 } else { -1 };
                self.metrics.online(account.domain(), change);
            }
            Effect::Bound(session, bound) => self.bound(Some(account), session, bound, permit),
            Effect::Close(session, reason) => self.close(session, reason),
            Effect::Return(session, stanza, error) => {
                if let Some(reply) = self.dispatcher.error_reply(&stanza, &error) {
                    self.metrics.settle(reply.kind, Outcome::Local);
                    let todo = &mut self.dispatcher.todo;
                    self.sessions
                        .deliver(account, session, reply.into(), permit, todo);
                }
            }
            // Deferred until the account's pending deliveries are sent.
            Effect::End(reason) => self.ending.push((account.clone(), reason)),
            Effect::Revoke => self.revoked.revoke(account, self.now),
            Effect::Expire(session) => self.sessions.expire(account, session, self.clock.now()),
            Effect::State(session, state) => {
                self.sessions.count_as(session, state);
                let slot = self.slots.of(account);
                if slot.is_none_or(|slot| !slot.home.account.is_suspended(session)) {
                    self.sessions.resume_port(session);
                }
            }
            Effect::Suspended(session) => self.suspend(account, session, permit),
            Effect::Forget(session) => self.forget(account, session, permit),
            Effect::Confirm(rows) => self.confirm(account, rows),
            Effect::Results(request, results) => self.results(account, *request, results, permit),
            Effect::FanOut { stanza, mut to } => {
                let remote = self.remote.as_ref();
                let rooms = remote.and_then(|it| it.take_rooms(&stanza, &mut to));
                if let Some((rooms, session, permit)) = rooms {
                    for room in rooms {
                        // Include the session id, so that a room ignores this departure if the client has rejoined.
                        let departure = Effect::Introduce(stanza.clone().with_to(room), session);
                        self.dispatcher.send(departure, Some(&permit));
                    }
                }
                self.dispatcher.send(Effect::FanOut { stanza, to }, permit);
            }
            other => self.dispatcher.send(other, permit),
        }
    }

    /// Answers a session's request to bind a resource.
    pub(super) fn bound(
        &mut self,
        account: Option<&BareJid>,
        session: SessionId,
        bound: Result<BoundResource, Box<StanzaError>>,
        permit: Option<&Permit>,
    ) {
        let answer = self.sessions.binding.get(&session).map(|it| &it.answer);
        if let (Some(BindReply::There(remote_port)), Some(account), true) =
            (answer, account, bound.is_ok())
            && let Some(slot) = self.slots.of(account)
            && let Some((state, _)) = slot.home.account.state(session)
        {
            remote_port.tell_state(state, None);
        }
        let todo = &mut self.dispatcher.todo;
        self.sessions.bound(account, session, bound, permit, todo);
    }

    /// Flushes a session's batch, then asks it to close.
    pub(super) fn close(&mut self, session: SessionId, reason: Close) {
        self.hand_over_to(session);
        self.sessions.close(session, reason);
    }

    /// Suspends a session for a move: sends its batch and its state, and then nothing more.
    fn suspend(&mut self, account: &BareJid, session: SessionId, permit: Option<&Permit>) {
        self.hand_over_to(session);
        let slot = self.slots.of(account);
        let state = slot.and_then(|slot| slot.home.account.state(session));
        self.sessions
            .suspend(session, state.unwrap_or_default().0, permit);
    }

    /// Removes a session that has unbound.
    fn forget(&mut self, account: &BareJid, id: SessionId, permit: Option<&Permit>) {
        let known = self.sessions.remove(id).map(|port| {
            if !port.outgoing.is_empty() {
                self.dispatcher.todo.undelivered(account, id, port.outgoing);
            }
            (SessionKey { jid: port.jid, id }, port.remote_port)
        });
        if let Some(remote) = &mut self.remote {
            remote.queue_release(account, id, known, permit);
        }
    }

    /// Sends every session its batch of deliveries. A session that rejects its batch gets nothing more.
    pub(super) fn hand_over(&mut self) {
        let mut touched = std::mem::take(&mut self.sessions.touched);
        for session in touched.drain(..) {
            self.hand_over_to(session);
        }
        self.sessions.touched = touched;
    }

    /// Sends a session its batch of deliveries, if there is one.
    pub(super) fn hand_over_to(&mut self, session: SessionId) {
        if let Some((account, batch)) = self.try_hand_over(session) {
            self.dispatcher
                .todo
                .push_back(FollowUp::Resend(account, batch));
        }
    }

    /// Sends a session its batch. Returns the batch if the session has moved to another node.
    pub(super) fn try_hand_over(&mut self, session: SessionId) -> Option<(BareJid, Vec<Delivery>)> {
        let (account, RejectedBatch { why, batch }, permit) = match self.sessions.hand_over(session)
        {
            FlushResult::Nothing => return None,
            FlushResult::Taken => {
                self.remote
                    .as_mut()?
                    .watch_backpressure(session, &self.sessions);
                return None;
            }
            FlushResult::Refused(account, refused, permit) => (account, refused, permit),
        };
        let remote = self.remote.as_ref().filter(|_| why == RejectReason::Gone);
        if remote.is_some_and(|it| it.lives_elsewhere(&account, session)) {
            return Some((account, batch));
        }
        let input = Input::Refused {
            session,
            why,
            batch,
        };
        self.dispatcher
            .todo
            .push_back(FollowUp::Input(account, input, permit));
        None
    }

    /// Closes all sessions of an account, including those still binding, and marks its data for reloading.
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
}
