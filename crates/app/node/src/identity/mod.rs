//! Keeps a node on the store that it belongs to, with that store's keys.
//!
//! * `keys.rs` reads and changes the keys, in a shared store or in `data_dir`; `volume.rs` has the files in `data_dir`;
//! * `kind.rs` notices that `data_dir` was last used with another kind of store;
//! * `start.rs` checks the store before the node serves; `running.rs` keeps checking it, and writes its heartbeat.

mod keys;
mod kind;
mod running;
mod start;
mod volume;

use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::ClusterNode;
use rookery_identity::{Attachment, ServerKeys, StoreIdentity};
use rookery_lifecycle::{Clock, ReloadableSettings};
use rookery_s2s::FederationService;
use rookery_telemetry::{Gauge, MetricRegistry};
use rookery_web::NodeHealth;
use tokio::sync::{Mutex, watch};

pub use self::keys::{KeyStore, wrapping_keys};
pub use self::kind::StoreKindMark;
pub(crate) use self::volume::keys as local_keys;
use crate::context::NodeContext;
use crate::stores::OpenedStores;

/// How often a node reads the store's identity.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What a node waits for, in its readiness probe and its log, while it refuses its store.
pub(crate) const WAIT_TARGET: &str = "the store to match this node";

/// Checks the store for one node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct StoreWatch {
    stores: OpenedStores,
    is_clustered: bool,
    /// The setting `cluster.replaces`.
    replaces: Option<String>,
    cluster: Option<Arc<ClusterNode>>,
    token_key: ReloadableSettings<[u8; 32]>,
    federation: FederationService,
    clock: Clock,
    health: NodeHealth,
    metrics: IdentityMetrics,
    /// `None` before the node has checked the store, and after it has left it. Locked during each check.
    attached: Arc<Mutex<Option<AttachedStore>>>,
    end: watch::Sender<Option<StoreChange>>,
}

/// Why a running node must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreChange {
    /// What the node has in memory may differ from the store.
    Outdated,
    /// Another cluster has replaced this node's.
    ClusterReplaced,
}

/// The store as the node last saw it.
#[derive(Debug)]
struct AttachedStore {
    attachment: Attachment,
    identity: StoreIdentity,
    /// Checks since the heartbeat last changed.
    idle_polls: u32,
}

#[derive(Clone, Debug)]
struct IdentityMetrics {
    mismatch: Gauge,
    generation: Gauge,
    last_backup: Gauge,
}

impl StoreWatch {
    pub(crate) fn new(context: &NodeContext, stores: &OpenedStores) -> Self {
        let cluster = &context.config.cluster;
        let is_clustered = cluster.listen.is_some();
        let replaces = cluster.replaces.clone();
        Self {
            stores: stores.clone(),
            is_clustered,
            replaces: replaces.filter(|lost| is_clustered && !lost.is_empty()),
            cluster: None,
            token_key: context.token_key.clone(),
            federation: context.federation.clone(),
            clock: context.clock.clone(),
            health: context.health.clone(),
            metrics: IdentityMetrics::register(&context.registry),
            attached: Arc::default(),
            end: watch::Sender::new(None),
        }
    }

    /// The Unix time of the last backup, in seconds; 0 if there is none.
    pub(crate) fn last_backup(&self) -> i64 {
        self.metrics.last_backup.get()
    }

    /// Returns when the node must stop.
    pub(crate) async fn until_changed(&self) -> StoreChange {
        let mut end = self.end.subscribe();
        let change = end.wait_for(Option::is_some).await.map(|it| *it);
        change.ok().flatten().unwrap_or(StoreChange::Outdated)
    }

    fn cluster_id(&self) -> Option<&str> {
        self.cluster.as_deref().map(ClusterNode::cluster)
    }

    fn use_keys(&self, keys: &ServerKeys) {
        if **self.token_key.get() != keys.token_key {
            self.token_key.set(keys.token_key);
            self.federation.set_dialback_secret(&keys.token_key);
        }
    }

    /// Makes the node unready, and its store operations fail with a temporary error.
    fn refuse(&self, mismatch: &impl std::fmt::Display) {
        self.metrics.mismatch.set(1);
        if self.stores.gate.close(mismatch.to_string()) {
            tracing::error!("this node refuses to serve: {mismatch}");
        }
    }
}

impl IdentityMetrics {
    fn register(registry: &MetricRegistry) -> Self {
        Self {
            mismatch: registry.gauge(
                "store_mismatch",
                "1 while this node refuses to serve because its store is empty or incomplete, is being restored or \
                 belongs to others. The node's log names the remedy.",
            ),
            generation: registry.gauge(
                "store_generation_timestamp_seconds",
                "Unix time at which the shared store was last restored, adopted or found to have gone \
                 back in time; 0 if never.",
            ),
            last_backup: registry.gauge(
                "backup_last_success_timestamp_seconds",
                "Unix time at which `rookery backup create` last succeeded; 0 if it never has.",
            ),
        }
    }

    fn show(&self, identity: &StoreIdentity) {
        self.generation.set(seconds(identity.generation));
        self.last_backup.set(seconds(identity.last_backup));
    }
}

fn seconds(milliseconds: u64) -> i64 {
    i64::try_from(milliseconds / 1000).unwrap_or(i64::MAX)
}
