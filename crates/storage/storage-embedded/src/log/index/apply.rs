//! Applies batches of message log changes to the index.
//!
//! Every index key starts with the account. Changes are therefore sorted by account and applied in transactions that
//! each touch few pages, with a checkpoint after each. This keeps syncs of the message log, on the same disk, fast.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::HashMap;
use rookery_storage::message_log::StoredMessageId;
use rusqlite::{Connection, OptionalExtension, Transaction, TransactionBehavior, params};

use super::rows::{IndexRowChange, IndexRowWriter, JidHashes, NewIndexRow};
use super::{checkpoint, obsolete, signed, split_jid};
use crate::log::entry::{MessageLogEvent, MessageStoredEvent, MessagesDeliveredEvent};
use crate::log::frame::RecordPosition;
use crate::log::journal::JournalPosition;
use crate::log::pace::IndexerPacer;

/// Maximum number of accounts whose SQL id the indexer caches in memory.
const MAX_CACHED_ACCOUNTS: usize = 100_000;
/// Maximum changes per transaction while indexing is throttled.
const MAX_CHANGES_PER_TRANSACTION: usize = 1 << 14;
/// Changes per transaction while the index is far behind. If a transaction outgrows the page cache, SQLite overwrites
/// frames of its write-ahead log, and then reads all later frames again to correct their checksums.
const BACKLOG_CHANGES_PER_TRANSACTION: usize = 1 << 12;

/// How many of an account's latest changes are searched for an insert to merge a change into.
const MERGE_WINDOW: usize = 128;

/// One record of the message log with its position, but without its payload.
#[derive(Debug)]
pub(crate) struct LogEventWithPosition {
    pub(crate) place: RecordPosition,
    pub(crate) event: MessageLogEvent,
}

/// Applies message log changes to the index.
#[derive(Debug, Default)]
pub(crate) struct IndexUpdater {
    accounts: HashMap<String, CachedAccountRow>,
    /// Whether the index is being rebuilt from scratch. Progress is not saved until the end, so an interrupted rebuild
    /// starts over.
    pub(crate) rebuilding: bool,
    /// Slows indexing down so that it does not delay appends. Set only while the server is running.
    pub(crate) throttle: Option<IndexThrottle>,
}

/// Limits the size and rate of index transactions, so that indexing does not delay appends.
#[derive(Debug)]
pub(crate) struct IndexThrottle {
    pacer: IndexerPacer,
    /// Target number of changed pages per transaction.
    pages: usize,
    /// Number of changes for the next transaction, estimated so that it modifies about `pages` SQLite pages.
    changes: usize,
    /// Size of SQLite's write-ahead log at the last checkpoint, in pages.
    wal_pages: i64,
}

/// An account's cached values from the index's `accounts` table: its SQL id, and how many milliseconds, at most, the
/// timestamps in its message ids are ahead of their receive times.
#[derive(Clone, Copy, Debug)]
struct CachedAccountRow {
    number: i64,
    lead: i64,
}

/// A batch of pending changes to index rows. If the batch inserts a row and soon changes it, the
/// change is merged into the insert.
#[derive(Debug, Default)]
struct IndexRowChangeBatch {
    /// The changes in log order, by the account's SQL id.
    by_account: BTreeMap<i64, Vec<IndexRowChange>>,
    hashes: JidHashes,
}

fn begin(connection: &mut Connection) -> rusqlite::Result<Transaction<'_>> {
    connection.transaction_with_behavior(TransactionBehavior::Immediate)
}

// === impl IndexUpdater ===

impl IndexUpdater {
    /// Applies the changes and records that the index covers the message log up to `position`. Idempotent, so all
    /// changes can be replayed after an interruption.
    pub(crate) fn apply(
        &mut self,
        connection: &mut Connection,
        changes: &[Arc<LogEventWithPosition>],
        position: JournalPosition,
    ) -> rusqlite::Result<()> {
        let done = self
            .collect_changes(connection, changes)
            .and_then(|batch| self.write(connection, &batch, position));
        if done.is_err() || self.accounts.len() > MAX_CACHED_ACCOUNTS {
            // After a failure the cache may hold accounts that were rolled back.
            self.accounts.clear();
        }
        done
    }

    /// Sorts log changes into two kinds. Those that affect a whole account (a new fencing token, an
    /// erased log) are applied to the index at once. Those that affect single messages are returned
    /// as a batch.
    fn collect_changes(
        &mut self,
        connection: &mut Connection,
        changes: &[Arc<LogEventWithPosition>],
    ) -> rusqlite::Result<IndexRowChangeBatch> {
        let transaction = begin(connection)?;
        let mut batch = IndexRowChangeBatch::default();

        for change in changes {
            self.pace();
            let LogEventWithPosition { place, event } = &**change;
            match event {
                MessageLogEvent::Message(message) => {
                    self.add_message(&transaction, &mut batch, *place, message)?;
                }
                MessageLogEvent::Confirmed(confirmed) => {
                    self.confirm(&transaction, &mut batch, confirmed)?;
                }
                MessageLogEvent::Opened(opened) => {
                    let number = self
                        .find_or_create_account(&transaction, &opened.account)?
                        .number;
                    let sql = "UPDATE accounts SET epoch = ?2 WHERE number = ?1";
                    let epoch = opened.epoch.cast_signed();
                    transaction
                        .prepare_cached(sql)?
                        .execute(params![number, epoch])?;
                }
                MessageLogEvent::Filler(_) => {}
                MessageLogEvent::Erased(erased) => {
                    let Some(CachedAccountRow { number, .. }) =
                        self.find_account(&transaction, &erased.account)?
                    else {
                        continue;
                    };
                    if let Some(before) = erased.before {
                        batch.clear_erased_rows(&transaction, number, before.into())?;
                        continue;
                    }
                    let sql = "UPDATE accounts SET host = NULL, local = NULL WHERE number = ?1";
                    transaction.prepare_cached(sql)?.execute([number])?;
                    self.accounts.remove(&erased.account);
                }
            }
        }
        transaction.commit()?;
        Ok(batch)
    }

    /// Applies the changes to index rows, a few accounts per transaction.
    fn write(
        &mut self,
        connection: &mut Connection,
        batch: &IndexRowChangeBatch,
        position: JournalPosition,
    ) -> rusqlite::Result<()> {
        let mut accounts = batch.by_account.iter().peekable();
        let mut remaining: usize = batch.by_account.values().map(Vec::len).sum();
        loop {
            let most = self
                .throttle
                .as_ref()
                .map_or(usize::MAX, IndexThrottle::changes);
            let transaction = begin(connection)?;
            let (mut rows, mut done) = (IndexRowWriter::new(&transaction)?, 0);
            while let Some((_, steps)) = accounts.next_if(|_| done < most) {
                for step in steps {
                    self.pace();
                    rows.change(step, self.rebuilding)?;
                }
                done += steps.len();
                remaining -= steps.len();
                if let Some(throttle) = &self.throttle {
                    throttle.pacer.report_remaining(remaining);
                }
            }
            rows.finish()?;
            let next = accounts.peek().map(|(account, _)| **account);
            match next {
                _ if self.rebuilding => {}
                Some(next) => save_partial_position(&transaction, position.place, next)?,
                None => save_position(&transaction, position)?,
            }
            transaction.commit()?;
            // With a backlog, the transactions of a batch share their syncs.
            if let Some(throttle) = &mut self.throttle
                && (next.is_none() || !throttle.pacer.has_large_backlog())
            {
                throttle.checkpoint_and_resize(connection, done)?;
            }
            if next.is_none() {
                return Ok(());
            }
        }
    }

    fn add_message(
        &mut self,
        connection: &Connection,
        batch: &mut IndexRowChangeBatch,
        place: RecordPosition,
        message: &MessageStoredEvent,
    ) -> rusqlite::Result<()> {
        if let Some(from) = message.supersedes {
            obsolete::push(connection, from.into())?;
            // The copy itself is needless if retention has removed its row meanwhile.
            obsolete::push(connection, place)?;
        }
        for row in &message.rows {
            let mut account = self.find_or_create_account(connection, &row.account)?;
            let lead = row.id().time().saturating_sub(message.received);
            if account.lead < signed(lead) {
                // The timestamp in a message id can be later than the message's receive time. Store the account's
                // largest such difference (`lead`), because queries by time must widen their id range by it. Round it
                // up, so that it rarely needs an update.
                account.lead = signed(lead.checked_next_power_of_two().unwrap_or(lead));
                let sql = "UPDATE accounts SET lead = ?2 WHERE number = ?1";
                let mut update = connection.prepare_cached(sql)?;
                update.execute((account.number, account.lead))?;
                self.accounts.insert(row.account.clone(), account);
            }
            let new = NewIndexRow::of(account.number, place, message, row, &mut batch.hashes);
            match message.supersedes {
                None => batch.push(account.number, IndexRowChange::Add(new)),
                Some(from) => batch.relocate(from.into(), new),
            }
        }
        Ok(())
    }

    fn confirm(
        &mut self,
        connection: &Connection,
        batch: &mut IndexRowChangeBatch,
        confirmed: &MessagesDeliveredEvent,
    ) -> rusqlite::Result<()> {
        let Some(CachedAccountRow { number, .. }) =
            self.find_account(connection, &confirmed.account)?
        else {
            return Ok(());
        };
        for id in confirmed.ids() {
            match batch.fresh(number, id) {
                Some(row) => row.owed = false,
                None => batch.push(number, IndexRowChange::Confirm(number, id)),
            }
        }
        Ok(())
    }

    /// Looks up an account, creating it if necessary.
    fn find_or_create_account(
        &mut self,
        connection: &Connection,
        name: &str,
    ) -> rusqlite::Result<CachedAccountRow> {
        if let Some(account) = self.find_account(connection, name)? {
            return Ok(account);
        }
        let sql = "INSERT INTO accounts (host, local) VALUES (?1, ?2)";
        let number = connection.prepare_cached(sql)?.insert(split_jid(name))?;
        let account = CachedAccountRow { number, lead: 0 };
        self.accounts.insert(name.to_owned(), account);
        Ok(account)
    }

    /// Looks up an account in the index; `None` if it has no message log.
    fn find_account(
        &mut self,
        connection: &Connection,
        name: &str,
    ) -> rusqlite::Result<Option<CachedAccountRow>> {
        if let Some(account) = self.accounts.get(name) {
            return Ok(Some(*account));
        }
        let sql = "SELECT number, lead FROM accounts WHERE host = ?1 AND local = ?2";
        let mut select = connection.prepare_cached(sql)?;
        let account = |row: &rusqlite::Row<'_>| {
            Ok(CachedAccountRow {
                number: row.get(0)?,
                lead: row.get(1)?,
            })
        };
        let found = select.query_row(split_jid(name), account).optional()?;
        if let Some(account) = found {
            self.accounts.insert(name.to_owned(), account);
        }
        Ok(found)
    }

    /// Counts one indexed change. If indexing is throttled, sleeps periodically to leave CPU time to message traffic.
    fn pace(&mut self) {
        if let Some(throttle) = &mut self.throttle {
            throttle.pacer.step();
        }
    }
}

pub(super) fn save_position(
    connection: &Connection,
    JournalPosition { place, chain }: JournalPosition,
) -> rusqlite::Result<()> {
    let sql = "INSERT INTO state (id, segment, offset, chain) VALUES (0, ?1, ?2, ?3)
        ON CONFLICT (id) DO UPDATE SET segment = ?1, offset = ?2, chain = ?3, below = 0";
    let mut statement = connection.prepare_cached(sql)?;
    statement.execute((place.segment, place.offset, chain))?;
    Ok(())
}

/// Saves the progress of a partly indexed batch: accounts with an SQL id less than `below` are indexed up to the log
/// position `place`.
fn save_partial_position(
    connection: &Connection,
    place: RecordPosition,
    below: i64,
) -> rusqlite::Result<()> {
    let sql = "UPDATE state SET next_segment = ?1, next_offset = ?2, below = ?3";
    let mut statement = connection.prepare_cached(sql)?;
    statement.execute((place.segment, place.offset, below))?;
    Ok(())
}

// === impl IndexThrottle ===

impl IndexThrottle {
    /// Creates a throttle that aims at `pages` changed pages per transaction.
    pub(crate) fn new(pace: IndexerPacer, pages: usize) -> Self {
        Self {
            pacer: pace,
            pages,
            changes: pages,
            wal_pages: 0,
        }
    }

    /// Maximum number of changes for the next index transaction.
    fn changes(&self) -> usize {
        if self.pacer.has_large_backlog() {
            BACKLOG_CHANGES_PER_TRANSACTION
        } else {
            self.changes
        }
    }

    /// Runs a SQLite checkpoint after a transaction of `changes` changes, and chooses the size of the next transaction.
    fn checkpoint_and_resize(
        &mut self,
        connection: &Connection,
        changes: usize,
    ) -> rusqlite::Result<()> {
        let pages = checkpoint(connection)?.pages;
        if changes == 0 {
            return Ok(());
        }
        // Count the pages that this transaction added to SQLite's write-ahead log (WAL). If the WAL did not grow,
        // SQLite restarted it, so all of its pages come from this transaction.
        let new = if pages > self.wal_pages {
            pages - self.wal_pages
        } else {
            pages
        };
        self.wal_pages = pages;
        let new = usize::try_from(new).unwrap_or_default().max(1);
        // Keep a minimum number of changes per transaction, even if each touches many pages: every transaction costs
        // a disk sync.
        let least = (self.pages / 2).max(1);
        self.changes = (changes.saturating_mul(self.pages) / new).clamp(
            least.min(MAX_CHANGES_PER_TRANSACTION),
            MAX_CHANGES_PER_TRANSACTION,
        );
        self.pacer.pause();
        Ok(())
    }
}

// === impl IndexRowChangeBatch ===

impl IndexRowChangeBatch {
    fn push(&mut self, account: i64, change: IndexRowChange) {
        self.by_account.entry(account).or_default().push(change);
    }

    fn fresh(&mut self, account: i64, id: StoredMessageId) -> Option<&mut NewIndexRow> {
        let latest = self.by_account.get_mut(&account)?.iter_mut().rev();
        latest.take(MERGE_WINDOW).find_map(|change| match change {
            IndexRowChange::Add(row) if row.id == id => Some(row),
            _ => None,
        })
    }

    fn relocate(&mut self, from: RecordPosition, moved: NewIndexRow) {
        match self.fresh(moved.account, moved.id) {
            Some(row) if row.place == from => row.place = moved.place,
            Some(_) => {}
            None => self.push(moved.account, IndexRowChange::Move(from, moved)),
        }
    }

    /// Hides an erased account's messages that lie before the log position `before`, by clearing their "archived" and
    /// "awaiting delivery" flags. This keeps an index rebuild from bringing erased messages back.
    fn clear_erased_rows(
        &mut self,
        connection: &Connection,
        account: i64,
        before: RecordPosition,
    ) -> rusqlite::Result<()> {
        for step in self.by_account.get_mut(&account).into_iter().flatten() {
            if let IndexRowChange::Add(row) | IndexRowChange::Move(_, row) = step
                && row.place < before
            {
                (row.archived, row.owed) = (false, false);
            }
        }
        let sql = "UPDATE rows SET archived = 0, owed = 0
            WHERE account = ?1 AND (segment, offset) < (?2, ?3)";
        let mut statement = connection.prepare_cached(sql)?;
        statement.execute((account, before.segment, before.offset))?;
        Ok(())
    }
}
