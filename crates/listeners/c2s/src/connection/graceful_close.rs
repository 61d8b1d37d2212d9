//! Graceful close after the streams have ended (RFC 6120 §4.4): flush, close TLS, close the socket.
//!
//! The side that closes the stream closes TLS first, and waits for the peer's `close_notify` before closing the
//! socket. Further input is read and discarded, because closing a socket with unread data resets the connection,
//! and the client would lose the data that it has not read yet.

use std::task::{Context as TaskContext, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use rookery_tls::TlsSession;
use tokio::time::Instant;

use super::C2sConnection;
use crate::metrics::ConnectionCloseReason;
use crate::transport::TransportReadOutcome;

/// Timeout for writing the remaining output.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// After the client has closed its stream, how long the server waits for it to close the connection
/// too, before the server does so.
const CLIENT_CLOSE_GRACE: Duration = Duration::from_millis(200);
/// After the server has closed its side of the connection, how long it waits for the client to do
/// the same.
const PEER_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum socket reads per wake-up before yielding to other connections.
const MAX_READS_PER_POLL: usize = 4;

/// The stage that the orderly shutdown of a client's socket has reached, with the deadline of that stage.
#[derive(Debug, Default)]
pub(super) enum GracefulCloseStage {
    /// The close has not started.
    #[default]
    None,
    /// Writing the remaining output.
    Writing(Instant),
    /// The client closed the stream; waiting for it to close the connection.
    AwaitingClient(Instant),
    /// The server has closed its side; waiting for the client to close its own.
    Ended(Instant),
}

// === impl GracefulCloseStage ===

impl GracefulCloseStage {
    /// Advances the graceful close. Returns `Ready` when the socket can be dropped.
    pub(super) fn poll(
        &mut self,
        connection: &mut C2sConnection,
        reason: ConnectionCloseReason,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        self.deadline(connection);
        if let Self::Writing(_) = self {
            if !connection.outgoing.is_empty() {
                return Poll::Pending;
            }
            if ready!(connection.transport.poll_flush(cx)).is_err() {
                return Poll::Ready(());
            }
            if reason == ConnectionCloseReason::Client {
                *self = Self::AwaitingClient(connection.context.clock.now() + CLIENT_CLOSE_GRACE);
            } else {
                self.end(connection);
            }
        }
        if let Self::AwaitingClient(_) = self
            && connection.poll_discard_input(cx).is_ready()
        {
            self.end(connection);
        }
        if let Self::Ended(_) = self {
            if ready!(connection.transport.poll_shutdown(cx)).is_err() {
                return Poll::Ready(());
            }
            return connection.poll_discard_input(cx);
        }
        Poll::Pending
    }

    /// Returns the deadline of the current step of the graceful close. The first call starts the
    /// close.
    pub(super) fn deadline(&mut self, connection: &C2sConnection) -> Instant {
        match *self {
            Self::None => {
                let deadline = connection.context.clock.now() + FLUSH_TIMEOUT;
                *self = Self::Writing(deadline);
                deadline
            }
            Self::Writing(deadline) | Self::AwaitingClient(deadline) | Self::Ended(deadline) => {
                deadline
            }
        }
    }

    /// Whether to drop the socket when the deadline passes. False only while the server waits for
    /// the client to close first.
    pub(super) fn drops_socket_at_deadline(&self) -> bool {
        !matches!(self, Self::AwaitingClient(_))
    }

    /// Closes the server's side of the transport, and starts waiting for the client to close its own.
    pub(super) fn end(&mut self, connection: &mut C2sConnection) {
        connection.transport.close();
        *self = Self::Ended(connection.context.clock.now() + PEER_CLOSE_TIMEOUT);
    }
}

// === impl C2sConnection ===

impl C2sConnection {
    /// Reads and discards input. Ready when the client has closed its side.
    fn poll_discard_input(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        let mut ignored = BytesMut::new();
        for _ in 0..MAX_READS_PER_POLL {
            if self.transport.tls().is_some_and(TlsSession::peer_closed) {
                return Poll::Ready(());
            }
            match ready!(self.transport.poll_read(cx, &mut ignored)) {
                Ok(TransportReadOutcome::Some) => ignored.clear(),
                Ok(TransportReadOutcome::End) | Err(_) => return Poll::Ready(()),
            }
        }
        cx.waker().wake_by_ref(); // More input may be ready; yield to other connections first.
        Poll::Pending
    }
}
