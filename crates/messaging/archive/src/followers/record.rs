//! The stored records of a follower: one in the room, and one in the account.

use prost::Message;
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

/// A room's record of one follower. Its name is the user's bare JID.
#[derive(Clone, PartialEq, Message)]
pub struct FollowerRecord {
    /// The subscriber's nickname, or else the last one of a phone.
    #[prost(string, tag = "1")]
    pub nick: String,
    /// The bits of the subscribed MUC/Sub nodes; `None` without a subscription.
    #[prost(uint32, optional, tag = "2")]
    pub nodes: Option<u32>,
    /// The subscriber gets the messages above this sort key.
    #[prost(uint64, tag = "3")]
    pub since: u64,
    /// The resources that get push notifications while they are away.
    #[prost(message, repeated, tag = "4")]
    pub phones: Vec<PhoneRecord>,
}

/// A resource with push that has joined a room and has not left it.
#[derive(Clone, PartialEq, Message)]
pub struct PhoneRecord {
    /// The resource of the phone's sessions.
    #[prost(string, tag = "1")]
    pub resource: String,
    /// When the phone was last in the room, in unix milliseconds.
    #[prost(uint64, tag = "2")]
    pub last_seen: u64,
}

/// An account's position in a room's log. Its name is the room's JID.
#[derive(Clone, PartialEq, Message)]
pub struct RoomPositionRecord {
    /// The sort key of the last message that a client has confirmed.
    #[prost(uint64, tag = "1")]
    pub confirmed: u64,
}

impl FollowerRecord {
    /// The record's kind in the store.
    pub const KIND: &'static str = "muc.follower";
}

impl RoomPositionRecord {
    /// The record's kind in the store.
    pub const KIND: &'static str = "room_position";
}

impl VersionedRecord for FollowerRecord {
    const NAME: &'static str = "follower of a room";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self::decode(body)?)
    }
}

impl VersionedRecord for RoomPositionRecord {
    const NAME: &'static str = "position in a room";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self::decode(body)?)
    }
}
