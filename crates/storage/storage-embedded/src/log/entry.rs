//! Contents of the message log's records: self-contained protobuf messages.

use bytes::Bytes;
use prost::{Message, Oneof};
use rookery_stanza::Jid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ForeignArchiveId, MessageIdDigest, MessageRow, MessageStoragePurpose, MessageToStore,
    NewMessageRow, StanzaDedupId, StoredMessageId,
};

use super::frame::RecordPosition;
use super::index::MessageIndexEntry;

/// The body of one record in the message log.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct MessageLogEntry {
    #[prost(oneof = "MessageLogEvent", tags = "1, 2, 3, 4, 5")]
    pub(crate) event: Option<MessageLogEvent>,
}

/// The change to the message log that a record describes.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum MessageLogEvent {
    /// A stored message, with one entry for each account whose message log contains it.
    #[prost(message, tag = "1")]
    Message(MessageStoredEvent),
    /// Clients have confirmed stored messages, which therefore no longer await delivery.
    #[prost(message, tag = "2")]
    Confirmed(MessagesDeliveredEvent),
    /// An account's message log has a new exclusive writer. The event stores that writer's epoch (fencing token).
    #[prost(message, tag = "3")]
    Opened(LogOpenedEvent),
    /// An account's message log was erased.
    #[prost(message, tag = "4")]
    Erased(AccountLogErasedEvent),
    /// A dummy record (filler) that takes the place of a damaged or erased record.
    #[prost(message, tag = "5")]
    Filler(FillerRecordProto),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MessageStoredEvent {
    #[prost(fixed64, tag = "1")]
    pub(crate) session: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) count: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) received: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) payload: Bytes,
    #[prost(message, repeated, tag = "5")]
    pub(crate) rows: Vec<AccountMessageCopyProto>,
    /// Position of the older record of the same message that this record replaces, after compaction or a payload
    /// change. If set, the indexer updates the message's index entries instead of adding new ones.
    #[prost(message, optional, tag = "6")]
    pub(crate) supersedes: Option<RecordPositionProto>,
    /// Hash of the message's `id` attribute, by which a retraction finds the message.
    #[prost(fixed32, optional, tag = "7")]
    pub(crate) origin: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct AccountMessageCopyProto {
    #[prost(string, tag = "1")]
    pub(crate) account: String,
    #[prost(fixed64, tag = "2")]
    pub(crate) order: u64,
    #[prost(fixed64, tag = "3")]
    pub(crate) salt: u64,
    #[prost(string, tag = "4")]
    pub(crate) with: String,
    #[prost(bool, tag = "5")]
    pub(crate) archived: bool,
    #[prost(bool, tag = "6")]
    pub(crate) owed: bool,
    #[prost(string, repeated, tag = "7")]
    pub(crate) routed: Vec<String>,
    /// The id that an imported message had on another server.
    #[prost(string, optional, tag = "8")]
    pub(crate) foreign_id: Option<String>,
}

/// Protobuf form of a position in the message log: a segment number and a byte offset.
///
/// A copied record uses it to name its original. The indexer then redirects the index entries from
/// the original to the copy.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct RecordPositionProto {
    #[prost(uint32, tag = "1")]
    pub(crate) segment: u32,
    #[prost(uint32, tag = "2")]
    pub(crate) offset: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MessagesDeliveredEvent {
    #[prost(string, tag = "1")]
    pub(crate) account: String,
    #[prost(fixed64, repeated, tag = "2")]
    pub(crate) orders: Vec<u64>,
    #[prost(fixed64, repeated, tag = "3")]
    pub(crate) salts: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LogOpenedEvent {
    #[prost(string, tag = "1")]
    pub(crate) account: String,
    #[prost(uint64, tag = "2")]
    pub(crate) epoch: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct AccountLogErasedEvent {
    #[prost(string, tag = "1")]
    pub(crate) account: String,
    /// If set, the erasure covers only the account's records before this log position. Compaction sets it when it moves
    /// the erasure event to the end of the log, so that messages stored after the erasure survive.
    #[prost(message, optional, tag = "2")]
    pub(crate) before: Option<RecordPositionProto>,
}

/// A dummy record (filler) that overwrites a damaged or erased record. Its field values are chosen
/// so that it has the same length and checksum as the overwritten record.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct FillerRecordProto {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) padding: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) length_adjustment: u64,
    #[prost(fixed32, optional, tag = "3")]
    pub(crate) patch: Option<u32>,
}

// === impl MessageLogEntry ===

impl MessageLogEntry {
    pub(crate) fn read(body: Bytes) -> Result<MessageLogEvent, StoreError> {
        let corrupt = |what: &str| StoreError::Corrupt(format!("invalid log record: {what}"));
        let entry = Self::decode(body).map_err(|error| corrupt(&error.to_string()))?;
        entry.event.ok_or_else(|| corrupt("unknown record type"))
    }
}

// === impl MessageLogEvent ===

impl MessageLogEvent {
    /// Encodes the record into the buffer, replacing its contents.
    pub(crate) fn write(&self, into: &mut Vec<u8>) {
        into.clear();
        self.encode(into);
    }

    /// Drops the message's payload (the stanza) and resources, which the index does not need.
    pub(crate) fn without_payload(mut self) -> Self {
        if let Self::Message(message) = &mut self {
            message.payload = Bytes::new();
            for row in &mut message.rows {
                row.routed = Vec::new();
            }
        }
        self
    }

    /// The accounts whose message logs this event changes.
    pub(crate) fn accounts(&self) -> impl Iterator<Item = &str> {
        let (rows, one): (&[AccountMessageCopyProto], Option<&str>) = match self {
            Self::Message(message) => (&message.rows, None),
            Self::Confirmed(MessagesDeliveredEvent { account, .. })
            | Self::Opened(LogOpenedEvent { account, .. })
            | Self::Erased(AccountLogErasedEvent { account, .. }) => (&[], Some(account)),
            Self::Filler(_) => (&[], None),
        };
        rows.iter().map(|row| row.account.as_str()).chain(one)
    }
}

// === impl MessageStoredEvent ===

impl MessageStoredEvent {
    /// Builds the log record for a message that is being appended.
    pub(crate) fn of(mut row: NewMessageRow) -> Self {
        let (rows, message) = (
            vec![AccountMessageCopyProto::take_from(&mut row)],
            row.message,
        );
        Self {
            session: message.ingress.session,
            count: message.ingress.count,
            received: message.received,
            payload: message.payload,
            rows,
            supersedes: None,
            origin: message.origin.map(MessageIdDigest::bits),
        }
    }

    /// Builds a record that replaces this message's payload for `account` only. `place` is the
    /// position of the old record.
    pub(crate) fn replaced(
        self,
        id: StoredMessageId,
        account: &str,
        payload: Bytes,
        place: RecordPosition,
    ) -> Self {
        let mut rows = self.rows;
        rows.retain(|row| row.is(account, id));
        Self {
            rows,
            payload,
            supersedes: Some(place.into()),
            ..self
        }
    }

    /// Extracts the account's copy of the message with this id.
    pub(crate) fn row(
        self,
        account: &str,
        id: StoredMessageId,
        archived: bool,
        owed: bool,
    ) -> Result<MessageRow, StoreError> {
        let corrupt = |what: &str| StoreError::Corrupt(format!("stored message {id}: {what}"));
        let mut rows = self.rows.into_iter();
        let row = rows.find(|row| row.is(account, id));
        let row = row.ok_or_else(|| corrupt("its indexed record does not contain it"))?;
        let with = Jid::parse(&row.with).map_err(|error| corrupt(&error.to_string()))?;
        let purpose = MessageStoragePurpose::of(archived, owed.then_some(row.routed));
        Ok(MessageRow {
            id,
            ingress: StanzaDedupId {
                session: self.session,
                count: self.count,
            },
            received: self.received,
            with,
            purpose: purpose.ok_or_else(|| corrupt("neither archived nor awaiting delivery"))?,
            payload: self.payload,
            foreign_id: row
                .foreign_id
                .as_deref()
                .filter(|_| archived)
                .and_then(ForeignArchiveId::parse),
        })
    }
}

// === impl AccountMessageCopyProto ===

impl AccountMessageCopyProto {
    fn take_from(row: &mut NewMessageRow) -> Self {
        let MessageToStore { with, purpose, .. } = &mut row.message;
        Self {
            account: row.account.as_str().to_owned(),
            order: row.id.order(),
            salt: row.id.salt(),
            with: with.as_str().to_owned(),
            archived: purpose.is_archived(),
            owed: purpose.is_owed(),
            routed: match purpose {
                MessageStoragePurpose::Archive => Vec::new(),
                MessageStoragePurpose::Delivery(routed) | MessageStoragePurpose::Both(routed) => {
                    std::mem::take(routed)
                }
            },
            foreign_id: None,
        }
    }

    /// Copies the message's current flags ("archived", "awaiting delivery") from the index entry `found`.
    pub(crate) fn copy_flags(&mut self, found: MessageIndexEntry) {
        self.archived = found.archived;
        self.owed = found.owed;
    }

    pub(crate) fn id(&self) -> StoredMessageId {
        StoredMessageId::from_halves(self.order, self.salt)
    }

    fn is(&self, account: &str, id: StoredMessageId) -> bool {
        self.id() == id && self.account == account
    }
}

// === impl MessagesDeliveredEvent ===

impl MessagesDeliveredEvent {
    pub(crate) fn of(account: &str, rows: &[StoredMessageId]) -> Self {
        Self {
            account: account.to_owned(),
            orders: rows.iter().map(|id| id.order()).collect(),
            salts: rows.iter().map(|id| id.salt()).collect(),
        }
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = StoredMessageId> {
        let halves = self.orders.iter().zip(&self.salts);
        halves.map(|(order, salt)| StoredMessageId::from_halves(*order, *salt))
    }
}

// === impl RecordPositionProto ===

impl From<RecordPosition> for RecordPositionProto {
    fn from(RecordPosition { segment, offset }: RecordPosition) -> Self {
        Self { segment, offset }
    }
}

impl From<RecordPositionProto> for RecordPosition {
    fn from(RecordPositionProto { segment, offset }: RecordPositionProto) -> Self {
        Self { segment, offset }
    }
}
