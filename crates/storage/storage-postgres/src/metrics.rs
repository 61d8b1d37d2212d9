//! The metrics of the PostgreSQL store.

use rookery_storage::metrics::{RemoteStoreMetrics, StoreGauges};
use rookery_telemetry::{Counter, Gauge, MetricRegistry, label};

label! {
    /// The `backend` label of the PostgreSQL store's metrics.
    pub enum PostgresBackendLabel("backend") {
        /// The PostgreSQL store.
        Postgres = "postgres",
    }
}

/// Handles to the PostgreSQL store's metrics.
#[derive(Clone, Debug)]
pub(crate) struct PostgresMetrics {
    pub(crate) gauges: StoreGauges<PostgresBackendLabel>,
    pub(crate) remote: RemoteStoreMetrics<PostgresBackendLabel>,
    pub(crate) unknown_commits: Counter,
    pub(crate) maintenance_failures: Counter,
    pub(crate) partitions: Gauge,
}

impl PostgresMetrics {
    pub(crate) fn register(registry: &MetricRegistry) -> Self {
        Self {
            gauges: StoreGauges::register(registry),
            remote: RemoteStoreMetrics::register(registry),
            unknown_commits: registry.counter(
                "postgres_unknown_commits_total",
                "Writes with an unknown outcome, because the connection was lost or the commit was \
                 cancelled. Each is repeated before it is acknowledged.",
            ),
            maintenance_failures: registry.counter(
                "postgres_maintenance_failures_total",
                "Failed maintenance rounds. A round creates and drops partitions of the archive, \
                 and deletes expired rows.",
            ),
            partitions: registry.gauge(
                "postgres_archive_partitions",
                "Partitions of the archive table.",
            ),
        }
    }
}
