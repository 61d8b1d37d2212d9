//! Sequential reading of records across segments, up to the first that is not intact.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::{JournalError, Position, Segments};
use crate::log::disk::Segment;
use crate::log::frame::{HEADER, Header, RecordPosition};

/// Size of the read-ahead buffer.
pub(super) const READ_AHEAD: usize = 256 << 10;

/// A record read from a segment.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) place: RecordPosition,
    pub(crate) body: Bytes,
    /// Position of the next record.
    pub(crate) next: Position,
}

/// Sequential reader of intact records.
#[derive(Debug)]
pub(crate) struct Records<'a> {
    segments: &'a Segments,
    at: Position,
    file: Option<Arc<dyn Segment>>,
    /// Bytes that were read ahead from the file, starting at the next record.
    ahead: Bytes,
}

// === impl Segments ===

impl Segments {
    /// Starts reading at a position.
    pub(crate) fn records(&self, from: Position) -> Records<'_> {
        Records {
            segments: self,
            at: from,
            file: None,
            ahead: Bytes::new(),
        }
    }
}

// === impl Records ===

impl Records<'_> {
    /// The position after the last record that was read. After the final record, this is the end of the message log.
    pub(crate) fn position(&self) -> Position {
        self.at
    }

    /// Reads the next record; `None` at the end of the message log.
    pub(crate) fn next(&mut self) -> Result<Option<Record>, JournalError> {
        loop {
            if let Some(record) = self.here()? {
                return Ok(Some(record));
            }
            if !self.next_segment()? {
                return Ok(None);
            }
        }
    }

    /// Reads the next record within the current segment; `None` if no intact record follows.
    fn here(&mut self) -> io::Result<Option<Record>> {
        let RecordPosition { segment, .. } = self.at.place;
        let file = match &self.file {
            Some(file) => Arc::clone(file),
            None => Arc::clone(self.file.insert(self.segments.get(segment)?)),
        };
        self.read_ahead(&*file, HEADER)?;
        let Some(header) = Header::from_bytes(&self.ahead) else {
            return Ok(None);
        };
        let end = HEADER + header.length;
        self.read_ahead(&*file, end)?;
        let place = self.at.place;
        let body = self.ahead.get(HEADER..end);
        if header.chain != self.at.chain || !body.is_some_and(|body| header.belongs_to(body, place))
        {
            return Ok(None);
        }
        let body = self.ahead.slice(HEADER..end);
        self.ahead = self.ahead.slice(end..);
        let length = u32::try_from(end).unwrap_or(u32::MAX);
        self.at.place.offset = place.offset.saturating_add(length);
        self.at.chain = header.checksum;
        Ok(Some(Record {
            place,
            body,
            next: self.at,
        }))
    }

    /// Fills the read-ahead buffer with at least `want` bytes, if the file has that many.
    fn read_ahead(&mut self, file: &dyn Segment, want: usize) -> io::Result<()> {
        if self.ahead.len() < want {
            let mut bytes = vec![0; want.max(READ_AHEAD)];
            let read = file.read_at(&mut bytes, self.at.place.offset.into())?;
            bytes.truncate(read);
            self.ahead = bytes.into();
        }
        Ok(())
    }

    /// Moves to the next segment, if it continues this one.
    fn next_segment(&mut self) -> io::Result<bool> {
        let number = self.at.place.segment;
        let later = self
            .segments
            .list()?
            .into_iter()
            .find(|&other| other > number);
        let Some(next) = later else {
            return Ok(false);
        };
        let Some(beginning) = self.segments.beginning(next)? else {
            return Ok(false);
        };
        // Compare checksums only if the segment numbers are consecutive: compaction may have removed the segments in
        // between.
        if beginning.chain != self.at.chain && next == number.saturating_add(1) {
            return Ok(false);
        }
        self.at = beginning;
        self.file = None;
        self.ahead = Bytes::new();
        Ok(true)
    }
}
