//! This node as a member of a cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::storage::RaftLogStorage;
use parking_lot::Mutex;
use rookery_lifecycle::{Clock, Lease, TaskScope, WaitStatus};
use rookery_routing::{Answer, Command, MemberId, RunId, Table, VersionRange};
use rookery_storage::ClaimStore;
use rookery_telemetry::{Registry, Tracer};
use rookery_tls::NodeTls;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};

use crate::addresses::Resolver;
use crate::addresses::announcements::Own;
use crate::admission::{forget_former, identify};
use crate::config::Bootstrap;
use crate::directory::Directory;
use crate::error::ClusterError;
use crate::forwarding::{Forwarder, ForwardingService, QueueLimits};
use crate::identity::{Identity, Secret};
use crate::lease::Leases;
use crate::member::{Member, ProposeError, TURNS};
use crate::metrics::Metrics;
use crate::peer_api::PeerApi;
use crate::peers::Peers;
use crate::proposals::Proposals;
use crate::raft::log::Log;
use crate::raft::machine::{Applied, Machine};
use crate::raft::network::Network;
use crate::raft::{self, Raft};
use crate::registration::Registration;
use crate::succession::Pause;
use crate::transport::Dialer;
use crate::unresponsive::Unresponsive;
use crate::view::{ClusterView, Run, SessionsService};
use crate::{autopilot, listener, reform, watching};

/// The versions of wire, log and snapshots that this node speaks.
pub(crate) const VERSIONS: VersionRange = VersionRange { min: 1, max: 1 };

/// How a node takes part.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Where its identity, its log and its snapshots are. Of this node alone.
    pub directory: PathBuf,
    /// Where the others reach it: `host:port`.
    pub address: String,
    /// Where some of the others may be reached. Empty never means "I am alone".
    pub peers: Vec<String>,
    /// Whether this node may found a cluster.
    pub bootstrap: Bootstrap,
    /// What all nodes share before they know each other: who founds the cluster is decided there.
    pub claims: Arc<dyn ClaimStore>,
    /// A cluster that is lost for good, if there was one: another may be founded in its place.
    pub replaces: Option<String>,
    /// What nobody but this node knows. That of the founder becomes the cluster's.
    pub secret: Secret,
    /// What the clocks of the others are compared with.
    pub clock: Clock,
    /// Where it is told how the cluster is.
    pub registry: Registry,
    /// How nodes know each other; without it, whoever reaches `address` is one.
    pub tls: Option<NodeTls>,
    /// As many nodes vote at most; the others only listen. Odd.
    pub max_voters: usize,
    /// How often the leader says that it is there.
    pub heartbeat: Duration,
    /// How long a node that a quorum has registered may be unable to serve before its start fails.
    pub join_timeout: Duration,
    /// Shows what the start is waiting for.
    pub wait: WaitStatus,
}

/// Announces this node's address, and returns the directory of the others.
async fn find_others(
    settings: &Settings,
    listener: &TcpListener,
    scope: &TaskScope,
) -> Result<Directory, ClusterError> {
    let dialer = Dialer::new(settings.tls.clone());
    let resolver = Resolver::start(Arc::clone(&settings.claims), dialer, scope);
    let resolver = resolver.map_err(|_| ClusterError::ended())?;
    let others = Directory::new(&settings.peers, &settings.address, resolver.clone());
    // A new node with the address of a member replaces that member.
    if Identity::read(&settings.directory)?.is_none_or(|identity| identity.member == 0) {
        others.check_address_is_free().await?;
    }
    let listen = listener.local_addr();
    let own = Own {
        address: settings.address.clone(),
        listen: listen.map_err(|error| ClusterError::Stopped(error.to_string()))?,
        peers: settings.peers.clone(),
    };
    let announcing = resolver.announcements.announce(own, &resolver.dns, scope);
    announcing.map_err(|_| ClusterError::ended())?;
    Ok(others)
}

/// A member's persistent state: identity, Raft log and state machine.
struct Opened {
    identity: Identity,
    log: Log,
    machine: Machine,
}

/// Opens the node's directory. A node without an identity founds a cluster or is admitted to one.
async fn open(
    settings: &Settings,
    others: &Directory,
    table: &Arc<Table>,
    applied: mpsc::Sender<Applied>,
) -> Result<Opened, ClusterError> {
    let directory = &settings.directory;
    let disk = |error: &dyn std::fmt::Display| ClusterError::Disk(error.to_string());
    std::fs::create_dir_all(directory)
        .map_err(|error| ClusterError::Disk(format!("{}: {error}", directory.display())))?;
    let metrics = Metrics::of(&settings.registry);
    settings
        .wait
        .begin("the store and the peers to confirm this node's cluster");
    let known = forget_former(settings, others).await?;
    settings.wait.begin("the Raft log to be read from disk");
    let mut log = Log::open(directory, &metrics).map_err(|error| disk(&error))?;
    Identity::check(known.as_ref(), directory, log.is_empty())?;
    let machine = Machine::open(Arc::clone(table), directory, applied, &metrics);
    let machine = machine.and_then(|machine| machine.before(&log, directory));
    let machine = machine.map_err(|error| disk(&error))?;
    let identity = identify(settings, others, known).await?;
    if log.is_empty() {
        // From now on the identity has a log, whenever this node is stopped.
        let none = raft::Vote::default();
        log.save_vote(&none).await.map_err(|error| disk(&error))?;
        identity.write(directory)?;
    }
    settings.wait.begin("the Raft log to be replayed");
    Ok(Opened {
        identity,
        log,
        machine,
    })
}

/// Starts what looks after the group and its metrics for as long as the node lives.
fn look_after(
    member: &Arc<Member>,
    metrics: Metrics,
    settings: &Settings,
    scope: &TaskScope,
) -> Result<(), ClusterError> {
    let pilot = autopilot::run(Arc::clone(member), settings.max_voters);
    let watching = watching::run(Arc::clone(member), metrics, settings.directory.clone());
    scope
        .spawn("autopilot", pilot)
        .and_then(|()| scope.spawn("cluster metrics", watching))
        .map_err(|_| ClusterError::ended())
}

/// This node, and the routing table that it shares with the others.
#[derive(Debug)]
pub struct Node {
    pub(crate) member: Arc<Member>,
    run_id: RunId,
    door: ForwardingService,
    exit: SessionsService,
    directory: PathBuf,
    claims: Arc<dyn ClaimStore>,
    lease: Lease,
    pub(crate) max_voters: usize,
}

// === impl Node ===

impl Node {
    /// Takes part: founds a cluster or joins one if it belongs to none, and registers the new run. Returns when the
    /// run holds a lease.
    ///
    /// What the log means for this node comes in `applied`; while that is full, nothing is applied.
    ///
    /// # Errors
    /// When the node must not, or cannot, take part.
    pub async fn start(
        settings: Settings,
        table: Arc<Table>,
        listener: TcpListener,
        applied: mpsc::Sender<Applied>,
        scope: &TaskScope,
    ) -> Result<Self, ClusterError> {
        let metrics = Metrics::of(&settings.registry);
        let others = find_others(&settings, &listener, scope).await?;
        let Opened {
            identity,
            log,
            machine,
        } = open(&settings, &others, &table, applied).await?;
        let caller = identity.caller(&settings.address);
        let peers = Peers::new(caller, others.resolver().clone(), &settings.registry);
        let unresponsive = Arc::<Unresponsive>::default();
        let network = Network::new(&peers, &unresponsive, settings.heartbeat, &metrics);
        let config = Arc::new(raft::config(settings.heartbeat));
        let raft = Raft::new(identity.member, config, network, log, machine).await;
        let raft = raft.map_err(|error| ClusterError::Stopped(error.to_string()))?;
        let ways = (ForwardingService::default(), SessionsService::default());
        let member = Arc::new(Member {
            raft,
            peers,
            identity,
            table,
            metrics: metrics.clone(),
            clock: settings.clock.clone(),
            pause: Pause::default(),
            unresponsive,
            turns: Semaphore::new(TURNS),
            leases: Leases::default(),
            rebalancing: Arc::clone(&ways.1.rebalancing),
            tracer: Tracer::of(&settings.registry),
            readiness: Mutex::default(),
        });
        listener::serve(&member, listener, &settings, ways.clone(), scope)?;
        let registration = Registration {
            member: &member,
            settings: &settings,
            others: &others,
        };
        let (run_id, lease) = registration.start(scope).await?;
        look_after(&member, metrics, &settings, scope)?;
        Ok(Self {
            member,
            run_id,
            door: ways.0,
            exit: ways.1,
            directory: settings.directory,
            claims: settings.claims,
            lease,
            max_voters: settings.max_voters,
        })
    }

    /// Which member it is.
    pub fn id(&self) -> MemberId {
        MemberId(self.member.identity.member)
    }

    /// This run of it.
    pub fn run_id(&self) -> RunId {
        self.run_id
    }

    /// Whether this node may act for its clients.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Returns when another cluster has the place of this node's, which has lost its majority for good.
    pub async fn over(&self) {
        reform::until_over(&*self.claims, &self.member.identity.cluster).await;
    }

    /// What nobody but the nodes of this cluster knows.
    pub fn secret(&self) -> &Secret {
        &self.member.identity.secret
    }

    /// The routing table.
    pub fn table(&self) -> &Arc<Table> {
        &self.member.table
    }

    /// The member that leads, as far as this one knows.
    pub fn leader(&self) -> Option<MemberId> {
        self.member.leader().map(|(id, _)| MemberId(id))
    }

    /// Puts a command into the log, and answers when it has changed the table of this node.
    ///
    /// # Errors
    /// When it is not known to be in the log.
    pub async fn propose(&self, command: &Command) -> Result<Answer, ProposeError> {
        self.member.propose(command).await
    }

    /// Marks the node as serving. If that makes it a voter, waits briefly for the promotion, so that a ready node counts towards
    /// the quorum.
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    pub async fn serve(&self) -> Result<Answer, ProposeError> {
        let answer = self.propose(&Command::Serve(self.id())).await?;
        self.await_promotion().await;
        Ok(answer)
    }

    /// What this run changes in the table, in order and many at once.
    ///
    /// # Errors
    /// When the node is being stopped.
    pub fn proposals(&self, scope: &TaskScope) -> Result<Proposals, ClusterError> {
        let log = Arc::clone(&self.member);
        Proposals::start(log, self.run_id, scope).map_err(|_| ClusterError::ended())
    }

    /// The other nodes, as this run calls them.
    fn peers(&self) -> Arc<dyn PeerApi> {
        Arc::new(self.member.peers.of_run(self.run_id.0))
    }

    /// Where the homes and sessions of this node live. Peer messages travel on tasks of this scope.
    ///
    /// # Errors
    /// When the node is being stopped.
    pub fn cluster_view(
        &self,
        registry: &Registry,
        scope: &TaskScope,
    ) -> Result<Arc<ClusterView>, ClusterError> {
        Ok(ClusterView::new(Run {
            member: self.id(),
            run: self.run_id,
            first_epoch: self.member.identity.first_epoch(),
            table: Arc::clone(self.table()),
            forwarder: self.forwarder(QueueLimits::default(), registry, scope),
            proposals: self.proposals(scope)?,
            peers: self.peers(),
            exit: self.exit.clone(),
        }))
    }

    /// The queues to the other nodes: peer messages can be posted at once; they travel on tasks of this scope.
    pub fn forwarder(
        &self,
        settings: QueueLimits,
        registry: &Registry,
        scope: &TaskScope,
    ) -> Forwarder {
        let member = Arc::clone(&self.member);
        let peers = (self.run_id, self.peers());
        let forwarder = Forwarder::new(settings, member, peers, registry, scope);
        self.door.open(forwarder.clone());
        forwarder
    }

    /// Those whose votes count whatever comes of a change of the group that is under way, as far as this node knows.
    pub fn voters(&self) -> Vec<MemberId> {
        let metrics = self.member.raft.metrics().borrow().clone();
        let group = metrics.membership_config.membership();
        let sets = group.get_joint_config();
        let counts = |id: &u64| sets.iter().all(|set| set.contains(id));
        group.voter_ids().filter(counts).map(MemberId).collect()
    }

    /// Writes the table down now, and not only when the log has grown.
    ///
    /// # Errors
    /// When the log has stopped.
    pub async fn snapshot(&self) -> Result<(), ClusterError> {
        let raft = &self.member.raft;
        let mut metrics = raft.metrics();
        let wanted = metrics.borrow().last_applied;
        let stopped = |error: String| ClusterError::Stopped(error);
        let asked = raft.trigger().snapshot().await;
        asked.map_err(|error| stopped(error.to_string()))?;
        let written = metrics.wait_for(|now| now.snapshot >= wanted).await;
        written.map_err(|error| stopped(error.to_string()))?;
        Ok(())
    }

    /// Forgets the entries that the newest snapshot has: who lacks them gets the snapshot.
    ///
    /// # Errors
    /// When the log has stopped.
    pub async fn forget_entries(&self) -> Result<(), ClusterError> {
        let raft = &self.member.raft;
        let mut metrics = raft.metrics();
        let Some(upto) = metrics.borrow().snapshot else {
            return Ok(());
        };
        let stopped = |error: String| ClusterError::Stopped(error);
        let asked = raft.trigger().purge_log(upto.index).await;
        asked.map_err(|error| stopped(error.to_string()))?;
        let purged = metrics.wait_for(|now| now.purged >= Some(upto)).await;
        purged.map_err(|error| stopped(error.to_string()))?;
        Ok(())
    }

    /// Waits until what this node knows of the cluster is so; looked at after each entry that changed it.
    ///
    /// # Errors
    /// When the log has stopped.
    pub async fn until(&self, holds: impl Fn(&Self) -> bool) -> Result<(), ClusterError> {
        let mut metrics = self.member.raft.metrics();
        // Not `wait_for`: it holds the lock of what `holds` reads.
        loop {
            metrics.mark_unchanged();
            if holds(self) {
                return Ok(());
            }
            let changed = metrics.changed().await;
            changed.map_err(|error| ClusterError::Stopped(error.to_string()))?;
        }
    }

    /// Leaves the cluster for good: what this run had is free, and the others go on without its vote. When it starts again, it
    /// is a new member. Still to be [stopped](Self::stop).
    ///
    /// # Errors
    /// When it is the only node, or when the others do not agree in time; it may be tried again.
    pub async fn leave(&self) -> Result<(), ClusterError> {
        self.remove(self.id()).await?;
        let identity = Identity {
            left: true,
            ..self.member.identity.clone()
        };
        Ok(identity.write(&self.directory)?)
    }

    /// Removes a node that does not run any more, or not for long. If it starts again, it is a new member. Returns when the
    /// others go on without its vote.
    ///
    /// # Errors
    /// When it is the only node, or when nobody leads.
    pub async fn remove(&self, member: MemberId) -> Result<(), ClusterError> {
        if self.table().members().len() < 2 {
            return Err(ClusterError::Alone);
        }
        if let Answer::Refused(refusal) = self.member.remove(member).await? {
            return Err(ClusterError::Refused(refusal));
        }
        self.until(|node| !node.has_vote(member)).await
    }

    fn has_vote(&self, member: MemberId) -> bool {
        let metrics = self.member.raft.metrics().borrow().clone();
        let group = &metrics.membership_config;
        let votes = group.membership().voter_ids().any(|id| id == member.0);
        // A leader has to wait until the others have agreed; whoever follows is told what they have agreed on.
        let is_agreed = metrics.last_applied >= *group.log_id();
        votes || (metrics.state == ServerState::Leader && !is_agreed)
    }

    /// Stops taking part, as a crash would, but with everything written.
    pub async fn stop(&self) {
        if self.member.raft.shutdown().await.is_err() {
            tracing::error!("the log of the cluster has panicked");
        }
    }
}
