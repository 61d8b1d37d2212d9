//! Stored form of records: a protobuf message inside an envelope that carries a version.
//!
//! A new field does not raise the version: an older server skips it, and keeps working beside a newer
//! one. The version rises only when an older server must not read the record at all.

mod client;
mod credentials;
mod roster_item;
#[cfg(test)]
mod tests;

use prost::{DecodeError, Message};

use crate::error::StoreError;

/// A value that is stored as one record.
pub trait VersionedRecord: Sized {
    /// Name of the record type in error messages.
    const NAME: &'static str;
    /// The record version that this server writes, which is also the newest that it can read.
    const VERSION: u32;

    /// Writes the value as its protobuf message.
    fn encode_body(&self) -> Vec<u8>;

    /// Reads the value from its protobuf message.
    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError>;

    /// Encodes the value with its envelope.
    fn to_record(&self) -> Vec<u8> {
        RecordEnvelope {
            version: Self::VERSION,
            body: self.encode_body(),
        }
        .encode_to_vec()
    }

    /// Decodes a record with its envelope. Fails with [`StoreError::Corrupt`] if the record is
    /// damaged, or its version is too new for this server.
    fn from_record(record: &[u8]) -> Result<Self, StoreError> {
        read(record).map_err(|error| StoreError::Corrupt(format!("{}: {error}", Self::NAME)))
    }
}

/// Implements version 1 of `VersionedRecord` for a protobuf message. `prost::Message` must be in scope.
#[macro_export]
macro_rules! protobuf_record {
    ($type:ty, $name:literal) => {
        impl $crate::record::VersionedRecord for $type {
            const NAME: &'static str = $name;
            const VERSION: u32 = 1;

            fn encode_body(&self) -> Vec<u8> {
                self.encode_to_vec()
            }

            fn decode_body(body: &[u8]) -> Result<Self, $crate::record::RecordDecodeError> {
                Ok(Self::decode(body)?)
            }
        }
    };
}

/// Why a record cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordDecodeError {
    /// The bytes are not a valid protobuf message of this type.
    #[error("the stored record is damaged: {0}")]
    Damaged(#[from] DecodeError),
    /// A field is missing or invalid.
    #[error("the stored record is damaged: {0}")]
    Field(&'static str),
    /// A newer server version wrote the record.
    #[error(
        "the stored record has version {found}, but this server reads record versions only up to {known}: a newer rookery wrote it, so upgrade this server"
    )]
    Newer {
        /// The version of the record.
        found: u32,
        /// The newest record version that this server can read.
        known: u32,
    },
}

/// The versioned envelope of every record.
#[derive(Clone, PartialEq, Message)]
struct RecordEnvelope {
    #[prost(uint32, tag = "1")]
    version: u32,
    #[prost(bytes = "vec", tag = "2")]
    body: Vec<u8>,
}

fn read<R: VersionedRecord>(record: &[u8]) -> Result<R, RecordDecodeError> {
    let RecordEnvelope { version, body } = RecordEnvelope::decode(record)?;
    if version == 0 {
        return Err(RecordDecodeError::Field("it has no version"));
    }
    if version > R::VERSION {
        return Err(RecordDecodeError::Newer {
            found: version,
            known: R::VERSION,
        });
    }
    R::decode_body(&body)
}
