//! Stored form of a message in the Redis message log.

use bytes::Bytes;
use prost::Message;
use rookery_stanza::Jid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ForeignArchiveId, MessageIdDigest, MessageRow, MessageStoragePurpose, NewMessageRow,
    StanzaDedupId, StoredMessageId,
};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

/// Stored form of a message. Whether it is archived or awaits delivery is not stored here: that
/// depends on which Redis keys contain the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RedisMessageRow {
    pub(crate) salt: u64,
    pub(crate) ingress: StanzaDedupId,
    pub(crate) received: u64,
    pub(crate) with: Jid,
    pub(crate) origin: Option<MessageIdDigest>,
    /// The resources that the message was routed to, if it was stored for delivery.
    pub(crate) routed: Option<Vec<String>>,
    pub(crate) payload: Bytes,
    pub(crate) foreign_id: Option<ForeignArchiveId>,
}

#[derive(Clone, PartialEq, Message)]
struct MessageRowProto {
    #[prost(fixed64, tag = "1")]
    salt: u64,
    #[prost(fixed64, tag = "2")]
    session: u64,
    #[prost(uint64, tag = "3")]
    count: u64,
    #[prost(uint64, tag = "4")]
    received: u64,
    #[prost(string, tag = "5")]
    with: String,
    #[prost(fixed32, optional, tag = "6")]
    origin: Option<u32>,
    #[prost(bool, tag = "7")]
    owed: bool,
    #[prost(string, repeated, tag = "8")]
    routed: Vec<String>,
    #[prost(bytes = "bytes", tag = "9")]
    payload: Bytes,
    #[prost(string, optional, tag = "10")]
    foreign_id: Option<String>,
}

// === impl RedisMessageRow ===

impl RedisMessageRow {
    /// Builds the stored form of a message that is about to be appended.
    pub(crate) fn of(row: &NewMessageRow) -> Self {
        let message = &row.message;
        Self {
            salt: row.id.salt(),
            ingress: message.ingress,
            received: message.received,
            with: message.with.clone(),
            origin: message.origin,
            routed: message.purpose.routed().map(<[String]>::to_vec),
            payload: message.payload.clone(),
            foreign_id: None,
        }
    }

    /// Converts to a `MessageRow`; `None` if the message is neither archived nor awaiting delivery.
    pub(crate) fn row(
        self,
        order: u64,
        archived: bool,
        owed: bool,
        instead: Option<Vec<u8>>,
    ) -> Option<MessageRow> {
        let routed = owed.then(|| self.routed.unwrap_or_default());
        Some(MessageRow {
            id: StoredMessageId::from_halves(order, self.salt),
            ingress: self.ingress,
            received: self.received,
            with: self.with,
            purpose: MessageStoragePurpose::of(archived, routed)?,
            payload: instead.map_or(self.payload, Bytes::from),
            foreign_id: self.foreign_id.filter(|_| archived),
        })
    }

    /// Decodes a stored message.
    pub(crate) fn read(record: &[u8]) -> Result<Self, StoreError> {
        Self::from_record(record)
    }
}

impl VersionedRecord for RedisMessageRow {
    const NAME: &'static str = "row of a message log";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let message = MessageRowProto {
            salt: self.salt,
            session: self.ingress.session,
            count: self.ingress.count,
            received: self.received,
            with: self.with.as_str().to_owned(),
            origin: self.origin.map(MessageIdDigest::bits),
            owed: self.routed.is_some(),
            routed: self.routed.clone().unwrap_or_default(),
            payload: self.payload.clone(),
            foreign_id: self.foreign_id.as_ref().map(|id| id.as_str().to_owned()),
        };
        message.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let message = MessageRowProto::decode(body)?;
        Ok(Self {
            salt: message.salt,
            ingress: StanzaDedupId {
                session: message.session,
                count: message.count,
            },
            received: message.received,
            with: Jid::parse(&message.with)
                .map_err(|_| RecordDecodeError::Field("the correspondent is not a JID"))?,
            origin: message.origin.map(MessageIdDigest::from_bits),
            routed: message.owed.then_some(message.routed),
            payload: message.payload,
            foreign_id: message
                .foreign_id
                .as_deref()
                .and_then(ForeignArchiveId::parse),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_the_first_version_are_read() {
        let stored = RedisMessageRow {
            salt: 1,
            ingress: StanzaDedupId {
                session: 2,
                count: 3,
            },
            received: 4,
            with: Jid::parse("a@b/c").unwrap(),
            origin: Some(MessageIdDigest::from_bits(5)),
            routed: Some(vec!["d".to_owned()]),
            payload: Bytes::from_static(b"e"),
            foreign_id: None,
        };
        let golden = b"\x08\x01\x12\x2a\x09\x01\0\0\0\0\0\0\0\x11\x02\0\0\0\0\0\0\0\x18\x03\x20\x04\x2a\x05a@b/c\x35\x05\0\0\0\x38\x01\x42\x01d\x4a\x01e";
        assert_eq!(RedisMessageRow::read(golden), Ok(stored.clone()));
        assert_eq!(stored.to_record(), golden);
        assert!(matches!(
            RedisMessageRow::read(b"\x08\x02"),
            Err(StoreError::Corrupt(_))
        ));
    }
}
