//! Simulated disk that can lose power: an in-memory message log and a journal of its changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use rookery_stanza::{BareJid, Stanza, StoredMessageId};
use rookery_storage::message_log::{
    AppendOutcome, ArchivePageQuery, ArchivePageResult, MemoryMessageLog, MessageLog as _,
    MessageLogPagingExt as _, MessageRow, NewMessageRow,
};

use crate::inspect;

/// The disk that all nodes share.
#[derive(Debug, Default)]
pub(crate) struct Disk(Mutex<DiskState>);

#[derive(Debug, Default)]
struct DiskState {
    log: Arc<MemoryMessageLog>,
    journal: Vec<JournalEntry>,
    /// Number of journal entries that survive a power loss. That is all of them, unless a deliberate bug is injected.
    durable: usize,
    rows: BTreeMap<(BareJid, StoredMessageId), StoredMessageInfo>,
}

/// What the checker needs to know about a message in the message log.
#[derive(Clone, Debug)]
pub(crate) struct StoredMessageInfo {
    /// The sequence number that the simulation gave the message.
    pub(crate) number: u64,
    pub(crate) is_owed: bool,
}

#[derive(Clone, Debug)]
enum JournalEntry {
    Append(Vec<NewMessageRow>),
    Confirm(BareJid, Vec<StoredMessageId>),
}

// === impl Disk ===

impl Disk {
    /// Returns the in-memory message log. Do not append or confirm messages through it, because that would bypass the
    /// journal.
    pub(crate) fn log(&self) -> Arc<MemoryMessageLog> {
        Arc::clone(&self.0.lock().log)
    }

    pub(crate) fn append(
        &self,
        messages: Vec<NewMessageRow>,
        is_durable: bool,
    ) -> Vec<AppendOutcome> {
        self.0
            .lock()
            .change(JournalEntry::Append(messages), is_durable)
    }

    pub(crate) fn confirm(&self, account: &BareJid, rows: Vec<StoredMessageId>) {
        let change = JournalEntry::Confirm(account.clone(), rows);
        self.0.lock().change(change, true);
    }

    pub(crate) fn read_owed(
        &self,
        account: &BareJid,
        after: Option<StoredMessageId>,
        limit: usize,
    ) -> Vec<MessageRow> {
        ready(self.log().read_owed(account, after, limit))
    }

    /// Makes all changes durable.
    pub(crate) fn sync(&self) {
        let mut state = self.0.lock();
        state.durable = state.journal.len();
    }

    /// Simulates a power loss, which discards the changes that are not durable.
    pub(crate) fn lose_power(&self) {
        let mut state = self.0.lock();
        if state.durable == state.journal.len() {
            return;
        }
        let journal = std::mem::take(&mut state.journal);
        let durable = journal.into_iter().take(state.durable);
        let changes: Vec<_> = durable.collect();
        *state = DiskState::default();
        for change in changes {
            state.change(change, true);
        }
    }

    pub(crate) fn has(&self, account: &BareJid, row: StoredMessageId) -> bool {
        self.0.lock().rows.contains_key(&(account.clone(), row))
    }

    /// Returns the storage id and the simulation's sequence number of each message in a room's archive.
    pub(crate) fn archive(&self, room: &BareJid) -> Vec<(StoredMessageId, u64)> {
        let all = ArchivePageQuery {
            limit: usize::MAX,
            ..ArchivePageQuery::default()
        };
        let ArchivePageResult::Page(page) = ready(self.log().page(room, all)) else {
            return Vec::new();
        };
        let numbered = |row: MessageRow| {
            let stanza = Stanza::parse_trusted(row.payload).unwrap();
            Some((row.id, inspect::numbered(&stanza, "said")?))
        };
        page.rows.into_iter().filter_map(numbered).collect()
    }

    /// Returns the stored messages of all accounts, each account's in the order in which they were stored.
    pub(crate) fn rows(&self) -> Vec<(BareJid, StoredMessageId, StoredMessageInfo)> {
        let state = self.0.lock();
        let rows = state.rows.iter();
        rows.map(|((account, row), info)| (account.clone(), *row, info.clone()))
            .collect()
    }
}

// === impl DiskState ===

impl DiskState {
    fn change(&mut self, change: JournalEntry, is_durable: bool) -> Vec<AppendOutcome> {
        let appended = self.apply(&change);
        let is_durable = is_durable && self.durable == self.journal.len();
        self.journal.push(change);
        if is_durable {
            self.durable = self.journal.len();
        }
        appended
    }

    fn apply(&mut self, change: &JournalEntry) -> Vec<AppendOutcome> {
        match change {
            JournalEntry::Append(messages) => {
                let appended = ready(self.log.append(messages.clone()));
                for (row, answer) in messages.iter().zip(&appended) {
                    let number = inspect::number_in(&row.message.payload);
                    if let (AppendOutcome::Stored(id), Some(number)) = (answer, number) {
                        let is_owed = row.message.purpose.is_owed();
                        let info = StoredMessageInfo { number, is_owed };
                        self.rows.insert((row.account.clone(), *id), info);
                    }
                }
                appended
            }
            JournalEntry::Confirm(account, rows) => {
                ready(self.log.confirm(account, rows.clone()));
                for row in rows {
                    let info = self.rows.entry((account.clone(), *row));
                    info.and_modify(|info| info.is_owed = false);
                }
                Vec::new()
            }
        }
    }
}

/// Unwraps a future of the in-memory log, which is always ready.
fn ready<T, E: std::fmt::Debug>(answer: impl Future<Output = Result<T, E>>) -> T {
    answer.now_or_never().unwrap().unwrap()
}
