//! Removal from the index: expired and surplus messages, erased message logs, and unreferenced segments.

use std::collections::HashMap;

use rookery_storage::message_log::{MessageRetention, RetentionOutcome, StoredMessageId};
use rusqlite::{Connection, OptionalExtension, TransactionBehavior, params};

use super::query::IndexedAccount;
use super::{obsolete, rows, signed};
use crate::log::frame::RecordPosition;

/// A segment is compacted when less than 1/`COMPACTION_RATIO` of its messages are still needed.
const COMPACTION_RATIO: i64 = 4;

/// Segments whose space can be reclaimed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReclaimableSegments {
    /// Segments that the index no longer refers to, which can be removed.
    pub(crate) empty: Vec<u32>,
    /// A segment with few messages that are still needed, which is worth compacting.
    pub(crate) sparse: Option<u32>,
}

/// Which of an account's messages a retention query selects: archived, undelivered, neither, or all. The choice also
/// determines the SQL index that the query uses.
#[derive(Clone, Copy, Debug)]
enum RetentionRowFilter {
    Archived,
    Owed,
    NeitherArchivedNorOwed,
    All,
}

/// An account's oldest messages in the index: those whose id has a sort key less than `below`.
#[derive(Clone, Copy, Debug)]
struct AccountRowRange {
    account: i64,
    below: i64,
}

/// Takes messages out of an account's archive, and returns how many were in it. Retention deletes their rows later.
pub(crate) fn unarchive(
    connection: &mut Connection,
    account: &str,
    ids: &[StoredMessageId],
) -> rusqlite::Result<usize> {
    // Only the index records this, so it must survive a power loss.
    connection.pragma_update(None, "synchronous", "FULL")?;
    let removed = clear_archived(connection, account, ids);
    connection.pragma_update(None, "synchronous", "NORMAL")?;
    removed
}

fn clear_archived(
    connection: &mut Connection,
    account: &str,
    ids: &[StoredMessageId],
) -> rusqlite::Result<usize> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let (number, mut removed) = (IndexedAccount::read(&transaction, account)?.number, 0);
    let sql = "UPDATE rows SET archived = 0 WHERE account = ?1 AND ord = ?2 AND salt = ?3 AND archived = 1
        RETURNING segment, offset";
    for id in ids {
        let row = (number, signed(id.order()), id.salt().cast_signed());
        let found = transaction
            .prepare_cached(sql)?
            .query_row(row, |row| row.try_into());
        if let Some((segment, offset)) = found.optional()? {
            obsolete::push(&transaction, RecordPosition { segment, offset })?;
            removed += 1;
        }
    }
    transaction.commit()?;
    Ok(removed)
}

/// Runs one step of retention on an account's message log.
pub(crate) fn trim(
    connection: &mut Connection,
    account: &str,
    retention: &MessageRetention,
    limit: usize,
) -> rusqlite::Result<RetentionOutcome> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let Some(number) = IndexedAccount::read(&transaction, account)?.number else {
        return Ok(RetentionOutcome::default());
    };
    let limit = i64::try_from(limit).unwrap_or(i64::MAX);
    let rows_below = |below| AccountRowRange {
        account: number,
        below,
    };
    let oldest = archive_end(&transaction, number, retention)?;
    let removed = clear_flags(
        &transaction,
        RetentionRowFilter::Archived,
        rows_below(oldest),
        limit,
    )?;
    let left = limit.saturating_sub(i64::try_from(removed).unwrap_or(i64::MAX));
    let owed = signed(retention.oldest_owed());
    let lost = expire_owed(&transaction, rows_below(owed), left)?;
    let remembered = signed(retention.oldest_deduplicated());
    delete_rows(
        &transaction,
        RetentionRowFilter::NeitherArchivedNorOwed,
        rows_below(remembered),
        limit,
    )?;
    let more = [
        (RetentionRowFilter::Archived, oldest),
        (RetentionRowFilter::Owed, owed),
        (RetentionRowFilter::NeitherArchivedNorOwed, remembered),
    ];
    let mut trimmed = RetentionOutcome {
        removed,
        lost,
        has_more: false,
    };
    for (which, below) in more {
        trimmed.has_more |= has_rows_below(&transaction, which, rows_below(below))?;
    }
    transaction.commit()?;
    Ok(trimmed)
}

/// Computes the retention cutoff for an account's archive, from the limits on age and on the number
/// of messages. Messages whose id has a sort key below the cutoff must be removed.
fn archive_end(
    connection: &Connection,
    account: i64,
    retention: &MessageRetention,
) -> rusqlite::Result<i64> {
    let by_age = signed(retention.oldest_archived());
    let Ok(rows) = i64::try_from(retention.max_archived_rows) else {
        return Ok(by_age);
    };
    let sql = "SELECT ord FROM rows WHERE account = ?1 AND archived = 1
        ORDER BY ord DESC LIMIT 1 OFFSET ?2";
    let mut statement = connection.prepare_cached(sql)?;
    let surplus: Option<i64> = statement
        .query_row((account, rows), |row| row.get(0))
        .optional()?;
    Ok(surplus.map_or(by_age, |newest| by_age.max(newest.saturating_add(1))))
}

/// Clears the flag that `which` selects ("archived", "awaiting delivery", or both) on up to `limit`
/// of the oldest messages in `range`.
fn clear_flags(
    connection: &Connection,
    which: RetentionRowFilter,
    range: AccountRowRange,
    limit: i64,
) -> rusqlite::Result<usize> {
    let what = match which {
        RetentionRowFilter::Archived => "archived = 0",
        RetentionRowFilter::Owed => "owed = 0",
        RetentionRowFilter::NeitherArchivedNorOwed | RetentionRowFilter::All => {
            "archived = 0, owed = 0"
        }
    };
    let rows = which.rows();
    let sql = format!(
        "UPDATE rows SET {what} WHERE account = ?1 AND ord IN
            (SELECT ord FROM {rows} AND ord < ?2 ORDER BY ord LIMIT ?3)"
    );
    connection
        .prepare_cached(&sql)?
        .execute((range.account, range.below, limit))
}

/// Stops delivery of expired undelivered messages. Returns how many of them are not in the archive, and so are lost.
fn expire_owed(
    connection: &Connection,
    range: AccountRowRange,
    limit: i64,
) -> rusqlite::Result<usize> {
    let rows = RetentionRowFilter::Owed.rows();
    let sql = format!(
        "UPDATE rows SET owed = 0 WHERE account = ?1 AND ord IN
            (SELECT ord FROM {rows} AND ord < ?2 ORDER BY ord LIMIT ?3)
            RETURNING archived"
    );
    let mut statement = connection.prepare_cached(&sql)?;
    let given_up = statement.query_map((range.account, range.below, limit), |row| {
        row.get::<_, bool>(0)
    })?;
    let archived: Vec<bool> = given_up.collect::<Result<_, _>>()?;
    Ok(archived.iter().filter(|archived| !**archived).count())
}

fn has_rows_below(
    connection: &Connection,
    which: RetentionRowFilter,
    range: AccountRowRange,
) -> rusqlite::Result<bool> {
    let rows = which.rows();
    let sql = format!("SELECT EXISTS (SELECT 1 FROM {rows} AND ord < ?2)");
    let mut statement = connection.prepare_cached(&sql)?;
    statement.query_row((range.account, range.below), |row| row.get(0))
}

/// Deletes the account's oldest index rows that match `which`. Remembers the highest deleted message id, so that new
/// messages still get higher ids.
fn delete_rows(
    connection: &Connection,
    which: RetentionRowFilter,
    range: AccountRowRange,
    limit: i64,
) -> rusqlite::Result<i64> {
    let rows = which.rows();
    let sql = format!(
        "DELETE FROM rows WHERE account = ?1 AND ord IN
            (SELECT ord FROM {rows} AND ord < ?2 ORDER BY ord LIMIT ?3)
            RETURNING ord, salt, segment"
    );
    let mut statement = connection.prepare_cached(&sql)?;
    let mut gone = statement.query((range.account, range.below, limit))?;
    let mut segments: HashMap<u32, (i64, i64)> = HashMap::new();
    let mut highest: Option<StoredMessageId> = None;
    while let Some(row) = gone.next()? {
        let (order, salt): (i64, i64) = (row.get(0)?, row.get(1)?);
        let id = StoredMessageId::from_halves(order.cast_unsigned(), salt.cast_unsigned());
        highest = highest.max(Some(id));
        segments.entry(row.get(2)?).or_default().1 -= 1;
    }
    let deleted = segments.values().map(|(_, live)| -live).sum();
    rows::count(connection, segments)?;
    if let Some(id) = highest {
        let sql = "UPDATE accounts SET floor_ord = ?2, floor_salt = ?3
            WHERE number = ?1 AND floor_ord < ?2";
        let (order, salt) = (signed(id.order()), id.salt().cast_signed());
        connection
            .prepare_cached(sql)?
            .execute(params![range.account, order, salt])?;
    }
    Ok(deleted)
}

/// Deletes up to `limit` index rows of erased message logs, and each such log's entry once its last row is gone.
pub(crate) fn delete_erased_rows(
    connection: &mut Connection,
    limit: usize,
) -> rusqlite::Result<()> {
    let (transaction, mut left) = (connection.transaction()?, signed(limit as u64));
    let sql = "SELECT number FROM accounts WHERE host IS NULL LIMIT ?1";
    let accounts: Vec<i64> = (transaction.prepare_cached(sql)?)
        .query_map([left], |row| row.get(0))?
        .collect::<Result<_, _>>()?;
    for account in accounts {
        let range = AccountRowRange {
            account,
            below: i64::MAX,
        };
        left -= delete_rows(&transaction, RetentionRowFilter::All, range, left)?;
        if left == 0 {
            break;
        }
        let sql = "DELETE FROM accounts WHERE number = ?1";
        transaction.prepare_cached(sql)?.execute([account])?;
    }
    transaction.commit()
}

/// Finds the segments that can be removed, and the first that is worth compacting.
pub(crate) fn reclaimable_segments(
    connection: &Connection,
    segments: impl IntoIterator<Item = u32>,
) -> rusqlite::Result<ReclaimableSegments> {
    let sql = "SELECT total, live FROM segments WHERE number = ?1";
    let mut statement = connection.prepare_cached(sql)?;
    let mut spare = ReclaimableSegments::default();
    for number in segments {
        let counts = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, row.get(1)?));
        let counts: Option<(i64, i64)> = statement.query_row([number], counts).optional()?;
        match counts.unwrap_or_default() {
            (_, 0) => spare.empty.push(number),
            (total, live) if live.saturating_mul(COMPACTION_RATIO) < total => {
                spare.sparse = spare.sparse.or(Some(number));
            }
            _ => {}
        }
    }
    Ok(spare)
}

/// Deletes the message counts and the queued obsolete records of a segment that was removed.
pub(crate) fn delete_segment_counts(connection: &Connection, number: u32) -> rusqlite::Result<()> {
    for sql in [
        "DELETE FROM segments WHERE number = ?1",
        "DELETE FROM obsolete WHERE segment = ?1",
    ] {
        connection.prepare_cached(sql)?.execute([number])?;
    }
    Ok(())
}

// === impl RetentionRowFilter ===

impl RetentionRowFilter {
    /// The SQL table and condition that select these index rows. The statement's first parameter must be the account.
    fn rows(self) -> &'static str {
        match self {
            Self::All => "rows WHERE account = ?1",
            Self::Archived => "rows WHERE account = ?1 AND archived = 1",
            Self::Owed => "rows INDEXED BY rows_owed WHERE account = ?1 AND owed = 1",
            Self::NeitherArchivedNorOwed => {
                "rows INDEXED BY rows_kept_no_more WHERE account = ?1 AND archived = 0 AND owed = 0"
            }
        }
    }
}
