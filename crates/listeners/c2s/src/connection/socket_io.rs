//! Reads from and writes to a client's socket, as far as the limits and the client allow.

use rookery_delivery::SenderRates;
use rookery_stanza::{StreamCondition, StreamError};
use rookery_stream::{StreamEffect, StreamInput};
use std::task::{Context as TaskContext, Poll, ready};

use actix::ActorContext;
use bytes::BytesMut;
use rookery_session::{MessagesWrittenToSocket, SessionLimitLabel};

use super::binding::AttachedSession;
use super::{C2sConnection, ConnectionActorContext, ConnectionPhase};
use crate::handshakes::HandshakeStepCpuCost;
use crate::metrics::ConnectionCloseReason;
use crate::throttle::ReadRateLimits;
use crate::transport::{ClientTransportError, TransportReadOutcome};

/// Maximum reads per wake-up before yielding to other connections.
const MAX_READS_PER_POLL: usize = 4;
/// Backpressure threshold: reading pauses while this many bytes are waiting to be written.
const BACKPRESSURE_BYTES: usize = 256 * 1024;

impl C2sConnection {
    /// Stores the task's waker. Returns whether it has changed.
    pub(super) fn register_waker(&mut self, cx: &TaskContext<'_>) -> bool {
        let known = self.waker.as_ref();
        let is_new = !known.is_some_and(|waker| waker.will_wake(cx.waker()));
        if is_new {
            self.waker = Some(cx.waker().clone());
        }
        is_new
    }

    /// Reads available input, up to `MAX_READS_PER_POLL` times.
    pub(super) fn poll_read(&mut self, ctx: &mut ConnectionActorContext, cx: &mut TaskContext<'_>) {
        let mut plaintext = BytesMut::new();
        for _ in 0..MAX_READS_PER_POLL {
            if !self.may_read(cx) {
                self.end_admission_turn();
                return self.cancel_turn();
            }
            if self.poll_admission(cx).is_pending() {
                return;
            }
            if self.negotiation.has_more() {
                self.receive(&[], ctx);
                continue;
            }
            let has_waited = self.is_waiting();
            if self.poll_turn(cx).is_pending() {
                return;
            }
            if has_waited && self.transport.closed_before_key_exchange() {
                return self.on_transport_closed(ConnectionCloseReason::Client);
            }
            let was_handshaking = self.transport.is_handshaking();
            let read = match self.transport.poll_read(cx, &mut plaintext) {
                Poll::Pending => return self.end_admission_turn(),
                Poll::Ready(read) => read,
            };
            if !self.context.lease.holds() {
                return;
            }
            if was_handshaking {
                self.handshake(read.as_ref().err(), ctx);
            }
            self.watches_for_close &= plaintext.is_empty();
            self.receive(&plaintext, ctx);
            plaintext.clear();
            match read {
                Ok(TransportReadOutcome::Some) => {}
                Ok(TransportReadOutcome::End) => {
                    // The client's last stanzas may have come together with its close, and get no further turn.
                    while self.negotiation.has_more() {
                        self.receive(&[], ctx);
                    }
                    return self.on_transport_closed(ConnectionCloseReason::Client);
                }
                Err(ClientTransportError::Tls(error)) => {
                    tracing::debug!(peer = %self.info.peer, %error, "client disconnected: TLS error while reading");
                    return self.on_transport_closed(ConnectionCloseReason::Tls);
                }
                Err(ClientTransportError::Socket(error)) => {
                    tracing::debug!(peer = %self.info.peer, %error, "socket read failed");
                    return self.on_transport_closed(ConnectionCloseReason::TcpReset);
                }
            }
        }
        cx.waker().wake_by_ref(); // More input may be ready; yield to other connections first.
    }

    /// Returns `Ready` when the node has room for more of the client's stanzas. Only a client that has sent something
    /// asks for a turn, so that idle ones take no room.
    fn poll_admission(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        let Some(attached) = &self.attached else {
            return Poll::Ready(());
        };
        let mut is_admitted = attached.credit.is_admitted() || attached.is_close_reported;
        if !is_admitted {
            if !self.negotiation.has_more() && self.transport.poll_readable(cx).is_pending() {
                attached.budget.set_reading_paused(false);
                return Poll::Pending;
            }
            is_admitted = attached.credit.request_turn(cx.waker());
        }
        attached.budget.set_reading_paused(!is_admitted);
        if is_admitted {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    fn end_admission_turn(&self) {
        if let Some(attached) = &self.attached {
            attached.credit.end_turn();
        }
    }

    /// Returns `Ready` when the socket may be read. Unauthenticated connections must wait for their turn, so that TLS
    /// handshakes cannot take all CPU time.
    fn poll_turn(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        let Some(pending_login) = &mut self.pending_login else {
            return Poll::Ready(());
        };
        if pending_login.turn.is_none() {
            ready!(self.transport.poll_readable(cx));
            let step = if self.transport.awaits_key_exchange() {
                HandshakeStepCpuCost::KeyExchange
            } else {
                HandshakeStepCpuCost::Small
            };
            pending_login.turn = self.context.handshakes.request_turn(self.arbiter, step);
        }
        if let Some(turn) = &mut pending_login.turn {
            ready!(turn.as_mut().poll(cx));
            pending_login.turn = None;
        }
        Poll::Ready(())
    }

    /// Whether this unauthenticated connection is waiting for its turn to read from the socket.
    fn is_waiting(&self) -> bool {
        let pending_login = self.pending_login.as_ref();
        pending_login.is_some_and(|pending_login| pending_login.turn.is_some())
    }

    /// Gives up this unauthenticated connection's place in the queue for reading, so that it does not delay the
    /// others.
    fn cancel_turn(&mut self) {
        if let Some(pending_login) = &mut self.pending_login {
            pending_login.turn = None;
        }
    }

    fn may_read(&self, cx: &TaskContext<'_>) -> bool {
        if !(self.negotiation.wants_input() || self.watches_for_close)
            || matches!(self.phase, ConnectionPhase::Disconnecting(_))
        {
            return false;
        }
        if self.throttle.paused_until().is_some() {
            // Its acknowledgements wait too.
            if let Some(attached) = &self.attached {
                attached.budget.set_reading_paused(true);
            }
            return false;
        }
        let has_credit = |attached: &AttachedSession| {
            let has_room = attached.credit.has_room(cx.waker());
            if !has_room {
                attached.budget.set_reading_paused(true);
            }
            has_room
        };
        let limiter = if self.is_backpressured() {
            // Its acknowledgements wait too. The I/O loop disconnects a client that reads nothing.
            if let Some(attached) = &self.attached {
                attached.budget.set_reading_paused(true);
            }
            SessionLimitLabel::UnreadBytes
        } else if self.attached.as_ref().is_none_or(has_credit) {
            return true;
        } else {
            SessionLimitLabel::InFlight
        };
        self.context.session_metrics.limited.of(limiter).increment();
        false
    }

    /// Whether the unsent output has reached the backpressure threshold.
    pub(super) fn is_backpressured(&self) -> bool {
        self.outgoing.bytes().max(self.transport.unsent()) >= BACKPRESSURE_BYTES
    }

    /// Passes decrypted input to the stream negotiation and applies the rate limits.
    pub(super) fn receive(&mut self, plaintext: &[u8], ctx: &mut ConnectionActorContext) {
        let began = self.context.clock.now();
        self.last_read = began;
        let mut effects = Vec::new();
        let turn = self.attached.as_ref().and_then(|it| it.credit.turn_size());
        let (mut turn, now) = (turn.unwrap_or(usize::MAX), began.into_std());
        let limits = self.sender_limits();
        if let Some(limits) = &limits {
            if limits.is_blocked() && self.phase == ConnectionPhase::Open {
                self.mark_closing(ConnectionCloseReason::Policy);
                let error = StreamError::new(StreamCondition::PolicyViolation);
                return self.handle_input(
                    StreamInput::Shutdown(error.with_text("your address is blocked")),
                    ctx,
                );
            }
            turn = turn.min(limits.turn_size());
        }
        self.negotiation
            .receive_up_to(turn, plaintext, now, &mut effects);
        let rates = ReadRateLimits::of(&self.context.limits.get());
        let limit = self
            .throttle
            .read(&rates, plaintext.len(), effects.len(), began);
        if let Some(limit) = limit {
            self.context.session_metrics.limited.of(limit).increment();
            if self.throttle.should_warn() {
                let account = self.negotiation.account().map(ToString::to_string);
                tracing::warn!(account, peer = %self.info.peer, ?limit, "client exceeds its rate limit; throttling reads");
            }
        }
        let stanzas = || {
            effects
                .iter()
                .filter(|it| matches!(it, StreamEffect::Stanza(_) | StreamEffect::StanzaFault(_)))
                .count()
        };
        if let Some(pause) = limits.and_then(|it| it.spend(stanzas(), now)) {
            self.throttle.pause_until(began + pause);
        }
        self.execute_effects(effects, ctx);
        if self.attached.is_some() {
            self.context
                .metrics
                .processing_seconds
                .observe(began.elapsed());
        }
    }

    /// The limits that an operator has set for the client's account, host or address.
    fn sender_limits(&self) -> Option<SenderRates> {
        let limits = Some(self.context.traffic().limits()).filter(|it| !it.is_empty())?;
        let names = self
            .negotiation
            .account()
            .map(|it| [it.as_str(), it.domain()]);
        limits.of(
            names.as_ref().map_or(&[], |it| it),
            Some(self.info.peer.ip()),
        )
    }

    /// Starts disconnecting after the transport has closed or failed. Remaining output is still flushed.
    pub(super) fn on_transport_closed(&mut self, reason: ConnectionCloseReason) {
        self.mark_closing(reason);
        self.phase = ConnectionPhase::Disconnecting(self.phase.reason().unwrap_or(reason));
    }

    /// Writes until the socket would block or the queue is empty. Returns whether the socket took anything.
    pub(super) fn poll_write(
        &mut self,
        ctx: &mut ConnectionActorContext,
        cx: &mut TaskContext<'_>,
    ) -> bool {
        let mut has_written = false;
        loop {
            let unsent = self.transport.unsent();
            let flushed = self.transport.poll_flush(cx);
            has_written |= self.transport.unsent() < unsent;
            match flushed {
                Poll::Pending => return has_written,
                Poll::Ready(Ok(())) => self.confirm(),
                Poll::Ready(Err(error)) => {
                    tracing::debug!(peer = %self.info.peer, %error, "socket write failed");
                    self.on_transport_closed(ConnectionCloseReason::TcpReset);
                    ctx.stop();
                    return has_written;
                }
            }
            if self.outgoing.is_empty() || !self.send_chunk() {
                return has_written;
            }
        }
    }

    /// Passes the next chunk of queued output to the transport. Returns `false` if the transport cannot take it.
    pub(super) fn send_chunk(&mut self) -> bool {
        if self.transport.is_handshaking() {
            return false;
        }
        let mut piece = Vec::new();
        self.outgoing.next_chunk(&mut piece);
        if let Err(error) = self.transport.send(&piece) {
            tracing::debug!(peer = %self.info.peer, %error, "client disconnected: TLS error while writing");
            self.on_transport_closed(ConnectionCloseReason::Tls);
            return false;
        }
        true
    }

    /// Called once all pending output is written to the socket. Stops counting those bytes against
    /// the session's output limit, and tells the session to mark the stored messages among them as
    /// delivered.
    fn confirm(&mut self) {
        let flushed = self.outgoing.flushed();
        let Some(attached) = &self.attached else {
            return;
        };
        attached.budget.release(flushed.bytes);
        if !flushed.rows.is_empty()
            && attached
                .session
                .try_send(MessagesWrittenToSocket(flushed.rows))
                .is_err()
        {
            // The session was not told that these messages were written. They stay undelivered in
            // the store, and will be sent again.
            tracing::debug!(peer = %self.info.peer, "cannot mark sent messages as delivered; the client will get them again");
        }
    }
}
