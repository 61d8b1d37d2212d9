//! Consistent snapshot of one account's message log: the index plus its unindexed changes.

use std::collections::HashMap;

use rookery_stanza::BareJid;
use rookery_storage::message_log::{
    DEDUP_WINDOW_MS, End, Filter, IngressId, Origin, PageQuery, RowId, Span, Tail as LogTail,
};
use rusqlite::{Connection, Result};

use super::index::{self, FoundRow, IndexedAccount, RowQuery};
use super::overlay::{Overlay, UnindexedRow};
use super::tail::Tail;

/// The state that the writer needs to append to an account's message log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Home {
    pub(crate) epoch: u64,
    pub(crate) last: Option<RowId>,
    /// Highest stanza sequence number stored from each sending session. A message with a higher number cannot be a
    /// duplicate.
    pub(crate) arrivals: HashMap<u64, u64>,
}

/// A snapshot of an account's message log.
#[derive(Debug)]
pub(crate) struct View<'a> {
    connection: &'a Connection,
    indexed_account: IndexedAccount,
    fresh: Overlay,
}

/// Runs `work` on a snapshot of an account's message log. Buffered changes that are already indexed are skipped.
pub(crate) fn look<T, E: From<rusqlite::Error>>(
    connection: &Connection,
    tail: &Tail,
    account: &str,
    work: impl FnOnce(&View<'_>) -> std::result::Result<T, E>,
) -> std::result::Result<T, E> {
    let changes = tail.fresh(account);
    let snapshot = connection.unchecked_transaction()?;
    let mut indexed_account = IndexedAccount::read(&snapshot, account)?;
    let indexed = if changes.is_empty() {
        None
    } else {
        index::contained(&snapshot, indexed_account.number)?
    };
    let fresh = Overlay::of(account, &changes, indexed);
    if fresh.erased {
        indexed_account = IndexedAccount::default();
    }
    work(&View {
        connection: &snapshot,
        indexed_account,
        fresh,
    })
}

// === impl View ===

impl View<'_> {
    pub(crate) fn tail(&self) -> Result<LogTail> {
        let mut owed = self.indexed_account.owed(self.connection)?;
        for id in self.fresh.confirmed() {
            let was_owed = self.indexed(*id)?.is_some_and(|found| found.owed);
            owed = owed.saturating_sub(was_owed.into());
        }
        let fresh = self.fresh.rows().filter(|row| row.found.owed);
        Ok(LogTail {
            last: self.last(),
            owed: owed.saturating_add(fresh.count() as u64),
        })
    }

    /// Loads the writer's state for an append at time `now`.
    pub(crate) fn home(&self, now: u64) -> Result<Home> {
        let since = self.remembered(now);
        let mut arrivals = self.indexed_account.arrivals(self.connection, since)?;
        for UnindexedRow { found, ingress, .. } in self.fresh.rows() {
            if found.id.order() >= since {
                let highest = arrivals.entry(ingress.session).or_default();
                *highest = ingress.count.max(*highest);
            }
        }
        Ok(Home {
            epoch: self.fresh.epoch.unwrap_or(self.indexed_account.epoch),
            last: self.last(),
            arrivals,
        })
    }

    /// Finds a duplicate: the id of the message with this deduplication id from the hour before `now`.
    pub(crate) fn arrived(&self, ingress: IngressId, now: u64) -> Result<Option<RowId>> {
        let since = self.remembered(now);
        let mut fresh = self.fresh.rows();
        let here = fresh.find(|row| row.ingress == ingress && row.found.id.order() >= since);
        match here {
            Some(row) => Ok(Some(row.found.id)),
            None => self
                .indexed_account
                .arrived(self.connection, ingress, since),
        }
    }

    /// Finds the message with this id, even if it is neither archived nor awaiting delivery.
    pub(crate) fn by_id(&self, id: RowId) -> Result<Option<FoundRow>> {
        match self.fresh.row(id) {
            Some(found) => Ok(Some(found)),
            None => Ok(self.indexed(id)?.map(|found| self.fresh.amend(found))),
        }
    }

    /// Finds up to `limit` messages that no client has confirmed, oldest first, starting after the id `after`.
    pub(crate) fn owed(&self, after: Option<RowId>, limit: usize) -> Result<Vec<FoundRow>> {
        let with_confirmed = limit.saturating_add(self.fresh.confirmed().len());
        let mut owed = self
            .indexed_account
            .owed_rows(self.connection, after, with_confirmed)?;
        self.amend(&mut owed);
        let after = after.map(RowId::order);
        let fresh = self.fresh.rows().map(|row| row.found);
        owed.extend(fresh.filter(|found| after < Some(found.id.order())));
        owed.retain(|found| found.owed);
        owed.truncate(limit);
        Ok(owed)
    }

    /// Finds the archived messages of one page, starting at the oldest or newest as the query specifies.
    pub(crate) fn page(&self, query: &PageQuery) -> Result<Vec<FoundRow>> {
        let limit = query.limit;
        let mut found =
            self.indexed_account
                .rows(self.connection, &RowQuery::page(query), limit)?;
        self.amend(&mut found);
        let between = |row: &&UnindexedRow| {
            query.after.is_none_or(|after| row.found.id > after)
                && query.before.is_none_or(|before| row.found.id < before)
        };
        let fresh = self.matching(&query.filter).filter(between);
        found.extend(fresh.map(|row| row.found));
        found.sort_unstable_by_key(|found| found.id);
        if query.end == End::Newest {
            found.reverse();
        }
        found.truncate(limit);
        Ok(found)
    }

    /// Counts the archived messages that match `filter`, up to `limit`.
    pub(crate) fn count(&self, filter: &Filter, limit: usize) -> Result<usize> {
        let wanted = RowQuery::matching(filter);
        let indexed = self
            .indexed_account
            .count(self.connection, &wanted, limit)?;
        let fresh = self.matching(filter).count();
        Ok(indexed.saturating_add(fresh).min(limit))
    }

    /// Finds up to `limit` archived messages whose `id` attribute has the digest `origin`, newest first.
    pub(crate) fn by_origin(
        &self,
        with: &BareJid,
        origin: Origin,
        limit: usize,
    ) -> Result<Vec<FoundRow>> {
        let archive = Filter::default();
        let fresh = self.matching(&archive).rev();
        let fresh = fresh.filter(|row| row.is_with(with.as_str()) && row.comes_from(origin));
        let mut found: Vec<FoundRow> = fresh.map(|row| row.found).collect();
        let mut indexed = self
            .indexed_account
            .by_origin(self.connection, with, origin, limit)?;
        self.amend(&mut indexed);
        found.extend(indexed);
        found.truncate(limit);
        Ok(found)
    }

    /// The ids of the oldest and the newest archived message.
    pub(crate) fn span(&self) -> Result<Option<Span>> {
        let end = |end| -> Result<Option<RowId>> {
            let query = PageQuery {
                end,
                limit: 1,
                ..PageQuery::default()
            };
            Ok(self.page(&query)?.first().map(|found| found.id))
        };
        let ends = end(End::Oldest)?.zip(end(End::Newest)?);
        Ok(ends.map(|(first, last)| Span { first, last }))
    }

    fn last(&self) -> Option<RowId> {
        self.fresh.last().max(self.indexed_account.last)
    }

    /// The start of the deduplication window as an id sort key: one hour before `now`, or before the time of the last
    /// message id if that is later.
    fn remembered(&self, now: u64) -> u64 {
        let now = self.last().map_or(now, |last| now.max(last.time()));
        RowId::order_at(now.saturating_sub(DEDUP_WINDOW_MS))
    }

    fn matching<'b>(
        &'b self,
        filter: &'b Filter,
    ) -> impl DoubleEndedIterator<Item = &'b UnindexedRow> {
        self.fresh.rows().filter(|row| row.matches(filter))
    }

    fn indexed(&self, id: RowId) -> Result<Option<FoundRow>> {
        self.indexed_account.by_id(self.connection, id)
    }

    fn amend(&self, found: &mut [FoundRow]) {
        for found in found {
            *found = self.fresh.amend(*found);
        }
    }
}
