//! Local sessions whose account's *home* (its actor) is on another node, and sessions that move to or from this node.

use rookery_accounts::{AccountActorState, AccountInput, InputSourceAndPermit, QueuedInput};
use rookery_delivery::{
    AccountToSessionMessage, FlowControlPermit, MovedOrRestoredSession, NodeId, PeerMessage,
    SessionDelivery, SessionId, SessionKey, SessionRegistration, SessionToAccountMessage,
    StanzaSourceNode, UndeliveredStanzaRecovery,
};
use rookery_stanza::{BareJid, StanzaDedupId, StanzaType};

use super::super::sessions::{SessionDeliveryState, ShardSessions};
use super::AccountToNodeRouter;
use super::homes::AccountOnOtherNode;
use super::{AccountInputDestination, ShardClusterState};
use crate::metrics::StaleRouteAction;

/// The size of a client's queue, in bytes, at which the node that owns its account is told to slow
/// down.
const BACKPRESSURE_BYTES: usize = 64 * 1024;

// === impl ShardClusterState ===

impl ShardClusterState {
    /// Starts to monitor a local session whose client reads slowly, so that the node that owns its
    /// account can be told to slow down.
    pub(in crate::shard) fn watch_backpressure(
        &mut self,
        session: SessionId,
        sessions: &ShardSessions,
    ) {
        let port = sessions
            .ports
            .get(&session)
            .filter(|port| port.cached_state.is_some());
        if port.is_some_and(|port| port.port.queued() >= BACKPRESSURE_BYTES)
            && self.congested.iter().all(|(known, _)| *known != session)
        {
            self.congested.push((session, false));
        }
    }

    /// Records a local session whose account is, or recently was, on `node`.
    fn record_local_session(
        &mut self,
        session: &SessionKey,
        node: NodeId,
        sessions: &mut ShardSessions,
    ) {
        let Some(port) = sessions.ports.get_mut(&session.id) else {
            return;
        };
        port.cached_state.get_or_insert_default();
        let home = self.homes.entry(session.jid.bare());
        let home = home.or_insert_with(|| AccountOnOtherNode::new(node));
        if !home.sessions.contains(&session.id) {
            home.sessions.push(session.id);
        }
    }

    /// Keeps the state of an ended session until the node that owns its account has confirmed the
    /// unbind.
    fn keep_ended(&mut self, account: &BareJid, ended: Option<SessionRegistration>) {
        if let (Some(mut ended), Some(home)) = (ended, self.homes.get_mut(account)) {
            ended.is_suspended = false;
            home.ended.push(ended);
        }
    }
}

// === impl AccountToNodeRouter: local sessions whose accounts are on other nodes ===

impl AccountToNodeRouter<'_> {
    /// Handles a message to a local session from its account's actor on another node.
    pub(super) fn handle_to_session(
        &mut self,
        home: NodeId,
        key: &SessionKey,
        to_session: AccountToSessionMessage,
        permit: Option<FlowControlPermit>,
    ) {
        let account = key.jid.bare();
        match to_session {
            AccountToSessionMessage::Bound(bound) => {
                let is_bound = bound.is_ok();
                self.local
                    .bound(Some(&account), key.id, bound.map_err(Box::new), None);
                if let Some(remote) = self.local.remote.as_mut().filter(|_| is_bound) {
                    remote.record_local_session(key, home, &mut self.local.sessions);
                    remote.known_location(&account);
                }
            }
            AccountToSessionMessage::Deliver(batch) => {
                let todo = &mut self.local.dispatcher.follow_ups;
                self.local
                    .sessions
                    .deliver_all(&account, key.id, batch, permit, todo);
            }
            AccountToSessionMessage::Close(reason) => self.local.close(key.id, reason),
            AccountToSessionMessage::State(state) => {
                if let Some(port) = self.local.sessions.ports.get_mut(&key.id) {
                    port.cached_state.get_or_insert_default().state = state;
                } else if let Some(binding) = self.local.sessions.binding.get_mut(&key.id) {
                    binding.state = state;
                } else if let Some(remote) = &mut self.local.remote
                    && let Some(home) = remote.homes.get_mut(&account)
                    && let Some(ended) = home.ended.iter_mut().find(|it| it.key.id == key.id)
                {
                    ended.state = state;
                }
            }
            AccountToSessionMessage::Suspended => {
                self.local.flush_session(key.id);
                if let Some(port) = self.local.sessions.ports.get_mut(&key.id) {
                    let known = port.cached_state.as_deref();
                    let state = known.map(|known| known.state.clone());
                    port.suspended(state.unwrap_or_default());
                }
            }
            AccountToSessionMessage::Released => {
                let rest = self.remove_local_session(&account, key.id);
                if !rest.is_empty() {
                    self.local
                        .dispatcher
                        .follow_ups
                        .undelivered(&account, key.id, rest, None);
                }
                if let Some(remote) = &mut self.local.remote {
                    if let Some(home) = remote.homes.get_mut(&account) {
                        home.ended.retain(|it| it.key.id != key.id);
                    }
                    remote.nodes.released(key);
                }
            }
        }
    }

    /// Removes a local session, and returns its unsent deliveries. Keeps the session's state until
    /// the node that owns its account has confirmed the unbind.
    pub(super) fn end_session(
        &mut self,
        account: &BareJid,
        session: SessionId,
    ) -> Vec<SessionDelivery> {
        if let Some(remote) = &mut self.local.remote {
            remote.keep_ended(account, self.local.sessions.registration(session));
        }
        self.remove_local_session(account, session)
    }

    /// Removes a local session whose account is on another node, and returns its unsent deliveries.
    pub(super) fn remove_local_session(
        &mut self,
        account: &BareJid,
        session: SessionId,
    ) -> Vec<SessionDelivery> {
        if !self
            .local
            .sessions
            .ports
            .get(&session)
            .is_some_and(SessionDeliveryState::is_local)
        {
            return Vec::new();
        }
        let Some(port) = self.local.sessions.remove(session) else {
            return Vec::new();
        };
        let remote = self.local.remote.as_mut();
        if let Some(home) = remote.and_then(|remote| remote.homes.get_mut(account)) {
            home.sessions.retain(|it| *it != session);
        }
        port.outgoing
    }

    /// Reroutes the unsent deliveries of a session that has moved to another node.
    pub(in crate::shard) fn reroute_deliveries(
        &mut self,
        account: &BareJid,
        session: SessionId,
        batch: Vec<SessionDelivery>,
    ) {
        for (input, cause) in self.deliveries_to_inputs(session, batch, None) {
            self.route_input(account, input, cause);
        }
    }

    /// Turns the stanzas that were not sent to `session` back into inputs of its account, to be routed again.
    ///
    /// A message then goes only to that session, because the others already have it. Skips stored messages, which are
    /// reread from the message log, and carbons, whose originals are in the archive.
    pub(super) fn deliveries_to_inputs(
        &mut self,
        session: SessionId,
        batch: Vec<SessionDelivery>,
        permit: Option<&FlowControlPermit>,
    ) -> Vec<QueuedInput> {
        let (metrics, numbers) = (&self.local.metrics, &mut self.local.numbers);
        let is_sent = |delivery: &SessionDelivery| match delivery.recovery {
            UndeliveredStanzaRecovery::Session
            | UndeliveredStanzaRecovery::Unstored(_)
            | UndeliveredStanzaRecovery::Occupant(_) => true,
            UndeliveredStanzaRecovery::Copy(_) | UndeliveredStanzaRecovery::RepeatedCopy(_) => {
                metrics.stale.of(StaleRouteAction::Archived).increment();
                false
            }
            UndeliveredStanzaRecovery::Log(_) => false,
        };
        let again = |SessionDelivery { stanza, .. }| {
            let id = matches!(stanza.kind, StanzaType::Message(_)).then(|| {
                metrics.count_accepted();
                StanzaDedupId::of_redelivery(session.0, numbers.next())
            });
            let cause = InputSourceAndPermit::from(permit.cloned());
            (AccountInput::Received(stanza, id), cause)
        };
        batch.into_iter().filter(is_sent).map(again).collect()
    }

    /// Restores a session that has moved to this node.
    pub(in crate::shard) fn arrived(&mut self, key: SessionKey, written: &[u8]) {
        let local_sessions = self.local.shards.local_sessions.get();
        let arrived =
            local_sessions.and_then(|local_sessions| local_sessions.restore(&key, written));
        match arrived {
            Some(arrived) => self.register_arrived(key, arrived),
            None => self.local.dispatcher.follow_ups.unbound(key),
        }
    }

    fn register_arrived(&mut self, key: SessionKey, arrived: MovedOrRestoredSession) {
        let account = key.jid.bare();
        let registration = self.local.sessions.move_in(&key, arrived);
        let there = self
            .local
            .remote
            .as_ref()
            .and_then(|it| it.nodes.home(&account));
        let own = self.local.remote.as_ref().map(|it| it.nodes.own_id());
        match (there, own) {
            (Some(node), _) if self.local.slots.find(&account).is_none() => {
                if let Some(remote) = &mut self.local.remote {
                    remote.record_local_session(&key, node, &mut self.local.sessions);
                }
                if self.location(&account, StanzaSourceNode::Here)
                    == AccountInputDestination::OnNode(node)
                {
                    let message = PeerMessage::Register(account.clone(), vec![registration]);
                    let permit = self.local.remote.as_ref().map(|it| it.empty_permit());
                    let permit = permit.map(|it| it.counted_on(&self.local.shards.registering));
                    self.post(node, [&account], message, permit);
                }
            }
            (_, Some(own)) => self.register(own, &account, vec![registration]),
            (_, None) => {
                let registered = AccountInput::Registered(vec![registration]);
                self.local
                    .submit_input(&account, registered, InputSourceAndPermit::default());
            }
        }
    }

    /// Restores a session that was saved when this node stopped.
    pub(in crate::shard) fn restore_saved(
        &mut self,
        key: SessionKey,
        written: &[u8],
        known: Option<SessionRegistration>,
    ) {
        let Some(known) = known else {
            return self.arrived(key, written);
        };
        let local_sessions = self.local.shards.local_sessions.get();
        let arrived =
            local_sessions.and_then(|local_sessions| local_sessions.restore(&key, written));
        let Some(arrived) = arrived else {
            return self.local.dispatcher.follow_ups.unbound(key);
        };
        let SessionRegistration {
            state, unconfirmed, ..
        } = known;
        let arrived = MovedOrRestoredSession {
            state,
            unconfirmed,
            ..arrived
        };
        self.register_arrived(key, arrived);
    }

    /// Handles a local session having moved to another node.
    pub(in crate::shard) fn session_left(&mut self, session: &SessionKey) {
        let account = session.jid.bare();
        // Check whether the account is on this node and knows the session. If so, the account holds
        // the session's stanzas back until the session has registered from its new node.
        let slot = self.local.slots.of(&account);
        let is_known = slot.is_some_and(|slot| {
            let AccountActorState {
                account,
                queue: waiting,
                ..
            } = &slot.home;
            let known = account.session_at(&session.jid);
            known.or_else(|| waiting.registration(&session.jid)) == Some(session.id)
        });
        if !is_known {
            let rest = self.remove_local_session(&account, session.id);
            self.reroute_deliveries(&account, session.id, rest);
        }
    }
}

// === impl AccountToNodeRouter: clients that read slowly ===

impl AccountToNodeRouter<'_> {
    /// Reports the size of a session's queue to the node that owns its account: once when the queue
    /// grows long, and once when it has drained.
    pub(super) fn report_backpressure(&mut self) {
        let congested = match &mut self.local.remote {
            Some(remote) if !remote.congested.is_empty() => std::mem::take(&mut remote.congested),
            _ => return,
        };
        for (session, is_told) in congested {
            let Some(port) = self.local.sessions.ports.get(&session) else {
                continue;
            };
            // Report an empty queue for a disconnected session. Its queue cannot drain, so the
            // account's node would otherwise wait for it forever.
            let queued = if port.port.is_detached() {
                0
            } else {
                port.port.queued()
            };
            let is_little = queued < BACKPRESSURE_BYTES / 2;
            if is_little != is_told {
                if let (false, Some(remote)) = (is_little, &mut self.local.remote) {
                    remote.congested.push((session, is_told));
                }
                continue;
            }
            let (jid, account) = (port.jid.clone(), port.jid.bare());
            if let AccountInputDestination::OnNode(node) =
                self.location(&account, StanzaSourceNode::Here)
            {
                let key = SessionKey { jid, id: session };
                let message =
                    PeerMessage::FromSession(key, SessionToAccountMessage::Queued(queued));
                self.post(node, [&account], message, None);
                if let (false, Some(remote)) = (is_little, &mut self.local.remote) {
                    remote.congested.push((session, true));
                }
            }
        }
    }
}
