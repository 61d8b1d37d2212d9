//! In-memory message log: the reference model for the conformance suite.

mod backup;

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rookery_stanza::BareJid;

use super::{
    AppendOutcome, ArchiveFilter, ArchiveIdRange, ArchivePageDirection, DEDUP_WINDOW_MS,
    ForeignArchiveId, LastIdAndUndeliveredCount, MAX_ORIGIN_SCAN, MessageIdDigest, MessageLog,
    MessageLogOpenOutcome, MessageLogScan, MessageLogScanResult, MessageRetention, MessageRow,
    MessageStoragePurpose, NewMessageRow, RetentionOutcome, StanzaDedupId, StoredMessageId,
    StoredMessageSet,
};
use crate::error::StoreError;

/// In-memory message logs for tests, with failure injection.
#[derive(Debug, Default)]
pub struct MemoryMessageLog {
    state: Mutex<MemoryLogState>,
}

#[derive(Debug, Default)]
struct MemoryLogState {
    failure: Option<StoreError>,
    logs: BTreeMap<BareJid, MemoryAccountLog>,
}

/// The in-memory message log of one account.
#[derive(Debug, Default)]
struct MemoryAccountLog {
    epoch: u64,
    last: Option<StoredMessageId>,
    rows: BTreeMap<StoredMessageId, MemoryMessageRow>,
}

/// A stored message, with flags for "archived" and "awaiting delivery". With neither flag set, reads skip the message;
/// it is kept only to recognise duplicates.
#[derive(Clone, Debug)]
struct MemoryMessageRow {
    row: MessageRow,
    origin: Option<MessageIdDigest>,
    archived: bool,
    owed: bool,
}

/// Maximum messages that one read returns. Small, so that every test exercises the callers' paging code.
const MAX_ROWS_PER_READ: usize = 40;

/// Collects stored messages from `rows` until there are `limit` of them or their payloads reach `bytes`.
fn batch<'a, I: Iterator<Item = &'a MemoryMessageRow>>(
    rows: I,
    limit: usize,
    bytes: usize,
) -> MessageLogScanResult {
    let (mut rest, mut rows, mut size) = (rows.peekable(), Vec::new(), 0);
    while let Some(kept) = rest.next_if(|_| rows.len() < limit && size < bytes) {
        size += kept.row.payload.len();
        rows.extend(kept.read());
    }
    let is_last = rest.peek().is_none();
    MessageLogScanResult { rows, is_last }
}

// === impl MemoryMessageLog ===

impl MemoryMessageLog {
    /// Creates an in-memory message log without any messages.
    pub fn new() -> Self {
        Self::default()
    }

    /// Injects a failure: every later operation fails with this error and changes nothing. `None` clears the failure.
    pub fn inject_failure(&self, failure: Option<StoreError>) {
        self.state.lock().failure = failure;
    }

    fn state(&self) -> Result<MutexGuard<'_, MemoryLogState>, StoreError> {
        let state = self.state.lock();
        match &state.failure {
            Some(failure) => Err(failure.clone()),
            None => Ok(state),
        }
    }

    /// Runs a query on an account's message log, or on an empty log if the account has none.
    fn query<T>(
        &self,
        account: &BareJid,
        ask: impl FnOnce(&MemoryAccountLog) -> T,
    ) -> Result<T, StoreError> {
        let state = self.state()?;
        Ok(match state.logs.get(account) {
            Some(log) => ask(log),
            None => ask(&MemoryAccountLog::default()),
        })
    }
}

#[async_trait]
impl MessageLog for MemoryMessageLog {
    async fn open(
        &self,
        account: &BareJid,
        epoch: u64,
    ) -> Result<MessageLogOpenOutcome, StoreError> {
        let mut state = self.state()?;
        let log = state.logs.entry(account.clone()).or_default();
        if epoch < log.epoch {
            return Ok(MessageLogOpenOutcome::Fenced { epoch: log.epoch });
        }
        log.epoch = epoch;
        Ok(MessageLogOpenOutcome::Home(log.tail()))
    }

    async fn tail(&self, account: &BareJid) -> Result<LastIdAndUndeliveredCount, StoreError> {
        self.query(account, MemoryAccountLog::tail)
    }

    async fn append(&self, rows: Vec<NewMessageRow>) -> Result<Vec<AppendOutcome>, StoreError> {
        let mut state = self.state()?;
        Ok(rows.into_iter().map(|row| state.append(row)).collect())
    }

    fn commits_across_entities(&self) -> bool {
        true
    }

    async fn confirm(
        &self,
        account: &BareJid,
        rows: Vec<StoredMessageId>,
    ) -> Result<(), StoreError> {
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
        scan: MessageLogScan,
        limit: usize,
        bytes: usize,
    ) -> Result<MessageLogScanResult, StoreError> {
        self.query(account, |log| log.scan(scan, limit, bytes))
    }

    async fn get(
        &self,
        account: &BareJid,
        set: StoredMessageSet,
        ids: &[StoredMessageId],
        _: usize,
    ) -> Result<Vec<Option<MessageRow>>, StoreError> {
        let is_in_set = |kept: &&MemoryMessageRow| match set {
            StoredMessageSet::Archived => kept.archived,
            StoredMessageSet::Owed => kept.owed,
        };
        self.query(account, |log| {
            let read = |id| log.rows.get(id).filter(is_in_set)?.read();
            ids.iter().take(MAX_ROWS_PER_READ).map(read).collect()
        })
    }

    async fn owed_bytes(&self, account: &BareJid) -> Result<u64, StoreError> {
        let size = |kept: &MemoryMessageRow| kept.row.payload.len() as u64;
        self.query(account, |log| log.owed(None).map(size).sum())
    }

    async fn count(
        &self,
        account: &BareJid,
        filter: ArchiveFilter,
        limit: usize,
    ) -> Result<usize, StoreError> {
        self.query(account, |log| log.matching(&filter).take(limit).count())
    }

    async fn find_foreign(
        &self,
        account: &BareJid,
        id: &ForeignArchiveId,
    ) -> Result<Option<StoredMessageId>, StoreError> {
        self.query(account, |log| {
            let rows = log.rows.values().filter(|kept| kept.archived);
            let mut rows = rows.map(|kept| &kept.row);
            Some(rows.rfind(|row| row.foreign_id.as_ref() == Some(id))?.id)
        })
    }

    async fn span(&self, account: &BareJid) -> Result<Option<ArchiveIdRange>, StoreError> {
        self.query(account, |log| {
            let everything = ArchiveFilter::default();
            let mut ids = log.matching(&everything).map(|kept| kept.row.id);
            let first = ids.next()?;
            let last = ids.next_back().unwrap_or(first);
            Some(ArchiveIdRange { first, last })
        })
    }

    async fn replace(
        &self,
        account: &BareJid,
        row: StoredMessageId,
        payload: Bytes,
    ) -> Result<bool, StoreError> {
        let mut state = self.state()?;
        let log = state.logs.get_mut(account);
        let kept = log.and_then(|log| log.rows.get_mut(&row));
        let kept = kept.filter(|kept| kept.archived || kept.owed);
        Ok(kept.map(|kept| kept.row.payload = payload).is_some())
    }

    async fn unarchive(
        &self,
        account: &BareJid,
        rows: &[StoredMessageId],
    ) -> Result<usize, StoreError> {
        let (mut state, mut removed) = (self.state()?, 0);
        for id in rows {
            let kept = state
                .logs
                .get_mut(account)
                .and_then(|log| log.rows.get_mut(id));
            removed += usize::from(kept.is_some_and(|it| std::mem::take(&mut it.archived)));
        }
        Ok(removed)
    }

    async fn trim(
        &self,
        account: &BareJid,
        retention: MessageRetention,
        limit: usize,
    ) -> Result<RetentionOutcome, StoreError> {
        let mut state = self.state()?;
        let log = state.logs.get_mut(account);
        Ok(log.map_or_else(RetentionOutcome::default, |log| log.trim(retention, limit)))
    }

    async fn list_logs(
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

// === impl MemoryLogState ===

impl MemoryLogState {
    fn append(&mut self, row: NewMessageRow) -> AppendOutcome {
        if row.epoch > 0 && !self.logs.contains_key(&row.account) {
            return AppendOutcome::Fenced { epoch: 0 };
        }
        let log = self.logs.entry(row.account.clone()).or_default();
        log.append(row)
    }
}

// === impl MemoryAccountLog ===

impl MemoryAccountLog {
    fn append(&mut self, row: NewMessageRow) -> AppendOutcome {
        let (id, message) = (row.id, row.message);
        if row.epoch != self.epoch {
            return AppendOutcome::Fenced { epoch: self.epoch };
        }
        if let Some(id) = self.find_duplicate(message.ingress, message.received) {
            return AppendOutcome::Duplicate(id);
        }
        if let Some(last) = self.last.filter(|last| last.order() >= id.order()) {
            return AppendOutcome::OutOfOrder { last };
        }
        self.last = Some(id);
        let kept = MemoryMessageRow {
            origin: message.origin,
            archived: message.purpose.is_archived(),
            owed: message.purpose.is_owed(),
            row: MessageRow {
                id,
                ingress: message.ingress,
                received: message.received,
                with: message.with,
                purpose: message.purpose,
                payload: message.payload,
                foreign_id: None,
            },
        };
        self.rows.insert(id, kept);
        AppendOutcome::Stored(id)
    }

    fn tail(&self) -> LastIdAndUndeliveredCount {
        LastIdAndUndeliveredCount {
            last: self.last,
            owed: self.rows.values().filter(|kept| kept.owed).count() as u64,
        }
    }

    fn find_duplicate(&self, ingress: StanzaDedupId, now: u64) -> Option<StoredMessageId> {
        let now = self.last.map_or(now, |last| now.max(last.time()));
        let oldest = StoredMessageId::order_at(now.saturating_sub(DEDUP_WINDOW_MS));
        let rows = self.rows.values().map(|kept| &kept.row);
        rows.filter(|row| row.ingress == ingress && row.id.order() >= oldest)
            .map(|row| row.id)
            .next()
    }

    fn owed(&self, after: Option<StoredMessageId>) -> impl Iterator<Item = &MemoryMessageRow> {
        let after = after.map(StoredMessageId::order);
        let owed = self.rows.values().filter(|kept| kept.owed);
        owed.filter(move |kept| after < Some(kept.row.id.order()))
    }

    fn matching(
        &self,
        filter: &ArchiveFilter,
    ) -> impl DoubleEndedIterator<Item = &MemoryMessageRow> {
        let archived = self.rows.values().filter(|kept| kept.archived);
        archived.filter(move |kept| {
            filter.contains(kept.row.received) && filter.matches(&kept.row.with)
        })
    }

    fn scan(&self, scan: MessageLogScan, limit: usize, bytes: usize) -> MessageLogScanResult {
        match scan {
            MessageLogScan::Owed { after } => {
                batch(self.owed(after), limit.min(MAX_ROWS_PER_READ), bytes)
            }
            MessageLogScan::Archive {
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
                    ArchivePageDirection::Oldest => {
                        batch(between, limit.min(MAX_ROWS_PER_READ), bytes)
                    }
                    ArchivePageDirection::Newest => {
                        batch(between.rev(), limit.min(MAX_ROWS_PER_READ), bytes)
                    }
                }
            }
            MessageLogScan::Origin { with, origin } => {
                let filter = ArchiveFilter {
                    with: Some(with.into()),
                    ..ArchiveFilter::default()
                };
                let newest = self.matching(&filter).rev().take(MAX_ORIGIN_SCAN);
                batch(newest.filter(|it| it.origin == Some(origin)), limit, bytes)
            }
        }
    }

    fn trim(&mut self, retention: MessageRetention, limit: usize) -> RetentionOutcome {
        let mut trimmed = RetentionOutcome::default();
        let archived = self.matching(&ArchiveFilter::default()).count();
        let mut surplus = archived.saturating_sub(retention.max_archived_rows);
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
                trimmed.has_more = true;
                break;
            }
            left -= 1;
            trimmed.removed += usize::from(unarchive);
            trimmed.lost += usize::from(lose && (unarchive || !kept.archived));
            kept.archived &= !unarchive;
            kept.owed &= !lose;
        }
        let forgotten = retention.oldest_deduplicated();
        self.rows
            .retain(|id, kept| kept.archived || kept.owed || id.order() >= forgotten);
        trimmed
    }
}

// === impl MemoryMessageRow ===

impl MemoryMessageRow {
    /// Converts to a `MessageRow`; `None` if the message is neither archived nor awaiting delivery.
    fn read(&self) -> Option<MessageRow> {
        let routed = self.row.purpose.routed().filter(|_| self.owed);
        let purpose = MessageStoragePurpose::of(self.archived, routed.map(<[String]>::to_vec))?;
        Some(MessageRow {
            purpose,
            foreign_id: self.row.foreign_id.clone().filter(|_| self.archived),
            ..self.row.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_injected_log_failure_lasts_until_cleared() {
        let log = MemoryMessageLog::new();
        let account = BareJid::parse("romeo@montague.example").unwrap();
        let failure = StoreError::Unavailable("injected failure".to_owned());
        log.inject_failure(Some(failure.clone()));
        assert_eq!(log.span(&account).await, Err(failure));
        log.inject_failure(None);
        assert_eq!(log.span(&account).await, Ok(None));
    }
}
