//! Closes an account's *home* (its actor) when it moves to another node, and sends unprocessed inputs back to senders.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use rookery_accounts::{AccountInput, InputSourceAndPermit, QueuedInput};
use rookery_delivery::{
    FlowControlPermit, SessionDelivery, SessionId, SessionRegistration, StanzaSourceNode,
};
use rookery_stanza::{BareJid, StanzaType, StoredMessageId};

use super::super::sessions::{SessionDeliveryState, ShardSessions};
use super::super::slot::LoadedAccount;
use super::super::slots::LoadedAccountTable;
use super::AccountToNodeRouter;
use super::ShardClusterState;
use crate::metrics::{AccountMigrationOutcome, RoutingOutcome};

/// A session's unsent stanzas, with their senders' flow-control permits. The senders are not
/// acknowledged until the account's next node has the stanzas.
struct UnsentDeliveries {
    session: SessionId,
    batch: Vec<SessionDelivery>,
    permit: Option<FlowControlPermit>,
}

/// A session's serialised state, and the stored messages that its client has not confirmed.
type SerializedSession = (Bytes, Vec<StoredMessageId>);

// === impl ShardClusterState ===

impl ShardClusterState {
    /// Schedules a loaded account to be closed if another node owns it now.
    pub(in crate::shard) fn mark_if_leaving(
        &mut self,
        account: &BareJid,
        slots: &mut LoadedAccountTable,
    ) {
        if let Some(slot) = slots.of(account)
            && self.nodes.home(account).is_some()
        {
            self.mark_leaving(slot);
        }
    }

    fn mark_leaving(&mut self, slot: &mut LoadedAccount) {
        slot.home.scheduler.is_leaving = true;
        self.leaving.insert(slot.home.account.jid().clone());
    }

    /// After a membership change, finds the accounts without sessions that now belong to another node.
    pub(in crate::shard) fn nodes_changed(&mut self, slots: &mut LoadedAccountTable) {
        // Unload the idle ones even if they belong here now: another node may have had them in between.
        slots.sweep(u64::MAX);
        let mut leaving = Vec::new();
        for slot in slots.watched() {
            let account = slot.home.account.jid();
            let is_idle = slot.home.account.is_idle() && account.local().is_some();
            if is_idle && (self.nodes.home(account).is_some() || slot.is_idle()) {
                leaving.push(account.clone());
            }
        }
        // Those with unfinished work hand it over, if need be to this node.
        for account in leaving {
            if let Some(slot) = slots.of(&account) {
                self.mark_leaving(slot);
            }
        }
    }

    /// Whether an account without sessions has unfinished work for a serving node. On a node that stops, it leaves once the
    /// routing table has dropped its last session.
    pub(in crate::shard) fn owes_handover(&self, slots: &LoadedAccountTable) -> bool {
        let mut accounts = slots.watched().map(|it| &it.home.account);
        self.nodes.is_any_serving() && accounts.any(|it| it.is_idle() && it.handover().is_some())
    }

    /// Sends the collected unprocessed inputs back to the nodes that sent them.
    pub(in crate::shard) fn send_returns(&mut self) {
        self.returns.post(&*self.nodes);
    }

    /// Schedules the account to be closed on this node, because another node has taken it over in
    /// the message log. `epoch` is that node's fencing token.
    pub(in crate::shard) fn fenced(&mut self, slot: &mut LoadedAccount, epoch: u64) {
        slot.shared().fenced_by = epoch;
        self.leaving.insert(slot.home.account.jid().clone());
    }

    /// Sends a node's queued stanzas and events back to it. That node has asked for them because
    /// the account is moving.
    pub(in crate::shard) fn answer_recall(
        &mut self,
        slot: &mut LoadedAccount,
        recall: StanzaSourceNode,
        sessions: &mut ShardSessions,
    ) {
        let account = slot.home.account.jid().clone();
        if let Some(sender) = recall.node() {
            for (input, cause) in slot
                .home
                .queue
                .take_if(|cause| cause.source.node() == Some(sender))
            {
                self.return_input(&account, &input, cause, sessions);
            }
        }
        self.returns.answer_recall(&account, recall);
    }

    /// Returns an unprocessed input to the node that sent it.
    pub(super) fn return_input(
        &mut self,
        account: &BareJid,
        input: &AccountInput,
        cause: InputSourceAndPermit,
        sessions: &mut ShardSessions,
    ) {
        if let AccountInput::Bind(bind) = input {
            sessions.binding.remove(&bind.session);
        }
        if let AccountInput::Received(stanza, _) = input
            && let StanzaType::Message(_) = stanza.kind
        {
            self.metrics.settle(stanza.kind, RoutingOutcome::Node);
        }
        self.returns
            .return_item(account, cause.source, cause.permit);
    }

    /// Empties the queue of an account that is moving away. Stanzas and events from other nodes are
    /// sent back to them; those from this node are returned to the caller.
    fn return_queue(
        &mut self,
        account: &BareJid,
        queue: VecDeque<QueuedInput>,
        sessions: &mut ShardSessions,
    ) -> VecDeque<QueuedInput> {
        let mut own = VecDeque::new();
        for (input, mut cause) in queue {
            if let AccountInput::Recall = &input {
                self.returns.answer_recall(account, cause.source);
            } else if cause.source == StanzaSourceNode::Here {
                if let AccountInput::Sent { .. } = &input {
                    cause.permit = cause.permit.map(FlowControlPermit::leave_route);
                }
                own.push_back((input, cause));
            } else {
                self.return_input(account, &input, cause, sessions);
            }
        }
        own
    }
}

// === impl AccountToNodeRouter ===

impl AccountToNodeRouter<'_> {
    /// Handles a node's request to get back its unprocessed messages for an account that has moved.
    pub(super) fn recalled(&mut self, account: &BareJid, cause: InputSourceAndPermit) {
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        remote.mark_if_leaving(account, &mut self.local.slots);
        match self.local.slots.of(account) {
            None => remote.returns.answer_recall(account, cause.source),
            // The account is waiting for nodes to register their sessions, and the requesting node
            // does that only after it has this answer. So answer at once: queueing the request
            // would deadlock.
            Some(slot) if slot.awaits_registrations() => {
                remote.answer_recall(slot, cause.source, &mut self.local.sessions);
            }
            Some(_) => self
                .local
                .submit_input(account, AccountInput::Recall, cause),
        }
    }

    /// Handles a routing table change that has moved an account to a different node.
    ///
    /// The account may already be back. It is then reloaded, because the other node may have stored messages or
    /// roster changes.
    pub(in crate::shard) fn moved_at(&mut self, account: &BareJid, epoch: u64) {
        if let Some(remote) = &mut self.local.remote
            && let Some(slot) = self.local.slots.of(account)
            && slot.home.account.epoch() < epoch
        {
            remote.mark_leaving(slot);
        }
        self.moved(account);
    }

    /// Closes an account that another node owns now, and redirects its traffic.
    pub(super) fn moved(&mut self, account: &BareJid) {
        if let Some(remote) = &mut self.local.remote {
            remote.mark_if_leaving(account, &mut self.local.slots);
            remote.known_location(account);
            // Only this account: during a drain, trying all for each move would take quadratic time.
            if let Some(account) = remote.leaving.take(account) {
                self.leave_or_retry(account);
            }
        }
    }

    /// Unloads the accounts that are moving to another node and have no work in progress.
    pub(super) fn advance_leaving(&mut self) {
        let leaving = self
            .local
            .remote
            .as_mut()
            .map(|it| std::mem::take(&mut it.leaving));
        for account in leaving.unwrap_or_default() {
            self.leave_or_retry(account);
        }
    }

    fn leave_or_retry(&mut self, account: BareJid) {
        if !self.leave(&account)
            && let Some(remote) = &mut self.local.remote
        {
            remote.leaving.insert(account);
        }
    }

    /// Unloads an account that is moving to another node, unless it has work in progress. Returns
    /// whether the account is unloaded.
    fn leave(&mut self, account: &BareJid) -> bool {
        let there = self
            .local
            .remote
            .as_ref()
            .and_then(|it| it.nodes.home(account));
        let epoch = self.local.remote.as_ref().map_or(0, |it| it.epoch(account));
        let Some(place) = self.local.slots.find(account) else {
            return true;
        };
        let Some(slot) = self.local.slots.get_mut(place) else {
            return true;
        };
        if there.is_none() {
            let fenced_by = slot.shared().fenced_by;
            if !slot.may_leave() || epoch < fenced_by {
                return false;
            }
            // Another node has owned the account meanwhile, so its state in memory is stale. Unload the account;
            // its next input loads it again.
            self.close_home(account);
            return true;
        }
        slot.home.scheduler.is_leaving = true;
        let had = slot.home.account.take_uncarried_confirmations();
        if !had.is_empty() {
            self.local.confirm(account, had);
            return false;
        }
        if !slot.may_leave() {
            return false;
        }
        self.close_home(account);
        true
    }

    /// The account's sessions on this node.
    ///
    /// The routing table lists a moving session before it arrives. Until then its deliveries go to its former node, and
    /// it must not be registered: it registers itself on arrival.
    fn arrived_sessions(&self, account: &BareJid) -> BTreeSet<SessionId> {
        let remote = self.local.remote.as_ref();
        let mut listed = remote
            .map(|it| it.sessions_here(account))
            .unwrap_or_default();
        let ports = &self.local.sessions.ports;
        listed.retain(|id| ports.get(id).is_none_or(SessionDeliveryState::is_local));
        listed
    }

    /// The registrations of local sessions that ended before the account came here, and whose unbind it has not handled.
    /// Only the account and its queue still have their state.
    fn ended_sessions(
        &self,
        account: &BareJid,
        states: &[(SessionId, SerializedSession)],
        unpersisted: &[StoredMessageId],
        waiting: &VecDeque<QueuedInput>,
    ) -> Vec<SessionRegistration> {
        let Some(remote) = &self.local.remote else {
            return Vec::new();
        };
        let here = remote.sessions_here(account).into_iter();
        let mut keys: BTreeMap<_, _> = here
            .filter(|id| !self.local.sessions.ports.contains_key(id))
            .filter_map(|id| Some((id, remote.pending_unbind(account, id, waiting)?)))
            .collect();
        let bound = states.iter().filter_map(|(id, (state, rows))| {
            Some(SessionRegistration {
                key: keys.remove(id)?,
                state: state.clone(),
                unconfirmed: rows.clone(),
                confirmed: unpersisted.to_vec(),
                is_suspended: false,
            })
        });
        let mut ended: Vec<_> = bound.collect();
        for (input, _) in waiting {
            if let AccountInput::Registered(queued) = input {
                let queued = queued.iter().filter(|it| keys.remove(&it.key.id).is_some());
                ended.extend(queued.cloned());
            }
        }
        ended
    }

    /// Unloads an account, and registers its local sessions with the account's next node.
    fn close_home(&mut self, account: &BareJid) {
        let Some(place) = self.local.slots.find(account) else {
            return;
        };
        let Some(slot) = self.local.slots.get_mut(place) else {
            return;
        };
        let (bound, _) = slot.home.account.session_ids();
        let states: Vec<_> = bound
            .into_iter()
            .filter_map(|id| Some((id, slot.home.account.serialize_session(id)?)))
            .collect();
        let (held, unpersisted) = (
            slot.home.account.take_held(),
            slot.home.account.unpersisted_confirmations(),
        );
        let (mut waiting, sent) = (slot.home.queue.take(), slot.shared().sent.clone());
        if let Some(work) = slot.home.account.handover() {
            waiting.push_front((
                AccountInput::handover(account, &work),
                InputSourceAndPermit::default(),
            ));
        }
        self.local.slots.remove(place);
        if !states.is_empty() {
            self.local.metrics.online(account.domain(), -1);
        }
        let moves = &self.local.metrics.moves;
        moves.of(AccountMigrationOutcome::Left).increment();
        let ended = self.ended_sessions(account, &states, &unpersisted, &waiting);
        let here = self.arrived_sessions(account);
        let (mut sessions, mut late) = (Vec::new(), Vec::new());
        for (id, (state, rows)) in states {
            if let Some((account, batch)) = self.local.try_flush_session(id) {
                self.reroute_deliveries(&account, id, batch);
            }
            if here.contains(&id) {
                self.local
                    .sessions
                    .cache_state(id, state, rows, &unpersisted);
                sessions.push(id);
            } else {
                late.extend(self.remove_remote_session(account, id, &state));
            }
        }
        late.extend(self.register_again(account, &mut waiting, &here, &mut sessions));
        // Stanzas that were not yet sent to sessions on other nodes are older than everything in
        // the account's input queue, so requeue them first.
        let late = late.into_iter();
        let late =
            late.flat_map(|it| self.deliveries_to_inputs(it.session, it.batch, it.permit.as_ref()));
        let mut own: VecDeque<QueuedInput> = late.collect();
        if let Some(remote) = &mut self.local.remote {
            own.extend(remote.return_queue(account, waiting, &mut self.local.sessions));
        }
        self.register_and_send(account, sessions, ended, sent, own);
        for (session, batch) in held {
            self.local
                .dispatcher
                .follow_ups
                .undelivered(account, session, batch, None);
        }
    }

    /// Removes the entry of a session that is on another node, and returns the stanzas not yet sent to it.
    fn remove_remote_session(
        &mut self,
        account: &BareJid,
        id: SessionId,
        state: &Bytes,
    ) -> Option<UnsentDeliveries> {
        let port = self.local.sessions.ports.get_mut(&id)?;
        let permit = FlowControlPermit::merge(std::mem::take(&mut port.permits));
        let unsent = |batch| UnsentDeliveries {
            session: id,
            batch,
            permit,
        };
        if port.is_local() {
            return Some(unsent(self.remove_local_session(account, id)));
        }
        if let Some(remote_port) = &port.remote_port {
            // Send the session's state to the session's node, which passes it on to the account's
            // next node.
            remote_port.send_state(state.clone(), None);
        }
        let rest = std::mem::take(&mut port.outgoing);
        self.local.sessions.ports.remove(&id);
        Some(unsent(rest))
    }

    /// Removes the session registrations from the input queue of an account that is leaving this
    /// node, because the sessions must register with its next node instead.
    ///
    /// Adds the ids of the local sessions to `sessions`. Returns the stanzas not yet sent to the
    /// sessions on other nodes.
    fn register_again(
        &mut self,
        account: &BareJid,
        waiting: &mut VecDeque<QueuedInput>,
        here: &BTreeSet<SessionId>,
        sessions: &mut Vec<SessionId>,
    ) -> Vec<UnsentDeliveries> {
        let mut late = Vec::new();
        waiting.retain(|(input, _)| {
            let AccountInput::Registered(registered) = input else {
                return true;
            };
            for session in registered {
                let id = session.key.id;
                if !here.contains(&id) {
                    late.extend(self.remove_remote_session(account, id, &session.state));
                } else if !sessions.contains(&id) {
                    let (state, rows) = (session.state.clone(), session.unconfirmed.clone());
                    self.local
                        .sessions
                        .cache_state(id, state, rows, &session.confirmed);
                    sessions.push(id);
                }
            }
            false
        });
        late
    }
}
