//! Encoding of a stored message's Redis stream id and of its entry in the correspondent index.

use data_encoding::HEXLOWER;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::StoreError;
use rookery_storage::message_log::{MessageIdDigest, StoredMessageId};
use sha2::{Digest, Sha256};

use crate::fence::hex_digits;

/// Number of low bits in a message id's sort key that count the messages within one millisecond.
const SEQUENCE_BITS: u32 = 20;
/// Mask for the bits of a message id's sort key that count the messages within one millisecond.
const SEQUENCE_MASK: u64 = (1 << SEQUENCE_BITS) - 1;

/// Converts a message id's sort key to a Redis stream id (`<milliseconds>-<sequence>`). Adds one to
/// the sequence, because Redis does not allow the id `0-0`.
pub(crate) fn stream_id(order: u64) -> String {
    format!("{}-{}", order >> SEQUENCE_BITS, (order & SEQUENCE_MASK) + 1)
}

/// Converts a Redis stream id back to the message id's sort key.
pub(crate) fn order(place: &str) -> Result<u64, StoreError> {
    let read = || {
        let (time, row) = place.split_once('-')?;
        let (time, row): (u64, u64) = (time.parse().ok()?, row.parse().ok()?);
        Some((time << SEQUENCE_BITS) + row.checked_sub(1)?)
    };
    read().ok_or_else(|| StoreError::Corrupt(format!("{place:?} is not a valid stream id")))
}

/// Prefix of an entry in the archive's per-correspondent index: a digest of the correspondent's bare JID.
pub(crate) fn bare_jid_digest(with: &BareJid) -> String {
    digest::<8>(with.as_str())
}

/// A digest of the correspondent's full JID.
pub(crate) fn full_jid_digest(with: &Jid) -> String {
    digest::<4>(with.as_str())
}

/// Suffix of an entry in the archive's per-correspondent index: the digest of the correspondent's full JID, then the
/// digest of the message's `id` attribute.
pub(crate) fn index_entry_suffix(with: &Jid, origin: Option<MessageIdDigest>) -> String {
    let mut suffix = full_jid_digest(with);
    match origin {
        Some(origin) => HEXLOWER.encode_append(&origin.bits().to_be_bytes(), &mut suffix),
        None => suffix.push('-'),
    }
    suffix
}

/// Encodes a message's entry in the correspondent index.
pub(crate) fn index_entry(with: &Jid, order: u64, origin: Option<MessageIdDigest>) -> String {
    [
        bare_jid_digest(&with.bare()),
        hex_digits(order),
        index_entry_suffix(with, origin),
    ]
    .concat()
}

/// A parsed entry of the correspondent index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CorrespondentIndexEntry<'a> {
    pub(crate) order: u64,
    pub(crate) resource: &'a str,
    pub(crate) origin: Option<MessageIdDigest>,
}

// === impl CorrespondentIndexEntry ===

impl<'a> CorrespondentIndexEntry<'a> {
    /// Parses an entry of the correspondent index.
    pub(crate) fn read(entry: &'a str) -> Result<Self, StoreError> {
        let read = || {
            let order = u64::from_str_radix(entry.get(16..32)?, 16).ok()?;
            let origin = match entry.get(40..)? {
                "-" => None,
                bits => Some(MessageIdDigest::from_bits(
                    u32::from_str_radix(bits, 16).ok()?,
                )),
            };
            Some(Self {
                order,
                resource: entry.get(32..40)?,
                origin,
            })
        };
        read().ok_or_else(|| StoreError::Corrupt("invalid entry in the archive index".to_owned()))
    }
}

/// Parses a message id from its 32 hex digits.
pub(crate) fn id(text: &str) -> Result<StoredMessageId, StoreError> {
    text.parse()
        .map_err(|error| StoreError::Corrupt(format!("{text:?} is {error}")))
}

/// The first bytes of the SHA-256 digest, in hex. A cryptographic hash makes targeted collisions hard.
fn digest<const BYTES: usize>(text: &str) -> String {
    let digest = Sha256::digest(text.as_bytes());
    HEXLOWER.encode(digest.get(..BYTES).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_orders_round_trip_through_stream_ids() {
        for number in [
            0,
            1,
            SEQUENCE_MASK,
            SEQUENCE_MASK + 1,
            1_700_000_000_000 << SEQUENCE_BITS,
            (1 << 62) + SEQUENCE_MASK,
        ] {
            assert_eq!(order(&stream_id(number)), Ok(number));
        }
        assert_eq!(stream_id(0), "0-1");
        for text in ["", "1", "1-0", "a-1", "1-a"] {
            assert!(order(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn index_entries_round_trip() {
        let with = Jid::parse("juliet@capulet.example/balcony").unwrap();
        for origin in [None, Some(MessageIdDigest::of("1"))] {
            let entry = index_entry(&with, 7, origin);
            let resource = full_jid_digest(&with);
            assert_eq!(
                CorrespondentIndexEntry::read(&entry),
                Ok(CorrespondentIndexEntry {
                    order: 7,
                    resource: &resource,
                    origin
                })
            );
        }
        assert!(CorrespondentIndexEntry::read("short").is_err());
    }
}
