//! One connection of a component: an actor that owns the socket and drives the stream on it.
//!
//! [`ComponentStream`] makes all protocol decisions and the component's queue holds the outgoing stanzas. This actor only moves
//! bytes between them and the socket.

mod driver;
mod privileged;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};
use std::time::Duration;

use actix::{Actor, AsyncContext, Context};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_delivery::{SenderCredit, SenderKind, StanzaAndByteCount, UnreachableReason};
use rookery_stanza::{InvalidStanza, Jid, Stanza, StreamCondition, StreamError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

use self::privileged::PrivilegedGate;
use crate::components::Greeting;
use crate::listener_context::{ComponentConnectionSlot, ComponentListenerContext};
use crate::metrics::{ComponentConnectOutcome, ComponentStanzaDirection};
use crate::queue::ComponentConnectionId;
use crate::stream::{ComponentCloseReason, ComponentStream, ComponentStreamEffect};

/// Size of the read buffer.
const READ_BUFFER_BYTES: usize = 64 * 1024;
/// Reads per wake-up before yielding to other tasks.
const MAX_READS_PER_POLL: usize = 4;
/// Approximate size of one write.
const WRITE_BATCH_BYTES: usize = 64 * 1024;
/// The server stops reading from a component while this many bytes for it are unwritten, which bounds the buffer.
const MAX_UNWRITTEN_BYTES: usize = 256 * 1024;
/// Timeout for writing the final bytes and for the component to close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of random bytes in a stream id.
const STREAM_ID_BYTES: usize = 16;

/// The actor for one component connection.
#[derive(Debug)]
struct ComponentConnection {
    listener: Arc<ComponentListenerContext>,
    id: ComponentConnectionId,
    peer: SocketAddr,
    _permit: ComponentConnectionSlot,
    socket: TcpStream,
    stream: ComponentStream,
    /// The component's domain, once it has authenticated.
    component: Option<String>,
    /// Whether the other cluster nodes have been told that the component is connected here.
    is_attached: bool,
    sent_greeting: Greeting,
    credit: Arc<SenderCredit>,
    gate: PrivilegedGate,
    input: Box<[u8]>,
    output: ComponentWriteBuffer,
    phase: ComponentConnectionPhase,
}

/// The write buffer of a connection.
#[derive(Debug, Default)]
struct ComponentWriteBuffer {
    /// Total bytes that the connection wrote to the socket before it started on the current
    /// `buffer`.
    before: u64,
    buffer: Vec<u8>,
    /// Number of bytes at the start of `buffer` that have been written to the socket.
    sent: usize,
}

/// The lifecycle phase of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ComponentConnectionPhase {
    /// The stream is open or being negotiated.
    Open,
    /// The stream is closing.
    Closing,
    /// Both sides have closed the stream. The remaining bytes are written until this deadline.
    Flushing(Instant),
}

/// The future that drives a connection's reads, writes and timer.
struct ComponentConnectionDriver {
    timer: Option<Pin<Box<Sleep>>>,
    /// Completes when the node stops or drains.
    shutdown: Option<BoxFuture<'static, ()>>,
    /// Completes when the node loses its lease, which is its permission from the cluster quorum to serve.
    lease_lost: Option<BoxFuture<'static, ()>>,
}

/// Starts the actor for an accepted component connection on the current worker thread.
pub(crate) fn accept(
    socket: std::net::TcpStream,
    peer: SocketAddr,
    place: ComponentConnectionSlot,
    edge: Arc<ComponentListenerContext>,
) {
    let mut random = [0; STREAM_ID_BYTES];
    if let Err(error) = getrandom::fill(&mut random) {
        // Refuse the connection without a random stream id: a guessable id would let an attacker replay a handshake.
        return tracing::error!(%error, "component connection refused: no random bytes available");
    }
    let socket = match TcpStream::from_std(socket) {
        Ok(socket) => socket,
        Err(error) => {
            return tracing::warn!(%peer, %error, "component connection closed: cannot register its socket with the runtime");
        }
    };
    let stream = ComponentStream::new(
        edge.stream.snapshot(),
        Arc::new(edge.components.clone()),
        URL_SAFE_NO_PAD.encode(random),
        edge.clock.now().into_std(),
    );
    let connection = ComponentConnection {
        id: edge.components.next_id(),
        peer,
        _permit: place,
        socket,
        stream,
        component: None,
        is_attached: false,
        sent_greeting: Greeting::default(),
        credit: SenderCredit::new(edge.in_flight),
        gate: PrivilegedGate::new(),
        input: vec![0; READ_BUFFER_BYTES].into_boxed_slice(),
        output: ComponentWriteBuffer::default(),
        phase: ComponentConnectionPhase::Open,
        listener: edge,
    };
    connection.start();
}

// === impl ComponentConnection ===

impl Actor for ComponentConnection {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.spawn(ComponentConnectionDriver {
            timer: None,
            shutdown: Some(Arc::clone(&self.listener).wait_for_shutdown().boxed()),
            lease_lost: self.listener.lease.lost().map(FutureExt::boxed),
        });
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        self.release_queue();
        if self.phase == ComponentConnectionPhase::Open {
            self.count_failed_attempt(ComponentConnectOutcome::Incomplete);
        }
        let component = self.component.as_deref();
        tracing::info!(peer = %self.peer, component, "a component's connection ended");
    }
}

impl ComponentConnection {
    /// Calls the stream state machine, and performs the actions that it requests.
    fn drive(
        &mut self,
        act: impl FnOnce(&mut ComponentStream, std::time::Instant, &mut Vec<ComponentStreamEffect>),
    ) {
        let now = self.listener.clock.now();
        let (mut effects, mut stanzas) = (Vec::new(), Vec::new());
        act(&mut self.stream, now.into_std(), &mut effects);
        let is_new = self.component.is_none();
        for effect in effects {
            match effect {
                ComponentStreamEffect::Send(bytes) => self.output.buffer.extend_from_slice(&bytes),
                ComponentStreamEffect::Authenticated(component) => {
                    self.handle_authenticated(component);
                }
                ComponentStreamEffect::Stanza(stanza) => stanzas.push(stanza),
                ComponentStreamEffect::Fault(fault) => self.refuse(&fault),
                ComponentStreamEffect::Closing(ending) => {
                    self.submit(std::mem::take(&mut stanzas), now);
                    self.handle_closing(&ending);
                }
                ComponentStreamEffect::Disconnect => {
                    self.phase = ComponentConnectionPhase::Flushing(now + CLOSE_TIMEOUT);
                }
            }
        }
        if let Some(component) = self.component.as_deref().filter(|_| is_new) {
            let components = &self.listener.components;
            components.write_greeting(component, &mut self.sent_greeting, &mut self.output.buffer);
        }
        self.submit(stanzas, now);
    }

    /// Registers the authenticated component. The newer connection wins (RFC 6120 §4.9.3.3 leaves the choice), because
    /// a component may reconnect before the server notices that its old connection is dead.
    fn handle_authenticated(&mut self, component: String) {
        let components = &self.listener.components;
        let attempts = &components.metrics().attempts;
        attempts.of(ComponentConnectOutcome::Accepted).increment();
        if components.take_over(&component, self.id) {
            tracing::warn!(peer = %self.peer, component, "a component connected again while still connected; its older connection is closed");
        } else {
            tracing::info!(peer = %self.peer, component, "a component connected");
        }
        let (admission, limit) = (
            &components.metrics().shared.admission,
            self.listener.in_flight,
        );
        self.credit = admission.credit(SenderKind::Component, ("", &component), limit);
        if let Some(attendance) = &self.listener.service_directory {
            attendance.attached(&component, self.id.0);
            self.is_attached = true;
        }
        self.component = Some(component);
    }

    fn submit(&mut self, stanzas: Vec<Stanza>, now: Instant) {
        let Some(component) = self.component.as_deref() else {
            return;
        };
        if stanzas.is_empty() {
            return;
        }
        let metrics = self.listener.components.metrics();
        for stanza in &stanzas {
            metrics.count_stanza(component, ComponentStanzaDirection::In, stanza.kind);
        }
        let load = StanzaAndByteCount {
            stanzas: stanzas.len(),
            bytes: stanzas.iter().map(Stanza::size).sum(),
        };
        metrics.shared.traffic.record_remote(&stanzas);
        let span = metrics.shared.tracer.begin("xmpp.route");
        let permit = self.credit.take(load, now.into_std()).traced(span);
        self.gate.submit(stanzas, permit, &self.listener);
    }

    /// Answers an invalid stanza with an error. IQ results and error stanzas get no answer.
    fn refuse(&mut self, fault: &InvalidStanza) {
        let Some(component) = self.component.as_deref() else {
            return;
        };
        let (kind, error) = (fault.stanza.kind, &fault.error);
        let metrics = self.listener.components.metrics();
        metrics.refused.of(component).get(()).increment();
        tracing::debug!(component, kind = kind.name(), %error, "rejected an invalid stanza from a component");
        let Some(mut reply) = fault.reply() else {
            return;
        };
        // XEP-0114 requires `from` and `to` on every stanza, so fill in the component's JID where one is missing.
        let component = Jid::parse(component).ok();
        reply.from = reply.from.or_else(|| component.clone());
        reply.to = reply.to.or(component);
        metrics.shared.count_error_reply(kind, error.condition);
        reply.write(&mut self.output.buffer);
    }

    fn handle_closing(&mut self, ending: &ComponentCloseReason) {
        if self.component.is_none() {
            let attempt = match ending {
                ComponentCloseReason::ByPeer => ComponentConnectOutcome::Incomplete,
                ComponentCloseReason::Error(error) => match error.condition {
                    StreamCondition::NotAuthorized => ComponentConnectOutcome::NotAuthorized,
                    StreamCondition::HostUnknown => ComponentConnectOutcome::HostUnknown,
                    StreamCondition::ConnectionTimeout | StreamCondition::SystemShutdown => {
                        ComponentConnectOutcome::Incomplete
                    }
                    _ => ComponentConnectOutcome::StreamError,
                },
            };
            self.count_failed_attempt(attempt);
        }
        if let ComponentCloseReason::Error(error) = ending {
            let component = self.component.as_deref();
            if error.condition == StreamCondition::SystemShutdown {
                tracing::info!(peer = %self.peer, component, "closing a component's connection: this node is draining or stopping");
            } else {
                tracing::warn!(peer = %self.peer, component, %error, "closing a component's connection with a stream error");
            }
        }
        self.phase = ComponentConnectionPhase::Closing;
        self.release_queue();
    }

    /// Counts a failed connection attempt, if the peer never authenticated.
    fn count_failed_attempt(&self, attempt: ComponentConnectOutcome) {
        if self.component.is_none() {
            let metrics = self.listener.components.metrics();
            metrics.attempts.of(attempt).increment();
        }
    }

    /// Releases the component's queue, and bounces the undelivered stanzas.
    fn release_queue(&mut self) {
        let Some(component) = self.component.as_deref() else {
            return;
        };
        if let (true, Some(attendance)) = (self.is_attached, &self.listener.service_directory) {
            attendance.detached(component, self.id.0);
            self.is_attached = false;
        }
        let left = self.listener.components.detach(component, self.id);
        if left.is_empty() {
            return;
        }
        tracing::info!(
            component,
            stanzas = left.len(),
            "a component disconnected before it had read all its stanzas; they are bounced to their senders"
        );
        let returning = self
            .listener
            .inlet
            .returned(left, UnreachableReason::NotReading);
        if let Err(error) = self.listener.scope.spawn("component-returns", returning) {
            tracing::error!(%error, "cannot bounce stanzas that a component did not read; their senders get no error");
        }
    }

    /// Whether to read from the socket now. False while the write buffer is full, or too many of
    /// the component's stanzas are still being processed.
    fn may_read(&self, cx: &TaskContext<'_>) -> bool {
        self.output.unwritten() < MAX_UNWRITTEN_BYTES
            && self.gate.is_open(cx.waker())
            && self.credit.available(cx.waker())
    }

    /// Reads and processes input, yielding after a few reads so that other tasks can run. Returns `Ready` when the
    /// connection has ended.
    fn poll_read(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        for _ in 0..MAX_READS_PER_POLL {
            if self.stream.has_more() {
                if !self.may_read(cx) {
                    return Poll::Pending;
                }
                self.drive(|stream, now, effects| stream.receive(&[], now, effects));
                continue;
            }
            // While the connection is closing, ignore backpressure and keep reading: closing a
            // socket with unread input causes a TCP reset.
            if !matches!(self.phase, ComponentConnectionPhase::Flushing(_)) && !self.may_read(cx) {
                return Poll::Pending;
            }
            let mut input = std::mem::take(&mut self.input);
            let mut buffer = ReadBuf::new(&mut input);
            let read = Pin::new(&mut self.socket).poll_read(cx, &mut buffer);
            let arrived = buffer.filled();
            let is_end = read.is_ready() && arrived.is_empty();
            if !arrived.is_empty() && self.listener.lease.holds() {
                self.drive(|stream, now, effects| stream.receive(arrived, now, effects));
            }
            self.input = input;
            match read {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok(())) if !is_end => {}
                Poll::Ready(_) => return Poll::Ready(()),
            }
        }
        cx.waker().wake_by_ref(); // There may be more input; yield to other tasks first.
        Poll::Pending
    }

    /// Writes until the socket would block. Ready when nothing is left to write.
    fn poll_write(&mut self, cx: &mut TaskContext<'_>) -> Poll<std::io::Result<()>> {
        loop {
            let flushed = self.output.poll_flush(&mut self.socket, cx);
            if let Some(component) = &self.component {
                let through =
                    self.listener
                        .components
                        .written(component, self.id, self.output.written());
                for kind in through {
                    self.listener.inlet.written(kind);
                }
            }
            ready!(flushed)?;
            let (Some(component), ComponentConnectionPhase::Open) = (&self.component, self.phase)
            else {
                return Poll::Ready(Ok(()));
            };
            let (before, buffer) = (self.output.before, &mut self.output.buffer);
            let components = &self.listener.components;
            // The buffer is empty here, so it holds at most one greeting however often the hosts change.
            components.write_greeting(component, &mut self.sent_greeting, buffer);
            if !buffer.is_empty() {
                continue;
            }
            if !components.write(component, self.id, before, buffer, WRITE_BATCH_BYTES) {
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Closes the stream if a newer connection has replaced this one, or the secret has changed.
    fn close_if_outdated(&mut self, cx: &TaskContext<'_>) {
        let (Some(component), ComponentConnectionPhase::Open) = (&self.component, self.phase)
        else {
            return;
        };
        let error = if !self
            .listener
            .components
            .owns(component, self.id, cx.waker())
        {
            StreamError::new(StreamCondition::Conflict)
        } else if !self.stream.has_current_secret(component) {
            StreamError::new(StreamCondition::Reset).with_text("the secret has changed")
        } else {
            return;
        };
        self.drive(|stream, now, effects| stream.shut_down(error, now, effects));
    }
}

// === impl ComponentWriteBuffer ===

impl ComponentWriteBuffer {
    /// Number of unwritten bytes.
    fn unwritten(&self) -> usize {
        self.buffer.len().saturating_sub(self.sent)
    }

    /// Total bytes written to the socket.
    fn written(&self) -> u64 {
        self.before.saturating_add(self.sent as u64)
    }

    fn poll_flush(
        &mut self,
        socket: &mut TcpStream,
        cx: &mut TaskContext<'_>,
    ) -> Poll<std::io::Result<()>> {
        while let Some(rest @ [_, ..]) = self.buffer.get(self.sent..) {
            let taken = ready!(Pin::new(&mut *socket).poll_write(cx, rest))?;
            if taken == 0 {
                return Poll::Ready(Err(std::io::ErrorKind::WriteZero.into()));
            }
            self.sent += taken;
        }
        self.before = self.written();
        // Free the buffer, so that an idle connection does not keep a large allocation.
        self.buffer = Vec::new();
        self.sent = 0;
        Poll::Ready(Ok(()))
    }
}
