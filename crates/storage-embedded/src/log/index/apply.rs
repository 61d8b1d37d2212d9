//! Applies batches of message log changes to the index.
//!
//! Every index key starts with the account. Changes are therefore sorted by account and applied in transactions that
//! each touch few pages, with a checkpoint after each. This keeps syncs of the message log, on the same disk, fast.

use std::collections::HashMap;
use std::sync::Arc;

use rookery_storage::message_log::RowId;
use rusqlite::{Connection, OptionalExtension, Transaction, TransactionBehavior, params};

use super::rows::{NewRow, RowChange, RowWriter};
use super::{checkpoint, parts, signed};
use crate::log::entry::{Confirmed, Event, MessageEntry};
use crate::log::frame::RecordPosition;
use crate::log::journal::Position;
use crate::log::pace::Pacer;

/// Maximum cached accounts.
const MAX_CACHED_ACCOUNTS: usize = 100_000;
/// Maximum changes per transaction while indexing is throttled.
const MAX_CHANGES_PER_TRANSACTION: usize = 1 << 14;

/// One record of the message log with its position, but without its payload.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) place: RecordPosition,
    pub(crate) event: Event,
}

/// Applies message log changes to the index.
#[derive(Debug, Default)]
pub(crate) struct IndexUpdater {
    accounts: HashMap<String, CachedAccount>,
    /// Whether the index is being rebuilt. No position is saved until the end, so an interrupted rebuild starts over.
    pub(crate) rebuilding: bool,
    /// Slows indexing down so that it does not delay appends. Set only while the server is running.
    pub(crate) throttle: Option<Throttle>,
}

/// Limits transaction size and speed while the server is handling messages.
#[derive(Debug)]
pub(crate) struct Throttle {
    pace: Pacer,
    /// Target number of changed pages per transaction.
    pages: usize,
    /// Estimated number of changes that touch the target number of pages.
    changes: usize,
    /// Size of SQLite's write-ahead log at the last checkpoint, in pages.
    logged: i64,
}

/// Cached columns of an account's index row.
#[derive(Clone, Copy, Debug)]
struct CachedAccount {
    number: i64,
    lead: i64,
}

/// Changes to index rows that wait to be applied. Changes to a row that is new in this batch are merged in memory.
#[derive(Debug, Default)]
struct Batch {
    steps: Vec<RowChange>,
    /// Index into `steps` of each new row.
    fresh: HashMap<(i64, u64), usize>,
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
        changes: &[Arc<Change>],
        position: Position,
    ) -> rusqlite::Result<()> {
        let done = self
            .batch(connection, changes)
            .and_then(|batch| self.write(connection, batch, position));
        if done.is_err() || self.accounts.len() > MAX_CACHED_ACCOUNTS {
            // After a failure the cache may hold accounts that were rolled back.
            self.accounts.clear();
        }
        done
    }

    /// Applies the changes to accounts (epoch, erasure) at once, and collects the changes to index rows in a batch.
    fn batch(
        &mut self,
        connection: &mut Connection,
        changes: &[Arc<Change>],
    ) -> rusqlite::Result<Batch> {
        let transaction = begin(connection)?;
        let mut batch = Batch::default();
        for change in changes {
            self.rest();
            let Change { place, event } = &**change;
            match event {
                Event::Message(message) => {
                    self.message(&transaction, &mut batch, *place, message)?;
                }
                Event::Confirmed(confirmed) => self.confirm(&transaction, &mut batch, confirmed)?,
                Event::Opened(opened) => {
                    let number = self.account(&transaction, &opened.account)?.number;
                    let sql = "UPDATE accounts SET epoch = ?2 WHERE number = ?1";
                    let epoch = opened.epoch.cast_signed();
                    transaction
                        .prepare_cached(sql)?
                        .execute(params![number, epoch])?;
                }
                Event::Lost(_) => {}
                Event::Erased(erased) => {
                    let Some(CachedAccount { number, .. }) =
                        self.known(&transaction, &erased.account)?
                    else {
                        continue;
                    };
                    if let Some(before) = erased.before {
                        batch.give_up(&transaction, number, before.into())?;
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
        Batch { mut steps, .. }: Batch,
        position: Position,
    ) -> rusqlite::Result<()> {
        steps.sort_by_key(RowChange::row);
        let mut steps = steps.into_iter().peekable();
        loop {
            let most = self.throttle.as_ref().map_or(usize::MAX, Throttle::changes);
            let transaction = begin(connection)?;
            let (mut rows, mut done, mut last) = (RowWriter::new(&transaction)?, 0, None);
            while let Some(step) = steps.next_if(|step| done < most || last == Some(step.account()))
            {
                self.rest();
                (done, last) = (done + 1, Some(step.account()));
                rows.change(&step, self.rebuilding)?;
            }
            rows.end()?;
            let next = steps.peek().map(RowChange::account);
            match next {
                _ if self.rebuilding => {}
                Some(next) => note_below(&transaction, position.place, next)?,
                None => note(&transaction, position)?,
            }
            transaction.commit()?;
            if let Some(throttle) = &mut self.throttle {
                throttle.move_pages(connection, done)?;
            }
            if next.is_none() {
                return Ok(());
            }
        }
    }

    fn message(
        &mut self,
        connection: &Connection,
        batch: &mut Batch,
        place: RecordPosition,
        message: &MessageEntry,
    ) -> rusqlite::Result<()> {
        for row in &message.rows {
            let mut account = self.account(connection, &row.account)?;
            let lead = row.id().time().saturating_sub(message.received);
            if account.lead < signed(lead) {
                // `lead` is how far an id's time can be ahead of the receive time. Round it up, so that it rarely
                // needs an update.
                account.lead = signed(lead.checked_next_power_of_two().unwrap_or(lead));
                let sql = "UPDATE accounts SET lead = ?2 WHERE number = ?1";
                let mut update = connection.prepare_cached(sql)?;
                update.execute((account.number, account.lead))?;
                self.accounts.insert(row.account.clone(), account);
            }
            let new = NewRow::of(account.number, place, message, row);
            match message.instead {
                None => batch.add(new),
                Some(from) => batch.relocate(from.into(), new),
            }
        }
        Ok(())
    }

    fn confirm(
        &mut self,
        connection: &Connection,
        batch: &mut Batch,
        confirmed: &Confirmed,
    ) -> rusqlite::Result<()> {
        let Some(CachedAccount { number, .. }) = self.known(connection, &confirmed.account)? else {
            return Ok(());
        };
        for id in confirmed.ids() {
            match batch.fresh(number, id) {
                Some(row) => row.owed = false,
                None => batch.steps.push(RowChange::Confirm(number, id)),
            }
        }
        Ok(())
    }

    /// Looks up an account, creating it if necessary.
    fn account(&mut self, connection: &Connection, name: &str) -> rusqlite::Result<CachedAccount> {
        if let Some(account) = self.known(connection, name)? {
            return Ok(account);
        }
        let sql = "INSERT INTO accounts (host, local) VALUES (?1, ?2)";
        let number = connection.prepare_cached(sql)?.insert(parts(name))?;
        let account = CachedAccount { number, lead: 0 };
        self.accounts.insert(name.to_owned(), account);
        Ok(account)
    }

    /// Looks up an account in the index; `None` if it has no message log.
    fn known(
        &mut self,
        connection: &Connection,
        name: &str,
    ) -> rusqlite::Result<Option<CachedAccount>> {
        if let Some(account) = self.accounts.get(name) {
            return Ok(Some(*account));
        }
        let sql = "SELECT number, lead FROM accounts WHERE host = ?1 AND local = ?2";
        let mut select = connection.prepare_cached(sql)?;
        let account = |row: &rusqlite::Row<'_>| {
            Ok(CachedAccount {
                number: row.get(0)?,
                lead: row.get(1)?,
            })
        };
        let found = select.query_row(parts(name), account).optional()?;
        if let Some(account) = found {
            self.accounts.insert(name.to_owned(), account);
        }
        Ok(found)
    }

    /// Counts a change, and sleeps if the pacer requires it.
    fn rest(&mut self) {
        if let Some(throttle) = &mut self.throttle {
            throttle.pace.step();
        }
    }
}

pub(super) fn note(
    connection: &Connection,
    Position { place, chain }: Position,
) -> rusqlite::Result<()> {
    let sql = "INSERT INTO state (id, segment, offset, chain) VALUES (0, ?1, ?2, ?3)
        ON CONFLICT (id) DO UPDATE SET segment = ?1, offset = ?2, chain = ?3, below = 0";
    let mut statement = connection.prepare_cached(sql)?;
    statement.execute((place.segment, place.offset, chain))?;
    Ok(())
}

/// Records that accounts numbered below `below` are already indexed up to `place`.
fn note_below(connection: &Connection, place: RecordPosition, below: i64) -> rusqlite::Result<()> {
    let sql = "UPDATE state SET next_segment = ?1, next_offset = ?2, below = ?3";
    let mut statement = connection.prepare_cached(sql)?;
    statement.execute((place.segment, place.offset, below))?;
    Ok(())
}

// === impl Throttle ===

impl Throttle {
    /// Creates a throttle that aims at `pages` changed pages per transaction.
    pub(crate) fn new(pace: Pacer, pages: usize) -> Self {
        Self {
            pace,
            pages,
            changes: pages,
            logged: 0,
        }
    }

    /// Number of changes for the next transaction; unlimited when the index is far behind.
    fn changes(&self) -> usize {
        if self.pace.is_late() {
            usize::MAX
        } else {
            self.changes
        }
    }

    /// Checkpoints after a transaction of `changes` changes, and sizes the next transaction.
    fn move_pages(&mut self, connection: &Connection, changes: usize) -> rusqlite::Result<()> {
        let pages = checkpoint(connection)?.pages;
        if changes == 0 {
            return Ok(());
        }
        // SQLite restarts its write-ahead log when no reader uses it.
        let new = if pages > self.logged {
            pages - self.logged
        } else {
            pages
        };
        self.logged = pages;
        let new = usize::try_from(new).unwrap_or_default().max(1);
        // Keep a minimum size even if each change touches many pages: every sync has a fixed cost.
        let least = (self.pages / 2).max(1);
        self.changes = (changes.saturating_mul(self.pages) / new).clamp(
            least.min(MAX_CHANGES_PER_TRANSACTION),
            MAX_CHANGES_PER_TRANSACTION,
        );
        self.pace.pause();
        Ok(())
    }
}

// === impl Batch ===

impl Batch {
    fn add(&mut self, row: NewRow) {
        let number = self.steps.len();
        self.fresh.insert((row.account, row.id.order()), number);
        self.steps.push(RowChange::Add(row));
    }

    fn fresh(&mut self, account: i64, id: RowId) -> Option<&mut NewRow> {
        let number = self.fresh.get(&(account, id.order()))?;
        match self.steps.get_mut(*number) {
            Some(RowChange::Add(row)) if row.id == id => Some(row),
            _ => None,
        }
    }

    fn relocate(&mut self, from: RecordPosition, moved: NewRow) {
        match self.fresh(moved.account, moved.id) {
            Some(row) if row.place == from => row.place = moved.place,
            Some(_) => {}
            None => self.steps.push(RowChange::Move(from, moved)),
        }
    }

    /// Clears the archived and owed (undelivered) flags of an erased account's messages, which would otherwise
    /// reappear when the index is rebuilt.
    fn give_up(
        &mut self,
        connection: &Connection,
        account: i64,
        before: RecordPosition,
    ) -> rusqlite::Result<()> {
        for step in &mut self.steps {
            if let RowChange::Add(row) | RowChange::Move(_, row) = step
                && row.account == account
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
