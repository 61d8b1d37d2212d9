//! Startup recovery: finds the end of the message log and replays it into the index. Rebuilds an unusable index.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rookery_storage::StoreError;
use rusqlite::{Connection, ErrorCode};

use super::disk;
use super::entry::Entry;
use super::failure;
use super::frame::{self, RecordPosition};
use super::index::{self, Change, IndexFileState, IndexUpdater};
use super::journal::{Journal, JournalError, Position, PositionCheck, Segments};
use crate::open::OpenError;

/// Records applied to the index per batch.
const REPLAY_BATCH: usize = 1 << 13;

/// Why the message log could not be recovered at startup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoveryError {
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Open(OpenError),
    /// The index refers to a segment that is not there.
    #[error("the file {} is missing; without a backup, `rookery log repair` discards the messages that were in it", disk::file_name(*.0))]
    Missing(u32),
    /// The index is damaged, or belongs to another message log.
    #[error("{0}")]
    Unfit(String),
}

/// Returns the up-to-date index and the journal, ready for writing.
pub(crate) fn recover(
    file: &Path,
    segments: &Arc<Segments>,
    segment_bytes: u32,
) -> Result<(Connection, Journal), RecoveryError> {
    segments.check_versions()?;
    let as_it_is = || {
        let connection = index::open(file)?;
        check(&connection, file, segments)?;
        follow(connection, segments, segment_bytes)
    };
    let (connection, journal) = match as_it_is() {
        Err(error) if error.is_of_index() => {
            tracing::warn!(
                reason = %error,
                "the index of the message log cannot be used and will be rebuilt"
            );
            index::remove(file).map_err(JournalError::from)?;
            follow(index::open(file)?, segments, segment_bytes)?
        }
        other => other?,
    };
    IndexFileState::begin(&connection, file)?;
    Ok((connection, journal))
}

/// Checks that the index is intact and matches the segment files.
fn check(connection: &Connection, file: &Path, segments: &Segments) -> Result<(), RecoveryError> {
    let Some(position) = index::position(connection)? else {
        return Ok(());
    };
    let (list, found) = (segments.list()?, IndexFileState::found(connection, file)?);
    // Only referenced segments must exist: the others may have been removed by compaction.
    if let Some(missing) = index::missing(connection, &list)?.first() {
        if found == IndexFileState::Original || list.is_empty() {
            return Err(RecoveryError::Missing(*missing));
        }
        let begin = RecordPosition {
            segment: *missing,
            offset: 0,
        };
        log_missing_end(connection, begin);
        return Err(RecoveryError::unfit("the index is newer than the log"));
    }
    if !list.contains(&position.place.segment) {
        return Err(RecoveryError::unfit("the index belongs to another log"));
    }
    match segments.check_position(position)? {
        PositionCheck::Reached => index::check(file, found)?,
        PositionCheck::EndsEarly(end) => {
            log_missing_end(connection, end);
            return Err(RecoveryError::unfit("the index is ahead of the log"));
        }
        PositionCheck::Diverged => {
            return Err(RecoveryError::unfit("the index belongs to another log"));
        }
    }
    if found == IndexFileState::Copied {
        // The segments were also copied one by one, so one may be truncated even though a later one exists.
        for last in index::last_places(connection)? {
            if segments.header(last)?.is_none() {
                return Err(RecoveryError::unfit(
                    "the index is newer than a part of the log",
                ));
            }
        }
    }
    Ok(())
}

/// Logs that the end of the message log is missing, with the number of indexed messages that were in that part.
fn log_missing_end(connection: &Connection, from: RecordPosition) {
    let lost = index::lost(connection, from, u32::MAX);
    tracing::error!(
        file = disk::file_name(from.segment),
        byte = from.offset,
        messages = lost.map_or(0, |rows| rows.len()),
        "the end of the message log is missing"
    );
}

/// Replays the unindexed records into the index, up to the end of the message log.
fn follow(
    mut connection: Connection,
    segments: &Arc<Segments>,
    segment_bytes: u32,
) -> Result<(Connection, Journal), RecoveryError> {
    let mut applier = IndexUpdater::default();
    let indexed = index::position(&connection)?;
    let Some(from) = indexed.map_or_else(|| beginning(segments), |indexed| Ok(Some(indexed)))?
    else {
        let journal = Journal::begin(Arc::clone(segments), segment_bytes)?;
        applier.apply(&mut connection, &[], journal.end())?;
        return Ok((connection, journal));
    };
    if indexed.is_none() {
        tracing::warn!("rebuilding the message log index; this may take a while");
    }
    // The records may not be durable yet, and later writes depend on them.
    segments.settle(from)?;
    applier.rebuilding = indexed.is_none();
    let mut changes = Vec::new();
    let mut replayed = 0;
    let mut records = segments.records(from);
    while let Some(record) = records.next()? {
        let event = Entry::read(record.body)?.without_payload();
        changes.push(Arc::new(Change {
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
            "replayed the end of the message log into its index"
        );
    }
    let journal = Journal::resume(Arc::clone(segments), segment_bytes, end)?;
    Ok((connection, journal))
}

/// The position of the first record; `None` if the message log is empty.
fn beginning(segments: &Segments) -> Result<Option<Position>, RecoveryError> {
    for number in segments.list()? {
        let beginning = segments.beginning(number)?;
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

// === impl RecoveryError ===

impl RecoveryError {
    fn unfit(reason: &str) -> Self {
        Self::Unfit(reason.to_owned())
    }

    /// Whether rebuilding the index fixes this error.
    fn is_of_index(&self) -> bool {
        match self {
            Self::Unfit(_) => true,
            Self::Sqlite(error) => matches!(
                error.sqlite_error_code(),
                Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase)
            ),
            _ => false,
        }
    }

    /// Converts to the error that the operator sees at startup.
    pub(crate) fn into_open_error(self, path: &Path) -> OpenError {
        let path = path.to_owned();
        match self {
            Self::Open(error) => error,
            Self::Sqlite(source) => OpenError::from_sqlite(&path, "replaying the log", source),
            Self::Journal(JournalError::Io(error)) if error.kind() != io::ErrorKind::NotFound => {
                let reason = failure::of_journal(JournalError::Io(error)).to_string();
                OpenError::NotWritable { path, reason }
            }
            Self::Journal(JournalError::Damaged(place)) => OpenError::Corrupt {
                path: path.with_file_name(disk::file_name(place.segment)),
                finding: format!(
                    "there is damage at byte {}, followed by acknowledged messages; without a backup, `rookery log repair` discards the unreadable records",
                    place.offset
                ),
            },
            Self::Journal(JournalError::Newer { segment, version }) => OpenError::Newer {
                path: path.with_file_name(disk::file_name(segment)),
                found: version.into(),
                known: frame::VERSION.into(),
            },
            other => OpenError::Corrupt {
                path,
                finding: other.to_string(),
            },
        }
    }
}

impl From<io::Error> for RecoveryError {
    fn from(error: io::Error) -> Self {
        Self::Journal(error.into())
    }
}

impl From<OpenError> for RecoveryError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Corrupt { finding, .. } => Self::Unfit(finding),
            other => Self::Open(other),
        }
    }
}
