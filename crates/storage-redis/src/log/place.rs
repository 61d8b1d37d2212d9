//! Encoding of a stored message's Redis stream id and of its entry in the correspondent index.

use data_encoding::HEXLOWER;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::StoreError;
use rookery_storage::message_log::{Origin, RowId};
use sha2::{Digest, Sha256};

/// Number of low bits in a message id's sort key that count the messages within one millisecond.
const SEQUENCE_BITS: u32 = 20;
/// Mask for the bits of a message id's sort key that count the messages within one millisecond.
const SEQUENCE_MASK: u64 = (1 << SEQUENCE_BITS) - 1;

/// Converts a message id's sort key to a Redis stream id. The sequence part is offset by one, because Redis does not
/// allow the id 0-0.
pub(crate) fn in_stream(order: u64) -> String {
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

/// Prefix of an index entry: a digest of the correspondent's bare JID.
pub(crate) fn of_correspondent(with: &BareJid) -> String {
    digest::<8>(with.as_str())
}

/// A digest of the correspondent's full JID.
pub(crate) fn of_resource(with: &Jid) -> String {
    digest::<4>(with.as_str())
}

/// Suffix of an index entry: the digest of the full JID, then that of the sender's message id.
pub(crate) fn ending(with: &Jid, origin: Option<Origin>) -> String {
    let origin = origin.map_or_else(|| "-".to_owned(), |origin| format!("{:08x}", origin.bits()));
    format!("{}{origin}", of_resource(with))
}

/// Encodes a message's entry in the correspondent index.
pub(crate) fn in_index(with: &Jid, order: u64, origin: Option<Origin>) -> String {
    format!(
        "{}{order:016x}{}",
        of_correspondent(&with.bare()),
        ending(with, origin)
    )
}

/// A parsed entry of the correspondent index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexEntry<'a> {
    pub(crate) order: u64,
    pub(crate) resource: &'a str,
    pub(crate) origin: Option<Origin>,
}

// === impl IndexEntry ===

impl<'a> IndexEntry<'a> {
    /// Parses an entry of the correspondent index.
    pub(crate) fn read(entry: &'a str) -> Result<Self, StoreError> {
        let read = || {
            let order = u64::from_str_radix(entry.get(16..32)?, 16).ok()?;
            let origin = match entry.get(40..)? {
                "-" => None,
                bits => Some(Origin::from_bits(u32::from_str_radix(bits, 16).ok()?)),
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
pub(crate) fn id(text: &str) -> Result<RowId, StoreError> {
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
            assert_eq!(order(&in_stream(number)), Ok(number));
        }
        assert_eq!(in_stream(0), "0-1");
        for text in ["", "1", "1-0", "a-1", "1-a"] {
            assert!(order(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn index_entries_round_trip() {
        let with = Jid::parse("juliet@capulet.example/balcony").unwrap();
        for origin in [None, Some(Origin::of("1"))] {
            let entry = in_index(&with, 7, origin);
            let resource = of_resource(&with);
            assert_eq!(
                IndexEntry::read(&entry),
                Ok(IndexEntry {
                    order: 7,
                    resource: &resource,
                    origin
                })
            );
        }
        assert!(IndexEntry::read("short").is_err());
    }
}
