//! The actors that run accounts, on one node or on many.
//!
//! An account's *home* is the place that orders its stanzas: every stanza from or to the account passes through it.
//! Every worker thread has one *shard*, an actor that runs the homes of its share of the accounts. A client's session
//! runs on the thread of its home, so only the hop from the sender's home to the recipient's may cross threads.
//!
//! * `shard`: the actor that runs [`rookery_accounts::AccountActorState`]s;
//! * `saving`, `saved`: saves sessions across a restart of the node;
//! * `shutdown`: the order in which a node stops its sessions, services and accounts;
//! * `service_sink`: the entry point for stanzas from services; `peers`: for messages from other nodes;
//! * [`AccountRouter`]: the entry point for sessions ([`rookery_delivery::AccountActors`]) and administration.
//!
//! This crate knows nothing of connections, and reaches sessions only through a trait.

mod homes;
mod metrics;
mod peers;
mod quiet;
mod saved;
mod saving;
mod service_sink;
mod shard;
mod shutdown;

pub use homes::{AccountRouter, AccountRouterDeps};
pub use rookery_accounts::PrivilegedIqKey;
pub use saved::SavedAccount;
pub use saving::{SessionSaver, SessionsToSave};
pub use shutdown::{Shutdown, ShutdownListeners, ShutdownOutcome};
