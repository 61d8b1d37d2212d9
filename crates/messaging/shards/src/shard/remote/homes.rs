//! Sends inputs to an account's *home* (its actor) on another node, and keeps them in order while that home moves.

use std::collections::{BTreeMap, VecDeque};

use rookery_accounts::{AccountInput, InputSourceAndPermit, QueuedInput};
use rookery_delivery::{
    ClusterPeerRouting, FlowControlPermit, InFlightCounter, NodeId, PeerEnvelope, PeerMessage,
    ReturnedPeerMessages, SessionId, SessionKey, SessionRegistration,
};
use rookery_homes::PerRecipientOutbox;
use rookery_stanza::{BareJid, Condition};

use super::AccountToNodeRouter;
use super::{AccountInputDestination, InputsHeldDuringAccountMove, ShardClusterState};
use crate::metrics::StaleRouteAction;

/// This node's record of an account that another node owns.
#[derive(Debug)]
pub(super) struct AccountOnOtherNode {
    pub(super) outbox: PerRecipientOutbox<QueuedInput>,
    /// The account's sessions that are on this node.
    pub(super) sessions: Vec<SessionId>,
    /// The state of ended sessions whose unbind the account's node has not confirmed yet. If the
    /// account moves first, its next node needs this state to send their unavailable presence.
    pub(super) ended: Vec<SessionRegistration>,
    /// Counts the local sessions' stanzas that are in flight to the account's node.
    pub(super) sent: InFlightCounter,
}

// === impl AccountOnOtherNode ===

impl AccountOnOtherNode {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            outbox: PerRecipientOutbox::new(node),
            sessions: Vec::new(),
            ended: Vec::new(),
            sent: InFlightCounter::default(),
        }
    }

    /// The number of `<message/>` stanzas that wait in the outbox for this account.
    pub(super) fn messages(&self) -> i64 {
        self.outbox.items().map(|(input, _)| input.messages()).sum()
    }

    /// Whether this record of a remote account must be kept: the account has sessions on this node,
    /// or its node has yet to acknowledge messages or unbinds from this one.
    pub(super) fn is_needed(&self, nodes: &dyn ClusterPeerRouting) -> bool {
        !self.sessions.is_empty()
            || !self.ended.is_empty()
            || !self
                .outbox
                .is_idle(nodes.settled_up_to(self.outbox.owner()))
    }
}

// === impl ShardClusterState ===

impl ShardClusterState {
    /// Decides how to route to an account that was last known to be on another node: send to that
    /// node, or hold back because the account has moved. `None` if no such node is on record.
    pub(super) fn known_location(&mut self, account: &BareJid) -> Option<AccountInputDestination> {
        let home = self.homes.get(account)?;
        if home.outbox.is_moving() {
            return Some(AccountInputDestination::Hold);
        }
        let there = self.nodes.home(account);
        if there == Some(home.outbox.owner()) {
            return there.map(AccountInputDestination::OnNode);
        }
        if home.is_needed(&*self.nodes) {
            self.recall(account);
            return Some(AccountInputDestination::Hold);
        }
        self.homes.remove(account);
        None
    }

    /// Asks the account's former node to return the stanzas and events that it has not processed.
    pub(super) fn recall(&mut self, account: &BareJid) {
        let Some(home) = self.homes.get_mut(account) else {
            return;
        };
        if !home.outbox.recall() {
            return;
        }
        let recall = PeerEnvelope::from(PeerMessage::Recall(account.clone()));
        // A failed send needs no handling: the node is down, and its unacknowledged messages are resent anyway.
        if let Ok(number) = self.nodes.post(home.outbox.owner(), recall) {
            home.outbox.posted(number);
        }
    }

    /// The key of a session whose unbind is in `waiting` or is held back, and so will reach the account's next node.
    pub(super) fn pending_unbind(
        &self,
        account: &BareJid,
        id: SessionId,
        waiting: &VecDeque<QueuedInput>,
    ) -> Option<SessionKey> {
        let held = self.held_inputs.get(account);
        let held = held.and_then(|held| held.waiting.find(|it| it.ends(id)));
        let queued = waiting.iter().map(|(input, _)| input);
        let mut inputs = queued.chain(held.map(|(_, input)| input));
        inputs.find_map(|input| match input {
            AccountInput::Unbound { session, .. } if session.id == id => Some(session.clone()),
            _ => None,
        })
    }

    /// Removes the inputs that have waited too long for other nodes.
    pub(in crate::shard) fn take_overdue(
        &mut self,
        before: std::time::Instant,
    ) -> Vec<QueuedInput> {
        let is_overdue =
            |(input, cause): &QueuedInput| input.is_overdue(cause.permit.as_ref(), before);
        let moving = self.homes.iter_mut();
        let moving: BTreeMap<_, _> = moving.filter(|(_, it)| it.outbox.is_moving()).collect();
        let held = moving.into_values();
        let held = held.flat_map(|home| home.outbox.take_overdue(is_overdue));
        let behind = self.held_inputs.values_mut();
        held.chain(behind.flat_map(|it| it.waiting.take_overdue(before)))
            .collect()
    }
}

// === impl AccountToNodeRouter ===

impl AccountToNodeRouter<'_> {
    /// Holds back a stanza or event until the account's former node has returned the earlier ones,
    /// so that order is preserved.
    pub(super) fn hold_until_recalled(
        &mut self,
        account: &BareJid,
        input: AccountInput,
        cause: InputSourceAndPermit,
    ) {
        let config = self.local.env.config.get();
        let (inputs, bytes) = (config.waiting_stanzas, config.waiting_bytes);
        let remote = self.local.remote.as_mut();
        let home = remote.and_then(|remote| remote.homes.get_mut(account));
        let Some(AccountOnOtherNode { outbox, .. }) = home.filter(|it| it.outbox.is_moving())
        else {
            return self.route_input(account, input, cause);
        };
        if input.may_be_refused() && !outbox.has_room(input.size(), inputs, bytes) {
            self.local.metrics.count_full_account_queue(account);
            return self
                .local
                .refuse(input, Condition::ResourceConstraint, cause.permit.as_ref());
        }
        outbox.hold(input.size(), (input, cause));
    }

    /// Handles the stanzas and events that an account's former node has returned unprocessed.
    pub(super) fn handle_returned(&mut self, from: NodeId, back: &ReturnedPeerMessages) {
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        let envelopes = remote.nodes.take_back(from, &back.unprocessed);
        for envelope in envelopes {
            self.local
                .metrics
                .stale
                .of(StaleRouteAction::Forwarded)
                .increment();
            self.requeue_returned(from, envelope, PerRecipientOutbox::returned);
        }
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        let home = remote.homes.get_mut(&back.key);
        let outbox = home.map(|home| &mut home.outbox);
        let Some(outbox) = outbox.filter(|it| it.owner() == from && it.is_moving()) else {
            return;
        };
        outbox.recall_answered(back.last_examined);
        if outbox.is_recalled() {
            self.finish_move(&back.key);
        } else {
            remote.recall(&back.key);
        }
    }

    /// Queues a message for resending, after the node `from` has returned it unprocessed or has
    /// gone down. The message goes into the outbox of each account that it is addressed to.
    fn requeue_returned(
        &mut self,
        from: NodeId,
        envelope: PeerEnvelope,
        put: fn(&mut PerRecipientOutbox<QueuedInput>, u64, QueuedInput),
    ) {
        let number = envelope.number;
        for (account, input, cause) in self.inputs_of(envelope) {
            (0..input.messages()).for_each(|_| self.local.metrics.count_accepted());
            let remote = self.local.remote.as_mut();
            let home = remote.and_then(|remote| remote.homes.get_mut(&account));
            match home.filter(|home| home.outbox.owner() == from) {
                Some(home) => put(&mut home.outbox, number, (input, cause)),
                None => self.resend(&account, input, cause),
            }
        }
    }

    /// Resends an input that the account's previous node did not acknowledge. It goes ahead of any
    /// inputs that are held back for the account, because those are newer.
    fn resend(&mut self, account: &BareJid, input: AccountInput, cause: InputSourceAndPermit) {
        let remote = self.local.remote.as_mut().filter(|_| input.is_of_session());
        match remote.and_then(|remote| remote.held_inputs.get_mut(account)) {
            Some(behind) => behind.waiting.push_redo((input, cause)),
            None => self.route_input(account, input, cause),
        }
    }

    /// Completes an account's move to another node: registers this node's sessions there, then
    /// sends the inputs that were queued during the move.
    fn finish_move(&mut self, account: &BareJid) {
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        let Some(home) = remote.homes.remove(account) else {
            return;
        };
        let mut waiting = home.outbox.into_items();
        // The handover tells which of the messages have already caused a notification.
        (waiting.make_contiguous()).sort_by_key(|(input, _)| !input.is_handover());
        let (ended, unbound): (Vec<_>, Vec<_>) = (home.ended.into_iter()).partition(|it| {
            remote
                .pending_unbind(account, it.key.id, &waiting)
                .is_some()
        });
        (remote.unbound).extend(unbound.iter().map(|it| (it.key.id, account.clone())));
        self.register_and_send(account, home.sessions, ended, home.sent, waiting);
    }

    /// Registers the local sessions with the account's new node, then sends that node the queued
    /// stanzas and events.
    pub(super) fn register_and_send(
        &mut self,
        account: &BareJid,
        mut sessions: Vec<SessionId>,
        ended: Vec<SessionRegistration>,
        sent: InFlightCounter,
        waiting: VecDeque<QueuedInput>,
    ) {
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        sessions.retain(|id| ended.iter().all(|it| it.key.id != *id));
        if !sent.is_drained() {
            let behind = remote.held_inputs.entry(account.clone()).or_default();
            behind.former.push(sent);
        }
        for id in &sessions {
            let is_its =
                |(input, _): &&QueuedInput| matches!(input, AccountInput::Suspend(it) if it == id);
            if let Some(port) = self.local.sessions.ports.get_mut(id) {
                // Recount the session's unanswered requests to pause deliveries. The account's
                // previous node will never answer, so count only the requests that are about to be
                // resent to the new node.
                port.suspension.unanswered = waiting.iter().filter(is_its).count();
            }
        }
        match remote.homes.get_mut(account) {
            // The account has moved twice: from another node to this one, and away again. The first
            // node has yet to return the stanzas that it did not process, so register the sessions
            // only once those are back.
            Some(home) if home.outbox.is_moving() => {
                home.sessions.retain(|id| !sessions.contains(id));
                home.sessions.extend(sessions);
                home.ended.extend(ended);
            }
            _ => self.register_own(account, sessions, ended, &waiting),
        }
        for (input, cause) in waiting {
            self.route_input(account, input, cause);
        }
    }

    /// Sends the inputs that were held back after an account moved to another node. An account's
    /// inputs are released once its previous nodes have finished with all earlier stanzas.
    pub(super) fn release_held_inputs(&mut self) {
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        let is_over = |behind: &InputsHeldDuringAccountMove| {
            behind.former.iter().all(InFlightCounter::is_drained)
        };
        let over = remote
            .held_inputs
            .iter()
            .filter(|(_, behind)| is_over(behind));
        let over: Vec<BareJid> = over.map(|(account, _)| account.clone()).collect();
        for account in over {
            let remote = self.local.remote.as_mut();
            let behind = remote.and_then(|remote| remote.held_inputs.remove(&account));
            let mut behind = behind.unwrap_or_default();
            for (input, cause) in behind.waiting.take() {
                self.route_input(&account, input, cause);
            }
        }
    }

    /// Attaches a counter to the flow-control permit of a local session's stanzas. The counter
    /// tracks how many stanzas are in flight to the node that currently owns the account.
    pub(super) fn count_sent(
        &mut self,
        account: &BareJid,
        permit: Option<FlowControlPermit>,
    ) -> Option<FlowControlPermit> {
        let (permit, remote) = (permit?, self.local.remote.as_ref());
        let home = remote.and_then(|remote| remote.homes.get(account));
        Some(match home {
            Some(home) => permit.counted_on(&home.sent),
            None => match self.local.slots.of(account) {
                Some(slot) => permit.counted_on(&slot.shared().sent),
                None => permit,
            },
        })
    }

    /// Handles a node going down: registers local sessions with their accounts' new nodes, and
    /// resends the messages that the dead node has not acknowledged.
    pub(in crate::shard) fn node_down(&mut self, node: NodeId, mut unsettled: Vec<PeerEnvelope>) {
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        remote.down_nodes.insert(node);
        remote.last_failover = Some(remote.clock.now().into_std());
        remote.returns.forget(node);
        // A session that outlives the node has moved away, and it moves only after it has received all deliveries.
        unsettled.retain(|envelope| match &envelope.message {
            PeerMessage::ToSession(session, _) => {
                let listed = remote.nodes.sessions(&session.jid.bare());
                listed.iter().all(|(key, _)| key.id != session.id)
            }
            _ => true,
        });
        for envelope in unsettled {
            if let Some(mut envelope) = self.bounce_requests(envelope) {
                self.stamp_resent_messages(&mut envelope);
                let stale = self.local.metrics.stale.of(StaleRouteAction::Rerouted);
                stale.add(super::returned::count(&envelope.message, |_| true));
                self.requeue_returned(node, envelope, PerRecipientOutbox::unsettled);
            }
        }
        let homes = self.local.remote.iter().flat_map(|remote| &remote.homes);
        let moved = homes.filter(|(_, home)| home.outbox.owner() == node);
        let mut moved: Vec<BareJid> = moved.map(|(account, _)| account.clone()).collect();
        // A fixed order keeps simulation runs reproducible.
        moved.sort_unstable();
        for account in moved {
            self.finish_move(&account);
        }
        let remote = self.local.remote.as_ref();
        for session in remote
            .map(|it| it.sessions_lost_with(node, &self.local.sessions))
            .unwrap_or_default()
        {
            self.local.dispatcher.follow_ups.unbound(session);
        }
        self.advance_registrations();
    }
}
