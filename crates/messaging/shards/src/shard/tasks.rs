//! Starts the background tasks of a shard, the actor that runs the accounts of one worker thread.

use std::sync::Arc;

use rookery_delivery::ExceededLimit;
use rookery_lifecycle::{TaskScope, TaskSpawnError};

use crate::metrics::RouterMetrics;
use crate::shard::AccountWorkerAddresses;

/// Starts the background tasks of one shard, and holds the address that they report to.
#[derive(Clone)]
pub(super) struct ShardTaskSpawner {
    pub(super) scope: TaskScope,
    pub(super) shards: Arc<AccountWorkerAddresses>,
    pub(super) index: usize,
    pub(super) metrics: RouterMetrics,
}

impl ShardTaskSpawner {
    /// Starts a background task. If too many are running, counts the refusal and returns false.
    pub(super) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> bool {
        self.count(self.scope.spawn(name, task))
    }

    /// Starts a background task that stays on this thread. If too many are running, counts the
    /// refusal and returns false.
    pub(super) fn spawn_here(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + 'static,
    ) -> bool {
        self.count(self.scope.spawn_here(name, task))
    }

    /// The addresses of all actors that run accounts, and the index of the one that a task reports to.
    pub(super) fn address(&self) -> (Arc<AccountWorkerAddresses>, usize) {
        (Arc::clone(&self.shards), self.index)
    }

    /// A task that comes after shutdown has closed the scope is treated like those that it cancelled: it never reports.
    fn count(&self, spawned: Result<(), TaskSpawnError>) -> bool {
        let is_refused = spawned == Err(TaskSpawnError::Full);
        if is_refused {
            self.metrics.shared.count_exceeded(ExceededLimit::Tasks);
        }
        !is_refused
    }
}
