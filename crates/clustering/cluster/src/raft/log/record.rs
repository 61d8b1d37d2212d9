//! Log record encoding: length, checksum and a protobuf message.

use bytes::{Buf, BufMut, Bytes};
use prost::{Message, Oneof};
use rookery_wire::raft as wire;

use crate::raft::{LogId, RaftEntry, Vote, message};

/// One record in a segment file of the Raft log.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum RaftLogRecord {
    /// The Raft vote that this node has cast.
    Vote(Vote),
    /// An entry appended to the Raft log.
    Entry(RaftEntry),
    /// The entries from this index on are deleted.
    Truncated(u64),
    /// The entries up to this id are covered by a snapshot, and are purged.
    Purged(LogId),
    /// The entries up to this id are committed.
    Committed(LogId),
}

#[derive(Clone, PartialEq, Message)]
struct RaftLogRecordProto {
    #[prost(oneof = "RaftLogRecordKindProto", tags = "1, 2, 3, 4, 5")]
    kind: Option<RaftLogRecordKindProto>,
}

#[derive(Clone, PartialEq, Oneof)]
enum RaftLogRecordKindProto {
    #[prost(message, tag = "1")]
    Vote(wire::Vote),
    #[prost(message, tag = "2")]
    Entry(wire::Entry),
    #[prost(uint64, tag = "3")]
    Truncated(u64),
    #[prost(message, tag = "4")]
    Purged(wire::LogId),
    #[prost(message, tag = "5")]
    Committed(wire::LogId),
}

/// Size of a record's header: the length and the checksum of its protobuf message.
pub(crate) const HEADER_BYTES: usize = 8;

/// Maximum size of a record.
const MAX_RECORD_BYTES: usize = 64 << 20;

// === impl RaftLogRecord ===

impl RaftLogRecord {
    /// Writes the record at the end of `bytes`.
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        let kind = match self {
            Self::Vote(vote) => RaftLogRecordKindProto::Vote(message::vote(vote)),
            Self::Entry(entry) => RaftLogRecordKindProto::Entry(message::entry(entry)),
            Self::Truncated(from) => RaftLogRecordKindProto::Truncated(*from),
            Self::Purged(id) => RaftLogRecordKindProto::Purged(message::log_id(id)),
            Self::Committed(id) => RaftLogRecordKindProto::Committed(message::log_id(id)),
        };
        let body = RaftLogRecordProto { kind: Some(kind) }.encode_to_vec();
        bytes.put_u32_le(u32::try_from(body.len()).unwrap_or(u32::MAX));
        bytes.put_u32_le(crc32fast::hash(&body));
        bytes.extend(body);
    }

    /// Decodes and consumes the first record of `bytes`; `None` if it is incomplete or corrupt.
    pub(crate) fn decode(bytes: &mut Bytes) -> Option<Self> {
        let mut rest = bytes.clone();
        if rest.len() < HEADER_BYTES {
            return None;
        }
        let length = usize::try_from(rest.get_u32_le()).ok()?;
        let checksum = rest.get_u32_le();
        if length > MAX_RECORD_BYTES.min(rest.len()) {
            return None;
        }
        let body = rest.split_to(length);
        if crc32fast::hash(&body) != checksum {
            return None;
        }
        let record = match RaftLogRecordProto::decode(body).ok()?.kind? {
            RaftLogRecordKindProto::Vote(vote) => Self::Vote(message::read_vote(Some(vote)).ok()?),
            RaftLogRecordKindProto::Entry(entry) => Self::Entry(message::read_entry(entry).ok()?),
            RaftLogRecordKindProto::Truncated(from) => Self::Truncated(from),
            RaftLogRecordKindProto::Purged(id) => Self::Purged(message::read_log_id(id)),
            RaftLogRecordKindProto::Committed(id) => Self::Committed(message::read_log_id(id)),
        };
        *bytes = rest;
        Some(record)
    }
}
