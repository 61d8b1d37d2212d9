//! Models of the consensus log, of the voters and of the network between nodes.
//!
//! All other cluster code is the server's own (`rookery_cluster`).

mod consensus;
mod leases;
mod member;
mod network;

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_cluster::{
    AppliedRaftEntry, ClusterRouter, ClusterRouterDependencies, ClusterSessionTransfer,
    PeerForwarder, PeerQueueLimits, ProposalQueue, ResourceConflictPolicy, SessionTransferService,
};
use rookery_delivery::{ClusterEventHandler, DomainServices, SessionId};
use rookery_lifecycle::TaskScope;
use rookery_routing::{MemberId, RoutingCommand};
use rookery_stanza::BareJid;
use rookery_telemetry::MetricRegistry;
use tokio::sync::mpsc;

use consensus::ConsensusLog;
use leases::{LeaseNetwork, LeaseNode};
use member::Member;
use network::{Endpoint, Network};

use crate::context::RunContext;
use crate::node::NodeProcess;

/// Cluster state that outlives node processes.
#[derive(Debug)]
pub(crate) struct Cluster {
    context: Arc<RunContext>,
    consensus: Arc<ConsensusLog>,
    network: Arc<Network>,
    leases: Arc<LeaseNetwork>,
    members: Vec<MemberId>,
}

/// A node process's handle to the cluster.
#[derive(Debug)]
pub(crate) struct ClusterHandle {
    pub(crate) view: Arc<ClusterRouter>,
    events: Mutex<Option<mpsc::Receiver<AppliedRaftEntry>>>,
    member: Arc<Member>,
    lease: Arc<LeaseNode>,
}

// === impl Cluster ===

impl Cluster {
    /// Creates a cluster with `nodes` admitted members, none of them running.
    pub(crate) fn new(context: &Arc<RunContext>, nodes: usize) -> Arc<Self> {
        let consensus = Arc::<ConsensusLog>::default();
        let members = (0..nodes).map(|node| consensus.admit(node)).collect();
        Arc::new(Self {
            context: Arc::clone(context),
            consensus,
            network: Arc::default(),
            leases: LeaseNetwork::new(),
            members,
        })
    }

    /// Registers a new process of a node, which replaces its former one.
    pub(crate) fn join(
        &self,
        node: usize,
        process: &Arc<NodeProcess>,
        registry: &MetricRegistry,
        scope: &TaskScope,
    ) -> ClusterHandle {
        let id = self.members[node];
        let member = Member::register(&self.context, &self.consensus, process, (node, id));
        let (run, table) = (member.run, Arc::clone(&member.table));
        let peers = self.network.of(&self.context, process, node, run);
        let settings = if self.context.setup.has_short_queues {
            PeerQueueLimits {
                messages: 40,
                ..PeerQueueLimits::default()
            }
        } else {
            PeerQueueLimits::default()
        };
        let forwarder = PeerForwarder::new(
            settings,
            member.clone(),
            run,
            peers.clone(),
            registry,
            scope,
        );
        let exit = SessionTransferService::default();
        let endpoint = Endpoint {
            process: Arc::clone(process),
            forwarder: forwarder.clone(),
            exit: exit.clone(),
        };
        self.network.connect(node, endpoint);
        let events = member.start(scope);
        let proposals = ProposalQueue::start(member.clone(), run, scope).unwrap();
        let view = ClusterRouter::new(ClusterRouterDependencies {
            member: id,
            run,
            first_epoch: 0,
            table,
            forwarder,
            proposals,
            peers,
            sessions_service: exit,
        });
        ClusterHandle {
            view,
            events: Mutex::new(Some(events)),
            lease: self.leases.start(id, &member, scope),
            member,
        }
    }

    /// Records that a node's process has stopped, as it does itself at the end of its shutdown.
    pub(crate) fn leave(&self, joined: &ClusterHandle) {
        self.consensus.add(RoutingCommand::Down(joined.member.run));
    }

    /// Returns the sessions of an account that the leader's routing table lists on live nodes.
    pub(crate) fn sessions(&self, account: &BareJid) -> Vec<SessionId> {
        let routes = self.consensus.table.routes(account).into_iter();
        routes.map(|route| route.session_ref.session).collect()
    }

    /// Marks a node as serving or draining.
    pub(crate) fn serve(&self, node: usize, serves: bool) {
        let id = self.members[node];
        let command = if serves {
            RoutingCommand::Serve(id)
        } else {
            RoutingCommand::Drain(id)
        };
        self.consensus.add(command);
    }
}

// === impl ClusterHandle ===

impl ClusterHandle {
    pub(crate) fn holds_lease(&self) -> bool {
        self.lease.holds()
    }

    pub(crate) fn is_declared_dead(&self) -> bool {
        let members = self.member.consensus.table.members();
        members.has_ended(self.member.run)
    }

    /// Starts passing cluster events and stanzas from other nodes to this node's account actors (`homes`) and services.
    pub(crate) fn open(
        &self,
        homes: Arc<dyn ClusterEventHandler>,
        services: DomainServices,
        scope: &TaskScope,
    ) {
        let events = self.events.lock().take().unwrap();
        let opened = (self.view).open(homes, services, events, scope);
        opened.unwrap();
    }

    /// Returns the interface through which this node's sessions reach other nodes.
    pub(crate) fn peer_sessions(&self) -> ClusterSessionTransfer {
        ClusterSessionTransfer::new(Arc::clone(&self.view))
    }
}

/// Policy for a bind request whose resource another session holds.
pub(crate) const CONFLICT_POLICY: ResourceConflictPolicy = ResourceConflictPolicy::Displace;
