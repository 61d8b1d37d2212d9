//! The metrics of the store.

use std::time::Duration;

use rookery_storage::metrics::Gauges;
use rookery_telemetry::{Counter, Family, Histogram, Registry, label};

label! {
    /// The label of this adapter in the store's metrics.
    pub enum Backend("backend") {
        /// Its only value.
        Redis = "redis",
    }
}

/// Handles to the metrics.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    pub(crate) gauges: Gauges<Backend>,
    pub(crate) reconnects: Family<Counter, (Backend,)>,
    pub(crate) degraded: Family<Counter, (Backend,)>,
    rows: Counter,
    commits: Histogram,
}

// === impl Metrics ===

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> Self {
        Self {
            gauges: Gauges::register(registry),
            reconnects: registry.counters(
                "store_reconnects_total",
                "How often is a connection to the store made anew?",
            ),
            degraded: registry.counters(
                "store_degraded_writes_total",
                "How often did fewer replicas have a write than have to?",
            ),
            rows: registry.counter(
                "message_log_rows_total",
                "How many rows are appended to the logs of all accounts?",
            ),
            commits: registry.histogram(
                "message_log_commit_duration_seconds",
                "How long does it take to write and sync a group of rows?",
            ),
        }
    }

    /// Rows were appended.
    pub(crate) fn appended(&self, rows: u64) {
        self.rows.add(rows);
    }

    /// A batch of writes was confirmed.
    pub(crate) fn committed(&self, duration: Duration) {
        self.commits.observe(duration);
    }
}
