//! Sessions on other nodes whose account's *home* (the actor that handles its stanzas) is on this node.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_accounts::AccountInput;
use rookery_delivery::{NodeId, SessionId, SessionKey, StanzaSourceNode};
use rookery_stanza::BareJid;

use super::super::sessions::{BindReply, ShardSessions};
use super::super::slot::LoadedAccount;
use super::ShardClusterState;
use super::remote_session::RemoteSession;

// === impl ShardClusterState ===

impl ShardClusterState {
    /// Creates a handle to a session on another node.
    pub(super) fn remote_session(&self, key: &SessionKey, node: NodeId) -> Arc<RemoteSession> {
        RemoteSession::new(&self.nodes, node, key.clone(), &self.clock)
    }

    /// The sessions of an account that the routing table places on this node.
    pub(super) fn sessions_here(&self, account: &BareJid) -> BTreeSet<SessionId> {
        let sessions = self.nodes.sessions(account).into_iter();
        let here = sessions.filter(|(_, node)| *node == self.nodes.own_id());
        here.map(|(key, _)| key.id).collect()
    }

    /// Whether the routing table places a session on another node.
    pub(in crate::shard) fn lives_elsewhere(&self, account: &BareJid, session: SessionId) -> bool {
        let mut sessions = self.nodes.sessions(account).into_iter();
        sessions.any(|(key, node)| key.id == session && node != self.nodes.own_id())
    }

    /// Whether to pass this input to the account. False only for an outdated report that a session
    /// is connected, detached or about to move: one sent by a node that the session has since left.
    pub(in crate::shard) fn admits(
        &self,
        account: &BareJid,
        input: &AccountInput,
        source: StanzaSourceNode,
    ) -> bool {
        let (AccountInput::Connected(session, _)
        | AccountInput::Detached { session, .. }
        | AccountInput::Suspend(session)) = input
        else {
            return true;
        };
        let from = match source {
            StanzaSourceNode::Here => self.nodes.own_id(),
            StanzaSourceNode::Node { node, .. } => node,
        };
        let mut sessions = self.nodes.sessions(account).into_iter();
        !sessions.any(|(key, node)| key.id == *session && node != from)
    }

    /// A local account's sessions on other nodes that have ended, because the routing table no
    /// longer lists them.
    pub(in crate::shard) fn former_sessions(
        &self,
        slot: &LoadedAccount,
        sessions: &ShardSessions,
    ) -> Vec<SessionKey> {
        let (bound, _) = slot.home.account.session_ids();
        if bound.is_empty() {
            return Vec::new();
        }
        let listed = self.nodes.sessions(slot.home.account.jid());
        let is_over = |id: &SessionId| listed.iter().all(|(key, _)| key.id != *id);
        let key = |id: SessionId| {
            let port = sessions.ports.get(&id).filter(|port| !port.is_local())?;
            let jid = port.jid.clone();
            Some(SessionKey { jid, id })
        };
        bound.into_iter().filter(is_over).filter_map(key).collect()
    }

    /// The sessions of this node's accounts that were lost when `node` went down.
    pub(super) fn sessions_lost_with(
        &self,
        node: NodeId,
        sessions: &ShardSessions,
    ) -> Vec<SessionKey> {
        let bound = sessions
            .ports
            .values()
            .filter_map(|port| port.remote_port.as_ref());
        let binding = sessions
            .binding
            .values()
            .filter_map(|binding| match &binding.answer {
                BindReply::Remote(remote_port) => Some(remote_port),
                BindReply::Local(_) => None,
            });
        let there = bound
            .chain(binding)
            .filter(|remote_port| remote_port.node == node);
        // Also check the sessions that are moving between nodes. One that was moving to or from the
        // dead node may not have registered yet.
        let moving = sessions.ports.iter().filter(|(_, port)| port.is_suspended);
        let moving = moving.map(|(id, port)| SessionKey {
            jid: port.jid.clone(),
            id: *id,
        });
        let is_lost = |session: &SessionKey| {
            let listed = self.nodes.sessions(&session.jid.bare());
            listed.iter().all(|(key, _)| key.id != session.id)
        };
        there
            .map(|remote_port| remote_port.key.clone())
            .chain(moving)
            .filter(is_lost)
            .collect()
    }
}
