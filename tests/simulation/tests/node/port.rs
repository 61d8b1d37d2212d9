//! Wrapper around the deliveries from an account's actor to one of its sessions.
//!
//! It injects the deliberate bugs (mutants) that model that actor, reports the delivery to the checker, and then
//! injects those that model the session.

use std::sync::Arc;

use bytes::Bytes;
use rookery_delivery::{
    AccountActors as _, BatchRejectReason, RejectedBatch, SessionCloseReason, SessionDelivery,
    SessionDeliverySink, SessionKey, UndeliveredStanzaRecovery,
};
use rookery_stanza::payload::carbon::{CarbonDirection, CarbonPayload};
use rookery_stanza::{MessageType, Stanza, StanzaType, ns};

use super::MAX_OUTGOING_BYTES;
use super::homes::InstrumentedAccountActors;
use crate::checker::StreamId;
use crate::hazard::Hazard;
use crate::inspect;
use crate::mutant::Mutant;

/// Wraps a session's `SessionDeliverySink`, to report deliveries to the checker and to inject deliberate bugs.
#[derive(Debug)]
pub(super) struct InstrumentedDeliverySink {
    session: SessionKey,
    /// Whether the session has enabled carbons.
    carbons: bool,
    port: Arc<dyn SessionDeliverySink>,
    homes: InstrumentedAccountActors,
}

// === impl InstrumentedDeliverySink ===

impl InstrumentedDeliverySink {
    pub(super) fn new(
        (session, carbons): (SessionKey, bool),
        port: Arc<dyn SessionDeliverySink>,
        homes: InstrumentedAccountActors,
    ) -> Self {
        Self {
            session,
            carbons,
            port,
            homes,
        }
    }

    fn has(&self, mutant: Mutant) -> bool {
        self.homes.context.has(mutant)
    }

    /// Injects the deliberate bugs (mutants) that model a faulty account actor.
    fn mutate_in_home(&self, batch: &mut Vec<SessionDelivery>) {
        let is_copy = |one: &SessionDelivery| inspect::carbon(&one.stanza).is_some();
        if self.has(Mutant::CopyTwice) {
            let copies: Vec<_> = batch.iter().filter(|one| is_copy(one)).cloned().collect();
            batch.extend(copies);
        }
        if self.has(Mutant::LoseCopy) {
            batch.retain(|one| !is_copy(one));
        }
        if self.has(Mutant::LoseRoomMessage) {
            let node = self.homes.node;
            let happens = || (self.homes.context).with_node_rng("lost", node, |it| it.happens(100));
            let is_said = |it: &SessionDelivery| {
                it.stanza.kind == StanzaType::Message(MessageType::Groupchat)
            };
            batch.retain(|it| !is_said(it) || !happens());
        }
        if self.has(Mutant::CopyToRecipient) && self.carbons {
            let fresh = |one: &&SessionDelivery| {
                one.recovery.row().is_some() && !one.stanza.has("delay", ns::DELAY)
            };
            let copies: Vec<_> = batch
                .iter()
                .filter(fresh)
                .map(|one| self.copy(&one.stanza))
                .collect();
            batch.extend(copies);
        }
    }

    fn copy(&self, message: &Stanza) -> SessionDelivery {
        let StanzaType::Message(kind) = message.kind else {
            panic!("only messages are in the log");
        };
        let copy = CarbonPayload::new(CarbonDirection::Received, message);
        let copy = copy.into_message(&self.session.jid.bare(), kind);
        SessionDelivery {
            stanza: copy.with_to(self.session.jid.clone()),
            recovery: UndeliveredStanzaRecovery::Copy(None),
            since: None,
        }
    }

    /// Applies the mutants that model bugs in a session.
    fn mutate_in_session(&self, batch: &mut Vec<SessionDelivery>) {
        if self.has(Mutant::NewestFirst) {
            batch.reverse();
        }
        if self.has(Mutant::AnswerTwice) {
            let is_answer = |one: &&SessionDelivery| {
                one.stanza.is_error() && inspect::number(&one.stanza).is_some()
            };
            let again: Vec<_> = batch.iter().filter(is_answer).cloned().collect();
            batch.extend(again);
        }
        if self.has(Mutant::ConfirmCarbon) {
            for one in batch {
                if let Some(row) =
                    inspect::carbon(&one.stanza).and_then(|_| inspect::row_in(one.stanza.payload()))
                {
                    one.recovery = UndeliveredStanzaRecovery::Log(row);
                }
            }
        }
    }

    /// Reports a delivery to the checker.
    fn observe(&self, batch: &[SessionDelivery]) {
        let (context, session) = (&self.homes.context, &self.session);
        let mut checker = context.checker();
        for delivery in batch {
            let hazards = checker.handed(StreamId(session.id.0), delivery, &self.homes.disk);
            context.record_all(hazards);
            if delivery.stanza.is_request() {
                self.homes.asked(session.id, delivery);
            }
        }
    }
}

impl SessionDeliverySink for InstrumentedDeliverySink {
    fn deliver(&self, mut batch: Vec<SessionDelivery>) -> Result<(), RejectedBatch> {
        if self.homes.process.is_dead() {
            return Ok(());
        }
        self.mutate_in_home(&mut batch);
        self.observe(&batch);
        self.mutate_in_session(&mut batch);
        let rows = batch.iter().filter_map(|one| one.recovery.row()).collect();
        let answers = batch.iter().map(|one| &one.stanza);
        let answers =
            answers.filter(|it| matches!(it.kind, StanzaType::Iq(kind) if !kind.is_request()));
        let answers: Vec<u64> = answers.filter_map(inspect::number).collect();
        let before = self.port.queued();
        let handed = self.port.deliver(batch);
        let context = &self.homes.context;
        for number in answers.into_iter().filter(|_| handed.is_ok()) {
            let stream = StreamId(self.session.id.0);
            context.checker().answer_handed(stream, number);
        }
        // Check the queue limit only if the queue was not empty, because an empty queue accepts a
        // batch of any size.
        if before > 0 && handed.is_ok() {
            let bytes = self.port.queued();
            context
                .checker()
                .check_bound("a session", bytes, MAX_OUTGOING_BYTES);
        }
        if let Err(refused) = &handed {
            context.checker().may_end(StreamId(self.session.id.0));
            if refused.why == BatchRejectReason::Busy {
                context.record(Hazard::SessionQueueFull);
            }
        } else if self.has(Mutant::ConfirmWhenSent) {
            self.homes
                .confirmed(&self.session, rows)
                .unwrap_or_default();
        }
        handed
    }

    fn close(&self, reason: SessionCloseReason) {
        if self.homes.process.is_dead() {
            return;
        }
        if reason == SessionCloseReason::Conflict {
            self.homes.context.record(Hazard::ResourceTaken);
        }
        let stream = StreamId(self.session.id.0);
        self.homes.context.checker().may_end(stream);
        self.port.close(reason);
    }

    fn suspended(&self, state: Bytes) {
        self.port.suspended(state);
    }

    fn queued(&self) -> usize {
        self.port.queued()
    }

    fn is_detached(&self) -> bool {
        self.port.is_detached()
    }
}
