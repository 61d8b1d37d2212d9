//! The I/O loop of a connection: one future that reads and writes in batches and runs the timers.
//!
//! actix polls an actor's mailbox before its futures, so all stanzas that the session delivers in one wake-up
//! are written in that wake-up, with one system call.

use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use actix::ActorContext;
use actix::fut::ActorFuture;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_delivery::SessionCloseReason;
use rookery_lifecycle::{DrainSignal, Lease};
use rookery_stream::StreamInput;
use tokio::time::{Instant, Sleep};

use super::actor::ClientConnectionActor;
use super::graceful_close::GracefulCloseStage;
use super::{C2sConnection, ConnectionActorContext, ConnectionPhase};
use crate::metrics::ConnectionCloseReason;

/// The I/O loop of one client connection. The future completes when the connection closes or changes threads.
pub(super) struct ClientSocketIoLoop {
    timer: Option<Pin<Box<Sleep>>>,
    graceful_close: GracefulCloseStage,
    /// When a client that has much queued, and takes none of it, is disconnected.
    read_deadline: Option<Instant>,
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
        let has_written = connection.poll_write(ctx, cx);
        self.set_read_deadline(connection, has_written);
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
            read_deadline: None,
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

    /// A slow client only falls behind, so one that reads nothing needs a timeout.
    fn set_read_deadline(&mut self, connection: &C2sConnection, has_written: bool) {
        if !connection.is_backpressured() || connection.phase != ConnectionPhase::Open {
            self.read_deadline = None;
        } else if has_written || self.read_deadline.is_none() {
            let context = &connection.context;
            let seconds = context.sessions.config.get().acknowledge_timeout_seconds;
            self.read_deadline = Some(context.clock.now() + Duration::from_secs(seconds.into()));
        }
    }

    fn deadline(&mut self, connection: &C2sConnection) -> Option<Instant> {
        if let ConnectionPhase::Disconnecting(_) = connection.phase {
            return Some(self.graceful_close.deadline(connection));
        }
        let stream = connection.negotiation.deadline().map(Instant::from_std);
        let pause = connection.throttle.paused_until();
        [stream, pause, self.read_deadline]
            .into_iter()
            .flatten()
            .min()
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
            if self.read_deadline.take_if(|it| *it <= now).is_some() {
                if connection.poll_write(ctx, cx) {
                    cx.waker().wake_by_ref();
                } else {
                    connection.abandon(ConnectionCloseReason::SlowConsumer);
                }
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
