//! Handles sessions and stanzas that are on another node than their account's *home*, the actor for its stanzas.
//!
//! On each node, one *shard* (a worker thread's actor) handles all traffic of an account. If the home is on another
//! node, the shard forwards the stanzas from and to the account there. A single node uses none of this.
//!
//! **A home that has moved** returns its unprocessed inputs. The sender waits for them, and resends them to the next
//! home ahead of newer ones, so the order from one node to one account never changes. `homes` is the sender's side,
//! `leaving` the home's.
//!
//! **A new home** reads the store, and waits until all nodes have registered their sessions of the account:
//! `registering`.
//!
//! `messages` converts inputs to peer messages and back, and `returned` handles returned ones. `sessions` and
//! `remote_session` cover remote sessions of local homes; `local_sessions` covers local sessions of remote homes.

mod early_presence;
mod homes;
mod late_presence;
mod leaving;
mod local_sessions;
mod messages;
mod registering;
mod releasing;
mod remote_session;
mod returned;
mod sessions;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use rookery_accounts::{AccountInput, DeduplicationIdGenerator, InputQueue, InputSourceAndPermit};
use rookery_delivery::{
    ClusterPeerRouting, DomainServices, FlowControlPermit, InFlightCounter, NodeId, PeerMessage,
    SessionCloseReason, SessionId, StanzaSourceNode,
};
use rookery_homes::PeerMessagesToReturn;
use rookery_lifecycle::Clock;
use rookery_stanza::BareJid;

use super::WorkerLocalAccounts;
use super::slots::LoadedAccountTable;
use crate::metrics::RouterMetrics;

use homes::AccountOnOtherNode;
use releasing::PendingResourceRelease;
pub(super) use remote_session::RemoteSession;

/// Routes stanzas and events to the node that owns their account, and moves accounts between nodes.
///
/// The router calls the local accounts, and they never call it. Its state is [`ShardClusterState`],
/// which they also read.
pub(super) struct AccountToNodeRouter<'a> {
    pub(super) local: &'a mut WorkerLocalAccounts,
}

/// One worker thread's cluster state: accounts on other nodes, accounts that are moving between
/// nodes, and nodes that are down.
pub(super) struct ShardClusterState {
    nodes: Arc<dyn ClusterPeerRouting>,
    services: DomainServices,
    clock: Clock,
    metrics: RouterMetrics,
    /// Generates deduplication ids for the messages of local clients whose account is on another
    /// node.
    ingress: DeduplicationIdGenerator,
    /// The accounts on other nodes that this node has recently sent to, or that have sessions here.
    homes: HashMap<BareJid, AccountOnOtherNode>,
    /// Stanzas and events of local sessions that are held back after their account has moved. They
    /// must not overtake earlier stanzas that are still passing through its former node.
    held_inputs: BTreeMap<BareJid, InputsHeldDuringAccountMove>,
    /// Accounts on this node that are moving to another node, or may have to.
    leaving: BTreeSet<BareJid>,
    /// Accounts that have moved to this node and wait for their sessions to register.
    awaiting_registrations: BTreeSet<BareJid>,
    /// Ended local sessions that the routing table still lists. Their account's new home must not wait for them.
    unbound: BTreeMap<SessionId, BareJid>,
    /// Unprocessed stanzas and events for accounts that have moved away. They are sent back to the
    /// nodes that they came from after the current actor message.
    pub(super) returns: PeerMessagesToReturn,
    /// Accounts whose new node has asked this node to register its sessions. That node needs an
    /// answer even if there are no sessions here.
    registration_requests: BTreeSet<BareJid>,
    /// Nodes that are down. Their late messages are ignored.
    down_nodes: BTreeSet<NodeId>,
    /// When a node last went down.
    pub(super) last_failover: Option<Instant>,
    /// Ended sessions whose resource (full JID) is still reserved.
    released: Vec<PendingResourceRelease>,
    /// Accounts whose sessions must be closed later, because the account is moving between nodes or
    /// does not know all its sessions yet.
    closing: Vec<(BareJid, SessionCloseReason)>,
    /// Local sessions with a long output queue whose account is on another node. The flag says
    /// whether that node has been told to slow down.
    congested: Vec<(SessionId, bool)>,
    early_presence: early_presence::EarlyPresence,
}

/// Stanzas and events that sessions sent after their account moved to another node, held back so
/// that they do not overtake earlier ones. The sessions' flow control bounds their number.
#[derive(Debug, Default)]
struct InputsHeldDuringAccountMove {
    /// Counts the sessions' earlier stanzas that are still in flight through each of the account's
    /// former nodes.
    former: Vec<InFlightCounter>,
    waiting: InputQueue,
}

/// The destination of an input for an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AccountInputDestination {
    /// The account is on this node.
    Here,
    /// The account is on the given node.
    OnNode(NodeId),
    /// Hold the stanza or event back: the account's former node may still return earlier ones,
    /// which must be resent first.
    Hold,
    /// Send the stanza or event back to the node that sent it, because this node does not own the
    /// account.
    ReturnToSender,
}

// === impl ShardClusterState ===

impl ShardClusterState {
    /// Creates the cluster state of a shard. `ingress`, the prefix of deduplication ids, must be globally unique.
    pub(super) fn new(
        nodes: Arc<dyn ClusterPeerRouting>,
        services: DomainServices,
        clock: Clock,
        metrics: RouterMetrics,
        ingress: u64,
    ) -> Self {
        Self {
            nodes,
            services,
            clock,
            metrics,
            ingress: DeduplicationIdGenerator::new(ingress),
            homes: HashMap::new(),
            held_inputs: BTreeMap::new(),
            leaving: BTreeSet::new(),
            awaiting_registrations: BTreeSet::new(),
            unbound: BTreeMap::new(),
            returns: PeerMessagesToReturn::default(),
            registration_requests: BTreeSet::new(),
            down_nodes: BTreeSet::new(),
            last_failover: None,
            released: Vec::new(),
            closing: Vec::new(),
            congested: Vec::new(),
            early_presence: BTreeMap::new(),
        }
    }

    /// Decides whether an input for an account is handled here, forwarded, held or returned.
    fn location(
        &mut self,
        account: &BareJid,
        source: StanzaSourceNode,
        slots: &mut LoadedAccountTable,
    ) -> AccountInputDestination {
        if source == StanzaSourceNode::Here
            && let Some(location) = self.known_location(account)
        {
            return location;
        }
        if let StanzaSourceNode::Node { node, .. } = source
            && self.returns.is_returning(node, account)
        {
            return AccountInputDestination::ReturnToSender;
        }
        let there = self.nodes.home(account);
        // An account that is about to move still queues stanzas and events here, so that they all
        // reach its next node in order.
        if let Some(slot) = slots.of(account) {
            if there.is_some() {
                self.mark_if_leaving(account, slots);
            } else if slot.home.account.is_idle() {
                self.await_moved_sessions(slot);
            }
            return AccountInputDestination::Here;
        }
        match (there, source) {
            (None, _) => AccountInputDestination::Here,
            (Some(node), StanzaSourceNode::Here) => AccountInputDestination::OnNode(node),
            (Some(_), StanzaSourceNode::Node { .. }) => AccountInputDestination::ReturnToSender,
        }
    }

    /// Whether the routing table lists any session of the account.
    pub(super) fn has_sessions(&self, account: &BareJid) -> bool {
        !self.nodes.sessions(account).is_empty()
    }

    /// Whether any work is waiting, such as an account's move to another node, so that the retry
    /// timer must run.
    pub(super) fn is_waiting(&self) -> bool {
        !self.leaving.is_empty()
            || !self.awaiting_registrations.is_empty()
            || !self.held_inputs.is_empty()
            || !self.released.is_empty()
            || !self.congested.is_empty()
    }

    /// Whether an account is about to move to another node, or any other work waits for another
    /// node.
    pub(super) fn is_sending(&self) -> bool {
        self.is_waiting() || self.homes.values().any(|it| it.outbox.is_moving())
    }

    /// The number of messages that are held for other nodes.
    pub(super) fn messages(&self) -> i64 {
        let waiting = self.homes.values().map(AccountOnOtherNode::messages);
        let behind = self.held_inputs.values().map(|it| it.waiting.messages());
        waiting.sum::<i64>() + behind.sum::<i64>()
    }

    /// The fencing token (epoch) for an account that is loaded on this node. The store rejects
    /// writes with an older token. 0 if another node owns the account.
    pub(super) fn epoch(&self, account: &BareJid) -> u64 {
        self.nodes.epoch(account).unwrap_or_default()
    }
}

// === impl AccountToNodeRouter ===

impl AccountToNodeRouter<'_> {
    /// Routes a stanza or event that arose on this node to the account's actor, on any node.
    pub(super) fn input(
        &mut self,
        account: &BareJid,
        input: AccountInput,
        permit: Option<FlowControlPermit>,
    ) {
        if self.local.remote.is_none() {
            return self.local.submit_input(account, input, permit.into());
        }
        self.route_input(account, input, permit.into());
    }

    /// Routes a stanza or event to the account's actor, on any node.
    pub(super) fn route_input(
        &mut self,
        account: &BareJid,
        input: AccountInput,
        cause: InputSourceAndPermit,
    ) {
        if cause.source == StanzaSourceNode::Here
            && input.is_of_session()
            && let Some(remote) = &mut self.local.remote
            && let Some(behind) = remote.held_inputs.get_mut(account)
        {
            return behind.waiting.push_back((input, cause));
        }
        let location = self.location(account, cause.source);
        match location {
            AccountInputDestination::Here => {
                // The account may have left and come back unnoticed by the session's node. Opening it asks that node for
                // the session's state, which the unavailable presence needs.
                if let AccountInput::Unbound { session, .. } = &input
                    && let Some(remote) = &self.local.remote
                    && self.local.slots.find(account).is_none()
                    && remote.lives_elsewhere(account, session.id)
                {
                    self.local.open(account);
                }
                self.local.submit_input(account, input, cause);
            }
            AccountInputDestination::OnNode(node) => {
                self.send_to_home(node, account, input, cause.permit);
            }
            AccountInputDestination::Hold => self.hold_until_recalled(account, input, cause),
            AccountInputDestination::ReturnToSender => {
                if let Some(remote) = &mut self.local.remote {
                    remote.return_input(account, &input, cause, &mut self.local.sessions);
                }
            }
        }
    }

    fn location(&mut self, account: &BareJid, source: StanzaSourceNode) -> AccountInputDestination {
        // Every node handles stanzas to a host's own domain itself, so look up the owner node only
        // for a JID with a localpart.
        match self
            .local
            .remote
            .as_mut()
            .filter(|_| account.local().is_some())
        {
            Some(remote) => remote.location(account, source, &mut self.local.slots),
            None => AccountInputDestination::Here,
        }
    }

    /// Runs periodic maintenance: drops unused entries for accounts on other nodes, retries storing
    /// delivery confirmations, and resends deferred requests to close an account's sessions.
    pub(super) fn sweep_remote(&mut self) {
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        let nodes = Arc::clone(&remote.nodes);
        remote.homes.retain(|account, home| {
            let is_listed = |id| nodes.sessions(account).iter().any(|(key, _)| key.id == id);
            home.ended.retain(|it| is_listed(it.key.id));
            home.is_needed(&*nodes)
        });
        super::shrink_if_sparse(&mut remote.homes);
        (remote.unbound).retain(|id, account| nodes.moved_sessions(account).contains(id));
        let closing = std::mem::take(&mut remote.closing);
        // Also retry the failed writes of delivery confirmations that an account has inherited from
        // its previous node.
        let unpersisted = self
            .local
            .slots
            .watched()
            .filter(|slot| slot.home.account.has_unpersisted_confirmations());
        self.local
            .unpersisted
            .extend(unpersisted.map(|slot| slot.home.account.jid().clone()));
        for (account, reason) in closing {
            self.close_account_anywhere(&account, reason, InputSourceAndPermit::default());
        }
    }

    /// Closes the sessions of an account, whichever node owns the account.
    pub(super) fn close_account_anywhere(
        &mut self,
        account: &BareJid,
        reason: SessionCloseReason,
        cause: InputSourceAndPermit,
    ) {
        match self.location(account, cause.source) {
            AccountInputDestination::OnNode(node) => {
                let message = PeerMessage::CloseAccount(account.clone(), reason);
                self.post(node, [account], message, cause.permit);
            }
            AccountInputDestination::ReturnToSender => {
                if let Some(remote) = &mut self.local.remote {
                    remote
                        .returns
                        .return_item(account, cause.source, cause.permit);
                }
            }
            AccountInputDestination::Here
                if self
                    .local
                    .slots
                    .of(account)
                    .is_none_or(|slot| slot.knows_sessions()) =>
            {
                self.local.close_account(account, reason);
            }
            // The account is moving between nodes, or does not know all its sessions yet, so close
            // them later.
            AccountInputDestination::Here | AccountInputDestination::Hold => {
                if let Some(remote) = &mut self.local.remote {
                    remote.closing.push((account.clone(), reason));
                }
            }
        }
    }

    /// Advances all work that waits for other nodes.
    pub(super) fn advance_remote(&mut self) {
        if let Some(remote) = &self.local.remote {
            if !remote.leaving.is_empty() || !remote.released.is_empty() {
                self.local.store.confirmations.hurry();
            }
            self.advance_leaving();
            self.advance_registrations();
            self.release_held_inputs();
            self.report_backpressure();
        }
    }
}

impl fmt::Debug for ShardClusterState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardClusterState")
            .field("homes", &self.homes.len())
            .finish_non_exhaustive()
    }
}
