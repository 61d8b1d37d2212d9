//! The journal: the message log's records in segment files. Records are appended in groups, each
//! with one write and one sync.
//!
//! A group never spans segments. The next segment is preallocated with zeros while the current one
//! fills, so that syncs need no metadata update. A segment that was not preallocated grows with
//! each group, and the writer leaves it as soon as a preallocated one is ready.

mod damage;
mod records;
mod segments;
mod unsynced;

use std::io;
use std::sync::Arc;

use super::disk::SegmentFile;
use super::frame::{self, HEADER_LEN, PREAMBLE_LEN, RecordHeader, RecordPosition};
pub(crate) use damage::{JournalEndCheckResult, first_nonzero_byte};
pub(crate) use records::JournalRecord;
pub(crate) use segments::SegmentFiles;
use unsynced::UnsyncedBytes;
pub(crate) use unsynced::{PendingSegmentSync, SyncTrackedSegmentFile};

/// Size of the test write that checks whether a failed disk works again.
const PROBE_BYTES: usize = 16 << 10;
/// Buffer of zeros; the unit in which segments are preallocated.
static ZEROS: [u8; 1 << 16] = [0; 1 << 16];

/// A position between two records: where the next record starts, and the checksum of the previous record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct JournalPosition {
    pub(crate) place: RecordPosition,
    pub(crate) chain: u32,
}

/// Why the message log's segment files cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JournalError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The record at this position is missing or corrupt.
    #[error("the record at offset {} of message log segment {} is damaged", .0.offset, .0.segment)]
    Damaged(RecordPosition),
    /// A newer server version wrote the segment.
    #[error("message log segment {segment} has unknown format {version}: use a newer rookery")]
    Newer {
        /// The number of the segment.
        segment: u32,
        /// The segment's format version.
        version: u8,
    },
}

/// Appends records to the message log's segment files.
#[derive(Debug)]
pub(crate) struct JournalWriter {
    segments: Arc<SegmentFiles>,
    /// Size at which the writer moves on to the next segment.
    segment_bytes: u32,
    file: Arc<SyncTrackedSegmentFile>,
    /// Whether the segment file was not preallocated, so that it grows with each write.
    grows: bool,
    /// Offset at which the leftovers of failed writes end in the current segment. The writer zeroes them before it
    /// starts the next segment; otherwise a reader could take them for records and never reach that segment.
    dirty_end: u32,
    end: JournalPosition,
    /// Where the staged records (added, but not yet committed) end.
    staged: JournalPosition,
    /// The offset up to which the segment file is known to be durable.
    durable: u32,
    group: Vec<u8>,
    synced: bool,
    unsynced: UnsyncedBytes,
}

// === impl JournalWriter ===

impl JournalWriter {
    /// Creates the first segment of an empty message log.
    pub(crate) fn create(segments: Arc<SegmentFiles>, segment_bytes: u32) -> io::Result<Self> {
        let file = segments.open_or_create(1)?;
        let end = JournalPosition {
            place: RecordPosition {
                segment: 1,
                offset: PREAMBLE_LEN,
            },
            chain: 0,
        };
        file.write_at(&frame::preamble(1, 0), 0)?;
        file.sync()?;
        Ok(Self::at(segments, segment_bytes, file, end))
    }

    /// Resumes writing at `end`, the end of the message log that recovery found and synced.
    pub(crate) fn resume(
        segments: Arc<SegmentFiles>,
        segment_bytes: u32,
        end: JournalPosition,
    ) -> io::Result<Self> {
        let file = segments.get(end.place.segment)?;
        let grows = file.size()? < segment_bytes.into();
        let journal = Self::at(segments, segment_bytes, file, end);
        Ok(Self { grows, ..journal })
    }

    fn at(
        segments: Arc<SegmentFiles>,
        segment_bytes: u32,
        file: Arc<dyn SegmentFile>,
        end: JournalPosition,
    ) -> Self {
        Self {
            segments,
            segment_bytes,
            file: SyncTrackedSegmentFile::new(file),
            grows: true,
            dirty_end: 0,
            end,
            staged: end,
            durable: end.place.offset,
            group: Vec::new(),
            synced: true,
            unsynced: UnsyncedBytes::default(),
        }
    }

    /// The end of the committed records, where the next group of records begins.
    pub(crate) fn end(&self) -> JournalPosition {
        self.end
    }

    /// The current segment.
    pub(crate) fn file(&self) -> &Arc<SyncTrackedSegmentFile> {
        &self.file
    }

    /// Size in bytes of the staged records, which wait for the next commit.
    pub(crate) fn staged(&self) -> usize {
        self.group.len()
    }

    /// Buffers a record for the next commit, and returns the position that the record will have.
    pub(crate) fn stage(&mut self, body: &[u8]) -> Result<RecordPosition, JournalError> {
        if self.group.is_empty() && self.is_full() {
            self.next_segment()?;
        }
        let place = self.staged.place;
        let header = RecordHeader::of(body, place, self.staged.chain, self.durable);
        let length = u32::try_from(HEADER_LEN + body.len());
        let offset = length
            .ok()
            .and_then(|length| place.offset.checked_add(length));
        let offset = offset.filter(|_| (1..=frame::MAX_BODY_LEN).contains(&body.len()));
        let offset = offset.ok_or_else(|| io::Error::from(io::ErrorKind::FileTooLarge))?;
        self.group.extend_from_slice(&header.to_bytes());
        self.group.extend_from_slice(body);
        self.staged.place.offset = offset;
        self.staged.chain = header.checksum;
        Ok(place)
    }

    /// Whether the writer should leave the current segment and start the next one.
    fn is_full(&self) -> bool {
        let next = self.end.place.segment.saturating_add(1);
        let prepared = self.segments.is_preallocated(next);
        self.end.place.offset >= self.segment_bytes || (self.grows && prepared)
    }

    /// Whether the current segment was not preallocated, so that it grows with each write.
    pub(crate) fn grows(&self) -> bool {
        self.grows
    }

    /// Starts the next segment. First zeroes the leftovers of failed writes in the current segment and syncs it: crash
    /// recovery reaches the next segment only by reading the current one to its end.
    fn next_segment(&mut self) -> io::Result<()> {
        self.zero_leftovers()?;
        self.sync()?;
        let number = self.end.place.segment.saturating_add(1);
        let file = self.segments.open_or_create(number)?;
        let preamble = frame::preamble(number, self.end.chain);
        file.write_at(&preamble, 0)?;
        self.grows = file.size()? < self.segment_bytes.into();
        self.unsynced.add(0, &preamble);
        self.end.place = RecordPosition {
            segment: number,
            offset: PREAMBLE_LEN,
        };
        self.staged = self.end;
        self.dirty_end = 0;
        self.durable = 0;
        self.file = SyncTrackedSegmentFile::new(file);
        self.synced = false;
        Ok(())
    }

    /// Overwrites the bytes that failed writes left behind with zeros.
    fn zero_leftovers(&mut self) -> io::Result<()> {
        let end = u64::from(self.end.place.offset);
        if u64::from(self.dirty_end) <= end {
            return Ok(());
        }
        // Write the zeros only up to the current end of the file, because the disk may be full.
        let dirty_end = self.file.file().size()?.min(self.dirty_end.into());
        let left = usize::try_from(dirty_end.saturating_sub(end)).unwrap_or_default();
        self.synced = false;
        self.file.file().write_at(&vec![0; left], end)
    }

    /// Writes the buffered records to the segment file. If that fails, no record counts as appended, and the next write
    /// overwrites the partial data.
    pub(crate) fn write(&mut self) -> io::Result<()> {
        self.file.rewrite_after_failed_sync(&self.unsynced)?;
        if self.unsynced.is_full() {
            self.sync()?;
        }
        self.synced &= self.group.is_empty();
        let place = self.end.place.offset.into();
        self.file.file().write_at(&self.group, place)
    }

    /// Whether all written data is synced.
    pub(crate) fn is_synced(&self) -> bool {
        self.synced
    }

    /// Syncs all written data.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        if !self.synced {
            // If an earlier sync failed, the kernel may have dropped the data, so write it again from the in-memory
            // copy. That copy lacks uncommitted records (`group`). If there are any, skip the rewrite, so that the sync
            // below fails instead of reporting them as durable.
            if self.group.is_empty() {
                self.file.rewrite_after_failed_sync(&self.unsynced)?;
            }
            self.file.sync()?;
            self.synced = true;
            self.unsynced.clear();
        }
        Ok(())
    }

    /// Tests the disk by writing and syncing zeros after the end of the message log.
    pub(crate) fn probe(&mut self) -> io::Result<()> {
        if self.is_full() {
            self.next_segment()?;
        }
        self.file.rewrite_after_failed_sync(&self.unsynced)?;
        let zeros = ZEROS.get(..PROBE_BYTES).unwrap_or_default();
        let place = self.end.place.offset.into();
        self.file.file().write_at(zeros, place)?;
        self.file.sync()
    }

    /// Commits the buffered records, which advances the end of the message log past them.
    pub(crate) fn commit_staged(&mut self) {
        if !self.synced {
            self.unsynced.add(self.end.place.offset.into(), &self.group);
        }
        self.end = self.staged;
        if self.synced {
            self.durable = self.end.place.offset;
        }
        self.group.clear();
    }

    /// Discards the buffered, uncommitted records after a failed write.
    pub(crate) fn discard_staged(&mut self) {
        self.dirty_end = self.dirty_end.max(self.staged.place.offset);
        self.staged = self.end;
        self.group.clear();
    }
}

#[cfg(test)]
mod tests;
