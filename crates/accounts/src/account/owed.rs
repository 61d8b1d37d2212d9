//! Tracks the owed rows of the account's log: those that no client has confirmed yet (XEP-0160; XEP-0198 §4).
//!
//! A delivered row waits for confirmation from any session that has it. A row that no session has is an offline
//! message, and goes to a session that accepts messages: see `backlog`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rookery_delivery::SessionId;
use rookery_stanza::{BareJid, Jid, RowId, Stanza};
use rookery_storage::message_log::{Row, Tail};

use super::effect::{Effect, Step};
use super::session::Session;
use super::sessions::Sessions;
use super::{Account, durable, notifications};
use crate::config::OfflineLimit;
use crate::labels::SessionState;

/// How many rows are remembered as having no readable content.
const MAX_QUIET_ROWS: usize = 200;

/// How many notified rows are remembered, even after delivery, because an ending session may return them. Older ones
/// may be notified again.
const MAX_NOTIFIED_ROWS: usize = 200;

/// How many unpersisted confirmations are remembered, so that their rows are not delivered again.
const MAX_UNPERSISTED_ROWS: usize = 1000;

/// Rows that were delivered to a session and not confirmed, in log order.
#[derive(Debug, Default)]
pub struct UnconfirmedRows(VecDeque<RowId>);

/// The state of the account's offline messages: owed rows that no session has.
#[derive(Debug, Default)]
pub(super) struct OwedRows {
    /// The last row of the log.
    pub(super) last: Option<RowId>,
    /// The last row when the home opened, and the last row that it delivered live.
    pub(super) opened: Option<RowId>,
    pub(super) handed: Option<RowId>,
    /// There may be offline messages that no session is about to get.
    pub(super) left: bool,
    /// The session that receives offline messages.
    pub(super) offline_recipient: Option<SessionId>,
    /// The session for which a page is being read.
    pub(super) reading: Option<SessionId>,
    /// That page is stale and must be discarded.
    pub(super) is_outdated: bool,
    /// The approximate number of offline messages.
    pub(super) rows: u64,
    /// Their approximate size in bytes. Rows from before the account was loaded may be missing from it.
    pub(super) bytes: u64,
    /// Recent rows without readable content, such as receipts.
    pub(super) quiet: BTreeSet<RowId>,
    /// The senders of recent rows with readable content.
    pub(super) senders: BTreeMap<RowId, BareJid>,
    /// Rows for which features have sent push notifications.
    pub(super) told: BTreeSet<RowId>,
    /// Rows that no user saw and that caused no notification, because all devices seemed connected. A device that
    /// turns out to be disconnected is notified, even if another client has them.
    pub(super) unseen: BTreeSet<RowId>,
    /// The latest messages that notified no device because an attended client was about to get them. It may end
    /// before that.
    pub(super) expected: VecDeque<(Stanza, Option<RowId>)>,
    /// Rows that clients have confirmed, but whose confirmation is not persisted yet.
    pub(super) unnoted: BTreeSet<RowId>,
}

/// A summary of the rows that an account is owed when it is loaded.
#[derive(Debug, Default)]
pub struct OwedSummary {
    /// Their size in bytes.
    bytes: u64,
    /// The rows known to have no readable content.
    quiet: BTreeSet<RowId>,
}

// === impl OwedSummary ===

impl OwedSummary {
    /// A summary with only the total size.
    pub(crate) fn of_bytes(bytes: u64) -> Self {
        Self {
            bytes,
            ..Self::default()
        }
    }

    /// Summarises these rows.
    pub(crate) fn of_rows(rows: Vec<Row>) -> Self {
        let bytes = rows.iter().map(|row| row.payload.len() as u64).sum();
        let quiet = rows.into_iter().filter_map(|row| {
            let stanza = durable::read(row.payload).ok()?;
            notifications::is_quiet(&stanza).then_some(row.id)
        });
        Self {
            bytes,
            quiet: quiet.collect(),
        }
    }
}

// === impl UnconfirmedRows ===

impl UnconfirmedRows {
    /// The rows, in order.
    pub fn iter(&self) -> impl Iterator<Item = RowId> {
        self.0.iter().copied()
    }

    /// Adds a row, and returns whether it is new.
    pub fn add(&mut self, row: RowId) -> bool {
        // Usually it is the newest.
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

    /// Removes a row that the client has confirmed.
    pub fn remove(&mut self, row: RowId) {
        // Usually it is the oldest.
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

// === impl OwedRows ===

impl OwedRows {
    /// Updates the counts from the tail of the log.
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

    /// Schedules a scan for offline messages after sessions have registered. The count is approximate, because some
    /// of their confirmations may be persisted already.
    pub(super) fn rescan(&mut self, is_first: bool, sessions: &Sessions, confirmed: &[RowId]) {
        if !is_first {
            self.left = true;
            return;
        }
        let handed = sessions.iter().flat_map(Session::handed);
        let known: BTreeSet<RowId> = handed.chain(confirmed.iter().copied()).collect();
        self.left = self.rows > 0;
        self.rows = self.rows.saturating_sub(known.len() as u64);
    }

    /// The approximate number of offline messages.
    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    /// Whether one more offline message of this size fits within the limit.
    pub(super) fn has_room(&self, size: usize, limit: OfflineLimit) -> bool {
        let bytes = self.bytes.saturating_add(size as u64);
        self.rows < limit.messages as u64 && bytes <= limit.bytes
    }

    /// Counts a new offline message of this size.
    pub(super) fn expect(&mut self, size: usize) {
        self.rows = self.rows.saturating_add(1);
        self.bytes = self.bytes.saturating_add(size as u64);
    }

    /// Uncounts an offline message that was delivered.
    pub(super) fn take(&mut self, size: usize) {
        self.rows = self.rows.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(size as u64);
    }

    /// Resets the counts if all offline messages were delivered.
    pub(super) fn settle(&mut self) {
        if !self.left {
            (self.rows, self.bytes) = (0, 0);
        }
    }

    /// Records the sender of a row with readable content.
    pub(super) fn note_sender(&mut self, row: RowId, sender: BareJid) {
        self.senders.insert(row, sender);
        while self.senders.len() > MAX_QUIET_ROWS {
            self.senders.pop_first();
        }
    }

    /// Marks the messages of a chat as read up to this row, because another client has displayed them.
    pub(super) fn displayed(&mut self, chat: &Jid, last: RowId) {
        let read = self.senders.iter().take_while(|(row, _)| **row <= last);
        let read = read.filter(|(_, sender)| sender.as_str() == chat.bare_str());
        let read: Vec<RowId> = read.map(|(row, _)| *row).collect();
        self.senders.retain(|row, _| !read.contains(row));
        self.note_quiet(read);
    }

    /// Records rows without readable content.
    pub(super) fn note_quiet(&mut self, rows: impl IntoIterator<Item = RowId>) {
        self.quiet.extend(rows);
        while self.quiet.len() > MAX_QUIET_ROWS {
            self.quiet.pop_first();
        }
    }

    /// Records rows that caused no push notification.
    pub(super) fn leave_unseen(&mut self, rows: impl IntoIterator<Item = RowId>) {
        self.unseen.extend(rows);
        while self.unseen.len() > MAX_NOTIFIED_ROWS {
            self.unseen.pop_first();
        }
    }

    /// Whether this row has caused a push notification.
    pub(super) fn is_notified(&self, row: RowId) -> bool {
        self.told.contains(&row)
    }

    /// Records rows that caused a push notification.
    pub(super) fn tell(&mut self, rows: impl IntoIterator<Item = RowId>) {
        self.told.extend(rows);
        while self.told.len() > MAX_NOTIFIED_ROWS {
            self.told.pop_first();
        }
    }

    /// Allows new notifications for the rows of an inactive client that disconnects. It got none while it was
    /// connected.
    pub(super) fn allow_renotify(&mut self, gone: &Session) {
        if gone.state() == SessionState::Inactive {
            for row in gone.unconfirmed.iter() {
                self.told.remove(&row);
            }
        }
    }

    /// Whether this row is confirmed, but the confirmation is not persisted.
    pub(super) fn is_unpersisted(&self, row: RowId) -> bool {
        self.unnoted.contains(&row)
    }
}

impl Account {
    /// Makes a row an offline message. The receiving session gets it if it has not read past it; otherwise a new scan
    /// starts.
    pub(super) fn leave(&mut self, row: RowId) {
        let offline_recipient = self
            .owed
            .offline_recipient
            .and_then(|offline_recipient| self.sessions.get(offline_recipient));
        let backlog =
            offline_recipient.and_then(|offline_recipient| offline_recipient.backlog.as_ref());
        self.owed.left |= backlog.is_none_or(|backlog| backlog.after >= Some(row));
    }

    /// Makes an undelivered row an offline message, unless another session has it.
    pub(super) fn not_confirmed(&mut self, row: RowId) {
        if !self.sessions.have(row) {
            self.leave(row);
        }
    }

    /// Releases the unconfirmed rows and the backlog of an ended session.
    pub(super) fn release_rows(&mut self, ended: &mut Session, step: &mut Step) {
        self.leave_backlog(ended, step);
        for row in ended.unconfirmed.iter() {
            if !self.sessions.have(row) {
                self.leave(row);
                self.owed.rows = self.owed.rows.saturating_add(1);
            }
        }
    }

    /// Sets the summary of the owed rows, as read from the log.
    pub(crate) fn set_owed(&mut self, owed_summary: OwedSummary) {
        self.set_owed_bytes(owed_summary.bytes);
        self.owed.quiet = owed_summary.quiet;
    }

    /// Whether sessions are there, and the log must be searched for rows that none of them has.
    pub(crate) fn needs_offline_scan(&self) -> bool {
        self.owed.left && !self.sessions.is_empty()
    }

    /// Sets the size of the owed rows, as read from the log.
    pub(super) fn set_owed_bytes(&mut self, bytes: u64) {
        self.owed.bytes = bytes;
    }

    /// Forgets offline messages that a client has deleted, of this total size (XEP-0013 §2.5).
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

    /// Handles a client's confirmation of these rows, which are then no longer owed.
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

    /// Records confirmations that could not be persisted, so that their rows are not delivered again. Beyond a limit,
    /// the oldest are.
    pub fn not_noted(&mut self, rows: Vec<RowId>) {
        let unnoted = &mut self.owed.unnoted;
        unnoted.extend(rows);
        while unnoted.len() > MAX_UNPERSISTED_ROWS {
            unnoted.pop_first();
        }
    }

    /// Records that these confirmations are persisted now.
    pub fn noted(&mut self, rows: &[RowId]) {
        for row in rows {
            self.owed.unnoted.remove(row);
        }
    }

    /// Whether any confirmation is not persisted yet.
    pub fn has_unnoted(&self) -> bool {
        !self.owed.unnoted.is_empty()
    }

    /// The confirmations that must be written again.
    pub fn unnoted(&self) -> Vec<RowId> {
        self.owed.unnoted.iter().copied().collect()
    }
}
