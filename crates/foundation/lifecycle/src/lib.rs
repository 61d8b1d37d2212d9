//! Runtime basics for every part of the server: clock, task scopes, drain signal, listening sockets, reloadable
//! settings and rate limiters.
//!
//! Nothing here is global: every part gets its own handles through its constructor, so that several
//! nodes can live in one process.

mod address_limiter;
mod address_range;
mod clock;
mod domain_set;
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

pub use address_limiter::IpRateLimiter;
pub use address_range::{AddressRange, AddressRangeError};
pub use clock::Clock;
pub use domain_set::DomainSet;
pub use drain::{DrainSignal, DrainTrigger};
pub use lease::{Lease, boot_time};
pub use listening::{ListenError, ListenerOptions, handle_accept};
pub use network::ClientIpPrefix;
pub use scope::{TaskScope, TaskSpawnError};
pub use settings::ReloadableSettings;
pub use token_bucket::{RefillRate, TokenBucket};
pub use wait_status::{StartStopProgressReporter, StartupOrShutdownWait};
pub use watch::watch_files;
