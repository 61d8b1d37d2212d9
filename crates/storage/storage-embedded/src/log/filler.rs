//! Fillers: dummy records that overwrite damaged or erased records of the message log in place.
//!
//! A filler has the same length and checksum as the original, so the checksum chain of later records stays valid.

use std::io;

use super::entry::{FillerRecordProto, MessageLogEvent};
use super::frame::{HEADER_LEN, RecordHeader, RecordPosition};
use super::journal::SegmentFiles;

/// The CRC-32 polynomial, in reflected (least significant bit first) form.
const POLYNOMIAL: u32 = 0xedb8_8320;

/// Size in bytes of the smallest filler (dummy record), which holds only the four bytes that adjust its checksum. A
/// filler of `MIN_EVENT_LEN + 1` bytes cannot be encoded.
const MIN_EVENT_LEN: usize = 7;

impl SegmentFiles {
    /// Overwrites a record with a filler (dummy record) of the same length. Returns false if no filler of that length
    /// can be built. Durable after the segment's next sync.
    pub(crate) fn overwrite_with_filler(&self, place: RecordPosition) -> io::Result<bool> {
        let header = self.header(place)?;
        let Some(body) = header.and_then(|header| body(header, place)) else {
            return Ok(false);
        };
        let begin = u64::from(place.offset) + HEADER_LEN as u64;
        self.get(place.segment)?.write_at(&body, begin)?;
        Ok(true)
    }
}

/// Builds the body of a filler (dummy record) for the position `place`, with the length and checksum given in `header`.
/// Returns `None` if that length is too short for a filler.
pub(crate) fn body(header: RecordHeader, place: RecordPosition) -> Option<Vec<u8>> {
    let mut body = unpatched(header.length)?;
    let patched = body.len().checked_sub(4)?;
    // Choose the dummy record's last four bytes so that it has the same checksum as the original.
    let plain = RecordHeader::of(
        &body,
        place,
        header.previous_checksum,
        header.durable_offset,
    )
    .checksum;
    let patch = rewind_crc(!plain) ^ rewind_crc(!header.checksum);
    body.get_mut(patched..)?
        .copy_from_slice(&patch.to_le_bytes());
    header.belongs_to(&body, place).then_some(body)
}

/// Builds a filler (dummy record) body of this length. Its last four bytes are zeros, which the caller replaces to give
/// the record the wanted checksum.
fn unpatched(length: usize) -> Option<Vec<u8>> {
    if let Some(body) = event(length, Some(0)) {
        return Some(body);
    }
    // No single protobuf message has exactly `length` bytes, because a length prefix grows by a byte at certain sizes.
    // Concatenate two messages instead, which protobuf decodes as one.
    let last = event(MIN_EVENT_LEN, Some(0))?;
    let first = event(length.checked_sub(MIN_EVENT_LEN)?, None)?;
    Some([first, last].concat())
}

/// Encodes a filler (dummy record) of exactly this length; `None` if no amount of padding gives that length.
fn event(length: usize, patch: Option<u32>) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    // Padding alone may not give exactly `length` bytes. So also try an extra integer field with
    // each of these values, which protobuf encodes in different numbers of bytes.
    for more in [0, 1, 1 << 7, 1 << 14] {
        for padding in (0..=length).rev().take(24) {
            let padding = vec![0; padding].into();
            let lost = FillerRecordProto {
                padding,
                length_adjustment: more,
                patch,
            };
            MessageLogEvent::Filler(lost).write(&mut body);
            if body.len() == length {
                return Some(body);
            }
        }
    }
    None
}

/// Runs CRC-32 backwards over four zero bytes. Used to compute the four bytes that give a filler a chosen checksum.
fn rewind_crc(mut state: u32) -> u32 {
    for _ in 0..32 {
        state = if state & 0x8000_0000 == 0 {
            state << 1
        } else {
            ((state ^ POLYNOMIAL) << 1) | 1
        };
    }
    state
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::log::entry::MessageLogEntry;

    proptest! {
        #[test]
        fn a_filler_record_matches_any_length_and_checksum(
            length in prop_oneof![9_usize..400, 16_000_usize..17_000],
            chain: u32, synced: u32, checksum: u32,
        ) {
            let place = RecordPosition { segment: 7, offset: 1000 };
            let header = RecordHeader { length, previous_checksum: chain, durable_offset: synced, checksum };
            let body = body(header, place).unwrap();
            prop_assert!(header.belongs_to(&body, place));
            let event = MessageLogEntry::read(body.into());
            prop_assert!(matches!(event, Ok(MessageLogEvent::Filler(_))));
        }
    }
}
