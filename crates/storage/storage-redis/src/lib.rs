//! Store on Redis or a compatible server: standalone, behind Sentinel, or Redis Cluster.
//!
//! * `config.rs`, `address.rs`: settings and server URLs.
//! * `connect.rs`, `tls.rs`: connection setup. `route.rs`, `slot.rs`: mapping of keys to slots and servers.
//! * `wire.rs`: entry point for all commands, with retries. `reads.rs`: the shared read connection.
//! * `queue.rs`: write queue per server. `write_connection.rs`: sends queued writes in one pipeline with one `WAIT`.
//!   `write_ack.rs`: when a write is acknowledged.
//! * `reply.rs`, `failure.rs`: reply parsing and error classification.
//! * `preflight.rs`, `health.rs`: server checks, and their periodic repetition.
//! * `keys.rs`, `scripts.rs`: all key names and Lua scripts.
//! * `accounts.rs`, `rosters.rs`, `data.rs`, `terms.rs`, `claims.rs`, `log`: the storage traits. `backup.rs`, here
//!   and in `log`: export and import.
//!
//! This crate does not interpret stanzas or check permissions.

mod accounts;
mod address;
mod backup;
mod claims;
mod config;
mod connect;
mod data;
mod directory;
mod failure;
mod fence;
mod health;
mod keys;
mod log;
mod metrics;
mod preflight;
mod queue;
mod reads;
mod reply;
mod rosters;
mod route;
mod scripts;
mod slot;
mod store;
mod terms;
mod tls;
mod wire;
mod write_ack;
mod write_connection;

pub use address::{RedisAddress, RedisAddressError};
pub use config::{RedisConfig, RedisConfigError, RedisDurability, RedisTlsConfig, RedisTopology};
pub use connect::RedisOpenError;
pub use metrics::RedisBackendLabel;
pub use store::RedisStore;

/// Registers all metrics of this store, for the generated metrics reference.
pub fn describe(registry: &rookery_telemetry::MetricRegistry) {
    metrics::RedisMetrics::register(registry);
    let no_store = std::sync::Arc::new(());
    rookery_storage::MeteredStore::new(
        no_store,
        RedisBackendLabel::Redis,
        std::time::Duration::MAX,
        registry,
    );
}
