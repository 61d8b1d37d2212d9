//! The standalone pubsub service (XEP-0060). Each domain has one home in the cluster, which handles its requests in
//! order.

mod domain;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use rookery_delivery::{Placement, RejectedStanza, Service, ServiceStanza, Unreachable};
use rookery_homes::{Environment, ServiceHomes};
use rookery_lifecycle::{Clock, Settings};
use rookery_pubsub::Config;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::records::AccountRecords;
use rookery_telemetry::{Counter, Registry};

use domain::Domain;

/// Maximum bytes that a domain may store.
const MAX_BYTES: u64 = 16 << 30;

/// The settings and dependencies of the service that exist before the node runs.
#[derive(Debug)]
pub struct PubsubDependencies {
    /// The `[pubsub]` settings.
    pub config: Config,
    /// The service's domains, normalised.
    pub domains: Vec<String>,
    /// The hosts whose accounts may create nodes.
    pub hosts: Vec<String>,
    /// The clock for item timestamps and generated ids.
    pub clock: Clock,
    /// The metrics registry.
    pub registry: Registry,
}

/// The standalone pubsub service (XEP-0060). Cheap to clone.
#[derive(Clone)]
pub struct Pubsub {
    shared: Arc<SharedState>,
}

struct SharedState {
    domains: Vec<String>,
    hosts: BTreeSet<String>,
    config: Settings<Config>,
    clock: Clock,
    /// Requests that failed in the store.
    failed: Counter,
    running: OnceLock<OpenedService>,
}

struct OpenedService {
    records: AccountRecords,
    homes: Arc<ServiceHomes<Domain>>,
}

// === impl Pubsub ===

impl Pubsub {
    /// Creates the service. It accepts no stanzas until it is opened.
    pub fn new(parts: PubsubDependencies) -> Self {
        let PubsubDependencies {
            config,
            domains,
            hosts,
            clock,
            registry,
        } = parts;
        Self {
            shared: Arc::new(SharedState {
                domains,
                hosts: hosts.into_iter().collect(),
                config: Settings::new(config),
                clock,
                failed: registry.counter(
                    "pubsub_failed_requests_total",
                    "Pubsub requests that failed in the store.",
                ),
                running: OnceLock::new(),
            }),
        }
    }

    /// Applies reloaded settings, except the domains.
    pub fn configure(&self, config: Config) {
        self.shared.config.set(config);
    }

    /// Starts to accept stanzas.
    pub fn open(&self, environment: Environment) {
        self.shared.running.get_or_init(|| OpenedService {
            records: AccountRecords::new(Arc::clone(&environment.entities.store), MAX_BYTES),
            homes: ServiceHomes::new(environment),
        });
    }
}

impl Service for Pubsub {
    fn domains(&self) -> Vec<String> {
        self.shared.domains.clone()
    }

    fn deliver(&self, outward: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        let domain = outward.stanza.to.as_ref().and_then(domain_of);
        let (Some(running), Some(domain)) = (self.shared.running.get(), domain) else {
            let why = Unreachable::Absent;
            return Err(Box::new(RejectedStanza { outward, why }));
        };
        running.homes.deliver(&self.shared, domain, outward)
    }

    fn placement(&self, to: &Jid) -> Placement {
        domain_of(to).map_or(Placement::AnyNode, Placement::Home)
    }

    fn nodes_changed(&self) {
        if let Some(running) = self.shared.running.get() {
            running.homes.nodes_changed();
        }
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        match self.shared.running.get() {
            Some(running) => running.homes.close(),
            None => Box::pin(async {}),
        }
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
