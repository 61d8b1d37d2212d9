//! Stored (protobuf) form of an account's client and its login tokens.

use prost::Message;

use super::{RecordDecodeError, VersionedRecord};
use crate::client::{StoredClient, StoredFastToken};

#[derive(Clone, PartialEq, Message)]
struct FastTokenProto {
    #[prost(bytes = "vec", tag = "1")]
    seed: Vec<u8>,
    #[prost(string, tag = "2")]
    mechanism: String,
    #[prost(uint64, tag = "3")]
    issued: u64,
    #[prost(uint64, tag = "4")]
    expires: u64,
    #[prost(uint64, tag = "5")]
    count: u64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredClientProto {
    #[prost(bytes = "vec", tag = "1")]
    salt: Vec<u8>,
    #[prost(uint64, tag = "2")]
    first_seen: u64,
    #[prost(uint64, tag = "3")]
    last_seen: u64,
    #[prost(string, optional, tag = "4")]
    software: Option<String>,
    #[prost(string, optional, tag = "5")]
    device: Option<String>,
    #[prost(bool, tag = "6")]
    knows_password: bool,
    #[prost(message, optional, tag = "7")]
    current: Option<FastTokenProto>,
    #[prost(message, optional, tag = "8")]
    fresh: Option<FastTokenProto>,
    #[prost(fixed64, optional, tag = "9")]
    credential_version: Option<u64>,
    #[prost(uint64, optional, tag = "10")]
    tokens_expire: Option<u64>,
}

// === impl StoredClient ===

impl VersionedRecord for StoredClient {
    const NAME: &'static str = "client";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let message = StoredClientProto {
            salt: self.salt.clone(),
            credential_version: self.credential_version,
            tokens_expire: self.tokens_expire,
            first_seen: self.first_seen,
            last_seen: self.last_seen,
            software: self.software.clone(),
            device: self.device.clone(),
            knows_password: self.knows_password,
            current: self.current_token.as_ref().map(FastTokenProto::from),
            fresh: self.unused_token.as_ref().map(FastTokenProto::from),
        };
        message.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let message = StoredClientProto::decode(body)?;
        Ok(Self {
            salt: message.salt,
            credential_version: message.credential_version,
            tokens_expire: message.tokens_expire,
            first_seen: message.first_seen,
            last_seen: message.last_seen,
            software: message.software,
            device: message.device,
            knows_password: message.knows_password,
            current_token: message.current.map(StoredFastToken::from),
            unused_token: message.fresh.map(StoredFastToken::from),
        })
    }
}

impl From<&StoredFastToken> for FastTokenProto {
    fn from(token: &StoredFastToken) -> Self {
        Self {
            seed: token.seed.clone(),
            mechanism: token.mechanism.clone(),
            issued: token.issued,
            expires: token.expires,
            count: token.replay_counter,
        }
    }
}

impl From<FastTokenProto> for StoredFastToken {
    fn from(message: FastTokenProto) -> Self {
        Self {
            seed: message.seed,
            mechanism: message.mechanism,
            issued: message.issued,
            expires: message.expires,
            replay_counter: message.count,
        }
    }
}
