//! The rooms of a node, as a service beside the hosts. Each room that is in use is an actor.

mod actor;
mod administration;
mod archive;
mod domain;
mod ending;
mod erasure;
mod opening;
mod returning;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::{Addr, ArbiterHandle};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_delivery::{
    Credit, ForService, Load, Nodes, NotTaken, Permit, Placement, Routed, Service, ServiceInlet,
    Unreachable,
};
use rookery_lifecycle::{Clock, Settings, TaskScope};
use rookery_stanza::{BareJid, Jid};
use rookery_storage::Store;
use rookery_storage::message_log::MessageLog;
use rookery_telemetry::Registry;
use tokio::time::sleep;

use crate::config::{Config, Create};
use crate::metrics::Metrics;
use crate::room::{Rules, record};
use actor::{Arrives, RoomActor};
pub use administration::NotDone;
use ending::NodesChanged;
use store::RoomStore;

/// How often a node that stops looks whether its rooms have closed.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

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

/// What rooms need to live.
#[derive(Debug)]
pub struct Running {
    /// Where they are stored.
    pub store: Arc<dyn Store>,
    /// What is said in them.
    pub log: Arc<dyn MessageLog>,
    /// Where they live.
    pub arbiters: Vec<ArbiterHandle>,
    /// Where stanzas go.
    pub inlet: Arc<dyn ServiceInlet>,
    /// The other nodes, if there are any.
    pub nodes: Option<Arc<dyn Nodes>>,
    /// What answers about the service itself run on.
    pub scope: TaskScope,
    /// Known to all nodes, and to nobody else.
    pub secret: Vec<u8>,
}

/// All rooms of a node. Cheap to clone.
#[derive(Clone)]
pub struct Rooms {
    shared: Arc<Shared>,
}

/// What all rooms have.
struct Shared {
    config: Settings<Config>,
    domains: Vec<String>,
    hosts: BTreeSet<String>,
    clock: Clock,
    metrics: Metrics,
    running: OnceLock<World>,
    /// The rooms that are in use.
    rooms: Mutex<BTreeMap<BareJid, Entry>>,
    is_stopping: AtomicBool,
    /// For what rooms send of their own accord.
    credit: Arc<Credit>,
}

/// What there is when the node runs.
struct World {
    store: RoomStore,
    arbiters: Vec<ArbiterHandle>,
    inlet: Arc<dyn ServiceInlet>,
    nodes: Option<Arc<dyn Nodes>>,
    scope: TaskScope,
    rules: Arc<Rules>,
}

/// A room in use.
struct Entry {
    address: Addr<RoomActor>,
    /// How many messages it was sent: it does not end before it has handled them.
    sent: u64,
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
                running: OnceLock::new(),
                rooms: Mutex::default(),
                is_stopping: AtomicBool::new(false),
                credit: Credit::new(NO_LOAD),
            }),
        }
    }

    /// From now on these settings hold, but for the domains.
    pub fn configure(&self, config: Config) {
        self.shared.config.set(config);
    }

    /// The node runs: rooms are open from now on.
    pub fn open(&self, running: Running) {
        let Running {
            store,
            log,
            arbiters,
            inlet,
            nodes,
            scope,
            secret,
        } = running;
        let rules = Arc::new(Rules {
            config: self.shared.config.clone(),
            secret,
        });
        let world = World {
            store: RoomStore { store, log },
            arbiters,
            inlet,
            nodes,
            scope,
            rules,
        };
        let is_alone = world.nodes.is_none();
        if self.shared.running.set(world).is_err() {
            tracing::error!("rooms are open already");
        }
        if is_alone {
            // Whoever was there when the server was killed is gone. Among several nodes the others say when one is.
            self.shared.wake_rooms();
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

    /// Hands a stanza to its room, which begins to live if it does not yet.
    fn hand_over(
        self: &Arc<Self>,
        world: &World,
        room: BareJid,
        stanza: ForService,
    ) -> Result<(), Box<ForService>> {
        let mut rooms = self.rooms.lock();
        let entry = rooms.entry(room.clone()).or_insert_with(|| {
            let mut hash = DefaultHasher::new();
            room.hash(&mut hash);
            let arbiters = world.arbiters.len().max(1) as u64;
            let at = usize::try_from(hash.finish() % arbiters).unwrap_or(0);
            Entry {
                address: RoomActor::begin(room, Arc::clone(self), world.arbiters.get(at)),
                sent: 0,
            }
        });
        entry
            .address
            .try_send(Arrives(stanza))
            .map_err(|error| Box::new(error.into_inner().0))?;
        entry.sent += 1;
        Ok(())
    }

    /// A room ends, unless something is on its way to it that it has not handled.
    fn end(&self, room: &BareJid, handled: u64) -> bool {
        let mut rooms = self.rooms.lock();
        let is_over = rooms.get(room).is_none_or(|entry| entry.sent == handled);
        if is_over {
            rooms.remove(room);
        }
        is_over
    }

    /// A permit that belongs to no sender.
    fn permit(&self) -> Permit {
        self.credit.take(NO_LOAD, self.clock.now().into_std())
    }

    /// Has every room look whether it is to close, and who is gone.
    fn tell_rooms(&self) {
        for entry in self.rooms.lock().values_mut() {
            if entry.address.try_send(NodesChanged).is_ok() {
                entry.sent += 1;
            }
        }
    }

    /// Passes on what rooms say.
    fn pass(&self, batch: Vec<Routed>) -> Option<BoxFuture<'static, ()>> {
        self.running.get()?.inlet.pass(batch)
    }
}

// === impl World ===

impl World {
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
        let refused = |outward, why| Err(Box::new(NotTaken { outward, why }));
        let Some(world) = self.shared.running.get() else {
            return refused(outward, Unreachable::Absent);
        };
        let Some(to) = outward.stanza.to.clone() else {
            return refused(outward, Unreachable::Absent);
        };
        if to.local().is_none() {
            self.shared.answer_for_domain(world, outward);
            return Ok(());
        }
        match self.shared.hand_over(world, to.bare(), outward) {
            Ok(()) => Ok(()),
            Err(outward) => refused(*outward, Unreachable::Unread),
        }
    }

    fn placement(&self, to: &Jid) -> Placement {
        match to.local() {
            Some(_) => Placement::Home(to.bare()),
            None => Placement::AnyNode,
        }
    }

    fn nodes_changed(&self) {
        self.shared.tell_rooms();
        if !self.shared.is_stopping.load(Ordering::Acquire) {
            self.shared.wake_rooms();
        }
    }

    fn has_rooms(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        let shared = Arc::clone(&self.shared);
        shared.is_stopping.store(true, Ordering::Release);
        shared.tell_rooms();
        Box::pin(async move {
            while !shared.rooms.lock().is_empty() {
                sleep(POLL_INTERVAL).await;
            }
        })
    }
}

impl fmt::Debug for Rooms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(&self.shared.domains).finish()
    }
}
