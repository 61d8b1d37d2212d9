//! One client's connection: an actor that owns the socket and drives the stream on it.
//!
//! The actor runs on the worker thread (actix arbiter) that accepted it until the client has authenticated. Then it
//! migrates, once, to the thread of the account's actor, where its session also runs. [`StreamNegotiation`] makes all
//! decisions about the stream; this module moves bytes and executes the actions that it requests:
//!
//! - `actor`: the actix actor
//! - `io_loop`: the future that polls the socket and the timers
//! - `socket_io`: reads and writes
//! - `graceful_close`: flushes, then closes TLS and the socket
//! - `effects`: executes the stream's effects
//! - `login`: TLS handshake and SASL
//! - `binding`: resource binding and the attached session
//! - `resuming`: stream resumption
//! - `migration`: the move to another worker thread

mod actor;
mod binding;
mod effects;
mod graceful_close;
mod io_loop;
mod login;
mod migration;
mod resuming;
mod socket_io;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;

use actix::Context;
use bytes::Bytes;
use rookery_auth::{LoginMetricGuard, SaslLogin, SaslProfile};
use rookery_delivery::{SessionCloseReason, SessionDelivery};
use rookery_stanza::{StreamCondition, StreamError};
use rookery_stream::{StreamInput, StreamNegotiation};
use rookery_telemetry::TraceSpan;
use tokio::time::Instant;

use crate::admission::ClientConnectionSlot;
use crate::context::ClientConnectionContext;
use crate::handshakes::HandshakeThrottleFuture;
use crate::metrics::{ClientListenerKind, ConnectionCloseReason};
use crate::outgoing::{ClientOutputItem, ClientOutputQueue};
use crate::security::LoginSecurityLabels;
use crate::throttle::ReadThrottle;
use crate::transport::{ClientTransport, TransportWithoutEventLoop};
use actor::ClientConnectionActor;
pub(crate) use actor::accept;
use binding::AttachedSession;

/// The actix context of a connection actor.
type ConnectionActorContext = Context<ClientConnectionActor>;

/// A newly accepted connection, not yet started on a worker thread.
#[derive(Debug)]
pub(crate) struct AcceptedConnection {
    pub(crate) listener: ClientListenerKind,
    pub(crate) transport: TransportWithoutEventLoop,
    /// Whether the connection arrived over HTTPS.
    pub(crate) is_https: bool,
    pub(crate) peer: SocketAddr,
    pub(crate) permit: ClientConnectionSlot,
}

/// A client's connection.
#[derive(Debug)]
struct C2sConnection {
    context: Arc<ClientConnectionContext>,
    /// Index of the worker thread that runs the connection.
    arbiter: usize,
    info: ClientConnectionInfo,
    transport: ClientTransport,
    negotiation: StreamNegotiation,
    /// State that is needed only until the client has authenticated.
    pending_login: Option<Box<PendingLogin>>,
    login: Option<SaslLogin>,
    attached: Option<AttachedSession>,
    outgoing: ClientOutputQueue,
    phase: ConnectionPhase,
    /// Whether the connection is about to move to the worker thread that runs its account's actor.
    is_migrating: bool,
    /// Whether to read while the session is fetched from another node, to notice that the client has given up. The
    /// first input ends this, because it can only be buffered.
    watches_for_close: bool,
    throttle: ReadThrottle,
    /// Time of the last read.
    last_read: Instant,
    waker: Option<Waker>,
}

/// State of a client that has not authenticated yet.
#[derive(Default)]
struct PendingLogin {
    /// TLS details for the authenticator.
    tls: Option<rookery_auth::TlsAuthDetails>,
    /// Completes when this unauthenticated connection may read again. Such connections take turns, to limit CPU use.
    turn: Option<HandshakeThrottleFuture>,
}

/// A connection's peer address, its slot in the connection limits, and its data for metrics and tracing.
#[derive(Debug)]
struct ClientConnectionInfo {
    listener: ClientListenerKind,
    peer: SocketAddr,
    permit: ClientConnectionSlot,
    accepted: Instant,
    gauge_guard: OpenConnectionGuard,
    /// TLS version, mechanism and channel binding of the login, once it has succeeded.
    login_security: Option<LoginSecurityLabels>,
    profile: SaslProfile,
    /// The login's metric and trace span. Present from the start of the login until a resource is
    /// bound.
    login: Option<Box<LoginTelemetry>>,
}

/// The metric and the trace of a login in progress.
#[derive(Debug, Default)]
struct LoginTelemetry {
    /// Records the login's result in the metrics, once the client has authenticated.
    authenticated: Option<LoginMetricGuard>,
    /// The login's trace span; `None` if the login is not traced.
    span: Option<TraceSpan>,
    /// The software that the client has named (XEP-0388).
    software: Option<Box<str>>,
    /// The account's credential version when the client authenticated.
    credential_version: u64,
}

/// Counts a connection as open in the metrics. Dropping it records the close, even while the connection is moving
/// between worker threads.
#[derive(Debug)]
struct OpenConnectionGuard {
    context: Arc<ClientConnectionContext>,
    listener: ClientListenerKind,
    /// The close reason to record on drop.
    reason: ConnectionCloseReason,
}

/// Lifecycle phase of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionPhase {
    /// The stream is open or being negotiated.
    Open,
    /// The stream is ending. Further stanzas from the session are not sent to the client.
    Closing(ConnectionCloseReason),
    /// The stream has ended on both sides. The remaining output is being written before the socket closes.
    Disconnecting(ConnectionCloseReason),
}

// === impl ClientConnectionInfo ===

impl ClientConnectionInfo {
    /// Creates the metadata of an unauthenticated connection.
    fn new(
        counted: OpenConnectionGuard,
        peer: SocketAddr,
        permit: ClientConnectionSlot,
        accepted: Instant,
    ) -> Self {
        Self {
            listener: counted.listener,
            peer,
            permit,
            accepted,
            gauge_guard: counted,
            login_security: None,
            profile: SaslProfile::Legacy,
            login: None,
        }
    }

    fn login_span(&self) -> Option<&TraceSpan> {
        self.login.as_ref()?.span.as_ref()
    }
}

// === impl C2sConnection ===

impl C2sConnection {
    /// Passes an event, such as a SASL reply or a timer tick, to the stream's state machine, and
    /// executes the resulting actions.
    fn handle_input(&mut self, input: StreamInput, ctx: &mut ConnectionActorContext) {
        let mut effects = Vec::new();
        let now = self.context.clock.now();
        self.negotiation.handle(input, now.into_std(), &mut effects);
        self.execute_effects(effects, ctx);
        self.wake();
    }

    /// Wakes the connection's I/O loop, so that it is polled again.
    fn wake(&self) {
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
    }

    /// Marks the connection as closing. The first reason is kept.
    fn mark_closing(&mut self, reason: ConnectionCloseReason) {
        if self.phase == ConnectionPhase::Open {
            self.phase = ConnectionPhase::Closing(reason);
        }
    }

    /// Queues stanzas from the session for the client.
    fn deliver(
        &mut self,
        batch: Vec<SessionDelivery>,
        item: impl Fn(SessionDelivery) -> ClientOutputItem,
    ) {
        let Some(attached) = &mut self.attached else {
            return;
        };
        let is_open = self.phase == ConnectionPhase::Open;
        if is_open && !attached.is_close_reported {
            self.context.session_metrics.delivered(&batch);
        }
        let items = batch.into_iter().map(item);
        if attached.is_close_reported {
            attached
                .return_undelivered(items.filter_map(ClientOutputItem::delivery).collect(), true);
        } else if attached.bound && is_open {
            self.outgoing.push(items);
        } else {
            // Hold stanzas back before the resource is bound and after the stream has ended.
            attached.held.extend(items);
        }
    }

    /// Queues a serialised element that the session itself generated, such as `<a/>`. It is held back until the
    /// resource is bound.
    fn reply(&mut self, bytes: Bytes) {
        match &mut self.attached {
            Some(attached) if !attached.bound => attached.held.push(ClientOutputItem::Raw(bytes)),
            Some(_) if self.phase == ConnectionPhase::Open => self.outgoing.push_raw(bytes),
            _ => {}
        }
    }

    /// Ends the stream on the server's initiative.
    fn shut_down(&mut self, close: SessionCloseReason, ctx: &mut ConnectionActorContext) {
        let (condition, reason) = match close {
            SessionCloseReason::Conflict => {
                (StreamCondition::Conflict, ConnectionCloseReason::Policy)
            }
            SessionCloseReason::NotAuthorized => (
                StreamCondition::NotAuthorized,
                ConnectionCloseReason::Policy,
            ),
            SessionCloseReason::Administrator => (
                StreamCondition::PolicyViolation,
                ConnectionCloseReason::Policy,
            ),
            SessionCloseReason::HostGone => {
                (StreamCondition::HostGone, ConnectionCloseReason::Policy)
            }
            SessionCloseReason::SystemShutdown => (
                StreamCondition::SystemShutdown,
                ConnectionCloseReason::Shutdown,
            ),
            SessionCloseReason::SlowConsumer => (
                StreamCondition::PolicyViolation,
                ConnectionCloseReason::SlowConsumer,
            ),
            SessionCloseReason::Internal => (
                StreamCondition::InternalServerError,
                ConnectionCloseReason::Internal,
            ),
            SessionCloseReason::Moved => return self.abandon(ConnectionCloseReason::Shutdown),
        };
        let mut error = StreamError::new(condition);
        if close == SessionCloseReason::SlowConsumer {
            error = error.with_text("too much unread data is queued for this client");
        } else if close == SessionCloseReason::Administrator {
            error = error.with_text("an administrator has ended this session");
        }
        self.mark_closing(reason);
        if close == SessionCloseReason::NotAuthorized {
            // The client may just have deleted its own account (XEP-0077). Send it the queued IQ
            // result before the stream error.
            self.send_chunk();
        }
        if close != SessionCloseReason::SystemShutdown {
            // Detach the session without waiting for the connection to close. Another session may be waiting for the
            // same resource, and an unresponsive client could delay the close.
            self.detach_session();
        }
        self.handle_input(StreamInput::Shutdown(error), ctx);
    }

    /// Ends the stream with an error that the session requested.
    fn fail(&mut self, error: StreamError, ctx: &mut ConnectionActorContext) {
        self.mark_closing(ConnectionCloseReason::StreamError);
        // Send the session's queued output before the stream error.
        self.send_chunk();
        self.detach_session();
        self.handle_input(StreamInput::Shutdown(error), ctx);
    }

    /// Closes the connection without ending the stream, so that it can be resumed (XEP-0198 §7).
    fn abandon(&mut self, reason: ConnectionCloseReason) {
        self.mark_closing(reason);
        self.detach_session();
        self.on_transport_closed(reason);
        self.wake();
    }

    /// Detaches the session from this connection, and hands back the stanzas that were not sent to the client. If the
    /// stream has not ended, another connection can resume the session.
    fn detach_session(&mut self) {
        if let Some(attached) = &mut self.attached
            && !attached.is_close_reported
        {
            let finished = !attached.bound || self.negotiation.is_ending();
            attached.return_undelivered(self.outgoing.undelivered(), finished);
        }
    }

    /// Records the close reason and detaches the session.
    fn on_stopped(mut self) {
        let reason = self
            .phase
            .reason()
            .unwrap_or(ConnectionCloseReason::Internal);
        self.info.gauge_guard.reason = reason;
        let stream = self.negotiation.stream_id();
        tracing::debug!(stream, peer = %self.info.peer, ?reason, "connection ended");
        self.detach_session();
    }
}

// === impl OpenConnectionGuard ===

impl OpenConnectionGuard {
    fn new(context: Arc<ClientConnectionContext>, listener: ClientListenerKind) -> Self {
        context.metrics.connections.of(listener).add(1);
        Self {
            context,
            listener,
            reason: ConnectionCloseReason::Internal,
        }
    }
}

impl Drop for OpenConnectionGuard {
    fn drop(&mut self) {
        let metrics = &self.context.metrics;
        metrics.connections.of(self.listener).add(-1);
        metrics.closed.of(self.listener, self.reason).increment();
    }
}

// === impl PendingLogin ===

impl fmt::Debug for PendingLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingLogin")
            .field("waits", &self.turn.is_some())
            .finish_non_exhaustive()
    }
}

// === impl ConnectionPhase ===

impl ConnectionPhase {
    fn reason(self) -> Option<ConnectionCloseReason> {
        match self {
            Self::Open => None,
            Self::Closing(reason) | Self::Disconnecting(reason) => Some(reason),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn idle_connection_takes_at_most_1_kib_excluding_tls() {
        let size = size_of::<super::C2sConnection>();
        assert!(size <= 1024, "{size}");
    }
}
