//! The interface through which the home of an account delivers stanzas to a bound resource.

use std::fmt;
use std::time::Instant;

use bytes::Bytes;
use rookery_stanza::{Jid, RowId, Stanza};

/// Identifies a session. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SessionId(pub u64);

/// Identifies a bound session. The id tells apart successive sessions with the same full JID.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SessionKey {
    /// The full JID.
    pub jid: Jid,
    /// The session that has it now.
    pub id: SessionId,
}

/// A stanza on its way from a home to a client.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The stanza for the client.
    pub stanza: Stanza,
    /// Who is responsible for the stanza if the client does not get it.
    pub custody: Custody,
    /// When the server read the stanza, or the request that it answers. `None` unless it is delivered live.
    pub since: Option<Instant>,
}

/// Who keeps a stanza until the client has received it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Custody {
    /// Only the session, which returns it to the home if its client does not get it.
    #[default]
    Session,
    /// The account's log. The session reports the row through [`Homes::confirmed`](crate::Homes::confirmed) once the
    /// client has it, or else returns the stanza.
    Log(RowId),
    /// Nobody, because it may be lost: a carbon (XEP-0280), or the result of a repeatable query. A carbon of an
    /// archived message has the id of that row.
    Copy(Option<RowId>),
    /// A carbon of a message that was resent after a crash. A session drops it if it has had this row, or a newer one.
    RepeatedCopy(RowId),
}

/// Why a session is asked to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// Another session took its resource (RFC 6120 §7.7.2.2): `conflict`.
    Conflict,
    /// The account was removed or its password changed: `not-authorized`.
    NotAuthorized,
    /// The node stops: `system-shutdown`.
    SystemShutdown,
    /// The client did not read what was sent to it: `policy-violation`.
    SlowConsumer,
    /// The account's state was lost through a server bug: `internal-server-error`.
    Internal,
    /// The session moves to another node. Its client gets no stream error, and resumes there.
    Moved,
}

/// Why a session rejected a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectReason {
    /// The session's queue is full.
    Busy,
    /// The session has ended.
    Gone,
}

/// A batch that a session has rejected.
#[derive(Debug)]
pub struct RejectedBatch {
    /// The reason.
    pub why: RejectReason,
    /// The rejected deliveries, in order.
    pub batch: Vec<Delivery>,
}

/// A session, as the home of its account sees it.
pub trait SessionPort: Send + Sync + fmt::Debug {
    /// Delivers a batch, in order. The session accepts all of it or none.
    fn deliver(&self, batch: Vec<Delivery>) -> Result<(), RejectedBatch>;

    /// Asks the session to end. It will unbind by itself; asking again changes nothing.
    fn close(&self, reason: Close);

    /// Confirms that the home delivers nothing more until the session [continues](crate::Homes::detached), here or on
    /// another node. `state` is the home's state for the session.
    fn suspended(&self, state: Bytes);

    /// Bytes queued for the client: delivered to the session, and not yet written or acknowledged.
    fn queued(&self) -> usize;

    /// Whether the client has lost its connection, so that the queue is not draining. Unknown for a session on
    /// another node.
    fn is_away(&self) -> bool {
        false
    }
}

// === impl Custody ===

impl Custody {
    /// Whether the stanza is a copy that may be lost.
    pub fn is_copy(self) -> bool {
        matches!(self, Self::Copy(_) | Self::RepeatedCopy(_))
    }

    /// The row in the account's log, if it has one that is owed.
    pub fn row(self) -> Option<RowId> {
        match self {
            Self::Log(row) => Some(row),
            Self::Session | Self::Copy(_) | Self::RepeatedCopy(_) => None,
        }
    }
}

impl From<Stanza> for Delivery {
    fn from(stanza: Stanza) -> Self {
        Self {
            stanza,
            custody: Custody::Session,
            since: None,
        }
    }
}
