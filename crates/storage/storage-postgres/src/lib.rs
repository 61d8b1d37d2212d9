//! Store on PostgreSQL 14 or later. The tables and functions are in the folder `migrations`.
//!
//! * `config.rs`, `url.rs`, `keywords.rs`: settings and the connection URL. `connection.rs`: one connection.
//! * `monitor.rs`: finds the primary, checks it (`checks.rs`) and migrates its schema (`schema.rs`).
//! * `database.rs`: runs a `statement.rs` on a connection of `pool.rs`, which retries by the kind of `failure.rs`.
//! * `batcher.rs`: sends many of `lookup.rs`, `opening.rs` or the updates of records as one statement.
//! * `status.rs`: the store's health. `receipts.rs`: detects a database that has lost acknowledged writes.
//! * `accounts.rs`, `rosters.rs`, `records.rs`, `claims.rs`, `log`: the storage traits.
//! * `maintenance.rs`: creates, drops and rewrites partitions, and deletes what has expired.

mod accounts;
mod batcher;
mod checks;
mod claims;
mod config;
mod connection;
mod database;
mod failure;
mod keywords;
mod log;
mod lookup;
mod maintenance;
mod metrics;
mod monitor;
mod opening;
mod pool;
mod prepared;
mod receipts;
mod records;
mod rosters;
mod schema;
mod statement;
mod status;
mod store;
mod url;

pub use config::{PostgresConfig, PostgresConfigError, PostgresDurability, PostgresTlsConfig};
pub use connection::connect_to;
pub use metrics::PostgresBackendLabel;
pub use schema::{SCHEMA_VERSION, schema_script};
pub use store::{PostgresOpenError, PostgresStore};

/// Registers all metrics of this store, for the generated metrics reference.
pub fn describe(registry: &rookery_telemetry::MetricRegistry) {
    metrics::PostgresMetrics::register(registry);
    rookery_storage::MeteredStore::new(
        std::sync::Arc::new(()),
        PostgresBackendLabel::Postgres,
        std::time::Duration::MAX,
        registry,
    );
}
