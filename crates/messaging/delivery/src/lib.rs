//! Interfaces and flow control for passing stanzas between sessions, *homes* (accounts' actors), services and nodes.
//!
//! Sessions and account homes meet only at two traits: [`SessionDeliverySink`] (home to session) and [`AccountActors`] (session
//! to home). Passing a batch never blocks and never loses a stanza: the receiver either accepts the batch, or returns
//! all of it with a reason.
//!
//! Stanzas for a component go to its [`DomainService`], and its stanzas enter through a [`ServiceStanzaSink`]. Messages for
//! other nodes leave through [`ClusterPeerRouting`] and arrive at the [`ClusterEventHandler`]. A moving session leaves through
//! [`SessionTransfer`] and arrives at [`LocalSessions`]. Events and checks for webhooks go through [`Hooks`].
//!
//! [`SenderCredit`] limits what a sender has in flight, and [`StanzaAdmission`] what all of a node's senders have.
//! [`SessionQueueByteLimit`] limits the queue of a slow reader.
//! [`DeliveryMetrics`] holds the metrics that all sides share.
//!
//! This crate does not know actors, sockets, the store or the routing table.

mod admission;
mod app_requests;
mod block_updates;
mod budget;
mod credit;
mod handled_stanzas;
mod home;
mod hooks;
mod metrics;
mod peer_message;
mod remote_occupants;
mod room_positions;
mod routed;
mod service;
mod session;
mod session_registry;
mod session_transfer;
mod stanza_traces;
mod traffic;

pub use admission::{SenderKind, StanzaAdmission};
pub use app_requests::{AppRequest, AppRequestKinds, RequestTarget, RoomStanding};
pub use block_updates::FederationBlockUpdate;
pub use budget::SessionQueueByteLimit;
pub use credit::{
    FlowControlPermit, InFlightCounter, SenderCredit, StanzaAndByteCount, WeakInFlightCounter,
};
pub use handled_stanzas::HandledStanzaNotifier;
pub use home::{
    AccountActors, AccountMailboxFull, BindParams, BindRefused, BindRequest, BoundResource,
};
pub use hooks::{
    HookEvent, HookHandler, HookVerdict, Hooks, ReportedMessage, RoomChange, StanzaOrigin,
    StanzaVerdict,
};
pub use metrics::{
    DeliveryMetrics, DeliveryPath, ErrorCondition, ExceededLimit, MessageLossReason, StanzaKind,
};
pub use peer_message::{
    AccountToSessionMessage, ClientStanza, ClusterEventHandler, ClusterPeerRouting, NodeId,
    PeerEnvelope, PeerMessage, ReturnedPeerMessages, SessionRegistration, SessionToAccountMessage,
    StanzaSourceNode, UnprocessedPeerMessageRef,
};
pub use remote_occupants::RemoteRoomDeduplicator;
pub use room_positions::LastRoomMessageIds;
pub use routed::{RoutedPayload, RoutedStanzas, is_reload_notice};
pub use service::{
    ComponentRouteRegistrar, DomainService, DomainServices, FullJidBindStatus, RejectedStanza,
    ResponsibleClusterNode, ServiceStanza, ServiceStanzaSink, UnreachableReason,
};
pub use session::{
    BatchRejectReason, RejectedBatch, SessionCloseReason, SessionDelivery, SessionDeliverySink,
    SessionId, SessionKey, UndeliveredStanzaRecovery,
};
pub use session_registry::{
    ConnectionDetails, RegisteredSession, SessionRegistry, SessionRegistryGuard,
};
pub use session_transfer::{
    ClusterSessionRestore, ForwardedRequestHandler, LocalSessions, MovedOrRestoredSession,
    SessionMoveError, SessionMoveReason, SessionTransfer,
};
pub use stanza_traces::{MAX_TRACES, MessageFate, StanzaTraces, TracedStanza};
pub use traffic::{
    RankingKind, Sender, SenderLimit, SenderLimits, SenderRates, TRAFFIC_MINUTES, TrafficMeter,
    Usage, client_network,
};
