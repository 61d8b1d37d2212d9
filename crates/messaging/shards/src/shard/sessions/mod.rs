//! The sessions that one worker thread delivers to: their handles, and the stanzas collected for each while an actor
//! message is handled.

mod moving;
mod port;

use std::collections::VecDeque;
use std::time::Duration;

use rookery_accounts::AccountInput;
use rookery_delivery::{
    AccountToSessionMessage, BatchRejectReason, BindRefused, BoundResource, FlowControlPermit,
    RejectedBatch, SessionCloseReason, SessionDelivery, SessionId, SessionKey,
};
use rookery_stanza::{BareJid, StanzaError};
use tokio::time::Instant;

use super::by_session::SessionIdMap;
use super::deferred_work::{DeferredShardWork, DeferredShardWorkQueue};
use crate::metrics::{FullQueueLabel, RouterMetrics, SessionStateLabel};

pub(super) use port::{BindReply, BindingSession, SessionDeliveryState};

/// Maximum deliveries queued for a session that is moving to another node.
const MAX_SUSPENDED_DELIVERIES: usize = 10_000;

/// How long a session that was told to close, or has disappeared, gets to unbind. It is well below the 30 seconds in
/// which a new client that waits for the same resource must finish its login.
const UNBIND_TIMEOUT: Duration = Duration::from_secs(10);

/// The sessions that one worker thread delivers to: those on this node, and those on other nodes
/// whose account is on this node.
pub(super) struct ShardSessions {
    metrics: RouterMetrics,
    pub(super) ports: SessionIdMap<SessionDeliveryState>,
    /// Sessions that wait for a resource.
    pub(super) binding: SessionIdMap<BindingSession>,
    /// Sessions that have a batch of deliveries waiting to be flushed.
    pub(super) unflushed: Vec<SessionId>,
    /// Sessions that were asked to end and have not ended yet.
    closing: SessionIdMap<SessionCloseReason>,
    /// The deadlines by which closed sessions must unbind, earliest first.
    expiring: VecDeque<(Instant, BareJid, SessionId)>,
}

/// The result of sending a session its batch of deliveries.
pub(super) enum SessionFlushResult {
    /// Nothing was sent: the session has no pending stanzas, or is moving to another node.
    Nothing,
    Taken,
    /// The session rejected the batch. The flow-control permit covers the stanzas that are not in
    /// the message log: their senders get no acknowledgement while it is held.
    Refused(BareJid, RejectedBatch, Option<FlowControlPermit>),
}

impl ShardSessions {
    pub(super) fn new(metrics: RouterMetrics) -> Self {
        Self {
            metrics,
            ports: SessionIdMap::default(),
            binding: SessionIdMap::default(),
            unflushed: Vec::new(),
            closing: SessionIdMap::default(),
            expiring: VecDeque::new(),
        }
    }

    /// Puts a delivery into the outgoing batch of a session.
    pub(super) fn deliver(
        &mut self,
        account: &BareJid,
        session: SessionId,
        delivery: SessionDelivery,
        permit: Option<&FlowControlPermit>,
        todo: &mut DeferredShardWorkQueue,
    ) {
        match self.ports.get_mut(&session) {
            Some(port) if port.is_suspended && port.outgoing.len() >= MAX_SUSPENDED_DELIVERIES => {
                todo.undelivered(account, session, vec![delivery], permit.cloned());
            }
            Some(port) => {
                let may_return = port.is_suspended || !port.is_local();
                if may_return && delivery.recovery.row().is_none() || delivery.stanza.is_request() {
                    // The stanza is not in the message log and may have to be resent. Keep its
                    // flow-control permit, which delays the acknowledgement to its sender.
                    port.permits.extend(permit.cloned());
                }
                if port.outgoing.is_empty() {
                    self.unflushed.push(session);
                    // Most batches have one stanza, and `push` would allocate for four.
                    port.outgoing.reserve_exact(1);
                }
                port.outgoing.push(delivery);
            }
            None => match self.binding.get_mut(&session) {
                Some(binding) => binding.early.push(delivery),
                None => todo.undelivered(account, session, vec![delivery], permit.cloned()),
            },
        }
    }

    /// Answers a session's request to bind a resource, and on success creates the entry for delivering to it.
    pub(super) fn bound(
        &mut self,
        account: Option<&BareJid>,
        session: SessionId,
        bound: Result<BoundResource, Box<StanzaError>>,
        permit: Option<&FlowControlPermit>,
        todo: &mut DeferredShardWorkQueue,
    ) {
        let Some(binding) = self.binding.remove(&session) else {
            if let (Ok(BoundResource { jid, .. }), Some(_)) = (bound, account)
                && !self.ports.contains_key(&session)
            {
                todo.unbound(SessionKey { jid, id: session });
            }
            return;
        };
        let BindingSession {
            port,
            answer,
            early,
            state: known,
        } = binding;
        match (bound, account) {
            (Ok(bound), Some(account)) => {
                if !early.is_empty() {
                    self.unflushed.push(session);
                }
                let (jid, state) = (bound.jid.clone(), SessionStateLabel::Active);
                let remote_port = match answer {
                    BindReply::Remote(remote_port) => {
                        remote_port
                            .send(AccountToSessionMessage::Bound(Ok(bound)), permit.cloned());
                        Some(remote_port)
                    }
                    BindReply::Local(answer) => {
                        self.metrics.session(account.domain(), state, 1);
                        if answer.send(Ok(bound)).is_err() {
                            let jid = jid.clone();
                            todo.unbound(SessionKey { jid, id: session });
                        }
                        None
                    }
                };
                let port = SessionDeliveryState {
                    remote_port,
                    outgoing: early,
                    ..SessionDeliveryState::local(port, jid, state)
                };
                self.ports.insert(session, port);
                if !known.is_empty() {
                    self.cache_state(session, known, Vec::new(), &[]);
                }
            }
            (Err(error), _) => match answer {
                BindReply::Local(answer) => drop(answer.send(Err(BindRefused(*error)))),
                BindReply::Remote(remote_port) => {
                    remote_port.send(AccountToSessionMessage::Bound(Err(*error)), permit.cloned());
                }
            },
            (Ok(_), None) => {}
        }
    }

    /// Sends a session its batch of deliveries.
    pub(super) fn flush(&mut self, session: SessionId) -> SessionFlushResult {
        let port = self.ports.get_mut(&session);
        let has_some =
            |port: &&mut SessionDeliveryState| !port.outgoing.is_empty() && !port.is_suspended;
        let Some(port) = port.filter(has_some) else {
            return SessionFlushResult::Nothing;
        };
        let batch = std::mem::take(&mut port.outgoing);
        let permits = std::mem::take(&mut port.permits);
        let handed = match &port.remote_port {
            Some(remote_port) => remote_port.send_batch(batch, permits.clone()),
            None => port.port.deliver(batch),
        };
        let Err(refused) = handed else {
            return SessionFlushResult::Taken;
        };
        if refused.why == BatchRejectReason::Busy {
            self.metrics
                .rejected
                .of(FullQueueLabel::Session)
                .increment();
        }
        SessionFlushResult::Refused(port.jid.bare(), refused, FlowControlPermit::merge(permits))
    }

    /// Asks a bound or binding session to close. A session with a full mailbox misses the request, so it is repeated
    /// until the session has ended.
    pub(super) fn close(&mut self, session: SessionId, reason: SessionCloseReason) {
        let bound = self.ports.get(&session);
        let bound = bound.map(|bound| (&bound.port, bound.remote_port.is_some()));
        let waiting = || {
            let waiting = self.binding.get(&session)?;
            Some((
                &waiting.port,
                matches!(waiting.answer, BindReply::Remote(_)),
            ))
        };
        let Some((port, is_remote)) = bound.or_else(waiting) else {
            return;
        };
        port.close(reason);
        // Only local sessions are asked repeatedly to close. For a remote session, its own node does that.
        if !is_remote {
            self.closing.entry(session).or_insert(reason);
        }
    }

    /// Updates the state of a session in the metrics. A session is counted only on its own node.
    pub(super) fn count_as(&mut self, session: SessionId, state: SessionStateLabel) {
        let port = self.ports.get_mut(&session);
        if let Some(port) = port.filter(|port| port.remote_port.is_none()) {
            let host = port.jid.domain();
            self.metrics.session(host, port.state, -1);
            self.metrics.session(host, state, 1);
            port.state = state;
        }
    }

    /// Removes and returns a session's entry, so that nothing more is delivered to it.
    pub(super) fn remove(&mut self, session: SessionId) -> Option<SessionDeliveryState> {
        let port = self.ports.remove(&session)?;
        if port.is_local() {
            self.metrics.session(port.jid.domain(), port.state, -1);
        }
        Some(port)
    }

    /// The sessions on this node, bound or not.
    pub(super) fn local(&self) -> Vec<SessionId> {
        let waiting = self.binding.iter();
        let waiting = waiting.filter(|(_, it)| matches!(it.answer, BindReply::Local(_)));
        let bound = self.ports.iter().filter(|(_, port)| port.is_local());
        let waiting = waiting.map(|(id, _)| *id);
        bound.map(|(id, _)| *id).chain(waiting).collect()
    }

    /// Removes and returns the close requests of the sessions that have not ended yet, so that the
    /// caller can repeat them.
    pub(super) fn take_closing(&mut self) -> SessionIdMap<SessionCloseReason> {
        let mut closing = std::mem::take(&mut self.closing);
        closing.retain(|id, _| self.ports.contains_key(id) || self.binding.contains_key(id));
        closing
    }

    /// Gives a session a deadline to unbind.
    pub(super) fn expire(&mut self, account: &BareJid, session: SessionId, now: Instant) {
        let until = now + UNBIND_TIMEOUT;
        self.expiring.push_back((until, account.clone(), session));
    }

    /// Reports the sessions that have missed their deadline to unbind, and frees spare memory.
    pub(super) fn sweep(&mut self, now: Instant, todo: &mut DeferredShardWorkQueue) {
        while self.expiring.front().is_some_and(|it| it.0 <= now)
            && let Some((_, account, session)) = self.expiring.pop_front()
        {
            todo.push_back(DeferredShardWork::Input(
                account,
                AccountInput::Expired(session),
                None,
            ));
        }
        super::shrink_if_sparse(&mut self.ports);
        super::shrink_if_sparse(&mut self.binding);
    }
}
