//! Offline delivery. Tracks the account's *owed rows*: stored messages that no client has confirmed yet (XEP-0160; XEP-0198 §4).
//!
//! A delivered message waits for confirmation from any session that has it. A message that no session has is an
//! offline message, and goes to a session that accepts messages: see `backlog`.

mod backlog;
mod inbox;
mod moving;
mod page;
mod record;
mod routing;
#[cfg(test)]
mod tests;
mod unstored;
mod usage;
mod window;

use std::collections::BTreeSet;

use rookery_delivery::SessionId;
use rookery_stanza::{Jid, StoredMessageId};
use rookery_storage::message_log::{LastIdAndUndeliveredCount, MessageRow};

use super::effect::{AccountEffect, AccountInputOutcome};
use super::session::AccountSession;
use super::sessions::AccountSessions;
use crate::config::OfflineStorageLimits;
pub(super) use inbox::Inbox;
pub(crate) use page::PAGE_ROWS;
pub(super) use page::Undeliverable;
use usage::OfflineUsage;
pub use usage::UnackedMessageSummary;

/// How many delivery confirmations an account keeps in memory after they could not be written to the store. They keep
/// those messages from being delivered twice. A client can confirm its whole window while the store is away, so this is
/// twice the default of `router.window_messages`.
const MAX_UNPERSISTED_ROWS: usize = 10_000;

/// An archived message is accepted beyond its sender's allowance until this many messages wait. Undelivered messages do
/// not expire with the archive, so they need a bound of their own.
const MAX_BACKLOG: u64 = 100_000;

/// A message for an account that has no session to take it.
#[derive(Clone, Copy)]
pub(super) struct OfflineMessage<'a> {
    pub(super) sender: &'a Jid,
    pub(super) size: usize,
    pub(super) is_from_contact: bool,
    pub(super) is_archived: bool,
}

/// The state of the account's offline messages: stored, unconfirmed messages that no session has.
#[derive(Debug, Default)]
pub(super) struct OfflineMessages {
    /// Whether the account has a message log.
    is_stored: bool,
    /// The id of the newest entry in the account's message log.
    last: Option<StoredMessageId>,
    /// The id of the newest message log entry at the time this node loaded the account.
    last_at_open: Option<StoredMessageId>,
    /// The id of the newest stored message that this node delivered on arrival, not by reading the message log.
    last_delivered: Option<StoredMessageId>,
    /// Whether the message log may hold offline messages that are not yet assigned to any session.
    has_unclaimed: bool,
    /// Whether the message log had no unconfirmed message when it was last opened.
    was_empty_at_open: bool,
    /// Whether this node has tried to append to the message log.
    has_appended: bool,
    /// The session that receives offline messages.
    offline_recipient: Option<SessionId>,
    /// For whom a page of stored messages is being read.
    reading: Option<PageReader>,
    /// Set while push needs the page after this id.
    push_reads_after: Option<StoredMessageId>,
    /// Whether the page of stored messages that is being read is stale, and must be discarded when it arrives.
    is_outdated: bool,
    /// When to repeat a failed read, in unix milliseconds.
    retry_at: Option<u64>,
    /// The approximate number of offline messages.
    rows: u64,
    /// The use of the offline storage limits.
    usage: OfflineUsage,
    /// Stored messages that clients have confirmed, but whose confirmation is not persisted yet.
    unpersisted: BTreeSet<StoredMessageId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PageReader {
    Session(SessionId),
    Push,
}

/// The offline messages together with the sessions that get them.
pub(super) struct OfflineDelivery<'a> {
    owed: &'a mut OfflineMessages,
    sessions: &'a mut AccountSessions,
}

impl OfflineMessages {
    pub(super) fn with<'a>(&'a mut self, sessions: &'a mut AccountSessions) -> OfflineDelivery<'a> {
        OfflineDelivery {
            owed: self,
            sessions,
        }
    }

    pub(super) fn set_stored(&mut self, is_stored: bool) {
        self.is_stored = is_stored;
    }

    pub(super) fn deadline(&self) -> Option<u64> {
        self.retry_at
    }

    pub(super) fn deadline_passed(&mut self, now: u64) {
        self.retry_at.take_if(|it| *it <= now);
    }

    /// Requests the page after this id for push. It is read only if the log has offline messages.
    pub(super) fn read_for_push(&mut self, after: StoredMessageId) {
        if self.has_unclaimed || self.offline_recipient.is_some() {
            self.push_reads_after = Some(after);
        }
    }

    /// Ends a read, if it was for push.
    pub(super) fn take_read_for_push(&mut self) -> bool {
        let is_for_push = self.reading.take_if(|it| *it == PageReader::Push).is_some();
        self.push_reads_after.take_if(|_| is_for_push).is_some()
    }

    /// Sets the use of the limits, as read from the message log.
    pub(super) fn set_usage(&mut self, summary: &UnackedMessageSummary) {
        self.usage.clone_from(&summary.usage);
    }

    /// Whether the message log must be scanned for messages that no session has.
    pub(super) fn has_unclaimed(&self) -> bool {
        self.has_unclaimed
    }

    /// Counts a message that is about to be stored for no session; `false` if there is no room for it.
    pub(super) fn admit(
        &mut self,
        message: OfflineMessage<'_>,
        limit: OfflineStorageLimits,
    ) -> bool {
        let OfflineMessage { sender, size, .. } = message;
        let has_shared_room = || {
            // A long backlog is not counted in full when the account is loaded.
            let max_rows = MAX_BACKLOG.max(limit.messages as u64).saturating_mul(2);
            self.rows < max_rows && self.usage.has_shared_room(size, limit)
        };
        if self.usage.has_room(sender, size, limit)
            && (message.is_from_contact || has_shared_room())
        {
            self.usage.add(sender, size);
        } else if !message.is_archived || self.rows >= MAX_BACKLOG {
            return false;
        }
        self.count_offline();
        true
    }

    /// Records a new entry of the message log. `is_incoming` means that this node delivers it now.
    pub(super) fn appended(&mut self, row: StoredMessageId, is_incoming: bool) {
        self.last = self.last.max(Some(row));
        self.last_delivered = self.last_delivered.max(is_incoming.then_some(row));
    }

    /// Whether a message was stored before this node loaded the account.
    pub(super) fn predates_home(&self, row: StoredMessageId) -> bool {
        Some(row) <= self.last_at_open
    }

    /// Whether this node has delivered a stored message on its arrival.
    pub(super) fn was_delivered_here(&self, row: StoredMessageId) -> bool {
        !self.predates_home(row) && Some(row) <= self.last_delivered
    }

    /// The inbox of a session that is bound now.
    pub(super) fn new_inbox(&self) -> Inbox {
        Inbox {
            after: self.last,
            ..Inbox::default()
        }
    }

    /// Records that a store job may append messages.
    pub(super) fn record_append(&mut self) {
        self.has_appended = true;
    }

    /// Whether the message log is known to have no unconfirmed message, as is usual when a session has just moved here.
    pub(super) fn owes_nothing(&self) -> bool {
        self.was_empty_at_open && !self.has_appended
    }

    /// Records delivery confirmations that could not be persisted, so that their messages are not delivered again.
    /// Beyond a limit the oldest are forgotten, and those messages may be delivered twice.
    pub(super) fn confirmations_failed(&mut self, rows: Vec<StoredMessageId>) {
        let unpersisted = &mut self.unpersisted;
        unpersisted.extend(rows);
        while unpersisted.len() > MAX_UNPERSISTED_ROWS {
            unpersisted.pop_first();
        }
    }

    /// Records that the delivery confirmations of these messages are now persisted.
    pub(super) fn confirmations_persisted(&mut self, rows: &[StoredMessageId]) {
        for row in rows {
            self.unpersisted.remove(row);
        }
    }

    /// Whether any delivery confirmation is not persisted yet.
    pub(super) fn has_unpersisted_confirmations(&self) -> bool {
        !self.unpersisted.is_empty()
    }

    /// The ids of the messages whose delivery confirmation could not be written to the store, and must be retried.
    pub(super) fn unpersisted_confirmations(&self) -> Vec<StoredMessageId> {
        self.unpersisted.iter().copied().collect()
    }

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
    fn rescan(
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
    fn is_overtaken_by(&self, session: SessionId) -> bool {
        self.offline_recipient
            .map_or(self.has_unclaimed, |it| it != session)
    }

    /// Counts a new offline message.
    fn count_offline(&mut self) {
        self.rows = self.rows.saturating_add(1);
    }

    /// Subtracts a delivered offline message from the counts.
    fn uncount_offline(&mut self, row: &MessageRow) {
        self.rows = self.rows.saturating_sub(1);
        if OfflineUsage::counts(&row.purpose) {
            self.usage.subtract(&row.with, row.payload.len());
        }
    }

    /// Resets the number and total size of the offline messages to zero once all of them were delivered.
    fn reset_if_drained(&mut self) {
        if !self.has_unclaimed {
            (self.rows, self.usage) = (0, OfflineUsage::default());
        }
    }

    /// Whether a client has confirmed this stored message, but the confirmation is not persisted yet.
    pub(super) fn is_unpersisted(&self, row: StoredMessageId) -> bool {
        self.unpersisted.contains(&row)
    }
}

impl OfflineDelivery<'_> {
    /// Whether any stored message may still await a confirmation.
    pub(super) fn has_unconfirmed(&self) -> bool {
        self.is_any_behind() || (self.sessions.iter()).any(|it| it.sent_rows().next().is_some())
    }

    /// Turns a stored message into an offline message. If the session that receives offline messages has already read
    /// past it in the message log, the log is scanned again.
    fn make_offline(&mut self, row: StoredMessageId) {
        // This message is late already, and must not wait for a detached session.
        self.clear_ahead();
        let offline_recipient = self
            .owed
            .offline_recipient
            .and_then(|offline_recipient| self.sessions.get(offline_recipient));
        let backlog = offline_recipient
            .and_then(|offline_recipient| offline_recipient.inbox.backlog.as_ref());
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
        for row in ended.inbox.unconfirmed.iter() {
            if !self.sessions.have_row(row) {
                self.make_offline(row);
                self.owed.count_offline();
            }
        }
    }

    /// Forgets offline messages that a client has deleted (XEP-0013 §2.5). `bytes` is their total size.
    pub(super) fn removed(&mut self, rows: &[StoredMessageId], bytes: u64) {
        for row in rows {
            for session in self.sessions.iter_mut() {
                session.inbox.unconfirmed.remove(*row);
            }
        }
        self.owed.rows = self.owed.rows.saturating_sub(rows.len() as u64);
        self.owed.usage.subtract_from_all(rows.len(), bytes);
    }

    /// Handles a client's confirmation that it received these stored messages, so that they are not delivered again.
    pub(super) fn confirmed(
        &mut self,
        mut rows: Vec<StoredMessageId>,
        step: &mut AccountInputOutcome,
    ) {
        for session in self.sessions.iter_mut() {
            for row in &rows {
                session.inbox.unconfirmed.remove(*row);
            }
        }
        rows.retain(|row| !self.mark_confirmed_in_backlogs(*row));
        if !rows.is_empty() {
            step.next_effects().push(AccountEffect::Confirm(rows));
        }
    }
}
