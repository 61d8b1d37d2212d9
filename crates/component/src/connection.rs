//! One connection of a component: an actor that owns the socket and drives the stream on it.
//!
//! [`Stream`] makes all protocol decisions and the component's queue holds the outgoing stanzas. This actor only moves
//! bytes between them and the socket.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};
use std::time::Duration;

use actix::fut::ActorFuture;
use actix::{Actor, ActorContext, AsyncContext, Context};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_delivery::{Credit, Load, Unreachable};
use rookery_stanza::{Jid, Stanza, StanzaFault, StreamCondition, StreamError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

use crate::edge::{ConnectionPermit, ListenerContext};
use crate::metrics::{Attempt, Direction};
use crate::queue::ConnectionId;
use crate::stream::{CloseReason, Effect, Stream};

/// Size of the read buffer.
const READ_BUFFER_BYTES: usize = 64 * 1024;
/// Reads per wake-up before yielding to other tasks.
const MAX_READS_PER_POLL: usize = 4;
/// Approximate size of one write.
const WRITE_BATCH_BYTES: usize = 64 * 1024;
/// Reading pauses while this many bytes are unwritten, so that the component has to read first.
const MAX_UNWRITTEN_BYTES: usize = 256 * 1024;
/// Timeout for writing the final bytes and for the component to close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of random bytes in a stream id.
const STREAM_ID_BYTES: usize = 16;

/// The actor for one component connection.
#[derive(Debug)]
struct Connection {
    edge: Arc<ListenerContext>,
    id: ConnectionId,
    peer: SocketAddr,
    _place: ConnectionPermit,
    socket: TcpStream,
    stream: Stream,
    /// The component's domain, once it has authenticated.
    component: Option<String>,
    /// Whether the other cluster nodes have been told that the component is connected here.
    is_attached: bool,
    credit: Arc<Credit>,
    input: Box<[u8]>,
    output: WriteBuffer,
    phase: Phase,
}

/// The write buffer of a connection.
#[derive(Debug, Default)]
struct WriteBuffer {
    /// Total bytes written before the current buffer.
    before: u64,
    buffer: Vec<u8>,
    /// Number of bytes at the start of `buffer` that have been written to the socket.
    sent: usize,
}

/// The lifecycle phase of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The stream is open or being negotiated.
    Open,
    /// The stream is closing.
    Closing,
    /// Both sides have closed the stream. The remaining bytes are written until this deadline.
    Leaving(Instant),
}

/// The future that drives a connection's reads, writes and timer.
struct ConnectionDriver {
    timer: Option<Pin<Box<Sleep>>>,
    /// Completes when the node stops or drains.
    ends: Option<BoxFuture<'static, ()>>,
    /// Completes when the node loses its lease.
    lease_lost: Option<BoxFuture<'static, ()>>,
}

/// Starts the actor for an accepted component connection on the current worker thread.
pub(crate) fn accept(
    socket: std::net::TcpStream,
    peer: SocketAddr,
    place: ConnectionPermit,
    edge: Arc<ListenerContext>,
) {
    let mut random = [0; STREAM_ID_BYTES];
    if let Err(error) = getrandom::fill(&mut random) {
        // With a guessable stream id, a handshake could be replayed.
        return tracing::error!(%error, "component connection refused: no random bytes available");
    }
    let socket = match TcpStream::from_std(socket) {
        Ok(socket) => socket,
        Err(error) => {
            return tracing::warn!(%peer, %error, "component connection closed: cannot register its socket with the runtime");
        }
    };
    let stream = Stream::new(
        edge.stream.keep(),
        Arc::new(edge.components.clone()),
        URL_SAFE_NO_PAD.encode(random),
        edge.clock.now().into_std(),
    );
    let connection = Connection {
        id: edge.components.next_id(),
        peer,
        _place: place,
        socket,
        stream,
        component: None,
        is_attached: false,
        credit: Credit::new(edge.in_flight),
        input: vec![0; READ_BUFFER_BYTES].into_boxed_slice(),
        output: WriteBuffer::default(),
        phase: Phase::Open,
        edge,
    };
    connection.start();
}

// === impl Connection ===

impl Actor for Connection {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.spawn(ConnectionDriver {
            timer: None,
            ends: Some(Arc::clone(&self.edge).ends().boxed()),
            lease_lost: self.edge.lease.lost().map(FutureExt::boxed),
        });
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        self.release_queue();
        if self.phase == Phase::Open {
            self.failed(Attempt::Incomplete);
        }
        let component = self.component.as_deref();
        tracing::info!(peer = %self.peer, component, "a component's connection ended");
    }
}

impl Connection {
    /// Calls the stream state machine, and performs the actions that it requests.
    fn drive(&mut self, act: impl FnOnce(&mut Stream, std::time::Instant, &mut Vec<Effect>)) {
        let now = self.edge.clock.now();
        let (mut effects, mut stanzas) = (Vec::new(), Vec::new());
        act(&mut self.stream, now.into_std(), &mut effects);
        let is_new = self.component.is_none();
        for effect in effects {
            match effect {
                Effect::Send(bytes) => self.output.buffer.extend_from_slice(&bytes),
                Effect::Opened(component) => self.opened(component),
                Effect::Stanza(stanza) => stanzas.push(stanza),
                Effect::Fault(fault) => self.refuse(&fault),
                Effect::Closing(ending) => {
                    self.submit(std::mem::take(&mut stanzas), now);
                    self.closing(&ending);
                }
                Effect::Disconnect => self.phase = Phase::Leaving(now + CLOSE_TIMEOUT),
            }
        }
        if let Some(component) = self.component.as_deref().filter(|_| is_new) {
            let greeting = self.edge.components.greeting(component);
            self.output.buffer.extend_from_slice(greeting);
        }
        self.submit(stanzas, now);
    }

    /// Registers the authenticated component. The newer connection wins (RFC 6120 §4.9.3.3 leaves the choice), because
    /// a component may reconnect before the server notices that its old connection is dead.
    fn opened(&mut self, component: String) {
        let components = &self.edge.components;
        let attempts = &components.metrics().attempts;
        attempts.of(Attempt::Accepted).increment();
        if components.take_over(&component, self.id) {
            tracing::warn!(peer = %self.peer, component, "a component connected again; the older connection ends");
        } else {
            tracing::info!(peer = %self.peer, component, "a component connected");
        }
        if let Some(attendance) = &self.edge.attendance {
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
        let metrics = self.edge.components.metrics();
        for stanza in &stanzas {
            metrics.passed(component, Direction::In, stanza.kind);
        }
        let load = Load {
            stanzas: stanzas.len(),
            bytes: stanzas.iter().map(Stanza::size).sum(),
        };
        let span = metrics.shared.tracer.begin("xmpp.route");
        let permit = self.credit.take(load, now.into_std()).traced(span);
        (self.edge.inlet).submit(stanzas.into_iter().map(|it| (it, None)).collect(), permit);
    }

    /// Answers a faulty stanza with an error, unless it is itself a response or an error.
    fn refuse(&mut self, fault: &StanzaFault) {
        let Some(component) = self.component.as_deref() else {
            return;
        };
        let (kind, error) = (fault.stanza.kind, &fault.error);
        let metrics = self.edge.components.metrics();
        metrics.refused.of(component).get(()).increment();
        tracing::debug!(component, kind = kind.name(), %error, "rejected an invalid stanza from a component");
        let Some(mut reply) = fault.reply() else {
            return;
        };
        // XEP-0114 requires `from` and `to` on every stanza, so fill in the component's JID where one is missing.
        let component = Jid::parse(component).ok();
        reply.from = reply.from.or_else(|| component.clone());
        reply.to = reply.to.or(component);
        metrics.shared.answered(kind, error.condition);
        reply.write(&mut self.output.buffer);
    }

    fn closing(&mut self, ending: &CloseReason) {
        if self.component.is_none() {
            let attempt = match ending {
                CloseReason::ByPeer => Attempt::Incomplete,
                CloseReason::Error(error) => match error.condition {
                    StreamCondition::NotAuthorized => Attempt::NotAuthorized,
                    StreamCondition::HostUnknown => Attempt::HostUnknown,
                    StreamCondition::ConnectionTimeout | StreamCondition::SystemShutdown => {
                        Attempt::Incomplete
                    }
                    _ => Attempt::StreamError,
                },
            };
            self.failed(attempt);
        }
        if let CloseReason::Error(error) = ending {
            let component = self.component.as_deref();
            tracing::warn!(peer = %self.peer, component, %error, "a component's stream ends");
        }
        self.phase = Phase::Closing;
        self.release_queue();
    }

    /// Counts a failed connection attempt, if the peer never authenticated.
    fn failed(&self, attempt: Attempt) {
        if self.component.is_none() {
            let metrics = self.edge.components.metrics();
            metrics.attempts.of(attempt).increment();
        }
    }

    /// Releases the component's queue, and bounces the undelivered stanzas.
    fn release_queue(&mut self) {
        let Some(component) = self.component.as_deref() else {
            return;
        };
        if let (true, Some(attendance)) = (self.is_attached, &self.edge.attendance) {
            attendance.detached(component, self.id.0);
            self.is_attached = false;
        }
        let left = self.edge.components.leave(component, self.id);
        if left.is_empty() {
            return;
        }
        tracing::info!(
            component,
            stanzas = left.len(),
            "bouncing stanzas that a component did not read"
        );
        let returning = self.edge.inlet.returned(left, Unreachable::Unread);
        if let Err(error) = self.edge.scope.spawn("component-returns", returning) {
            tracing::error!(%error, "cannot bounce stanzas that a component did not read; their senders get no error");
        }
    }

    /// Whether backpressure allows reading now.
    fn may_read(&self, cx: &TaskContext<'_>) -> bool {
        self.output.waiting() < MAX_UNWRITTEN_BYTES && self.credit.available(cx.waker())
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
            // When closing, input is read and discarded, because unread data would cause a TCP reset.
            if !matches!(self.phase, Phase::Leaving(_)) && !self.may_read(cx) {
                return Poll::Pending;
            }
            let mut input = std::mem::take(&mut self.input);
            let mut buffer = ReadBuf::new(&mut input);
            let read = Pin::new(&mut self.socket).poll_read(cx, &mut buffer);
            let arrived = buffer.filled();
            let is_end = read.is_ready() && arrived.is_empty();
            if !arrived.is_empty() && self.edge.lease.holds() {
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
                    self.edge
                        .components
                        .written(component, self.id, self.output.written());
                for kind in through {
                    self.edge.inlet.written(kind);
                }
            }
            ready!(flushed)?;
            let (Some(component), Phase::Open) = (&self.component, self.phase) else {
                return Poll::Ready(Ok(()));
            };
            let (before, buffer) = (self.output.before, &mut self.output.buffer);
            let components = &self.edge.components;
            if !components.write(component, self.id, before, buffer, WRITE_BATCH_BYTES) {
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Closes the stream with `conflict` if a newer connection has replaced this one.
    fn watch_owner(&mut self, cx: &TaskContext<'_>) {
        let (Some(component), Phase::Open) = (&self.component, self.phase) else {
            return;
        };
        if !self.edge.components.owns(component, self.id, cx.waker()) {
            let error = StreamError::new(StreamCondition::Conflict);
            self.drive(|stream, now, effects| stream.shut_down(error, now, effects));
        }
    }
}

// === impl WriteBuffer ===

impl WriteBuffer {
    /// Number of unwritten bytes.
    fn waiting(&self) -> usize {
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

// === impl ConnectionDriver ===

impl ActorFuture<Connection> for ConnectionDriver {
    type Output = ();

    fn poll(
        mut self: Pin<&mut Self>,
        connection: &mut Connection,
        ctx: &mut Context<Connection>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        if let Some(ends) = &mut self.ends
            && ends.as_mut().poll(cx).is_ready()
        {
            self.ends = None;
            let error = StreamError::new(StreamCondition::SystemShutdown);
            connection.drive(|stream, now, effects| stream.shut_down(error, now, effects));
        }
        while let Some(lost) = &mut self.lease_lost
            && lost.as_mut().poll(cx).is_ready()
        {
            self.lease_lost = connection.edge.lease.lost().map(FutureExt::boxed);
        }
        let ended = connection.poll_read(cx).is_ready();
        if !connection.edge.lease.holds() {
            // This node has lost its cluster lease. Disconnect, so that the component reconnects to a healthy node.
            ctx.stop();
            return Poll::Ready(());
        }
        // Check for a newer connection after the read, which may complete the handshake, and before writing queued
        // stanzas.
        connection.watch_owner(cx);
        let wrote_first = connection.output.waiting() >= MAX_UNWRITTEN_BYTES;
        let written = connection.poll_write(cx);
        if wrote_first && connection.output.waiting() < MAX_UNWRITTEN_BYTES {
            // The write has freed buffer space. Wake the task to resume reading, because nothing else would.
            cx.waker().wake_by_ref();
        }
        let broken = matches!(&written, Poll::Ready(Err(_)));
        if let (Phase::Leaving(_), Poll::Ready(Ok(()))) = (connection.phase, &written) {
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

impl ConnectionDriver {
    /// Sets the timer to the next deadline and runs what is due. Ready when the closing deadline has passed.
    fn poll_timer(&mut self, connection: &mut Connection, cx: &mut TaskContext<'_>) -> Poll<()> {
        loop {
            let stream = connection.stream.deadline().map(Instant::from_std);
            let leaving = match connection.phase {
                Phase::Leaving(deadline) => Some(deadline),
                Phase::Open | Phase::Closing => None,
            };
            let Some(deadline) = leaving.or(stream) else {
                self.timer = None;
                return Poll::Pending;
            };
            let timer = match &mut self.timer {
                // A timer that fires early is set again for the later deadline.
                Some(timer) if timer.deadline() <= deadline => timer,
                timer => timer.insert(Box::pin(tokio::time::sleep_until(deadline))),
            };
            ready!(timer.as_mut().poll(cx));
            self.timer = None;
            if connection.edge.clock.now() < deadline {
                continue;
            }
            if leaving.is_some() {
                return Poll::Ready(());
            }
            connection.drive(Stream::tick);
            cx.waker().wake_by_ref();
        }
    }
}
