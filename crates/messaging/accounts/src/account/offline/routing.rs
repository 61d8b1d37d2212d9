//! Assigns stored messages to sessions: on their arrival, when a client binds, and when sessions register after a move.

use rookery_delivery::{SessionCloseReason, SessionId};
use rookery_stanza::{Stanza, StoredMessageId};
use rookery_storage::message_log::{LastIdAndUndeliveredCount, MessageRowHeader};

use super::OfflineDelivery;
use super::usage::OfflineUsage;
use crate::account::effect::{AccountEffect, AccountInputOutcome};
use crate::account::session::AccountSession;
use crate::config::DeliveryWindow;
use crate::labels::RoutingOutcome;

impl OfflineDelivery<'_> {
    /// Delivers a stored message, which a client must acknowledge, to those sessions in `to` that still exist. A
    /// session that has older stored messages to receive gets it after them, and is closed if those are too many.
    pub(in crate::account) fn deliver(
        &mut self,
        to: &[SessionId],
        (stanza, row): (&Stanza, StoredMessageId),
        window: DeliveryWindow,
        step: &mut AccountInputOutcome,
    ) -> RoutingOutcome {
        let (mut outcome, mut is_to_come) = (RoutingOutcome::Offline, false);
        for id in to {
            let Some(session) = self.sessions.get_mut(*id) else {
                continue;
            };
            match session.queue_if_behind((row, stanza.size()), window) {
                Some(true) => is_to_come = true,
                Some(false) if session.deliver_row(stanza.clone(), row, self.owed, step) => {
                    outcome = RoutingOutcome::Local;
                }
                Some(false) => {}
                None => session.close(SessionCloseReason::SlowConsumer, step.next_effects()),
            }
        }
        if outcome == RoutingOutcome::Offline && !is_to_come {
            if !to.is_empty() {
                self.owed.count_offline();
            }
            self.make_offline(row);
            self.read_next_page(step);
        }
        outcome
    }

    /// Handles a message that was resent after a crash and is already in the message log: delivers the stored copy,
    /// unless a client has confirmed receipt since.
    ///
    /// Returns the sessions that have the message or may get it.
    pub(in crate::account) fn deliver_from_log(
        &mut self,
        row: StoredMessageId,
        step: &mut AccountInputOutcome,
    ) -> Vec<SessionId> {
        self.release_undelivered(row);
        self.read_next_page(step);
        let sessions = self
            .sessions
            .iter()
            .filter(|it| it.has(row) || it.is_behind());
        sessions.map(|session| session.key.id).collect()
    }

    /// Confirms the archived ones among the `owed` messages, because the client of `session` will fetch them from the
    /// archive (XEP-0386). Returns their ids.
    pub(in crate::account) fn skip_archived(
        &mut self,
        session: SessionId,
        owed: Vec<MessageRowHeader>,
        step: &mut AccountInputOutcome,
    ) -> Vec<StoredMessageId> {
        if self.sessions.iter().any(AccountSession::is_behind) {
            return Vec::new();
        }
        let left = owed
            .into_iter()
            .filter(|row| !self.others_have(row.id, session));
        let (archived, others): (Vec<_>, Vec<_>) = left.partition(|row| row.purpose.is_archived());
        let archived: Vec<_> = archived.into_iter().map(|row| row.id).collect();
        self.confirmed(archived.clone(), step);
        self.owed.update_from_tail(LastIdAndUndeliveredCount {
            last: None,
            owed: others.len() as u64,
        });
        self.owed.usage = OfflineUsage::default();
        for row in others.iter().filter(|it| OfflineUsage::counts(&it.purpose)) {
            self.owed.usage.add(&row.with, row.bytes);
        }
        archived
    }

    /// Whether a session of another client has this stored message. Earlier sessions of the same client do not count:
    /// they are ending, and the client reads their messages from the archive.
    fn others_have(&self, row: StoredMessageId, session: SessionId) -> bool {
        let client = self.sessions.get(session).and_then(|it| it.client);
        let is_earlier =
            |it: &AccountSession| it.is_held() && client.is_some() && it.client == client;
        let mut others = self.sessions.iter().filter(|it| !is_earlier(it));
        others.any(|it| it.has(row))
    }

    /// Takes over the messages that an earlier home has delivered to a session.
    pub(in crate::account) fn register(
        &mut self,
        id: SessionId,
        unconfirmed: Vec<StoredMessageId>,
        confirmed: &[StoredMessageId],
    ) {
        let Some(AccountSession { inbox, .. }) = self.sessions.get_mut(id) else {
            return;
        };
        for row in unconfirmed {
            inbox.unconfirmed.add(row);
        }
        if let Some(backlog) = &mut inbox.backlog {
            // The state can be older than these deliveries.
            for row in confirmed {
                backlog.routed_rows.remove(row);
            }
        }
    }

    /// Lets the `registered` sessions read the log if it may have messages for them. `is_first` means that the account had no sessions.
    pub(in crate::account) fn finish_registration(
        &mut self,
        is_first: bool,
        registered: &[SessionId],
        mut confirmed: Vec<StoredMessageId>,
        step: &mut AccountInputOutcome,
    ) {
        self.owed.rescan(is_first, self.sessions, &confirmed);
        if self.owed.has_unclaimed {
            let sessions = self.sessions.iter_mut();
            sessions
                .filter(|it| registered.contains(&it.key.id))
                .for_each(AccountSession::restart_scan);
        } else {
            self.clear_ahead();
        }
        confirmed.retain(|row| !self.mark_confirmed_in_backlogs(*row));
        if !confirmed.is_empty() {
            step.next_effects().push(AccountEffect::Confirm(confirmed));
        }
    }
}
