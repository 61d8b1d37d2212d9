//! The accounts that this node owns. `work` handles their inputs, `perform` carries out their actions, and `loading`
//! reads them from the store.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use rookery_accounts::{AccountInputOutcome, SharedAccountContext};
use rookery_delivery::SessionCloseReason;
use rookery_lifecycle::Clock;
use rookery_stanza::BareJid;
use tokio::runtime::Handle;

use super::AccountWorkerDeps;
use super::dispatcher::StanzaDispatcher;
use super::remote::ShardClusterState;
use super::sessions::ShardSessions;
use super::slots::LoadedAccountTable;
use super::store_jobs::StoreJobBatcher;
use super::tasks::ShardTaskSpawner;
use crate::metrics::RouterMetrics;
use crate::shard::AccountWorkerAddresses;

/// The accounts that this node owns and one worker thread runs, with their dependencies.
pub(super) struct WorkerLocalAccounts {
    pub(super) env: Arc<SharedAccountContext>,
    pub(super) shards: Arc<AccountWorkerAddresses>,
    pub(super) clock: Clock,
    pub(super) metrics: RouterMetrics,
    pub(super) numbers: UniqueNumberGenerator,
    pub(super) slots: LoadedAccountTable,
    pub(super) sessions: ShardSessions,
    pub(super) dispatcher: StanzaDispatcher,
    pub(super) store: StoreJobBatcher,
    /// Accounts whose sessions are closed once all pending deliveries are sent.
    pub(super) ending: Vec<(BareJid, SessionCloseReason)>,
    /// Accounts with delivery confirmations that could not be persisted.
    pub(super) unpersisted: BTreeSet<BareJid>,
    /// Accounts that failed to load and have queued inputs.
    pub(super) failed_loads: BTreeSet<BareJid>,
    pub(super) room_timers: super::timers::RoomTimers,
    /// Wall time at which handling of the current actor message began, in unix milliseconds.
    pub(super) now: u64,
    /// An empty buffer for the actions and writes that an input produces, reused to avoid allocations.
    pub(super) scratch: AccountInputOutcome,
    /// The cluster state; `None` on a single node.
    pub(super) remote: Option<Box<ShardClusterState>>,
}

/// Generates random, practically unique numbers.
#[derive(Debug, Default)]
pub(super) struct UniqueNumberGenerator {
    hasher: RandomState,
    count: u64,
}

// === impl UniqueNumberGenerator ===

impl UniqueNumberGenerator {
    pub(super) fn next(&mut self) -> u64 {
        self.count += 1;
        self.hasher.hash_one(self.count)
    }
}

// === impl WorkerLocalAccounts ===

impl WorkerLocalAccounts {
    /// Switches to the current hosts. Done once per actor message, so that the lookups for each stanza need no
    /// synchronisation.
    pub(super) fn refresh_hosts(&mut self) {
        let hosts = self.shards.hosts.get();
        if !hosts.is_same(&self.env.hosts) {
            Arc::make_mut(&mut self.env).hosts.clone_from(&hosts);
            self.dispatcher.env = Arc::clone(&self.env);
            // The accounts of a removed host are deleted without a notice to their homes.
            self.slots.sweep(u64::MAX);
        }
    }

    pub(super) fn new(parts: AccountWorkerDeps) -> Self {
        let AccountWorkerDeps {
            index,
            env: rules,
            entities,
            shards,
            scope,
            clock,
            metrics,
            nodes,
        } = parts;
        let mut numbers = UniqueNumberGenerator::default();
        let (services, is_clustered) = (shards.services.clone(), nodes.is_some());
        let remote = nodes.map(|nodes| {
            ShardClusterState::new(
                nodes,
                services,
                clock.clone(),
                metrics.clone(),
                numbers.next(),
            )
        });
        let tasks = ShardTaskSpawner {
            // Spawn store tasks on this worker thread's runtime, where their results are handled.
            scope: scope.on(Handle::current()),
            shards: Arc::clone(&shards),
            index,
            metrics: metrics.clone(),
        };
        Self {
            slots: LoadedAccountTable::default(),
            sessions: ShardSessions::new(metrics.clone()),
            dispatcher: StanzaDispatcher::new(Arc::clone(&rules), tasks.clone(), clock.clone()),
            store: StoreJobBatcher::new(entities, tasks, is_clustered),
            env: rules,
            shards,
            clock,
            metrics,
            numbers,
            ending: Vec::new(),
            unpersisted: BTreeSet::new(),
            failed_loads: BTreeSet::new(),
            room_timers: super::timers::RoomTimers::default(),
            now: 0,
            scratch: AccountInputOutcome::default(),
            remote: remote.map(Box::new),
        }
    }
}
