//! The handle through which an account's actor delivers stanzas to a session.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::Addr;
use actix::dev::SendError;
use bytes::Bytes;
use rookery_delivery::{
    BatchRejectReason, RejectedBatch, SessionCloseReason, SessionDelivery, SessionDeliverySink,
    SessionQueueByteLimit,
};
use rookery_stanza::{Condition, IqType, Jid, Stanza, StanzaError, StanzaType};

use crate::actor::{CloseSession, DeliverStanzas, SessionActor, SessionHandleDropped};
use crate::ending::KickSession;
use crate::metrics::{SessionLimitLabel, SessionMetrics};
use crate::transfer::DeliveriesPausedForMove;

/// Replacing a result of this size with an error would save little.
const MAX_SMALL_RESULT_BYTES: usize = 2048;

/// The handle through which an account's actor delivers to one session. It accepts stanzas as long as they fit within
/// `session.max_outgoing_bytes`.
pub struct SessionDeliveryHandle {
    // Deliver through this one address, not through clones. actix gives each clone an extra mailbox
    // slot, which would defeat the mailbox's capacity limit.
    session: Addr<SessionActor>,
    budget: Arc<SessionQueueByteLimit>,
    metrics: Arc<SessionMetrics>,
    closing: AtomicBool,
    /// Whether the session was told of the shutdown. It may then wait to be saved, and another reason still ends it.
    stopping: AtomicBool,
    /// Whether the session's queue has overflowed. All later stanzas are then refused too, so that the client gets
    /// none out of order.
    is_overrun: AtomicBool,
}

// === impl SessionDeliveryHandle ===

impl SessionDeliveryHandle {
    pub(crate) fn new(
        session: Addr<SessionActor>,
        budget: Arc<SessionQueueByteLimit>,
        metrics: Arc<SessionMetrics>,
    ) -> Self {
        Self {
            session,
            budget,
            metrics,
            closing: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            is_overrun: AtomicBool::new(false),
        }
    }

    /// Replaces with errors the large results of other servers and clients that would fill the queue. Returns the batch's size.
    ///
    /// Pacing cannot prevent this if a responder has been silent for long, and then answers all requests at once.
    fn replace_excess_results(&self, batch: &mut [SessionDelivery]) -> usize {
        let (queued, limit, mut bytes) = (self.budget.queued(), self.budget.limit(), 0);
        for SessionDelivery { stanza, .. } in batch {
            let before = queued + bytes;
            if before + stanza.size() > limit / 16 * 15
                && before > 0
                && is_large_foreign_result(stanza)
            {
                let error = StanzaError::new(Condition::ResourceConstraint)
                    .with_text("too many large answers arrived at once");
                let id = stanza.id.as_deref().unwrap_or_default();
                let mut replacement =
                    Stanza::iq(IqType::Error, id).with_payload(error.to_element());
                (replacement.from, replacement.to) = (stanza.from.take(), stanza.to.take());
                *stanza = replacement;
                self.metrics
                    .limited
                    .of(SessionLimitLabel::LargeResults)
                    .increment();
            }
            bytes += stanza.size();
        }
        bytes
    }

    /// Closes a session whose output queue has overflowed. This overrides an earlier close request
    /// that would have saved the session for resumption.
    fn overrun(&self) {
        if !self.is_overrun.swap(true, Ordering::Relaxed) {
            self.closing.store(false, Ordering::Relaxed);
            self.close(SessionCloseReason::SlowConsumer);
        }
    }
}

fn is_large_foreign_result(stanza: &Stanza) -> bool {
    let is_foreign = |(from, to): (&Jid, &Jid)| from.is_full() || from.domain() != to.domain();
    stanza.kind == StanzaType::Iq(IqType::Result)
        && stanza.size() > MAX_SMALL_RESULT_BYTES
        && stanza
            .from
            .as_ref()
            .zip(stanza.to.as_ref())
            .is_some_and(is_foreign)
}

impl SessionDeliverySink for SessionDeliveryHandle {
    fn deliver(&self, mut batch: Vec<SessionDelivery>) -> Result<(), RejectedBatch> {
        // This guard keeps the session from ending until the batch is in its mailbox. If the batch
        // arrived after the resource was unbound, it would be rerouted after newer stanzas.
        let Some(_open) = self.budget.keep_open() else {
            let why = BatchRejectReason::Gone;
            return Err(RejectedBatch { why, batch });
        };
        let bytes = self.replace_excess_results(&mut batch);
        if self.is_overrun.load(Ordering::Relaxed) || !self.budget.try_reserve(bytes) {
            self.metrics
                .limited
                .of(SessionLimitLabel::OutgoingBytes)
                .increment();
            self.overrun();
            return Err(RejectedBatch {
                why: BatchRejectReason::Busy,
                batch,
            });
        }
        let refused = match self.session.try_send(DeliverStanzas(batch)) {
            Ok(()) => return Ok(()),
            Err(SendError::Full(DeliverStanzas(batch))) => RejectedBatch {
                why: BatchRejectReason::Busy,
                batch,
            },
            Err(SendError::Closed(DeliverStanzas(batch))) => RejectedBatch {
                why: BatchRejectReason::Gone,
                batch,
            },
        };
        if refused.why == BatchRejectReason::Busy {
            self.overrun();
        }
        self.budget.release(bytes);
        Err(refused)
    }

    fn close(&self, reason: SessionCloseReason) {
        let is_repeated = match reason {
            SessionCloseReason::SystemShutdown => {
                self.stopping.swap(true, Ordering::Relaxed) || self.closing.load(Ordering::Relaxed)
            }
            _ => self.closing.swap(true, Ordering::Relaxed),
        };
        if is_repeated {
            return;
        }
        // Send through a new clone of the address. actix gives each clone one extra mailbox slot,
        // so this works even if the mailbox is full.
        if self.session.clone().try_send(CloseSession(reason)).is_err() {
            tracing::debug!(
                ?reason,
                "close request ignored: the session has already ended"
            );
        }
    }

    fn close_with_text(&self, text: &str) {
        if !self.closing.swap(true, Ordering::Relaxed) {
            // This fails only if the session has ended.
            drop(self.session.clone().try_send(KickSession(text.to_owned())));
        }
    }

    fn suspended(&self, state: Bytes) {
        // Tell the session that deliveries are paused. Its mailbox is FIFO, so it has received all
        // earlier deliveries when it gets this message.
        if self
            .session
            .clone()
            .try_send(DeliveriesPausedForMove(state))
            .is_err()
        {
            tracing::debug!("move to another node abandoned: the session has already ended");
        }
    }

    fn queued(&self) -> usize {
        self.budget.queued()
    }

    fn is_detached(&self) -> bool {
        self.budget.is_detached()
    }
}

impl Drop for SessionDeliveryHandle {
    fn drop(&mut self) {
        // Tell the session that no more stanzas follow. This fails only if it has already ended:
        // actix gives a new clone of the address an extra slot, even in a full mailbox.
        if self.session.clone().try_send(SessionHandleDropped).is_err() {
            tracing::trace!("a session's delivery handle was dropped after the session had ended");
        }
    }
}

impl fmt::Debug for SessionDeliveryHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionDeliveryHandle")
            .field("queued", &self.budget.queued())
            .finish_non_exhaustive()
    }
}
