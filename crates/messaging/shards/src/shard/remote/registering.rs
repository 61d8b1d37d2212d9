//! Registers an account's sessions, from all nodes, with its *home* (its actor) after that has moved to a new node.

use std::collections::{BTreeSet, VecDeque};

use rookery_accounts::{AccountInput, InputSourceAndPermit, QueuedInput};
use rookery_delivery::{NodeId, PeerMessage, SessionId, SessionRegistration, StanzaSourceNode};
use rookery_stanza::BareJid;

use super::super::dispatcher::departure;
use super::super::slot::{AwaitedSessionRegistrations, LoadedAccount};
use super::super::slots::LoadedAccountTable;
use super::AccountToNodeRouter;
use super::{AccountInputDestination, ShardClusterState};
use crate::metrics::AccountMigrationOutcome;

/// How long an account's new node waits to hear from a session that is itself moving between nodes,
/// in milliseconds.
const ARRIVAL_TIMEOUT: u64 = 20_000;

// === impl AwaitedSessionRegistrations ===

impl AwaitedSessionRegistrations {
    /// How the wait ends, or `None` if it continues. `moving` lists the sessions that are moving between nodes.
    fn outcome(&self, moving: &[SessionId], now: u64) -> Option<AccountMigrationOutcome> {
        if !self.nodes.is_empty() {
            None
        } else if moving.iter().all(|it| self.registered.contains(it)) {
            Some(AccountMigrationOutcome::Arrived)
        } else {
            (self.since + ARRIVAL_TIMEOUT < now).then_some(AccountMigrationOutcome::TimedOut)
        }
    }
}

// === impl ShardClusterState ===

impl ShardClusterState {
    /// Ends an account's wait for registrations if its sessions have all registered or ended. Returns whether it did.
    fn end_wait(&mut self, account: &BareJid, slots: &mut LoadedAccountTable, now: u64) -> bool {
        let own = self.nodes.own_id();
        let Some(slot) = slots.of(account).filter(|it| it.awaits_registrations()) else {
            self.awaiting_registrations.remove(account);
            return false;
        };
        let there = self.nodes.sessions(account);
        // A session that is still moving between nodes is not included when its new node
        // registers its sessions, so wait for it separately.
        let mut moved = self.nodes.moved_sessions(account);
        // An ended session stays listed until its rooms have answered its departure, and those answers may wait here.
        moved.retain(|id| {
            !self.unbound.contains_key(id)
                && !self.is_releasing(*id)
                && slot.home.queue.find(|it| it.ends(*id)).is_none()
        });
        let Some(awaited) = &mut slot.shared().pending_registrations else {
            return false;
        };
        awaited.nodes.retain(|node| {
            if *node == own {
                return self.homes.contains_key(account);
            }
            let is_there = there.iter().any(|(_, it)| it == node);
            is_there && !self.down_nodes.contains(node)
        });
        let Some(outcome) = awaited.outcome(&moved, now) else {
            return false;
        };
        self.metrics.moves.of(outcome).increment();
        // The other nodes leave it to a surviving home to announce the sessions of a failed node.
        let mut lost = std::mem::take(&mut awaited.expected);
        lost.retain(|(key, node)| {
            !awaited.registered.contains(&key.id) && !self.nodes.is_alive(*node)
        });
        for (key, _) in lost {
            let input = AccountInput::Received(departure(key.jid), None);
            (slot.home.queue).push_back((input, InputSourceAndPermit::default()));
        }
        slot.shared().pending_registrations = None;
        self.awaiting_registrations.remove(account);
        true
    }

    /// Makes an account without sessions wait for those that are moving here. It has been on their node meanwhile, and
    /// the routing table shows that before its events do.
    pub(super) fn await_moved_sessions(&mut self, slot: &mut LoadedAccount) {
        let account = slot.home.account.jid();
        if slot.may_begin()
            && !self.nodes.moved_sessions(account).is_empty()
            && slot.home.queue.registration(account.as_jid()).is_none()
        {
            self.await_registrations(slot, self.clock.unix_millis());
        }
    }

    /// Asks the nodes that have sessions of an account to register them, after the account has
    /// moved to this node. The account handles no input until they have.
    pub(in crate::shard) fn await_registrations(&mut self, slot: &mut LoadedAccount, now: u64) {
        let account = &slot.home.account.jid().clone();
        if account.local().is_none() {
            return;
        }
        let own = self.nodes.own_id();
        let expected = self.nodes.sessions(account);
        let mut nodes: BTreeSet<NodeId> = expected.iter().map(|(_, node)| *node).collect();
        nodes.remove(&own);
        for node in &nodes {
            let ask = PeerMessage::AskToRegister(account.clone());
            // Ignore a failed send: the node is down, and the account does not wait for a dead node
            // to register its sessions.
            drop(self.nodes.post(*node, ask.into()));
        }
        // An ended session's state has the confirmations that waited for it.
        if self
            .homes
            .get(account)
            .is_some_and(|home| !home.sessions.is_empty() || !home.ended.is_empty())
        {
            nodes.insert(own);
        }
        if nodes.is_empty() && self.nodes.moved_sessions(account).is_empty() {
            return;
        }
        self.awaiting_registrations.insert(account.clone());
        slot.shared().pending_registrations = Some(AwaitedSessionRegistrations {
            nodes,
            expected,
            registered: BTreeSet::new(),
            since: now,
        });
        self.known_location(account);
    }
}

// === impl AccountToNodeRouter: registering local sessions with an account's new node ===

impl AccountToNodeRouter<'_> {
    /// Registers this node's sessions of an account with the node that now owns the account. The
    /// caller sends the queued inputs in `waiting` afterwards.
    pub(super) fn register_own(
        &mut self,
        account: &BareJid,
        sessions: Vec<SessionId>,
        ended: Vec<SessionRegistration>,
        waiting: &VecDeque<QueuedInput>,
    ) {
        let confirmed = |id: SessionId| {
            let confirmed = waiting.iter().filter_map(move |(input, _)| match input {
                AccountInput::Confirmed { session, rows } if *session == id => Some(rows),
                _ => None,
            });
            confirmed.flatten().copied()
        };
        let living = sessions
            .iter()
            .filter_map(|id| self.local.sessions.registration(*id));
        let mut registered: Vec<SessionRegistration> = living.chain(ended.clone()).collect();
        for session in &mut registered {
            session.confirmed.extend(confirmed(session.key.id));
        }
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        let asked = remote.registration_requests.remove(account);
        let Some(node) = remote.nodes.home(account) else {
            if !registered.is_empty() {
                let own = remote.nodes.own_id();
                self.register(own, account, registered);
            }
            return;
        };
        let new = || super::homes::AccountOnOtherNode::new(node);
        if !ended.is_empty() {
            // The account may move again before it handles their unbinds.
            let home = remote.homes.entry(account.clone());
            home.or_insert_with(new).ended.extend(ended);
        }
        if !sessions.is_empty() {
            let home = remote.homes.entry(account.clone());
            home.or_insert_with(new).sessions = sessions;
        }
        if !registered.is_empty() || asked {
            let message = PeerMessage::Register(account.clone(), registered);
            self.post(node, [account], message, None);
        }
    }

    /// Handles a request from an account's new node to register this node's sessions of the
    /// account.
    pub(super) fn asked_to_register(&mut self, account: &BareJid) {
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        remote.registration_requests.insert(account.clone());
        if self.local.slots.find(account).is_some() {
            // This node still runs the account. Close it here first, which also registers its
            // sessions with the new owner node.
            return self.moved(account);
        }
        if self.location(account, StanzaSourceNode::Here) == AccountInputDestination::Hold {
            return;
        }
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        let home = remote.homes.get(account);
        if home.is_some_and(|home| !home.ended.is_empty()) {
            // The account may have left that node and come back. An ended session must then register again, but only
            // if its unbind is still unprocessed. The answer to a recall shows that, and triggers the registration.
            return remote.recall(account);
        }
        let sessions = home.map(|home| home.sessions.clone()).unwrap_or_default();
        self.register_own(account, sessions, Vec::new(), &VecDeque::new());
    }
}

// === impl AccountToNodeRouter: receiving session registrations as an account's new node ===

impl AccountToNodeRouter<'_> {
    /// Handles a node's registration of its sessions of an account.
    pub(super) fn register(
        &mut self,
        from: NodeId,
        account: &BareJid,
        mut sessions: Vec<SessionRegistration>,
    ) {
        if let Some(remote) = &self.local.remote {
            // Ignore the sessions that the routing table no longer places on the sending node,
            // because they have ended or moved.
            let there = remote.nodes.sessions(account);
            let is_there = |id| {
                there
                    .iter()
                    .any(|(key, node)| key.id == id && *node == from)
            };
            sessions.retain(|session| is_there(session.key.id));
        }
        let is_elsewhere = |it: &ShardClusterState| it.nodes.home(account).is_some();
        if self.local.slots.find(account).is_none() {
            if self.local.remote.as_deref().is_some_and(is_elsewhere) {
                // The account is on another node. Ignore the registration: the sender repeats it
                // there once its routing table shows the move.
                return;
            }
            self.local.open(account);
        }
        for session in &sessions {
            let remote = self
                .local
                .remote
                .as_ref()
                .filter(|it| it.nodes.own_id() != from);
            let remote_port = remote.map(|it| it.remote_session(&session.key, from));
            self.local.sessions.connect(&session.key, remote_port);
            if let Some(port) = self.local.sessions.ports.get_mut(&session.key.id) {
                port.is_suspended = session.is_suspended;
            }
        }
        // Keep waiting for this node's own registration if it still has a record of the account's
        // previous node. A session that has just moved here registers at once, but the other local
        // sessions register only after that node has returned their unprocessed stanzas.
        let is_first =
            |it: &ShardClusterState| from == it.nodes.own_id() && it.homes.contains_key(account);
        let is_first = self.local.remote.as_deref().is_some_and(is_first);
        if let Some(slot) = self.local.slots.of(account) {
            if let Some(awaited) = &mut slot.shared().pending_registrations {
                awaited
                    .registered
                    .extend(sessions.iter().map(|it| it.key.id));
                if !is_first {
                    awaited.nodes.remove(&from);
                }
            }
            if !sessions.is_empty() {
                slot.home.queue.register(sessions);
            }
        }
        // Only this account: during a drain, checking all for each registration would take quadratic time.
        if let Some(remote) = &mut self.local.remote {
            remote.end_wait(account, &mut self.local.slots, self.local.now);
        }
        self.local.resume_account(account);
    }

    /// Starts the accounts that have moved to this node, once their sessions have all registered or
    /// ended.
    pub(super) fn advance_registrations(&mut self) {
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        let mut complete: Vec<_> = remote.awaiting_registrations.iter().cloned().collect();
        complete.retain(|account| remote.end_wait(account, &mut self.local.slots, self.local.now));
        for account in complete {
            self.local.resume_account(&account);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_a_moving_session_times_out_but_not_the_wait_for_a_node() {
        let mut awaited = AwaitedSessionRegistrations {
            nodes: BTreeSet::from([NodeId(2)]),
            expected: Vec::new(),
            registered: BTreeSet::new(),
            since: 0,
        };
        let (moving, late) = ([SessionId(7)], ARRIVAL_TIMEOUT + 1);
        assert_eq!(awaited.outcome(&moving, late), None);
        awaited.nodes.clear();
        assert_eq!(awaited.outcome(&moving, ARRIVAL_TIMEOUT), None);
        let timed_out = Some(AccountMigrationOutcome::TimedOut);
        assert_eq!(awaited.outcome(&moving, late), timed_out);
        awaited.registered.extend(moving);
        let arrived = Some(AccountMigrationOutcome::Arrived);
        assert_eq!(awaited.outcome(&moving, late), arrived);
    }
}
