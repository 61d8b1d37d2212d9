//! The metrics of the Redis store.

use std::time::Duration;

use rookery_storage::metrics::{RemoteStoreMetrics, StoreGauges};
use rookery_telemetry::{Counter, Histogram, LabeledMetric, MetricRegistry, label};

label! {
    /// The `backend` label of the Redis store's metrics.
    pub enum RedisBackendLabel("backend") {
        /// The Redis store.
        Redis = "redis",
    }
}

/// Handles to the Redis store's metrics.
#[derive(Clone, Debug)]
pub(crate) struct RedisMetrics {
    pub(crate) gauges: StoreGauges<RedisBackendLabel>,
    pub(crate) reconnects: LabeledMetric<Counter, (RedisBackendLabel,)>,
    pub(crate) degraded: LabeledMetric<Counter, (RedisBackendLabel,)>,
    rows: Counter,
    commits: Histogram,
}

// === impl RedisMetrics ===

impl RedisMetrics {
    pub(crate) fn register(registry: &MetricRegistry) -> Self {
        let remote = RemoteStoreMetrics::register(registry);
        Self {
            gauges: StoreGauges::register(registry),
            reconnects: remote.reconnects,
            degraded: remote.degraded,
            rows: remote.rows,
            commits: remote.commits,
        }
    }

    /// Counts messages appended to message logs.
    pub(crate) fn appended(&self, rows: u64) {
        self.rows.add(rows);
    }

    /// Records how long a batch of writes took until it was acknowledged.
    pub(crate) fn committed(&self, duration: Duration) {
        self.commits.observe(duration);
    }
}
