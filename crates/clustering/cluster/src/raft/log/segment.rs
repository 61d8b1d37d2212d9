//! Segments: the numbered, append-only files that make up the Raft log.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use bytes::{Buf, Bytes};

use super::RaftLogError;
use super::record::{HEADER_BYTES, RaftLogRecord};

/// One append-only file of the Raft log.
#[derive(Debug)]
pub(crate) struct RaftLogSegment {
    /// Path of the segment file.
    pub(crate) path: PathBuf,
    /// Sequence number of the segment, which is also its file name.
    pub(crate) number: u64,
    /// The highest Raft log index in the segment.
    pub(crate) last: u64,
    /// Length of the segment's intact records, in bytes.
    pub(crate) length: u64,
}

// === impl RaftLogSegment ===

impl RaftLogSegment {
    /// Describes an empty segment with this number.
    pub(crate) fn new(directory: &Path, number: u64) -> Self {
        Self {
            path: directory.join(format!("{number:020}.log")),
            number,
            last: 0,
            length: 0,
        }
    }

    /// Opens the segment file for appending, and syncs its directory entry.
    pub(crate) fn open(&self) -> Result<File, RaftLogError> {
        let open = || {
            let file = OpenOptions::new()
                .create(true)
                .append(true)
                .open(&self.path)?;
            file.set_len(self.length)?;
            file.sync_all()?;
            if let Some(directory) = self.path.parent() {
                File::open(directory)?.sync_all()?;
            }
            Ok(file)
        };
        open().map_err(|source| io_error(&self.path, source))
    }
}

/// Reads all segment files of the Raft log in order. A torn write at the end of the newest one is ignored, and the next
/// record overwrites it.
///
/// Earlier server versions could also leave a torn write in an older segment after a power loss. That is an error only
/// if a log entry is missing: the next segment repeats the vote, commit index and purge position.
pub(crate) fn read_all(
    directory: &Path,
    mut take: impl FnMut(RaftLogRecord),
) -> Result<Vec<RaftLogSegment>, RaftLogError> {
    let mut numbers = segment_numbers(directory).map_err(|source| io_error(directory, source))?;
    numbers.sort_unstable();
    let mut segments = Vec::with_capacity(numbers.len());
    let mut continuity = MissingRaftEntryCheck::default();
    for number in numbers {
        let mut segment = RaftLogSegment::new(directory, number);
        let bytes = fs::read(&segment.path).map_err(|source| io_error(&segment.path, source))?;
        let mut rest = Bytes::from(bytes);
        let length = rest.len();
        while let Some(record) = RaftLogRecord::decode(&mut rest) {
            if let RaftLogRecord::Entry(entry) = &record {
                segment.last = segment.last.max(entry.log_id.index);
            }
            continuity.check(&record)?;
            take(record);
        }
        let at = (length - rest.len()) as u64;
        if !rest.is_empty() {
            let path = segment.path.display().to_string();
            let damage = RaftLogError::Damaged { path, at };
            if has_record(rest) {
                return Err(damage);
            }
            continuity.damage = Some(damage);
        }
        segment.length = at;
        segments.push(segment);
    }
    Ok(segments)
}

/// Checks that no entries are missing after the damaged end of a segment.
#[derive(Debug, Default)]
struct MissingRaftEntryCheck {
    /// The Raft log index that the next entry should have.
    next: u64,
    /// The error for a damaged record that was found after the last intact log entry. It is
    /// reported only if the next entry's index shows that entries are missing.
    damage: Option<RaftLogError>,
}

// === impl MissingRaftEntryCheck ===

impl MissingRaftEntryCheck {
    /// Processes the next record, and fails if entries are missing before it.
    fn check(&mut self, record: &RaftLogRecord) -> Result<(), RaftLogError> {
        match record {
            RaftLogRecord::Entry(entry) => {
                let index = entry.log_id.index;
                if let Some(damage) = self.damage.take()
                    && index != self.next
                {
                    return Err(damage);
                }
                self.next = index + 1;
            }
            RaftLogRecord::Truncated(from) => self.next = *from,
            RaftLogRecord::Purged(id) => self.next = self.next.max(id.index + 1),
            RaftLogRecord::Vote(_) | RaftLogRecord::Committed(_) => {}
        }
        Ok(())
    }
}

/// Whether an intact record follows a damaged one.
fn has_record(mut bytes: Bytes) -> bool {
    while bytes.len() > HEADER_BYTES {
        bytes.advance(1);
        if RaftLogRecord::decode(&mut bytes.clone()).is_some() {
            return true;
        }
    }
    false
}

fn segment_numbers(directory: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for file in fs::read_dir(directory)? {
        let name = file?.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(".log"));
        numbers.extend(number.and_then(|number| number.parse::<u64>().ok()));
    }
    Ok(numbers)
}

pub(crate) fn io_error(path: &Path, source: io::Error) -> RaftLogError {
    let path = path.display().to_string();
    RaftLogError::Io { path, source }
}
