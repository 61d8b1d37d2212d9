//! The interface through which an account's *home* (the actor that handles its stanzas) delivers to a bound resource.

use std::fmt;
use std::time::Instant;

use bytes::Bytes;
use rookery_stanza::{Jid, Stanza, StoredMessageId};

/// Identifies a session. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SessionId(pub u64);

/// Identifies a bound session. The id tells apart successive sessions with the same full JID.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SessionKey {
    /// The full JID that the session is bound to.
    pub jid: Jid,
    /// The id of the session that is bound to the JID.
    pub id: SessionId,
}

/// A stanza on its way from an account's actor to one of the account's clients.
#[derive(Clone, Debug)]
pub struct SessionDelivery {
    /// The stanza for the client.
    pub stanza: Stanza,
    /// How the stanza is recovered if the client does not get it.
    pub recovery: UndeliveredStanzaRecovery,
    /// When the server read the stanza, or the request that it answers. Used to measure delivery
    /// latency; `None` if the stanza was stored or held back before delivery.
    pub since: Option<Instant>,
}

/// How a stanza is recovered if the client does not receive it: from the session, from the message log, or not at all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UndeliveredStanzaRecovery {
    /// The session holds the only copy. If the client does not receive the stanza, the session
    /// hands it back to the account's actor.
    #[default]
    Session,
    /// Like `Session`, for a message that its sender's node resends after a crash. The session drops a message whose
    /// [digest](rookery_stanza::StanzaDedupId::digest) it has recently seen.
    Unstored(u64),
    /// The stanza is stored in the account's message log under this id.
    ///
    /// The session reports the id through [`crate::AccountActors::confirmed`] once the client has the stanza, or else
    /// returns the stanza.
    Log(StoredMessageId),
    /// The stanza is not recovered, because losing it is acceptable: it is a carbon (XEP-0280), or
    /// the result of a query that the client can repeat. For a carbon of an archived message, the
    /// value is that message's id.
    Copy(Option<StoredMessageId>),
    /// A carbon of a message that was resent after a crash. The session drops the carbon if it has already seen this
    /// message id or a newer one.
    RepeatedCopy(StoredMessageId),
    /// Like `Session`, for a room's message to an occupant who has also subscribed to the room. The session confirms this
    /// position once the client has the message, so that no later login gets it again.
    Occupant(StoredMessageId),
}

/// Why a session is asked to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionCloseReason {
    /// Another session took this session's resource (RFC 6120 §7.7.2.2). The stream error is `conflict`.
    Conflict,
    /// The account was removed or its password changed. The stream error is `not-authorized`.
    NotAuthorized,
    /// An administrator ended the session. The stream error is `policy-violation`.
    Administrator,
    /// The session's host was removed. The stream error is `host-gone` (RFC 6120 §4.9.3.5).
    HostGone,
    /// The node is shutting down. The stream error is `system-shutdown`.
    SystemShutdown,
    /// The client did not read what was sent to it. The stream error is `policy-violation`.
    SlowConsumer,
    /// The account's state was lost through a server bug. The stream error is
    /// `internal-server-error`.
    Internal,
    /// The session moves to another node. Its client gets no stream error, and resumes there.
    Moved,
}

/// Why a session rejected a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchRejectReason {
    /// The session's queue is full.
    Busy,
    /// The session has ended.
    Gone,
}

/// A batch that a session has rejected.
#[derive(Debug)]
pub struct RejectedBatch {
    /// Why the session rejected the batch.
    pub why: BatchRejectReason,
    /// The rejected deliveries, in order.
    pub batch: Vec<SessionDelivery>,
}

/// The interface through which an account's actor delivers stanzas to a session, or closes it.
pub trait SessionDeliverySink: Send + Sync + fmt::Debug {
    /// Delivers a batch, in order. The session accepts all of it or none.
    fn deliver(&self, batch: Vec<SessionDelivery>) -> Result<(), RejectedBatch>;

    /// Asks the session to end, after which the session unbinds itself. Repeating the request has no effect.
    fn close(&self, reason: SessionCloseReason);

    /// Ends the session for an administrator, with this text in the stream error.
    fn close_with_text(&self, _text: &str) {
        self.close(SessionCloseReason::Administrator);
    }

    /// Tells a session that is about to move to another node that deliveries to it are paused.
    /// `state` is the serialised state that the account keeps for the session.
    ///
    /// Deliveries resume when the session [reports its status](crate::AccountActors::detached), from
    /// any node.
    fn suspended(&self, state: Bytes);

    /// Bytes queued for the client: delivered to the session, and not yet written or acknowledged.
    fn queued(&self) -> usize;

    /// Whether the client has lost its connection, so that the queue is not draining. Unknown for a session on
    /// another node.
    fn is_detached(&self) -> bool {
        false
    }
}

// === impl UndeliveredStanzaRecovery ===

impl UndeliveredStanzaRecovery {
    /// Whether the stanza is delivered best-effort, like a carbon, and is not rerouted if the client misses it.
    pub fn is_copy(self) -> bool {
        matches!(self, Self::Copy(_) | Self::RepeatedCopy(_))
    }

    /// The recovery of a message that only the session holds, and that may have a digest.
    pub fn unstored(digest: Option<u64>) -> Self {
        digest.map_or(Self::Session, Self::Unstored)
    }

    /// The digest by which a session recognises an unstored message.
    pub fn digest(self) -> Option<u64> {
        match self {
            Self::Unstored(digest) => Some(digest),
            _ => None,
        }
    }

    /// The stanza's id in the account's message log, if the client has to confirm receipt of the stanza.
    pub fn row(self) -> Option<StoredMessageId> {
        match self {
            Self::Log(row) => Some(row),
            _ => None,
        }
    }

    /// The position of [`Self::Occupant`].
    pub fn occupant_position(self) -> Option<StoredMessageId> {
        match self {
            Self::Occupant(position) => Some(position),
            _ => None,
        }
    }

    /// The id that the session confirms once the client has the stanza.
    pub fn receipt(self) -> Option<StoredMessageId> {
        self.row().or_else(|| self.occupant_position())
    }
}

impl From<Stanza> for SessionDelivery {
    fn from(stanza: Stanza) -> Self {
        Self {
            stanza,
            recovery: UndeliveredStanzaRecovery::Session,
            since: None,
        }
    }
}
