//! The record of what an account authenticates with.

use prost::Message;

use super::{Record, RecordError};
use crate::credentials::{Credentials, ScramKeys};

#[derive(Clone, PartialEq, Message)]
struct KeysMessage {
    #[prost(bytes = "vec", tag = "1")]
    salt: Vec<u8>,
    #[prost(uint32, tag = "2")]
    iterations: u32,
    #[prost(bytes = "vec", tag = "3")]
    stored_key: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    server_key: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct CredentialsMessage {
    #[prost(message, optional, tag = "1")]
    sha1: Option<KeysMessage>,
    #[prost(message, optional, tag = "2")]
    sha256: Option<KeysMessage>,
    #[prost(message, optional, tag = "3")]
    sha512: Option<KeysMessage>,
}

// === impl Credentials ===

impl Record for Credentials {
    const NAME: &'static str = "credentials";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let written = |keys: &ScramKeys| (!keys.is_missing()).then(|| KeysMessage::from(keys));
        let message = CredentialsMessage {
            sha1: written(&self.sha1),
            sha256: written(&self.sha256),
            sha512: written(&self.sha512),
        };
        message.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordError> {
        let message = CredentialsMessage::decode(body)?;
        // Keys that are missing are not written.
        let read = |keys: Option<KeysMessage>| match keys.map(ScramKeys::from) {
            Some(keys) if keys.is_missing() => Err(RecordError::Field("keys are not whole")),
            keys => Ok(keys.unwrap_or_default()),
        };
        // Rooms and pubsub services are stored as accounts without any keys.
        Ok(Self {
            sha1: read(message.sha1)?,
            sha256: read(message.sha256)?,
            sha512: read(message.sha512)?,
        })
    }
}

// === impl From ===

impl From<&ScramKeys> for KeysMessage {
    fn from(keys: &ScramKeys) -> Self {
        Self {
            salt: keys.salt.clone(),
            iterations: keys.iterations,
            stored_key: keys.stored_key.clone(),
            server_key: keys.server_key.clone(),
        }
    }
}

impl From<KeysMessage> for ScramKeys {
    fn from(message: KeysMessage) -> Self {
        Self {
            salt: message.salt,
            iterations: message.iterations,
            stored_key: message.stored_key,
            server_key: message.server_key,
        }
    }
}
