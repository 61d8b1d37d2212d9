//! Message carbons (XEP-0280 §7, §8): copies of sent and received messages for the account's other clients.
//!
//! A carbon is sent together with its message. It may be lost, because the client can find the message in the
//! archive.

use rookery_archive::copied::CarbonCopiedMessageHashes;
use rookery_archive::{CarbonEligibility, MessageClassification, SenderOrRecipient};
use rookery_delivery::{SessionDelivery, SessionId, UndeliveredStanzaRecovery};
use rookery_stanza::payload::carbon::{CarbonDirection, CarbonPayload};
use rookery_stanza::{Stanza, StanzaType, ns};

use super::effect::{AccountEffect, AccountEffects, AccountInputOutcome};
use super::session::AccountSession;
use super::{Account, AccountInputContext};

/// How many carbon-copied messages an account remembers, so that error replies to them are copied too (XEP-0280 §6.1).
pub(super) const MAX_COPIED_MESSAGES: usize = 64;

/// A message from which carbons are made.
#[derive(Clone, Copy)]
pub(super) struct MessageToCarbonCopy<'a> {
    pub(super) message: &'a Stanza,
    /// Marks the carbons as best-effort, so that they are not rerouted if a client misses them.
    /// Also records whether the original message was resent after a crash.
    pub(super) recovery: UndeliveredStanzaRecovery,
}

impl Account {
    /// Whether a client has enabled carbons.
    pub(super) fn wants_carbons(&self) -> bool {
        self.sessions
            .iter()
            .any(|session| session.follows(ns::CARBONS))
    }

    /// Removes from the pending actions in `step` each carbon for a session that already has the
    /// original message.
    ///
    /// That happens if the session got the original as an offline message while the carbon was
    /// waiting for a read of the message log.
    pub fn drop_redundant_carbons(&self, step: &mut AccountInputOutcome) {
        let has = |session, row| {
            let session = self.sessions.get(session);
            session.is_some_and(|it| it.was_sent(row))
        };
        step.effects.0.retain(|effect| match effect {
            AccountEffect::Deliver(session, delivery) => {
                !matches!(delivery.recovery, UndeliveredStanzaRecovery::Copy(Some(row)) if has(*session, row))
            }
            _ => true,
        });
    }

    /// Remembers a sent message whose carbons wait for the store. An error reply may arrive meanwhile, and must be
    /// copied too (XEP-0280 §6.1).
    pub(super) fn expect_sent_carbons(&mut self, sent: &Stanza, treatment: MessageClassification) {
        let wants = |it: &AccountSession| {
            it.follows(ns::CARBONS) && sent.from.as_ref() != Some(&it.key.jid)
        };
        if self.sessions.iter().any(wants) {
            let new = || Box::new(CarbonCopiedMessageHashes::new(MAX_COPIED_MESSAGES));
            let copied = self.copied.get_or_insert_with(new);
            copied.should_copy(sent, treatment, SenderOrRecipient::Sender);
        }
    }

    /// Sends carbons of a received message. Skips the sessions that got the original, and those for which a stanza
    /// filter blocks it.
    pub(super) fn send_received_carbons(
        &mut self,
        source: MessageToCarbonCopy<'_>,
        treatment: MessageClassification,
        to: &[SessionId],
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        if treatment.copies == CarbonEligibility::No || !self.wants_carbons() {
            return;
        }
        let mut without = self.hidden_from(source.message, cx);
        if without.is_empty() {
            return self.send_carbons(source, treatment, SenderOrRecipient::Recipient, to, out);
        }
        without.extend_from_slice(to);
        self.send_carbons(
            source,
            treatment,
            SenderOrRecipient::Recipient,
            &without,
            out,
        );
    }

    /// Sends a carbon to each client that enabled carbons, except the sender and the sessions in `but`.
    pub(super) fn send_carbons(
        &mut self,
        source: MessageToCarbonCopy<'_>,
        treatment: MessageClassification,
        side: SenderOrRecipient,
        but: &[SessionId],
        out: &mut AccountEffects,
    ) {
        let MessageToCarbonCopy { message, recovery } = source;
        let wants = |session: &AccountSession| {
            session.follows(ns::CARBONS)
                && !but.contains(&session.key.id)
                && message.from.as_ref() != Some(&session.key.jid)
        };
        if treatment.copies == CarbonEligibility::No || !self.sessions.iter().any(wants) {
            return;
        }
        let copied = self
            .copied
            .get_or_insert_with(|| Box::new(CarbonCopiedMessageHashes::new(MAX_COPIED_MESSAGES)));
        let StanzaType::Message(kind) = message.kind else {
            return;
        };
        if !copied.should_copy(message, treatment, side) {
            return;
        }
        let direction = match side {
            SenderOrRecipient::Sender => CarbonDirection::Sent,
            SenderOrRecipient::Recipient => CarbonDirection::Received,
        };
        let copy = CarbonPayload::new(direction, message).into_message(&self.jid, kind);
        for session in self.sessions.iter_mut().filter(|session| wants(session)) {
            let stanza = copy.clone().with_to(session.key.jid.clone());
            session.deliver(
                SessionDelivery {
                    recovery,
                    ..as_copy(stanza)
                },
                out,
            );
        }
    }
}

/// Wraps a carbon as a best-effort delivery, which is not rerouted if the client does not get it.
pub(super) fn as_copy(stanza: Stanza) -> SessionDelivery {
    SessionDelivery {
        stanza,
        recovery: UndeliveredStanzaRecovery::Copy(None),
        since: None,
    }
}
