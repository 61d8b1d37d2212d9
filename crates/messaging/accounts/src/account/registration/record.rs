//! The protobuf records of session state. New fields do not raise the version, because older servers skip them.

use std::collections::BTreeMap;

use prost::Message;
use rookery_extension::{FeatureStateMap, SerializedSessionData};
use rookery_stanza::StoredMessageId;
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

use crate::account::push::PushRuleRecord;

/// All sessions of an account in one record, as earlier server versions saved them when a single node stopped.
///
/// Those versions wrote more fields, which are ignored because their data is reloaded from the store.
#[derive(Clone, PartialEq, Message)]
pub(in crate::account) struct LegacyAccountRecord {
    /// The account's sessions, in the order in which they were bound.
    #[prost(message, repeated, tag = "2")]
    pub(in crate::account) sessions: Vec<AccountSessionRecord>,
    #[prost(message, repeated, tag = "7")]
    pub(in crate::account) kept: Vec<FeatureStateRecord>,
}

/// The serialised state that an account keeps for one session, such as its presence. Survives a change of node.
#[derive(Clone, PartialEq, Message)]
pub(in crate::account) struct AccountSessionRecord {
    /// The session's full JID. Set only inside a [`LegacyAccountRecord`].
    #[prost(string, tag = "1")]
    pub(in crate::account) jid: String,
    /// The session's id. Set only inside a [`LegacyAccountRecord`].
    #[prost(fixed64, tag = "2")]
    pub(in crate::account) id: u64,
    #[prost(bytes = "vec", optional, tag = "3")]
    pub(in crate::account) client: Option<Vec<u8>>,
    #[prost(bool, tag = "4")]
    pub(in crate::account) interested: bool,
    #[prost(message, optional, tag = "5")]
    pub(in crate::account) presence: Option<PresenceRecord>,
    #[prost(sint32, tag = "6")]
    pub(in crate::account) highest: i32,
    #[prost(string, repeated, tag = "8")]
    pub(in crate::account) shared: Vec<String>,
    #[prost(bool, tag = "10")]
    pub(in crate::account) detached: bool,
    #[prost(string, repeated, tag = "11")]
    pub(in crate::account) topics: Vec<String>,
    #[prost(message, repeated, tag = "12")]
    pub(in crate::account) questions: Vec<PendingIqQueryRecord>,
    #[prost(message, repeated, tag = "13")]
    pub(in crate::account) kept: Vec<FeatureStateRecord>,
    /// The messages that the client has not confirmed. Set only inside a [`LegacyAccountRecord`].
    #[prost(message, repeated, tag = "14")]
    pub(in crate::account) unconfirmed: Vec<MessageLogIdRecord>,
    /// The session's backlog. Absent unless the session has yet to catch up with the message log.
    #[prost(message, optional, tag = "15")]
    pub(in crate::account) backlog: Option<BacklogRecord>,
    /// Whether the session's client is inactive (XEP-0352).
    #[prost(bool, tag = "16")]
    pub(in crate::account) inactive: bool,
    /// State that features (XEP implementations) keep in memory for the whole account, and that
    /// cannot be reloaded from the store.
    #[prost(message, repeated, tag = "17")]
    pub(in crate::account) of_account: Vec<FeatureStateRecord>,
    /// The number of roster pushes that the account has sent, from which push ids are made.
    #[prost(uint64, tag = "18")]
    pub(in crate::account) pushes: u64,
    /// The id of the newest entry in the message log when the session was bound.
    #[prost(message, optional, tag = "19")]
    pub(in crate::account) after: Option<MessageLogIdRecord>,
    /// When the account's last resource became unavailable, in unix milliseconds.
    #[prost(uint64, optional, tag = "20")]
    pub(in crate::account) last_unavailable: Option<u64>,
    #[prost(fixed64, optional, tag = "21")]
    pub(in crate::account) credential_version: Option<u64>,
    #[prost(uint64, optional, tag = "22")]
    pub(in crate::account) detached_at: Option<u64>,
    /// Whether the server has opened the session itself, so that it needs no credential version.
    #[prost(bool, tag = "23")]
    pub(in crate::account) is_internal: bool,
    #[prost(fixed64, tag = "24")]
    pub(in crate::account) groups_version: u64,
    /// The sort key of the last message that the session was sent, by the key of a subscribed room.
    #[prost(btree_map = "fixed64, uint64", tag = "25")]
    pub(in crate::account) room_positions: BTreeMap<u64, u64>,
    /// The account's positions that are not stored yet, by the key of a subscribed room.
    #[prost(btree_map = "fixed64, uint64", tag = "26")]
    pub(in crate::account) room_confirmations: BTreeMap<u64, u64>,
    /// The room messages that need a push notification if the session turns out to be disconnected.
    /// Only release 0.2.0 needs them, because it does not know `push`.
    #[prost(message, repeated, tag = "27")]
    pub(in crate::account) deferred_pushes: Vec<DeferredPushRecord>,
    #[prost(bool, tag = "28")]
    pub(in crate::account) has_moved: bool,
    #[prost(bool, tag = "29")]
    pub(in crate::account) is_ahead: bool,
    /// The messages in the backlogs of the account's moving sessions that were confirmed after the move began.
    #[prost(message, repeated, tag = "30")]
    pub(in crate::account) move_confirmations: Vec<MessageLogIdRecord>,
    #[prost(message, optional, tag = "31")]
    pub(in crate::account) push: Option<PushRuleRecord>,
    /// The room messages that the session got as an occupant, and whose updates have yet to come.
    #[prost(message, repeated, tag = "32")]
    pub(in crate::account) occupant_messages: Vec<MessageLogIdRecord>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::account) struct DeferredPushRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub(in crate::account) xml: Vec<u8>,
    #[prost(string, optional, tag = "2")]
    pub(in crate::account) nick: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::account) struct PresenceRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub(in crate::account) xml: Vec<u8>,
    #[prost(sint32, tag = "2")]
    pub(in crate::account) priority: i32,
    // Tag 3 is reserved: earlier versions write it.
    #[prost(uint64, optional, tag = "4")]
    pub(in crate::account) sent_at: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::account) struct PendingIqQueryRecord {
    #[prost(string, tag = "1")]
    pub(in crate::account) id: String,
    #[prost(string, tag = "2")]
    pub(in crate::account) tag: String,
}

/// The serialised backlog of a session: the messages that it has yet to receive.
#[derive(Clone, PartialEq, Message)]
pub(in crate::account) struct BacklogRecord {
    /// Ids of the stored messages that are queued for this session and that none of the account's clients has received.
    /// The field `had` lists the queued ones that another client has received.
    #[prost(message, repeated, tag = "2")]
    pub(in crate::account) own: Vec<MessageLogIdRecord>,
    #[prost(message, repeated, tag = "3")]
    pub(in crate::account) had: Vec<MessageLogIdRecord>,
    /// Messages that are not in the message log, in order. They are delivered after the stored messages before them.
    #[prost(message, repeated, tag = "4")]
    pub(in crate::account) unlogged: Vec<UnstoredMessageRecord>,
    /// Ids of messages that a client has confirmed, and that stay unconfirmed in the log for another session's backlog.
    #[prost(message, repeated, tag = "5")]
    pub(in crate::account) confirmed: Vec<MessageLogIdRecord>,
    /// The end of the page that the client must confirm before it gets the next.
    #[prost(message, optional, tag = "6")]
    pub(in crate::account) last_delivered: Option<MessageLogIdRecord>,
}

/// A serialised message that is queued for a session but is not in the message log. To preserve the
/// order, the record has the id of the stored message that must be delivered after it.
#[derive(Clone, PartialEq, Message)]
pub(in crate::account) struct UnstoredMessageRecord {
    #[prost(message, optional, tag = "1")]
    pub(in crate::account) before: Option<MessageLogIdRecord>,
    #[prost(bytes = "vec", tag = "2")]
    pub(in crate::account) xml: Vec<u8>,
    #[prost(fixed64, optional, tag = "3")]
    pub(in crate::account) digest: Option<u64>,
}

/// The id of an entry in the message log, as two 64-bit halves: a sort key, and a salt that keeps ids unique.
#[derive(Clone, Copy, PartialEq, Message)]
pub(in crate::account) struct MessageLogIdRecord {
    #[prost(uint64, tag = "1")]
    pub(in crate::account) order: u64,
    #[prost(fixed64, tag = "2")]
    pub(in crate::account) salt: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::account) struct FeatureStateRecord {
    #[prost(string, tag = "1")]
    pub(in crate::account) name: String,
    #[prost(bool, tag = "2")]
    pub(in crate::account) needed: bool,
    #[prost(bytes = "vec", tag = "3")]
    pub(in crate::account) record: Vec<u8>,
}

// === impl AccountSessionRecord ===

impl VersionedRecord for AccountSessionRecord {
    const NAME: &'static str = "session state at the account's home";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self::decode(body)?)
    }
}

// === impl LegacyAccountRecord ===

impl VersionedRecord for LegacyAccountRecord {
    const NAME: &'static str = "account state at its home";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self::decode(body)?)
    }
}

// === impl MessageLogIdRecord ===

impl From<StoredMessageId> for MessageLogIdRecord {
    fn from(row: StoredMessageId) -> Self {
        Self {
            order: row.order(),
            salt: row.salt(),
        }
    }
}

impl From<MessageLogIdRecord> for StoredMessageId {
    fn from(row: MessageLogIdRecord) -> Self {
        Self::from_halves(row.order, row.salt)
    }
}

// === impl FeatureStateRecord ===

impl FeatureStateRecord {
    /// Serialises the feature state that is not in the store.
    pub(in crate::account) fn all(kept: &FeatureStateMap) -> Vec<Self> {
        let written = kept.serialize_session_data().into_iter();
        let message = |it: SerializedSessionData| Self {
            name: it.name,
            needed: it.required,
            record: it.record,
        };
        written.map(message).collect()
    }

    pub(in crate::account) fn read_all(kept: Vec<Self>) -> Vec<SerializedSessionData> {
        let written = |it: Self| SerializedSessionData {
            name: it.name,
            required: it.needed,
            record: it.record,
        };
        kept.into_iter().map(written).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test data: an account record that an earlier version wrote, with all its fields set. The
    /// current version reads only the sessions and the feature state.
    const GOLDEN_ACCOUNT: &[u8] =
        b"\x08\x01\x12\xfc\x01\x08\x01\x12\x9c\x01\x0a\x05a@b/c\x11\x02\0\0\0\0\0\0\0\x1a\x10\x03\
        \x03\x03\x03\x03\x03\x03\x03\x03\x03\x03\x03\x03\x03\x03\x03\x20\x01*\x11\x0a\x0b<presence\
        />\x10\x01\x18\x010\x088\0B\x01dJ\x0c\x0a\x0a<message/>P\x01Z\x01tb\x06\x0a\x01q\x12\x01gj\
        \x08\x0a\x01n\x10\x01\x1a\x01rr\x0b\x08\x05\x11\x01\0\0\0\0\0\0\0z'\x0a\x0b\x08\x0a\x11\
        \x01\0\0\0\0\0\0\0\x12\x0b\x08\x0b\x11\x01\0\0\0\0\0\0\0\x1a\x0b\x08\x0c\x11\x01\0\0\0\0\0\
        \0\0\x80\x01\x01\x18\x06\x22\x14\x0a\x05a@b/d\x11\x07\0\0\0\0\0\0\0\x20\x01(\x01*)\x08\x01\x10\x08\x18\
        \x09!\x02\0\0\0\0\0\0\0*\x0b\x08\x0d\x11\x01\0\0\0\0\0\0\0\x32\x0b\x08\x0e\x11\x01\0\0\0\0\0\
        \0\0\x32\x08\x0f\0\0\0\0\0\0\0:\x08\x0a\x01n\x10\x01\x1a\x01r@\x10H\x11";

    const GOLDEN_SESSION: &[u8] = b"\x08\x01\x12\x88\x01\n\x05a@b/c\x11\x02\0\0\0\0\0\0\0\x1a\x10\x03\x03\x03\
        \x03\x03\x03\x03\x03\x03\x03\x03\x03\x03\x03\x03\x03 \x01*\x0f\n\x0b<presence/>\x10\x010\x08B\x01dP\x01Z\
        \x01tb\x06\n\x01q\x12\x01gj\x08\n\x01n\x10\x01\x1a\x01rr\x0b\x08\x05\x11\x01\0\0\0\0\0\0\0z\x1a\x12\x0b\x08\
        \x0b\x11\x01\0\0\0\0\0\0\0\x1a\x0b\x08\x0c\x11\x01\0\0\0\0\0\0\0\x80\x01\x01\x8a\x01\x08\n\x01n\x10\x01\
        \x1a\x01r";

    fn row(order: u64) -> MessageLogIdRecord {
        MessageLogIdRecord { order, salt: 1 }
    }

    fn kept() -> FeatureStateRecord {
        FeatureStateRecord {
            name: "n".to_owned(),
            needed: true,
            record: b"r".to_vec(),
        }
    }

    fn session() -> AccountSessionRecord {
        AccountSessionRecord {
            groups_version: 0,
            jid: "a@b/c".to_owned(),
            id: 2,
            client: Some(vec![3; 16]),
            interested: true,
            presence: Some(PresenceRecord {
                xml: b"<presence/>".to_vec(),
                priority: -1,
                sent_at: None,
            }),
            highest: 4,
            shared: vec!["d".to_owned()],
            detached: true,
            inactive: true,
            topics: vec!["t".to_owned()],
            questions: vec![PendingIqQueryRecord {
                id: "q".to_owned(),
                tag: "g".to_owned(),
            }],
            kept: vec![kept()],
            unconfirmed: vec![row(5)],
            backlog: Some(BacklogRecord {
                own: vec![row(11)],
                had: vec![row(12)],
                unlogged: Vec::new(),
                confirmed: Vec::new(),
                last_delivered: None,
            }),
            of_account: Vec::new(),
            pushes: 0,
            after: None,
            last_unavailable: None,
            room_positions: [].into(),
            deferred_pushes: Vec::new(),
            room_confirmations: [].into(),
            credential_version: None,
            detached_at: None,
            has_moved: false,
            is_ahead: false,
            move_confirmations: Vec::new(),
            push: None,
            occupant_messages: Vec::new(),
            is_internal: false,
        }
    }

    #[test]
    fn account_records_of_earlier_versions_are_decoded() {
        let account = LegacyAccountRecord {
            sessions: vec![session()],
            kept: vec![kept()],
        };
        assert_eq!(
            LegacyAccountRecord::from_record(GOLDEN_ACCOUNT),
            Ok(account)
        );
    }

    #[test]
    fn golden_bytes_are_written_and_read() {
        let session = AccountSessionRecord {
            of_account: vec![kept()],
            ..session()
        };
        let written = session.to_record();
        assert_eq!(written, GOLDEN_SESSION, "{}", written.escape_ascii());
        assert_eq!(
            AccountSessionRecord::from_record(GOLDEN_SESSION),
            Ok(session)
        );
    }
}
