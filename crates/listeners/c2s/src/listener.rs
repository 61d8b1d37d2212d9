//! Accepts client connections and gives each to a worker thread.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use rookery_lifecycle::proxy::{self, ProxyHeaderOutcome, ProxyProtocolConfig};
use rookery_lifecycle::{
    DrainSignal, ListenError, ListenerOptions, ReloadableSettings, TaskScope, TaskSpawnError,
    handle_accept,
};
use rookery_stanza::{StreamCondition, StreamError};
use rookery_stream::{StartTlsPolicy, StreamEffect, StreamInput, StreamNegotiation, StreamTlsMode};
use rookery_telemetry::MetricLabel as _;
use tokio::net::{TcpListener, TcpStream};

use crate::admission::ClientConnectionSlot;
use crate::connection::{self, AcceptedConnection};
use crate::context::ClientConnectionContext;
use crate::login_limit::ConcurrentLoginSlot;
use crate::metrics::{ClientListenerKind, ConnectionRejectReason};
use crate::{socket, transport};

const LISTENER_OPTIONS: ListenerOptions = ListenerOptions {
    backlog: 4096,
    keepalive: Duration::from_secs(120),
};

/// The accept loop of one listen address.
struct ClientAcceptLoop {
    kind: ClientListenerKind,
    proxies: ReloadableSettings<ProxyProtocolConfig>,
    context: Arc<ClientConnectionContext>,
    /// Round-robin counter that picks the next worker thread.
    next: AtomicUsize,
}

/// Binds all of `addresses`, or none if one fails. Connections wait in the backlog until [`open`] is called.
pub(crate) fn bind(
    addresses: &[SocketAddr],
    scope: &TaskScope,
) -> Result<Vec<TcpListener>, ListenError> {
    let _runtime = scope.runtime().enter();
    LISTENER_OPTIONS.bind(addresses)
}

/// Spawns accept loops that run until the drain begins. Returns the bound addresses.
pub(crate) fn open(
    kind: ClientListenerKind,
    listeners: Vec<TcpListener>,
    proxies: &ReloadableSettings<ProxyProtocolConfig>,
    context: &Arc<ClientConnectionContext>,
    scope: &TaskScope,
) -> Result<Vec<SocketAddr>, TaskSpawnError> {
    let mut local = Vec::with_capacity(listeners.len());
    for listener in listeners {
        let address = listener.local_addr();
        local.extend(address);
        let accept_loop = ClientAcceptLoop {
            kind,
            proxies: proxies.clone(),
            context: Arc::clone(context),
            next: AtomicUsize::new(0),
        };
        scope.spawn("listener", accept_loop.run(listener, context.drain.clone()))?;
    }
    context
        .metrics
        .up
        .of(kind)
        .set(i64::from(!local.is_empty()));
    Ok(local)
}

// === impl ClientAcceptLoop ===

impl ClientAcceptLoop {
    /// Accepts connections until the drain begins.
    async fn run(self, listener: TcpListener, mut drain: DrainSignal) {
        let mut pending_headers = FuturesUnordered::new();
        loop {
            let outcome = tokio::select! {
                outcome = listener.accept() => outcome,
                Some((proxied, turn)) = pending_headers.next() => {
                    self.admit_proxied(proxied, turn);
                    continue;
                }
                () = drain.draining() => break,
            };
            let mut entering = pin!(self.context.login_limit.enter());
            let turn = loop {
                tokio::select! {
                    turn = &mut entering => break Some(turn),
                    // While waiting for a free login slot, keep polling the connections whose PROXY
                    // header has not arrived. Each holds a slot, and must be able to time out and
                    // release it.
                    Some((proxied, turn)) = pending_headers.next() => self.admit_proxied(proxied, turn),
                    () = drain.draining() => break None,
                }
            };
            let Some(turn) = turn else { break };
            match handle_accept(outcome, self.kind.value()).await {
                Some((socket, peer)) if !self.proxies.get().trusts(peer) => {
                    self.admit(socket, peer, turn);
                }
                Some((socket, proxy)) if pending_headers.len() < proxy::MAX_PENDING => {
                    let read_header = proxy::accept(socket, proxy, self.proxies.get().header);
                    pending_headers.push(read_header.map(|proxied| (proxied, turn)));
                }
                Some(_) => self.reject(ConnectionRejectReason::ProxyHeader),
                None => {}
            }
        }
        self.context.metrics.up.of(self.kind).set(0);
    }

    /// Admits a proxied connection, or rejects it if no valid PROXY header arrived.
    fn admit_proxied(
        &self,
        ProxyHeaderOutcome { proxy, outcome }: ProxyHeaderOutcome,
        turn: ConcurrentLoginSlot,
    ) {
        match outcome {
            Ok((socket, client)) => self.admit(socket, client, turn),
            Err(error) => {
                tracing::warn!(%proxy, %error, "connection rejected: the proxy sent no valid PROXY protocol header");
                self.reject(ConnectionRejectReason::ProxyHeader);
            }
        }
    }

    fn admit(&self, socket: TcpStream, peer: SocketAddr, turn: ConcurrentLoginSlot) {
        let handed_over = match self.context.admit(self.kind, peer.ip(), turn) {
            Ok(permit) => self.dispatch_to_thread(socket, peer, permit),
            Err(_) => self.send_rejection(socket),
        };
        if let Err(error) = handed_over {
            tracing::debug!(%peer, %error, "new client dropped: cannot start its connection or send it a rejection");
        }
    }

    fn reject(&self, reason: ConnectionRejectReason) {
        self.context
            .metrics
            .rejected
            .of(self.kind, reason)
            .increment();
    }

    /// Sends `resource-constraint` to a rejected client (RFC 6120 §4.9.3.17), if that is possible without TLS.
    fn send_rejection(&self, socket: TcpStream) -> io::Result<()> {
        if self.kind != ClientListenerKind::C2s {
            return Ok(());
        }
        let (config, service) = (
            self.context.stream.snapshot(),
            Arc::clone(&self.context.service),
        );
        let (security, now) = (
            StreamTlsMode::StartTls(StartTlsPolicy::Off),
            self.context.clock.now(),
        );
        let mut negotiation = StreamNegotiation::new(config, service, security, now.into_std());
        let (mut effects, mut stream_error) = (Vec::new(), Vec::new());
        let error = StreamError::new(StreamCondition::ResourceConstraint);
        negotiation.handle(StreamInput::Shutdown(error), now.into_std(), &mut effects);
        for effect in effects {
            if let StreamEffect::Send(bytes) = effect {
                stream_error.extend_from_slice(&bytes);
            }
        }
        // The write cannot block: nothing was written to this socket before, so its send buffer is
        // empty.
        socket.into_std()?.write_all(&stream_error)
    }

    /// Passes the socket to the next worker thread, round-robin. After authentication, the connection moves to the
    /// thread that runs its account's actor.
    fn dispatch_to_thread(
        &self,
        socket: TcpStream,
        peer: SocketAddr,
        permit: ClientConnectionSlot,
    ) -> io::Result<()> {
        let socket = socket.into_std()?;
        let arbiters = &self.context.arbiters;
        let arbiter = self.next.fetch_add(1, Ordering::Relaxed) % arbiters.len().max(1);
        let accepted = AcceptedConnection {
            listener: self.kind,
            transport: transport::TransportWithoutEventLoop::new(
                socket::SocketWithoutEventLoop::Tcp(socket),
            ),
            is_https: false,
            peer,
            permit,
        };
        let for_connection = Arc::clone(&self.context);
        let Some(target) = arbiters.get(arbiter) else {
            return Ok(());
        };
        if !target.spawn_fn(move || connection::accept(accepted, for_connection, arbiter)) {
            return Err(io::Error::other("the worker thread has stopped"));
        }
        Ok(())
    }
}
