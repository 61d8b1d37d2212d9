//! Offline check and repair of the message log.
//!
//! `gaps.rs` finds the unreadable ranges, and `index/lost.rs` the messages that were in them. A
//! repair overwrites each range with a dummy record of the same length (`../filler.rs`), so other
//! records keep their positions. The damaged file is kept.

mod gaps;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rookery_storage::message_log::StoredMessageId;
use rusqlite::Connection;

use super::INDEX_FILE_NAME;
use super::disk::{FileSystemDirectory, file_name};
use super::frame::RecordPosition;
use super::index;
use super::journal::{JournalError, SegmentFiles};
use super::recover::LogRecoveryError;
use crate::lock::StoreLock;
use crate::open::EmbeddedOpenError;
use gaps::{SegmentGapScan, UnreadableSegmentRange};

/// Result of checking or repairing a message log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageLogCheckReport {
    /// Number of segment files.
    pub segments: usize,
    /// How many records can be read.
    pub records: u64,
    /// The ranges of the message log that cannot be read.
    pub losses: Vec<UnreadableLogRange>,
}

/// A byte range of a segment file that cannot be read, with the messages that were in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadableLogRange {
    /// The name of the segment file.
    pub file: String,
    /// Offset of the first unreadable byte.
    pub from: u64,
    /// Length of the range in bytes.
    pub bytes: u64,
    /// The messages that were in this range, according to the index.
    pub rows: Vec<UnreadableMessage>,
    /// Whether `rows` may be incomplete: part of the range was never indexed, so its messages are unknown.
    pub uncertain: bool,
}

/// A stored message that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadableMessage {
    /// The account whose message log contained the message.
    pub account: String,
    /// The id under which the message was stored.
    pub id: StoredMessageId,
    /// Whether the message was in the archive.
    pub archived: bool,
    /// Whether the message was still awaiting delivery.
    pub owed: bool,
}

/// Reads a whole message log and reports any damage, without changing it.
///
/// # Errors
/// A server is using the message log, or its files cannot be opened.
pub fn check_log(path: &Path) -> Result<MessageLogCheckReport, EmbeddedOpenError> {
    let work = MessageLogRepair::begin(path)?;
    work.report().map(|(report, _)| report)
}

/// Repairs a message log by discarding unreadable records, so that a server can open it again.
///
/// Each damaged file is kept with the suffix `.damaged`. If a repair is interrupted, the next one finds the remaining
/// unreadable ranges, but can no longer list the messages that were in them.
///
/// # Errors
/// A server is using the message log, or its files cannot be opened or written.
pub fn repair_log(path: &Path) -> Result<MessageLogCheckReport, EmbeddedOpenError> {
    let mut work = MessageLogRepair::begin(path)?;
    let (report, scan) = work.report()?;
    work.repair(&scan).map_err(|error| work.open_error(error))?;
    Ok(report)
}

/// A locked message log that is being checked or repaired.
struct MessageLogRepair<'a> {
    path: &'a Path,
    connection: Connection,
    folder: FileSystemDirectory,
    segments: Arc<SegmentFiles>,
    _lock: StoreLock,
}

// === impl MessageLogRepair ===

impl<'a> MessageLogRepair<'a> {
    fn begin(path: &'a Path) -> Result<Self, EmbeddedOpenError> {
        let file = path.join(INDEX_FILE_NAME);
        let lock =
            StoreLock::take(&file).map_err(|error| EmbeddedOpenError::from_lock(&file, error))?;
        let segments = SegmentFiles::new(Arc::new(FileSystemDirectory::new(path.to_owned())));
        let known = segments.check_versions().map_err(LogRecoveryError::from);
        known.map_err(|error| error.into_open_error(&file))?;
        let connection = match index::open(&file) {
            // The index is corrupt, and the next start rebuilds it. Continue with an empty one, which means that the
            // report cannot name the lost messages.
            Err(EmbeddedOpenError::Corrupt { .. }) => index::open(Path::new(":memory:"))?,
            other => other?,
        };
        Ok(Self {
            path,
            connection,
            folder: FileSystemDirectory::new(path.to_owned()),
            segments,
            _lock: lock,
        })
    }

    fn open_error(&self, error: LogRecoveryError) -> EmbeddedOpenError {
        error.into_open_error(&self.path.join(INDEX_FILE_NAME))
    }

    /// Scans the message log, and returns the report and the unreadable ranges.
    fn report(&self) -> Result<(MessageLogCheckReport, SegmentGapScan), EmbeddedOpenError> {
        let found = || -> Result<_, LogRecoveryError> {
            let list = self.segments.list().map_err(JournalError::from)?;
            let indexed = index::position(&self.connection)?;
            let scan = gaps::scan(&self.segments, &list, indexed)?;
            let mut losses = Vec::new();
            for gap in &scan.gaps {
                losses.push(self.loss(gap)?);
            }
            for number in index::missing_segments(&self.connection, &scan.begun)? {
                losses.push(self.missing(number)?);
            }
            let report = MessageLogCheckReport {
                segments: list.len(),
                records: scan.records,
                losses,
            };
            Ok((report, scan))
        };
        found().map_err(|error| self.open_error(error))
    }

    fn loss(&self, gap: &UnreadableSegmentRange) -> Result<UnreadableLogRange, LogRecoveryError> {
        let indexed = index::position(&self.connection)?.map(|position| position.place);
        Ok(UnreadableLogRange {
            file: file_name(gap.at.place.segment),
            from: gap.from(),
            bytes: u64::from(gap.to).saturating_sub(gap.from()),
            rows: index::lost(&self.connection, gap.at.place, gap.lost_end)?,
            uncertain: indexed.is_none_or(|indexed| indexed < gap.end()),
        })
    }

    /// Describes the loss of a whole segment file that the index still points to.
    fn missing(&self, number: u32) -> Result<UnreadableLogRange, LogRecoveryError> {
        let begin = RecordPosition {
            segment: number,
            offset: 0,
        };
        Ok(UnreadableLogRange {
            file: file_name(number),
            from: 0,
            bytes: 0,
            rows: index::lost(&self.connection, begin, u32::MAX)?,
            uncertain: false,
        })
    }

    /// Deletes the index rows that point into unreadable ranges, then overwrites those ranges with filler records.
    ///
    /// The order matters: if the repair is interrupted, the next one still finds the ranges, and no index row points
    /// to a filler.
    fn repair(
        &mut self,
        SegmentGapScan {
            gaps, end, begun, ..
        }: &SegmentGapScan,
    ) -> Result<(), LogRecoveryError> {
        // Index changes must be durable before the segments change.
        self.connection.pragma_update(None, "synchronous", "FULL")?;
        for gap in gaps {
            index::delete_rows_in_range(&mut self.connection, gap.at, gap.lost_end)?;
        }
        for number in index::missing_segments(&self.connection, begun)? {
            index::delete_rows_in_segment(&mut self.connection, number)?;
        }
        index::reset_position(&self.connection, begun, *end)?;
        index::obsolete::reset(&self.connection)?;
        for of_one in gaps.chunk_by(|one, other| one.at.place.segment == other.at.place.segment) {
            let Some(number) = of_one.first().map(|gap| gap.at.place.segment) else {
                continue;
            };
            let mut bytes = gaps::read_all(&self.segments, number)?;
            for gap in of_one {
                gap.fill(&mut bytes)?;
            }
            self.folder
                .replace(number, &bytes)
                .map_err(JournalError::from)?;
        }
        Ok(())
    }
}

// === impl MessageLogCheckReport ===

impl MessageLogCheckReport {
    /// Whether the message log is intact: no range is unreadable.
    pub fn is_intact(&self) -> bool {
        self.losses.is_empty()
    }
}

impl fmt::Display for MessageLogCheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (segments, records) = (self.segments, self.records);
        writeln!(f, "{records} records in {segments} files can be read")?;
        for loss in &self.losses {
            write!(f, "{loss}")?;
        }
        Ok(())
    }
}

impl fmt::Display for UnreadableLogRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            file, from, bytes, ..
        } = self;
        match bytes {
            0 => writeln!(f, "{file}: the file or its end is missing")?,
            _ => writeln!(
                f,
                "{file}: {bytes} bytes from byte {from} on cannot be read"
            )?,
        }
        for UnreadableMessage {
            account,
            id,
            archived,
            owed,
        } in &self.rows
        {
            let kept = match (archived, owed) {
                (true, true) => "archived and waiting for a client",
                (true, false) => "archived",
                (false, true) => "waiting for a client",
                (false, false) => "no longer archived or waiting",
            };
            writeln!(f, "{file}: {account} has lost message {id}, {kept}")?;
        }
        if self.uncertain {
            writeln!(
                f,
                "{file}: more messages may be lost: those of the last seconds were not indexed yet"
            )?;
        }
        Ok(())
    }
}
