//! Tracks the account's *owed rows*: stored messages that no client has confirmed yet (XEP-0160; XEP-0198 §4).
//!
//! A delivered message waits for confirmation from any session that has it. A message that no session has is an
//! offline message, and goes to a session that accepts messages: see `backlog`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rookery_delivery::SessionId;
use rookery_stanza::{BareJid, Jid, Stanza, StoredMessageId};
use rookery_storage::message_log::{LastIdAndUndeliveredCount, MessageRow};

use super::Account;
use super::effect::{AccountEffect, AccountInputOutcome};
use super::offline_usage::{OfflineUsage, UnackedMessageSummary};
use super::session::AccountSession;
use super::sessions::AccountSessions;
use crate::labels::SessionStateLabel;

/// Maximum tracked ids of stored messages that have no readable content, such as receipts. They are
/// tracked so that they do not count as unread.
const MAX_QUIET_ROWS: usize = 200;

/// How many messages that caused a push notification are remembered, so that they cause no second one.
///
/// Delivered messages are included, because they are rerouted if their session ends before the client has them.
const MAX_NOTIFIED_ROWS: usize = 200;

/// How many delivery confirmations an account keeps in memory after they could not be written to the store. They keep
/// those messages from being delivered twice. A client can confirm its whole window while the store is away, so this is
/// twice the default of `router.window_messages`.
const MAX_UNPERSISTED_ROWS: usize = 10_000;

/// The state of the account's offline messages: stored, unconfirmed messages that no session has.
#[derive(Debug, Default)]
pub(super) struct OfflineMessageState {
    /// The id of the newest entry in the account's message log.
    pub(super) last: Option<StoredMessageId>,
    /// The id of the newest message log entry at the time this node loaded the account.
    pub(super) last_at_open: Option<StoredMessageId>,
    /// The id of the newest stored message that this node delivered on arrival, not by reading the message log.
    pub(super) last_delivered: Option<StoredMessageId>,
    /// Whether the message log may hold offline messages that are not yet assigned to any session.
    pub(super) has_unclaimed: bool,
    /// Whether the message log had no unconfirmed message when it was last opened.
    was_empty_at_open: bool,
    /// Whether this node has tried to append to the message log.
    has_appended: bool,
    /// The session that receives offline messages.
    pub(super) offline_recipient: Option<SessionId>,
    /// The session for which a page of stored messages is being read.
    pub(super) reading: Option<SessionId>,
    /// Whether the page of stored messages that is being read is stale, and must be discarded when it arrives.
    pub(super) is_outdated: bool,
    /// The approximate number of offline messages.
    pub(super) rows: u64,
    /// The use of the offline storage limits.
    pub(super) usage: OfflineUsage,
    /// Recent stored messages without readable content, such as receipts.
    pub(super) quiet: BTreeSet<StoredMessageId>,
    /// The senders of recent stored messages with readable content.
    pub(super) senders: BTreeMap<StoredMessageId, BareJid>,
    /// Stored messages for which features have sent push notifications.
    pub(super) notified: BTreeSet<StoredMessageId>,
    /// Stored messages that the user has not seen yet, and that caused no push notification because
    /// all devices seemed connected.
    ///
    /// If one of the devices turns out to be disconnected, it gets a push notification for these
    /// messages, even if another client has received them.
    pub(super) unseen: BTreeSet<StoredMessageId>,
    /// The latest messages whose push notification was skipped, because a client in active use was about to get them.
    /// If that client's session ends first, the notification may still be sent.
    pub(super) expected: VecDeque<(Stanza, Option<StoredMessageId>)>,
    /// Stored messages that clients have confirmed, but whose confirmation is not persisted yet.
    pub(super) unpersisted: BTreeSet<StoredMessageId>,
}

// === impl OfflineMessageState ===

impl OfflineMessageState {
    /// Updates the number of offline messages, and the id of the newest stored message, with the
    /// values in `tail`, which were read from the message log.
    pub(super) fn update_from_tail(&mut self, tail: LastIdAndUndeliveredCount) {
        if self.last.is_none() {
            self.last_at_open = tail.last;
        }
        self.last = self.last.max(tail.last);
        self.has_unclaimed = tail.owed > 0;
        self.was_empty_at_open = tail.owed == 0;
        self.rows = tail.owed;
        if !self.has_unclaimed {
            self.usage = OfflineUsage::default();
        }
    }

    /// Schedules a scan of the message log for offline messages, after this node has taken over an
    /// account that has sessions.
    ///
    /// Messages that those sessions already have are not offline messages, so they are subtracted
    /// from the count. The count is approximate, because the store may have subtracted some of them
    /// already.
    pub(super) fn rescan(
        &mut self,
        is_first: bool,
        sessions: &AccountSessions,
        confirmed: &[StoredMessageId],
    ) {
        if !is_first {
            self.has_unclaimed = true;
            return;
        }
        let handed = sessions.iter().flat_map(AccountSession::unconfirmed_rows);
        let known: BTreeSet<StoredMessageId> = handed.chain(confirmed.iter().copied()).collect();
        self.has_unclaimed = self.rows > 0;
        self.rows = self.rows.saturating_sub(known.len() as u64);
    }

    /// The approximate number of offline messages.
    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    /// Whether a delivery to this session may overtake offline messages.
    pub(super) fn is_overtaken_by(&self, session: SessionId) -> bool {
        self.offline_recipient
            .map_or(self.has_unclaimed, |it| it != session)
    }

    /// Counts a new offline message.
    pub(super) fn count_offline(&mut self) {
        self.rows = self.rows.saturating_add(1);
    }

    /// Subtracts a delivered offline message from the counts.
    pub(super) fn uncount_offline(&mut self, row: &MessageRow) {
        self.rows = self.rows.saturating_sub(1);
        if OfflineUsage::counts(&row.purpose) {
            self.usage.subtract(1, row.payload.len() as u64);
        }
    }

    /// Resets the number and total size of the offline messages to zero once all of them were delivered.
    pub(super) fn reset_if_drained(&mut self) {
        if !self.has_unclaimed {
            (self.rows, self.usage) = (0, OfflineUsage::default());
        }
    }

    /// Records the sender of a stored message with readable content.
    pub(super) fn record_sender(&mut self, row: StoredMessageId, sender: BareJid) {
        self.senders.insert(row, sender);
        while self.senders.len() > MAX_QUIET_ROWS {
            self.senders.pop_first();
        }
    }

    /// Marks the messages of a chat as read up to the id `last`, because another client has displayed them.
    pub(super) fn displayed(&mut self, chat: &Jid, last: StoredMessageId) {
        let read = self.senders.iter().take_while(|(row, _)| **row <= last);
        let read = read.filter(|(_, sender)| sender.as_str() == chat.bare_str());
        let read: Vec<StoredMessageId> = read.map(|(row, _)| *row).collect();
        self.senders.retain(|row, _| !read.contains(row));
        self.record_quiet(read);
    }

    /// Records stored messages that have no readable content, so that they do not count as unread.
    pub(super) fn record_quiet(&mut self, rows: impl IntoIterator<Item = StoredMessageId>) {
        self.quiet.extend(rows);
        while self.quiet.len() > MAX_QUIET_ROWS {
            self.quiet.pop_first();
        }
    }

    /// Records stored messages that the user has not seen and that caused no push notification.
    pub(super) fn record_unseen(&mut self, rows: impl IntoIterator<Item = StoredMessageId>) {
        self.unseen.extend(rows);
        while self.unseen.len() > MAX_NOTIFIED_ROWS {
            self.unseen.pop_first();
        }
    }

    /// Whether this stored message has caused a push notification. One that is too old to be remembered needs none,
    /// because all the newer ones have woken the device.
    pub(super) fn is_notified(&self, row: StoredMessageId) -> bool {
        let is_full = self.notified.len() >= MAX_NOTIFIED_ROWS;
        self.notified.contains(&row) || is_full && self.notified.first() > Some(&row)
    }

    /// Records stored messages that caused a push notification.
    pub(super) fn record_notified(&mut self, rows: impl IntoIterator<Item = StoredMessageId>) {
        self.notified.extend(rows);
        while self.notified.len() > MAX_NOTIFIED_ROWS {
            self.notified.pop_first();
        }
    }

    /// Allows a second push notification for the unacknowledged messages of an inactive client
    /// (XEP-0352) that has lost its connection. The first notification was not sent to this
    /// client's device, because the device was still connected.
    pub(super) fn allow_renotify(&mut self, gone: &AccountSession) {
        if gone.state() == SessionStateLabel::Inactive {
            for row in gone.unconfirmed.iter() {
                self.notified.remove(&row);
            }
        }
    }

    /// Whether a client has confirmed this stored message, but the confirmation is not persisted yet.
    pub(super) fn is_unpersisted(&self, row: StoredMessageId) -> bool {
        self.unpersisted.contains(&row)
    }
}

impl Account {
    /// Turns a stored message into an offline message. If the session that receives offline messages has already read
    /// past it in the message log, the log is scanned again.
    pub(super) fn make_offline(&mut self, row: StoredMessageId) {
        // This message is late already, and must not wait for a detached session.
        self.clear_ahead();
        let offline_recipient = self
            .owed
            .offline_recipient
            .and_then(|offline_recipient| self.sessions.get(offline_recipient));
        let backlog =
            offline_recipient.and_then(|offline_recipient| offline_recipient.backlog.as_ref());
        self.owed.has_unclaimed |= backlog.is_none_or(|backlog| backlog.after >= Some(row));
    }

    /// Makes an undelivered stored message an offline message, unless another session has it.
    pub(super) fn release_undelivered(&mut self, row: StoredMessageId) {
        if !self.sessions.have_row(row) {
            self.make_offline(row);
        }
    }

    /// Turns the unconfirmed messages and the backlog of an ended session into offline messages.
    pub(super) fn release_rows(
        &mut self,
        ended: &mut AccountSession,
        step: &mut AccountInputOutcome,
    ) {
        self.drop_backlog(ended, step);
        for row in ended.unconfirmed.iter() {
            if !self.sessions.have_row(row) {
                self.make_offline(row);
                self.owed.count_offline();
            }
        }
    }

    /// Records that a store job may append messages.
    pub(crate) fn record_append(&mut self) {
        self.owed.has_appended = true;
    }

    /// Whether the message log is known to have no unconfirmed message, as is usual when a session has just moved here.
    pub(crate) fn owes_nothing(&self) -> bool {
        self.owed.was_empty_at_open && !self.owed.has_appended
    }

    /// Sets the summary of the unconfirmed stored messages, as read from the message log.
    pub(crate) fn set_owed(&mut self, owed_summary: UnackedMessageSummary) {
        self.owed.usage = owed_summary.usage;
        self.owed.quiet = owed_summary.quiet;
    }

    /// Whether the account has sessions, and its message log must be scanned for messages that none of them has.
    pub(crate) fn needs_offline_scan(&self) -> bool {
        self.owed.has_unclaimed && !self.sessions.is_empty()
    }

    /// Forgets offline messages that a client has deleted (XEP-0013 §2.5). `bytes` is their total size.
    pub(super) fn removed(&mut self, rows: &[StoredMessageId], bytes: u64) {
        for row in rows {
            self.owed.quiet.remove(row);
            self.owed.senders.remove(row);
            for session in self.sessions.iter_mut() {
                session.unconfirmed.remove(*row);
            }
        }
        self.owed.rows = self.owed.rows.saturating_sub(rows.len() as u64);
        self.owed.usage.subtract(rows.len(), bytes);
    }

    /// Handles a client's confirmation that it received these stored messages, so that they are not delivered again.
    pub(super) fn confirmed(
        &mut self,
        mut rows: Vec<StoredMessageId>,
        step: &mut AccountInputOutcome,
    ) {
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
        rows.retain(|row| !self.mark_confirmed_in_backlogs(*row));
        if !rows.is_empty() {
            step.next_effects().push(AccountEffect::Confirm(rows));
        }
    }

    /// Records delivery confirmations that could not be persisted, so that their messages are not delivered again.
    /// Beyond a limit the oldest are forgotten, and those messages may be delivered twice.
    pub fn confirmations_failed(&mut self, rows: Vec<StoredMessageId>) {
        let unpersisted = &mut self.owed.unpersisted;
        unpersisted.extend(rows);
        while unpersisted.len() > MAX_UNPERSISTED_ROWS {
            unpersisted.pop_first();
        }
    }

    /// Records that the delivery confirmations of these messages are now persisted.
    pub fn confirmations_persisted(&mut self, rows: &[StoredMessageId]) {
        for row in rows {
            self.owed.unpersisted.remove(row);
        }
    }

    /// Whether any delivery confirmation is not persisted yet.
    pub fn has_unpersisted_confirmations(&self) -> bool {
        !self.owed.unpersisted.is_empty()
    }

    /// The ids of the messages whose delivery confirmation could not be written to the store, and must be retried.
    pub fn unpersisted_confirmations(&self) -> Vec<StoredMessageId> {
        self.owed.unpersisted.iter().copied().collect()
    }
}
