//! Interfaces for moving a session from one node to another.
//!
//! A session moves when its client resumes on another node (XEP-0198 §5), or when its node stops. From node A to node
//! B:
//!
//! 1. B requests the stream ([`SessionTransfer::fetch`]), or A hands it over ([`LocalSessions::hand_over`]). The
//!    session drops its connection, and waits until all stanzas of its client are delivered, stored or bounced.
//! 2. Its home stops delivering ([`crate::AccountActors::suspend`]), and sends its state for the session.
//! 3. A serialises the session and sends it to B. The routing table then places the session on B
//!    ([`SessionTransfer::transfer`]). It ends on A, and B restores it ([`LocalSessions::restore`]) and registers it
//!    with its home.
//!
//! If anything fails before the table changes, the session stays on A, detached.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_stanza::{BareJid, StoredMessageId};

use crate::peer_message::NodeId;
use crate::session::{SessionDeliverySink, SessionKey};

/// Why a session moves to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionMoveReason {
    /// The client resumes its stream on the other node, which replaces any remaining connection.
    Resumed,
    /// The session's node is stopping, and sends the session away at once.
    HandedOver,
    /// The session's node is draining or rebalancing. A connected client gets this long to resume, and so to choose
    /// the node. That saves a second move. After that time, the session is handed over.
    Offered(Duration),
}

/// Why a session did not move to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionMoveError {
    /// The account has no resumable stream with this id.
    #[error("the account has no resumable stream with this id")]
    Unknown,
    /// The stream was not resumed in time. Holds the number of handled client stanzas, modulo 2^32.
    #[error("the stream was not resumed in time")]
    Expired(u32),
    /// The session stays on its node. The request may be repeated.
    #[error("the session could not be moved to another node")]
    NotMoved,
}

/// The interface through which this node fetches sessions from other nodes, and transfers its own
/// sessions to them.
pub trait SessionTransfer: Send + Sync + fmt::Debug {
    /// Fetches the session with this stream from the node that has it, if any. Resolves when the transfer has begun.
    fn fetch(
        &self,
        account: &BareJid,
        stream: &str,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>>;

    /// Whether this node is shutting down and will save this account's resumable sessions to disk.
    fn saves(&self, _account: &BareJid) -> bool {
        false
    }

    /// Waits until a session of this account may be transferred to node `to`. It resolves at once,
    /// unless the session is being saved to disk at shutdown.
    ///
    /// # Errors
    /// Fails if this node is stopping and can no longer save the session, which must then end.
    fn ready(
        &self,
        account: &BareJid,
        to: NodeId,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>>;

    /// Transfers a serialised session to another node. Resolves when the session belongs to that node.
    ///
    /// # Errors
    /// Fails if the transfer did not happen. The session then stays on this node.
    fn transfer(
        &self,
        session: &SessionKey,
        to: NodeId,
        written: Bytes,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>>;
}

/// The cluster state that a node needs in order to save its sessions at shutdown and restore them
/// after a restart.
pub trait ClusterSessionRestore: SessionTransfer {
    /// Whether another member is starting or has stopped cleanly, and so may be about to restore saved sessions.
    fn is_any_returning(&self) -> bool;

    /// Whether another node is alive.
    fn is_any_alive(&self) -> bool;

    /// Waits until every other cluster member has been seen serving since this call, but at most 10 seconds.
    fn until_returned(&self) -> BoxFuture<'_, ()>;

    /// Whether this node owns the account, and so runs its actor.
    fn is_home_here(&self, account: &BareJid) -> bool;

    /// Whether a session is moving to this node. A draining node accepts no new moves, but moves
    /// that are already committed to the Raft log still complete.
    fn has_incoming_sessions(&self) -> bool;

    /// Adds a restored session to the routing table. Returns false if its resource is taken or the
    /// cluster cannot commit the change; the session then counts as ended.
    fn claim_restored<'a>(&'a self, session: &'a SessionKey) -> BoxFuture<'a, bool>;

    /// Whether the other nodes have acknowledged all messages that this node queued for them.
    fn are_queues_empty(&self) -> bool;

    /// Waits, for a few seconds at most, until the other nodes have nothing in flight to this one.
    fn flush(&self) -> BoxFuture<'_, ()>;

    /// Ignores further messages from other nodes, which then reroute them. Earlier ones are still acknowledged.
    fn stop_receiving(&self);

    /// Stops acknowledging messages from other nodes, which then reroute them.
    fn stop_acknowledging(&self);
}

/// A session that was transferred from another node, or restored after a restart of this one.
#[derive(Debug)]
pub struct MovedOrRestoredSession {
    /// The handle through which the account's actor delivers stanzas to the session.
    pub port: Arc<dyn SessionDeliverySink>,
    /// The serialised state that the account keeps for the session, as last sent to the session.
    pub state: Bytes,
    /// Ids of the stored messages that the session's client has not confirmed.
    pub unconfirmed: Vec<StoredMessageId>,
}

/// Handles requests that another node has forwarded: those of BOSH sessions (XEP-0124), or of administration.
pub trait ForwardedRequestHandler: Send + Sync + fmt::Debug {
    /// Handles a serialised request, and returns the response.
    fn answer(&self, request: Bytes) -> BoxFuture<'static, Bytes>;
}

/// The interface through which the cluster lists, hands over and restores this node's sessions.
pub trait LocalSessions: Send + Sync + fmt::Debug {
    /// The resumable streams that have been on this node for at least `age`, with their accounts, oldest first.
    fn streams(&self, age: Duration) -> Vec<(BareJid, Box<str>)>;

    /// Moves the session with this stream to another node. Resolves when it has been sent.
    fn hand_over(
        &self,
        account: &BareJid,
        stream: &str,
        to: NodeId,
        why: SessionMoveReason,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>>;

    /// Restores a session that has moved here from its serialised form, `written`; `None` if that
    /// cannot be decoded. The session has no connection until its client resumes it. Called on the
    /// worker thread of the session's account.
    fn restore(&self, session: &SessionKey, written: &[u8]) -> Option<MovedOrRestoredSession>;
}
