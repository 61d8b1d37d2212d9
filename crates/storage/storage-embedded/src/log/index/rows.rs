//! Changes to rows of the message log's index: insert a message, mark it as delivered, or point to its moved record.

use foldhash::HashMap;
use rookery_storage::message_log::StoredMessageId;
use rusqlite::{CachedStatement, Connection, params, params_from_iter};

use super::{hash, signed};
use crate::log::entry::{AccountMessageCopyProto, MessageStoredEvent};
use crate::log::frame::RecordPosition;

/// Rows in a bulk insert, which opens the table and its indexes only once.
const BULK_ROWS: usize = 16;

/// A change to one index row.
#[derive(Debug)]
pub(super) enum IndexRowChange {
    /// Inserts an index row, unless it exists.
    Add(NewIndexRow),
    /// Marks a message as delivered. Holds the account's SQL id and the message id.
    Confirm(i64, StoredMessageId),
    /// Points an index row to the new copy of its message's record. Holds the record's old position
    /// and the updated index row.
    Move(RecordPosition, NewIndexRow),
}

/// A row to insert into the index, built from a message's record.
#[derive(Debug)]
pub(super) struct NewIndexRow {
    pub(super) account: i64,
    pub(super) id: StoredMessageId,
    session: u64,
    count: u64,
    received: u64,
    pub(super) place: RecordPosition,
    bare: i64,
    full: Option<i64>,
    origin: Option<u32>,
    foreign_id: Option<Box<str>>,
    pub(super) archived: bool,
    pub(super) owed: bool,
}

/// Applies changes to index rows within one transaction.
pub(super) struct IndexRowWriter<'a> {
    connection: &'a Connection,
    insert_one: CachedStatement<'a>,
    insert_bulk: CachedStatement<'a>,
    /// New rows of one segment that wait for a bulk insert.
    pending: Vec<&'a NewIndexRow>,
    /// Amounts that this transaction will add to each segment's message counts, by segment number: (total messages,
    /// messages that the index still refers to).
    segments: HashMap<u32, (i64, i64)>,
}

/// The hashes of one batch's correspondents, most of whom have several messages in it.
#[derive(Debug, Default)]
pub(super) struct JidHashes(HashMap<Box<str>, i64>);

// === impl JidHashes ===

impl JidHashes {
    fn of(&mut self, jid: &str) -> i64 {
        match self.0.get(jid) {
            Some(known) => *known,
            None => *self.0.entry(jid.into()).or_insert(hash(jid)),
        }
    }
}

// === impl IndexRowWriter ===

impl<'a> IndexRowWriter<'a> {
    pub(super) fn new(connection: &'a Connection) -> rusqlite::Result<Self> {
        let insert = |rows| {
            let values = vec!["(?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"; rows].join(",");
            connection.prepare_cached(&format!(
                "INSERT OR IGNORE INTO rows (account, ord, salt, session, count, segment,
                    offset, bare, \"full\", origin, archived, owed, received) VALUES {values}"
            ))
        };
        Ok(Self {
            connection,
            insert_one: insert(1)?,
            insert_bulk: insert(BULK_ROWS)?,
            pending: Vec::new(),
            segments: HashMap::default(),
        })
    }

    /// Applies one change to the index.
    ///
    /// A `Move` may refer to a message that is not in the index. Normally that means that retention
    /// has removed the message, and the move is ignored. During an index rebuild the message is
    /// inserted instead, because compaction may have removed its original record.
    pub(super) fn change(
        &mut self,
        step: &'a IndexRowChange,
        rebuilding: bool,
    ) -> rusqlite::Result<()> {
        if !matches!(step, IndexRowChange::Add(_)) {
            self.insert_pending()?;
        }
        match step {
            IndexRowChange::Add(row) => self.add(row),
            IndexRowChange::Confirm(account, id) => self.confirm(*account, *id),
            IndexRowChange::Move(from, row) => {
                if !self.relocate(*from, row)? && rebuilding {
                    self.add(row)?;
                }
                Ok(())
            }
        }
    }

    /// Writes the pending rows and the changes to the per-segment message counters into the index.
    pub(super) fn finish(mut self) -> rusqlite::Result<()> {
        self.insert_pending()?;
        count(self.connection, self.segments)
    }

    fn add(&mut self, row: &'a NewIndexRow) -> rusqlite::Result<()> {
        let segment = self.pending.first().map(|it| it.place.segment);
        if self.pending.len() == BULK_ROWS || segment != Some(row.place.segment) {
            self.insert_pending()?;
        }
        self.pending.push(row);
        if let Some(id) = &row.foreign_id {
            let sql = "INSERT OR IGNORE INTO foreign_ids (account, ord, id) VALUES (?1, ?2, ?3)";
            let mut statement = self.connection.prepare_cached(sql)?;
            statement.execute((row.account, signed(row.id.order()), id))?;
        }
        Ok(())
    }

    fn insert_pending(&mut self) -> rusqlite::Result<()> {
        let Some(segment) = self.pending.first().map(|it| it.place.segment) else {
            return Ok(());
        };
        let (statement, size) = match self.pending.len() {
            BULK_ROWS => (&mut self.insert_bulk, BULK_ROWS),
            _ => (&mut self.insert_one, 1),
        };
        let mut new = 0;
        for rows in self.pending.chunks(size) {
            statement.execute(params_from_iter(rows.iter().flat_map(|it| it.columns())))?;
            new += signed(self.connection.changes());
        }
        self.pending.clear();
        if new > 0 {
            self.adjust_segment_counts(segment, new, new);
        }
        Ok(())
    }

    fn confirm(&self, account: i64, id: StoredMessageId) -> rusqlite::Result<()> {
        let sql =
            "UPDATE rows SET owed = 0 WHERE account = ?1 AND ord = ?2 AND salt = ?3 AND owed = 1";
        let mut statement = self.connection.prepare_cached(sql)?;
        statement.execute((account, signed(id.order()), id.salt().cast_signed()))?;
        Ok(())
    }

    /// Points an index row to its rewritten record. Returns false, and changes nothing, if the row did not point to
    /// `from`.
    fn relocate(&mut self, from: RecordPosition, row: &NewIndexRow) -> rusqlite::Result<bool> {
        let sql = "UPDATE rows SET segment = ?1, offset = ?2
            WHERE account = ?3 AND ord = ?4 AND salt = ?5 AND segment = ?6 AND offset = ?7";
        let done = self.connection.prepare_cached(sql)?.execute(params![
            row.place.segment,
            row.place.offset,
            row.account,
            signed(row.id.order()),
            row.id.salt().cast_signed(),
            from.segment,
            from.offset,
        ])?;
        if done == 1 {
            self.adjust_segment_counts(from.segment, 0, -1);
            self.adjust_segment_counts(row.place.segment, 1, 1);
        }
        Ok(done == 1)
    }

    fn adjust_segment_counts(&mut self, segment: u32, total: i64, live: i64) {
        let counts = self.segments.entry(segment).or_default();
        counts.0 += total;
        counts.1 += live;
    }
}

/// Adds the given differences to each segment's counts of total and live (still referenced) messages.
pub(super) fn count(
    connection: &Connection,
    segments: impl IntoIterator<Item = (u32, (i64, i64))>,
) -> rusqlite::Result<()> {
    let sql = "INSERT INTO segments (number, total, live) VALUES (?1, ?2, ?3)
        ON CONFLICT (number) DO UPDATE SET total = total + ?2, live = live + ?3";
    let mut statement = connection.prepare_cached(sql)?;
    for (segment, (total, live)) in segments {
        statement.execute((segment, total, live))?;
    }
    Ok(())
}

// === impl NewIndexRow ===

impl NewIndexRow {
    /// The values of the insert statement.
    fn columns(&self) -> [Option<i64>; 13] {
        [
            Some(self.account),
            Some(signed(self.id.order())),
            Some(self.id.salt().cast_signed()),
            Some(self.session.cast_signed()),
            Some(self.count.cast_signed()),
            Some(self.place.segment.into()),
            Some(self.place.offset.into()),
            Some(self.bare),
            self.full,
            self.origin.map(i64::from),
            Some(self.archived.into()),
            Some(self.owed.into()),
            (self.received != self.id.time()).then(|| signed(self.received)),
        ]
    }

    pub(super) fn of(
        account: i64,
        place: RecordPosition,
        message: &MessageStoredEvent,
        row: &AccountMessageCopyProto,
        hashes: &mut JidHashes,
    ) -> Self {
        let (bare, resource) = match row.with.split_once('/') {
            Some((bare, resource)) => (bare, Some(resource)),
            None => (row.with.as_str(), None),
        };
        Self {
            account,
            id: row.id(),
            session: message.session,
            count: message.count,
            received: message.received,
            place,
            bare: hashes.of(bare),
            full: resource.map(|_| hashes.of(&row.with)),
            origin: message.origin,
            foreign_id: row.foreign_id.as_deref().map(Into::into),
            archived: row.archived,
            owed: row.owed,
        }
    }
}
