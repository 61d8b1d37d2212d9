//! Delivers a page of the message log to the session for which it was read.

use rookery_delivery::SessionId;
use rookery_stanza::{Stanza, StoredMessageId};
use rookery_storage::message_log::{self, MessageRow};

use super::backlog::confirm_received_by_others;
use super::{OfflineDelivery, PageReader};
use crate::account::AccountInputContext;
use crate::account::effect::{AccountEffect, AccountInputOutcome};
use crate::account::session::AccountSession;
use crate::account::sessions::AccountSessions;

/// The number of stored messages that are read from the message log at once.
pub(crate) const PAGE_ROWS: usize = 64;

/// Maximum bytes of stored messages delivered to a session at once. A larger page is read in several parts.
const PAGE_BYTES: usize = 256 * 1024;

const RETRY_PAUSE_MS: u64 = 5000;

/// Why a stored message is confirmed without being delivered.
pub(in crate::account) enum Undeliverable {
    Unreadable,
    Blocked,
}

impl OfflineDelivery<'_> {
    /// Delivers a page of stored messages to the session for which it was read. `prepare` builds a message's stanza.
    pub(in crate::account) fn deliver_page(
        &mut self,
        rows: Vec<MessageRow>,
        cx: &AccountInputContext<'_>,
        prepare: impl Fn(&MessageRow, &AccountSessions) -> Result<Stanza, Undeliverable>,
        step: &mut AccountInputOutcome,
    ) {
        let Some(PageReader::Session(session)) = self.owed.reading.take() else {
            return;
        };
        let is_outdated = std::mem::take(&mut self.owed.is_outdated);
        if is_outdated || self.sessions.get(session).is_some_and(|it| it.suspended) {
            return self.read_next_page(step);
        }
        let size: usize = rows.iter().map(|row| row.payload.len()).sum();
        let mut is_last = rows.len() < PAGE_ROWS && size < message_log::PAGE_BYTES;
        let queue = cx.env.config.get().session_queue_bytes;
        let (max_bytes, mut bytes) = (queue.map_or(PAGE_BYTES, |it| PAGE_BYTES.min(it / 2)), 0);
        for row in rows {
            bytes += row.payload.len();
            if bytes > max_bytes && bytes > row.payload.len() {
                is_last = false;
                break;
            }
            self.offer_row(session, &row, &prepare, step);
        }
        if is_last {
            self.caught_up(session, step);
        }
        self.read_next_page(step);
    }

    /// Delivers a message that was read from the message log to the session `id`, if it was routed
    /// to that session or is an offline message that the session should get.
    fn offer_row(
        &mut self,
        id: SessionId,
        row: &MessageRow,
        prepare: &impl Fn(&MessageRow, &AccountSessions) -> Result<Stanza, Undeliverable>,
        step: &mut AccountInputOutcome,
    ) {
        let is_left = self.is_missing(id, row);
        let Some(session) = self.sessions.get_mut(id) else {
            return;
        };
        session.deliver_unlogged_before(row.id, step.next_effects());
        let Some(backlog) = &mut session.inbox.backlog else {
            return;
        };
        backlog.after = Some(row.id);
        backlog.bytes = backlog.bytes.saturating_sub(row.payload.len());
        let (row_id, own) = (row.id, backlog.routed_rows.remove(&row.id));
        let is_confirmed = backlog.confirmed.remove(&row_id) && is_left;
        if is_left {
            self.owed.uncount_offline(row);
        }
        if (own.is_some() || is_left && !is_confirmed) && !self.owed.is_unpersisted(row_id) {
            self.deliver_stored_row(id, row.id, prepare(row, self.sessions), step);
        }
        if own == Some(true) || is_confirmed {
            // Another client of the account has already received this message, so record it as
            // delivered now. Otherwise, if the current session ended without acknowledging the
            // message, the other client would get it again.
            self.confirmed(vec![row_id], step);
        }
    }

    fn deliver_stored_row(
        &mut self,
        session: SessionId,
        id: StoredMessageId,
        stanza: Result<Stanza, Undeliverable>,
        step: &mut AccountInputOutcome,
    ) {
        if let Err(Undeliverable::Unreadable) = stanza {
            step.next_effects().push(AccountEffect::Unreadable);
        }
        let Ok(stanza) = stanza else {
            return step.next_effects().push(AccountEffect::Confirm(vec![id]));
        };
        let session = self.sessions.get_mut(session);
        if !session.is_some_and(|session| session.deliver_row(stanza, id, self.owed, step)) {
            self.make_offline(id);
        }
    }

    /// Whether a stored message must be delivered to the session `id`, although it is not in that
    /// session's backlog.
    ///
    /// True if the account's previous node routed the message to this session. Also true if this
    /// session receives the offline messages, and no other session has or expects the message, apart from detached
    /// ones from which this session inherits it.
    fn is_missing(&self, id: SessionId, row: &MessageRow) -> bool {
        let routed = row.purpose.routed().unwrap_or_default();
        let is_routed = |session: &AccountSession| {
            let backlog = session.inbox.backlog.as_ref();
            let resource = session.key.jid.resource().unwrap_or_default();
            backlog.is_some_and(|backlog| backlog.is_incomplete())
                && session.inbox.after < Some(row.id)
                && routed.iter().any(|it| it == resource)
        };
        match self.sessions.get(id) {
            Some(session) if is_routed(session) => {
                !session.has(row.id) && !self.is_confirmed_in_backlog(row.id)
            }
            _ => {
                let backlog = self
                    .sessions
                    .get(id)
                    .and_then(|it| it.inbox.backlog.as_ref());
                let is_newer = backlog.is_some_and(|it| it.inherits_until >= Some(row.id));
                let is_inherited = |holder: &AccountSession| {
                    let is_away = holder.is_detached() && !holder.is_resuming;
                    is_newer && is_away && !self.is_confirmed_in_backlog(row.id)
                };
                let mut sessions = self.sessions.iter();
                let is_awaited = sessions.any(|it| {
                    (it.has(row.id) || is_routed(it)) && (it.key.id == id || !is_inherited(it))
                });
                self.owed.offline_recipient == Some(id) && !is_awaited
            }
        }
    }

    /// Whether one client has confirmed this stored message while it still waits in the backlog of
    /// another session. The message log then still lists the message as unconfirmed.
    fn is_confirmed_in_backlog(&self, row: StoredMessageId) -> bool {
        let mut backlogs = self
            .sessions
            .iter()
            .filter_map(|it| it.inbox.backlog.as_ref());
        backlogs.any(|backlog| backlog.routed_rows.get(&row) == Some(&true))
    }

    /// Marks a session as having received all stored messages, so that new messages are delivered to it immediately.
    fn caught_up(&mut self, id: SessionId, step: &mut AccountInputOutcome) {
        if self.owed.offline_recipient == Some(id) {
            self.owed.offline_recipient = None;
            self.owed.reset_if_drained();
            self.clear_ahead();
        }
        let Some(session) = self.sessions.get_mut(id) else {
            return;
        };
        for message in session.take_unlogged() {
            session.deliver(message, step.next_effects());
        }
        if let Some(backlog) = session.inbox.backlog.take() {
            confirm_received_by_others(backlog.routed_rows, step);
        }
    }

    /// Handles a failed read of stored messages. The read is retried after the account's next input, or at its deadline.
    pub(in crate::account) fn page_failed(&mut self, now: u64) {
        self.owed.retry_at = Some(now + RETRY_PAUSE_MS);
        (self.owed.reading, self.owed.is_outdated) = (None, false);
    }
}
