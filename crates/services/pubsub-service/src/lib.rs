//! The standalone pubsub service (XEP-0060). Each pubsub domain has one actor in the cluster, which
//! handles all requests to that domain in order.

mod domain;
mod removal;

use std::fmt;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use rookery_delivery::{
    DomainService, RejectedStanza, ResponsibleClusterNode, ServiceStanza, UnreachableReason,
};
use rookery_homes::{ServiceActorDeps, ServiceActors, is_service_of, is_service_of_component};
use rookery_lifecycle::{Clock, DomainSet, ReloadableSettings};
use rookery_pubsub::{NodeCreationPolicy, PubsubConfig, PubsubLimits};
use rookery_stanza::{BareJid, Jid};
use rookery_storage::records::QuotaLimitedRecordStore;
use rookery_storage::{AccountDataStore, StoreError};
use rookery_telemetry::{Counter, MetricRegistry};

use domain::LoadedPubsubDomain;

/// Maximum total size of the data that one pubsub domain may store, in bytes.
const MAX_BYTES: u64 = 16 << 30;

/// Maximum number of affiliations, and of subscriptions, per pubsub node.
const MAX_ADDRESSES: usize = 100_000;

/// The settings and dependencies of the pubsub service that are available at start-up.
#[derive(Debug)]
pub struct PubsubDependencies {
    /// The `[pubsub]` settings.
    pub config: PubsubConfig,
    /// The service's domains, normalised.
    pub domains: DomainSet,
    /// The hosts whose accounts may create nodes.
    pub hosts: DomainSet,
    /// The domains of the components that may create nodes.
    pub creator_components: Vec<String>,
    /// The domains of suspended hosts, and of their services and components.
    pub suspended: DomainSet,
    /// The clock for item timestamps and generated ids.
    pub clock: Clock,
    /// The metrics registry.
    pub registry: MetricRegistry,
}

/// The standalone pubsub service (XEP-0060). Cheap to clone.
#[derive(Clone)]
pub struct PubsubService {
    shared: Arc<PubsubSharedState>,
}

/// Nodes that only administrators may create, because the server trusts their items.
#[derive(Debug, Default)]
pub struct ReservedNodes {
    /// The service and the name of each node.
    pub nodes: Vec<(Jid, String)>,
    /// The accounts that may create them.
    pub creators: Vec<BareJid>,
}

struct PubsubSharedState {
    reserved: ReloadableSettings<ReservedNodes>,
    domains: DomainSet,
    hosts: DomainSet,
    creator_components: Vec<String>,
    suspended: DomainSet,
    config: ReloadableSettings<PubsubConfig>,
    clock: Clock,
    /// Requests that failed in the store.
    failed: Counter,
    running: OnceLock<RunningPubsubService>,
}

struct RunningPubsubService {
    store: Arc<dyn AccountDataStore>,
    records: QuotaLimitedRecordStore,
    homes: Arc<ServiceActors<LoadedPubsubDomain>>,
}

// === impl PubsubSharedState ===

impl PubsubSharedState {
    fn running(&self) -> Result<&RunningPubsubService, StoreError> {
        let stopped = || StoreError::Unavailable("the node is not running".to_owned());
        self.running.get().ok_or_else(stopped)
    }

    fn limits(&self) -> PubsubLimits {
        let config = self.config.get();
        PubsubLimits {
            items: config.max_items,
            item_bytes: config.max_item_bytes,
            nodes: config.max_nodes,
            affiliates_or_subscribers: MAX_ADDRESSES,
        }
    }

    /// Whether this node is reserved for others than `user`.
    fn is_reserved(&self, service: &BareJid, name: &str, user: &Jid) -> bool {
        let reserved = self.reserved.get();
        (reserved.nodes.iter()).any(|it| it.0.bare_str() == service.as_str() && it.1 == name)
            && !reserved.creators.contains(&user.bare())
    }

    /// Whether the user may create a node at the domain `service`.
    fn may_create(&self, user: &Jid, service: &str) -> bool {
        let config = self.config.get();
        if self.creator_components.iter().any(|it| it == user.domain()) {
            let is_suspended =
                self.suspended.contains(user.domain()) || self.suspended.contains(service);
            return !is_suspended
                && is_service_of_component(
                    service,
                    user.domain(),
                    &self.hosts,
                    config.domains.as_deref(),
                );
        }
        match config.create {
            NodeCreationPolicy::Host => is_service_of(
                service,
                user.domain(),
                &self.hosts,
                config.domains.as_deref(),
            ),
            NodeCreationPolicy::Accounts => self.hosts.contains(user.domain()),
            NodeCreationPolicy::Nobody => false,
        }
    }
}

// === impl PubsubService ===

impl PubsubService {
    /// Drops the in-memory state of the domains that are no longer served.
    pub fn unload_removed_domains(&self) {
        if let Some(running) = self.shared.running.get() {
            running.homes.unload_except(&self.shared.domains);
        }
    }

    /// Creates the service. It accepts no stanzas until it is opened.
    pub fn new(parts: PubsubDependencies) -> Self {
        let PubsubDependencies {
            config,
            domains,
            hosts,
            creator_components,
            suspended,
            clock,
            registry,
        } = parts;
        Self {
            shared: Arc::new(PubsubSharedState {
                domains,
                hosts,
                creator_components,
                suspended,
                config: ReloadableSettings::new(config),
                reserved: ReloadableSettings::default(),
                clock,
                failed: registry.counter(
                    "pubsub_failed_requests_total",
                    "Pubsub requests that failed in the store.",
                ),
                running: OnceLock::new(),
            }),
        }
    }

    /// Replaces the reserved nodes.
    pub fn reserve(&self, nodes: ReservedNodes) {
        self.shared.reserved.set(nodes);
    }

    /// Applies reloaded settings, except the domains.
    pub fn configure(&self, config: PubsubConfig) {
        self.shared.config.set(config);
    }

    /// Starts to accept stanzas.
    pub fn open(&self, environment: ServiceActorDeps) {
        self.shared.running.get_or_init(|| RunningPubsubService {
            store: Arc::clone(&environment.entities.store),
            records: QuotaLimitedRecordStore::new(
                Arc::clone(&environment.entities.store),
                MAX_BYTES,
            ),
            homes: ServiceActors::new(environment),
        });
    }
}

impl DomainService for PubsubService {
    fn domains(&self) -> Vec<String> {
        self.shared.domains.to_vec()
    }

    fn deliver(&self, outward: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        let domain = outward.stanza.to.as_ref().and_then(domain_of);
        let (Some(running), Some(domain)) = (self.shared.running.get(), domain) else {
            let why = UnreachableReason::NotConnected;
            return Err(Box::new(RejectedStanza {
                service_stanza: outward,
                why,
            }));
        };
        running.homes.deliver(&self.shared, domain, outward)
    }

    fn placement(&self, to: &Jid) -> ResponsibleClusterNode {
        domain_of(to).map_or(
            ResponsibleClusterNode::AnyNode,
            ResponsibleClusterNode::Home,
        )
    }

    fn nodes_changed(&self) {
        if let Some(running) = self.shared.running.get() {
            running.homes.nodes_changed();
        }
    }

    fn has_records(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        match self.shared.running.get() {
            Some(running) => running.homes.close(),
            None => Box::pin(async {}),
        }
    }
}

impl fmt::Debug for PubsubService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.shared.domains.to_vec()).finish()
    }
}

fn domain_of(jid: &Jid) -> Option<BareJid> {
    BareJid::parse(jid.domain()).ok()
}
