//! Local sessions whose homes are on other nodes, and sessions that move to or from this node.

use rookery_accounts::{Cause, Home, Input, QueuedInput};
use rookery_delivery::{
    Custody, Delivery, FromSession, NodeId, PeerMessage, Permit, ReceivedSession, Registration,
    SessionId, SessionKey, Source, ToSession,
};
use rookery_stanza::{BareJid, Kind};

use super::super::sessions::{Port, Sessions};
use super::NodeProtocol;
use super::homes::RemoteHome;
use super::{ClusterState, Location};
use crate::metrics::StaleAction;

/// The size of a client's queue, in bytes, at which its remote home is told to slow down.
const BACKPRESSURE_BYTES: usize = 64 * 1024;

// === impl ClusterState ===

impl ClusterState {
    /// Starts to watch a local session with a long queue, if its home is remote.
    pub(in crate::shard) fn watch_backpressure(&mut self, session: SessionId, sessions: &Sessions) {
        let port = sessions
            .ports
            .get(&session)
            .filter(|port| port.known.is_some());
        if port.is_some_and(|port| port.port.queued() >= BACKPRESSURE_BYTES)
            && self.congested.iter().all(|(known, _)| *known != session)
        {
            self.congested.push((session, false));
        }
    }

    /// Records a local session whose home is, or recently was, on `node`.
    fn lives_here(&mut self, session: &SessionKey, node: NodeId, sessions: &mut Sessions) {
        let Some(port) = sessions.ports.get_mut(&session.id) else {
            return;
        };
        port.known.get_or_insert_default();
        let home = self.homes.entry(session.jid.bare());
        let home = home.or_insert_with(|| RemoteHome::new(node));
        if !home.sessions.contains(&session.id) {
            home.sessions.push(session.id);
        }
    }

    /// Keeps the state of an ended session until its home has confirmed the unbind.
    fn keep_ended(&mut self, account: &BareJid, ended: Option<Registration>) {
        if let (Some(mut ended), Some(home)) = (ended, self.homes.get_mut(account)) {
            ended.is_suspended = false;
            home.ended.push(ended);
        }
    }
}

// === impl NodeProtocol: sessions here, with their homes elsewhere ===

impl NodeProtocol<'_> {
    /// Handles a message from a remote home to a local session.
    pub(super) fn handle_to_session(
        &mut self,
        home: NodeId,
        key: &SessionKey,
        to_session: ToSession,
    ) {
        let account = key.jid.bare();
        match to_session {
            ToSession::Bound(bound) => {
                let is_bound = bound.is_ok();
                self.local
                    .bound(Some(&account), key.id, bound.map_err(Box::new), None);
                if let Some(remote) = self.local.remote.as_mut().filter(|_| is_bound) {
                    remote.lives_here(key, home, &mut self.local.sessions);
                    remote.known_location(&account);
                }
            }
            ToSession::Deliver(batch) => {
                let todo = &mut self.local.dispatcher.todo;
                self.local
                    .sessions
                    .deliver_all(&account, key.id, batch, todo);
            }
            ToSession::Close(reason) => self.local.close(key.id, reason),
            ToSession::State(state) => {
                if let Some(port) = self.local.sessions.ports.get_mut(&key.id) {
                    port.known.get_or_insert_default().state = state;
                } else if let Some(binding) = self.local.sessions.binding.get_mut(&key.id) {
                    binding.state = state;
                }
            }
            ToSession::Suspended => {
                self.local.hand_over_to(key.id);
                if let Some(port) = self.local.sessions.ports.get_mut(&key.id) {
                    let known = port.known.as_deref();
                    let state = known.map(|known| known.state.clone());
                    port.suspended(state.unwrap_or_default());
                }
            }
            ToSession::Released => {
                let rest = self.remove_local_session(&account, key.id);
                if !rest.is_empty() {
                    self.local
                        .dispatcher
                        .todo
                        .undelivered(&account, key.id, rest);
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

    /// Like [`Self::remove_local_session`], but keeps the session's state until its home has confirmed the unbind.
    pub(super) fn end_session(&mut self, account: &BareJid, session: SessionId) -> Vec<Delivery> {
        if let Some(remote) = &mut self.local.remote {
            remote.keep_ended(account, self.local.sessions.registration(session));
        }
        self.remove_local_session(account, session)
    }

    /// Removes a local session whose home is remote, and returns its unsent deliveries.
    pub(super) fn remove_local_session(
        &mut self,
        account: &BareJid,
        session: SessionId,
    ) -> Vec<Delivery> {
        if !self
            .local
            .sessions
            .ports
            .get(&session)
            .is_some_and(Port::is_here)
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
    pub(in crate::shard) fn send_again(&mut self, account: &BareJid, batch: Vec<Delivery>) {
        for (input, cause) in self.sent_again(batch, None) {
            self.input_by(account, input, cause);
        }
    }

    /// Turns unsent deliveries into inputs. Skips stored messages, which the next home finds in the message log, and
    /// carbons, which stay in the archive.
    pub(super) fn sent_again(
        &self,
        batch: Vec<Delivery>,
        permit: Option<Permit>,
    ) -> Vec<QueuedInput> {
        let is_sent = |delivery: &Delivery| match delivery.custody {
            Custody::Session => true,
            Custody::Copy(_) | Custody::RepeatedCopy(_) => {
                self.local
                    .metrics
                    .stale
                    .of(StaleAction::Archived)
                    .increment();
                false
            }
            Custody::Log(_) => false,
        };
        let again = |delivery: Delivery| {
            if let Kind::Message(_) = delivery.stanza.kind {
                self.local.metrics.accept();
            }
            let cause = Cause::from(permit.clone());
            (Input::Received(delivery.stanza, None), cause)
        };
        batch.into_iter().filter(is_sent).map(again).collect()
    }

    /// Restores a session that has moved to this node.
    pub(in crate::shard) fn arrived(&mut self, key: SessionKey, written: &[u8]) {
        let local_sessions = self.local.shards.local_sessions.get();
        let arrived = local_sessions.and_then(|local_sessions| local_sessions.take(&key, written));
        match arrived {
            Some(arrived) => self.register_arrived(key, arrived),
            None => self.local.dispatcher.todo.unbound(key),
        }
    }

    fn register_arrived(&mut self, key: SessionKey, arrived: ReceivedSession) {
        let account = key.jid.bare();
        let registration = self.local.sessions.move_in(&key, arrived);
        let there = self
            .local
            .remote
            .as_ref()
            .and_then(|it| it.nodes.home(&account));
        let own = self.local.remote.as_ref().map(|it| it.nodes.own());
        match (there, own) {
            (Some(node), _) if self.local.slots.find(&account).is_none() => {
                if let Some(remote) = &mut self.local.remote {
                    remote.lives_here(&key, node, &mut self.local.sessions);
                }
                if self.location(&account, Source::Here) == Location::There(node) {
                    let message = PeerMessage::Register(account.clone(), vec![registration]);
                    let permit = self.local.remote.as_ref().map(|it| it.empty_permit());
                    let permit = permit.map(|it| it.by(&self.local.shards.registering));
                    self.post(node, [&account], message, permit);
                }
            }
            (_, Some(own)) => self.register(own, &account, vec![registration]),
            (_, None) => {
                let registered = Input::Registered(vec![registration]);
                self.local.enter(&account, registered, Cause::default());
            }
        }
    }

    /// Restores a session that was saved when this node stopped.
    pub(in crate::shard) fn wake(
        &mut self,
        key: SessionKey,
        written: &[u8],
        known: Option<Registration>,
    ) {
        let Some(known) = known else {
            return self.arrived(key, written);
        };
        let local_sessions = self.local.shards.local_sessions.get();
        let arrived = local_sessions.and_then(|local_sessions| local_sessions.take(&key, written));
        let Some(arrived) = arrived else {
            return self.local.dispatcher.todo.unbound(key);
        };
        let Registration {
            state, unconfirmed, ..
        } = known;
        let arrived = ReceivedSession {
            state,
            unconfirmed,
            ..arrived
        };
        self.register_arrived(key, arrived);
    }

    /// Handles a local session having moved to another node.
    pub(in crate::shard) fn has_left(&mut self, session: &SessionKey) {
        let account = session.jid.bare();
        // A local home holds the session's stanzas until the other node registers it.
        let slot = self.local.slots.of(&account);
        let is_known = slot.is_some_and(|slot| {
            let Home {
                account, waiting, ..
            } = &slot.home;
            let known = account.session_at(&session.jid);
            known.or_else(|| waiting.registration(&session.jid)) == Some(session.id)
        });
        if !is_known {
            let rest = self.remove_local_session(&account, session.id);
            self.send_again(&account, rest);
        }
    }
}

// === impl NodeProtocol: clients that read slowly ===

impl NodeProtocol<'_> {
    /// Reports queue sizes to remote homes: once when a session's queue grows long, and once when it has drained.
    pub(super) fn report_backpressure(&mut self) {
        let congested = match &mut self.local.remote {
            Some(remote) if !remote.congested.is_empty() => std::mem::take(&mut remote.congested),
            _ => return,
        };
        for (session, is_told) in congested {
            let Some(port) = self.local.sessions.ports.get(&session) else {
                continue;
            };
            // The queue of a detached session must not block further deliveries.
            let queued = if port.port.is_away() {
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
            if let Location::There(node) = self.location(&account, Source::Here) {
                let key = SessionKey { jid, id: session };
                let message = PeerMessage::FromSession(key, FromSession::Queued(queued));
                self.post(node, [&account], message, None);
                if let (false, Some(remote)) = (is_little, &mut self.local.remote) {
                    remote.congested.push((session, true));
                }
            }
        }
    }
}
