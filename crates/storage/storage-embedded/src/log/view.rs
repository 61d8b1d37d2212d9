//! Consistent snapshot of one account's message log: the index plus its unindexed changes.

use std::collections::HashMap;

use rookery_stanza::BareJid;
use rookery_storage::message_log::{
    ArchiveFilter, ArchiveIdRange, ArchivePageDirection, ArchivePageQuery, DEDUP_WINDOW_MS,
    LastIdAndUndeliveredCount as LogTail, MessageIdDigest, StanzaDedupId, StoredMessageId,
};
use rusqlite::{Connection, Result};

use super::index::{self, ArchiveIndexQuery, IndexedAccount, MessageIndexEntry};
use super::overlay::{UnindexedAccountChanges, UnindexedMessage};
use super::unindexed::UnindexedChanges;

/// The state that the writer needs to append to an account's message log.
#[derive(Clone, Debug, Default)]
pub(crate) struct AccountAppendState {
    pub(crate) epoch: u64,
    pub(crate) last: Option<StoredMessageId>,
    /// Highest stanza sequence number stored from each sending session. A message with a higher number cannot be a
    /// duplicate.
    pub(crate) highest_counts: HashMap<u64, u64>,
}

/// A snapshot of an account's message log.
#[derive(Debug)]
pub(crate) struct AccountLogSnapshot<'a> {
    connection: &'a Connection,
    indexed_account: IndexedAccount,
    overlay: UnindexedAccountChanges,
}

/// Runs `work` on a snapshot of an account's message log. Buffered changes that are already indexed are skipped.
pub(crate) fn with_snapshot<T, E: From<rusqlite::Error>>(
    connection: &Connection,
    tail: &UnindexedChanges,
    account: &str,
    work: impl FnOnce(&AccountLogSnapshot<'_>) -> std::result::Result<T, E>,
) -> std::result::Result<T, E> {
    let changes = tail.changes_of(account);
    let snapshot = connection.unchecked_transaction()?;
    let mut indexed_account = IndexedAccount::read(&snapshot, account)?;
    let indexed = if changes.is_empty() {
        None
    } else {
        index::indexed_position(&snapshot, indexed_account.number)?
    };
    let fresh = UnindexedAccountChanges::of(account, &changes, indexed);
    if fresh.erased {
        indexed_account = IndexedAccount::default();
    }
    work(&AccountLogSnapshot {
        connection: &snapshot,
        indexed_account,
        overlay: fresh,
    })
}

// === impl AccountLogSnapshot ===

impl AccountLogSnapshot<'_> {
    pub(crate) fn tail(&self) -> Result<LogTail> {
        let mut owed = self.indexed_account.owed(self.connection)?;
        for id in self.overlay.confirmed() {
            let was_owed = self.indexed(*id)?.is_some_and(|found| found.owed);
            owed = owed.saturating_sub(was_owed.into());
        }
        let fresh = self.overlay.rows().filter(|row| row.location.owed);
        Ok(LogTail {
            last: self.last(),
            owed: owed.saturating_add(fresh.count() as u64),
        })
    }

    /// Loads what the writer needs to append to this account's message log at time `now`.
    pub(crate) fn append_state(&self, now: u64) -> Result<AccountAppendState> {
        let since = self.dedup_window_start(now);
        let mut arrivals = self
            .indexed_account
            .highest_counts(self.connection, since)?;
        for UnindexedMessage {
            location: found,
            ingress,
            ..
        } in self.overlay.rows()
        {
            if found.id.order() >= since {
                let highest = arrivals.entry(ingress.session).or_default();
                *highest = ingress.count.max(*highest);
            }
        }
        Ok(AccountAppendState {
            epoch: self.overlay.epoch.unwrap_or(self.indexed_account.epoch),
            last: self.last(),
            highest_counts: arrivals,
        })
    }

    /// Finds a duplicate: the id of the message with this deduplication id from the hour before `now`.
    pub(crate) fn find_duplicate(
        &self,
        ingress: StanzaDedupId,
        now: u64,
    ) -> Result<Option<StoredMessageId>> {
        let since = self.dedup_window_start(now);
        let mut fresh = self.overlay.rows();
        let here = fresh.find(|row| row.ingress == ingress && row.location.id.order() >= since);
        match here {
            Some(row) => Ok(Some(row.location.id)),
            None => self
                .indexed_account
                .find_duplicate(self.connection, ingress, since),
        }
    }

    /// Finds the message with this id, even if it is neither archived nor awaiting delivery.
    pub(crate) fn by_id(&self, id: StoredMessageId) -> Result<Option<MessageIndexEntry>> {
        match self.overlay.row(id) {
            Some(found) => Ok(Some(found)),
            None => Ok(self.indexed(id)?.map(|found| self.overlay.apply_to(found))),
        }
    }

    /// Finds up to `limit` undelivered messages, oldest first, starting after the id `after`.
    pub(crate) fn owed(
        &self,
        after: Option<StoredMessageId>,
        limit: usize,
    ) -> Result<Vec<MessageIndexEntry>> {
        let with_confirmed = limit.saturating_add(self.overlay.confirmed().len());
        let mut owed = self
            .indexed_account
            .owed_rows(self.connection, after, with_confirmed)?;
        self.apply_overlay(&mut owed);
        let after = after.map(StoredMessageId::order);
        let fresh = self.overlay.rows().map(|row| row.location);
        owed.extend(fresh.filter(|found| after < Some(found.id.order())));
        owed.retain(|found| found.owed);
        owed.truncate(limit);
        Ok(owed)
    }

    /// Finds the archived messages of one page. The query selects oldest or newest first.
    pub(crate) fn page(&self, query: &ArchivePageQuery) -> Result<Vec<MessageIndexEntry>> {
        let limit = query.limit;
        let mut found =
            self.indexed_account
                .rows(self.connection, &ArchiveIndexQuery::page(query), limit)?;
        self.apply_overlay(&mut found);
        let between = |row: &&UnindexedMessage| {
            query.after.is_none_or(|after| row.location.id > after)
                && query.before.is_none_or(|before| row.location.id < before)
        };
        let fresh = self.matching(&query.filter).filter(between);
        found.extend(fresh.map(|row| row.location));
        found.sort_unstable_by_key(|found| found.id);
        if query.end == ArchivePageDirection::Newest {
            found.reverse();
        }
        found.truncate(limit);
        Ok(found)
    }

    /// Counts the archived messages that match `filter`, up to `limit`.
    pub(crate) fn count(&self, filter: &ArchiveFilter, limit: usize) -> Result<usize> {
        let wanted = ArchiveIndexQuery::matching(filter);
        let indexed = self
            .indexed_account
            .count(self.connection, &wanted, limit)?;
        let fresh = self.matching(filter).count();
        Ok(indexed.saturating_add(fresh).min(limit))
    }

    /// Finds up to `limit` archived messages by the hash of their `id` attribute (`origin`), newest
    /// first.
    pub(crate) fn by_origin(
        &self,
        with: &BareJid,
        origin: MessageIdDigest,
        limit: usize,
    ) -> Result<Vec<MessageIndexEntry>> {
        let archive = ArchiveFilter::default();
        let fresh = self.matching(&archive).rev();
        let fresh = fresh.filter(|row| row.is_with(with.as_str()) && row.has_origin(origin));
        let mut found: Vec<MessageIndexEntry> = fresh.map(|row| row.location).collect();
        let mut indexed = self
            .indexed_account
            .by_origin(self.connection, with, origin, limit)?;
        self.apply_overlay(&mut indexed);
        found.extend(indexed);
        found.truncate(limit);
        Ok(found)
    }

    /// The ids of the oldest and the newest archived message.
    pub(crate) fn span(&self) -> Result<Option<ArchiveIdRange>> {
        let end = |end| -> Result<Option<StoredMessageId>> {
            let query = ArchivePageQuery {
                end,
                limit: 1,
                ..ArchivePageQuery::default()
            };
            Ok(self.page(&query)?.first().map(|found| found.id))
        };
        let ends = end(ArchivePageDirection::Oldest)?.zip(end(ArchivePageDirection::Newest)?);
        Ok(ends.map(|(first, last)| ArchiveIdRange { first, last }))
    }

    fn last(&self) -> Option<StoredMessageId> {
        self.overlay.last().max(self.indexed_account.last)
    }

    /// Start of the one-hour window in which duplicates are detected, as a message id sort key. The
    /// window ends at `now`, or at the timestamp in the newest message id if that is later.
    fn dedup_window_start(&self, now: u64) -> u64 {
        let now = self.last().map_or(now, |last| now.max(last.time()));
        StoredMessageId::order_at(now.saturating_sub(DEDUP_WINDOW_MS))
    }

    fn matching<'b>(
        &'b self,
        filter: &'b ArchiveFilter,
    ) -> impl DoubleEndedIterator<Item = &'b UnindexedMessage> {
        self.overlay.rows().filter(|row| row.matches(filter))
    }

    fn indexed(&self, id: StoredMessageId) -> Result<Option<MessageIndexEntry>> {
        self.indexed_account.by_id(self.connection, id)
    }

    fn apply_overlay(&self, found: &mut [MessageIndexEntry]) {
        for found in found {
            *found = self.overlay.apply_to(*found);
        }
    }
}
