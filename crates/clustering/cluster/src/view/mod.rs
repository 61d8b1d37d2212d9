//! The cluster as seen by this node's sessions and *homes* (the actors that each handle one account or room).
//!
//! * [`ClusterRouter`] connects homes to other nodes: it looks up homes in the routing table and queues peer messages;
//! * [`ClusterSessionBinder`] connects sessions to homes: it reserves the XMPP resource in the Raft log before the home
//!   binds it, and frees it after the home releases the session;
//! * [`ClusterSessionTransfer`] moves sessions between nodes;
//! * `service` handles the peers' requests to move a session;
//! * `draining` moves all sessions off this node;
//! * `rebalancing` moves some sessions to less loaded nodes;
//! * `incoming` holds sessions that are moving here;
//! * `events` handles the routing table's events.

mod binding;
mod departures;
mod draining;
mod events;
mod homes;
mod incoming;
mod moving;
mod peer_sessions;
pub(crate) mod rebalancing;
mod service;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_delivery::{
    ClusterEventHandler, ClusterPeerRouting, ComponentRouteRegistrar, DomainServices,
    LocalSessions, NodeId, PeerEnvelope, SessionId, SessionKey, UnprocessedPeerMessageRef,
};
use rookery_lifecycle::{TaskScope, TaskSpawnError};
use rookery_routing::{
    ClusterRoutingTable, MemberId, MemberState, NodeProcessId, RouteChange, RoutedSessionKey,
    SessionRoute,
};
use rookery_stanza::BareJid;
use rookery_wire::sessions::RelayRequest;
use tokio::sync::{mpsc, watch};
use tonic::Status;

use crate::forwarding::PeerForwarder;
use crate::peer_api::PeerRpcClient;
use crate::proposals::ProposalQueue;
use crate::raft::machine::AppliedRaftEntry;

use binding::PendingBinds;
pub use draining::SessionDrainOutcome;
pub use homes::{ClusterSessionBinder, ResourceConflictPolicy};
pub use peer_sessions::ClusterSessionTransfer;
pub use service::SessionTransferService;

/// The parts from which a node builds its [`ClusterRouter`].
#[derive(Debug)]
pub struct ClusterRouterDependencies {
    /// This node's member id.
    pub member: MemberId,
    /// The id under which this node process is registered in the cluster.
    pub run: NodeProcessId,
    /// The starting value of this cluster's fencing tokens (epochs) for store writes. It exceeds
    /// every token of an earlier cluster.
    pub first_epoch: u64,
    /// This node's copy of the routing table.
    pub table: Arc<ClusterRoutingTable>,
    /// The queues for peer messages.
    pub forwarder: PeerForwarder,
    /// The queue for changes to the table.
    pub proposals: ProposalQueue,
    /// The client for RPCs to other nodes.
    pub peers: Arc<dyn PeerRpcClient>,
    /// The service for session RPCs from other nodes.
    pub sessions_service: SessionTransferService,
}

/// Finds the node that owns an account or room, or hosts a session, and sends messages to that node.
#[derive(Debug)]
pub struct ClusterRouter {
    own: MemberId,
    run: NodeProcessId,
    first_epoch: u64,
    table: Arc<ClusterRoutingTable>,
    forwarder: PeerForwarder,
    proposals: ProposalQueue,
    peers: Arc<dyn PeerRpcClient>,
    sessions_service: SessionTransferService,
    pending_binds: PendingBinds,
    /// Publishes whether the routing table lists this node as joining, serving or draining.
    own_state: watch::Sender<MemberState>,
}

// === impl ClusterRouter ===

impl ClusterRouter {
    /// Creates this node's view of the cluster.
    pub fn new(run: ClusterRouterDependencies) -> Arc<Self> {
        run.table.set_own_member(run.member);
        Arc::new(Self {
            own: run.member,
            run: run.run,
            first_epoch: run.first_epoch,
            table: run.table,
            forwarder: run.forwarder,
            proposals: run.proposals,
            peers: run.peers,
            sessions_service: run.sessions_service,
            pending_binds: PendingBinds::default(),
            own_state: watch::Sender::new(MemberState::Joining),
        })
    }

    /// Starts delivering other nodes' messages and routing table events to this node's accounts, rooms and services.
    ///
    /// # Errors
    /// When the node is being stopped.
    pub fn open(
        self: &Arc<Self>,
        homes: Arc<dyn ClusterEventHandler>,
        services: DomainServices,
        events: mpsc::Receiver<AppliedRaftEntry>,
        scope: &TaskScope,
    ) -> Result<(), TaskSpawnError> {
        self.forwarder.open(Arc::clone(&homes));
        self.sessions_service.open_services(services.clone());
        let view = Arc::clone(self);
        scope.spawn(
            "routing events",
            view.process_events(events, homes, services),
        )
    }

    /// Starts the task that measures the round-trip time of stanza forwarding to the other nodes. It sends no probes
    /// while this node is joining or draining.
    ///
    /// # Errors
    /// When the node is being stopped.
    pub fn probe_others(self: &Arc<Self>, scope: &TaskScope) -> Result<(), TaskSpawnError> {
        let view = Arc::clone(self);
        let others = {
            let view = Arc::clone(self);
            move || match *view.own_state.borrow() {
                MemberState::Serving => view.others(),
                MemberState::Joining | MemberState::Draining => Vec::new(),
            }
        };
        scope.spawn("probes", async move {
            view.forwarder.probe_all(others).await;
        })
    }

    /// Lets other nodes fetch this node's sessions for clients that resume there.
    pub fn register_local_sessions(&self, local_sessions: Arc<dyn LocalSessions>) {
        self.sessions_service
            .open(local_sessions, Arc::clone(&self.table));
    }

    /// Sends a request to a BOSH session or a service on another node. `None` if no answer comes.
    fn relay(&self, node: NodeId, request: RelayRequest) -> BoxFuture<'static, Option<Bytes>> {
        let members = self.table.members();
        let call = || {
            let member = members.owner(run_of(node)?)?;
            Some(
                self.peers
                    .relay(member, &members.get(member)?.address, request),
            )
        };
        let call = call();
        Box::pin(async move {
            let log = |status: &Status| {
                tracing::debug!(node = node.0, %status, "cannot forward a BOSH or service request to another node");
            };
            call?.await.inspect_err(log).ok()
        })
    }

    /// Looks up a session's entry in the routing table.
    fn route(&self, session: &SessionKey) -> Option<SessionRoute> {
        let mut routes = self.table.routes(&session.jid.bare()).into_iter();
        routes.find(|route| route.session_ref.session == session.id)
    }
}

impl ClusterPeerRouting for ClusterRouter {
    fn own_id(&self) -> NodeId {
        node_id(self.run)
    }

    fn others(&self) -> Vec<NodeId> {
        let members = self.table.members();
        let runs = members.serving().filter_map(|id| members.run(id));
        runs.filter(|run| *run != self.run).map(node_id).collect()
    }

    fn home(&self, account: &BareJid) -> Option<NodeId> {
        let home = self.table.home(account)?;
        let run = self.table.members().run(home)?;
        (run != self.run).then(|| node_id(run))
    }

    fn call_service(
        &self,
        node: NodeId,
        domain: &str,
        body: Bytes,
    ) -> BoxFuture<'static, Option<Bytes>> {
        let service = domain.to_owned();
        self.relay(node, RelayRequest { body, service })
    }

    fn epoch(&self, account: &BareJid) -> Option<u64> {
        let since = self.table.is_home(account, self.own)?;
        Some(self.first_epoch.saturating_add(since))
    }

    fn retain_online(&self, accounts: &mut Vec<&BareJid>) {
        self.table.retain_online(accounts);
    }

    fn sessions(&self, account: &BareJid) -> Vec<(SessionKey, NodeId)> {
        let routes = self.table.routes(account);
        let mut sessions: Vec<(SessionKey, NodeId)> = Vec::with_capacity(routes.len());
        for route in routes {
            let Ok(jid) = account.with_resource(&route.resource) else {
                continue;
            };
            // Skip a second session with the same resource: it is not bound yet, and waits for the
            // first one to close.
            if sessions.iter().all(|(session, _)| session.jid != jid) {
                let node = node_id(route.hosting_run());
                let id = route.session_ref.session;
                sessions.push((SessionKey { jid, id }, node));
            }
        }
        sessions
    }

    fn moved_sessions(&self, account: &BareJid) -> Vec<SessionId> {
        let routes = self.table.routes(account).into_iter();
        let moved = routes.filter(|route| route.moved_to.is_some());
        moved.map(|route| route.session_ref.session).collect()
    }

    fn is_serving(&self) -> bool {
        self.table.members().serving().any(|it| it == self.own)
    }

    fn is_any_serving(&self) -> bool {
        self.table.members().serving().next().is_some()
    }

    fn is_alive(&self, node: NodeId) -> bool {
        run_of(node).is_some_and(|run| self.table.members().is_alive(run))
    }

    fn component(&self, domain: &str) -> Option<NodeId> {
        let streams = self.table.component(domain).into_iter().rev();
        let mut elsewhere = streams.filter(|stream| stream.run != self.run);
        elsewhere.next().map(|stream| node_id(stream.run))
    }

    fn post(&self, to: NodeId, envelope: PeerEnvelope) -> Result<u64, Box<PeerEnvelope>> {
        self.forwarder.post(to, envelope)
    }

    fn settled_up_to(&self, by: NodeId) -> u64 {
        self.forwarder.settled(by)
    }

    fn take_back(&self, from: NodeId, unbegun: &[UnprocessedPeerMessageRef]) -> Vec<PeerEnvelope> {
        self.forwarder.take_back(from, unbegun)
    }

    fn released(&self, session: &SessionKey) {
        if let Some(named) = session_name(session) {
            self.proposals
                .propose_in_background(RouteChange::Unbind(named));
        }
    }
}

impl ComponentRouteRegistrar for ClusterRouter {
    fn attached(&self, domain: &str, stream: u64) {
        let (domain, stream) = (domain.into(), SessionId(stream));
        self.proposals
            .propose_in_background(RouteChange::Attach { domain, stream });
    }

    fn detached(&self, domain: &str, stream: u64) {
        let (domain, stream) = (domain.into(), SessionId(stream));
        self.proposals
            .propose_in_background(RouteChange::Detach { domain, stream });
    }
}

fn node_id(run: NodeProcessId) -> NodeId {
    NodeId(run.0.into())
}

fn run_of(node: NodeId) -> Option<NodeProcessId> {
    u32::try_from(node.0).ok().map(NodeProcessId)
}

/// Converts a session's full JID and id to the key that the routing table uses.
fn session_name(session: &SessionKey) -> Option<RoutedSessionKey> {
    Some(RoutedSessionKey {
        account: session.jid.bare(),
        resource: session.jid.resource()?.into(),
        session: session.id,
    })
}
