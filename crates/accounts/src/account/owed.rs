//! What the account is owed: rows of its log that no client has confirmed yet (XEP-0160; XEP-0198 §4).
//!
//! A row that some session was handed waits for that session, or for another that has it too. A row that no session has
//! is left, and comes to one that takes messages: see `backlog`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rookery_delivery::SessionId;
use rookery_stanza::{BareJid, Jid, RowId, Stanza};
use rookery_storage::message_log::{Row, Tail};

use super::effect::{Effect, Step};
use super::session::Session;
use super::sessions::Sessions;
use super::{Account, durable, waiting};
use crate::config::OfflineLimit;
use crate::labels::SessionState;

/// Rows of which is remembered that they are nothing to read.
const QUIET: usize = 200;

/// Rows of which is remembered that features have heard, also when a client has them: a session that ends may still return
/// them. Of older ones they may hear again.
const TOLD: usize = 200;

/// Rows that clients have and the log could not note: of so many is remembered that they need not come again.
const UNNOTED: usize = 1000;

/// Rows that a session was handed and has not confirmed, in the order of the log.
#[derive(Debug, Default)]
pub struct Unconfirmed(VecDeque<RowId>);

/// What is known of the rows that are owed and that no session has.
#[derive(Debug, Default)]
pub(super) struct Owed {
    /// The last row of the log.
    pub(super) last: Option<RowId>,
    /// The last one that there was when the home began, and the last one that it has handed over when it came.
    pub(super) opened: Option<RowId>,
    pub(super) handed: Option<RowId>,
    /// There may be some that nobody is about to get.
    pub(super) left: bool,
    /// The session that gets them.
    pub(super) heir: Option<SessionId>,
    /// The session for which a page is being read.
    pub(super) reading: Option<SessionId>,
    /// That page is of no use any more.
    pub(super) is_outdated: bool,
    /// About how many there are.
    pub(super) rows: u64,
    /// About how many bytes they have, as far as that is known: of those that were there before the account came into
    /// memory it is not.
    pub(super) bytes: u64,
    /// Rows that are nothing for a person to read, such as receipts; of the last ones, that is known.
    pub(super) quiet: BTreeSet<RowId>,
    /// Of the last rows that are something to read, who sent them.
    pub(super) senders: BTreeMap<RowId, BareJid>,
    /// Rows for which features have called clients.
    pub(super) told: BTreeSet<RowId>,
    /// Rows that nobody saw when they came, while each device that could be called was there, or seemed to be. One that turns
    /// out to be lost is called for them, also when another client has them.
    pub(super) unseen: BTreeSet<RowId>,
    /// The latest messages that notified no device because an attended client was about to get them. It may end before that.
    pub(super) expected: VecDeque<(Stanza, Option<RowId>)>,
    /// Rows that clients have, and that the log could not note yet.
    pub(super) unnoted: BTreeSet<RowId>,
}

/// What the rows are like that an account is owed when it comes into memory.
#[derive(Debug, Default)]
pub struct Debt {
    /// How many bytes they have.
    bytes: u64,
    /// Those that are nothing for a person to read, as far as that is known.
    quiet: BTreeSet<RowId>,
}

// === impl Debt ===

impl Debt {
    /// Of so many bytes. What is in them is not known.
    pub(crate) fn of_bytes(bytes: u64) -> Self {
        Self {
            bytes,
            ..Self::default()
        }
    }

    /// These rows.
    pub(crate) fn of_rows(rows: Vec<Row>) -> Self {
        let bytes = rows.iter().map(|row| row.payload.len() as u64).sum();
        let quiet = rows.into_iter().filter_map(|row| {
            let stanza = durable::read(row.payload).ok()?;
            waiting::is_quiet(&stanza).then_some(row.id)
        });
        Self {
            bytes,
            quiet: quiet.collect(),
        }
    }
}

// === impl Unconfirmed ===

impl Unconfirmed {
    /// The rows, in order.
    pub fn iter(&self) -> impl Iterator<Item = RowId> {
        self.0.iter().copied()
    }

    /// Whether it was not among them.
    pub fn add(&mut self, row: RowId) -> bool {
        // Mostly it is the last.
        if self.0.back().is_none_or(|last| *last < row) {
            self.0.push_back(row);
            return true;
        }
        let place = self.0.binary_search(&row);
        if let Err(at) = place {
            self.0.insert(at, row);
        }
        place.is_err()
    }

    /// The client has confirmed this row.
    pub fn remove(&mut self, row: RowId) {
        // Mostly it is the first.
        if self.0.front() == Some(&row) {
            self.0.pop_front();
        } else if let Ok(at) = self.0.binary_search(&row) {
            self.0.remove(at);
        }
    }

    pub(super) fn contains(&self, row: RowId) -> bool {
        self.0.binary_search(&row).is_ok()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether one of them is `row` or before it.
    pub(super) fn reaches(&self, row: RowId) -> bool {
        self.0.front().is_some_and(|first| *first <= row)
    }
}

// === impl Owed ===

impl Owed {
    /// Notes what the end of the log says.
    pub(super) fn found(&mut self, tail: Tail) {
        if self.last.is_none() {
            self.opened = tail.last;
        }
        self.last = self.last.max(tail.last);
        self.left = tail.owed > 0;
        self.rows = tail.owed;
        if !self.left {
            self.bytes = 0;
        }
    }

    /// Sessions have registered that were handed some of these, or have them: the others are looked for. How many these are is only
    /// about right, since the log may have noted of some that clients have them.
    pub(super) fn look_again(&mut self, is_first: bool, sessions: &Sessions, confirmed: &[RowId]) {
        if !is_first {
            self.left = true;
            return;
        }
        let handed = sessions.iter().flat_map(Session::handed);
        let known: BTreeSet<RowId> = handed.chain(confirmed.iter().copied()).collect();
        self.left = self.rows > 0;
        self.rows = self.rows.saturating_sub(known.len() as u64);
    }

    /// About how many rows no session has.
    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    /// Whether a message of this size may be left as well.
    pub(super) fn has_room(&self, size: usize, limit: OfflineLimit) -> bool {
        let bytes = self.bytes.saturating_add(size as u64);
        self.rows < limit.messages as u64 && bytes <= limit.bytes
    }

    /// One of this size will be left.
    pub(super) fn expect(&mut self, size: usize) {
        self.rows = self.rows.saturating_add(1);
        self.bytes = self.bytes.saturating_add(size as u64);
    }

    /// One of this size is left no longer.
    pub(super) fn take(&mut self, size: usize) {
        self.rows = self.rows.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(size as u64);
    }

    /// Everything that was left has found somebody.
    pub(super) fn settle(&mut self) {
        if !self.left {
            (self.rows, self.bytes) = (0, 0);
        }
    }

    /// Somebody sent this row, which is something to read.
    pub(super) fn note_sender(&mut self, row: RowId, sender: BareJid) {
        self.senders.insert(row, sender);
        while self.senders.len() > QUIET {
            self.senders.pop_first();
        }
    }

    /// What somebody sent was shown on another client, up to this row: it is nothing to read any more.
    pub(super) fn displayed(&mut self, chat: &Jid, last: RowId) {
        let read = self.senders.iter().take_while(|(row, _)| **row <= last);
        let read = read.filter(|(_, sender)| sender.as_str() == chat.bare_str());
        let read: Vec<RowId> = read.map(|(row, _)| *row).collect();
        self.senders.retain(|row, _| !read.contains(row));
        self.note_quiet(read);
    }

    /// Notes rows that are nothing for a person to read.
    pub(super) fn note_quiet(&mut self, rows: impl IntoIterator<Item = RowId>) {
        self.quiet.extend(rows);
        while self.quiet.len() > QUIET {
            self.quiet.pop_first();
        }
    }

    /// No client was called for these.
    pub(super) fn leave_unseen(&mut self, rows: impl IntoIterator<Item = RowId>) {
        self.unseen.extend(rows);
        while self.unseen.len() > TOLD {
            self.unseen.pop_first();
        }
    }

    /// Whether features have called clients for this row.
    pub(super) fn is_told(&self, row: RowId) -> bool {
        self.told.contains(&row)
    }

    /// They have for these.
    pub(super) fn tell(&mut self, rows: impl IntoIterator<Item = RowId>) {
        self.told.extend(rows);
        while self.told.len() > TOLD {
            self.told.pop_first();
        }
    }

    /// A client that nobody looked at goes with these. It has not been called for them, since it was there.
    pub(super) fn tell_again(&mut self, gone: &Session) {
        if gone.state() == SessionState::Inactive {
            for row in gone.unconfirmed.iter() {
                self.told.remove(&row);
            }
        }
    }

    /// Whether a client has this row, and the log could not note it.
    pub(super) fn is_unnoted(&self, row: RowId) -> bool {
        self.unnoted.contains(&row)
    }
}

impl Account {
    /// No session has this row (any more): the heir gets it, if he has not come so far, or else the next one.
    pub(super) fn leave(&mut self, row: RowId) {
        let heir = self.owed.heir.and_then(|heir| self.sessions.get(heir));
        let backlog = heir.and_then(|heir| heir.backlog.as_ref());
        self.owed.left |= backlog.is_none_or(|backlog| backlog.after >= Some(row));
    }

    /// A row that a session did not pass on to its client: another session has it, or it is left.
    pub(super) fn not_confirmed(&mut self, row: RowId) {
        if !self.sessions.have(row) {
            self.leave(row);
        }
    }

    /// A session that is gone will not confirm what it was handed.
    pub(super) fn leave_all(&mut self, ended: &mut Session, step: &mut Step) {
        self.leave_backlog(ended, step);
        for row in ended.unconfirmed.iter() {
            if !self.sessions.have(row) {
                self.leave(row);
                self.owed.rows = self.owed.rows.saturating_add(1);
            }
        }
    }

    /// What the account is owed is like this, as the log says.
    pub(crate) fn owes(&mut self, debt: Debt) {
        self.weigh(debt.bytes);
        self.owed.quiet = debt.quiet;
    }

    /// Whether sessions are there, and the log must be searched for rows that none of them has.
    pub(crate) fn is_reloaded_with_debt(&self) -> bool {
        self.owed.left && !self.sessions.is_empty()
    }

    /// What the account is owed has so many bytes, as the log says.
    pub(super) fn weigh(&mut self, bytes: u64) {
        self.owed.bytes = bytes;
    }

    /// A client has removed these rows from the log, which have so many bytes (XEP-0013 §2.5).
    pub(super) fn removed(&mut self, rows: &[RowId], bytes: u64) {
        for row in rows {
            self.owed.quiet.remove(row);
            self.owed.senders.remove(row);
            for session in self.sessions.iter_mut() {
                session.unconfirmed.remove(*row);
            }
        }
        self.owed.rows = self.owed.rows.saturating_sub(rows.len() as u64);
        self.owed.bytes = self.owed.bytes.saturating_sub(bytes);
    }

    /// A client has these rows: nobody is owed them any more.
    pub(super) fn confirmed(&mut self, mut rows: Vec<RowId>, step: &mut Step) {
        for row in &rows {
            self.owed.quiet.remove(row);
            self.owed.senders.remove(row);
            self.owed.expected.retain(|(_, it)| *it != Some(*row));
        }
        for session in self.sessions.iter_mut() {
            for row in &rows {
                session.unconfirmed.remove(*row);
            }
        }
        rows.retain(|row| !self.is_still_to_come(*row));
        if !rows.is_empty() {
            step.now().push(Effect::Confirm(rows));
        }
    }

    /// The log could not note that nobody is owed these rows any more: until it has, they are not handed over. Of too many
    /// the oldest are, once more.
    pub fn not_noted(&mut self, rows: Vec<RowId>) {
        let unnoted = &mut self.owed.unnoted;
        unnoted.extend(rows);
        while unnoted.len() > UNNOTED {
            unnoted.pop_first();
        }
    }

    /// Now it has.
    pub fn noted(&mut self, rows: &[RowId]) {
        for row in rows {
            self.owed.unnoted.remove(row);
        }
    }

    /// Whether there is something that the log could not note yet.
    pub fn has_unnoted(&self) -> bool {
        !self.owed.unnoted.is_empty()
    }

    /// What the log could not note yet: it is to be asked again.
    pub fn unnoted(&self) -> Vec<RowId> {
        self.owed.unnoted.iter().copied().collect()
    }
}
