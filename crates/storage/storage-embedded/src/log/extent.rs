//! Which segments a message log needs, and how far it reaches. A log that has less has lost messages.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;

use super::disk::{FileSystemDirectory, file_name};
use super::frame::RecordPosition;
use super::journal::SegmentFiles;
use super::{INDEX_FILE_NAME, index};

/// What an index knows of its log at one time.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LogExtent {
    /// The segments that have messages.
    #[prost(uint32, repeated, tag = "1")]
    segments: Vec<u32>,
    #[prost(uint32, tag = "2")]
    end_segment: u32,
    #[prost(uint32, tag = "3")]
    end_offset: u32,
}

fn files(path: &Path) -> Arc<SegmentFiles> {
    SegmentFiles::new(Arc::new(FileSystemDirectory::new(path.to_owned())))
}

/// The segments in the directory `path` that the writer has started to use.
pub(crate) fn started_segments(path: &Path) -> io::Result<Vec<u32>> {
    files(path).started()
}

impl LogExtent {
    /// Reads the index of the log in the directory `path`; `None` if it is missing, new or unreadable.
    pub(crate) fn of_index(path: &Path) -> Option<Self> {
        let connection = index::open_to_read(&path.join(INDEX_FILE_NAME)).ok()?;
        let snapshot = connection.unchecked_transaction().ok()?;
        let end = index::position(&snapshot).ok()??.place;
        Some(Self {
            segments: index::missing_segments(&snapshot, &[]).ok()?,
            end_segment: end.segment,
            end_offset: end.offset,
        })
    }

    /// Returns a file that lacks messages, and what is wrong with it. `recorded` is an earlier extent of the log.
    pub(crate) fn find_loss(
        path: &Path,
        recorded: Option<Self>,
    ) -> io::Result<Option<(PathBuf, &'static str)>> {
        // The later extent decides, because compaction removes segments.
        let latest = || {
            [recorded.clone(), Self::of_index(path)]
                .into_iter()
                .flatten()
                .max_by_key(Self::end)
        };
        let Some(extent) = latest() else {
            return Ok(None);
        };
        let (files, end) = (files(path), extent.end());
        let started = files.started()?;
        // A running server may have removed a segment just now.
        let needed = latest().unwrap_or_default().segments;
        let is_missing = |it: &u32| started.binary_search(it).is_err() && needed.contains(it);
        let (segment, what) = match extent.segments.into_iter().find(is_missing) {
            Some(missing) => (missing, "is missing or empty"),
            None if started.last() < Some(&end.segment) => (end.segment, "is missing or empty"),
            None if started.contains(&end.segment) && !files.has_data_before(end)? => {
                (end.segment, "is truncated or outdated")
            }
            None => return Ok(None),
        };
        Ok(Some((path.join(file_name(segment)), what)))
    }

    fn end(&self) -> RecordPosition {
        RecordPosition {
            segment: self.end_segment,
            offset: self.end_offset,
        }
    }
}
