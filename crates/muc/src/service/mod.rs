//! The MUC service of a node. Each room that is in use is an actor.

mod administration;
mod archive;
mod domain;
mod entity;
mod erasure;
mod opening;
mod store;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use rookery_delivery::{
    Credit, Load, Nodes, Permit, Placement, RejectedStanza, Service, ServiceInlet, ServiceStanza,
    Unreachable,
};
use rookery_homes::{Environment, ServiceHomes};
use rookery_lifecycle::{Clock, Settings, TaskScope};
use rookery_stanza::Jid;
use rookery_storage::Entities;
use rookery_telemetry::Registry;

use crate::config::{Config, Create};
use crate::metrics::Metrics;
use crate::room::{SharedRoomConfig, record};
pub use administration::RoomAdminError;
use entity::RoomEntity;
use store::RoomStore;

const NO_LOAD: Load = Load {
    stanzas: 0,
    bytes: 0,
};

/// The dependencies of [`Rooms`] that are available at startup.
#[derive(Debug)]
pub struct RoomsDependencies {
    /// The `[muc]` settings.
    pub config: Config,
    /// The domains that serve rooms, normalised.
    pub domains: Vec<String>,
    /// The local hosts, whose users may create rooms.
    pub hosts: Vec<String>,
    /// The clock for timestamps and timeouts.
    pub clock: Clock,
    /// The metrics registry.
    pub registry: Registry,
}

/// The MUC service, which manages all rooms on this node. Cheap to clone.
#[derive(Clone)]
pub struct Rooms {
    shared: Arc<SharedState>,
    running: Arc<OnceLock<OpenedService>>,
}

/// The state that all rooms share, available before the service is opened.
struct SharedState {
    config: Settings<Config>,
    domains: Vec<String>,
    hosts: BTreeSet<String>,
    clock: Clock,
    metrics: Metrics,
    /// Flow-control account for stanzas that rooms send on their own initiative, which no client is charged for.
    credit: Arc<Credit>,
}

/// The state of the MUC service that exists only once it accepts stanzas.
struct OpenedService {
    context: Arc<RoomContext>,
    homes: Arc<ServiceHomes<RoomEntity>>,
}

/// The dependencies that all rooms of a running node share.
struct RoomContext {
    shared: Arc<SharedState>,
    store: RoomStore,
    inlet: Arc<dyn ServiceInlet>,
    nodes: Option<Arc<dyn Nodes>>,
    scope: TaskScope,
    rules: Arc<SharedRoomConfig>,
}

// === impl Rooms ===

impl Rooms {
    /// The kinds of room records that refer to accounts, and must be updated when an account is deleted.
    pub const LISTS: &'static [&'static str] = record::LISTS;

    /// Creates the service. It accepts no stanzas until it is opened.
    pub fn new(parts: RoomsDependencies) -> Self {
        let RoomsDependencies {
            config,
            domains,
            hosts,
            clock,
            registry,
        } = parts;
        Self {
            shared: Arc::new(SharedState {
                config: Settings::new(config),
                domains,
                hosts: hosts.into_iter().collect(),
                clock,
                metrics: Metrics::register(&registry),
                credit: Credit::new(NO_LOAD),
            }),
            running: Arc::default(),
        }
    }

    /// Applies reloaded settings, except the domains.
    pub fn configure(&self, config: Config) {
        self.shared.config.set(config);
    }

    /// Starts to accept stanzas. `scope` runs the tasks that answer requests to the MUC domain. `secret` is the
    /// cluster-wide key from which occupant ids are derived.
    pub fn open(&self, environment: Environment, scope: TaskScope, secret: Vec<u8>) {
        let Entities { store, log } = environment.entities.clone();
        let config = self.shared.config.clone();
        let context = Arc::new(RoomContext {
            shared: Arc::clone(&self.shared),
            store: RoomStore { store, log },
            inlet: Arc::clone(&environment.inlet),
            nodes: environment.nodes.clone(),
            scope,
            rules: Arc::new(SharedRoomConfig { config, secret }),
        });
        let homes = ServiceHomes::new(environment);
        let running = self
            .running
            .get_or_init(|| OpenedService { context, homes });
        if running.context.nodes.is_none() {
            // Load the occupied rooms to remove occupants left over from a crash. In a cluster, a membership change
            // triggers this instead.
            running.wake_rooms();
        }
    }
}

// === impl SharedState ===

impl SharedState {
    /// Whether the user may create a room by joining it.
    fn may_create(&self, jid: &Jid) -> bool {
        match self.config.get().create {
            Create::Accounts => self.hosts.contains(jid.domain()),
            Create::Nobody => false,
        }
    }

    /// Creates a flow-control permit for a stanza that no client is charged for.
    fn permit(&self) -> Permit {
        self.credit.take(NO_LOAD, self.clock.now().into_std())
    }
}

// === impl RoomContext ===

impl RoomContext {
    /// The id by which room checkpoints identify this node process.
    fn holder(&self) -> u64 {
        self.nodes.as_ref().map_or(u64::MAX, |nodes| nodes.own().0)
    }

    /// Spawns a background task.
    fn run(&self, name: &'static str, work: BoxFuture<'static, ()>) {
        if self.scope.spawn(name, work).is_err() {
            tracing::debug!(name, "MUC task not started: the node is stopping");
        }
    }
}

impl Service for Rooms {
    fn domains(&self) -> Vec<String> {
        self.shared.domains.clone()
    }

    fn deliver(&self, outward: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        let (Some(running), Some(to)) = (self.running.get(), &outward.stanza.to) else {
            let why = Unreachable::Absent;
            return Err(Box::new(RejectedStanza { outward, why }));
        };
        if to.local().is_none() {
            running.context.answer_for_domain(outward);
            return Ok(());
        }
        running.homes.deliver(&running.context, to.bare(), outward)
    }

    fn placement(&self, to: &Jid) -> Placement {
        match to.local() {
            Some(_) => Placement::Home(to.bare()),
            None => Placement::AnyNode,
        }
    }

    fn nodes_changed(&self) {
        if let Some(running) = self.running.get() {
            running.homes.nodes_changed();
            if !running.homes.is_stopping() {
                running.wake_rooms();
            }
        }
    }

    fn has_rooms(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        match self.running.get() {
            Some(running) => running.homes.close(),
            None => Box::pin(async {}),
        }
    }
}

impl fmt::Debug for Rooms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(&self.shared.domains).finish()
    }
}
