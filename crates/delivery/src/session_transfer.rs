//! The ports by which a session goes from one node to another.
//!
//! Its client has reached another node and wants to resume its stream there (XEP-0198 §5), or its node stops. From A to B:
//!
//! 1. B asks for the stream ([`SessionTransfer::fetch`]), or A gives it away: [`LocalSessions::give`]. The session parts with its
//!    connection, and waits until all is settled that its client sent.
//! 2. Its home hands it nothing more ([`Homes::suspend`](crate::Homes::suspend)), and says what it knows of it.
//! 3. A writes the session down and sends it to B, which keeps it. The routing table says that the session lives on B
//!    ([`SessionTransfer::go`]): from then on it is over on A, and B goes on with it ([`LocalSessions::take`]) and registers it
//!    with its home.
//!
//! If anything fails before the table says so, the session goes on waiting on A.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_stanza::{BareJid, RowId};

use crate::peer_message::NodeId;
use crate::session::{SessionKey, SessionPort};

/// Why a session goes to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveReason {
    /// Its client resumes its stream there: a connection that there still is has been replaced.
    Resumed,
    /// Its node stops, or has more than others: its client shall come back elsewhere.
    GivenAway,
}

/// Why a session does not go to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotMoved {
    /// There is no such stream of this account.
    #[error("there is no such stream")]
    Unknown,
    /// The stream was not resumed in time. So many stanzas of its client were handled, modulo 2^32.
    #[error("the stream is over")]
    Over(u32),
    /// It stays where it is. It may be asked for again.
    #[error("the session stays where it is")]
    Stays,
}

/// The other nodes, as the sessions of this one see them.
pub trait SessionTransfer: Send + Sync + fmt::Debug {
    /// Has the session with this stream come here, if any other node has it. Ends when it is on its way.
    fn fetch(&self, account: &BareJid, stream: &str) -> BoxFuture<'static, Result<(), NotMoved>>;

    /// Whether this node stops, and writes down the sessions of this account that wait for their clients.
    fn saves(&self, _account: &BareJid) -> bool {
        false
    }

    /// Ends when a session of this account may go there.
    ///
    /// # Errors
    /// This node stops and cannot save the session after all, so it must end.
    fn ready(&self, account: &BareJid, to: NodeId) -> BoxFuture<'static, Result<(), NotMoved>>;

    /// Has the session live on another node from now on, as it is written down here. Ends when that is so.
    ///
    /// # Errors
    /// When it stays here.
    fn go(
        &self,
        session: &SessionKey,
        to: NodeId,
        written: Bytes,
    ) -> BoxFuture<'static, Result<(), NotMoved>>;
}

/// The other nodes, as a node sees them that saves or restores its sessions.
pub trait Peers: SessionTransfer {
    /// Whether another member is starting, or has stopped in order. It may be about to restore sessions that it has saved.
    fn is_any_returning(&self) -> bool;

    /// Whether another node is alive.
    fn is_any_alive(&self) -> bool;

    /// Waits until each other member has served since this call, at most for 10 seconds.
    fn until_returned(&self) -> BoxFuture<'_, ()>;

    /// Whether the home of an account is on this node.
    fn is_home_here(&self, account: &BareJid) -> bool;

    /// Whether a session is on its way here. Once this node drains, only those come that the log has given it before.
    fn are_coming(&self) -> bool;

    /// Enters a restored session in the routing table. False if its resource is taken or the nodes do not agree: then it has ended.
    fn bring_back<'a>(&'a self, session: &'a SessionKey) -> BoxFuture<'a, bool>;
}

/// A session that has come from another node, or from an earlier run of this one.
#[derive(Debug)]
pub struct ReceivedSession {
    /// Where it takes deliveries.
    pub port: Arc<dyn SessionPort>,
    /// What the last home that knew it has said of it.
    pub state: Bytes,
    /// The rows of its account's log that its client has not confirmed.
    pub unconfirmed: Vec<RowId>,
}

/// The sessions of this node that are over HTTP (XEP-0124): their requests may come to any node.
pub trait HttpSessions: Send + Sync + fmt::Debug {
    /// The answer to a request.
    fn answer(&self, request: Bytes) -> BoxFuture<'static, Bytes>;
}

/// The sessions of this node, as the other nodes see them.
pub trait LocalSessions: Send + Sync + fmt::Debug {
    /// The streams that can be resumed and have been here for so long, and whose they are. The oldest is first.
    fn streams(&self, age: Duration) -> Vec<(BareJid, Box<str>)>;

    /// Has the session with this stream go to another node. Ends when it has been sent.
    fn give(
        &self,
        account: &BareJid,
        stream: &str,
        to: NodeId,
        why: MoveReason,
    ) -> BoxFuture<'static, Result<(), NotMoved>>;

    /// A session of another node goes on here, without a connection. Called on the arbiter of its account. `None` when
    /// what was written down cannot be read.
    fn take(&self, session: &SessionKey, written: &[u8]) -> Option<ReceivedSession>;
}
