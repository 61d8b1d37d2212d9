//! The queue of records that may no longer be needed, and the progress of the search for those that it lacks.

use std::ops::Range;

use rusqlite::{Connection, OptionalExtension, Row};

use super::signed;
use crate::log::frame::RecordPosition;

fn place(row: &Row<'_>, column: usize) -> rusqlite::Result<RecordPosition> {
    Ok(RecordPosition {
        segment: row.get(column)?,
        offset: row.get(column + 1)?,
    })
}

/// Queues a record. A trigger does that for each deleted row.
pub(crate) fn push(connection: &Connection, place: RecordPosition) -> rusqlite::Result<()> {
    let mut insert = connection.prepare_cached("INSERT OR IGNORE INTO obsolete VALUES (?1, ?2)")?;
    insert.execute((place.segment, place.offset)).map(drop)
}

/// The first queued records, in log order.
pub(crate) fn first(
    connection: &Connection,
    limit: usize,
) -> rusqlite::Result<Vec<RecordPosition>> {
    let sql = "SELECT segment, offset FROM obsolete ORDER BY segment, offset LIMIT ?1";
    let mut select = connection.prepare_cached(sql)?;
    select
        .query_map([signed(limit as u64)], |row| place(row, 0))?
        .collect()
}

/// Removes the records up to and including `last` from the queue.
pub(crate) fn remove_through(
    connection: &Connection,
    last: RecordPosition,
) -> rusqlite::Result<()> {
    let sql = "DELETE FROM obsolete WHERE (segment, offset) <= (?1, ?2)";
    let mut delete = connection.prepare_cached(sql)?;
    delete.execute((last.segment, last.offset)).map(drop)
}

/// The part of the log that is still to be searched.
pub(crate) fn unswept(connection: &Connection) -> rusqlite::Result<Option<Range<RecordPosition>>> {
    let sql = "SELECT * FROM unswept WHERE (segment, offset) < (end_segment, end_offset)";
    let range = |row: &Row<'_>| Ok(place(row, 0)?..place(row, 2)?);
    connection
        .prepare_cached(sql)?
        .query_row([], range)
        .optional()
}

/// Records that the search continues at `next`.
pub(crate) fn mark_swept(connection: &Connection, next: RecordPosition) -> rusqlite::Result<()> {
    let mut update = connection.prepare_cached("UPDATE unswept SET segment = ?1, offset = ?2")?;
    update.execute((next.segment, next.offset)).map(drop)
}

/// Replaces the queue by a search of the whole log, because its positions may no longer be those of records.
pub(crate) fn reset(connection: &Connection) -> rusqlite::Result<()> {
    connection.execute_batch(
        "DELETE FROM unswept; INSERT INTO unswept SELECT 0, 0, segment, offset FROM state; DELETE FROM obsolete",
    )
}
