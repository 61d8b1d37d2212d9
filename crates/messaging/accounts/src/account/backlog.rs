//! Delivers a session's backlog of stored messages from the message log, page by page (XEP-0160; XEP-0198 §4).
//!
//! Each session has its own position in the message log. While a session is behind, new messages are only appended,
//! and are delivered after the older ones. The session thus gets messages to its full and bare JID in log order, as
//! one recipient (RFC 6120 §10.1).
//!
//! Offline messages (stored messages that no session has) go to one session at a time: the first that accepts
//! messages, preferring one that has had no newer message, and then one with a connection.

use std::collections::BTreeMap;

use rookery_delivery::SessionId;
use rookery_stanza::{StoredMessageId, ns};
use rookery_storage::message_log::{self, MessageRow};

use super::effect::{
    AccountEffect, AccountInputOutcome, AccountStoreOperation, StoreOperationWithEffects,
};
use super::session::AccountSession;
use super::session_state::SessionBacklog;
use super::{Account, AccountExistence, AccountInputContext, durable};

/// The number of stored messages that are read from the message log at once.
pub(crate) const PAGE_ROWS: usize = 64;

/// Maximum bytes of stored messages delivered to a session at once. A larger page is read in several parts.
const PAGE_BYTES: usize = 256 * 1024;

impl Account {
    /// Starts to read the next page of stored messages for a session that has not received them
    /// all. Called after every stanza or event of the account; only one page is read at a time.
    pub(super) fn read_next_page(&mut self, step: &mut AccountInputOutcome) {
        if !self.is_any_behind() {
            return;
        }
        self.choose_offline_recipient();
        if self.owed.reading.is_some() {
            return;
        }
        let waits = self.sessions.iter().any(AccountSession::is_leaving);
        let is_due = |session: &&AccountSession| {
            let is_offline_recipient = self.owed.offline_recipient == Some(session.key.id);
            session.is_ready() && !(is_offline_recipient && waits)
        };
        if let Some(session) = self.sessions.iter().find(is_due) {
            let after = session.backlog.as_ref().and_then(|backlog| backlog.after);
            self.owed.reading = Some(session.key.id);
            step.write(StoreOperationWithEffects::new(AccountStoreOperation::Read(
                after,
            )));
        }
    }

    /// Whether any offline message, or any session's backlog of stored messages, has yet to be delivered.
    pub(super) fn is_any_behind(&self) -> bool {
        self.owed.has_unclaimed
            || self.owed.offline_recipient.is_some()
            || self.sessions.iter().any(AccountSession::is_behind)
    }

    /// Picks the session that receives offline messages. The current one is replaced if it stops accepting messages,
    /// or if it has lost its connection while another session is connected.
    pub(super) fn choose_offline_recipient(&mut self) {
        let next = self
            .first_accepting(false)
            .or_else(|| self.first_accepting(true));
        if let Some(offline_recipient) = self.owed.offline_recipient {
            let session = self.sessions.get(offline_recipient);
            let is_there = |session: &AccountSession| {
                !session.is_detached() || next == Some(offline_recipient)
            };
            if session
                .is_some_and(|session| accepts_bare_jid_messages(session) && is_there(session))
            {
                return;
            }
            self.clear_offline_recipient(offline_recipient);
        }
        if !self.owed.has_unclaimed
            || self.is_retrieved_on_demand()
            || self.existence != AccountExistence::Stored
        {
            return;
        }
        let Some(session) = next.and_then(|next| self.sessions.get_mut(next)) else {
            return;
        };
        session.backlog.get_or_insert_default().after = None;
        (self.owed.offline_recipient, self.owed.has_unclaimed) = (next, false);
        // This session now also gets the offline messages. Discard any page of stored messages that is being read for
        // it, because that page would skip the earlier offline messages.
        self.owed.is_outdated |= self.owed.reading == next;
    }

    /// Lets a session that has just become available take the messages that only detached sessions hold. Its client may
    /// be the same app, started again and unable to resume.
    pub(super) fn inherit_from_detached(&mut self, id: SessionId) {
        let until = match self.sessions.get(id) {
            // Skip the messages that arrived after its bind: it may already have their carbons.
            Some(session) if session.follows(ns::CARBONS) => session.after,
            Some(_) => self.owed.last,
            None => return,
        };
        let holds_older = |it: &AccountSession| {
            it.is_detached() && it.unconfirmed_rows().any(|row| Some(row) <= until)
        };
        if self.first_accepting(false) == Some(id)
            && self.sessions.iter().any(holds_older)
            && let Some(session) = self.sessions.get_mut(id)
        {
            session.backlog.get_or_insert_default().inherits_until = until;
            self.owed.has_unclaimed = true;
        }
    }

    /// The session that receives, or would receive, offline messages.
    pub(super) fn next_offline_recipient(&self) -> Option<SessionId> {
        let next = || {
            self.first_accepting(false)
                .or_else(|| self.first_accepting(true))
        };
        self.owed
            .offline_recipient
            .or_else(next)
            .filter(|_| !self.is_retrieved_on_demand())
    }

    /// The first session that accepts messages to the bare JID. `detached` selects whether to search the sessions that
    /// have lost their connection, or the connected ones.
    fn first_accepting(&self, detached: bool) -> Option<SessionId> {
        let keeps_order =
            |it: &AccountSession| it.takes_messages() && !it.is_held() && !it.is_ahead;
        let first = self.sessions.iter().find(|session| {
            accepts_bare_jid_messages(session)
                && session.is_detached() == detached
                && !(session.is_ahead && self.sessions.iter().any(keeps_order))
        });
        first.map(|session| session.key.id)
    }

    /// Lets every session receive offline messages again.
    pub(super) fn clear_ahead(&mut self) {
        self.sessions.iter_mut().for_each(|it| it.is_ahead = false);
    }

    /// Whether a client retrieves offline messages on demand (XEP-0013 §2.2).
    fn is_retrieved_on_demand(&self) -> bool {
        let mut sessions = self.sessions.iter();
        sessions.any(|session| session.follows(ns::FLEXIBLE_OFFLINE))
    }

    /// Stops sending offline messages to a session.
    ///
    /// The session still goes on reading the message log if it is moving to another node, or was
    /// bound before this node took over the account. In those cases the log may hold messages that
    /// were routed to this very session.
    fn clear_offline_recipient(&mut self, offline_recipient: SessionId) {
        (self.owed.offline_recipient, self.owed.has_unclaimed) = (None, true);
        if let Some(session) = self.sessions.get_mut(offline_recipient) {
            let is_suspended = session.suspended;
            let is_over = |backlog: &mut Box<SessionBacklog>| {
                let is_empty = backlog.routed_rows.is_empty() && backlog.unlogged.is_empty();
                is_empty && !backlog.has_registered && !is_suspended
            };
            session.backlog.take_if(is_over);
        }
    }

    /// Delivers a page of stored messages to the session for which it was read.
    pub(super) fn deliver_page(
        &mut self,
        rows: Vec<MessageRow>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let Some(session) = self.owed.reading.take() else {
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
            self.offer_row(session, &row, cx, step);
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
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let is_left = self.is_missing(id, row);
        let Some(session) = self.sessions.get_mut(id) else {
            return;
        };
        session.deliver_unlogged_before(row.id, step.next_effects());
        let Some(backlog) = &mut session.backlog else {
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
            self.deliver_stored_row(id, row, cx, step);
        }
        if own == Some(true) || is_confirmed {
            // Another client of the account has already received this message, so record it as
            // delivered now. Otherwise, if the current session ended without acknowledging the
            // message, the other client would get it again.
            self.confirmed(vec![row_id], step);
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
            let backlog = session.backlog.as_ref();
            let resource = session.key.jid.resource().unwrap_or_default();
            backlog.is_some_and(|backlog| backlog.has_registered)
                && session.after < Some(row.id)
                && routed.iter().any(|it| it == resource)
        };
        match self.sessions.get(id) {
            Some(session) if is_routed(session) => {
                !session.has(row.id) && !self.is_confirmed_in_backlog(row.id)
            }
            _ => {
                let backlog = self.sessions.get(id).and_then(|it| it.backlog.as_ref());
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
        let mut backlogs = self.sessions.iter().filter_map(|it| it.backlog.as_ref());
        backlogs.any(|backlog| backlog.routed_rows.get(&row) == Some(&true))
    }

    /// Parses a message from the message log and delivers it with a delay stamp (XEP-0203).
    fn deliver_stored_row(
        &mut self,
        session: SessionId,
        row: &MessageRow,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (id, received) = (row.id, row.received);
        let mut stanza = match durable::read(row.payload.clone()) {
            Ok(stanza) => stanza,
            Err(error) => {
                tracing::error!(account = %self.jid, row = %id, %error, "a stored message cannot be parsed; it is dropped and will not be delivered");
                step.next_effects().push(AccountEffect::Unreadable);
                return step.next_effects().push(AccountEffect::Confirm(vec![id]));
            }
        };
        if !self.still_passes_filters(&stanza, cx) {
            return step.next_effects().push(AccountEffect::Confirm(vec![id]));
        }
        if self.shows_stanza_id(&row.purpose, cx) {
            row.add_stanza_id(&mut stanza, &self.jid);
        }
        self.add_delay_stamp(&mut stanza, received);
        let session = self.sessions.get_mut(session);
        if !session.is_some_and(|session| session.deliver_row(stanza, id, &self.owed, step)) {
            self.make_offline(id);
        }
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
        if let Some(backlog) = session.backlog.take() {
            confirm_received_by_others(backlog.routed_rows, step);
        }
    }

    /// Stops delivering stored messages to a session that moves to another node, or is saved.
    pub(super) fn suspend(&mut self, id: SessionId) {
        let rows = self
            .sessions
            .iter()
            .flat_map(|it| &it.backlog)
            .flat_map(|it| &it.routed_rows);
        let confirmed: Vec<_> = rows.filter_map(|(row, had)| had.then_some(*row)).collect();
        if let Some(session) = self.sessions.get_mut(id) {
            session.suspended = true;
            session
                .backlog
                .get_or_insert_default()
                .confirmed
                .extend(confirmed);
        }
    }

    /// Handles a failed read of stored messages. The read is retried when the account handles its next stanza or event.
    pub(super) fn page_failed(&mut self) {
        (self.owed.reading, self.owed.is_outdated) = (None, false);
    }

    /// Marks a stored message as received by one of the account's clients, in every session's backlog that holds it.
    ///
    /// Returns whether any backlog holds it. If so, the message stays unconfirmed in the message
    /// log until those sessions have it too.
    pub(super) fn mark_confirmed_in_backlogs(&mut self, row: StoredMessageId) -> bool {
        let backlogs = self
            .sessions
            .iter_mut()
            .filter_map(|it| it.backlog.as_mut());
        let mut is_to_come = false;
        for had in backlogs.filter_map(|backlog| backlog.routed_rows.get_mut(&row)) {
            (*had, is_to_come) = (true, true);
        }
        is_to_come
    }

    /// Discards the queue of stored messages that an ended session had yet to receive. They become offline messages,
    /// unless another client has confirmed them.
    pub(super) fn drop_backlog(
        &mut self,
        ended: &mut AccountSession,
        step: &mut AccountInputOutcome,
    ) {
        if self.owed.offline_recipient == Some(ended.key.id) {
            self.clear_offline_recipient(ended.key.id);
        }
        let Some(mut backlog) = ended.backlog.take() else {
            return;
        };
        // If the ended session was bound before this node took over the account, the previous node
        // may have stored messages for its full JID. Those are offline messages now, so schedule a
        // scan of the message log.
        self.owed.has_unclaimed |= backlog.has_registered;
        backlog.routed_rows.retain(|row, had| {
            if !*had {
                self.release_undelivered(*row);
            }
            *had && !self.mark_confirmed_in_backlogs(*row)
        });
        confirm_received_by_others(backlog.routed_rows, step);
    }
}

/// Whether a session accepts messages to the bare JID.
fn accepts_bare_jid_messages(session: &AccountSession) -> bool {
    session.takes_messages() && !session.is_held() && !session.suspended
}

/// Records as delivered those messages of a discarded backlog that another client of the account has received.
fn confirm_received_by_others(
    own: BTreeMap<StoredMessageId, bool>,
    step: &mut AccountInputOutcome,
) {
    let had = own.into_iter().filter(|(_, had)| *had);
    let had: Vec<StoredMessageId> = had.map(|(row, _)| row).collect();
    if !had.is_empty() {
        step.next_effects().push(AccountEffect::Confirm(had));
    }
}
