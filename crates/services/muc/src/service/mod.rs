//! The MUC service of a node. Each room that is in use is an actor.

#[cfg(test)]
mod access_tests;
mod administration;
mod archive;
mod copies;
mod creation;
mod deleted_authors;
mod domain;
mod entity;
mod erasure;
mod fan_out;
mod followers;
mod lockdown;
mod membership;
mod opening;
mod posting;
mod provisioning;
mod refusal;
mod remote_feed;
mod search;
mod store;

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use rookery_delivery::{
    ClusterPeerRouting, DomainService, FlowControlPermit, Hooks, RejectedStanza,
    ResponsibleClusterNode, SenderCredit, ServiceStanza, ServiceStanzaSink, StanzaAndByteCount,
    UnreachableReason,
};
use rookery_extension::VirtualHosts;
use rookery_homes::{ServiceActorDeps, ServiceActors, is_service_of, is_service_of_component};
use rookery_lifecycle::{Clock, DomainSet, ReloadableSettings, TaskScope};
use rookery_stanza::{BareJid, Jid};
use rookery_storage::{StoreAndMessageLog, StoreError};
use rookery_telemetry::MetricRegistry;
use tokio::sync::Semaphore;

use crate::config::{MucConfig, RoomCreationPolicy};
use crate::metrics::MucMetrics;
use crate::room::{RoomDefences, SharedRoomConfig, record};
pub use administration::RoomAdminError;
use entity::RoomActorState;
pub use followers::pending_room_messages;
pub use lockdown::RoomLockdown;
pub use membership::{RoomMembership, has_archive, rooms_of};
use store::RoomStore;

const NO_LOAD: StanzaAndByteCount = StanzaAndByteCount {
    stanzas: 0,
    bytes: 0,
};

/// The dependencies of [`MucService`] that are available at startup.
#[derive(Debug)]
pub struct MucDependencies {
    /// The `[muc]` settings.
    pub config: MucConfig,
    /// The domains that serve rooms, normalised.
    pub domains: DomainSet,
    /// The local hosts, whose users may create rooms.
    pub hosts: DomainSet,
    /// The source of each host's `[abuse]` settings, and of the block lists.
    pub host_table: ReloadableSettings<VirtualHosts>,
    /// The domains of the components that may create rooms.
    pub creator_components: Vec<String>,
    /// The domains of suspended hosts, and of their services and components.
    pub suspended: DomainSet,
    /// The domains whose rooms' archives can be searched (XEP-0431).
    pub searchable: DomainSet,
    /// The clock for timestamps and timeouts.
    pub clock: Clock,
    /// The metrics registry.
    pub registry: MetricRegistry,
}

/// The MUC service, which manages all rooms on this node. Cheap to clone.
#[derive(Clone)]
pub struct MucService {
    shared: Arc<MucSharedState>,
    running: Arc<OnceLock<RunningMucService>>,
}

/// The state that all rooms share. It exists before the MUC service starts to accept stanzas.
struct MucSharedState {
    config: ReloadableSettings<MucConfig>,
    domains: DomainSet,
    hosts: DomainSet,
    creator_components: Vec<String>,
    suspended: DomainSet,
    searchable: DomainSet,
    clock: Clock,
    metrics: MucMetrics,
    administrators: ReloadableSettings<Vec<BareJid>>,
    defences: RoomDefences,
    /// The maximum number of rooms, by domain.
    room_quotas: ReloadableSettings<HashMap<String, u64>>,
    /// Limits the in-flight stanzas that the MUC service originates itself. No client caused them,
    /// so they cannot count against a client's limit.
    credit: Arc<SenderCredit>,
    fan_out: fan_out::FanOutBudget,
    windows: remote_feed::ServerWindows,
}

/// The state of the MUC service that exists only once it accepts stanzas.
struct RunningMucService {
    context: Arc<RoomContext>,
    homes: Arc<ServiceActors<RoomActorState>>,
}

/// The dependencies that all rooms of a running node share.
struct RoomContext {
    shared: Arc<MucSharedState>,
    store: RoomStore,
    inlet: Arc<dyn ServiceStanzaSink>,
    nodes: Option<Arc<dyn ClusterPeerRouting>>,
    scope: TaskScope,
    shared_config: Arc<SharedRoomConfig>,
    hooks: Hooks,
    search: search::SearchState,
    erasure_turns: Semaphore,
    creation_locks: creation::CreationLocks,
}

// === impl MucService ===

impl MucService {
    /// Drops the in-memory state of the domains that are no longer served.
    pub fn unload_removed_domains(&self) {
        if let Some(running) = self.running.get() {
            running.homes.unload_except(&self.shared.domains);
        }
    }

    /// The kinds of room records that refer to accounts, and must be updated when an account is deleted.
    pub const LISTS: &'static [&'static str] = record::LISTS;

    /// Creates the service. It accepts no stanzas until it is opened.
    pub fn new(parts: MucDependencies) -> Self {
        let MucDependencies {
            config,
            domains,
            hosts,
            host_table,
            creator_components,
            suspended,
            searchable,
            clock,
            registry,
        } = parts;
        Self {
            shared: Arc::new(MucSharedState {
                config: ReloadableSettings::new(config),
                domains,
                hosts,
                creator_components,
                suspended,
                searchable,
                clock,
                metrics: MucMetrics::register(&registry),
                administrators: ReloadableSettings::default(),
                defences: RoomDefences {
                    hosts: host_table,
                    ..RoomDefences::default()
                },
                room_quotas: ReloadableSettings::default(),
                credit: SenderCredit::new(NO_LOAD),
                fan_out: fan_out::FanOutBudget::default(),
                windows: remote_feed::ServerWindows::default(),
            }),
            running: Arc::default(),
        }
    }

    /// Applies reloaded settings, except the domains.
    pub fn configure(&self, config: MucConfig) {
        self.shared.config.set(config);
    }

    /// Names the accounts that may write to the rooms of their hosts without joining.
    pub fn set_administrators(&self, accounts: Vec<BareJid>) {
        self.shared.administrators.set(accounts);
    }

    /// Limits the number of rooms of each of these domains. Rooms that are created at the same moment may exceed it.
    pub fn set_room_quotas(&self, quotas: HashMap<String, u64>) {
        self.shared.room_quotas.set(quotas);
    }

    /// Starts to accept stanzas. `scope` runs the tasks that answer requests to the MUC domain. `secret` is the
    /// cluster-wide key from which occupant ids are derived. `hooks` receives the rooms' events.
    pub fn open(
        &self,
        environment: ServiceActorDeps,
        scope: TaskScope,
        secret: Vec<u8>,
        hooks: Hooks,
    ) {
        let StoreAndMessageLog { store, log } = environment.entities.clone();
        let config = self.shared.config.clone();
        let context = Arc::new(RoomContext {
            shared: Arc::clone(&self.shared),
            store: RoomStore { store, log },
            search: search::SearchState::default(),
            erasure_turns: Semaphore::new(deleted_authors::MAX_CONCURRENT_PAGES),
            creation_locks: creation::CreationLocks::default(),
            inlet: Arc::clone(&environment.inlet),
            nodes: environment.nodes.clone(),
            scope,
            hooks: hooks.clone(),
            shared_config: Arc::new(SharedRoomConfig {
                config,
                secret,
                searchable: self.shared.searchable.clone(),
                administrators: self.shared.administrators.clone(),
                defences: self.shared.defences.clone(),
                hooks,
            }),
        });
        self.shared.note_disruption();
        let homes = ServiceActors::new(environment);
        let running = self
            .running
            .get_or_init(|| RunningMucService { context, homes });
        if running.context.nodes.is_none() {
            // A standalone server loads the occupied rooms now, to remove occupants left over from a crash. A cluster
            // node loads them when the cluster membership changes.
            running.wake_rooms();
        }
    }
}

// === impl MucSharedState ===

impl MucSharedState {
    /// Whether the user may create a room at the domain `service` by joining it.
    fn may_create(&self, jid: &Jid, service: &str) -> bool {
        let config = self.config.get();
        if self.creator_components.iter().any(|it| it == jid.domain()) {
            let is_suspended =
                self.suspended.contains(jid.domain()) || self.suspended.contains(service);
            return !is_suspended
                && is_service_of_component(
                    service,
                    jid.domain(),
                    &self.hosts,
                    config.domains.as_deref(),
                );
        }
        match config.create {
            RoomCreationPolicy::Host => is_service_of(
                service,
                jid.domain(),
                &self.hosts,
                config.domains.as_deref(),
            ),
            RoomCreationPolicy::Accounts => self.hosts.contains(jid.domain()),
            RoomCreationPolicy::Nobody => false,
        }
    }

    /// Notes that sessions may have ended, so that their users may rejoin in numbers.
    fn note_disruption(&self) {
        (self.defences.disrupted_at).store(self.clock.unix_millis(), Ordering::Relaxed);
    }

    /// Creates the flow control permit, which every routed stanza must carry, for a stanza that the MUC service sends
    /// on its own initiative.
    fn permit(&self) -> FlowControlPermit {
        self.credit.take(NO_LOAD, self.clock.now().into_std())
    }
}

// === impl RoomContext ===

impl RoomContext {
    /// The id of this cluster node, which changes on restart. Each occupied room stores it, to show
    /// which node hosts the room.
    fn holder(&self) -> u64 {
        self.nodes
            .as_ref()
            .map_or(u64::MAX, |nodes| nodes.own_id().0)
    }

    /// Whether the domain has reached its quota, or has the room under the spelling of RFC 6122, as after an import.
    async fn refuses_creation(&self, room: &BareJid) -> Result<bool, StoreError> {
        if let Some(old) = room.nodeprep_form()
            && self.store.store.account_exists(&old).await?
        {
            return Ok(true);
        }
        self.is_full(room.domain()).await
    }

    /// Whether a domain has as many rooms as its quota allows.
    async fn is_full(&self, domain: &str) -> Result<bool, StoreError> {
        let Some(quota) = self.shared.room_quotas.get().get(domain).copied() else {
            return Ok(false);
        };
        let quota = usize::try_from(quota).unwrap_or(usize::MAX);
        Ok(self
            .store
            .store
            .list_accounts(domain, None, quota)
            .await?
            .len()
            >= quota)
    }

    /// Spawns a background task.
    fn spawn(&self, name: &'static str, work: BoxFuture<'static, ()>) {
        if self.scope.spawn(name, work).is_err() {
            tracing::debug!(name, "MUC task not started: the node is stopping");
        }
    }
}

impl DomainService for MucService {
    fn domains(&self) -> Vec<String> {
        self.shared.domains.to_vec()
    }

    fn deliver(&self, outward: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        let (Some(running), Some(to)) = (self.running.get(), &outward.stanza.to) else {
            let why = UnreachableReason::NotConnected;
            return Err(Box::new(RejectedStanza {
                service_stanza: outward,
                why,
            }));
        };
        if to.local().is_none() {
            running.context.answer_for_domain(outward);
            return Ok(());
        }
        running.homes.deliver(&running.context, to.bare(), outward)
    }

    fn placement(&self, to: &Jid) -> ResponsibleClusterNode {
        match to.local() {
            Some(_) => ResponsibleClusterNode::Home(to.bare()),
            None => ResponsibleClusterNode::AnyNode,
        }
    }

    fn nodes_changed(&self) {
        self.shared.note_disruption();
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

    fn has_records(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        match self.running.get() {
            Some(running) => running.homes.close(),
            None => Box::pin(async {}),
        }
    }
}

impl fmt::Debug for MucService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.shared.domains.to_vec()).finish()
    }
}
