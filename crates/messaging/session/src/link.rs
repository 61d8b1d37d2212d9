//! Messages between a session and its client's connection.

use actix::{Addr, Message, Recipient};
use bytes::Bytes;
use rookery_delivery::{
    BindParams, BindRefused, ConnectionDetails, FlowControlPermit, SenderCredit,
    SessionCloseReason, SessionDelivery, SessionQueueByteLimit,
};
use rookery_stanza::{BareJid, Jid, Stanza, StoredMessageId, StreamError};
use rookery_xml::Element;
use std::sync::Arc;
use tokio::time::Instant;

use crate::actor::SessionActor;
use crate::stream_management::{ResumedSessionOrigin, SmFailure, SmResumeRequest};

/// Identifies one of a session's successive connections, so that messages from a replaced one are recognised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionId(u32);

/// The resource that a client asks for (RFC 6120 §7).
#[derive(Clone, Debug)]
pub struct SessionBindRequest {
    /// The authenticated account.
    pub account: BareJid,
    /// The requested resource, not yet normalised; `None` lets the server choose.
    pub resource: Option<String>,
    /// The `<enable/>` of a client that enables stream management inline with binding (XEP-0386). It takes effect once
    /// the resource is bound.
    pub enable: Option<Element>,
    /// Further bind options: connection time, client id, carbons and archive metadata.
    pub options: BindParams,
    /// The client's connection, if the login is to be reported to the hooks.
    pub connection: Option<Box<ConnectionDetails>>,
}

/// The result of a successful bind.
#[derive(Debug)]
pub struct SessionBindSuccess {
    /// The full JID that was bound.
    pub jid: Jid,
    /// Inline results for the client (XEP-0386): archive metadata, and the reply to its `<enable/>`.
    pub outcomes: Vec<Element>,
}

/// A message from the session to its connection.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub enum SessionToConnectionMessage {
    /// The result of resource binding. Sent once per connection.
    Bound(Result<Box<SessionBindSuccess>, BindRefused>),
    /// The result of the client's request to resume. Sent once per connection.
    Resumed(Result<Box<ResumedSession>, ResumeRefusal>),
    /// Send these stanzas to the client, in order. The connection must hand back any that it cannot send.
    Deliver(Vec<SessionDelivery>),
    /// Stanzas for the client, in order. The session keeps a copy until the client acknowledges them (XEP-0198 §4), so
    /// the connection need not report whether it has sent them.
    DeliverRetained(Vec<SessionDelivery>),
    /// A serialised element that the session generated, such as `<a/>`.
    Reply(Bytes),
    /// Close the client's stream for this reason.
    Close(SessionCloseReason),
    /// Close the stream with this error.
    Fail(Box<StreamError>),
    /// The client is unresponsive: close the connection but not the stream (XEP-0198 §7).
    Abandon,
}

/// A session that was resumed on a new connection (XEP-0198 §5).
#[derive(Debug)]
pub struct ResumedSession {
    /// The new connection's handle to the session. If it is dropped unused, the session treats the
    /// connection as lost.
    pub claim: ResumedSessionGuard,
    /// The session's limit on bytes queued for the client. Unacknowledged stanzas count against it.
    pub budget: Arc<SessionQueueByteLimit>,
    /// The full JID of the resumed session.
    pub jid: Jid,
    /// The `<resumed/>` element to send to the client.
    pub reply: Element,
}

/// A new connection's handle to the session that it is resuming. Dropping the handle unused tells
/// the session that the connection was lost.
#[derive(Debug)]
pub struct ResumedSessionGuard {
    /// The session's address; `None` once the connection has attached it.
    session: Option<Addr<SessionActor>>,
    connection_id: ConnectionId,
}

/// Why a session was not resumed.
#[derive(Debug)]
pub enum ResumeRefusal {
    /// Resumption failed with this `<failed/>`. The client may bind a resource instead.
    Failed(SmFailure),
    /// End the stream with this error: the client acknowledged too many stanzas (XEP-0198 §6), or must retry later.
    Error(Box<StreamError>),
    /// The session has moved to another node. The connection must look it up again, with this resume request.
    Moved(Box<SmResumeRequest>),
}

/// A batch of input from the client, in order.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ClientInputBatch {
    /// The connection that sent this batch.
    pub connection_id: ConnectionId,
    /// The client's valid stanzas, in order.
    pub stanzas: Vec<Stanza>,
    /// Nonzas and rejected stanzas.
    pub other_inputs: Vec<IndexedNonzaOrRejectedStanza>,
    /// Flow control guard. While it exists, the batch counts against the limit on how many of the
    /// client's stanzas the server processes at once.
    pub permit: FlowControlPermit,
}

/// A nonza or rejected stanza, with its position in the batch.
#[derive(Debug)]
pub struct IndexedNonzaOrRejectedStanza {
    /// Number of valid stanzas in the batch that precede this nonza or rejected stanza.
    pub stanzas_before: usize,
    /// The nonza or rejected stanza.
    pub input: NonzaOrRejectedStanza,
}

/// Client input other than a valid stanza.
#[derive(Debug)]
pub enum NonzaOrRejectedStanza {
    /// An element that is not a stanza.
    Nonza(Element),
    /// A malformed or forbidden stanza was rejected. Holds the error reply, if one is due. XEP-0198
    /// §4 counts the stanza like a valid one.
    Fault(Option<Box<Stanza>>),
}

/// Notifies the session that its connection has written these stored messages to the socket.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct MessagesWrittenToSocket(pub Vec<StoredMessageId>);

/// Notifies the session that its connection has closed, and hands back the stanzas that were not sent to the client.
/// Stanzas that reach the connection later are handed back in a further message.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ConnectionClosed {
    /// The connection that has closed.
    pub connection_id: ConnectionId,
    /// The undelivered stanzas, in order.
    pub undelivered: Vec<SessionDelivery>,
    /// True if either side closed the stream, false if the connection was just lost. A session whose stream was closed
    /// cannot be resumed (XEP-0198 §7).
    pub finished: bool,
    /// The connection's flow control counter, which shows whether stanzas from the client are still
    /// being processed.
    pub credit: Option<Arc<SenderCredit>>,
}

/// A new connection's request to resume the session. Its client is already authorised to do so.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SessionTakeoverRequest {
    /// The new connection, which receives the result.
    pub connection: Recipient<SessionToConnectionMessage>,
    /// The client's `<resume/>`.
    pub request: SmResumeRequest,
    /// Where the session was when the client asked to resume it: on this node, on another node or in the store.
    pub origin: ResumedSessionOrigin,
    /// The time of the request.
    pub since: Instant,
}

// === impl ConnectionId ===

impl ConnectionId {
    /// The id for the session's next connection.
    pub(crate) fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }
}

// === impl ResumedSessionGuard ===

impl ResumedSessionGuard {
    pub(crate) fn new(session: Addr<SessionActor>, link: ConnectionId) -> Self {
        Self {
            session: Some(session),
            connection_id: link,
        }
    }

    /// Consumes the handle, and returns the session's address and the new connection's id. From now
    /// on, the caller must tell the session when the connection closes.
    pub fn take(mut self) -> Option<(Addr<SessionActor>, ConnectionId)> {
        Some((self.session.take()?, self.connection_id))
    }
}

impl Drop for ResumedSessionGuard {
    fn drop(&mut self) {
        let Some(session) = self.session.take() else {
            return;
        };
        let closed = ConnectionClosed {
            connection_id: self.connection_id,
            undelivered: Vec::new(),
            finished: false,
            credit: None,
        };
        // This fails only if the session has ended. It succeeds even if the mailbox is full,
        // because actix gives each clone of an address one extra slot.
        if session.try_send(closed).is_err() {
            tracing::debug!("a resumed session ended before its new connection attached");
        }
    }
}

// === impl SessionTakeoverRequest ===

impl SessionTakeoverRequest {
    /// Refuses the resume request.
    pub(crate) fn refuse(self, why: ResumeRefusal) {
        self.send_refusal(why);
    }

    /// Notifies the connection that the session has moved to another node.
    pub(crate) fn reply_moved(self) {
        let request = Box::new(self.request.clone());
        self.send_refusal(ResumeRefusal::Moved(request));
    }

    fn send_refusal(self, why: ResumeRefusal) {
        if self
            .connection
            .try_send(SessionToConnectionMessage::Resumed(Err(why)))
            .is_err()
        {
            tracing::debug!("resume request not answered: its connection has closed");
        }
    }
}
