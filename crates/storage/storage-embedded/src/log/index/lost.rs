//! Finds and deletes the index rows of messages whose records cannot be read.

use rusqlite::{Connection, TransactionBehavior};

use super::{account, apply, position, rows};
use crate::log::frame::RecordPosition;
use crate::log::journal::JournalPosition;
use crate::log::repair::UnreadableMessage;

/// Lists the indexed messages whose records start in the byte range `from..to` of a segment.
pub(crate) fn lost(
    connection: &Connection,
    from: RecordPosition,
    to: u32,
) -> rusqlite::Result<Vec<UnreadableMessage>> {
    let sql = "SELECT host, local, ord, salt, archived, owed
        FROM rows JOIN accounts ON accounts.number = rows.account
        WHERE segment = ?1 AND offset >= ?2 AND offset < ?3 AND host IS NOT NULL
        ORDER BY host, local, ord";
    let mut statement = connection.prepare_cached(sql)?;
    let mut found = statement.query((from.segment, from.offset, to))?;
    let mut rows = Vec::new();
    while let Some(row) = found.next()? {
        let (host, local): (String, String) = (row.get(0)?, row.get(1)?);
        let account = account(&host, &local);
        rows.push(UnreadableMessage {
            account: account.map_or(host, |account| account.as_str().to_owned()),
            id: super::query::id(row, 2)?,
            archived: row.get(4)?,
            owed: row.get(5)?,
        });
    }
    Ok(rows)
}

/// Deletes the index rows that point into a byte range of a segment. If indexing had stopped inside
/// that range, it will resume at the start of the range.
pub(crate) fn delete_rows_in_range(
    connection: &mut Connection,
    from: JournalPosition,
    to: u32,
) -> rusqlite::Result<()> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let RecordPosition { segment, offset } = from.place;
    let remembered = "UPDATE accounts SET (floor_ord, floor_salt) = (
            SELECT ord, salt FROM rows WHERE account = number ORDER BY ord DESC LIMIT 1
        ) WHERE number IN (
            SELECT account FROM rows WHERE segment = ?1 AND offset >= ?2 AND offset < ?3
        )";
    transaction.execute(remembered, (segment, offset, to))?;
    let sql = "DELETE FROM rows WHERE segment = ?1 AND offset >= ?2 AND offset < ?3";
    let gone = transaction.execute(sql, (segment, offset, to))?;
    let gone = i64::try_from(gone).unwrap_or(i64::MAX);
    rows::count(&transaction, [(segment, (0, -gone))])?;
    let inside =
        |place: RecordPosition| place.segment == segment && (offset..to).contains(&place.offset);
    if position(&transaction)?.is_some_and(|position| inside(position.place)) {
        apply::save_position(&transaction, from)?;
    }
    transaction.commit()
}

/// Deletes the index rows that point into a missing segment.
pub(crate) fn delete_rows_in_segment(
    connection: &mut Connection,
    number: u32,
) -> rusqlite::Result<()> {
    let from = JournalPosition {
        place: RecordPosition {
            segment: number,
            offset: 0,
        },
        chain: 0,
    };
    delete_rows_in_range(connection, from, u32::MAX)?;
    super::delete_segment_counts(connection, number)
}

/// If indexing had stopped in a segment that no longer exists, makes it resume at `end`, the end of
/// the message log. `there` lists the existing segments.
pub(crate) fn reset_position(
    connection: &Connection,
    there: &[u32],
    end: Option<JournalPosition>,
) -> rusqlite::Result<()> {
    let is_there = |position: JournalPosition| there.contains(&position.place.segment);
    if position(connection)?.is_none_or(is_there) {
        return Ok(());
    }
    match end {
        Some(end) => apply::save_position(connection, end),
        None => connection.execute("DELETE FROM state", []).map(drop),
    }
}

/// For each segment, the position of the last record that the index refers to.
pub(crate) fn last_record_positions(
    connection: &Connection,
) -> rusqlite::Result<Vec<RecordPosition>> {
    let mut statement =
        connection.prepare_cached("SELECT segment, max(offset) FROM rows GROUP BY segment")?;
    let place = |row: &rusqlite::Row<'_>| {
        Ok(RecordPosition {
            segment: row.get(0)?,
            offset: row.get(1)?,
        })
    };
    statement.query_map([], place)?.collect()
}

/// The segments that the index points to but that are not among the existing ones (`there`).
pub(crate) fn missing_segments(
    connection: &Connection,
    there: &[u32],
) -> rusqlite::Result<Vec<u32>> {
    let sql = "SELECT number FROM segments WHERE live > 0 ORDER BY number";
    let mut statement = connection.prepare_cached(sql)?;
    let numbers = statement.query_map([], |row| row.get(0))?;
    let numbers: Vec<u32> = numbers.collect::<rusqlite::Result<_>>()?;
    let missing = numbers.into_iter().filter(|number| !there.contains(number));
    Ok(missing.collect())
}
