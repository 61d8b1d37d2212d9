//! Physical erasure: overwrites the records of replaced, removed, expired and erased messages.
//!
//! The index queues each record that may have become obsolete. Records are overwritten in place, so neighbouring records
//! need not be copied and keep their positions.

use std::io;

use bytes::Bytes;
use rookery_storage::StoreError;
use rusqlite::Connection;

use super::compaction::row_pointing_to;
use super::entry::{MessageLogEntry, MessageLogEvent};
use super::failure;
use super::frame::{HEADER_LEN, RecordPosition};
use super::index::{self, obsolete};
use super::journal::{JournalError, JournalPosition, SegmentFiles};

/// Maximum records per erasure step.
const RECORDS_PER_STEP: usize = 2000;
/// Maximum segments overwritten per erasure step; each segment needs a sync.
const SEGMENTS_PER_STEP: usize = 32;

/// Erases one batch of obsolete records from the disk.
pub(crate) fn step(connection: &mut Connection, segments: &SegmentFiles) -> Result<(), StoreError> {
    index::delete_erased_rows(connection, RECORDS_PER_STEP).map_err(failure::of_sqlite)?;
    let places = obsolete::first(connection, RECORDS_PER_STEP).map_err(failure::of_sqlite)?;
    // After a complete checkpoint, neither a reader's snapshot nor the index after a power loss needs these records.
    // A crash may leave one half overwritten, which is harmless: recovery reads only the records that are not indexed.
    if places.is_empty()
        || !index::checkpoint(connection)
            .map_err(failure::of_sqlite)?
            .is_complete
    {
        return Ok(());
    }
    let mut done = None;
    for some in places
        .chunk_by(|one, other| one.segment == other.segment)
        .take(SEGMENTS_PER_STEP)
    {
        overwrite(connection, segments, some)?;
        done = some.last();
    }
    done.map_or(Ok(()), |last| obsolete::remove_through(connection, *last))
        .map_err(failure::of_sqlite)
}

/// Overwrites those records of one segment that no account needs with fillers (dummy records).
fn overwrite(
    connection: &Connection,
    segments: &SegmentFiles,
    places: &[RecordPosition],
) -> Result<(), StoreError> {
    let mut written = None;
    for &place in places {
        let is_needed = match segments.read(place) {
            Ok(record) => is_needed(connection, record, place)?,
            // An earlier erasure may have been interrupted.
            Err(JournalError::Damaged(_)) => covers_needed_data(connection, segments, place)?,
            Err(JournalError::Io(error)) if error.kind() == io::ErrorKind::NotFound => break,
            Err(error) => return Err(failure::of_journal(error)),
        };
        if !is_needed
            && segments
                .overwrite_with_filler(place)
                .map_err(failure::of_io)?
        {
            written = Some(place.segment);
        }
    }
    written
        .map_or(Ok(()), |it| segments.get(it)?.sync())
        .map_err(failure::of_io)
}

/// Whether a damaged record, by the length in its header, reaches a needed message or the unindexed end of the log.
fn covers_needed_data(
    connection: &Connection,
    segments: &SegmentFiles,
    place: RecordPosition,
) -> Result<bool, StoreError> {
    let Some(header) = segments.header(place).map_err(failure::of_io)? else {
        return Ok(true);
    };
    let length = u32::try_from(HEADER_LEN + header.length).unwrap_or(u32::MAX);
    let end = RecordPosition {
        offset: place.offset.saturating_add(length),
        ..place
    };
    let indexed = index::position(connection).map_err(failure::of_sqlite)?;
    let rows = index::lost(connection, place, end.offset).map_err(failure::of_sqlite)?;
    Ok(indexed.is_none_or(|it| it.place < end) || rows.iter().any(|it| it.archived || it.owed))
}

/// Searches the next records of the part of the log whose obsolete records were never queued, and queues them.
pub(crate) fn sweep(
    connection: &mut Connection,
    segments: &SegmentFiles,
) -> Result<(), StoreError> {
    let Some(unswept) = obsolete::unswept(connection).map_err(failure::of_sqlite)? else {
        return Ok(());
    };
    let transaction = connection.transaction().map_err(failure::of_sqlite)?;
    let mut next = unswept.end;
    if let Some(from) = sweep_position(segments, unswept.start).map_err(failure::of_io)? {
        let mut records = segments.records(from);
        for _ in 0..RECORDS_PER_STEP {
            let (segment, record) = (records.position().place.segment, records.next());
            let record = record.map_err(failure::of_journal)?;
            let Some(record) = record.filter(|it| it.place < unswept.end) else {
                // Damage ends only the search of its segment.
                next = RecordPosition {
                    segment: segment.saturating_add(1),
                    offset: 0,
                };
                break;
            };
            next = record.next.place;
            if !is_needed(&transaction, record.body, record.place)? {
                obsolete::push(&transaction, record.place).map_err(failure::of_sqlite)?;
            }
        }
    }
    let saved = obsolete::mark_swept(&transaction, next).and_then(|()| transaction.commit());
    saved.map_err(failure::of_sqlite)
}

/// The record at `place`, or else the first one after it.
fn sweep_position(
    segments: &SegmentFiles,
    place: RecordPosition,
) -> io::Result<Option<JournalPosition>> {
    for segment in segments.list()? {
        if segment > place.segment || (segment == place.segment && place.offset == 0) {
            return segments.first_record_position(segment);
        }
        if segment == place.segment
            && let Some(header) = segments.header(place)?
        {
            let chain = header.previous_checksum;
            return Ok(Some(JournalPosition { place, chain }));
        }
    }
    Ok(None)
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
