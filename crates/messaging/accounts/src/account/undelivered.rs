//! Reroutes the stanzas that a session had not delivered to its client when it ended.

use rookery_archive::{MessageClassification, SenderOrRecipient};
use rookery_delivery::{SessionDelivery, UndeliveredStanzaRecovery};
use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::{Jid, MessageType, Stanza, StanzaType, StoredMessageId, ns};

use super::effect::{AccountEffect, AccountInputOutcome};
use super::events::MessageArrival;
use super::profile::add_delay_stamp;
use super::session::{AccountSession, refuse_request};
use super::{Account, AccountInputContext};
use crate::labels::RoutingOutcome;

impl Account {
    /// Reroutes, in order, the stanzas that a session could not deliver to its client.
    pub(super) fn reroute_all(
        &mut self,
        mut returned: Vec<SessionDelivery>,
        ended: Option<&AccountSession>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        // Wrappers stay unread in their rooms' logs.
        returned.retain(|it| {
            it.recovery
                .row()
                .and_then(StoredMessageId::room_position)
                .is_none()
        });
        // Skip a stored message that the client of another session has confirmed in the meantime.
        let is_owed = |row: &StoredMessageId| ended.is_none_or(|it| it.was_sent(*row));
        let row =
            |it: &SessionDelivery| Some((it.recovery.row().filter(is_owed)?, it.stanza.clone()));
        let rows: Vec<_> = returned.iter().filter_map(row).collect();
        for delivery in returned {
            self.reroute(delivery, ended, cx, step);
        }
        for (row, stanza) in &rows {
            self.report_if_offline(stanza, *row, cx, step);
        }
    }

    /// Reroutes one stanza that a session could not deliver. A message is routed anew (RFC 6121 §8.5) with a delay
    /// stamp, an IQ request bounces, and anything else is dropped.
    fn reroute(
        &mut self,
        delivery: SessionDelivery,
        ended: Option<&AccountSession>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        match delivery.recovery {
            UndeliveredStanzaRecovery::Session
            | UndeliveredStanzaRecovery::Unstored(_)
            | UndeliveredStanzaRecovery::Occupant(_) => {}
            // The message is still in the message log, and will be read from there again.
            UndeliveredStanzaRecovery::Log(row) => {
                self.offline().release_undelivered(row);
                return self.offline().returned_before(row);
            }
            UndeliveredStanzaRecovery::Copy(_) | UndeliveredStanzaRecovery::RepeatedCopy(_) => {
                return;
            }
        }
        match delivery.stanza.kind {
            StanzaType::Message(kind) => {
                step.next_effects().push(AccountEffect::Accepted);
                self.message_returned(delivery, kind, ended, cx, step);
            }
            StanzaType::Iq(kind) if kind.is_request() => {
                refuse_request(delivery.stanza, step.next_effects());
            }
            StanzaType::Iq(_) | StanzaType::Presence(_) => {
                step.next_effects().ignore(&delivery.stanza);
            }
        }
    }

    /// Reroutes a message that a session did not deliver to its client, unless another session of
    /// the account has received it too.
    pub(super) fn message_returned(
        &mut self,
        delivery: SessionDelivery,
        kind: MessageType,
        ended: Option<&AccountSession>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (mut stanza, digest) = (delivery.stanza, delivery.recovery.digest());
        let to_bare = stanza.to.as_ref().is_some_and(Jid::is_bare);
        if to_bare && ended.is_some_and(|ended| self.sessions.cover(ended)) {
            return step
                .next_effects()
                .settled(stanza.kind, RoutingOutcome::Local);
        }
        if to_bare && kind == MessageType::Headline {
            return step.next_effects().ignore(&stanza);
        }
        // A new session with the same JID does not inherit these two kinds. It gets a room's history when it joins, and
        // a bounce would make the room kick it. A headline, such as a pubsub notification, could arrive after a newer
        // one; it is ignored, as for an unavailable resource (XEP-0198 §4; RFC 6121 §8.5.3.2.1).
        let has_successor = || {
            stanza
                .to
                .as_ref()
                .is_some_and(|to| self.sessions.at(to).is_some())
        };
        if matches!(kind, MessageType::Groupchat | MessageType::Headline) && has_successor() {
            return step.next_effects().ignore(&stanza);
        }
        add_delay_stamp(&self.jid, &mut stanza, cx.now);
        self.message(stanza, kind, MessageArrival::Returned(digest), cx, step);
    }
}

/// Adds a delay stamp (XEP-0203) to a message that is resent after a crash, if the message is of a
/// kind that is never stored. `received` is in unix milliseconds.
///
/// Such a message has no stanza id by which a duplicate could be detected, so the client may get it
/// twice and out of order. The stamp has no `from`, because the sender's account would strip a
/// stamp from this server as forged.
pub fn stamp_resent_message(message: &mut Stanza, received: u64) {
    let is_for_user = matches!(
        message.kind,
        StanzaType::Message(MessageType::Chat | MessageType::Normal | MessageType::Headline)
    );
    if !is_for_user || message.has(DelayedDelivery::NAME, ns::DELAY) {
        return;
    }
    let handling = MessageClassification::of(message, SenderOrRecipient::Recipient);
    if !handling.stored_until_delivered && !handling.archived {
        let delay = DelayedDelivery {
            from: None,
            stamp: i64::try_from(received).unwrap_or(i64::MAX),
            reason: None,
        };
        message.append(delay.to_element());
    }
}
