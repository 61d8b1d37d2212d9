//! In-memory message log: the reference model for the conformance suite.

mod backup;

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rookery_stanza::BareJid;

use super::{
    Appended, Batch, DEDUP_WINDOW_MS, End, Filter, IngressId, MAX_ORIGIN_SCAN, MessageLog, NewRow,
    Opened, Origin, Purpose, Retention, Row, RowId, RowSet, Scan, Span, Tail, Trimmed,
};
use crate::error::StoreError;

/// In-memory message logs for tests, with failure injection.
#[derive(Debug, Default)]
pub struct MemoryLog {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    failure: Option<StoreError>,
    logs: BTreeMap<BareJid, Log>,
}

/// The in-memory message log of one account.
#[derive(Debug, Default)]
struct Log {
    epoch: u64,
    last: Option<RowId>,
    rows: BTreeMap<RowId, MemoryRow>,
}

/// A stored message with its archived and owed (undelivered) flags. If neither is set, it remains only to detect
/// duplicates.
#[derive(Clone, Debug)]
struct MemoryRow {
    row: Row,
    origin: Option<Origin>,
    archived: bool,
    owed: bool,
}

/// Maximum messages that one read returns. Small, so that every test exercises the callers' paging code.
const MAX_ROWS_PER_READ: usize = 40;

/// Collects stored messages from `rows` until there are `limit` of them or their payloads reach `bytes`.
fn batch<'a, I: Iterator<Item = &'a MemoryRow>>(rows: I, limit: usize, bytes: usize) -> Batch {
    let (mut rest, mut rows, mut size) = (rows.peekable(), Vec::new(), 0);
    while let Some(kept) = rest.next_if(|_| rows.len() < limit && size < bytes) {
        size += kept.row.payload.len();
        rows.extend(kept.read());
    }
    let is_last = rest.peek().is_none();
    Batch { rows, is_last }
}

// === impl MemoryLog ===

impl MemoryLog {
    /// Creates an in-memory message log without any messages.
    pub fn new() -> Self {
        Self::default()
    }

    /// Injects a failure: every later operation fails with this error and changes nothing. `None` clears the failure.
    pub fn fail(&self, failure: Option<StoreError>) {
        self.state.lock().failure = failure;
    }

    fn state(&self) -> Result<MutexGuard<'_, State>, StoreError> {
        let state = self.state.lock();
        match &state.failure {
            Some(failure) => Err(failure.clone()),
            None => Ok(state),
        }
    }

    /// Runs a query on an account's message log, or on an empty log if the account has none.
    fn ask<T>(&self, account: &BareJid, ask: impl FnOnce(&Log) -> T) -> Result<T, StoreError> {
        let state = self.state()?;
        Ok(match state.logs.get(account) {
            Some(log) => ask(log),
            None => ask(&Log::default()),
        })
    }
}

#[async_trait]
impl MessageLog for MemoryLog {
    async fn open(&self, account: &BareJid, epoch: u64) -> Result<Opened, StoreError> {
        let mut state = self.state()?;
        let log = state.logs.entry(account.clone()).or_default();
        if epoch < log.epoch {
            return Ok(Opened::Fenced { epoch: log.epoch });
        }
        log.epoch = epoch;
        Ok(Opened::Home(log.tail()))
    }

    async fn tail(&self, account: &BareJid) -> Result<Tail, StoreError> {
        self.ask(account, Log::tail)
    }

    async fn append(&self, rows: Vec<NewRow>) -> Result<Vec<Appended>, StoreError> {
        let mut state = self.state()?;
        Ok(rows.into_iter().map(|row| state.append(row)).collect())
    }

    fn syncs_together(&self) -> bool {
        true
    }

    async fn confirm(&self, account: &BareJid, rows: Vec<RowId>) -> Result<(), StoreError> {
        let mut state = self.state()?;
        if let Some(log) = state.logs.get_mut(account) {
            for id in rows {
                log.rows.entry(id).and_modify(|kept| kept.owed = false);
            }
        }
        Ok(())
    }

    async fn scan(
        &self,
        account: &BareJid,
        scan: Scan,
        limit: usize,
        bytes: usize,
    ) -> Result<Batch, StoreError> {
        self.ask(account, |log| log.scan(scan, limit, bytes))
    }

    async fn get(
        &self,
        account: &BareJid,
        set: RowSet,
        ids: &[RowId],
        _: usize,
    ) -> Result<Vec<Option<Row>>, StoreError> {
        let is_in_set = |kept: &&MemoryRow| match set {
            RowSet::Archived => kept.archived,
            RowSet::Owed => kept.owed,
        };
        self.ask(account, |log| {
            let read = |id| log.rows.get(id).filter(is_in_set)?.read();
            ids.iter().take(MAX_ROWS_PER_READ).map(read).collect()
        })
    }

    async fn owed_bytes(&self, account: &BareJid) -> Result<u64, StoreError> {
        let size = |kept: &MemoryRow| kept.row.payload.len() as u64;
        self.ask(account, |log| log.owed(None).map(size).sum())
    }

    async fn count(
        &self,
        account: &BareJid,
        filter: Filter,
        limit: usize,
    ) -> Result<usize, StoreError> {
        self.ask(account, |log| log.matching(&filter).take(limit).count())
    }

    async fn span(&self, account: &BareJid) -> Result<Option<Span>, StoreError> {
        self.ask(account, |log| {
            let everything = Filter::default();
            let mut ids = log.matching(&everything).map(|kept| kept.row.id);
            let first = ids.next()?;
            let last = ids.next_back().unwrap_or(first);
            Some(Span { first, last })
        })
    }

    async fn replace(
        &self,
        account: &BareJid,
        row: RowId,
        payload: Bytes,
    ) -> Result<bool, StoreError> {
        let mut state = self.state()?;
        let log = state.logs.get_mut(account);
        let kept = log.and_then(|log| log.rows.get_mut(&row));
        let kept = kept.filter(|kept| kept.archived || kept.owed);
        Ok(kept.map(|kept| kept.row.payload = payload).is_some())
    }

    async fn trim(
        &self,
        account: &BareJid,
        retention: Retention,
        limit: usize,
    ) -> Result<Trimmed, StoreError> {
        let mut state = self.state()?;
        let log = state.logs.get_mut(account);
        Ok(log.map_or_else(Trimmed::default, |log| log.trim(retention, limit)))
    }

    async fn logs(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        let state = self.state()?;
        let of_host = state.logs.keys().filter(|account| account.domain() == host);
        let mut logs: Vec<BareJid> = of_host
            .filter(|account| after.is_none_or(|after| account.local() > Some(after)))
            .cloned()
            .collect();
        logs.sort_by(|one, other| one.local().cmp(&other.local()));
        logs.truncate(limit);
        Ok(logs)
    }

    async fn erase(&self, account: &BareJid) -> Result<(), StoreError> {
        self.state()?.logs.remove(account);
        Ok(())
    }
}

// === impl State ===

impl State {
    fn append(&mut self, row: NewRow) -> Appended {
        if row.epoch > 0 && !self.logs.contains_key(&row.account) {
            return Appended::Fenced { epoch: 0 };
        }
        let log = self.logs.entry(row.account.clone()).or_default();
        log.append(row)
    }
}

// === impl Log ===

impl Log {
    fn append(&mut self, row: NewRow) -> Appended {
        let (id, message) = (row.id, row.message);
        if row.epoch != self.epoch {
            return Appended::Fenced { epoch: self.epoch };
        }
        if let Some(id) = self.remembered(message.ingress, message.received) {
            return Appended::Repeat(id);
        }
        if let Some(last) = self.last.filter(|last| last.order() >= id.order()) {
            return Appended::OutOfOrder { last };
        }
        self.last = Some(id);
        let kept = MemoryRow {
            origin: message.origin,
            archived: message.purpose.is_archived(),
            owed: message.purpose.is_owed(),
            row: Row {
                id,
                ingress: message.ingress,
                received: message.received,
                with: message.with,
                purpose: message.purpose,
                payload: message.payload,
            },
        };
        self.rows.insert(id, kept);
        Appended::At(id)
    }

    fn tail(&self) -> Tail {
        Tail {
            last: self.last,
            owed: self.rows.values().filter(|kept| kept.owed).count() as u64,
        }
    }

    fn remembered(&self, ingress: IngressId, now: u64) -> Option<RowId> {
        let now = self.last.map_or(now, |last| now.max(last.time()));
        let oldest = RowId::order_at(now.saturating_sub(DEDUP_WINDOW_MS));
        let rows = self.rows.values().map(|kept| &kept.row);
        rows.filter(|row| row.ingress == ingress && row.id.order() >= oldest)
            .map(|row| row.id)
            .next()
    }

    fn owed(&self, after: Option<RowId>) -> impl Iterator<Item = &MemoryRow> {
        let after = after.map(RowId::order);
        let owed = self.rows.values().filter(|kept| kept.owed);
        owed.filter(move |kept| after < Some(kept.row.id.order()))
    }

    fn matching(&self, filter: &Filter) -> impl DoubleEndedIterator<Item = &MemoryRow> {
        let archived = self.rows.values().filter(|kept| kept.archived);
        archived.filter(move |kept| {
            filter.contains(kept.row.received) && filter.matches(&kept.row.with)
        })
    }

    fn scan(&self, scan: Scan, limit: usize, bytes: usize) -> Batch {
        match scan {
            Scan::Owed { after } => batch(self.owed(after), limit.min(MAX_ROWS_PER_READ), bytes),
            Scan::Archive {
                filter,
                after,
                before,
                end,
            } => {
                let between = self.matching(&filter).filter(|kept| {
                    let id = kept.row.id;
                    after < Some(id) && before.is_none_or(|before| id < before)
                });
                match end {
                    End::Oldest => batch(between, limit.min(MAX_ROWS_PER_READ), bytes),
                    End::Newest => batch(between.rev(), limit.min(MAX_ROWS_PER_READ), bytes),
                }
            }
            Scan::Origin { with, origin } => {
                let filter = Filter {
                    with: Some(with.into()),
                    ..Filter::default()
                };
                let newest = self.matching(&filter).rev().take(MAX_ORIGIN_SCAN);
                batch(newest.filter(|it| it.origin == Some(origin)), limit, bytes)
            }
        }
    }

    fn trim(&mut self, retention: Retention, limit: usize) -> Trimmed {
        let mut trimmed = Trimmed::default();
        let archived = self.matching(&Filter::default()).count();
        let mut surplus = archived.saturating_sub(retention.rows);
        let mut left = limit;
        for kept in self.rows.values_mut() {
            let order = kept.row.id.order();
            let unarchive = kept.archived && (order < retention.oldest_archived() || surplus > 0);
            surplus = surplus.saturating_sub(usize::from(kept.archived));
            let lose = kept.owed && order < retention.oldest_owed();
            if !unarchive && !lose {
                continue;
            }
            if left == 0 {
                trimmed.more = true;
                break;
            }
            left -= 1;
            trimmed.removed += usize::from(unarchive);
            trimmed.lost += usize::from(lose && (unarchive || !kept.archived));
            kept.archived &= !unarchive;
            kept.owed &= !lose;
        }
        let forgotten = retention.oldest_remembered();
        self.rows
            .retain(|id, kept| kept.archived || kept.owed || id.order() >= forgotten);
        trimmed
    }
}

// === impl MemoryRow ===

impl MemoryRow {
    /// Converts to a `Row`; `None` if the message is neither archived nor awaiting delivery.
    fn read(&self) -> Option<Row> {
        let routed = self.row.purpose.routed().filter(|_| self.owed);
        let purpose = Purpose::of(self.archived, routed.map(<[String]>::to_vec))?;
        Some(Row {
            purpose,
            ..self.row.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_injected_log_failure_lasts_until_cleared() {
        let log = MemoryLog::new();
        let account = BareJid::parse("romeo@montague.example").unwrap();
        let failure = StoreError::Unavailable("injected failure".to_owned());
        log.fail(Some(failure.clone()));
        assert_eq!(log.span(&account).await, Err(failure));
        log.fail(None);
        assert_eq!(log.span(&account).await, Ok(None));
    }
}
