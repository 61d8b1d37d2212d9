//! The accounts whose home is on this node. `work` runs their inputs, `perform` their actions, and `loading` opens
//! them.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use rookery_accounts::{AccountEnv, Step};
use rookery_delivery::Close;
use rookery_lifecycle::Clock;
use rookery_stanza::BareJid;
use tokio::runtime::Handle;

use super::ShardDeps;
use super::dispatcher::Dispatcher;
use super::remote::ClusterState;
use super::revoked::RevokedLogins;
use super::sessions::Sessions;
use super::slots::Slots;
use super::store_jobs::StoreJobs;
use super::tasks::Tasks;
use crate::homes::Shards;
use crate::metrics::Metrics;

/// The accounts of one shard whose home is on this node, with their dependencies.
pub(super) struct LocalHomes {
    pub(super) rules: Arc<AccountEnv>,
    pub(super) shards: Arc<Shards>,
    pub(super) clock: Clock,
    pub(super) metrics: Metrics,
    pub(super) numbers: UniqueNumbers,
    pub(super) slots: Slots,
    pub(super) sessions: Sessions,
    pub(super) dispatcher: Dispatcher,
    pub(super) store: StoreJobs,
    pub(super) revoked: RevokedLogins,
    /// Accounts whose sessions are closed once all pending deliveries are sent.
    pub(super) ending: Vec<(BareJid, Close)>,
    /// Accounts with delivery confirmations that could not be persisted.
    pub(super) unnoted: BTreeSet<BareJid>,
    /// Accounts that failed to load and have queued inputs.
    pub(super) unread: BTreeSet<BareJid>,
    /// Wall time at which the current actor message began, in unix milliseconds.
    pub(super) now: u64,
    /// An empty step, kept to reuse its allocation.
    pub(super) scratch: Step,
    /// The cluster state; `None` on a single node.
    pub(super) remote: Option<Box<ClusterState>>,
}

/// Generates random, practically unique numbers.
#[derive(Debug, Default)]
pub(super) struct UniqueNumbers {
    hasher: RandomState,
    count: u64,
}

// === impl UniqueNumbers ===

impl UniqueNumbers {
    pub(super) fn next(&mut self) -> u64 {
        self.count += 1;
        self.hasher.hash_one(self.count)
    }
}

// === impl LocalHomes ===

impl LocalHomes {
    pub(super) fn new(parts: ShardDeps) -> Self {
        let ShardDeps {
            index,
            rules,
            entities,
            shards,
            scope,
            clock,
            metrics,
            nodes,
        } = parts;
        let mut numbers = UniqueNumbers::default();
        let (services, is_clustered) = (shards.services.clone(), nodes.is_some());
        let remote = nodes.map(|nodes| {
            ClusterState::new(
                nodes,
                services,
                clock.clone(),
                metrics.clone(),
                numbers.next(),
            )
        });
        let tasks = Tasks {
            // The store's answers are handled on this thread.
            scope: scope.on(Handle::current()),
            shards: Arc::clone(&shards),
            index,
            metrics: metrics.clone(),
        };
        Self {
            slots: Slots::default(),
            sessions: Sessions::new(metrics.clone()),
            dispatcher: Dispatcher::new(Arc::clone(&rules), tasks.clone(), clock.clone()),
            store: StoreJobs::new(entities, tasks, is_clustered),
            rules,
            shards,
            clock,
            metrics,
            numbers,
            revoked: RevokedLogins::default(),
            ending: Vec::new(),
            unnoted: BTreeSet::new(),
            unread: BTreeSet::new(),
            now: 0,
            scratch: Step::default(),
            remote: remote.map(Box::new),
        }
    }
}
