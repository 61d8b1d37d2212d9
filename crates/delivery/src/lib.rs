//! Interfaces and flow control for passing stanzas between sessions, homes, services and nodes.
//!
//! Sessions and account homes meet only at two traits: [`SessionPort`] (home to session) and [`Homes`] (session to
//! home). Passing a batch never blocks and never loses a stanza: the receiver either accepts the batch, or returns all
//! of it with a reason.
//!
//! Stanzas for a component go to its [`Service`], and its stanzas enter through a [`ServiceInlet`]. Messages for
//! other nodes leave through [`Nodes`] and arrive at the [`ClusterHandler`]. A moving session leaves through
//! [`SessionTransfer`] and arrives at [`LocalSessions`].
//!
//! [`Credit`] limits what a sender has in flight, and [`Budget`] limits the queue of a slow reader. [`Metrics`] holds
//! the metrics that all sides share.
//!
//! This crate does not know actors, sockets, the store or the routing table.

mod budget;
mod credit;
mod home;
mod metrics;
mod notice;
mod peer_message;
mod remote_occupants;
mod room_positions;
mod routed;
mod service;
mod session;
mod session_transfer;
mod settlement;

pub use budget::Budget;
pub use credit::{Credit, InFlight, Load, Permit, WeakInFlight};
pub use home::{BindParams, BindRefused, BindRequest, BoundResource, Homes, Overloaded};
pub use metrics::{ErrorCondition, Limit, Lost, Metrics, Path, StanzaKind};
pub use notice::Notice;
pub use peer_message::{
    ClientStanza, ClusterHandler, Envelope, FromSession, NodeId, Nodes, PeerMessage, Registration,
    ReturnedMessages, Source, ToSession, UnprocessedItems,
};
pub use remote_occupants::RemoteOccupants;
pub use room_positions::RoomPositions;
pub use routed::{Routed, Stanzas};
pub use service::{
    BindStatus, Placement, RejectedStanza, Service, ServiceDirectory, ServiceInlet, ServiceStanza,
    Services, Unreachable,
};
pub use session::{
    Close, Custody, Delivery, RejectReason, RejectedBatch, SessionId, SessionKey, SessionPort,
};
pub use session_transfer::{
    HttpSessions, LocalSessions, MoveError, MoveReason, Peers, ReceivedSession, SessionTransfer,
};
pub use settlement::Settlements;
