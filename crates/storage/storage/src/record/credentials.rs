//! Stored (protobuf) form of an account's credentials. The same record says whether a JID is an account, a room or a
//! pubsub service.

use prost::{Enumeration, Message};
use rookery_stanza::BareJid;

use super::{RecordDecodeError, VersionedRecord};
use crate::credentials::{ScramCredentials, ScramKeys};
use crate::{StoreError, StoredEntityKind};

#[derive(Clone, PartialEq, Message)]
struct ScramKeysProto {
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
struct CredentialsProto {
    #[prost(message, optional, tag = "1")]
    sha1: Option<ScramKeysProto>,
    #[prost(message, optional, tag = "2")]
    sha256: Option<ScramKeysProto>,
    #[prost(message, optional, tag = "3")]
    sha512: Option<ScramKeysProto>,
    /// Whether the JID is an account, a room or a pubsub service. The field is omitted if the
    /// record has SCRAM keys, so that an account is encoded exactly as by earlier server versions.
    #[prost(enumeration = "EntityKindProto", tag = "4")]
    kind: i32,
    /// Not a value of `kind`, because earlier versions refuse an unknown kind, and could then make no backup.
    #[prost(bool, tag = "5")]
    is_host: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
enum EntityKindProto {
    Unspecified = 0,
    Account = 1,
    Room = 2,
    PubSub = 3,
    SipDomain = 4,
}

impl VersionedRecord for CredentialsProto {
    const NAME: &'static str = ScramCredentials::NAME;
    const VERSION: u32 = ScramCredentials::VERSION;

    fn encode_body(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self::decode(body)?)
    }
}

impl CredentialsProto {
    fn has_keys(&self) -> bool {
        self.sha1.is_some() || self.sha256.is_some() || self.sha512.is_some()
    }

    fn into_credentials(self) -> Result<ScramCredentials, RecordDecodeError> {
        // If the account has no SCRAM keys for a hash function, that protobuf field is omitted. So
        // a field that is present but empty means that the record is corrupt.
        let read = |keys: Option<ScramKeysProto>| match keys.map(ScramKeys::from) {
            Some(keys) if keys.is_missing() => {
                Err(RecordDecodeError::Field("the SCRAM keys are incomplete"))
            }
            keys => Ok(keys.unwrap_or_default()),
        };
        Ok(ScramCredentials {
            sha1: read(self.sha1)?,
            sha256: read(self.sha256)?,
            sha512: read(self.sha512)?,
        })
    }
}

// === impl ScramCredentials ===

impl VersionedRecord for ScramCredentials {
    const NAME: &'static str = "credentials";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let written = |keys: &ScramKeys| (!keys.is_missing()).then(|| ScramKeysProto::from(keys));
        let mut message = CredentialsProto {
            sha1: written(&self.sha1),
            sha256: written(&self.sha256),
            sha512: written(&self.sha512),
            kind: EntityKindProto::Unspecified.into(),
            is_host: false,
        };
        if !message.has_keys() {
            message.set_kind(EntityKindProto::Account);
        }
        message.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        CredentialsProto::decode(body)?.into_credentials()
    }
}

// === impl StoredEntityKind ===

impl StoredEntityKind {
    /// Encodes the kind of entity (account, room or pubsub service) for storage, with the credentials of an account.
    pub fn to_record(&self) -> Vec<u8> {
        let kind = match self {
            Self::Account(credentials) => return credentials.to_record(),
            Self::Room => EntityKindProto::Room,
            Self::PubSub => EntityKindProto::PubSub,
            Self::SipDomain => EntityKindProto::SipDomain,
            Self::Host => EntityKindProto::Unspecified,
        };
        let mut message = CredentialsProto::default();
        message.set_kind(kind);
        message.is_host = *self == Self::Host;
        message.to_record()
    }

    /// Decodes the stored record that says whether `address` is an account, a room or a pubsub service.
    ///
    /// # Errors
    /// The record is damaged, or a newer version wrote it.
    pub fn from_record(address: &BareJid, record: &[u8]) -> Result<Self, StoreError> {
        let message = CredentialsProto::from_record(record)?;
        let entity = match EntityKindProto::try_from(message.kind) {
            _ if message.is_host => Ok(Self::Host),
            // Earlier server versions did not store the kind. In their records, missing SCRAM keys
            // mean a room, or a pubsub service if the JID has no localpart.
            Ok(EntityKindProto::Unspecified) if !message.has_keys() => Ok(match address.local() {
                Some(_) => Self::Room,
                None => Self::PubSub,
            }),
            Ok(EntityKindProto::Unspecified | EntityKindProto::Account) => {
                message.into_credentials().map(Self::Account)
            }
            Ok(EntityKindProto::Room) => Ok(Self::Room),
            Ok(EntityKindProto::PubSub) => Ok(Self::PubSub),
            Ok(EntityKindProto::SipDomain) => Ok(Self::SipDomain),
            Err(_) => Err(RecordDecodeError::Field("the entity kind is unknown")),
        };
        entity.map_err(|error| StoreError::Corrupt(format!("{}: {error}", ScramCredentials::NAME)))
    }
}

impl From<&ScramKeys> for ScramKeysProto {
    fn from(keys: &ScramKeys) -> Self {
        Self {
            salt: keys.salt.clone(),
            iterations: keys.iterations,
            stored_key: keys.stored_key.clone(),
            server_key: keys.server_key.clone(),
        }
    }
}

impl From<ScramKeysProto> for ScramKeys {
    fn from(message: ScramKeysProto) -> Self {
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

    fn read(address: &str, record: &[u8]) -> Result<StoredEntityKind, StoreError> {
        StoredEntityKind::from_record(&BareJid::parse(address).unwrap(), record)
    }

    #[test]
    fn each_entity_kind_round_trips() {
        let without_keys = StoredEntityKind::Account(ScramCredentials::default());
        for entity in [
            without_keys,
            StoredEntityKind::Room,
            StoredEntityKind::PubSub,
            StoredEntityKind::SipDomain,
            StoredEntityKind::Host,
        ] {
            assert_eq!(read("hall@a.example", &entity.to_record()), Ok(entity));
        }
    }

    #[test]
    fn the_kind_of_a_legacy_record_without_keys_is_inferred_from_its_jid() {
        let earlier = [0x08, 0x01];
        assert_eq!(
            read("hall@rooms.example", &earlier),
            Ok(StoredEntityKind::Room)
        );
        assert_eq!(
            read("pubsub.example", &earlier),
            Ok(StoredEntityKind::PubSub)
        );
    }

    #[test]
    fn an_unknown_kind_is_refused() {
        let later = read("hall@a.example", &[0x08, 0x01, 0x12, 0x02, 0x20, 0x09]);
        assert!(matches!(later, Err(StoreError::Corrupt(_))), "{later:?}");
    }
}
