//! Startup recovery: finds the end of the message log and replays it into the index. Rebuilds an unusable index.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rookery_storage::StoreError;
use rusqlite::{Connection, ErrorCode};

use super::disk;
use super::entry::MessageLogEntry;
use super::failure;
use super::frame::{self, RecordPosition};
use super::index::{self, IndexFileCopyStatus, IndexUpdater, LogEventWithPosition};
use super::journal::{
    JournalEndCheckResult, JournalError, JournalPosition, JournalWriter, SegmentFiles,
};
use crate::open::EmbeddedOpenError;

/// Records applied to the index per batch.
const REPLAY_BATCH: usize = 1 << 13;

/// Why the message log could not be recovered at startup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogRecoveryError {
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Open(EmbeddedOpenError),
    /// The index refers to a segment that is not there.
    #[error("the message log file {} is missing: restore from a backup; if you have none, run `rookery log repair`, which discards the messages that were in this file", disk::file_name(*.0))]
    MissingSegment(u32),
    /// The index is damaged, or belongs to another message log.
    #[error("{0}")]
    UnusableIndex(String),
}

/// Brings the index up to date with the segment files. Returns the index and the writer that appends new records.
pub(crate) fn recover(
    file: &Path,
    segments: &Arc<SegmentFiles>,
    segment_bytes: u32,
) -> Result<(Connection, JournalWriter), LogRecoveryError> {
    segments.check_versions()?;
    let as_it_is = || {
        let connection = index::open(file)?;
        check(&connection, file, segments)?;
        replay(connection, segments, segment_bytes)
    };
    let (connection, journal) = match as_it_is() {
        Err(error) if error.is_fixed_by_rebuild() => {
            tracing::warn!(
                reason = %error,
                "the message log index is unusable and will be rebuilt from the log files; startup takes longer"
            );
            index::remove(file).map_err(JournalError::from)?;
            replay(index::open(file)?, segments, segment_bytes)?
        }
        other => other?,
    };
    IndexFileCopyStatus::mark_in_use(&connection, file)?;
    Ok((connection, journal))
}

/// Checks that the index is intact and matches the segment files.
fn check(
    connection: &Connection,
    file: &Path,
    segments: &SegmentFiles,
) -> Result<(), LogRecoveryError> {
    let Some(position) = index::position(connection)? else {
        return Ok(());
    };
    let (list, found) = (
        segments.list()?,
        IndexFileCopyStatus::detect(connection, file)?,
    );
    // Only the segments that the index refers to must exist: compaction may have removed the others.
    if let Some(missing) = index::missing_segments(connection, &list)?.first() {
        if found == IndexFileCopyStatus::Original || list.is_empty() {
            return Err(LogRecoveryError::MissingSegment(*missing));
        }
        let begin = RecordPosition {
            segment: *missing,
            offset: 0,
        };
        log_missing_end(connection, begin);
        return Err(LogRecoveryError::unusable_index(
            "the index is newer than the log",
        ));
    }
    if !list.contains(&position.place.segment) {
        return Err(LogRecoveryError::unusable_index(
            "the index belongs to another log",
        ));
    }
    match segments.check_position(position)? {
        JournalEndCheckResult::Reached => index::check(file, found)?,
        JournalEndCheckResult::EndsEarly(end) => {
            log_missing_end(connection, end);
            return Err(LogRecoveryError::unusable_index(
                "the index is ahead of the log",
            ));
        }
        JournalEndCheckResult::Diverged => {
            return Err(LogRecoveryError::unusable_index(
                "the index belongs to another log",
            ));
        }
    }
    if found == IndexFileCopyStatus::Copied {
        // The files were copied from a running server, one at a time, so any segment may be shorter
        // than the index expects. Check that each segment has its last indexed record.
        for last in index::last_record_positions(connection)? {
            if segments.header(last)?.is_none() {
                return Err(LogRecoveryError::unusable_index(
                    "the index is newer than a part of the log",
                ));
            }
        }
    }
    Ok(())
}

/// Logs an error for a truncated message log, with the number of indexed messages that were in the missing part.
fn log_missing_end(connection: &Connection, from: RecordPosition) {
    let lost = index::lost(connection, from, u32::MAX);
    tracing::error!(
        file = disk::file_name(from.segment),
        byte = from.offset,
        messages = lost.map_or(0, |rows| rows.len()),
        "the message log is truncated: its newest messages are lost; to get them back, restore a backup that has them"
    );
}

/// Replays the unindexed records into the index, up to the end of the message log.
fn replay(
    mut connection: Connection,
    segments: &Arc<SegmentFiles>,
    segment_bytes: u32,
) -> Result<(Connection, JournalWriter), LogRecoveryError> {
    let mut applier = IndexUpdater::default();
    let indexed = index::position(&connection)?;
    let Some(from) = indexed.map_or_else(
        || first_record_position(segments),
        |indexed| Ok(Some(indexed)),
    )?
    else {
        let journal = JournalWriter::create(Arc::clone(segments), segment_bytes)?;
        applier.apply(&mut connection, &[], journal.end())?;
        return Ok((connection, journal));
    };
    if indexed.is_none() {
        tracing::warn!("rebuilding the message log index; this may take a while");
    }
    // The previous process may have exited before it synced these records. Sync them now, because the index and new
    // records will depend on them.
    segments.make_durable(from)?;
    applier.rebuilding = indexed.is_none();
    let mut changes = Vec::new();
    let mut replayed = 0;
    let mut records = segments.records(from);
    while let Some(record) = records.next()? {
        let event = MessageLogEntry::read(record.body)?.without_payload();
        changes.push(Arc::new(LogEventWithPosition {
            place: record.place,
            event,
        }));
        replayed += 1;
        if changes.len() == REPLAY_BATCH {
            applier.apply(&mut connection, &changes, record.next)?;
            changes.clear();
        }
    }
    let end = records.position();
    applier.apply(&mut connection, &changes, end)?;
    applier.rebuilding = false;
    applier.apply(&mut connection, &[], end)?;
    if replayed > 0 {
        tracing::info!(
            records = replayed,
            "startup recovery: added the most recent message log records to the index"
        );
    }
    let journal = JournalWriter::resume(Arc::clone(segments), segment_bytes, end)?;
    Ok((connection, journal))
}

/// The position of the first record; `None` if the message log is empty.
fn first_record_position(
    segments: &SegmentFiles,
) -> Result<Option<JournalPosition>, LogRecoveryError> {
    for number in segments.list()? {
        let beginning = segments.first_record_position(number)?;
        if beginning.is_some() {
            return Ok(beginning);
        }
        if segments.was_durable(number, 0)? {
            let place = RecordPosition {
                segment: number,
                offset: 0,
            };
            return Err(JournalError::Damaged(place).into());
        }
    }
    Ok(None)
}

// === impl LogRecoveryError ===

impl LogRecoveryError {
    fn unusable_index(reason: &str) -> Self {
        Self::UnusableIndex(reason.to_owned())
    }

    /// Whether rebuilding the index fixes this error.
    fn is_fixed_by_rebuild(&self) -> bool {
        match self {
            Self::UnusableIndex(_) => true,
            Self::Sqlite(error) => matches!(
                error.sqlite_error_code(),
                Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase)
            ),
            _ => false,
        }
    }

    /// Converts to the error that the operator sees at startup.
    pub(crate) fn into_open_error(self, path: &Path) -> EmbeddedOpenError {
        let path = path.to_owned();
        match self {
            Self::Open(error) => error,
            Self::Sqlite(source) => {
                EmbeddedOpenError::from_sqlite(&path, "replaying the log", source)
            }
            Self::Journal(JournalError::Io(error)) if error.kind() != io::ErrorKind::NotFound => {
                let reason = failure::of_journal(JournalError::Io(error)).to_string();
                EmbeddedOpenError::NotWritable { path, reason }
            }
            Self::Journal(JournalError::Damaged(place)) => EmbeddedOpenError::Corrupt {
                path: path.with_file_name(disk::file_name(place.segment)),
                finding: format!(
                    "there is damage at byte {}, followed by acknowledged messages; if you have no backup to restore, run `rookery log repair`, which discards the unreadable records",
                    place.offset
                ),
            },
            Self::Journal(JournalError::Newer { segment, version }) => EmbeddedOpenError::Newer {
                path: path.with_file_name(disk::file_name(segment)),
                found: version.into(),
                known: frame::VERSION.into(),
            },
            other => EmbeddedOpenError::Corrupt {
                path,
                finding: other.to_string(),
            },
        }
    }
}

impl From<io::Error> for LogRecoveryError {
    fn from(error: io::Error) -> Self {
        Self::Journal(error.into())
    }
}

impl From<EmbeddedOpenError> for LogRecoveryError {
    fn from(error: EmbeddedOpenError) -> Self {
        match error {
            EmbeddedOpenError::Corrupt { finding, .. } => Self::UnusableIndex(finding),
            other => Self::Open(other),
        }
    }
}
