//! Row types of the message log.

use bytes::Bytes;
use rookery_stanza::{BareJid, Jid};

use super::{IngressId, RowId};

/// Digest of the `id` that the sender gave a message, used to find it for retraction (XEP-0424 §4). Digests can
/// collide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Origin(u32);

/// Why a row is retained: for the archive, for delivery, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Archived, and not awaiting delivery.
    Archive,
    /// Owed: one of these resources must confirm it. The list is empty if no resource was available.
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
    /// Whether this message duplicates an earlier row with the same ingress id. Equal content alone does not make it
    /// one.
    pub fn is_repeat_of(&self, earlier: RowId) -> bool {
        let since = self.received.saturating_sub(earlier.time());
        self.ingress.is_repeat_after(since)
    }
}

/// A message with its row id and epoch, as assigned by a [`LogWriter`](super::LogWriter).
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

/// Result of appending a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// It is durable, and has this id.
    At(RowId),
    /// Duplicate of this row from the last hour. Nothing was appended.
    Repeat(RowId),
    /// The caller is no longer the home: the log was opened with another epoch. Nothing was appended.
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

/// A row's metadata, without its payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// Its id.
    pub id: RowId,
    /// When the server received the message, in milliseconds since 1970-01-01T00:00:00Z.
    pub received: u64,
    /// The correspondent.
    pub with: Jid,
    /// Why it is kept.
    pub purpose: Purpose,
    /// Size of the payload in bytes.
    pub bytes: usize,
}

/// A message read from a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Its id.
    pub id: RowId,
    /// Identifies duplicates.
    pub ingress: IngressId,
    /// When the server received the message, in milliseconds since 1970-01-01T00:00:00Z.
    pub received: u64,
    /// The correspondent.
    pub with: Jid,
    /// Why it is kept.
    pub purpose: Purpose,
    /// The stanza, or the tombstone that replaced it.
    pub payload: Bytes,
}

// === impl Origin ===

impl Origin {
    /// Hashes an `id` with FNV-1a. The function must never change, because digests are stored.
    pub fn of(id: &str) -> Self {
        let digest = id.bytes().fold(0x811c_9dc5, |digest: u32, byte| {
            (digest ^ u32::from(byte)).wrapping_mul(0x0100_0193)
        });
        Self(digest)
    }

    /// Restores a digest from its stored value.
    pub fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// The value to store.
    pub fn bits(self) -> u32 {
        self.0
    }
}

// === impl Row ===

impl Row {
    /// Drops the payload.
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
    /// Combines the archived flag with the resources that an owed row was routed to; `None` if neither applies.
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
