//! Messages between a session and its client's connection.

use actix::{Addr, Message, Recipient};
use bytes::Bytes;
use rookery_delivery::{BindParams, BindRefused, Budget, Close, Credit, Delivery, Permit};
use rookery_stanza::{BareJid, Jid, RowId, Stanza, StreamError};
use rookery_xml::Element;
use std::sync::Arc;
use tokio::time::Instant;

use crate::actor::SessionActor;
use crate::stream_management::{Failed, Origin, Resume};

/// Identifies one of a session's successive connections, so that messages from a replaced one are recognised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionId(u32);

/// The resource that a client asks for (RFC 6120 §7).
#[derive(Clone, Debug)]
pub struct BindParameters {
    /// The authenticated account.
    pub account: BareJid,
    /// The resource, not yet prepared; `None` lets the server choose.
    pub resource: Option<String>,
    /// The `<enable/>` of a client that enables stream management inline with binding (XEP-0386). It takes effect once
    /// the resource is bound.
    pub enable: Option<Element>,
    /// Further options of the bind.
    pub terms: BindParams,
}

/// The result of a successful bind.
#[derive(Debug)]
pub struct Bound {
    /// Its full JID.
    pub jid: Jid,
    /// Inline results for the client (XEP-0386): archive metadata, and the reply to its `<enable/>`.
    pub outcomes: Vec<Element>,
}

/// A message from the session to its connection.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub enum ToConnection {
    /// The result of the bind. Sent once.
    Bound(Result<Box<Bound>, BindRefused>),
    /// The result of the resume request. Sent once.
    Resumed(Result<Box<Resumed>, NotResumed>),
    /// Stanzas for the client, in order.
    Deliver(Vec<Delivery>),
    /// Stanzas for the client, in order, that the session keeps until they are acknowledged (XEP-0198 §4). The
    /// connection does not report on them.
    Kept(Vec<Delivery>),
    /// A serialised element that the session generated, such as `<a/>`.
    Reply(Bytes),
    /// Close the stream.
    Close(Close),
    /// Close the stream with this error.
    Fail(Box<StreamError>),
    /// The client is unresponsive: close the connection but not the stream (XEP-0198 §7).
    Abandon,
}

/// A session that was resumed on a new connection (XEP-0198 §5).
#[derive(Debug)]
pub struct Resumed {
    /// The session, which the connection has to take.
    pub claim: SessionClaim,
    /// The budget that its unacknowledged stanzas count against.
    pub budget: Arc<Budget>,
    /// Its full JID.
    pub jid: Jid,
    /// `<resumed/>`.
    pub reply: Element,
}

/// A resumed session that its new connection has yet to take. Dropping it untaken reports a lost connection to the
/// session.
#[derive(Debug)]
pub struct SessionClaim {
    /// `None` once it was taken.
    session: Option<Addr<SessionActor>>,
    link: ConnectionId,
}

/// Why a session was not resumed.
#[derive(Debug)]
pub enum NotResumed {
    /// The client may bind a resource instead.
    Failed(Failed),
    /// The client acknowledged more than it was sent (XEP-0198 §6), or must retry later.
    Error(Box<StreamError>),
    /// The session has moved to another node; repeat this request to fetch it.
    Gone(Box<Resume>),
}

/// A batch of input from the client, in order.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct FromClient {
    /// The sending connection.
    pub link: ConnectionId,
    /// The stanzas.
    pub stanzas: Vec<Stanza>,
    /// Nonzas and rejected stanzas.
    pub asides: Vec<PositionedInput>,
    /// The credit that the batch uses.
    pub permit: Permit,
}

/// A nonza or rejected stanza, with its position in the batch.
#[derive(Debug)]
pub struct PositionedInput {
    /// How many of the stanzas come before it.
    pub behind: usize,
    /// The input.
    pub what: ClientInput,
}

/// Client input other than a valid stanza.
#[derive(Debug)]
pub enum ClientInput {
    /// An element that is not a stanza.
    Nonza(Element),
    /// A malformed or forbidden stanza, with its error reply if it gets one. It counts like any other (XEP-0198 §4).
    Fault(Option<Box<Stanza>>),
}

/// From the connection: these rows of the account's log were written to the socket.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct RowsWritten(pub Vec<RowId>);

/// From the connection: it has closed, and returns the stanzas that it did not write. Stanzas that reach it later are
/// returned in a further message.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ConnectionClosed {
    /// The sending connection.
    pub link: ConnectionId,
    /// The undelivered stanzas, in order.
    pub undelivered: Vec<Delivery>,
    /// Whether either side closed the stream, as opposed to losing the connection. Then the session cannot be resumed
    /// (XEP-0198 §7).
    pub finished: bool,
    /// The connection's credit, which shows whether stanzas from the client are still in flight.
    pub credit: Option<Arc<Credit>>,
}

/// From a new connection: its client is authorised to resume the session, and asks to.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Takeover {
    /// The connection.
    pub connection: Recipient<ToConnection>,
    /// The client's `<resume/>`.
    pub request: Resume,
    /// Where the session was at the time of the request.
    pub origin: Origin,
    /// The time of the request.
    pub since: Instant,
}

// === impl ConnectionId ===

impl ConnectionId {
    /// The connection after this one.
    pub(crate) fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }
}

// === impl SessionClaim ===

impl SessionClaim {
    pub(crate) fn new(session: Addr<SessionActor>, link: ConnectionId) -> Self {
        Self {
            session: Some(session),
            link,
        }
    }

    /// Returns the session and this connection's id. The caller must notify the session when the connection closes.
    pub fn take(mut self) -> Option<(Addr<SessionActor>, ConnectionId)> {
        Some((self.session.take()?, self.link))
    }
}

impl Drop for SessionClaim {
    fn drop(&mut self) {
        let Some(session) = self.session.take() else {
            return;
        };
        let closed = ConnectionClosed {
            link: self.link,
            undelivered: Vec::new(),
            finished: false,
            credit: None,
        };
        // An unused address always has room in the mailbox (actix grants each sender one slot).
        if session.try_send(closed).is_err() {
            tracing::debug!("a resumed session ended before its connection took it");
        }
    }
}

// === impl Takeover ===

impl Takeover {
    /// Refuses the resume request.
    pub(crate) fn refuse(self, why: NotResumed) {
        self.answer(why);
    }

    /// Notifies the connection that the session has moved to another node.
    pub(crate) fn send_on(self) {
        let request = Box::new(self.request.clone());
        self.answer(NotResumed::Gone(request));
    }

    fn answer(self, why: NotResumed) {
        if self
            .connection
            .try_send(ToConnection::Resumed(Err(why)))
            .is_err()
        {
            tracing::debug!("the connection that asked to resume has closed");
        }
    }
}
