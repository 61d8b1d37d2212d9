//! On-disk framing of the message log's records. A record's header shows that the record is intact, was written at this
//! position, and follows the previous record.
//!
//! | bytes | header field |
//! |---|---|
//! | 4 | length of the body |
//! | 4 | checksum of the previous record |
//! | 4 | offset up to which the segment was durable when the record was written |
//! | 4 | checksum over the segment number, the record's offset, the fields above, and the body |
//!
//! Leftovers of a failed write cannot be mistaken for the next record, because their position or previous checksum
//! would differ. All numbers are little-endian.

/// Length of a record header.
pub(crate) const HEADER_LEN: usize = 16;
/// Maximum body length, enforced on both write and read.
pub(crate) const MAX_BODY_LEN: usize = 64 << 20;
/// Length in bytes of the preamble (file header) that starts each segment file.
pub(crate) const PREAMBLE_LEN: u32 = 16;
/// First bytes of a segment, followed by the format version.
const MAGIC: &[u8] = b"RookLog";
/// The format version; the only one so far.
pub(crate) const VERSION: u8 = 1;

/// Segment and offset of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RecordPosition {
    pub(crate) segment: u32,
    pub(crate) offset: u32,
}

/// A record's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    /// Length of the body.
    pub(crate) length: usize,
    /// The checksum of the previous record, which chains the records together.
    pub(crate) previous_checksum: u32,
    /// Offset up to which the segment was durable when this record was written.
    pub(crate) durable_offset: u32,
    /// The checksum of this record.
    pub(crate) checksum: u32,
}

// === impl RecordHeader ===

impl RecordHeader {
    /// Computes the header for a record with this body at this position.
    pub(crate) fn of(body: &[u8], place: RecordPosition, chain: u32, synced: u32) -> Self {
        let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
        let mut hasher = crc32fast::Hasher::new();
        let numbers = [place.segment, place.offset, length, chain, synced];
        hasher.update(numbers.map(u32::to_le_bytes).as_flattened());
        hasher.update(body);
        Self {
            length: body.len(),
            previous_checksum: chain,
            durable_offset: synced,
            checksum: hasher.finalize(),
        }
    }

    pub(crate) fn to_bytes(self) -> [u8; HEADER_LEN] {
        let length = u32::try_from(self.length).unwrap_or(u32::MAX);
        let mut bytes = [0; HEADER_LEN];
        let numbers = [
            length,
            self.previous_checksum,
            self.durable_offset,
            self.checksum,
        ];
        for (into, number) in bytes.chunks_exact_mut(4).zip(numbers) {
            into.copy_from_slice(&number.to_le_bytes());
        }
        bytes
    }

    /// Parses a header; `None` if it is invalid.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let length = usize::try_from(number(bytes, 0)?).ok()?;
        (1..=MAX_BODY_LEN).contains(&length).then_some(Self {
            length,
            previous_checksum: number(bytes, 4)?,
            durable_offset: number(bytes, 8)?,
            checksum: number(bytes, 12)?,
        })
    }

    /// Whether this header is valid for `body` at position `place`.
    pub(crate) fn belongs_to(self, body: &[u8], place: RecordPosition) -> bool {
        self == Self::of(body, place, self.previous_checksum, self.durable_offset)
    }
}

/// Builds a segment's preamble (file header): magic, version, segment number and the checksum of the previous record.
pub(crate) fn preamble(segment: u32, chain: u32) -> Vec<u8> {
    [
        MAGIC,
        &[VERSION],
        &segment.to_le_bytes(),
        &chain.to_le_bytes(),
    ]
    .concat()
}

/// The format version in a segment's preamble (file header); `None` if the magic bytes are missing.
pub(crate) fn version(bytes: &[u8]) -> Option<u8> {
    bytes.strip_prefix(MAGIC)?.first().copied()
}

/// Reads from a segment's preamble (file header) the checksum of the last record before that segment. `None` if the
/// preamble is invalid.
pub(crate) fn read_preamble(bytes: &[u8], segment: u32) -> Option<u32> {
    let ours = version(bytes)? == VERSION && number(bytes, 8)? == segment;
    number(bytes, 12).filter(|_| ours)
}

fn number(bytes: &[u8], at: usize) -> Option<u32> {
    let bytes = bytes.get(at..)?.first_chunk()?;
    Some(u32::from_le_bytes(*bytes))
}
