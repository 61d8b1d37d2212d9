//! Runtime basics for every part of the server: clock, task scopes, drain signal, listening sockets, reloadable
//! settings and rate limiters.
//!
//! Nothing here is global: every part gets its own handles through its constructor, so that several
//! nodes can live in one process.

mod address_limiter;
mod address_range;
mod clock;
mod drain;
mod lease;
mod listening;
mod network;
pub mod proxy;
mod scope;
mod settings;
mod token_bucket;
mod wait_status;
mod watch;

pub use address_limiter::AddressLimiter;
pub use address_range::{AddressRange, AddressRangeError};
pub use clock::Clock;
pub use drain::{Drain, DrainSignal};
pub use lease::{Lease, boot_time};
pub use listening::{ListenError, ListenerOptions, accepted};
pub use network::Network;
pub use scope::{ScopeClosed, TaskScope};
pub use settings::Settings;
pub use token_bucket::{Rate, TokenBucket};
pub use wait_status::{Wait, WaitStatus};
pub use watch::watch_files;
