//! Scans the segments for gaps: ranges where records are missing or damaged.

use std::io;

use crate::log::filler;
use crate::log::frame::{
    HEADER_LEN, PREAMBLE_LEN, RecordHeader, RecordPosition, preamble, read_preamble,
};
use crate::log::journal::{JournalError, JournalPosition, SegmentFiles, first_nonzero_byte};

/// Result of scanning all segments of the message log for unreadable ranges.
#[derive(Debug, Default)]
pub(crate) struct SegmentGapScan {
    /// How many records can be read.
    pub(crate) records: u64,
    /// The unreadable ranges, in order.
    pub(crate) gaps: Vec<UnreadableSegmentRange>,
    /// The segments that have any data.
    pub(crate) begun: Vec<u32>,
    /// End of the message log; `None` if it has no segments.
    pub(crate) end: Option<JournalPosition>,
}

/// A part of a segment that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnreadableSegmentRange {
    /// Position of the first unreadable record, with the checksum of its predecessor.
    pub(crate) at: JournalPosition,
    /// Offset of the next readable record.
    pub(crate) to: u32,
    /// Checksum of the last lost record, taken from the header of the next readable record. The dummy record with which
    /// a repair fills the range must have this checksum.
    pub(crate) chain: u32,
    /// Whether the segment's preamble (file header) is unreadable too.
    pub(crate) preamble: bool,
    /// End offset of the lost records: normally `to`, or `u32::MAX` if the whole rest of the
    /// segment is missing.
    pub(crate) lost_end: u32,
}

/// Minimum length of an unreadable range at the end of a segment. A shorter range is extended, so that a repair can fit
/// a filler (dummy record) into it.
const MIN_GAP_LEN: u32 = 64;

/// State of the scan of one segment.
struct SegmentScanner<'a> {
    bytes: &'a [u8],
    at: JournalPosition,
    preamble: bool,
    /// The segment's expected end offset and last checksum, if they are known from the next segment or the index.
    expected_end: Option<(u32, Option<u32>)>,
    scan: &'a mut SegmentGapScan,
}

/// Scans all segments for unreadable ranges. `indexed` is how far the index has read the log; if the log ends before
/// that, records are missing.
pub(crate) fn scan(
    segments: &SegmentFiles,
    list: &[u32],
    indexed: Option<JournalPosition>,
) -> Result<SegmentGapScan, JournalError> {
    let mut scan = SegmentGapScan::default();
    let mut begun = Vec::new();
    for number in list {
        let bytes = read_all(segments, *number)?;
        if first_nonzero_byte(&bytes, 0).is_some() {
            begun.push(*number);
        }
    }
    let mut chain = None;
    for (index, number) in begun.iter().enumerate() {
        let bytes = read_all(segments, *number)?;
        let next = begun.get(index + 1).copied();
        let went = match next {
            // The next segment's header has the checksum of this segment's last record, but only if the two segment
            // numbers are consecutive. If they are not, compaction has removed the segments in between.
            Some(next) if next == number.saturating_add(1) => {
                let chain = segments
                    .first_record_position(next)?
                    .map(|beginning| beginning.chain);
                Some((end_of_data(&bytes), chain))
            }
            Some(_) => None,
            None => indexed
                .filter(|indexed| indexed.place.segment == *number)
                .map(|indexed| (indexed.place.offset, Some(indexed.chain))),
        };
        let stated = read_preamble(&bytes, *number);
        let mut through = SegmentScanner {
            at: JournalPosition {
                place: RecordPosition {
                    segment: *number,
                    offset: PREAMBLE_LEN,
                },
                chain: stated.or(chain).unwrap_or_default(),
            },
            preamble: stated.is_none(),
            bytes: &bytes,
            expected_end: went,
            scan: &mut scan,
        };
        through.run(next.is_some());
        let end = through.at;
        chain = Some(end.chain);
        scan.end = Some(end);
    }
    Ok(SegmentGapScan { begun, ..scan })
}

/// Reads a whole segment.
pub(crate) fn read_all(segments: &SegmentFiles, number: u32) -> Result<Vec<u8>, JournalError> {
    let file = segments.get(number)?;
    let mut bytes = vec![0; usize::try_from(file.size()?).unwrap_or(usize::MAX)];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

// === impl UnreadableSegmentRange ===

impl UnreadableSegmentRange {
    /// Offset of the gap's first byte.
    pub(crate) fn from(&self) -> u64 {
        if self.preamble {
            0
        } else {
            self.at.place.offset.into()
        }
    }

    /// The position at which the gap ends.
    pub(crate) fn end(&self) -> RecordPosition {
        RecordPosition {
            offset: self.to,
            ..self.at.place
        }
    }

    /// Overwrites the unreadable range in the segment's bytes with a filler (dummy record).
    pub(crate) fn fill(&self, bytes: &mut Vec<u8>) -> Result<(), JournalError> {
        let RecordPosition { segment, offset } = self.at.place;
        if self.preamble {
            write(bytes, 0, &preamble(segment, self.at.chain));
        }
        if self.to == PREAMBLE_LEN && self.chain == self.at.chain {
            return Ok(());
        }
        let length = usize::try_from(self.to.saturating_sub(offset)).unwrap_or_default();
        let header = RecordHeader {
            length: length.saturating_sub(HEADER_LEN),
            previous_checksum: self.at.chain,
            durable_offset: offset,
            checksum: self.chain,
        };
        let body = filler::body(header, self.at.place).ok_or_else(|| {
            io::Error::other(format!(
                "no filler record fits the {length} damaged bytes at byte {offset} of segment {segment}"
            ))
        })?;
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        write(bytes, offset, &[&header.to_bytes()[..], &body].concat());
        Ok(())
    }
}

fn write(bytes: &mut Vec<u8>, at: usize, what: &[u8]) {
    let end = at.saturating_add(what.len());
    if bytes.len() < end {
        bytes.resize(end, 0);
    }
    if let Some(into) = bytes.get_mut(at..end) {
        into.copy_from_slice(what);
    }
}

// === impl SegmentScanner ===

impl SegmentScanner<'_> {
    /// Scans to the end of the segment, and records its unreadable ranges.
    ///
    /// Set `goes_on` if a later segment exists. The log then cannot end in this segment, so the scan treats unreadable
    /// data as damage and resumes at the next intact record.
    fn run(&mut self, goes_on: bool) {
        loop {
            let from = self.at.place.offset;
            if let Some(header) = intact_header(self.bytes, self.at.place) {
                if self.preamble {
                    self.at.chain = header.previous_checksum;
                }
                if header.previous_checksum != self.at.chain || self.preamble {
                    self.record_gap(from, header.previous_checksum);
                }
                self.skip_record(header);
                continue;
            }
            let next = self.next_intact_record(|header, place| {
                goes_on || (from < header.durable_offset && header.durable_offset <= place.offset)
            });
            let Some((place, header)) = next else { break };
            self.record_gap(place.offset, header.previous_checksum);
            self.at.place = place;
            self.skip_record(header);
        }
        let end = self.at.place.offset;
        let Some((to, chain)) = self.expected_end else {
            return;
        };
        // Check whether the segment is truncated. Compare its last readable record with the
        // checksum stored in the next segment's header, or with the end offset stored in the index.
        let is_short = match chain {
            Some(chain) => chain != self.at.chain && (goes_on || to > end),
            None => to > end,
        };
        if is_short {
            let chain = chain.unwrap_or(!self.at.chain);
            self.record_gap(to.max(end.saturating_add(MIN_GAP_LEN)), chain);
            if let Some(gap) = self.scan.gaps.last_mut().filter(|_| goes_on) {
                gap.lost_end = u32::MAX;
            }
            self.at.chain = chain;
        }
    }

    fn record_gap(&mut self, to: u32, chain: u32) {
        self.scan.gaps.push(UnreadableSegmentRange {
            at: self.at,
            to,
            chain,
            preamble: std::mem::take(&mut self.preamble),
            lost_end: to,
        });
    }

    fn skip_record(&mut self, header: RecordHeader) {
        let length = u32::try_from(HEADER_LEN + header.length).unwrap_or(u32::MAX);
        self.at.place.offset = self.at.place.offset.saturating_add(length);
        self.at.chain = header.checksum;
        self.scan.records += 1;
    }

    /// Searches from the current position for the next intact record for which `belongs` is true.
    fn next_intact_record(
        &self,
        belongs: impl Fn(&RecordHeader, RecordPosition) -> bool,
    ) -> Option<(RecordPosition, RecordHeader)> {
        let mut at = usize::try_from(self.at.place.offset).ok()?;
        loop {
            at = at.max(first_nonzero_byte(self.bytes, at)?.saturating_sub(3));
            let place = RecordPosition {
                offset: u32::try_from(at).ok()?,
                ..self.at.place
            };
            if let Some(header) =
                intact_header(self.bytes, place).filter(|header| belongs(header, place))
            {
                return Some((place, header));
            }
            at += 1;
        }
    }
}

/// Offset after the last non-zero byte.
fn end_of_data(bytes: &[u8]) -> u32 {
    let last = bytes.iter().rposition(|byte| *byte != 0);
    last.and_then(|last| u32::try_from(last + 1).ok())
        .unwrap_or_default()
}

/// The header of the record at a position, if the record is intact.
fn intact_header(bytes: &[u8], place: RecordPosition) -> Option<RecordHeader> {
    let bytes = bytes.get(usize::try_from(place.offset).ok()?..)?;
    let header = RecordHeader::from_bytes(bytes)?;
    let body = bytes.get(HEADER_LEN..HEADER_LEN.saturating_add(header.length))?;
    header.belongs_to(body, place).then_some(header)
}
