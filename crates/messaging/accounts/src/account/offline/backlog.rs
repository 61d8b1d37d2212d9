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

use super::inbox::SessionBacklog;
use super::{OfflineDelivery, PageReader};
use crate::account::effect::{
    AccountEffect, AccountInputOutcome, AccountStoreOperation, StoreOperationWithEffects,
};
use crate::account::session::AccountSession;

impl OfflineDelivery<'_> {
    /// Starts to read the next page of stored messages for a session that has not received them
    /// all. Called after every stanza or event of the account; only one page is read at a time.
    pub(in crate::account) fn read_next_page(&mut self, step: &mut AccountInputOutcome) {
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
        let of_session = self.sessions.iter().find(is_due).map(|session| {
            let after = session.inbox.backlog.as_ref().and_then(|it| it.after);
            (PageReader::Session(session.key.id), after)
        });
        let of_push = (self.owed.push_reads_after).map(|it| (PageReader::Push, Some(it)));
        if let Some((reader, after)) = of_push.or(of_session) {
            self.owed.reading = Some(reader);
            step.write(StoreOperationWithEffects::new(AccountStoreOperation::Read(
                after,
            )));
        }
    }

    /// Whether any offline message, or any session's backlog of stored messages, has yet to be delivered.
    pub(in crate::account) fn is_any_behind(&self) -> bool {
        self.owed.has_unclaimed
            || self.owed.offline_recipient.is_some()
            || self.sessions.iter().any(AccountSession::is_behind)
    }

    /// Picks the session that receives offline messages. The current one is replaced if it stops accepting messages,
    /// or if it has lost its connection while another session is connected.
    pub(in crate::account) fn choose_offline_recipient(&mut self) {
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
        if !self.owed.has_unclaimed || self.is_retrieved_on_demand() || !self.owed.is_stored {
            return;
        }
        let Some(session) = next.and_then(|next| self.sessions.get_mut(next)) else {
            return;
        };
        session.inbox.backlog.get_or_insert_default().after = None;
        (self.owed.offline_recipient, self.owed.has_unclaimed) = (next, false);
        // This session now also gets the offline messages. Discard any page of stored messages that is being read for
        // it, because that page would skip the earlier offline messages.
        self.owed.is_outdated |= self.owed.reading == next.map(PageReader::Session);
    }

    /// Lets a session that has just become available take the messages that only detached sessions hold. Its client may
    /// be the same app, started again and unable to resume.
    pub(in crate::account) fn inherit_from_detached(&mut self, id: SessionId) {
        let until = match self.sessions.get(id) {
            // Skip the messages that arrived after its bind: it may already have their carbons.
            Some(session) if session.follows(ns::CARBONS) => session.inbox.after,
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
            session.inbox.backlog.get_or_insert_default().inherits_until = until;
            self.owed.has_unclaimed = true;
        }
    }

    /// The session that receives, or would receive, offline messages.
    pub(in crate::account) fn next_offline_recipient(&self) -> Option<SessionId> {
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
            |it: &AccountSession| it.takes_messages() && !it.is_held() && !it.inbox.is_ahead;
        let first = self.sessions.iter().find(|session| {
            accepts_bare_jid_messages(session)
                && session.is_detached() == detached
                && !(session.inbox.is_ahead && self.sessions.iter().any(keeps_order))
        });
        first.map(|session| session.key.id)
    }

    /// Lets every session receive offline messages again.
    pub(super) fn clear_ahead(&mut self) {
        self.sessions
            .iter_mut()
            .for_each(|it| it.inbox.is_ahead = false);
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
                is_empty && !backlog.is_incomplete() && !is_suspended
            };
            session.inbox.backlog.take_if(is_over);
        }
    }

    /// Stops delivering stored messages to a session that moves to another node, or is saved.
    pub(in crate::account) fn suspend(&mut self, id: SessionId) {
        let rows = self
            .sessions
            .iter()
            .flat_map(|it| &it.inbox.backlog)
            .flat_map(|it| &it.routed_rows);
        let confirmed: Vec<_> = rows.filter_map(|(row, had)| had.then_some(*row)).collect();
        if let Some(session) = self.sessions.get_mut(id) {
            session.suspended = true;
            session
                .inbox
                .backlog
                .get_or_insert_default()
                .confirmed
                .extend(confirmed);
        }
    }

    /// Marks a stored message as received by one of the account's clients, in every session's backlog that holds it.
    ///
    /// Returns whether any backlog holds it. If so, the message stays unconfirmed in the message
    /// log until those sessions have it too.
    pub(super) fn mark_confirmed_in_backlogs(&mut self, row: StoredMessageId) -> bool {
        let backlogs = self
            .sessions
            .iter_mut()
            .filter_map(|it| it.inbox.backlog.as_mut());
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
        let Some(mut backlog) = ended.inbox.backlog.take() else {
            return;
        };
        // If the ended session was bound before this node took over the account, the previous node
        // may have stored messages for its full JID. Those are offline messages now, so schedule a
        // scan of the message log.
        self.owed.has_unclaimed |= backlog.is_incomplete();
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
pub(super) fn confirm_received_by_others(
    own: BTreeMap<StoredMessageId, bool>,
    step: &mut AccountInputOutcome,
) {
    let had = own.into_iter().filter(|(_, had)| *had);
    let had: Vec<StoredMessageId> = had.map(|(row, _)| row).collect();
    if !had.is_empty() {
        step.next_effects().push(AccountEffect::Confirm(had));
    }
}
