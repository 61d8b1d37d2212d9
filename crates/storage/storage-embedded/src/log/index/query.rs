//! Queries on the message log's index. Their running time depends on the size of the result, not on the log's size.
//!
//! SQLite has no statistics on the rows and would choose full scans, so each statement names the SQL index it needs.

use std::collections::HashMap;

use rookery_stanza::{BareJid, Jid};
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, ArchivePageQuery, MAX_ORIGIN_SCAN, MessageIdDigest,
    StanzaDedupId, StoredMessageId,
};
use rusqlite::types::Value;
use rusqlite::{Connection, OptionalExtension, Row, params_from_iter};

use super::{account, hash, signed, split_jid};
use crate::log::frame::RecordPosition;

/// Index entry of a stored message: its id, the position of its record, and whether it is archived or awaits delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageIndexEntry {
    pub(crate) id: StoredMessageId,
    pub(crate) place: RecordPosition,
    pub(crate) archived: bool,
    pub(crate) owed: bool,
}

/// An account's entry in the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IndexedAccount {
    /// The account's key in the `accounts` table; `None` if it has no message log.
    pub(crate) number: Option<i64>,
    /// The epoch (fencing token) of the actor that last opened the account's message log.
    pub(crate) epoch: u64,
    /// The id of the last message that was ever appended for the account.
    pub(crate) last: Option<StoredMessageId>,
    /// The largest gap between a message's receive time and the later timestamp in its id, in
    /// milliseconds. Such a gap arises when the clock is set back, because ids must keep rising.
    max_id_lead: u64,
}

/// Conditions and direction of an archive query.
#[derive(Clone, Debug)]
pub(crate) struct ArchiveIndexQuery {
    /// Exclusive lower bound for the sort key of message ids.
    after: i64,
    /// Exclusive upper bound for the sort key of message ids.
    before: i64,
    /// Inclusive range of receive times.
    received: Option<(i64, i64)>,
    with: Option<CorrespondentHash>,
    end: ArchivePageDirection,
}

/// Hash of a correspondent's bare or full JID.
#[derive(Clone, Copy, Debug)]
enum CorrespondentHash {
    Bare(i64),
    Full(i64),
}

const COLUMNS: &str = "ord, salt, segment, offset, archived, owed";

// === impl MessageIndexEntry ===

impl MessageIndexEntry {
    fn read(row: &Row<'_>) -> rusqlite::Result<Self> {
        Ok(Self {
            id: id(row, 0)?,
            place: RecordPosition {
                segment: row.get(2)?,
                offset: row.get(3)?,
            },
            archived: row.get(4)?,
            owed: row.get(5)?,
        })
    }

    /// Updates the position of the message's record from `from` to `to`. Does nothing if the position is not `from`.
    pub(crate) fn relocate(&mut self, from: RecordPosition, to: RecordPosition) {
        if self.place == from {
            self.place = to;
        }
    }
}

pub(super) fn id(row: &Row<'_>, at: usize) -> rusqlite::Result<StoredMessageId> {
    let (order, salt): (i64, i64) = (row.get(at)?, row.get(at + 1)?);
    Ok(StoredMessageId::from_halves(
        order.cast_unsigned(),
        salt.cast_unsigned(),
    ))
}

/// The id of the account's imported message that has this foreign id.
pub(crate) fn by_foreign_id(
    connection: &Connection,
    account: &str,
    foreign_id: &str,
) -> rusqlite::Result<Option<StoredMessageId>> {
    let number = IndexedAccount::read(connection, account)?.number;
    let sql = "SELECT ord, salt FROM foreign_ids INDEXED BY foreign_ids_by_id CROSS JOIN rows USING (account, ord)
        WHERE account = ?1 AND id = ?2 ORDER BY ord DESC LIMIT 1";
    let mut statement = connection.prepare_cached(sql)?;
    statement
        .query_row((number, foreign_id), |row| id(row, 0))
        .optional()
}

// === impl IndexedAccount ===

impl IndexedAccount {
    pub(crate) fn read(connection: &Connection, account: &str) -> rusqlite::Result<Self> {
        let sql = "SELECT number, epoch, floor_ord, floor_salt, lead FROM accounts
            WHERE host = ?1 AND local = ?2";
        let found = connection
            .prepare_cached(sql)?
            .query_row(split_jid(account), |row| {
                let floor: i64 = row.get(2)?;
                let gone = if floor < 0 { None } else { Some(id(row, 2)?) };
                Ok((
                    row.get(0)?,
                    row.get::<_, i64>(1)?,
                    gone,
                    row.get::<_, i64>(4)?,
                ))
            })
            .optional()?;
        let Some((number, epoch, gone, lead)) = found else {
            return Ok(Self::default());
        };
        let sql = "SELECT ord, salt FROM rows WHERE account = ?1 ORDER BY ord DESC LIMIT 1";
        let mut last = connection.prepare_cached(sql)?;
        let last = last.query_row([number], |row| id(row, 0)).optional()?;
        Ok(Self {
            number: Some(number),
            epoch: epoch.cast_unsigned(),
            last: last.max(gone),
            max_id_lead: lead.cast_unsigned(),
        })
    }

    /// Counts the account's undelivered messages.
    pub(crate) fn owed(&self, connection: &Connection) -> rusqlite::Result<u64> {
        let sql = "SELECT count(*) FROM rows INDEXED BY rows_owed WHERE account = ?1 AND owed = 1";
        if self.number.is_none() {
            return Ok(0);
        }
        let mut count = connection.prepare_cached(sql)?;
        let count: i64 = count.query_row([self.number], |row| row.get(0))?;
        Ok(count.cast_unsigned())
    }

    /// For duplicate detection: maps each sending session to the highest stanza sequence number
    /// stored from it. Ignores old messages, whose id has a sort key below `since`.
    pub(crate) fn highest_counts(
        &self,
        connection: &Connection,
        since: u64,
    ) -> rusqlite::Result<HashMap<u64, u64>> {
        let sql = "SELECT session, max(count) FROM rows
            WHERE account = ?1 AND ord >= ?2 GROUP BY session";
        let mut statement = connection.prepare_cached(sql)?;
        let arrival = |row: &Row<'_>| {
            let (session, count): (i64, i64) = (row.get(0)?, row.get(1)?);
            Ok((session.cast_unsigned(), count.cast_unsigned()))
        };
        let arrivals = statement.query_map((self.number, signed(since)), arrival)?;
        arrivals.collect()
    }

    /// Finds a duplicate: the message with this deduplication id, among those whose id has a sort key of at least
    /// `since`.
    pub(crate) fn find_duplicate(
        &self,
        connection: &Connection,
        ingress: StanzaDedupId,
        since: u64,
    ) -> rusqlite::Result<Option<StoredMessageId>> {
        let sql = "SELECT ord, salt FROM rows
            WHERE account = ?1 AND ord >= ?2 AND session = ?3 AND count = ?4";
        let mut statement = connection.prepare_cached(sql)?;
        let session = ingress.session.cast_signed();
        let count = ingress.count.cast_signed();
        let wanted = (self.number, signed(since), session, count);
        statement.query_row(wanted, |row| id(row, 0)).optional()
    }

    /// Finds up to `limit` archived messages that match the query. The query selects oldest or newest first.
    pub(crate) fn rows(
        &self,
        connection: &Connection,
        wanted: &ArchiveIndexQuery,
        limit: usize,
    ) -> rusqlite::Result<Vec<MessageIndexEntry>> {
        let (conditions, mut values) = wanted.conditions(self);
        let direction = match wanted.end {
            ArchivePageDirection::Oldest => "ASC",
            ArchivePageDirection::Newest => "DESC",
        };
        let sql =
            format!("SELECT {COLUMNS} FROM rows {conditions} ORDER BY ord {direction} LIMIT ?");
        values.push(Value::Integer(limit_of(limit)));
        let mut statement = connection.prepare_cached(&sql)?;
        let rows = statement.query_map(params_from_iter(values), MessageIndexEntry::read)?;
        rows.collect()
    }

    /// Counts the archived messages that match the query, up to `limit`.
    pub(crate) fn count(
        &self,
        connection: &Connection,
        wanted: &ArchiveIndexQuery,
        limit: usize,
    ) -> rusqlite::Result<usize> {
        let (conditions, mut values) = wanted.conditions(self);
        let sql = format!("SELECT count(*) FROM (SELECT 1 FROM rows {conditions} LIMIT ?)");
        values.push(Value::Integer(limit_of(limit)));
        let mut statement = connection.prepare_cached(&sql)?;
        let count: i64 = statement.query_row(params_from_iter(values), |row| row.get(0))?;
        Ok(usize::try_from(count).unwrap_or_default())
    }

    /// Finds up to `limit` undelivered messages, oldest first, starting after the id `after`.
    pub(crate) fn owed_rows(
        &self,
        connection: &Connection,
        after: Option<StoredMessageId>,
        limit: usize,
    ) -> rusqlite::Result<Vec<MessageIndexEntry>> {
        let sql = format!(
            "SELECT {COLUMNS} FROM rows INDEXED BY rows_owed
            WHERE account = ?1 AND owed = 1 AND ord > ?2 ORDER BY ord LIMIT ?3"
        );
        let mut statement = connection.prepare_cached(&sql)?;
        let after = after.map_or(-1, |after| signed(after.order()));
        let rows = statement.query_map(
            (self.number, after, limit_of(limit)),
            MessageIndexEntry::read,
        )?;
        rows.collect()
    }

    /// Finds the message with this id, even if it is neither archived nor awaiting delivery.
    pub(crate) fn by_id(
        &self,
        connection: &Connection,
        id: StoredMessageId,
    ) -> rusqlite::Result<Option<MessageIndexEntry>> {
        let sql = format!("SELECT {COLUMNS} FROM rows WHERE account = ?1 AND ord = ?2");
        let mut statement = connection.prepare_cached(&sql)?;
        let found = statement.query_row((self.number, signed(id.order())), MessageIndexEntry::read);
        Ok(found.optional()?.filter(|found| found.id == id))
    }

    /// Finds up to `limit` archived messages by the hash of their `id` attribute (`origin`), newest
    /// first. Searches only the newest messages of the conversation with the JID `with`.
    pub(crate) fn by_origin(
        &self,
        connection: &Connection,
        with: &BareJid,
        origin: MessageIdDigest,
        limit: usize,
    ) -> rusqlite::Result<Vec<MessageIndexEntry>> {
        // The innermost `SELECT` does not read the table, because the SQL index `rows_by_bare`
        // contains all the columns that it needs.
        let sql = format!(
            "SELECT {COLUMNS} FROM rows WHERE account = ?1 AND ord IN (
                SELECT ord FROM (
                    SELECT ord, origin FROM rows INDEXED BY rows_by_bare
                    WHERE account = ?1 AND archived = 1 AND bare = ?2 ORDER BY ord DESC LIMIT ?3
                ) WHERE origin = ?4 LIMIT ?5
            ) ORDER BY ord DESC"
        );
        let mut statement = connection.prepare_cached(&sql)?;
        let (with, origin) = (hash(with.as_str()), origin.bits());
        let wanted = (
            self.number,
            with,
            limit_of(MAX_ORIGIN_SCAN),
            origin,
            limit_of(limit),
        );
        let rows = statement.query_map(wanted, MessageIndexEntry::read)?;
        rows.collect()
    }
}

// === impl ArchiveIndexQuery ===

impl ArchiveIndexQuery {
    /// Builds the index query for one page of the archive.
    pub(crate) fn page(query: &ArchivePageQuery) -> Self {
        let mut wanted = Self::matching(&query.filter);
        if let Some(after) = query.after {
            wanted.after = wanted.after.max(signed(after.order()));
        }
        if let Some(before) = query.before {
            wanted.before = wanted.before.min(signed(before.order()));
        }
        wanted.end = query.end;
        wanted
    }

    /// Builds the index query for all archived messages that match `filter`.
    pub(crate) fn matching(filter: &ArchiveFilter) -> Self {
        let with = |with: &Jid| {
            let hash = hash(with.as_str());
            if with.is_full() {
                CorrespondentHash::Full(hash)
            } else {
                CorrespondentHash::Bare(hash)
            }
        };
        let is_timed = filter.start.is_some() || filter.end.is_some();
        let start = filter.start.unwrap_or_default();
        let end = filter.end.unwrap_or(u64::MAX);
        Self {
            after: -1,
            before: i64::MAX,
            received: is_timed.then(|| (signed(start), signed(end))),
            with: filter.with.as_ref().map(with),
            end: ArchivePageDirection::Oldest,
        }
    }

    fn conditions(&self, of: &IndexedAccount) -> (String, Vec<Value>) {
        let (index, with, hash) = match self.with {
            None => ("", "", None),
            Some(CorrespondentHash::Bare(hash)) => {
                ("INDEXED BY rows_by_bare", "AND bare = ?", Some(hash))
            }
            Some(CorrespondentHash::Full(hash)) => {
                ("INDEXED BY rows_by_full", "AND \"full\" = ?", Some(hash))
            }
        };
        let (mut after, mut before) = (self.after, self.before);
        let mut received = "";
        let mut times = Vec::new();
        if let Some((start, end)) = self.received {
            // Turn the time range into an id range, which SQLite can search efficiently. The
            // timestamp in an id is at most `max_id_lead` milliseconds after the message's receive
            // time, and never before it.
            let order = |time: i64| StoredMessageId::order_at(time.cast_unsigned());
            after = after.max(signed(order(start)) - 1);
            let last = end.saturating_add(signed(of.max_id_lead)).saturating_add(1);
            before = before.min(signed(order(last)));
            received = "AND coalesce(received, ord / ?) BETWEEN ? AND ?";
            times = vec![signed(StoredMessageId::order_at(1)), start, end];
        }
        let sql = format!(
            "{index} WHERE account = ? AND archived = 1 AND ord > ? AND ord < ? {with} {received}"
        );
        let values = [after, before].into_iter().chain(hash).chain(times);
        let values = values.map(Value::Integer);
        let account = Value::from(of.number);
        (sql, [account].into_iter().chain(values).collect())
    }
}

fn limit_of(limit: usize) -> i64 {
    i64::try_from(limit).unwrap_or(i64::MAX)
}

/// Lists up to `limit` accounts of a host that have a message log, starting after the localpart `after`.
pub(crate) fn accounts(
    connection: &Connection,
    host: &str,
    after: Option<&str>,
    limit: usize,
) -> rusqlite::Result<Vec<BareJid>> {
    let sql = "SELECT local FROM accounts WHERE host = ?1 AND local >= coalesce(?2, '') AND local IS NOT ?2
        ORDER BY local LIMIT ?3";
    let mut statement = connection.prepare_cached(sql)?;
    let locals = statement.query_map((host, after, limit_of(limit)), |row| row.get(0))?;
    let mut accounts = Vec::new();
    for local in locals {
        let local: String = local?;
        accounts.extend(account(host, &local));
    }
    Ok(accounts)
}
