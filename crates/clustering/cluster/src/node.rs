//! This node as a member of a cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use openraft::ServerState;
use openraft::storage::RaftLogStorage;
use parking_lot::Mutex;
use rookery_lifecycle::{Clock, Lease, StartStopProgressReporter, TaskScope};
use rookery_routing::{
    ClusterRoutingTable, MemberId, NodeProcessId, ProtocolVersionRange, RoutingCommand,
    RoutingCommandResult,
};
use rookery_storage::ClusterBootstrapStore;
use rookery_telemetry::{MetricRegistry, Tracer};
use rookery_tls::NodeTls;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};

use crate::addresses::PeerAddressResolver;
use crate::addresses::announcements::OwnNodeAddresses;
use crate::admission::{identify, load_valid_identity};
use crate::config::BootstrapMode;
use crate::directory::PeerDiscovery;
use crate::error::ClusterError;
use crate::forwarding::{ForwardingService, PeerForwarder, PeerQueueLimits};
use crate::identity::{ClusterSecret, NodeIdentity};
use crate::last_contact::LastRaftContact;
use crate::lease::ClusterLeaseState;
use crate::lease::timeout::FailureTimeout;
use crate::member::{MAX_CONCURRENT_PROPOSALS, ProposeError, RaftMember};
use crate::metrics::ClusterMetrics;
use crate::peer_api::PeerRpcClient;
use crate::peers::PeerChannels;
use crate::proposals::ProposalQueue;
use crate::raft::log::RaftLog;
use crate::raft::machine::{AppliedRaftEntry, RoutingStateMachine};
use crate::raft::network::RaftClientFactory;
use crate::raft::{self, Raft};
use crate::registration::NodeProcessRegistrar;
use crate::transport::PeerDialer;
use crate::view::{ClusterRouter, ClusterRouterDependencies, SessionTransferService};
use crate::{autopilot, listener, monitor};

/// The wire, log and snapshot versions that this node supports.
pub(crate) const VERSIONS: ProtocolVersionRange = ProtocolVersionRange { min: 1, max: 1 };

/// Everything that a node needs to join a cluster.
#[derive(Clone, Debug)]
pub struct ClusterNodeSettings {
    /// Directory of this node's identity file, Raft log and snapshots. Not shared with other nodes.
    pub directory: PathBuf,
    /// This node's advertised address, as `host:port`.
    pub address: String,
    /// Addresses of the nodes to ask for an existing cluster. Even if empty, the store may reveal other nodes.
    pub peers: Vec<String>,
    /// Whether this node may found a cluster.
    pub bootstrap: BootstrapMode,
    /// The shared store, which elects the founder and holds the nodes' addresses.
    pub claims: Arc<dyn ClusterBootstrapStore>,
    /// Id of a permanently lost cluster that a new one may replace.
    pub replaces: Option<String>,
    /// This node's own secret. If this node founds the cluster, it becomes the secret that all nodes share.
    pub secret: ClusterSecret,
    /// This node's wall clock, used to measure the clock skew of its peers.
    pub clock: Clock,
    /// The registry for the cluster's metrics.
    pub registry: MetricRegistry,
    /// Mutual TLS between nodes. Without it, anyone who reaches `address` is trusted as a node.
    pub tls: Option<NodeTls>,
    /// Maximum number of voters, which must be odd. Further nodes are learners.
    pub max_voters: usize,
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// How long this node may be silent before the others declare it dead.
    pub failure_timeout: FailureTimeout,
    /// Time limit for becoming able to serve clients, counted from registration with the cluster. Start-up then fails.
    pub join_timeout: Duration,
    /// Publishes what start-up is currently waiting for, such as the store or a quorum.
    pub wait: StartStopProgressReporter,
}

/// Announces this node's address in the store, and returns the directory that discovers its peers.
async fn discover_peers(
    settings: &ClusterNodeSettings,
    listener: &TcpListener,
    scope: &TaskScope,
) -> Result<PeerDiscovery, ClusterError> {
    let dialer = PeerDialer::new(settings.tls.clone());
    let resolver = PeerAddressResolver::start(Arc::clone(&settings.claims), dialer, scope);
    let resolver = resolver.map_err(|_| ClusterError::stopping())?;
    let others = PeerDiscovery::new(&settings.peers, &settings.address, resolver.clone());
    // The cluster evicts a member when a new node joins with the same advertised address. So a new
    // node first checks that no running node uses its address.
    if NodeIdentity::read(&settings.directory)?.is_none_or(|identity| identity.member == 0) {
        others.check_address_is_free().await?;
    }
    let listen = listener.local_addr();
    let own = OwnNodeAddresses {
        address: settings.address.clone(),
        listen: listen.map_err(ClusterError::Listener)?,
        peers: settings.peers.clone(),
    };
    let announcing = resolver.announcements.announce(own, &resolver.dns, scope);
    announcing.map_err(|_| ClusterError::stopping())?;
    Ok(others)
}

/// A member's persistent state: identity, Raft log and state machine.
struct PersistentRaftState {
    identity: NodeIdentity,
    log: RaftLog,
    machine: RoutingStateMachine,
}

/// Opens the node's directory. A node without an identity founds a cluster or is admitted to one.
async fn open(
    settings: &ClusterNodeSettings,
    others: &PeerDiscovery,
    table: &Arc<ClusterRoutingTable>,
    applied: mpsc::Sender<AppliedRaftEntry>,
) -> Result<PersistentRaftState, ClusterError> {
    let directory = &settings.directory;
    let disk = |error: &dyn std::fmt::Display| ClusterError::Disk(error.to_string());
    std::fs::create_dir_all(directory)
        .map_err(|error| ClusterError::Disk(format!("{}: {error}", directory.display())))?;
    let metrics = ClusterMetrics::of(&settings.registry);
    settings
        .wait
        .begin("the store and the peers to confirm this node's cluster");
    let known = load_valid_identity(settings, others).await?;
    settings.wait.begin("the Raft log to be read from disk");
    let mut log = RaftLog::open(directory, &metrics).map_err(|error| disk(&error))?;
    NodeIdentity::check(known.as_ref(), directory, log.is_empty())?;
    let machine = RoutingStateMachine::open(Arc::clone(table), directory, applied, &metrics);
    let machine = machine.and_then(|machine| machine.check_against_log(&log, directory));
    let machine = machine.map_err(|error| disk(&error))?;
    let identity = identify(settings, others, known).await?;
    if log.is_empty() {
        // Create the Raft log, by saving an empty vote, before writing the identity file. A crash
        // then never leaves an identity file without a log.
        let none = raft::Vote::default();
        log.save_vote(&none).await.map_err(|error| disk(&error))?;
        identity.write(directory)?;
    }
    settings.wait.begin("the Raft log to be replayed");
    Ok(PersistentRaftState {
        identity,
        log,
        machine,
    })
}

/// Starts the tasks that manage the Raft membership and update the cluster metrics.
fn start_background_tasks(
    member: &Arc<RaftMember>,
    metrics: ClusterMetrics,
    settings: &ClusterNodeSettings,
    scope: &TaskScope,
) -> Result<(), ClusterError> {
    let pilot = autopilot::run(Arc::clone(member), settings.max_voters);
    let monitoring = monitor::run(Arc::clone(member), metrics, settings.directory.clone());
    scope
        .spawn("autopilot", pilot)
        .and_then(|()| scope.spawn("cluster metrics", monitoring))
        .map_err(|_| ClusterError::stopping())
}

/// This node, and the routing table that it shares with the others.
#[derive(Debug)]
pub struct ClusterNode {
    pub(crate) member: Arc<RaftMember>,
    run_id: NodeProcessId,
    forwarding_service: ForwardingService,
    sessions_service: SessionTransferService,
    directory: PathBuf,
    lease: Lease,
    pub(crate) max_voters: usize,
    /// Locked while this node commits its own removal.
    pub(crate) own_removal: tokio::sync::Mutex<()>,
}

// === impl ClusterNode ===

impl ClusterNode {
    /// Founds, joins or rejoins a cluster, and registers this node process. Returns when the
    /// process holds a lease, and so may serve clients.
    ///
    /// The routing events of each applied Raft log entry are sent to the channel `applied`. While
    /// that channel is full, no further entries are applied.
    ///
    /// # Errors
    /// When the node's files or settings do not fit the cluster, or the cluster refuses it or cannot reach it.
    pub async fn start(
        settings: ClusterNodeSettings,
        table: Arc<ClusterRoutingTable>,
        listener: TcpListener,
        applied: mpsc::Sender<AppliedRaftEntry>,
        scope: &TaskScope,
    ) -> Result<Self, ClusterError> {
        let metrics = ClusterMetrics::of(&settings.registry);
        let others = discover_peers(&settings, &listener, scope).await?;
        let PersistentRaftState {
            identity,
            log,
            machine,
        } = open(&settings, &others, &table, applied).await?;
        let caller = identity.caller(&settings.address);
        let peers = PeerChannels::new(caller, others.resolver().clone(), &settings.registry);
        let unresponsive = Arc::<LastRaftContact>::default();
        let network = RaftClientFactory::new(&peers, &unresponsive, settings.heartbeat, &metrics);
        let config = Arc::new(raft::config(settings.heartbeat));
        let raft = Raft::new(identity.member, config, network, log, machine).await;
        let raft = raft.map_err(ClusterError::stopped)?;
        let forwarding_service = ForwardingService::default();
        let sessions_service = SessionTransferService::default();
        let member = Arc::new(RaftMember {
            raft,
            peers,
            identity,
            table,
            metrics: metrics.clone(),
            clock: settings.clock.clone(),
            last_contact: unresponsive,
            proposal_slots: Semaphore::new(MAX_CONCURRENT_PROPOSALS.into()),
            leases: ClusterLeaseState::new(rookery_lifecycle::boot_time()),
            rebalancing: Arc::clone(&sessions_service.rebalancing),
            tracer: Tracer::of(&settings.registry),
            readiness: Mutex::default(),
        });
        let (forwarding, sessions) = (forwarding_service.clone(), sessions_service.clone());
        listener::serve(&member, listener, &settings, forwarding, sessions, scope)?;
        let registration = NodeProcessRegistrar {
            member: &member,
            settings: &settings,
            others: &others,
        };
        let (run_id, lease) = registration.start(scope).await?;
        start_background_tasks(&member, metrics, &settings, scope)?;
        Ok(Self {
            member,
            run_id,
            forwarding_service,
            sessions_service,
            directory: settings.directory,
            lease,
            max_voters: settings.max_voters,
            own_removal: tokio::sync::Mutex::default(),
        })
    }

    /// This node's member id.
    pub fn id(&self) -> MemberId {
        MemberId(self.member.identity.member)
    }

    /// The id under which this node process is registered in the cluster.
    pub fn run_id(&self) -> NodeProcessId {
        self.run_id
    }

    /// The lease that allows this node to serve clients.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// The cluster secret.
    pub fn secret(&self) -> &ClusterSecret {
        &self.member.identity.secret
    }

    /// The routing table.
    pub fn table(&self) -> &Arc<ClusterRoutingTable> {
        &self.member.table
    }

    /// The current Raft leader, as far as this node knows.
    pub fn leader(&self) -> Option<MemberId> {
        self.member.leader().map(|(id, _)| MemberId(id))
    }

    /// Commits a command, and returns once this node has applied it.
    ///
    /// # Errors
    /// When the command is not known to have been committed.
    pub async fn propose(
        &self,
        command: &RoutingCommand,
    ) -> Result<RoutingCommandResult, ProposeError> {
        self.member.propose(command).await
    }

    /// Marks the node as serving in the routing table.
    ///
    /// If the leader will promote it to voter, waits briefly for that, so that a ready node counts towards the quorum.
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    pub async fn serve(&self) -> Result<RoutingCommandResult, ProposeError> {
        let answer = self.propose(&RoutingCommand::Serve(self.id())).await?;
        self.await_promotion().await;
        Ok(answer)
    }

    /// Starts the queue that batches this node's changes to the routing table.
    ///
    /// # Errors
    /// When the node is being stopped.
    pub fn proposals(&self, scope: &TaskScope) -> Result<ProposalQueue, ClusterError> {
        let log = Arc::clone(&self.member);
        ProposalQueue::start(log, self.run_id, scope).map_err(|_| ClusterError::stopping())
    }

    /// An RPC client for the other nodes that identifies the caller as this node process.
    fn peers(&self) -> Arc<dyn PeerRpcClient> {
        Arc::new(self.member.peers.for_run(self.run_id.0))
    }

    /// Creates the router through which this node's accounts, rooms and sessions reach other nodes.
    /// Its forwarding tasks run in `scope`.
    ///
    /// # Errors
    /// When the node is being stopped.
    pub fn cluster_view(
        &self,
        registry: &MetricRegistry,
        scope: &TaskScope,
    ) -> Result<Arc<ClusterRouter>, ClusterError> {
        Ok(ClusterRouter::new(ClusterRouterDependencies {
            member: self.id(),
            run: self.run_id,
            first_epoch: self.member.identity.first_epoch(),
            table: Arc::clone(self.table()),
            forwarder: self.forwarder(PeerQueueLimits::default(), registry, scope),
            proposals: self.proposals(scope)?,
            peers: self.peers(),
            sessions_service: self.sessions_service.clone(),
        }))
    }

    /// Creates the forwarder that exchanges stanzas and other messages with the other nodes, and starts accepting their
    /// streams. Its tasks run in `scope`.
    pub fn forwarder(
        &self,
        settings: PeerQueueLimits,
        registry: &MetricRegistry,
        scope: &TaskScope,
    ) -> PeerForwarder {
        let member = Arc::clone(&self.member);
        let peers = self.peers();
        let forwarder = PeerForwarder::new(settings, member, self.run_id, peers, registry, scope);
        self.forwarding_service.open(forwarder.clone());
        forwarder
    }

    /// The Raft voters, as far as this node knows. During a change of voters, only those in both the old and new set.
    pub fn voters(&self) -> Vec<MemberId> {
        let metrics = self.member.raft.metrics().borrow().clone();
        let group = metrics.membership_config.membership();
        let sets = group.get_joint_config();
        let counts = |id: &u64| sets.iter().all(|set| set.contains(id));
        group.voter_ids().filter(counts).map(MemberId).collect()
    }

    /// Takes a snapshot now, regardless of the log's size.
    ///
    /// # Errors
    /// When Raft has stopped on this node.
    pub async fn snapshot(&self) -> Result<(), ClusterError> {
        let raft = &self.member.raft;
        let mut metrics = raft.metrics();
        let wanted = metrics.borrow().last_applied;
        let asked = raft.trigger().snapshot().await;
        asked.map_err(ClusterError::stopped)?;
        let written = metrics.wait_for(|now| now.snapshot >= wanted).await;
        written.map_err(ClusterError::stopped)?;
        Ok(())
    }

    /// Purges the entries that the newest snapshot covers. A member that lacks them gets the snapshot.
    ///
    /// # Errors
    /// When Raft has stopped on this node.
    pub async fn purge_log(&self) -> Result<(), ClusterError> {
        let raft = &self.member.raft;
        let mut metrics = raft.metrics();
        let Some(upto) = metrics.borrow().snapshot else {
            return Ok(());
        };
        let asked = raft.trigger().purge_log(upto.index).await;
        asked.map_err(ClusterError::stopped)?;
        let purged = metrics.wait_for(|now| now.purged >= Some(upto)).await;
        purged.map_err(ClusterError::stopped)?;
        Ok(())
    }

    /// Waits until `holds` returns true. It is checked after each change of the Raft state.
    ///
    /// # Errors
    /// When Raft has stopped on this node.
    pub async fn until(&self, holds: impl Fn(&Self) -> bool) -> Result<(), ClusterError> {
        let mut metrics = self.member.raft.metrics();
        // Loop instead of using the watch channel's `wait_for`: that would call `holds` with the
        // Raft metrics locked, and `holds` reads them too.
        loop {
            metrics.mark_unchanged();
            if holds(self) {
                return Ok(());
            }
            let changed = metrics.changed().await;
            changed.map_err(ClusterError::stopped)?;
        }
    }

    /// Leaves the cluster permanently, which releases this node's sessions and its vote. After a restart the node is a
    /// new member. The caller must still [stop](Self::stop) it.
    ///
    /// # Errors
    /// When it is the only node, or when the others do not agree in time; it may be tried again.
    pub async fn leave(&self) -> Result<(), ClusterError> {
        self.remove(self.id()).await?;
        let identity = NodeIdentity {
            left: true,
            ..self.member.identity.clone()
        };
        Ok(identity.write(&self.directory)?)
    }

    /// Removes a node that is down or about to stop, and returns once it has lost its vote. If it starts again, it is
    /// a new member.
    ///
    /// # Errors
    /// When it is the only node, or when there is no leader.
    pub async fn remove(&self, member: MemberId) -> Result<(), ClusterError> {
        if self.table().members().len() < 2 {
            return Err(ClusterError::OnlyNode);
        }
        let removal = async {
            let _turn =
                OptionFuture::from((member == self.id()).then(|| self.own_removal.lock())).await;
            self.member.remove(member).await
        };
        if let RoutingCommandResult::Refused(refusal) = removal.await? {
            return Err(ClusterError::Refused(refusal));
        }
        tokio::select! {
            demoted = self.until(|node| !node.has_vote(member)) => demoted,
            () = self.await_demotion_report(), if member == self.id() => Ok(()),
        }
    }

    fn has_vote(&self, member: MemberId) -> bool {
        let metrics = self.member.raft.metrics().borrow().clone();
        let group = &metrics.membership_config;
        let votes = group.membership().voter_ids().any(|id| id == member.0);
        // The leader sees a membership change before it is committed, so on the leader, count `member` as a voter until
        // the latest change is applied. A follower needs no such check: it learns of the change from the leader.
        let is_agreed = metrics.last_applied >= *group.log_id();
        votes || (metrics.state == ServerState::Leader && !is_agreed)
    }

    /// Shuts down Raft. To the peers this looks like a crash, but everything is written to disk.
    pub async fn stop(&self) {
        if self.member.raft.shutdown().await.is_err() {
            tracing::error!("the Raft task panicked; shutdown continues");
        }
    }
}
