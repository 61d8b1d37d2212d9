//! The way from the home of an account to one of its sessions. First come the mistakes that a home could make; the promises
//! hear what is handed over; then come those that a session could make.

use std::sync::Arc;

use bytes::Bytes;
use rookery_delivery::{
    Close, Custody, Delivery, Homes as _, RejectReason, RejectedBatch, SessionKey, SessionPort,
};
use rookery_stanza::payload::carbon::{Carbon, Direction};
use rookery_stanza::{Kind, MessageType, Stanza, ns};

use super::OUTGOING;
use super::homes::Homes;
use crate::hazard::Hazard;
use crate::mistake::Mistake;
use crate::promises::StreamId;
use crate::reading;

/// A session as its home sees it.
#[derive(Debug)]
pub(super) struct Port {
    session: SessionKey,
    /// Whether it gets copies.
    carbons: bool,
    port: Arc<dyn SessionPort>,
    homes: Homes,
}

// === impl Port ===

impl Port {
    pub(super) fn new(
        (session, carbons): (SessionKey, bool),
        port: Arc<dyn SessionPort>,
        homes: Homes,
    ) -> Self {
        Self {
            session,
            carbons,
            port,
            homes,
        }
    }

    fn has(&self, mistake: Mistake) -> bool {
        self.homes.history.has(mistake)
    }

    /// The mistakes of homes.
    fn plant_in_home(&self, batch: &mut Vec<Delivery>) {
        let is_copy = |one: &Delivery| reading::carbon(&one.stanza).is_some();
        if self.has(Mistake::CopyTwice) {
            let copies: Vec<_> = batch.iter().filter(|one| is_copy(one)).cloned().collect();
            batch.extend(copies);
        }
        if self.has(Mistake::LoseCopy) {
            batch.retain(|one| !is_copy(one));
        }
        if self.has(Mistake::LoseOfRoom) {
            let node = self.homes.node;
            let happens = || (self.homes.history).node_chance("lost", node, |it| it.happens(100));
            let is_said = |it: &Delivery| it.stanza.kind == Kind::Message(MessageType::Groupchat);
            batch.retain(|it| !is_said(it) || !happens());
        }
        if self.has(Mistake::CopyToRecipient) && self.carbons {
            let fresh = |one: &&Delivery| {
                one.custody.row().is_some() && !one.stanza.has("delay", ns::DELAY)
            };
            let copies: Vec<_> = batch
                .iter()
                .filter(fresh)
                .map(|one| self.copy(&one.stanza))
                .collect();
            batch.extend(copies);
        }
    }

    fn copy(&self, message: &Stanza) -> Delivery {
        let Kind::Message(kind) = message.kind else {
            panic!("only messages are in the log");
        };
        let copy = Carbon::new(Direction::Received, message);
        let copy = copy.into_message(&self.session.jid.bare(), kind);
        Delivery {
            stanza: copy.with_to(self.session.jid.clone()),
            custody: Custody::Copy(None),
            since: None,
        }
    }

    /// The mistakes of sessions.
    fn plant_in_session(&self, batch: &mut Vec<Delivery>) {
        if self.has(Mistake::NewestFirst) {
            batch.reverse();
        }
        if self.has(Mistake::AnswerTwice) {
            let is_answer =
                |one: &&Delivery| one.stanza.is_error() && reading::number(&one.stanza).is_some();
            let again: Vec<_> = batch.iter().filter(is_answer).cloned().collect();
            batch.extend(again);
        }
        if self.has(Mistake::ConfirmCarbon) {
            for one in batch {
                if let Some(row) =
                    reading::carbon(&one.stanza).and_then(|_| reading::row_in(one.stanza.payload()))
                {
                    one.custody = Custody::Log(row);
                }
            }
        }
    }

    /// The promises hear of it.
    fn hears(&self, batch: &[Delivery]) {
        let (history, session) = (&self.homes.history, &self.session);
        let mut promises = history.promises();
        for delivery in batch {
            let hazards = promises.handed(StreamId(session.id.0), delivery, &self.homes.disk);
            history.met_all(hazards);
            if delivery.stanza.is_request() {
                self.homes.asked(session.id, delivery);
            }
        }
    }
}

impl SessionPort for Port {
    fn deliver(&self, mut batch: Vec<Delivery>) -> Result<(), RejectedBatch> {
        if self.homes.life.is_over() {
            return Ok(());
        }
        self.plant_in_home(&mut batch);
        self.hears(&batch);
        self.plant_in_session(&mut batch);
        let rows = batch.iter().filter_map(|one| one.custody.row()).collect();
        let answers = batch.iter().map(|one| &one.stanza);
        let answers = answers.filter(|it| matches!(it.kind, Kind::Iq(kind) if !kind.is_request()));
        let answers: Vec<u64> = answers.filter_map(reading::number).collect();
        let before = self.port.queued();
        let handed = self.port.deliver(batch);
        let history = &self.homes.history;
        for number in answers.into_iter().filter(|_| handed.is_ok()) {
            let stream = StreamId(self.session.id.0);
            history.promises().answer_handed(stream, number);
        }
        // Into an empty queue everything fits.
        if before > 0 && handed.is_ok() {
            let bytes = self.port.queued();
            history.promises().bounded("a session", bytes, OUTGOING);
        }
        if let Err(refused) = &handed {
            history.promises().may_end(StreamId(self.session.id.0));
            if refused.why == RejectReason::Busy {
                history.met(Hazard::QueueOfSessionFull);
            }
        } else if self.has(Mistake::ConfirmWhenSent) {
            self.homes
                .confirmed(&self.session, rows)
                .unwrap_or_default();
        }
        handed
    }

    fn close(&self, reason: Close) {
        if self.homes.life.is_over() {
            return;
        }
        if reason == Close::Conflict {
            self.homes.history.met(Hazard::ResourceTaken);
        }
        let stream = StreamId(self.session.id.0);
        self.homes.history.promises().may_end(stream);
        self.port.close(reason);
    }

    fn suspended(&self, state: Bytes) {
        self.port.suspended(state);
    }

    fn queued(&self) -> usize {
        self.port.queued()
    }

    fn is_away(&self) -> bool {
        self.port.is_away()
    }
}
