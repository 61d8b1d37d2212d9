//! A node: all that one process has in memory, and all that is gone when it is killed. Its homes and sessions are the
//! server's own; what is around them here hears what they say, and makes the mistakes.
//!
//! A killed node cannot be stopped, since its actors share the thread with everybody else. Nothing that it does has an
//! effect any more: see [`Life`].

mod homes;
mod life;
mod log;
mod others;
mod outside;
mod port;
mod services;
mod stopping;
mod store;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix_rt::Arbiter;
use bytes::Bytes;
use futures_util::FutureExt as _;
use rookery_delivery::{
    Credit, Load, LocalSessions, Nodes, Peers, ServiceDirectory as _, ServiceInlet as _,
};
use rookery_extension::{Host, Hosts, Registry};
use rookery_lifecycle::{Clock, TaskScope};
use rookery_session::{NodeSessions, SessionContext};
use rookery_shards::{Router, RouterDeps, SavedSessions};
use rookery_stanza::{BareJid, Stanza};
use rookery_storage::memory::MemoryStore;
use rookery_telemetry::Registry as Metrics;
use tokio::runtime::Handle;
use tokio::sync::OwnedRwLockWriteGuard;
use tokio::time::Instant;

use homes::Homes;
pub(crate) use life::{Life, State};
use log::Log;
use others::{Moving, Others, Receiving, Sessions};
use services::{NodeServices, Running};
pub(crate) use stopping::Stopped;
use store::Store;

use crate::calls::Calls;
use crate::cluster::{CONTEST, Cluster, Joined};
use crate::disk::Disk;
use crate::history::History;
use crate::mistake::Mistake;

pub(crate) const HOST: &str = "sim.example";
pub(crate) const ROOMS: &str = "rooms.sim.example";
pub(crate) const PUBSUB: &str = "pubsub.sim.example";
pub(crate) const COMPONENT: &str = "gate.sim.example";

/// A user of another server.
pub(crate) const REMOTE_USER: &str = "tybalt@far.example/one";

/// The rooms where people meet.
pub(crate) fn rooms() -> [BareJid; 3] {
    ["hall", "crypt", "garden"].map(|name| BareJid::parse(&format!("{name}@{ROOMS}")).unwrap())
}

/// How long a session waits for its client.
pub(crate) const RESUMABLE: Duration = Duration::from_secs(30);

/// How many bytes and unacknowledged stanzas may wait for one client: more than a home reads for it at once.
const OUTGOING: usize = 32 * 1024;
const UNACKNOWLEDGED: usize = 150;

/// When each history begins, in unix milliseconds.
const BEGINNING: u64 = 1_700_000_000_000;

/// What outlives all processes.
#[derive(Clone, Debug)]
pub(crate) struct Stores {
    pub(crate) accounts: Arc<MemoryStore>,
    pub(crate) disk: Arc<Disk>,
    /// When the history began.
    pub(crate) since: Instant,
}

/// A node.
pub(crate) struct Node {
    pub(crate) life: Arc<Life>,
    router: Router,
    /// What its sessions share.
    pub(crate) sessions: Arc<SessionContext>,
    /// Its sessions, as other nodes see them.
    local_sessions: Arc<dyn LocalSessions>,
    saved: SavedSessions,
    /// Held until the saved sessions are restored.
    expected: Cell<Option<OwnedRwLockWriteGuard<()>>>,
    metrics: Metrics,
    scope: TaskScope,
    account_tasks: TaskScope,
    /// Its part among others, if there are any.
    pub(crate) joined: Option<Joined>,
    pub(crate) services: NodeServices,
    component_stream: Cell<Option<u64>>,
    /// Whether clients can connect.
    pub(crate) is_open: Cell<bool>,
}

/// What the homes of a node say of themselves, as operators see it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Measured {
    pub(crate) accepted: u64,
    pub(crate) settled: u64,
    pub(crate) in_flight: u64,
    pub(crate) lost: u64,
    pub(crate) sessions: u64,
    /// Those among them whose clients have lost their connections.
    pub(crate) detached: u64,
}

// === impl Measured ===

impl Measured {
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
    /// Starts a process of this node, which may be one of several. It needs to [restore](Self::restore) its sessions next.
    pub(crate) fn start(
        history: &Arc<History>,
        stores: &Stores,
        (node, shards): (usize, usize),
        cluster: Option<&Cluster>,
    ) -> Rc<Self> {
        let life = Arc::new(Life::of(node));
        let wall = Duration::from_millis(BEGINNING) + stores.since.elapsed();
        let (clock, metrics) = (Clock::with_source(move || wall), Metrics::new());
        let [scope, account_tasks] =
            ["node", "accounts"].map(|name| TaskScope::new(name, Handle::current(), 1000));
        let joined = cluster.map(|cluster| cluster.join(node, &life, &metrics, &scope));
        let services = NodeServices::new(history, &life, &clock, &metrics);
        let running = Running {
            clock: clock.clone(),
            store: Arc::new(Store::new(history, &life, stores)),
            log: Arc::new(Log::new(history, &life, &stores.disk)),
            arbiters: vec![Arbiter::current(); shards],
            nodes: joined.as_ref().map(|joined| others(history, node, joined)),
            scope: scope.clone(),
        };
        let parts = RouterDeps {
            config: router_config(history),
            hosts: hosts(),
            services: services.all.clone(),
            nodes: running.nodes.clone(),
            features: features(history, &life),
            store: Arc::clone(&running.store),
            log: Arc::clone(&running.log),
            scope: account_tasks.clone(),
            clock: clock.clone(),
            registry: metrics.clone(),
        };
        let router = Router::start(parts, &running.arbiters);
        let expected = Cell::new(router.expect_saved_sessions().now_or_never());
        services.open(&router, running);
        let inner = session_homes(&router, joined.as_ref(), &scope);
        let homes = Homes::new((history, node), &life, &stores.disk, inner);
        let peers = |joined: &Joined| -> Arc<dyn Peers> { Arc::new(joined.peer_sessions()) };
        let saved = SavedSessions::new(joined.as_ref().map(peers));
        let sessions = sessions(history, &homes, &saved, (clock, &metrics));
        let local_sessions = Arc::new(Sessions {
            homes: homes.clone(),
            local_sessions: NodeSessions::new(Arc::clone(&sessions)),
        });
        let node = Self {
            life,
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

    /// The homes and sessions of the node are there for the others.
    fn admit(&self, homes: Homes) {
        self.router.admit(Arc::clone(&self.local_sessions));
        if let Some(joined) = &self.joined {
            joined.view.admit(Arc::clone(&self.local_sessions));
            let handler = Arc::new(self.router.clone());
            let receiving = Arc::new(Receiving { homes, handler });
            joined.open(receiving, self.services.all.clone(), &self.scope);
        }
    }

    /// Restores the sessions that the last process of the node has saved, and lets clients in.
    pub(crate) async fn restore(&self, saved: Bytes) {
        self.saved.restore(saved, &self.router).await;
        let waiting = self.saved.await_others(self.expected.take(), &self.scope);
        waiting.unwrap();
        self.is_open.set(true);
    }

    /// The process is killed.
    pub(crate) fn kill(&self) {
        self.is_open.set(false);
        self.life.set(State::IsOver);
    }

    /// The component connects to this node.
    pub(crate) fn connect_component(&self, stream: u64) {
        let component = &self.services.component;
        component.is_connected.store(true, Ordering::Relaxed);
        self.component_stream.set(Some(stream));
        if let Some(joined) = &self.joined {
            joined.view.attached(COMPONENT, stream);
        }
    }

    /// The stream of the component ends, if it is connected here.
    pub(crate) fn disconnect_component(&self) {
        let component = &self.services.component;
        component.is_connected.store(false, Ordering::Relaxed);
        if let (Some(joined), Some(stream)) = (&self.joined, self.component_stream.take()) {
            joined.view.detached(COMPONENT, stream);
        }
    }

    /// Takes a stanza that no session has sent.
    pub(crate) fn submit(&self, stanza: Stanza) {
        let load = Load {
            stanzas: 1,
            bytes: 1,
        };
        let permit = Credit::new(load).take(load, Instant::now().into_std());
        self.router.submit(vec![(stanza, None)], permit);
    }

    /// What its homes say of themselves. They do so once a second.
    pub(crate) async fn measured(&self) -> Measured {
        // When a shard answers, it has handled what came before.
        let sessions = self.router.sessions().await as u64;
        let mut measured = Measured {
            sessions,
            ..Measured::default()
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

fn features(history: &Arc<History>, life: &Arc<Life>) -> rookery_extension::Features {
    let mut features = Registry::new();
    features.install(Box::new(Calls::new(history, life)));
    features.freeze().unwrap()
}

fn others(history: &Arc<History>, node: usize, joined: &Joined) -> Arc<dyn Nodes> {
    Arc::new(Others {
        history: Arc::clone(history),
        node,
        nodes: joined.view.clone(),
    })
}

/// The homes of all accounts, as the sessions of a node reach them.
fn session_homes(
    router: &Router,
    joined: Option<&Joined>,
    scope: &TaskScope,
) -> Arc<dyn rookery_delivery::Homes> {
    let shards = Arc::new(router.clone());
    let Some(joined) = joined else {
        return shards;
    };
    let view = Arc::clone(&joined.view);
    let homes = rookery_cluster::ClusterHomes::new(view, shards, CONTEST, scope.clone());
    Arc::new(homes)
}

/// What the sessions of a node share.
fn sessions(
    history: &Arc<History>,
    homes: &Homes,
    saved: &SavedSessions,
    (clock, metrics): (Clock, &Metrics),
) -> Arc<SessionContext> {
    let session_transfer = Arc::new(Moving {
        history: Arc::clone(history),
        session_transfer: Arc::new(saved.clone()),
    });
    SessionContext::new(
        Arc::new(homes.clone()),
        Some(session_transfer),
        session_config(history),
        clock,
        metrics,
    )
}

fn hosts() -> Hosts {
    let host = Host {
        archive: true,
        ..Host::new(BareJid::parse(HOST).unwrap())
    };
    let components = [ROOMS, PUBSUB, COMPONENT].map(str::to_owned);
    let hosts = Hosts::new([host]).with_components(components);
    hosts.with_other_servers(true)
}

fn router_config(history: &History) -> rookery_accounts::Config {
    let config = rookery_accounts::Config::default();
    rookery_accounts::Config {
        waiting_stanzas: if history.setup.is_narrow {
            24
        } else {
            config.waiting_stanzas
        },
        offline_messages: 17,
        ..config
    }
}

fn session_config(history: &History) -> rookery_session::Config {
    let is_bounded = !history.has(Mistake::NoBound);
    let config = rookery_session::Config::default();
    rookery_session::Config {
        max_outgoing_bytes: if is_bounded { OUTGOING } else { usize::MAX },
        max_unacknowledged_stanzas: if is_bounded {
            UNACKNOWLEDGED
        } else {
            usize::MAX
        },
        resume_timeout_seconds: u32::try_from(RESUMABLE.as_secs()).unwrap(),
        acknowledge_timeout_seconds: 30,
        ..config
    }
}
