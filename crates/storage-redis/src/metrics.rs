//! The metrics of the Redis store.

use std::time::Duration;

use rookery_storage::metrics::StoreGauges;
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
        Self {
            gauges: StoreGauges::register(registry),
            reconnects: registry.counters("store_reconnects_total", "Reconnections to the store."),
            degraded: registry.counters(
                "store_degraded_writes_total",
                "Times that fewer Redis replicas than `store.redis.replicas` confirmed a write in \
                 time.",
            ),
            rows: registry.counter(
                "message_log_rows_total",
                "Messages appended to the message log (archive and offline storage), counted once \
                 for each account that stores them.",
            ),
            commits: registry.histogram(
                "message_log_commit_duration_seconds",
                "Time to durably write one batch to the message log, which holds archived and \
                 offline messages.",
            ),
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
