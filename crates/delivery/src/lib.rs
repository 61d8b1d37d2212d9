//! What it is to hand over a stanza.
//!
//! Sessions and the homes of accounts do not know each other; they meet at the two ports of this crate:
//! [`SessionPort`] (a home hands stanzas to a session) and [`Homes`] (a session hands stanzas to the home
//! of its account). A hand-over never blocks and never loses: it is accepted, or refused by name with
//! everything given back. What is for a component is handed to its [`Service`], and comes in by an
//! [`ServiceInlet`]. What is for another node goes by its [`Nodes`], and comes in by the [`ClusterHandler`]; a session that goes there
//! itself goes by [`SessionTransfer`], and comes to the [`LocalSessions`]. [`Credit`] lets a sender pay attention to what it has in
//! flight, [`Budget`] bounds what may wait for a slow reader. What both sides measure together is in [`Metrics`].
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
pub use credit::{Credit, InFlight, Load, Permit, Settling};
pub use home::{BindRefused, BindRequest, BindTerms, BoundResource, Homes, Overloaded};
pub use metrics::{ErrorCondition, Limit, Lost, Metrics, Path, StanzaKind};
pub use notice::Notice;
pub use peer_message::{
    ClusterHandler, Envelope, FromSession, NodeId, Nodes, PeerMessage, Registration, Returned,
    Sent, Source, ToSession, Unprocessed,
};
pub use remote_occupants::RemoteOccupants;
pub use room_positions::RoomPositions;
pub use routed::{Routed, Stanzas};
pub use service::{
    Bound, ForService, NotTaken, Placement, Service, ServiceDirectory, ServiceInlet, Services,
    Unreachable,
};
pub use session::{Close, Custody, Delivery, Refusal, Refused, SessionId, SessionKey, SessionPort};
pub use session_transfer::{
    HttpSessions, LocalSessions, MoveReason, NotMoved, Peers, ReceivedSession, SessionTransfer,
};
pub use settlement::Settlements;
