//! Sessions that move between nodes, or whose account's *home* (the actor that handles its stanzas) does.

use std::sync::Arc;

use bytes::Bytes;
use rookery_delivery::{
    FlowControlPermit, MovedOrRestoredSession, SessionCloseReason, SessionDelivery, SessionId,
    SessionKey, SessionRegistration,
};
use rookery_stanza::{BareJid, StoredMessageId};

use super::ShardSessions;
use super::port::{CachedSessionRegistration, SessionDeliveryState};
use crate::metrics::{SessionStateLabel, StaleRouteAction};
use crate::shard::deferred_work::DeferredShardWorkQueue;
use crate::shard::remote::RemoteSession;
use crate::shard::slot::LoadedAccount;

/// How many recently confirmed messages are remembered for a session, so that a node that takes
/// over the account does not deliver them again.
const MAX_CONFIRMED_ROWS: usize = 200;

impl ShardSessions {
    /// Records that a local session has asked to pause deliveries for a move to another node, or has cancelled that.
    pub(in crate::shard) fn wants_suspension(&mut self, session: SessionId, is_wanted: bool) {
        if let Some(SessionDeliveryState { suspension, .. }) = self.ports.get_mut(&session) {
            suspension.unanswered += usize::from(is_wanted);
            suspension.is_requested = is_wanted;
        }
    }

    /// Resumes deliveries to a local session whose account is on another node, and records its `state` in the metrics.
    /// Called when the session reports that it is connected or detached, which cancels any move to another node.
    pub(in crate::shard) fn cancel_move(&mut self, session: SessionId, state: SessionStateLabel) {
        self.count_as(session, state);
        self.resume_port(session);
    }

    /// Resumes deliveries to a session.
    pub(in crate::shard) fn resume_port(&mut self, session: SessionId) {
        if let Some(port) = self.ports.get_mut(&session) {
            port.is_suspended = false;
            self.unflushed.push(session);
        }
    }

    /// Pauses deliveries to a session that is moving to another node, and sends the session the
    /// serialised `state` that its account keeps for it.
    pub(in crate::shard) fn suspend(
        &mut self,
        session: SessionId,
        state: Bytes,
        permit: Option<&FlowControlPermit>,
    ) {
        let Some(port) = self.ports.get_mut(&session) else {
            return;
        };
        let Some(remote_port) = &port.remote_port else {
            return port.suspended(state);
        };
        port.is_suspended = true;
        // Attach the flow-control permit of the session's pause request to the answer, so that the
        // request is acknowledged only once the answer has arrived. If this node crashes before
        // that, the session's node resends the request.
        remote_port.suspend(state, permit.cloned());
    }

    /// Caches the state that the account keeps for a local session, so that the session can
    /// register with the next node that owns the account.
    pub(in crate::shard) fn cache_state(
        &mut self,
        session: SessionId,
        state: Bytes,
        unconfirmed: Vec<StoredMessageId>,
        confirmed: &[StoredMessageId],
    ) {
        if let Some(port) = self.ports.get_mut(&session) {
            let mut known = CachedSessionRegistration {
                state,
                confirmed: confirmed.iter().copied().collect(),
                ..CachedSessionRegistration::default()
            };
            for row in unconfirmed {
                known.unconfirmed.add(row);
            }
            port.cached_state = Some(Box::new(known));
        }
    }

    /// Sends the changed state of an account's sessions to the nodes that those sessions are on.
    pub(in crate::shard) fn send_states(&self, slot: &mut LoadedAccount) {
        let shared = slot.shared();
        shared.is_changed = false;
        let permit = FlowControlPermit::merge(std::mem::take(&mut shared.changed));
        for id in slot.home.account.session_ids().0 {
            if let Some(remote_port) = self
                .ports
                .get(&id)
                .and_then(|port| port.remote_port.as_ref())
                && let Some((state, _)) = slot.home.account.serialize_session(id)
            {
                remote_port.send_state(state, permit.clone());
            }
        }
    }

    /// Builds the state with which a local session registers at the node that takes over its
    /// account.
    pub(in crate::shard) fn registration(&self, id: SessionId) -> Option<SessionRegistration> {
        let port = self.ports.get(&id)?;
        let (known, jid) = (port.cached_state.as_deref()?, port.jid.clone());
        Some(SessionRegistration {
            key: SessionKey { jid, id },
            state: known.state.clone(),
            unconfirmed: known.unconfirmed.iter().collect(),
            is_suspended: port.suspension.is_requested,
            confirmed: known.confirmed.iter().copied().collect(),
        })
    }

    /// Records that the client of a local session has confirmed these stored messages.
    pub(in crate::shard) fn record_confirmed(
        &mut self,
        session: SessionId,
        rows: &[StoredMessageId],
    ) {
        let port = self.ports.get_mut(&session);
        if let Some(known) = port.and_then(|port| port.cached_state.as_mut()) {
            for row in rows {
                known.unconfirmed.remove(*row);
                known.confirmed.push_back(*row);
            }
            let surplus = known.confirmed.len().saturating_sub(MAX_CONFIRMED_ROWS);
            known.confirmed.drain(..surplus);
        }
    }

    /// Queues stanzas for a local session. They come from the session's account on another node.
    ///
    /// If the session has ended, they are sent back with `permit`, which delays this node's acknowledgement until they
    /// have arrived. So the other node can still answer the IQ requests among them if this node crashes.
    pub(in crate::shard) fn deliver_all(
        &mut self,
        account: &BareJid,
        session: SessionId,
        batch: Vec<SessionDelivery>,
        permit: Option<FlowControlPermit>,
        todo: &mut DeferredShardWorkQueue,
    ) {
        if let Some(port) = self.ports.get_mut(&session) {
            let known = port.cached_state.get_or_insert_default();
            for row in batch.iter().filter_map(|delivery| delivery.recovery.row()) {
                known.unconfirmed.add(row);
            }
            if port.outgoing.is_empty() {
                self.unflushed.push(session);
            }
            if batch.iter().any(|delivery| delivery.stanza.is_request()) {
                port.permits.extend(permit);
            }
            port.outgoing.extend(batch);
        } else if let Some(binding) = self.binding.get_mut(&session) {
            binding.early.extend(batch);
        } else {
            let stale = self.metrics.stale.of(StaleRouteAction::Returned);
            stale.add(batch.len() as u64);
            todo.undelivered(account, session, batch, permit);
        }
    }

    /// Adds the entry of a session that has moved to this node and has no connection yet. Returns
    /// the registration to send to the node that owns its account.
    pub(in crate::shard) fn move_in(
        &mut self,
        key: &SessionKey,
        arrived: MovedOrRestoredSession,
    ) -> SessionRegistration {
        let MovedOrRestoredSession {
            port,
            state,
            unconfirmed,
        } = arrived;
        let outgoing = self.remove(key.id).map(|former| former.outgoing);
        let detached = SessionStateLabel::Detached;
        self.metrics.session(key.jid.domain(), detached, 1);
        let mut port = SessionDeliveryState::local(port, key.jid.clone(), detached);
        port.outgoing = outgoing.unwrap_or_default();
        self.ports.insert(key.id, port);
        self.unflushed.push(key.id);
        self.cache_state(key.id, state.clone(), unconfirmed.clone(), &[]);
        SessionRegistration {
            key: key.clone(),
            state,
            unconfirmed,
            confirmed: Vec::new(),
            is_suspended: false,
        }
    }

    /// Sets up delivery to a session that has registered with its account on this node.
    /// `remote_port` is set if the session is on another node. Pending deliveries to the session
    /// are kept.
    pub(in crate::shard) fn connect(
        &mut self,
        key: &SessionKey,
        remote_port: Option<Arc<RemoteSession>>,
    ) {
        let Some(remote_port) = remote_port else {
            if let Some(port) = self.ports.get_mut(&key.id) {
                port.cached_state = None;
            }
            return self.resume_port(key.id);
        };
        // The session has moved to another node, so this node's shutdown no longer needs to close it.
        if self.closing.get(&key.id) == Some(&SessionCloseReason::SystemShutdown) {
            self.closing.remove(&key.id);
        }
        let mut port = SessionDeliveryState::remote(remote_port, key.jid.clone());
        port.outgoing = self
            .remove(key.id)
            .map(|it| it.outgoing)
            .unwrap_or_default();
        self.ports.insert(key.id, port);
        self.unflushed.push(key.id);
    }
}
