//! Joins and leaves the cluster, if one is configured.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use rookery_accounts::BindConflictPolicy;
use rookery_c2s::RunningClientListeners;
use rookery_cluster::{
    AppliedRaftEntry, ClusterError, ClusterNode, ClusterNodeSettings, ClusterRouter, ClusterSecret,
    ClusterSessionBinder, ClusterSessionTransfer, ResourceConflictPolicy,
};
use rookery_delivery::{AccountActors, ClusterPeerRouting, ComponentRouteRegistrar};
use rookery_lifecycle::{Lease, TaskScope};
use rookery_routing::{ClusterRoutingTable, RoutingCommand};
use rookery_shards::AccountRouter;
use rookery_storage::ClusterBootstrapStore;
use rookery_tls::{CertificateStore, NodeTls};
use rookery_web::NodeLifecycleState;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

use crate::context::NodeContext;
use crate::drain_metrics::DrainMetrics;
use crate::error::NodeError;
use crate::handover::NodeDrainCoordinator;
use crate::stores::OpenedStores;

/// Capacity of the queue of applied Raft entries that this node must react to. While it is full, the routing
/// table stops advancing.
const EVENT_QUEUE_CAPACITY: usize = 4096;

/// Timeout for announcing that this node stops. Without the announcement, the other nodes detect the stop themselves.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a joining node has to start serving. The time starts when the cluster registers the node. A node that
/// misses this deadline exits.
///
/// It must be longer than DNS answers are cached, because a node may have to find its peers by DNS.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// This node's cluster membership.
#[derive(Clone, Debug)]
pub(crate) struct JoinedCluster {
    /// This node's Raft member.
    pub(crate) node: Arc<ClusterNode>,
    /// This node's view of which node hosts each account, room and session.
    view: Arc<ClusterRouter>,
    scope: TaskScope,
}

/// Applied Raft entries that concern this node, in log order.
pub(crate) type AppliedRaftEntryReceiver = mpsc::Receiver<AppliedRaftEntry>;

/// Starts the cluster node. Events from replaying its Raft log are discarded: they date from before
/// this start, and the node has no sessions yet.
async fn start(
    settings: ClusterNodeSettings,
    listener: TcpListener,
    applied: mpsc::Sender<AppliedRaftEntry>,
    events: &mut AppliedRaftEntryReceiver,
    scope: &TaskScope,
) -> Result<ClusterNode, ClusterError> {
    let table = Arc::new(ClusterRoutingTable::new());
    let mut start = pin!(ClusterNode::start(
        settings, table, listener, applied, scope
    ));
    loop {
        tokio::select! {
            node = &mut start => return node,
            Some(_) = events.recv() => {}
        }
    }
}

// === impl JoinedCluster ===

impl JoinedCluster {
    /// Joins the configured cluster, if any. Returns once the cluster has registered this process. Other nodes assign
    /// it no work before [`serve`](Self::serve).
    pub(crate) async fn join(
        context: &NodeContext,
        stores: &OpenedStores,
        certificates: &CertificateStore,
    ) -> Result<Option<(Self, AppliedRaftEntryReceiver)>, NodeError> {
        // Run standalone if the store cannot be shared between nodes. Configuration validation has
        // already rejected a cluster on such a store.
        let Some(claims) = stores.claims() else {
            return Ok(None);
        };
        let Some(listen) = context.config.cluster.listen else {
            return Ok(None);
        };
        context.health.enter(NodeLifecycleState::Joining);
        let tls = NodeTls::load(&context.config.cluster.tls)?;
        if let Some(tls) = &tls {
            certificates.track_node_tls(tls.clone());
        }
        let (applied, mut events) = mpsc::channel(EVENT_QUEUE_CAPACITY);
        let scope = context.scopes.cluster.clone();
        let (answer, joined) = oneshot::channel();
        let (config, registry) = (context.config.clone(), context.registry.clone());
        let mut settings = settings(context, claims, tls)?;
        // Join in a task of the cluster's scope, so that the background tasks that `ClusterNode`
        // spawns run on that scope's runtime and not on the caller's.
        let join = async move {
            let bound = bind(listen).await;
            let node = match bound.map_err(|error| NodeError::address(&config, listen, &error)) {
                Ok((listener, bound)) => {
                    if settings.address.is_empty() {
                        settings.address = bound.to_string();
                    }
                    let node = start(settings, listener, applied, &mut events, &scope).await;
                    node.and_then(|node| {
                        let view = node.cluster_view(&registry, &scope)?;
                        Ok((view, node))
                    })
                    .map_err(NodeError::from)
                }
                Err(error) => Err(error),
            };
            let cluster = node.map(|(view, node)| {
                let node = Arc::new(node);
                let scope = scope.clone();
                let cluster = Self { node, view, scope };
                (cluster, events)
            });
            // Sending the result fails only during shutdown, when nothing waits for the join any more.
            drop(answer.send(cluster));
        };
        context.scopes.cluster.spawn("join", join)?;
        let ended = rookery_lifecycle::TaskSpawnError::Ended;
        let (cluster, events) = joined.await.unwrap_or(Err(ended.into()))?;
        Ok(Some((cluster, events)))
    }

    /// The interface through which this node's accounts, rooms and other services reach the other nodes.
    pub(crate) fn nodes(&self) -> Arc<dyn ClusterPeerRouting> {
        self.view.clone()
    }

    /// This node's lease: its time-limited permission from a quorum to serve. A standalone server's never expires.
    pub(crate) fn lease(cluster: Option<&Self>) -> Lease {
        cluster.map_or_else(Lease::unlimited, |it| it.node.lease().clone())
    }

    /// The cluster's record of which node each external component is connected to.
    pub(crate) fn service_directory(&self) -> Arc<dyn ComponentRouteRegistrar> {
        self.view.clone()
    }

    /// Connects this node's account actors to the cluster. Returns the interface through which sessions reach an
    /// account's actor on any node.
    pub(crate) fn open(
        &self,
        router: &AccountRouter,
        events: AppliedRaftEntryReceiver,
        context: &NodeContext,
    ) -> Result<Arc<dyn AccountActors>, NodeError> {
        let handler = Arc::new(router.clone());
        let services = context.services.clone();
        self.view.open(handler, services, events, &self.scope)?;
        let contest = match context.config.router.resource_conflict {
            BindConflictPolicy::TerminateOld => ResourceConflictPolicy::Displace,
            BindConflictPolicy::DenyNew => ResourceConflictPolicy::Refuse,
            BindConflictPolicy::NewResource => ResourceConflictPolicy::Rename,
        };
        let (view, shards) = (Arc::clone(&self.view), Arc::new(router.clone()));
        let scope = context.scopes.accounts.clone();
        let homes = ClusterSessionBinder::new(view, shards, contest, scope);
        Ok(Arc::new(homes))
    }

    /// The interface through which this node moves sessions to and from the other nodes.
    pub(crate) fn peer_sessions(&self) -> ClusterSessionTransfer {
        ClusterSessionTransfer::new(Arc::clone(&self.view))
    }

    /// Announces to the cluster, if any, that this node serves. From now on sessions can move to and from it.
    pub(crate) async fn serve(
        cluster: Option<&Self>,
        context: &NodeContext,
        router: &AccountRouter,
        listening: &RunningClientListeners,
        stores: &OpenedStores,
    ) -> Result<Option<NodeDrainCoordinator>, NodeError> {
        // Register the drain metrics before the early return, so that a standalone server exports
        // them too.
        let drained = DrainMetrics::of(&context.registry);
        let Some(cluster) = cluster else {
            return Ok(None);
        };
        cluster
            .view
            .register_local_sessions(listening.local_sessions());
        context
            .health
            .wait_status()
            .begin("the cluster to record that this node serves");
        let served = cluster.node.serve().await;
        served.map_err(ClusterError::from)?;
        let handover = NodeDrainCoordinator {
            node: Arc::clone(&cluster.node),
            peer_sessions: cluster.peer_sessions(),
            router: router.clone(),
            sessions: context.sessions.clone(),
            store: stores.store(),
            services: context.services.clone(),
            listening: listening.clone(),
            health: context.health.clone(),
            settings: context.settings.clone(),
            drain_metrics: drained,
            registry: context.registry.clone(),
            clock: context.clock.clone(),
            scope: cluster.scope.clone(),
            closed: Arc::default(),
        };
        handover.spawn_tasks(&context.drain_signal)?;
        cluster.view.probe_others(&cluster.scope)?;
        if let Some(file) = context.size_file.clone() {
            let node = Arc::clone(&cluster.node);
            let intended = crate::cluster_size::metric(&context.registry);
            let task = async move { crate::cluster_size::run(node, file, intended).await };
            cluster.scope.spawn("cluster size", task)?;
        }
        Ok(Some(handover))
    }

    /// Announces to the other nodes that this process stops, and shuts down Raft on this node.
    pub(crate) async fn leave(&self) {
        // Step down as Raft leader and voter again: since the drain did so, another node may have left the cluster, or
        // may have made this node the leader.
        if self.node.has_leader() {
            self.node.step_down().await;
        }
        let down = RoutingCommand::Down(self.node.run_id());
        let told = tokio::time::timeout(LEAVE_TIMEOUT, self.node.propose(&down)).await;
        if !matches!(told, Ok(Ok(_))) {
            tracing::info!(
                "could not announce this node's shutdown to the cluster; the other nodes will detect it themselves"
            );
        }
        self.node.stop().await;
        self.scope.cancel().await;
    }
}

async fn bind(address: SocketAddr) -> std::io::Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::bind(address).await?;
    let bound = listener.local_addr()?;
    Ok((listener, bound))
}

/// The node's cluster settings. Without `advertise`, other nodes use its listen address.
fn settings(
    context: &NodeContext,
    claims: Arc<dyn ClusterBootstrapStore>,
    tls: Option<NodeTls>,
) -> Result<ClusterNodeSettings, NodeError> {
    let config = &context.config.cluster;
    Ok(ClusterNodeSettings {
        directory: context.directory.cluster(),
        address: config.advertise.clone().unwrap_or_default(),
        peers: config.peers.clone(),
        bootstrap: config.bootstrap,
        claims,
        replaces: config.replaces.clone().filter(|lost| !lost.is_empty()),
        secret: ClusterSecret(context.directory.secret()?),
        clock: context.clock.clone(),
        registry: context.registry.clone(),
        tls,
        max_voters: config.max_voters.get(),
        heartbeat: config.heartbeat(),
        failure_timeout: config.failure_timeout(),
        join_timeout: JOIN_TIMEOUT,
        wait: context.health.wait_status().clone(),
    })
}
