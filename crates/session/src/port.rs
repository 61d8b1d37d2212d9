//! The port through which a home delivers to a session.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::Addr;
use actix::dev::SendError;
use bytes::Bytes;
use rookery_delivery::{Budget, Close, Delivery, RejectReason, RejectedBatch, SessionPort};

use crate::actor::{Deliver, End, Released, SessionActor};
use crate::metrics::{Limiter, Metrics};
use crate::transfer::Suspended;

/// Takes deliveries for one session within its budget.
pub struct Port {
    // One long-lived address: actix grants every clone a place beyond the mailbox's capacity.
    session: Addr<SessionActor>,
    budget: Arc<Budget>,
    metrics: Arc<Metrics>,
    closing: AtomicBool,
    /// Once a batch was refused, all later ones are: they would overtake it.
    is_overrun: AtomicBool,
}

// === impl Port ===

impl Port {
    pub(crate) fn new(
        session: Addr<SessionActor>,
        budget: Arc<Budget>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            session,
            budget,
            metrics,
            closing: AtomicBool::new(false),
            is_overrun: AtomicBool::new(false),
        }
    }

    /// Ends a session that has missed a batch, also one that was closed before in order to be saved.
    fn overrun(&self) {
        if !self.is_overrun.swap(true, Ordering::Relaxed) {
            self.closing.store(false, Ordering::Relaxed);
            self.close(Close::SlowConsumer);
        }
    }
}

impl SessionPort for Port {
    fn deliver(&self, batch: Vec<Delivery>) -> Result<(), RejectedBatch> {
        if self.budget.is_closed() {
            let why = RejectReason::Gone;
            return Err(RejectedBatch { why, batch });
        }
        let bytes = batch.iter().map(|delivery| delivery.stanza.size()).sum();
        if self.is_overrun.load(Ordering::Relaxed) || !self.budget.take(bytes) {
            self.metrics.limited.of(Limiter::OutgoingBytes).increment();
            self.overrun();
            return Err(RejectedBatch {
                why: RejectReason::Busy,
                batch,
            });
        }
        let refused = match self.session.try_send(Deliver(batch)) {
            Ok(()) => return Ok(()),
            Err(SendError::Full(Deliver(batch))) => RejectedBatch {
                why: RejectReason::Busy,
                batch,
            },
            Err(SendError::Closed(Deliver(batch))) => RejectedBatch {
                why: RejectReason::Gone,
                batch,
            },
        };
        if refused.why == RejectReason::Busy {
            self.overrun();
        }
        self.budget.give_back(bytes);
        Err(refused)
    }

    fn close(&self, reason: Close) {
        if self.closing.swap(true, Ordering::Relaxed) {
            return;
        }
        // A fresh clone has a place in any mailbox.
        if self.session.clone().try_send(End(reason)).is_err() {
            tracing::debug!(?reason, "the session to close has already ended");
        }
    }

    fn suspended(&self, state: Bytes) {
        // The mailbox keeps this behind earlier deliveries.
        if self.session.clone().try_send(Suspended(state)).is_err() {
            tracing::debug!("the session to move has already ended");
        }
    }

    fn queued(&self) -> usize {
        self.budget.queued()
    }

    fn is_away(&self) -> bool {
        self.budget.is_away()
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        // A fresh clone always has a place in the mailbox (actix grants each sender one), so only a
        // session that has ended can refuse, and that one has nothing left to give back.
        if self.session.clone().try_send(Released).is_err() {
            tracing::trace!("the session ended before its port");
        }
    }
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Port")
            .field("queued", &self.budget.queued())
            .finish_non_exhaustive()
    }
}
