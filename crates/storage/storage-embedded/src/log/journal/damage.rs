//! Distinguishes corruption from the end of the message log.
//!
//! Reading stops at the first invalid record. If a crash interrupted that record's write, the log really ends there.
//! If the record had already been synced, the log is corrupt, and acknowledged messages are lost.
//!
//! Later data tells the two cases apart. Each record stores how far its segment was synced when it was written, and a
//! segment is started only when its predecessor is synced. A corrupt log must not be used as if it simply ended there.

use std::io;

use super::{JournalError, JournalPosition, SegmentFiles, ZEROS};
use crate::log::frame::{HEADER_LEN, RecordHeader, RecordPosition};

/// How many bytes past the first unreadable record are searched for intact records, in each
/// segment. The search tells corruption from the true end of the message log.
const SCAN_WINDOW: usize = 8 << 20;
/// Maximum number of zero bytes at the start of a record header. A search that skips zeros must step back by this many
/// bytes, or it could miss the start of a record.
const LEADING_ZEROS: usize = 3;
/// Number of consecutive zero bytes that indicates unwritten space in a segment: no record ends with this many zeros.
const TRAILING_ZEROS: usize = 8;

/// Whether the message log reaches a given position, such as the one stored in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JournalEndCheckResult {
    /// The message log extends at least to the position.
    Reached,
    /// The message log ends at this earlier position.
    EndsEarly(RecordPosition),
    /// The message log extends to the position, but the record boundary or checksum there is not
    /// the expected one.
    Diverged,
}

impl SegmentFiles {
    /// Fails if later records or segments show that `end` is a damaged record, not the true end of the message log.
    pub(crate) fn check_end(&self, end: JournalPosition) -> Result<(), JournalError> {
        let RecordPosition { segment, offset } = end.place;
        let mut went_on = self.was_durable(segment, offset)?;
        for later in self.list()?.into_iter().filter(|&later| later > segment) {
            went_on = went_on
                || self.first_record_position(later)?.is_some()
                || self.was_durable(later, 0)?;
        }
        if went_on {
            return Err(JournalError::Damaged(end.place));
        }
        Ok(())
    }

    /// Checks whether the message log reaches a position. The position's segment must exist.
    pub(crate) fn check_position(
        &self,
        position: JournalPosition,
    ) -> Result<JournalEndCheckResult, JournalError> {
        let segment = position.place.segment;
        let mut end = JournalPosition {
            place: RecordPosition { segment, offset: 0 },
            chain: 0,
        };
        if let Some(beginning) = self.first_record_position(segment)? {
            let mut records = self.records(beginning);
            while records.position().place < position.place && records.next()?.is_some() {}
            end = records.position();
        }
        if end == position {
            return Ok(JournalEndCheckResult::Reached);
        }
        if end.place >= position.place {
            return Ok(JournalEndCheckResult::Diverged);
        }
        // Reading stopped before `position`, either at the end of the log or at a damaged record.
        // Unwritten space is all zeros, so the log does reach `position` if the bytes just before
        // it are not zero.
        Ok(if self.has_data_before(position.place)? {
            JournalEndCheckResult::Reached
        } else {
            JournalEndCheckResult::EndsEarly(end.place)
        })
    }

    /// Whether the segment has been written up to `place`.
    pub(crate) fn has_data_before(&self, place: RecordPosition) -> io::Result<bool> {
        let mut last = [0; TRAILING_ZEROS];
        let begin = u64::from(place.offset).saturating_sub(TRAILING_ZEROS as u64);
        let read = self.get(place.segment)?.read_at(&mut last, begin)?;
        Ok(read == TRAILING_ZEROS && last != [0; TRAILING_ZEROS])
    }

    /// Whether the record at offset `from` had been synced to disk, according to the headers of
    /// later records in the segment. If it had and is now unreadable, the cause is corruption, not
    /// a write that a crash interrupted.
    pub(crate) fn was_durable(&self, number: u32, from: u32) -> io::Result<bool> {
        let mut bytes = vec![0; SCAN_WINDOW];
        let read = self.get(number)?.read_at(&mut bytes, from.into())?;
        bytes.truncate(read);
        let mut at = 0;
        while let Some(next) = first_nonzero_byte(&bytes, at) {
            at = at.max(next.saturating_sub(LEADING_ZEROS));
            let offset = u32::try_from(at).unwrap_or(u32::MAX).saturating_add(from);
            let place = RecordPosition {
                segment: number,
                offset,
            };
            if proves_durable(bytes.get(at..).unwrap_or_default(), place, from) {
                return Ok(true);
            }
            at += 1;
        }
        Ok(false)
    }
}

/// Whether `bytes` prove that the segment was synced past offset `from`: they must start with an
/// intact record whose header says so. `place` is the position of `bytes` in the log.
fn proves_durable(bytes: &[u8], place: RecordPosition, from: u32) -> bool {
    let Some(header) = RecordHeader::from_bytes(bytes) else {
        return false;
    };
    let durable = from < header.durable_offset && header.durable_offset <= place.offset;
    let body = bytes.get(HEADER_LEN..HEADER_LEN.saturating_add(header.length));
    durable && body.is_some_and(|body| header.belongs_to(body, place))
}

/// Index of the first non-zero byte at or after `at`.
pub(crate) fn first_nonzero_byte(bytes: &[u8], mut at: usize) -> Option<usize> {
    loop {
        let rest = bytes.get(at..)?;
        let some = rest.get(..rest.len().min(ZEROS.len()))?;
        if some.is_empty() {
            return None;
        }
        if ZEROS.starts_with(some) {
            at += some.len();
            continue;
        }
        let first = some.iter().position(|byte| *byte != 0)?;
        return Some(at + first);
    }
}
