//! Physical erasure of deleted message logs: overwrites messages that no other account shares, then removes their
//! index entries.
//!
//! Records are overwritten in place, so neighbouring records need not be copied and keep their positions.

use std::collections::BTreeSet;

use bytes::Bytes;
use rookery_storage::StoreError;
use rusqlite::Connection;

use super::compaction::row_pointing_to;
use super::entry::{MessageLogEntry, MessageLogEvent};
use super::failure;
use super::frame::RecordPosition;
use super::index::{self, IndexRowsToErase};
use super::journal::{JournalError, SegmentFiles};

/// Maximum messages removed from the index per erasure step.
const ROWS_PER_STEP: usize = 2000;
/// Maximum segments overwritten per erasure step; each segment needs a sync.
const SEGMENTS_PER_STEP: usize = 32;

/// Erases one batch of deleted messages from the disk. `durable` is the log position up to which the index is known to
/// survive a power loss.
pub(crate) fn step(
    connection: &mut Connection,
    segments: &SegmentFiles,
    durable: &mut Option<RecordPosition>,
) -> Result<(), StoreError> {
    let some =
        index::erased(connection, ROWS_PER_STEP, SEGMENTS_PER_STEP).map_err(failure::of_sqlite)?;
    let Some(some) = some else { return Ok(()) };
    // Sync the index before overwriting any record. A crash could leave a record half overwritten, which is harmless
    // only if the index covers it: recovery reads only the records that are not indexed.
    if some.places.iter().max() >= durable.as_ref() {
        let position = index::position(connection).map_err(failure::of_sqlite)?;
        let moved = index::checkpoint(connection).map_err(failure::of_sqlite)?;
        if !moved.is_complete {
            return Ok(());
        }
        *durable = position.map(|position| position.place);
    }
    overwrite(connection, segments, &some)?;
    index::delete_erased_rows(connection, &some).map_err(failure::of_sqlite)
}

/// Overwrites the records of erased messages with fillers (dummy records), unless another account still needs them.
fn overwrite(
    connection: &Connection,
    segments: &SegmentFiles,
    some: &IndexRowsToErase,
) -> Result<(), StoreError> {
    let mut written = BTreeSet::new();
    for place in &some.places {
        let is_needed = match segments.read(*place) {
            Ok(record) => is_needed(connection, record, *place)?,
            // The record is unreadable, perhaps because an earlier erasure was interrupted. Ask the
            // index instead whether any account still needs the message.
            Err(JournalError::Damaged(_)) => {
                let rows = index::lost(connection, *place, place.offset.saturating_add(1));
                !rows.map_err(failure::of_sqlite)?.is_empty()
            }
            Err(error) => return Err(failure::of_journal(error)),
        };
        if !is_needed
            && segments
                .overwrite_with_filler(*place)
                .map_err(failure::of_io)?
        {
            written.insert(place.segment);
        }
    }
    for segment in written {
        let synced = segments.get(segment).and_then(|file| file.sync());
        synced.map_err(failure::of_io)?;
    }
    Ok(())
}

/// Whether a record must not be overwritten: it is not a message, or another account still has the message in its
/// archive or awaiting delivery.
fn is_needed(
    connection: &Connection,
    record: Bytes,
    place: RecordPosition,
) -> Result<bool, StoreError> {
    let MessageLogEvent::Message(message) = MessageLogEntry::read(record)? else {
        return Ok(true);
    };
    for row in &message.rows {
        if row_pointing_to(connection, row, place)?
            .is_some_and(|found| found.archived || found.owed)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
