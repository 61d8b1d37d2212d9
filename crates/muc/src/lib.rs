//! XEP-0045: Multi-User Chat.
//!
//! * [`room`]: a room as a pure state machine, one file for each concern;
//! * `home`: a room's writes, and the output that is held back until they are durable;
//! * [`MucService`]: the service, whose rooms are actors.
//!
//! This crate knows neither accounts nor the routing table; it uses them through the traits of `rookery_delivery`.

mod affiliation;
mod config;
mod home;
mod metrics;
mod ns;
mod progress;
pub mod room;
mod service;

pub use affiliation::{Affiliation, Role};
pub use config::{MucConfig, MucConfigError, RoomCreationPolicy};
pub use service::{MucDependencies, MucService, RoomAdminError};

/// Maximum bytes of messages in a room's join history or in one archive page, unless a single message is larger.
///
/// The messages are queued for the session at once, and a client queries all its rooms together, so this limit is a
/// small part of `session.max_outgoing_bytes`.
const MAX_ANSWER_BYTES: usize = 256 * 1024;
