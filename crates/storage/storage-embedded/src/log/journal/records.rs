//! Reads the message log's records in order, across segments, and stops at the first record that is not intact.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::{JournalError, JournalPosition, SegmentFiles};
use crate::log::disk::SegmentFile;
use crate::log::frame::{HEADER_LEN, RecordHeader, RecordPosition};

/// Size of the read-ahead buffer.
pub(super) const READ_AHEAD: usize = 256 << 10;

/// A record read from a segment.
#[derive(Debug)]
pub(crate) struct JournalRecord {
    pub(crate) place: RecordPosition,
    pub(crate) body: Bytes,
    /// Position of the next record.
    pub(crate) next: JournalPosition,
}

/// Sequential reader of intact records.
#[derive(Debug)]
pub(crate) struct JournalRecordReader<'a> {
    segments: &'a SegmentFiles,
    next_position: JournalPosition,
    file: Option<Arc<dyn SegmentFile>>,
    /// Bytes that were read ahead from the file, starting at the next record.
    buffer: Bytes,
}

// === impl SegmentFiles ===

impl SegmentFiles {
    /// Starts reading at a position.
    pub(crate) fn records(&self, from: JournalPosition) -> JournalRecordReader<'_> {
        JournalRecordReader {
            segments: self,
            next_position: from,
            file: None,
            buffer: Bytes::new(),
        }
    }
}

// === impl JournalRecordReader ===

impl JournalRecordReader<'_> {
    /// The position after the last record that was read. After the final record, this is the end of the message log.
    pub(crate) fn position(&self) -> JournalPosition {
        self.next_position
    }

    /// Reads the next record; `None` at the end of the message log.
    pub(crate) fn next(&mut self) -> Result<Option<JournalRecord>, JournalError> {
        loop {
            if let Some(record) = self.read_in_segment()? {
                return Ok(Some(record));
            }
            if !self.next_segment()? {
                return Ok(None);
            }
        }
    }

    /// Reads the next record within the current segment; `None` if no intact record follows.
    fn read_in_segment(&mut self) -> io::Result<Option<JournalRecord>> {
        let RecordPosition { segment, .. } = self.next_position.place;
        let file = match &self.file {
            Some(file) => Arc::clone(file),
            None => Arc::clone(self.file.insert(self.segments.get(segment)?)),
        };
        self.read_ahead(&*file, HEADER_LEN)?;
        let Some(header) = RecordHeader::from_bytes(&self.buffer) else {
            return Ok(None);
        };
        let end = HEADER_LEN + header.length;
        self.read_ahead(&*file, end)?;
        let place = self.next_position.place;
        let body = self.buffer.get(HEADER_LEN..end);
        if header.previous_checksum != self.next_position.chain
            || !body.is_some_and(|body| header.belongs_to(body, place))
        {
            return Ok(None);
        }
        let body = self.buffer.slice(HEADER_LEN..end);
        self.buffer = self.buffer.slice(end..);
        let length = u32::try_from(end).unwrap_or(u32::MAX);
        self.next_position.place.offset = place.offset.saturating_add(length);
        self.next_position.chain = header.checksum;
        Ok(Some(JournalRecord {
            place,
            body,
            next: self.next_position,
        }))
    }

    /// Fills the read-ahead buffer with at least `want` bytes, if the file has that many.
    fn read_ahead(&mut self, file: &dyn SegmentFile, want: usize) -> io::Result<()> {
        if self.buffer.len() < want {
            let mut bytes = vec![0; want.max(READ_AHEAD)];
            let read = file.read_at(&mut bytes, self.next_position.place.offset.into())?;
            bytes.truncate(read);
            self.buffer = bytes.into();
        }
        Ok(())
    }

    /// Moves the reader to the next segment. Returns false if there is none that continues the current one.
    fn next_segment(&mut self) -> io::Result<bool> {
        let number = self.next_position.place.segment;
        let later = self
            .segments
            .list()?
            .into_iter()
            .find(|&other| other > number);
        let Some(next) = later else {
            return Ok(false);
        };
        let Some(beginning) = self.segments.first_record_position(next)? else {
            return Ok(false);
        };
        // A segment's header holds the checksum of the last record of the segment before it. Check
        // that only if the two segment numbers are consecutive; if they are not, compaction has
        // removed the segment in between.
        if beginning.chain != self.next_position.chain && next == number.saturating_add(1) {
            return Ok(false);
        }
        self.next_position = beginning;
        self.file = None;
        self.buffer = Bytes::new();
        Ok(true)
    }
}
