//! XEP-0045: Multi-User Chat.
//!
//! * [`room`]: a room as a pure state machine, one file for each concern;
//! * `home`: the state of the actor that owns a room: its store writes, and the output that waits for them;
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
pub use room::RoomFollower;
pub use service::{
    MucDependencies, MucService, RoomAdminError, RoomLockdown, RoomMembership, has_archive,
    pending_room_messages, rooms_of,
};

/// Maximum total size of the history sent on a join, or of one archive page, in bytes. A single
/// larger message is still sent.
///
/// A client may query all its rooms at once, and its session must queue all the responses. So this
/// must be much smaller than the session's queue limit, `session.max_outgoing_bytes`.
const MAX_ANSWER_BYTES: usize = 256 * 1024;
