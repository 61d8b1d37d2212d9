//! Reports pending messages to features, so that they can send push notifications (XEP-0357).

use std::cell::LazyCell;
use std::collections::BTreeSet;

use rookery_archive::{MessageClassification, PushUrgency, SenderOrRecipient};
use rookery_extension::UndeliveredMessage;
use rookery_stanza::{
    Condition, IqType, Jid, Stanza, StanzaError, StanzaType, StoredMessageId, ns,
};
use smallvec::SmallVec;

use super::effect::AccountInputOutcome;
use super::session::AccountSession;
use super::{Account, AccountInputContext};

/// Maximum remembered messages whose push notification was skipped because a client in active use
/// was about to get them. The notification is sent later if that client's session ends first, or
/// if more messages than these wait for it.
const MAX_EXPECTED: usize = 16;

/// A message, with its id if it is stored.
type PendingMessage = (Stanza, Option<StoredMessageId>);

impl Account {
    /// Reports pending messages to the features, which may send push notifications.
    ///
    /// A message is pending if it is stored offline, or if its session is disconnected or not in
    /// use. Incoming calls are always reported; other messages only if they reach no client that
    /// the user is actively using.
    pub(super) fn report_pending(
        &mut self,
        messages: &[PendingMessage],
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (quiet, readable): (SmallVec<[_; 1]>, SmallVec<[_; 1]>) =
            messages.iter().partition(|(stanza, _)| is_quiet(stanza));
        self.owed
            .record_quiet(quiet.iter().filter_map(|(_, row)| *row));
        for (stanza, row) in &readable {
            if let (Some(row), Some(from)) = (row, &stanza.from) {
                self.owed.record_sender(*row, from.bare());
            }
        }
        let overdue = self.expect_delivery(&readable, cx);
        let unkept = readable.iter().filter(|(_, row)| row.is_none()).count();
        let count = LazyCell::new(|| self.unread_count().saturating_add(unkept as u64).max(1));
        let is_new = |(stanza, row): &&PendingMessage| {
            let waits = |row| !self.reaches_attended_client(row, cx) || is_call(stanza);
            row.is_none_or(|row| !self.owed.is_notified(row) && waits(row))
        };
        // Avoid allocating in the usual case: a single message that needs no push notification.
        let (mut told, mut rows) = (SmallVec::<[_; 1]>::new(), BTreeSet::new());
        let (wants_events, mut reported) = (cx.env.hooks.wants_events(), Vec::new());
        for (stanza, row) in overdue.iter().chain(messages.iter().filter(is_new)) {
            // `expected` can overflow with the same message twice in one call.
            if row.is_none_or(|row| rows.insert(row)) {
                reported.extend(wants_events.then_some((stanza, *row)));
                told.push(UndeliveredMessage {
                    stanza,
                    count: *count,
                });
            }
        }
        if told.is_empty() {
            return;
        }
        let orders = cx.env.features.on_messages_waiting(&told, self.view(cx));
        if wants_events {
            self.report_for_push(&reported, !orders.is_empty(), step);
        }
        if !orders.is_empty() {
            self.owed.record_notified(rows);
            self.run_orders(orders, None, cx, step);
        } else if self.sessions.len() > 1 {
            self.owed.record_unseen(rows);
        }
    }

    /// Remembers the messages that a client in active use is about to get. Returns those for which there is no more room:
    /// that client is too far behind to be relied on.
    fn expect_delivery(
        &mut self,
        messages: &[&PendingMessage],
        cx: &AccountInputContext<'_>,
    ) -> Vec<PendingMessage> {
        let mut overdue = Vec::new();
        for (stanza, row) in messages {
            // A client in active use that has the message returns it when its session ends. One that is still reading
            // older messages does not, even if a disconnected session has the message already.
            let is_handed = |row| {
                let mut attended = self.sessions.iter().filter(|it| it.is_attended(cx));
                attended.any(|it| it.unconfirmed.contains(row))
            };
            let is_expected = || self.owed.expected.iter().any(|(_, it)| it == row);
            if row.is_some_and(|row| !is_handed(row) && self.reaches_attended_client(row, cx))
                && !is_expected()
            {
                self.owed.expected.push_front((stanza.clone(), *row));
            }
            if self.owed.expected.len() > MAX_EXPECTED {
                let oldest = self.owed.expected.pop_back();
                let waits = |row| !is_handed(row) && !self.owed.is_notified(row);
                overdue.extend(oldest.filter(|(_, row)| row.is_some_and(waits)));
            }
        }
        overdue
    }

    /// Requests the push notifications that were skipped because a session in active use was about to deliver the
    /// messages. Called when a session has ended or lost its connection.
    pub(super) fn notify_of_expected(
        &mut self,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let expected = std::mem::take(&mut self.owed.expected);
        if !expected.is_empty() {
            self.report_pending(&expected.into_iter().rev().collect::<Vec<_>>(), cx, step);
        }
    }

    /// Whether a client that the user is actively using has this stored message, or is about to get it.
    fn reaches_attended_client(&self, row: StoredMessageId, cx: &AccountInputContext<'_>) -> bool {
        let takes = |session: &AccountSession| session.takes_messages() && !session.is_held();
        let mut reached = self.sessions.iter().filter(|it| it.is_attended(cx));
        if self.sessions.have_row(row) {
            reached.any(|session| session.has(row))
        } else {
            reached.any(takes)
        }
    }

    /// The approximate number of unread messages: the offline ones, plus the longest queue of a disconnected session.
    ///
    /// The queues are not summed, because sessions mostly have the same messages.
    pub(super) fn unread_count(&self) -> u64 {
        let quiet = &self.owed.quiet;
        let detached = self.sessions.iter().filter(|session| session.is_detached());
        let unread = |session: &AccountSession| {
            let rows = session.unconfirmed.iter();
            rows.filter(|row| !quiet.contains(row)).count()
        };
        let most = detached.map(unread).max().unwrap_or_default();
        let quiet = quiet
            .iter()
            .filter(|row| !self.sessions.have_row(**row))
            .count();
        let left = self.owed.rows().saturating_sub(quiet as u64);
        let of_rooms = self.rooms.as_ref().map_or(0, |it| it.unread);
        left.saturating_add(most as u64).saturating_add(of_rooms)
    }

    /// Passes an IQ reply from another account, service or server to the features.
    pub(super) fn handle_external_reply(
        &mut self,
        stanza: &Stanza,
        from: &Jid,
        id: &str,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let error = match stanza.kind {
            StanzaType::Iq(IqType::Result) => None,
            _ => match stanza.child("error", ns::CLIENT) {
                Ok(Some(error)) => Some(StanzaError::parse(&error)),
                _ => Some(Condition::UndefinedCondition.into()),
            },
        };
        let answer = error.as_ref().map_or(Ok(()), Err);
        let view = self.view(cx);
        let features = &cx.env.features;
        let orders = features.on_iq_reply(from, id, answer, view);
        self.run_orders(orders, None, cx, step);
    }
}

/// Whether a message has no readable content, such as a receipt, marker or reaction.
pub(super) fn is_quiet(message: &Stanza) -> bool {
    MessageClassification::of(message, SenderOrRecipient::Recipient).push == PushUrgency::No
}

/// Whether the message is an incoming call to the bare JID.
pub(super) fn is_call(message: &Stanza) -> bool {
    let to_bare = message.to.as_ref().is_some_and(Jid::is_bare);
    to_bare
        && MessageClassification::of(message, SenderOrRecipient::Recipient).push
            == PushUrgency::Call
}
