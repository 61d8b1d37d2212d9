//! Nodes that many share, as a service beside the hosts. Each domain has one home among the nodes of a cluster, where one request is
//! handled after the other.

mod discovery;
mod home;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_delivery::{
    ForService, Nodes, NotTaken, Placement, Service, ServiceInlet, Unreachable,
};
use rookery_lifecycle::{Clock, Settings, TaskScope};
use rookery_stanza::{BareJid, Jid};
use rookery_storage::Store;
use rookery_storage::message_log::MessageLog;
use rookery_storage::records::AccountRecords;
use rookery_telemetry::{Counter, Registry};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::config::Config;
use home::Home;

/// The most bytes that a domain may have.
const MOST_BYTES: u64 = 16 << 30;
/// How many stanzas wait for a domain at most.
const WAITING: usize = 4096;
/// How often a node that stops looks whether all stanzas are handled.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The most addresses that belong to one node, or are subscribed to it.
const PEOPLE: usize = 100_000;

/// What the service is made with that is there from the start.
#[derive(Debug)]
pub struct Parts {
    /// The settings.
    pub config: Config,
    /// Its domains, prepared.
    pub domains: Vec<String>,
    /// The names of the hosts: whoever has an account there may create nodes.
    pub hosts: Vec<String>,
    /// The clock.
    pub clock: Clock,
    /// Where metrics go.
    pub registry: Registry,
}

/// What the service needs to work.
#[derive(Debug)]
pub struct Running {
    /// Where nodes are stored.
    pub store: Arc<dyn Store>,
    /// Keeps the epoch of each domain's home.
    pub log: Arc<dyn MessageLog>,
    /// Where stanzas go.
    pub inlet: Arc<dyn ServiceInlet>,
    /// The other nodes of the cluster, if there are any.
    pub nodes: Option<Arc<dyn Nodes>>,
    /// What requests are handled on.
    pub scope: TaskScope,
}

/// The service. Cheap to clone.
#[derive(Clone)]
pub struct Pubsub {
    shared: Arc<Shared>,
}

struct Shared {
    domains: Vec<String>,
    hosts: BTreeSet<String>,
    config: Settings<Config>,
    clock: Clock,
    /// What could not be stored.
    failed: Counter,
    running: OnceLock<World>,
    /// What waits for each domain whose home is here.
    queues: Mutex<HashMap<String, mpsc::Sender<ForService>>>,
    /// How many stanzas are in those queues, or being handled.
    unhandled: AtomicUsize,
    /// Counts the changes of the cluster's members. A home may have been elsewhere between two of them.
    memberships: AtomicU64,
}

struct World {
    store: Arc<dyn Store>,
    log: Arc<dyn MessageLog>,
    records: AccountRecords,
    inlet: Arc<dyn ServiceInlet>,
    nodes: Option<Arc<dyn Nodes>>,
    scope: TaskScope,
}

// === impl Pubsub ===

impl Pubsub {
    /// A service that does not answer yet.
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
                domains,
                hosts: hosts.into_iter().collect(),
                config: Settings::new(config),
                clock,
                failed: registry.counter(
                    "pubsub_failed_requests_total",
                    "How many requests to nodes that many share could the store not fulfil?",
                ),
                running: OnceLock::new(),
                queues: Mutex::default(),
                unhandled: AtomicUsize::new(0),
                memberships: AtomicU64::new(0),
            }),
        }
    }

    /// From now on these settings hold, but for the domains.
    pub fn configure(&self, config: Config) {
        self.shared.config.set(config);
    }

    /// The node runs: the service answers from now on.
    pub fn open(&self, running: Running) {
        let Running {
            store,
            log,
            inlet,
            nodes,
            scope,
        } = running;
        let world = World {
            records: AccountRecords::new(Arc::clone(&store), MOST_BYTES),
            store,
            log,
            inlet,
            nodes,
            scope,
        };
        if self.shared.running.set(world).is_err() {
            tracing::error!("publish-subscribe is open already");
        }
    }
}

// === impl Shared ===

impl Shared {
    /// Hands a stanza to its domain, whose home begins if it has not yet.
    fn hand_over(
        self: &Arc<Self>,
        world: &World,
        domain: &BareJid,
        stanza: ForService,
    ) -> Result<(), Box<ForService>> {
        let mut queues = self.queues.lock();
        let mut begin = || {
            let (queue, waiting) = mpsc::channel(WAITING);
            let home = Home::new(domain.clone(), Arc::clone(self)).run(waiting);
            if world
                .scope
                .spawn("publish-subscribe", home.boxed())
                .is_err()
            {
                tracing::debug!(%domain, "the node ends, and the domain is not served");
            }
            queue
        };
        let queue = queues
            .entry(domain.domain().to_owned())
            .or_insert_with(&mut begin);
        if queue.is_closed() {
            // It failed, by a mistake of its own.
            *queue = begin();
        }
        self.unhandled.fetch_add(1, Ordering::AcqRel);
        queue.try_send(stanza).map_err(|error| {
            self.unhandled.fetch_sub(1, Ordering::AcqRel);
            Box::new(error.into_inner())
        })
    }
}

impl Service for Pubsub {
    fn domains(&self) -> Vec<String> {
        self.shared.domains.clone()
    }

    fn deliver(&self, outward: ForService) -> Result<(), Box<NotTaken>> {
        let refused = |outward, why| Err(Box::new(NotTaken { outward, why }));
        let domain = outward.stanza.to.as_ref().and_then(domain_of);
        let (Some(world), Some(domain)) = (self.shared.running.get(), domain) else {
            return refused(outward, Unreachable::Absent);
        };
        match self.shared.hand_over(world, &domain, outward) {
            Ok(()) => Ok(()),
            Err(outward) => refused(*outward, Unreachable::Unread),
        }
    }

    fn placement(&self, to: &Jid) -> Placement {
        domain_of(to).map_or(Placement::AnyNode, Placement::Home)
    }

    fn nodes_changed(&self) {
        self.shared.memberships.fetch_add(1, Ordering::AcqRel);
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            while shared.unhandled.load(Ordering::Acquire) > 0 {
                sleep(POLL_INTERVAL).await;
            }
        })
    }
}

impl fmt::Debug for Pubsub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(&self.shared.domains).finish()
    }
}

fn domain_of(jid: &Jid) -> Option<BareJid> {
    BareJid::parse(jid.domain()).ok()
}
