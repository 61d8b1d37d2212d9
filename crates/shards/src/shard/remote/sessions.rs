//! Sessions that live on other nodes and have their homes here.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_accounts::Input;
use rookery_delivery::{NodeId, Permit, SessionId, SessionKey, Source};
use rookery_stanza::BareJid;

use super::super::HomeShard;
use super::super::sessions::Answer;
use super::Remote;
use super::far_session::FarSession;

// === impl Remote ===

impl Remote {
    /// The way to a session that lives on another node.
    pub(super) fn far_session(&self, key: &SessionKey, node: NodeId) -> Arc<FarSession> {
        FarSession::new(&self.nodes, node, key.clone(), &self.clock)
    }

    /// The sessions of an account that live here, by the routing table.
    pub(super) fn sessions_here(&self, account: &BareJid) -> BTreeSet<SessionId> {
        let sessions = self.nodes.sessions(account).into_iter();
        let here = sessions.filter(|(_, node)| *node == self.nodes.own());
        here.map(|(key, _)| key.id).collect()
    }

    /// Whether a session lives on another node by now.
    pub(in crate::shard) fn lives_elsewhere(&self, account: &BareJid, session: SessionId) -> bool {
        let mut sessions = self.nodes.sessions(account).into_iter();
        sessions.any(|(key, node)| key.id == session && node != self.nodes.own())
    }

    /// Looks at an input for a home here. False if it is a report from a node that the session has left since.
    pub(in crate::shard) fn admits(
        &self,
        account: &BareJid,
        input: &Input,
        source: Source,
    ) -> bool {
        let (Input::Connected(session, _)
        | Input::Detached { session, .. }
        | Input::Suspend(session)) = input
        else {
            return true;
        };
        let from = match source {
            Source::Here => self.nodes.own(),
            Source::Node { node, .. } => node,
        };
        let mut sessions = self.nodes.sessions(account).into_iter();
        !sessions.any(|(key, node)| key.id == *session && node != from)
    }
}

// === impl HomeShard: sessions elsewhere, with their homes here ===

impl HomeShard {
    /// Tells other nodes what is known of sessions that live there, where that has changed. The permits are of those who changed
    /// it.
    pub(in crate::shard) fn tell_states(&mut self, account: &BareJid) {
        let Some(slot) = self.slots.of(account) else {
            return;
        };
        let shared = slot.shared();
        shared.is_changed = false;
        let permits = std::mem::take(&mut shared.changed);
        let permit = Permit::of_all(permits);
        for id in slot.home.account.session_ids().0 {
            let far = self
                .sessions
                .ports
                .get(&id)
                .and_then(|port| port.far.as_ref());
            // It is written down for those only whose nodes have to know.
            if let Some(far) = far
                && let Some((state, _)) = slot.home.account.state(id)
            {
                far.tell_state(state, permit.clone());
            }
        }
    }

    /// Sessions that lived on a node which is gone are over.
    pub(super) fn let_go_of_fallen(&mut self, node: NodeId) {
        let bound = self
            .sessions
            .ports
            .values()
            .filter_map(|port| port.far.as_ref());
        let binding = self.sessions.binding.values();
        let binding = binding.filter_map(|binding| match &binding.answer {
            Answer::There(far) => Some(far),
            Answer::Here(_) => None,
        });
        let fallen = bound.chain(binding).filter(|far| far.node == node);
        let mut fallen: Vec<SessionKey> = fallen.map(|far| far.key.clone()).collect();
        // One that had moved there, or away from there, may not have registered yet.
        let moving = self
            .sessions
            .ports
            .iter()
            .filter(|(_, port)| port.is_suspended);
        let moving = moving.map(|(id, port)| SessionKey {
            jid: port.jid.clone(),
            id: *id,
        });
        let is_listed = |session: &SessionKey| {
            let mut listed = self
                .remote
                .iter()
                .flat_map(|it| it.nodes.sessions(&session.jid.bare()));
            listed.any(|(key, _)| key.id == session.id)
        };
        fallen.extend(moving);
        fallen.retain(|it| !is_listed(it));
        for session in fallen {
            self.dispatcher.todo.unbound(session);
        }
    }

    /// Before a session gets its resource: those that have none any more, by the routing table, are over.
    pub(in crate::shard) fn let_go_of_former(&mut self, account: &BareJid) -> Vec<SessionKey> {
        let Some(remote) = &self.remote else {
            return Vec::new();
        };
        let Some(slot) = self.slots.of(account) else {
            return Vec::new();
        };
        let (bound, _) = slot.home.account.session_ids();
        if bound.is_empty() {
            return Vec::new();
        }
        let there = remote.nodes.sessions(account);
        let is_over = |id: &SessionId| there.iter().all(|(key, _)| key.id != *id);
        let over = bound.into_iter().filter(is_over);
        let key = |id: SessionId| {
            let port = self.sessions.ports.get(&id)?;
            let jid = port.jid.clone();
            port.far.is_some().then_some(SessionKey { jid, id })
        };
        over.filter_map(key).collect()
    }
}
