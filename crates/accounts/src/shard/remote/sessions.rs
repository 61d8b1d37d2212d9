//! Sessions that live on other nodes and have their homes here.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_delivery::{
    Close, Credit, InFlight, Load, NodeId, Permit, SessionId, SessionKey, Stanzas, ToSession,
};
use rookery_stanza::{BareJid, Jid, PresenceType, Stanza};

use super::super::outbox::Port;
use super::super::{Answer, HomeShard, Todo};
use super::Released;
use super::far_session::FarSession;
use crate::account::Input;

/// How long the resource of an ended session stays taken while its rooms have not confirmed its departure, in milliseconds.
const DEPARTURE_TIMEOUT: u64 = 3000;

// === impl HomeShard: sessions elsewhere, with their homes here ===

impl HomeShard {
    /// The way to a session that lives on another node.
    pub(super) fn far_session(&self, key: &SessionKey, node: NodeId) -> Option<Arc<FarSession>> {
        let nodes = &self.remote.as_ref()?.nodes;
        Some(FarSession::new(nodes, node, key.clone(), &self.clock))
    }

    /// The sessions of an account that live here, by the routing table.
    pub(super) fn sessions_here(&self, account: &BareJid) -> BTreeSet<SessionId> {
        let Some(remote) = &self.remote else {
            return BTreeSet::new();
        };
        let sessions = remote.nodes.sessions(account).into_iter();
        let here = sessions.filter(|(_, node)| *node == remote.nodes.own());
        here.map(|(key, _)| key.id).collect()
    }

    /// Whether a session lives on another node by now.
    pub(in crate::shard) fn lives_elsewhere(&self, account: &BareJid, session: SessionId) -> bool {
        let Some(remote) = &self.remote else {
            return false;
        };
        let mut sessions = remote.nodes.sessions(account).into_iter();
        sessions.any(|(key, node)| key.id == session && node != remote.nodes.own())
    }

    /// A session is registered by this node from now on. What it was not handed while it went there follows.
    pub(super) fn connect(&mut self, key: &SessionKey, node: NodeId) {
        let is_here = self.remote.as_ref().is_none_or(|it| it.nodes.own() == node);
        if is_here {
            if let Some(port) = self.ports.get_mut(&key.id) {
                port.known = None;
            }
            return self.resume_port(key.id);
        }
        let Some(far) = self.far_session(key, node) else {
            return;
        };
        // This node stops, and the session has got away in time.
        if self.closing.get(&key.id) == Some(&Close::SystemShutdown) {
            self.closing.remove(&key.id);
        }
        let mut port = Port::there(far, key.jid.clone());
        if let Some(former) = self.ports.remove(&key.id) {
            if former.is_here() {
                let host = former.jid.domain();
                self.metrics.session(host, former.state, -1);
            }
            port.outgoing = former.outgoing;
        }
        self.ports.insert(key.id, port);
        self.outbox.touched.push(key.id);
    }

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
            let far = self.ports.get(&id).and_then(|port| port.far.as_ref());
            // It is written down for those only whose nodes have to know.
            if let Some(far) = far
                && let Some((state, _)) = slot.home.account.state(id)
            {
                far.tell_state(state, permit.clone());
            }
        }
    }

    /// A session that lives elsewhere has its resource.
    pub(in crate::shard) fn tell_first_state(&mut self, far: &FarSession) {
        let slot = self.slots.of(&far.key.jid.bare());
        if let Some((state, _)) = slot.and_then(|slot| slot.home.account.state(far.key.id)) {
            far.tell_state(state, None);
        }
    }

    /// Sessions that lived on a node which is gone are over.
    pub(super) fn let_go_of_fallen(&mut self, node: NodeId) {
        let bound = self.ports.values().filter_map(|port| port.far.as_ref());
        let binding = self.binding.values();
        let binding = binding.filter_map(|binding| match &binding.answer {
            Answer::There(far) => Some(far),
            Answer::Here(_) => None,
        });
        let fallen = bound.chain(binding).filter(|far| far.node == node);
        let mut fallen: Vec<SessionKey> = fallen.map(|far| far.key.clone()).collect();
        // One that had moved there, or away from there, may not have registered yet.
        let moving = self.ports.iter().filter(|(_, port)| port.is_suspended);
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
            self.unbound(session);
        }
    }

    /// A session fell with its node, and perhaps with the home that would have told its contacts: the next one does.
    pub(in crate::shard) fn departed(&mut self, session: Jid) {
        let account = session.bare();
        let gone = Stanza::presence(PresenceType::Unavailable);
        let gone = gone.with_from(session).with_to(account.to_jid());
        self.enqueue(Stanzas::One(gone, None), self.index, None);
    }

    /// A session is over, and nobody else says so to its home.
    pub(super) fn unbound(&mut self, session: SessionKey) {
        let account = session.jid.bare();
        let unbound = Input::Unbound {
            session,
            undelivered: Vec::new(),
        };
        self.todo.push_back(Todo::Input(account, unbound));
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
            let port = self.ports.get(&id)?;
            let jid = port.jid.clone();
            port.far.is_some().then_some(SessionKey { jid, id })
        };
        over.filter_map(key).collect()
    }

    /// A session was let go by its home here, and its resource is free.
    pub(in crate::shard) fn let_go(
        &mut self,
        account: &BareJid,
        id: SessionId,
        known: Option<(SessionKey, Option<Arc<FarSession>>)>,
        permit: Option<&Permit>,
    ) {
        let Some(remote) = &self.remote else {
            return;
        };
        let (session, far) = if let Some(known) = known {
            known
        } else {
            // What knew it has fallen. It may still have its resource.
            let mut sessions = remote.nodes.sessions(account).into_iter();
            let Some((session, node)) = sessions.find(|(key, _)| key.id == id) else {
                return;
            };
            let is_here = node == remote.nodes.own();
            let far = (!is_here).then(|| self.far_session(&session, node));
            (session, far.flatten())
        };
        let permit = permit.cloned();
        if let Some(remote) = &mut self.remote {
            remote.released.push(Released {
                session,
                far,
                permit,
                departures: InFlight::default(),
                until: self.now + DEPARTURE_TIMEOUT,
            });
        }
    }

    /// Takes the local rooms out of the recipients of an ended session's last presence. Returns them with a permit that delays the
    /// release of its resource: the next session may have another home, whose joins would overtake this presence.
    pub(in crate::shard) fn take_rooms(
        &self,
        presence: &Stanza,
        to: &mut Vec<Jid>,
    ) -> Option<(Vec<Jid>, Permit)> {
        let released = self.remote.as_ref()?.released.last()?;
        if presence.from.as_ref() != Some(&released.session.jid) {
            return None;
        }
        let is_room = |it: &mut Jid| self.shards.services.has_rooms(it.domain());
        let rooms: Vec<Jid> = to.extract_if(.., is_room).collect();
        let permit = released.permit.clone();
        let permit = permit.unwrap_or_else(|| self.empty_permit());
        Some((rooms, permit.by(&released.departures)))
    }

    /// A permit that holds nobody's credit, to learn when something is settled.
    pub(super) fn empty_permit(&self) -> Permit {
        let nothing = Load::default();
        Credit::new(nothing).take(nothing, self.clock.now().into_std())
    }

    /// Has the nodes of sessions that were let go know: their resources are free for others.
    pub(in crate::shard) fn release(&mut self) {
        let Some(remote) = self.remote.as_mut().filter(|it| !it.released.is_empty()) else {
            return;
        };
        // With the last session the home may go elsewhere, and what its client has must not come again from there.
        let slots = &mut self.slots;
        let is_noted = |released: &mut Released| {
            if !released.departures.is_over() && self.now < released.until {
                return false;
            }
            let slot = slots.of(&released.session.jid.bare());
            slot.is_none_or(|slot| !slot.home.account.is_idle() || !slot.confirms())
        };
        for released in remote.released.extract_if(.., is_noted) {
            match released.far {
                Some(far) => far.tell(ToSession::Released, released.permit),
                None => remote.nodes.released(&released.session),
            }
        }
    }
}
