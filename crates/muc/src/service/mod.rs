//! The rooms of a node, as a service beside the hosts. Each room that is in use is an actor.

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
    Credit, ForService, Load, Nodes, NotTaken, Permit, Placement, Service, ServiceInlet,
    Unreachable,
};
use rookery_homes::{Environment, ServiceHomes};
use rookery_lifecycle::{Clock, Settings, TaskScope};
use rookery_stanza::Jid;
use rookery_storage::Entities;
use rookery_telemetry::Registry;

use crate::config::{Config, Create};
use crate::metrics::Metrics;
use crate::room::{Rules, record};
pub use administration::NotDone;
use entity::RoomEntity;
use store::RoomStore;

const NO_LOAD: Load = Load {
    stanzas: 0,
    bytes: 0,
};

/// What rooms are made with that is there from the start.
#[derive(Debug)]
pub struct Parts {
    /// The settings.
    pub config: Config,
    /// The domains that have rooms, prepared.
    pub domains: Vec<String>,
    /// The names of the hosts: whoever has an account there may create rooms.
    pub hosts: Vec<String>,
    /// The clock.
    pub clock: Clock,
    /// Where metrics go.
    pub registry: Registry,
}

/// All rooms of a node. Cheap to clone.
#[derive(Clone)]
pub struct Rooms {
    shared: Arc<Shared>,
    running: Arc<OnceLock<Running>>,
}

/// What all rooms have.
struct Shared {
    config: Settings<Config>,
    domains: Vec<String>,
    hosts: BTreeSet<String>,
    clock: Clock,
    metrics: Metrics,
    /// For what rooms send of their own accord.
    credit: Arc<Credit>,
}

/// What there is when the node runs.
struct Running {
    world: Arc<World>,
    homes: Arc<ServiceHomes<RoomEntity>>,
}

/// The dependencies that all rooms of a running node share.
struct World {
    shared: Arc<Shared>,
    store: RoomStore,
    inlet: Arc<dyn ServiceInlet>,
    nodes: Option<Arc<dyn Nodes>>,
    scope: TaskScope,
    rules: Arc<Rules>,
}

// === impl Rooms ===

impl Rooms {
    /// The kinds of records of rooms that name accounts.
    pub const LISTS: &'static [&'static str] = record::LISTS;

    /// Rooms that nobody can enter yet.
    pub fn new(parts: Parts) -> Self {
        let Parts {
            config,
            domains,
            hosts,
            clock,
            registry,
        } = parts;
        Self {
            shared: Arc::new(Shared {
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

    /// From now on these settings hold, but for the domains.
    pub fn configure(&self, config: Config) {
        self.shared.config.set(config);
    }

    /// Opens the rooms. `scope` runs requests to the service itself; `secret` is known to all nodes and to nobody else.
    pub fn open(&self, environment: Environment, scope: TaskScope, secret: Vec<u8>) {
        let Entities { store, log } = environment.entities.clone();
        let config = self.shared.config.clone();
        let world = Arc::new(World {
            shared: Arc::clone(&self.shared),
            store: RoomStore { store, log },
            inlet: Arc::clone(&environment.inlet),
            nodes: environment.nodes.clone(),
            scope,
            rules: Arc::new(Rules { config, secret }),
        });
        let homes = ServiceHomes::new(environment);
        let running = self.running.get_or_init(|| Running { world, homes });
        if running.world.nodes.is_none() {
            // The occupants of a killed server are gone. In a cluster, a change of the members triggers this.
            running.wake_rooms();
        }
    }
}

// === impl Shared ===

impl Shared {
    /// Whether somebody may create a room by entering it.
    fn may_create(&self, jid: &Jid) -> bool {
        match self.config.get().create {
            Create::Accounts => self.hosts.contains(jid.domain()),
            Create::Nobody => false,
        }
    }

    /// A permit that belongs to no sender.
    fn permit(&self) -> Permit {
        self.credit.take(NO_LOAD, self.clock.now().into_std())
    }
}

// === impl World ===

impl World {
    /// The id of this node's run in checkpoints.
    fn holder(&self) -> u64 {
        self.nodes.as_ref().map_or(u64::MAX, |nodes| nodes.own().0)
    }

    /// Has something done that nobody waits for.
    fn run(&self, name: &'static str, work: BoxFuture<'static, ()>) {
        if self.scope.spawn(name, work).is_err() {
            tracing::debug!(name, "the node ends, and this is not done");
        }
    }
}

impl Service for Rooms {
    fn domains(&self) -> Vec<String> {
        self.shared.domains.clone()
    }

    fn deliver(&self, outward: ForService) -> Result<(), Box<NotTaken>> {
        let (Some(running), Some(to)) = (self.running.get(), &outward.stanza.to) else {
            let why = Unreachable::Absent;
            return Err(Box::new(NotTaken { outward, why }));
        };
        if to.local().is_none() {
            running.world.answer_for_domain(outward);
            return Ok(());
        }
        running.homes.deliver(&running.world, to.bare(), outward)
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
