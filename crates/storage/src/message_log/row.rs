//! What is appended to the logs, and what is read back.

use bytes::Bytes;
use rookery_stanza::{BareJid, Jid};

use super::{IngressId, RowId};

/// A digest of the `id` that its sender gave a message, by which it is found when it is taken back (XEP-0424 §4). The
/// ids of different messages may have the same digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Origin(u32);

/// Why a row is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It is in the archive, and not owed to anybody (any more).
    Archive,
    /// It is owed: one of the resources that it was routed to has to confirm it. None are named when there was none.
    Delivery(Vec<String>),
    /// It is in the archive and owed.
    Both(Vec<String>),
}

/// A message that a home wants to store in its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMessage {
    /// Identifies a duplicate.
    pub ingress: IngressId,
    /// When the server received it, in milliseconds since 1970-01-01T00:00:00Z.
    pub received: u64,
    /// The digest of its `id`, if its sender can retract it.
    pub origin: Option<Origin>,
    /// The correspondent; a full JID if the resource is known.
    pub with: Jid,
    /// Why it is kept.
    pub purpose: Purpose,
    /// The stanza. The log does not parse it.
    pub payload: Bytes,
}

// === impl NewMessage ===

impl NewMessage {
    /// Whether this is the message of an earlier row with the same ingress id. Another one may say the same.
    pub fn is_repeat_of(&self, earlier: RowId) -> bool {
        let since = self.received.saturating_sub(earlier.time());
        self.ingress.is_repeat_after(since)
    }
}

/// A message with its place in a log, as a [`LogWriter`](super::LogWriter) makes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewRow {
    /// The owner of the log.
    pub account: BareJid,
    /// The epoch of its home.
    pub epoch: u64,
    /// The id of the row.
    pub id: RowId,
    /// The message.
    pub message: NewMessage,
}

/// What came of appending a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// It is durable, and has this id.
    At(RowId),
    /// The account's log has had this message within the last hour: the id of that row. Nothing was appended.
    Repeat(RowId),
    /// The home that asks is not the account's home: the log was opened with another epoch. Nothing was appended.
    Fenced {
        /// The epoch of the log.
        epoch: u64,
    },
    /// The id is not above the last one of the log, because the home missed a write. Nothing was appended.
    OutOfOrder {
        /// The last id of the log.
        last: RowId,
    },
}

/// A row as it is read, without its payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// Its id.
    pub id: RowId,
    /// When the server received the message, in milliseconds since 1970-01-01T00:00:00Z.
    pub received: u64,
    /// With whom it was exchanged.
    pub with: Jid,
    /// Why it is kept.
    pub purpose: Purpose,
    /// How many bytes its payload has.
    pub bytes: usize,
}

/// A row as it is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Its id.
    pub id: RowId,
    /// What a repeat is recognised by.
    pub ingress: IngressId,
    /// When the server received the message, in milliseconds since 1970-01-01T00:00:00Z.
    pub received: u64,
    /// With whom it was exchanged.
    pub with: Jid,
    /// Why it is kept.
    pub purpose: Purpose,
    /// The message, or what took its place.
    pub payload: Bytes,
}

// === impl Origin ===

impl Origin {
    /// The digest of an `id`: FNV-1a, which stays what it is, for it is kept.
    pub fn of(id: &str) -> Self {
        let digest = id.bytes().fold(0x811c_9dc5, |digest: u32, byte| {
            (digest ^ u32::from(byte)).wrapping_mul(0x0100_0193)
        });
        Self(digest)
    }

    /// The digest of these bits, as a store has kept them.
    pub fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// Its bits.
    pub fn bits(self) -> u32 {
        self.0
    }
}

// === impl Row ===

impl Row {
    /// What is left without the payload.
    pub fn into_header(self) -> Header {
        Header {
            id: self.id,
            received: self.received,
            with: self.with,
            purpose: self.purpose,
            bytes: self.payload.len(),
        }
    }
}

// === impl Purpose ===

impl Purpose {
    /// What a row is kept for that is in the archive, is owed to those it was routed to, or both; nothing when it is
    /// neither.
    pub fn of(archived: bool, routed: Option<Vec<String>>) -> Option<Self> {
        match (archived, routed) {
            (true, None) => Some(Self::Archive),
            (true, Some(routed)) => Some(Self::Both(routed)),
            (false, Some(routed)) => Some(Self::Delivery(routed)),
            (false, None) => None,
        }
    }

    /// Whether the row is in the archive.
    pub fn is_archived(&self) -> bool {
        !matches!(self, Self::Delivery(_))
    }

    /// Whether the row is owed.
    pub fn is_owed(&self) -> bool {
        self.routed().is_some()
    }

    /// The resources that an owed row was routed to.
    pub fn routed(&self) -> Option<&[String]> {
        match self {
            Self::Archive => None,
            Self::Delivery(routed) | Self::Both(routed) => Some(routed),
        }
    }
}
