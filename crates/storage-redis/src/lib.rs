//! The store in Redis, or any server that speaks its protocol: one server, one behind Sentinel, or a cluster.
//!
//! * `config.rs` is what can be set, `address.rs` how an address is written;
//! * `dial.rs` makes connections: user, scripts; `tls.rs` reads their certificates; `route.rs` knows which server has which
//!   slot; `slot.rs` how a key has its slot;
//! * `queue.rs` is what waits for the way of all writes to one server, `lane.rs` that way: whatever waits goes there in
//!   one pipeline, with one `WAIT`; `confirming.rs` says what that confirms; `reads.rs` is the connection that reads; `wire.rs` is what the
//!   ports ask through, and tries again what may be tried again;
//! * `reply.rs` reads answers, `failure.rs` says what an error means;
//! * `preflight.rs` judges a server, `health.rs` has it judged again and again;
//! * `keys.rs` names every key, `scripts.rs` every script;
//! * `accounts.rs`, `rosters.rs`, `data.rs`, `terms.rs`, `claims.rs` and `log` are the ports; `backup.rs`, here and in `log`, is
//!   what backups read and put back.
//!
//! This crate does not know what a stanza means, or who may read what.

mod accounts;
mod address;
mod backup;
mod claims;
mod config;
mod confirming;
mod data;
mod dial;
mod directory;
mod failure;
mod fence;
mod health;
mod keys;
mod lane;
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

pub use address::{Address, AddressError};
pub use config::{Config, ConfigError, Durability, Mode, Tls};
pub use dial::OpenError;
pub use metrics::Backend;
pub use store::RedisStore;

/// Has the registry know all metrics of this store, for the reference.
pub fn describe(registry: &rookery_telemetry::Registry) {
    metrics::Metrics::register(registry);
    let no_store = std::sync::Arc::new(());
    rookery_storage::Measured::new(no_store, Backend::Redis, std::time::Duration::MAX, registry);
}
