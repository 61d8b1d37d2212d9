//! The message log on a disk that can lose its power: the log in memory, and a journal of what was done to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use rookery_stanza::{BareJid, RowId, Stanza};
use rookery_storage::message_log::{
    Appended, LogReads as _, MemoryLog, MessageLog as _, NewRow, PageQuery, PageResult, Row,
};

use crate::reading;

/// The disk of all nodes.
#[derive(Debug, Default)]
pub(crate) struct Disk(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    log: Arc<MemoryLog>,
    journal: Vec<Change>,
    /// So many changes are durable; all of them unless the server makes a mistake.
    durable: usize,
    rows: BTreeMap<(BareJid, RowId), Kept>,
}

/// What is known of a row.
#[derive(Clone, Debug)]
pub(crate) struct Kept {
    /// Which message it is.
    pub(crate) number: u64,
    pub(crate) is_owed: bool,
    /// It was never owed: its sender has it, or no more could wait for its recipient.
    pub(crate) is_only_archived: bool,
}

#[derive(Clone, Debug)]
enum Change {
    Append(Vec<NewRow>),
    Confirm(BareJid, Vec<RowId>),
}

// === impl Disk ===

impl Disk {
    /// The log, for whatever changes nothing in it.
    pub(crate) fn log(&self) -> Arc<MemoryLog> {
        Arc::clone(&self.0.lock().log)
    }

    pub(crate) fn append(&self, messages: Vec<NewRow>, is_durable: bool) -> Vec<Appended> {
        self.0.lock().change(Change::Append(messages), is_durable)
    }

    pub(crate) fn confirm(&self, account: &BareJid, rows: Vec<RowId>) {
        let change = Change::Confirm(account.clone(), rows);
        self.0.lock().change(change, true);
    }

    pub(crate) fn read_owed(
        &self,
        account: &BareJid,
        after: Option<RowId>,
        limit: usize,
    ) -> Vec<Row> {
        now(self.log().read_owed(account, after, limit))
    }

    /// All changes become durable.
    pub(crate) fn sync(&self) {
        let mut state = self.0.lock();
        state.durable = state.journal.len();
    }

    /// The power is lost, and with it what is not durable.
    pub(crate) fn lose_power(&self) {
        let mut state = self.0.lock();
        if state.durable == state.journal.len() {
            return;
        }
        let journal = std::mem::take(&mut state.journal);
        let durable = journal.into_iter().take(state.durable);
        let changes: Vec<_> = durable.collect();
        *state = State::default();
        for change in changes {
            state.change(change, true);
        }
    }

    pub(crate) fn has(&self, account: &BareJid, row: RowId) -> bool {
        self.0.lock().rows.contains_key(&(account.clone(), row))
    }

    /// The rows in the archive of a room, with the numbers of their messages.
    pub(crate) fn archive(&self, room: &BareJid) -> Vec<(RowId, u64)> {
        let all = PageQuery {
            limit: usize::MAX,
            ..PageQuery::default()
        };
        let PageResult::Page(page) = now(self.log().page(room, all)) else {
            return Vec::new();
        };
        let numbered = |row: Row| {
            let stanza = Stanza::parse_again(row.payload).unwrap();
            Some((row.id, reading::numbered(&stanza, "said")?))
        };
        page.rows.into_iter().filter_map(numbered).collect()
    }

    /// All rows of all accounts, in their order.
    pub(crate) fn rows(&self) -> Vec<(BareJid, RowId, Kept)> {
        let state = self.0.lock();
        let rows = state.rows.iter();
        rows.map(|((account, row), kept)| (account.clone(), *row, kept.clone()))
            .collect()
    }
}

// === impl State ===

impl State {
    fn change(&mut self, change: Change, is_durable: bool) -> Vec<Appended> {
        let appended = self.carry_out(&change);
        let is_durable = is_durable && self.durable == self.journal.len();
        self.journal.push(change);
        if is_durable {
            self.durable = self.journal.len();
        }
        appended
    }

    fn carry_out(&mut self, change: &Change) -> Vec<Appended> {
        match change {
            Change::Append(messages) => {
                let appended = now(self.log.append(messages.clone()));
                for (row, answer) in messages.iter().zip(&appended) {
                    let number = reading::number_in(&row.message.payload);
                    if let (Appended::At(id), Some(number)) = (answer, number) {
                        let is_owed = row.message.purpose.is_owed();
                        let kept = Kept {
                            number,
                            is_owed,
                            is_only_archived: !is_owed,
                        };
                        self.rows.insert((row.account.clone(), *id), kept);
                    }
                }
                appended
            }
            Change::Confirm(account, rows) => {
                now(self.log.confirm(account, rows.clone()));
                for row in rows {
                    let kept = self.rows.entry((account.clone(), *row));
                    kept.and_modify(|kept| kept.is_owed = false);
                }
                Vec::new()
            }
        }
    }
}

/// The log in memory answers at once.
fn now<T, E: std::fmt::Debug>(answer: impl Future<Output = Result<T, E>>) -> T {
    answer.now_or_never().unwrap().unwrap()
}
