//! A simulated node: the in-memory state of one server process, which is lost when the process is killed.
//!
//! Homes and sessions are the server's own code. The wrappers in this module report their traffic to the checker and
//! implement the mutants.
//!
//! The actors of a killed node keep running, because all nodes share one thread. They just have no effect any more:
//! see [`NodeProcess`].

mod external;
mod followers;
mod homes;
mod log;
mod peers;
mod port;
mod process;
mod services;
mod shutdown;
mod store;
mod store_fault;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix_rt::Arbiter;
use bytes::Bytes;
use futures_util::FutureExt as _;
use rookery_delivery::{
    ClusterPeerRouting, ClusterSessionRestore, ComponentRouteRegistrar as _, LocalSessions,
    SenderCredit, ServiceStanzaSink as _, StanzaAndByteCount,
};
use rookery_extension::{FeatureRegistry, VirtualHost, VirtualHosts};
use rookery_features::last_activity::LastActivityFeature;
use rookery_lifecycle::{Clock, ReloadableSettings, TaskScope};
use rookery_session::{NodeSessions, SessionContext};
use rookery_shards::{AccountRouter, AccountRouterDeps, SessionSaver};
use rookery_stanza::{BareJid, Stanza};
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::MessageLog;
use rookery_telemetry::MetricRegistry as Metrics;
use tokio::runtime::Handle;
use tokio::sync::OwnedRwLockWriteGuard;
use tokio::time::Instant;

use homes::InstrumentedAccountActors;
use log::FaultyLog;
use peers::{
    InstrumentedClusterEventHandler, InstrumentedPeerRouting, InstrumentedSessions,
    InstrumentedTransfer,
};
pub(crate) use process::{NodeProcess, ProcessState};
use services::{NodeServices, ServiceDependencies};
pub(crate) use shutdown::ShutdownOutcome;
use store::FaultyStore;

use crate::cluster::{CONFLICT_POLICY, Cluster, ClusterHandle};
use crate::context::RunContext;
use crate::disk::Disk;
use crate::mutant::Mutant;

pub(crate) const HOST: &str = "sim.example";
pub(crate) const ROOMS: &str = "rooms.sim.example";
pub(crate) const PUBSUB: &str = "pubsub.sim.example";
pub(crate) const COMPONENT: &str = "gate.sim.example";

/// A user of another server.
pub(crate) const REMOTE_USER: &str = "tybalt@far.example/one";

/// The rooms that clients join.
pub(crate) fn rooms() -> [BareJid; 3] {
    ["hall", "crypt", "garden"].map(|name| BareJid::parse(&format!("{name}@{ROOMS}")).unwrap())
}

/// The rooms of subscribers and phones.
pub(crate) fn followed_rooms() -> [BareJid; 3] {
    ["chapel", "orchard", "tomb"].map(|name| BareJid::parse(&format!("{name}@{ROOMS}")).unwrap())
}

/// How long a session waits for its client to resume it.
pub(crate) const RESUME_TIMEOUT: Duration = Duration::from_secs(30);

/// Limit of one client's output queue, in bytes; `MAX_UNACKNOWLEDGED` limits it in stanzas. Both exceed what the server
/// reads from the message log at once.
const MAX_OUTGOING_BYTES: usize = 32 * 1024;
const MAX_UNACKNOWLEDGED: usize = 150;

/// Wall-clock time at the start of each run.
const START_UNIX_MILLIS: u64 = 1_700_000_000_000;

/// Storage that outlives all processes.
#[derive(Clone, Debug)]
pub(crate) struct Stores {
    pub(crate) accounts: Arc<MemoryStore>,
    pub(crate) disk: Arc<Disk>,
    /// When the run started.
    pub(crate) since: Instant,
}

/// One server process.
pub(crate) struct Node {
    pub(crate) process: Arc<NodeProcess>,
    router: AccountRouter,
    /// State shared by the node's sessions.
    pub(crate) sessions: Arc<SessionContext>,
    /// The interface through which other nodes reach the node's sessions.
    local_sessions: Arc<dyn LocalSessions>,
    saved: SessionSaver,
    /// A lock that is held until the node has restored its saved sessions.
    expected: Cell<Option<OwnedRwLockWriteGuard<()>>>,
    metrics: Metrics,
    scope: TaskScope,
    account_tasks: TaskScope,
    /// The node's handle to the cluster; `None` on a standalone server.
    pub(crate) joined: Option<ClusterHandle>,
    pub(crate) services: NodeServices,
    component_stream: Cell<Option<u64>>,
    /// Whether clients can connect.
    pub(crate) is_open: Cell<bool>,
}

/// The stanza and session counts that a node's account actors export as metrics.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeMetrics {
    pub(crate) accepted: u64,
    pub(crate) settled: u64,
    pub(crate) in_flight: u64,
    pub(crate) lost: u64,
    pub(crate) sessions: u64,
    /// Sessions whose clients have lost their connections.
    pub(crate) detached: u64,
}

// === impl NodeMetrics ===

impl NodeMetrics {
    pub(crate) fn add(&mut self, other: &Self) {
        self.accepted += other.accepted;
        self.settled += other.settled;
        self.in_flight += other.in_flight;
        self.lost += other.lost;
        self.sessions += other.sessions;
        self.detached += other.detached;
    }
}

// === impl Node ===

impl Node {
    /// Starts a process of this node. The caller must [restore](Self::restore) its sessions next.
    pub(crate) fn start(
        context: &Arc<RunContext>,
        stores: &Stores,
        (node, shards): (usize, usize),
        cluster: Option<&Cluster>,
    ) -> Rc<Self> {
        let process = Arc::new(NodeProcess::of(node));
        let wall = Duration::from_millis(START_UNIX_MILLIS) + stores.since.elapsed();
        let (clock, metrics) = (Clock::with_source(move || wall), Metrics::new());
        let [scope, account_tasks] =
            ["node", "accounts"].map(|name| TaskScope::new(name, Handle::current(), 1000));
        let joined = cluster.map(|cluster| cluster.join(node, &process, &metrics, &scope));
        let services = NodeServices::new(context, &process, &clock, &metrics);
        let running = ServiceDependencies {
            clock: clock.clone(),
            store: Arc::new(FaultyStore::new(context, &process, stores)),
            log: Arc::new(FaultyLog::new(context, &process, &stores.disk)),
            arbiters: vec![Arbiter::current(); shards],
            nodes: joined.as_ref().map(|it| nodes_port(context, node, it)),
            scope: scope.clone(),
        };
        let parts = AccountRouterDeps {
            store_timeout: context.setup.store_timeout(),
            hooks: rookery_delivery::Hooks::default(),
            privileged_iq_key: rookery_shards::PrivilegedIqKey::default(),
            config: router_config(context),
            hosts: ReloadableSettings::new(hosts()),
            services: services.all.clone(),
            nodes: running.nodes.clone(),
            features: features(context, &services, &clock),
            store: Arc::clone(&running.store),
            log: Arc::clone(&running.log),
            scope: account_tasks.clone(),
            clock: clock.clone(),
            registry: metrics.clone(),
        };
        let router = AccountRouter::start(parts, &running.arbiters);
        let expected = Cell::new(router.expect_saved_sessions().now_or_never());
        let log = Arc::clone(&running.log);
        services.open(&router, running);
        let inner = session_homes(&router, joined.as_ref(), &scope);
        let homes = InstrumentedAccountActors::new((context, node), &process, &stores.disk, inner);
        let saved = SessionSaver::new(joined.as_ref().map(peer_sessions));
        let sessions = sessions(context, (&homes, log), &saved, (clock, &metrics));
        let local_sessions = Arc::new(InstrumentedSessions {
            homes: homes.clone(),
            local_sessions: NodeSessions::new(Arc::clone(&sessions)),
        });
        let node = Self {
            process,
            router,
            sessions,
            local_sessions,
            saved,
            expected,
            metrics,
            scope,
            account_tasks,
            joined,
            services,
            component_stream: Cell::default(),
            is_open: Cell::new(false),
        };
        node.admit(homes);
        Rc::new(node)
    }

    /// Makes the node's account actors and sessions reachable from other nodes.
    fn admit(&self, homes: InstrumentedAccountActors) {
        self.router
            .set_local_sessions(Arc::clone(&self.local_sessions));
        if let Some(joined) = &self.joined {
            joined
                .view
                .register_local_sessions(Arc::clone(&self.local_sessions));
            let handler = Arc::new(self.router.clone());
            let receiving = Arc::new(InstrumentedClusterEventHandler { homes, handler });
            joined.open(receiving, self.services.all.clone(), &self.scope);
        }
    }

    /// Restores the sessions that the node's previous process saved, and starts to accept clients.
    pub(crate) async fn restore(&self, saved: Bytes) {
        self.saved.restore(saved, &self.router).await;
        let waiting = self.saved.await_others(self.expected.take(), &self.scope);
        waiting.unwrap();
        self.is_open.set(true);
    }

    /// Kills the process.
    pub(crate) fn kill(&self) {
        self.is_open.set(false);
        self.process.set(ProcessState::Dead);
    }

    /// Connects the component to this node.
    pub(crate) fn connect_component(&self, stream: u64) {
        let component = &self.services.component;
        component.is_connected.store(true, Ordering::Relaxed);
        self.component_stream.set(Some(stream));
        if let Some(joined) = &self.joined {
            joined.view.attached(COMPONENT, stream);
        }
    }

    /// Ends the component's stream, if it is connected to this node.
    pub(crate) fn disconnect_component(&self) {
        let component = &self.services.component;
        component.is_connected.store(false, Ordering::Relaxed);
        if let (Some(joined), Some(stream)) = (&self.joined, self.component_stream.take()) {
            joined.view.detached(COMPONENT, stream);
        }
    }

    /// Routes a stanza that does not come from a session.
    pub(crate) fn submit(&self, stanza: Stanza) {
        let load = StanzaAndByteCount {
            stanzas: 1,
            bytes: 1,
        };
        let permit = SenderCredit::new(load).take(load, Instant::now().into_std());
        self.router.submit(vec![(stanza, None)], permit);
    }

    /// Reads the metrics of the node's account actors, which update them once a second.
    pub(crate) async fn measured(&self) -> NodeMetrics {
        // Query the session count first: once the actors have replied, they have handled all earlier messages.
        let sessions = self.router.sessions().await as u64;
        let mut measured = NodeMetrics {
            sessions,
            ..NodeMetrics::default()
        };
        for line in self.metrics.render().lines() {
            let Some((name, number)) = line.rsplit_once(' ') else {
                continue;
            };
            let (name, labels) = name.split_once('{').unwrap_or((name, ""));
            let sum = match name {
                "rookery_messages_accepted_total" => &mut measured.accepted,
                "rookery_messages_settled_total" => &mut measured.settled,
                "rookery_messages_in_flight" => &mut measured.in_flight,
                "rookery_messages_lost_total" => &mut measured.lost,
                "rookery_sessions" if labels.contains("detached") => &mut measured.detached,
                _ => continue,
            };
            *sum += number.parse::<u64>().unwrap();
        }
        measured
    }
}

fn features(
    context: &Arc<RunContext>,
    services: &NodeServices,
    clock: &Clock,
) -> rookery_extension::InstalledFeatures {
    let mut features = FeatureRegistry::new();
    features.install(Box::new(services.push.clone()));
    if context.setup.has_last_activity {
        features.install(Box::new(LastActivityFeature::new(clock.clone())));
    }
    features.freeze().unwrap()
}

fn nodes_port(
    context: &Arc<RunContext>,
    node: usize,
    joined: &ClusterHandle,
) -> Arc<dyn ClusterPeerRouting> {
    Arc::new(InstrumentedPeerRouting {
        context: Arc::clone(context),
        node,
        nodes: joined.view.clone(),
    })
}

/// Returns the interface through which the node's sessions reach the actor of any account, on any node.
fn session_homes(
    router: &AccountRouter,
    joined: Option<&ClusterHandle>,
    scope: &TaskScope,
) -> Arc<dyn rookery_delivery::AccountActors> {
    let shards = Arc::new(router.clone());
    let Some(joined) = joined else {
        return shards;
    };
    let view = Arc::clone(&joined.view);
    let homes =
        rookery_cluster::ClusterSessionBinder::new(view, shards, CONFLICT_POLICY, scope.clone());
    Arc::new(homes)
}

/// Builds the state shared by the node's sessions.
fn sessions(
    context: &Arc<RunContext>,
    (homes, log): (&InstrumentedAccountActors, Arc<dyn MessageLog>),
    saved: &SessionSaver,
    (clock, metrics): (Clock, &Metrics),
) -> Arc<SessionContext> {
    let session_transfer = Arc::new(InstrumentedTransfer {
        context: Arc::clone(context),
        session_transfer: Arc::new(saved.clone()),
    });
    SessionContext::new(
        (Arc::new(homes.clone()), log),
        Some(session_transfer),
        rookery_delivery::SessionRegistry::default(),
        session_config(context),
        clock,
        metrics,
    )
}

fn peer_sessions(joined: &ClusterHandle) -> Arc<dyn ClusterSessionRestore> {
    Arc::new(joined.peer_sessions())
}

fn hosts() -> VirtualHosts {
    let host = VirtualHost {
        archive: true,
        ..VirtualHost::new(BareJid::parse(HOST).unwrap())
    };
    let components = [ROOMS, PUBSUB, COMPONENT].map(str::to_owned);
    let hosts = VirtualHosts::new([host]).with_components(components);
    hosts.with_federation(true)
}

fn router_config(context: &RunContext) -> rookery_accounts::RouterConfig {
    let config = rookery_accounts::RouterConfig::default();
    rookery_accounts::RouterConfig {
        waiting_stanzas: if context.setup.has_short_queues {
            24
        } else {
            config.waiting_stanzas
        },
        offline_messages: 17,
        session_queue_bytes: Some(MAX_OUTGOING_BYTES),
        window_messages: if context.setup.has_small_window {
            2
        } else {
            config.window_messages
        },
        ..config
    }
}

fn session_config(context: &RunContext) -> rookery_session::SessionConfig {
    let is_bounded = !context.has(Mutant::UnboundedQueue);
    let config = rookery_session::SessionConfig::default();
    rookery_session::SessionConfig {
        max_outgoing_bytes: if is_bounded {
            MAX_OUTGOING_BYTES
        } else {
            usize::MAX
        },
        max_unacknowledged_stanzas: if is_bounded {
            MAX_UNACKNOWLEDGED
        } else {
            usize::MAX
        },
        resume_timeout_seconds: u32::try_from(RESUME_TIMEOUT.as_secs()).unwrap(),
        acknowledge_timeout_seconds: 30,
        ..config
    }
}
