//! The served hosts: those of the configuration file, and those that were added to the store.
//!
//! * `catalog.rs` reads and writes the stored hosts;
//! * `provider.rs` encodes the hosts' policies and the tokens, which are stored with them;
//! * `registry.rs` merges them with the file's, and follows changes;
//! * `served.rs` has the tables through which the subsystems see the result;
//! * `restore.rs` takes one host from a backup;
//! * `control.rs` implements the administrative operations.

mod catalog;
mod control;
mod provider;
mod registry;
mod restore;
mod served;

pub(crate) use catalog::ADDRESS as CATALOG_ADDRESS;
pub(crate) use control::{HostAdmin, RELOAD_REQUEST};
pub use registry::HostRegistry;
pub(crate) use registry::HostsChanged;
pub use restore::{TenantBackup, TenantRestore};
pub(crate) use served::{ServedHosts, default_host, host_names, normalized_hosts};
