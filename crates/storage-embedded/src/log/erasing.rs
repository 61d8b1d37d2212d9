//! Physical erasure of deleted message logs: overwrites messages that no other account shares, then removes their
//! index entries.
//!
//! Records are overwritten in place, so neighbouring records need not be copied and keep their positions.

use std::collections::BTreeSet;

use bytes::Bytes;
use rookery_storage::StoreError;
use rusqlite::Connection;

use super::compaction::referring;
use super::entry::{Entry, Event};
use super::failure;
use super::frame::RecordPosition;
use super::index::{self, ErasedRows};
use super::journal::{JournalError, Segments};

/// Maximum messages removed from the index per erasure step.
const ROWS_PER_STEP: usize = 2000;
/// Maximum segments overwritten per erasure step; each segment needs a sync.
const SEGMENTS_PER_STEP: usize = 32;

/// Erases one batch of deleted messages. `durable` is the position up to which the index is known to survive a power
/// loss.
pub(crate) fn step(
    connection: &mut Connection,
    segments: &Segments,
    durable: &mut Option<RecordPosition>,
) -> Result<(), StoreError> {
    let some =
        index::erased(connection, ROWS_PER_STEP, SEGMENTS_PER_STEP).map_err(failure::of_sqlite)?;
    let Some(some) = some else { return Ok(()) };
    // Checkpoint the index first, so that recovery never replays a record that is half overwritten.
    if some.places.iter().max() >= durable.as_ref() {
        let position = index::position(connection).map_err(failure::of_sqlite)?;
        let moved = index::checkpoint(connection).map_err(failure::of_sqlite)?;
        if !moved.all {
            return Ok(());
        }
        *durable = position.map(|position| position.place);
    }
    overwrite(connection, segments, &some)?;
    index::forget_erased(connection, &some).map_err(failure::of_sqlite)
}

/// Overwrites the records of erased messages with fillers, unless another account still needs them.
fn overwrite(
    connection: &Connection,
    segments: &Segments,
    some: &ErasedRows,
) -> Result<(), StoreError> {
    let mut written = BTreeSet::new();
    for place in &some.places {
        let is_needed = match segments.read(*place) {
            Ok(record) => is_needed(connection, record, *place)?,
            // An interrupted erasure may have left the record half overwritten, so ask the index whether it is needed.
            Err(JournalError::Damaged(_)) => {
                let rows = index::lost(connection, *place, place.offset.saturating_add(1));
                !rows.map_err(failure::of_sqlite)?.is_empty()
            }
            Err(error) => return Err(failure::of_journal(error)),
        };
        if !is_needed && segments.blank(*place).map_err(failure::of_io)? {
            written.insert(place.segment);
        }
    }
    for segment in written {
        let synced = segments.get(segment).and_then(|file| file.sync());
        synced.map_err(failure::of_io)?;
    }
    Ok(())
}

/// Whether a record must stay: it is not a message, or another account has it archived or awaiting delivery.
fn is_needed(
    connection: &Connection,
    record: Bytes,
    place: RecordPosition,
) -> Result<bool, StoreError> {
    let Event::Message(message) = Entry::read(record)? else {
        return Ok(true);
    };
    for row in &message.rows {
        if referring(connection, row, place)?.is_some_and(|found| found.archived || found.owed) {
            return Ok(true);
        }
    }
    Ok(false)
}
