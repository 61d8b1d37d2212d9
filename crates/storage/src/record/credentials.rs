//! Stored (protobuf) form of an account's credentials, which also tells accounts from rooms and pubsub services.

use prost::{Enumeration, Message};
use rookery_stanza::BareJid;

use super::{Record, RecordError};
use crate::credentials::{Credentials, ScramKeys};
use crate::{Entity, StoreError};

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
    /// Account, room or pubsub service. Written only if there are no SCRAM keys, so that the record of an account
    /// stays byte for byte what earlier versions wrote.
    #[prost(enumeration = "Kind", tag = "4")]
    kind: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
enum Kind {
    Unspecified = 0,
    Account = 1,
    Room = 2,
    PubSub = 3,
}

impl Record for CredentialsMessage {
    const NAME: &'static str = Credentials::NAME;
    const VERSION: u32 = Credentials::VERSION;

    fn encode_body(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordError> {
        Ok(Self::decode(body)?)
    }
}

impl CredentialsMessage {
    fn has_keys(&self) -> bool {
        self.sha1.is_some() || self.sha256.is_some() || self.sha512.is_some()
    }

    fn into_credentials(self) -> Result<Credentials, RecordError> {
        // Missing keys are never written, so empty ones indicate corruption.
        let read = |keys: Option<KeysMessage>| match keys.map(ScramKeys::from) {
            Some(keys) if keys.is_missing() => {
                Err(RecordError::Field("the SCRAM keys are incomplete"))
            }
            keys => Ok(keys.unwrap_or_default()),
        };
        Ok(Credentials {
            sha1: read(self.sha1)?,
            sha256: read(self.sha256)?,
            sha512: read(self.sha512)?,
        })
    }
}

// === impl Credentials ===

impl Record for Credentials {
    const NAME: &'static str = "credentials";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let written = |keys: &ScramKeys| (!keys.is_missing()).then(|| KeysMessage::from(keys));
        let mut message = CredentialsMessage {
            sha1: written(&self.sha1),
            sha256: written(&self.sha256),
            sha512: written(&self.sha512),
            kind: Kind::Unspecified.into(),
        };
        if !message.has_keys() {
            message.set_kind(Kind::Account);
        }
        message.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordError> {
        CredentialsMessage::decode(body)?.into_credentials()
    }
}

// === impl Entity ===

impl Entity {
    /// Encodes the kind, and an account's credentials, for storage.
    pub fn to_record(&self) -> Vec<u8> {
        let kind = match self {
            Self::Account(credentials) => return credentials.to_record(),
            Self::Room => Kind::Room,
            Self::PubSub => Kind::PubSub,
        };
        let mut message = CredentialsMessage::default();
        message.set_kind(kind);
        message.to_record()
    }

    /// Decodes the stored record that says whether `address` is an account, a room or a pubsub service.
    ///
    /// # Errors
    /// The record is damaged, or a newer version wrote it.
    pub fn from_record(address: &BareJid, record: &[u8]) -> Result<Self, StoreError> {
        let message = CredentialsMessage::from_record(record)?;
        let entity = match Kind::try_from(message.kind) {
            // Earlier versions wrote no kind. Their rooms and services have no keys.
            Ok(Kind::Unspecified) if !message.has_keys() => Ok(match address.local() {
                Some(_) => Self::Room,
                None => Self::PubSub,
            }),
            Ok(Kind::Unspecified | Kind::Account) => message.into_credentials().map(Self::Account),
            Ok(Kind::Room) => Ok(Self::Room),
            Ok(Kind::PubSub) => Ok(Self::PubSub),
            Err(_) => Err(RecordError::Field("the entity kind is unknown")),
        };
        entity.map_err(|error| StoreError::Corrupt(format!("{}: {error}", Credentials::NAME)))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn read(address: &str, record: &[u8]) -> Result<Entity, StoreError> {
        Entity::from_record(&BareJid::parse(address).unwrap(), record)
    }

    #[test]
    fn each_entity_kind_round_trips() {
        let without_keys = Entity::Account(Credentials::default());
        for entity in [without_keys, Entity::Room, Entity::PubSub] {
            assert_eq!(read("hall@a.example", &entity.to_record()), Ok(entity));
        }
    }

    #[test]
    fn the_kind_of_a_legacy_record_without_keys_is_inferred_from_its_jid() {
        let earlier = [0x08, 0x01];
        assert_eq!(read("hall@rooms.example", &earlier), Ok(Entity::Room));
        assert_eq!(read("pubsub.example", &earlier), Ok(Entity::PubSub));
    }

    #[test]
    fn an_unknown_kind_is_refused() {
        let later = read("hall@a.example", &[0x08, 0x01, 0x12, 0x02, 0x20, 0x09]);
        assert!(matches!(later, Err(StoreError::Corrupt(_))), "{later:?}");
    }
}
