//! A client's session: the state bound to a full JID, which outlives its connection.
//!
//! [`Session`] is the pure core, [`SessionActor`] the thin shell around it. The session sets the `from` of its
//! client's stanzas and submits them to the account's *home*, the actor that orders all stanzas of the account. It
//! passes the home's deliveries to the connection. Session, connection and home run on one worker thread.
//!
//! [`client_state`] is the core of XEP-0352, which holds back stanzas from inactive clients. [`stream_management`] is
//! the core of XEP-0198: acknowledgements and resumption.
//!
//! This crate does not know sockets, XML framing, or how stanzas are routed.

mod actor;
mod app_requests;
mod catch_up;
mod checks;
pub mod client_state;
mod config;
mod context;
mod detached;
mod duplicates;
mod ending;
mod link;
mod local_sessions;
mod lookup;
mod managed;
mod metrics;
mod occupant_positions;
pub mod pacing;
mod port;
mod positions;
mod recent_messages;
mod requests;
mod resumable_streams;
mod room_push;
mod saved;
mod state;
pub mod stream_management;
mod transfer;

pub use actor::SessionActor;
pub use catch_up::DeferredStanzas;
pub use config::{SessionConfig, SessionConfigError};
pub use context::SessionContext;
pub use link::{
    ClientInputBatch, ConnectionClosed, ConnectionId, IndexedNonzaOrRejectedStanza,
    MessagesWrittenToSocket, NonzaOrRejectedStanza, ResumeRefusal, ResumedSession,
    ResumedSessionGuard, SessionBindRequest, SessionBindSuccess, SessionTakeoverRequest,
    SessionToConnectionMessage,
};
pub use local_sessions::NodeSessions;
pub use lookup::SessionLocation;
pub use metrics::{SessionLimitLabel, SessionMetrics, StanzaDirection};
pub use port::SessionDeliveryHandle;
pub use resumable_streams::ResumableStreams;
pub use saved::SavedSession;
pub use state::{Session, StanzaWithVerifiedFrom};
