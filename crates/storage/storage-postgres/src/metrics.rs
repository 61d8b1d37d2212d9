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
    pub(crate) lost_writes: Counter,
    pub(crate) refused_connections: Counter,
    pub(crate) server_connections: Gauge,
    pub(crate) connection_limit: Gauge,
    pub(crate) locked_appends: Gauge,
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
                "Failed maintenance rounds. A round creates, drops and rewrites partitions of the \
                 archive, and deletes expired rows. It also fails if a lock keeps it from that.",
            ),
            lost_writes: registry.counter(
                "postgres_lost_writes_total",
                "Times that the database was found to lack acknowledged writes, as after a restore \
                 to an earlier time or the promotion of a standby that was behind.",
            ),
            refused_connections: registry.counter(
                "postgres_refused_connections_total",
                "Connections refused by a connection limit. The node shares those that it has.",
            ),
            server_connections: registry.gauge(
                "postgres_server_connections",
                "Connections of all clients to the PostgreSQL primary.",
            ),
            connection_limit: registry.gauge(
                "postgres_server_connection_limit",
                "The primary's `max_connections`, less the reserved ones.",
            ),
            locked_appends: registry.gauge(
                "postgres_locked_appends",
                "Appends and confirmations that wait because another transaction has locked their \
                 message log.",
            ),
            partitions: registry.gauge(
                "postgres_archive_partitions",
                "Partitions of the archive table.",
            ),
        }
    }
}
