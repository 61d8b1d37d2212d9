//! The I/O loop of a connection: one future that reads and writes in batches and runs the timers.
//!
//! actix polls an actor's mailbox before its futures, so all stanzas that the session delivers in one wake-up
//! are written in that wake-up, with one system call.

use std::pin::Pin;
use std::task::{Context as TaskContext, Poll, ready};

use actix::ActorContext;
use actix::fut::ActorFuture;
use bytes::BytesMut;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_delivery::SessionCloseReason;
use rookery_lifecycle::{DrainSignal, Lease};
use rookery_session::{MessagesWrittenToSocket, SessionLimitLabel};
use rookery_stream::StreamInput;
use tokio::time::{Instant, Sleep};

use super::actor::ClientConnectionActor;
use super::binding::AttachedSession;
use super::graceful_close::GracefulCloseStage;
use super::{C2sConnection, ConnectionActorContext, ConnectionPhase};
use crate::handshakes::HandshakeStepCpuCost;
use crate::metrics::ConnectionCloseReason;
use crate::throttle::ReadRateLimits;
use crate::transport::{ClientTransportError, TransportReadOutcome};

/// Maximum reads per wake-up before yielding to other connections.
const MAX_READS_PER_POLL: usize = 4;
/// Backpressure threshold: reading pauses while this many bytes are waiting to be written.
const BACKPRESSURE_BYTES: usize = 256 * 1024;

/// The I/O loop of one client connection. The future completes when the connection closes or changes threads.
pub(super) struct ClientSocketIoLoop {
    timer: Option<Pin<Box<Sleep>>>,
    graceful_close: GracefulCloseStage,
    /// Completes when the node starts draining, so that a connection without a session can close.
    /// `None` once a resource is bound: from then on, the session is told to close instead.
    drain_started: Option<BoxFuture<'static, ()>>,
    /// Wakes an idle connection when the node loses its lease (its permission from the cluster quorum to serve).
    lease_lost: Option<BoxFuture<'static, ()>>,
}

impl ActorFuture<ClientConnectionActor> for ClientSocketIoLoop {
    type Output = ();

    fn poll(
        mut self: Pin<&mut Self>,
        actor: &mut ClientConnectionActor,
        ctx: &mut ConnectionActorContext,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        let Some(connection) = &mut actor.connection else {
            return Poll::Ready(());
        };
        if connection.register_waker(cx) {
            self.watch_lease(&connection.context.lease, cx);
        }
        self.poll_drain(connection, ctx, cx);
        self.poll_timer(connection, ctx, cx);
        connection.poll_read(ctx, cx);
        if !connection.context.lease.holds() {
            // The node lost its cluster lease, so another node may now serve its accounts. Drop the connection without
            // ending the stream, so that the client can try to resume it.
            connection.mark_closing(ConnectionCloseReason::CutOff);
            ctx.stop();
            return Poll::Ready(());
        }
        if connection.is_migrating {
            if let Some(connection) = actor.connection.take() {
                connection.migrate();
            }
            ctx.stop();
            return Poll::Ready(());
        }
        let was_backpressured = connection.is_backpressured();
        connection.poll_write(ctx, cx);
        if was_backpressured && !connection.is_backpressured() {
            // The output queue has shrunk enough for reading to continue. Wake this task, because
            // the socket will not signal input that has already arrived.
            cx.waker().wake_by_ref();
        }
        if let ConnectionPhase::Disconnecting(reason) = connection.phase
            && self.graceful_close.poll(connection, reason, cx).is_ready()
        {
            ctx.stop();
            return Poll::Ready(());
        }
        // Input from the client may have postponed the stream's next timeout or keepalive, so set the timer again.
        self.poll_timer(connection, ctx, cx);
        Poll::Pending
    }
}

// === impl ClientSocketIoLoop ===

impl ClientSocketIoLoop {
    /// Creates a connection's I/O loop. `drain` makes it end the stream if the node starts draining
    /// before a resource is bound.
    pub(super) fn new(mut drain: DrainSignal, lease: &Lease) -> Self {
        Self {
            lease_lost: lease.lost().map(FutureExt::boxed),
            timer: None,
            graceful_close: GracefulCloseStage::default(),
            drain_started: Some(async move { drain.draining().await }.boxed()),
        }
    }

    /// Wakes this task when the node loses its lease (its permission from the cluster quorum to
    /// serve). Waking is enough, because the I/O loop checks the lease on every poll.
    fn watch_lease(&mut self, lease: &Lease, cx: &mut TaskContext<'_>) {
        while let Some(lost) = &mut self.lease_lost
            && lost.as_mut().poll(cx).is_ready()
        {
            self.lease_lost = lease.lost().map(FutureExt::boxed);
        }
    }

    fn poll_drain(
        &mut self,
        connection: &mut C2sConnection,
        ctx: &mut ConnectionActorContext,
        cx: &mut TaskContext<'_>,
    ) {
        match &connection.attached {
            Some(attached) if attached.bound => self.drain_started = None,
            // Resource binding is in progress. `on_bind_result` closes the stream if the node is draining by then.
            Some(_) => {}
            None => {
                if let Some(stops) = &mut self.drain_started
                    && stops.as_mut().poll(cx).is_ready()
                {
                    self.drain_started = None;
                    connection.shut_down(SessionCloseReason::SystemShutdown, ctx);
                }
            }
        }
    }

    fn deadline(&mut self, connection: &C2sConnection) -> Option<Instant> {
        if let ConnectionPhase::Disconnecting(_) = connection.phase {
            return Some(self.graceful_close.deadline(connection));
        }
        let stream = connection.negotiation.deadline().map(Instant::from_std);
        let pause = connection.throttle.paused_until();
        stream.into_iter().chain(pause).min()
    }

    /// Sets the timer to the connection's next deadline, and handles the deadline once it has passed.
    fn poll_timer(
        &mut self,
        connection: &mut C2sConnection,
        ctx: &mut ConnectionActorContext,
        cx: &mut TaskContext<'_>,
    ) {
        loop {
            let Some(deadline) = self.deadline(connection) else {
                self.timer = None;
                return;
            };
            let timer = match &mut self.timer {
                // If the deadline has only moved later, keep the running timer and set a new one
                // when it fires. That is cheaper than resetting it for each stanza.
                Some(timer) if timer.deadline() <= deadline => timer,
                timer => timer.insert(Box::pin(tokio::time::sleep_until(deadline))),
            };
            if timer.as_mut().poll(cx).is_pending() {
                return;
            }
            self.timer = None;
            let now = connection.context.clock.now();
            if now < deadline {
                continue;
            }
            if connection.throttle.resume(now) {
                cx.waker().wake_by_ref(); // The socket has already reported readiness.
                continue;
            }
            match connection.phase {
                ConnectionPhase::Disconnecting(_)
                    if self.graceful_close.drops_socket_at_deadline() =>
                {
                    return ctx.stop();
                }
                ConnectionPhase::Disconnecting(_) => {
                    self.graceful_close.end(connection);
                    cx.waker().wake_by_ref();
                }
                _ => connection.handle_input(StreamInput::Tick, ctx),
            }
        }
    }
}

// === impl C2sConnection ===

impl C2sConnection {
    /// Stores the task's waker. Returns whether it has changed.
    fn register_waker(&mut self, cx: &TaskContext<'_>) -> bool {
        let known = self.waker.as_ref();
        let is_new = !known.is_some_and(|waker| waker.will_wake(cx.waker()));
        if is_new {
            self.waker = Some(cx.waker().clone());
        }
        is_new
    }

    /// Reads available input, up to `MAX_READS_PER_POLL` times.
    fn poll_read(&mut self, ctx: &mut ConnectionActorContext, cx: &mut TaskContext<'_>) {
        let mut plaintext = BytesMut::new();
        for _ in 0..MAX_READS_PER_POLL {
            if !self.may_read(cx) {
                return self.cancel_turn();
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
                Poll::Pending => return,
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
            return false;
        }
        let has_credit = |attached: &AttachedSession| attached.credit.available(cx.waker());
        let limiter = if self.is_backpressured() {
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
    fn is_backpressured(&self) -> bool {
        self.outgoing.bytes().max(self.transport.unsent()) >= BACKPRESSURE_BYTES
    }

    /// Passes decrypted input to the stream negotiation and applies the rate limits.
    pub(super) fn receive(&mut self, plaintext: &[u8], ctx: &mut ConnectionActorContext) {
        let began = self.context.clock.now();
        self.last_read = began;
        let mut effects = Vec::new();
        self.negotiation
            .receive(plaintext, began.into_std(), &mut effects);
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
        self.execute_effects(effects, ctx);
        if self.attached.is_some() {
            self.context
                .metrics
                .processing_seconds
                .observe(began.elapsed());
        }
    }

    /// Starts disconnecting after the transport has closed or failed. Remaining output is still flushed.
    pub(super) fn on_transport_closed(&mut self, reason: ConnectionCloseReason) {
        self.mark_closing(reason);
        self.phase = ConnectionPhase::Disconnecting(self.phase.reason().unwrap_or(reason));
    }

    /// Writes until the socket would block or the queue is empty.
    fn poll_write(&mut self, ctx: &mut ConnectionActorContext, cx: &mut TaskContext<'_>) {
        loop {
            match self.transport.poll_flush(cx) {
                Poll::Pending => return,
                Poll::Ready(Ok(())) => self.confirm(),
                Poll::Ready(Err(error)) => {
                    tracing::debug!(peer = %self.info.peer, %error, "socket write failed");
                    self.on_transport_closed(ConnectionCloseReason::TcpReset);
                    return ctx.stop();
                }
            }
            if self.outgoing.is_empty() || !self.send_chunk() {
                return;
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
