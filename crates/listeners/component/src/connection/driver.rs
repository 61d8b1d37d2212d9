//! Polls a component connection's socket, queue and timer.

use super::{
    ComponentConnection, ComponentConnectionDriver, ComponentConnectionPhase, MAX_UNWRITTEN_BYTES,
};
use crate::stream::ComponentStream;
use actix::fut::ActorFuture;
use actix::{ActorContext, Context};
use futures_util::FutureExt;
use rookery_stanza::{StreamCondition, StreamError};
use std::pin::Pin;
use std::task::{Context as TaskContext, Poll, ready};
use tokio::io::AsyncWrite;
use tokio::time::Instant;

// === impl ComponentConnectionDriver ===

impl ActorFuture<ComponentConnection> for ComponentConnectionDriver {
    type Output = ();

    fn poll(
        mut self: Pin<&mut Self>,
        connection: &mut ComponentConnection,
        ctx: &mut Context<ComponentConnection>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        if let Some(ends) = &mut self.shutdown
            && ends.as_mut().poll(cx).is_ready()
        {
            self.shutdown = None;
            let error = StreamError::new(StreamCondition::SystemShutdown);
            connection.drive(|stream, now, effects| stream.shut_down(error, now, effects));
        }
        while let Some(lost) = &mut self.lease_lost
            && lost.as_mut().poll(cx).is_ready()
        {
            self.lease_lost = connection.listener.lease.lost().map(FutureExt::boxed);
        }
        let ended = connection.poll_read(cx).is_ready();
        if !connection.listener.lease.holds() {
            // This node has lost its lease (its permission from the cluster quorum to serve). Disconnect, so that the
            // component reconnects to a healthy node.
            ctx.stop();
            return Poll::Ready(());
        }
        // Close this connection if the component has opened a newer one, or has a new secret. This check comes before
        // the write, because queued stanzas must go to the newer connection. It comes after the
        // read, which may have just authenticated this connection.
        connection.close_if_outdated(cx);
        let wrote_first = connection.output.unwritten() >= MAX_UNWRITTEN_BYTES;
        let written = connection.poll_write(cx);
        if wrote_first && connection.output.unwritten() < MAX_UNWRITTEN_BYTES {
            // The write has freed buffer space. Wake the task to resume reading, because nothing else would.
            cx.waker().wake_by_ref();
        }
        let broken = matches!(&written, Poll::Ready(Err(_)));
        if let (ComponentConnectionPhase::Flushing(_), Poll::Ready(Ok(()))) =
            (connection.phase, &written)
        {
            // Shut down the write side; the component then closes its side of the connection.
            drop(Pin::new(&mut connection.socket).poll_shutdown(cx));
        }
        if ended || broken || self.poll_timer(connection, cx).is_ready() {
            ctx.stop();
            return Poll::Ready(());
        }
        Poll::Pending
    }
}

impl ComponentConnectionDriver {
    /// Sets the timer to the connection's next deadline, and handles expired timeouts. Returns
    /// `Ready` if the connection has run out of time to close.
    fn poll_timer(
        &mut self,
        connection: &mut ComponentConnection,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        loop {
            let stream = connection.stream.deadline().map(Instant::from_std);
            let leaving = match connection.phase {
                ComponentConnectionPhase::Flushing(deadline) => Some(deadline),
                ComponentConnectionPhase::Open | ComponentConnectionPhase::Closing => None,
            };
            let Some(deadline) = leaving.or(stream) else {
                self.timer = None;
                return Poll::Pending;
            };
            let timer = match &mut self.timer {
                // Keep the existing timer unless it would fire after the deadline. If it fires
                // early, this loop sets a new one.
                Some(timer) if timer.deadline() <= deadline => timer,
                timer => timer.insert(Box::pin(tokio::time::sleep_until(deadline))),
            };
            ready!(timer.as_mut().poll(cx));
            self.timer = None;
            if connection.listener.clock.now() < deadline {
                continue;
            }
            if leaving.is_some() {
                return Poll::Ready(());
            }
            connection.drive(ComponentStream::tick);
            cx.waker().wake_by_ref();
        }
    }
}
