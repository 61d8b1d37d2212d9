//! Accepts SOCKS5 connections, pairs them by stream hash, and copies bytes between them.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_lifecycle::{
    DrainSignal, IpRateLimiter, ListenError, ListenerOptions, ReloadableSettings, TaskScope,
    handle_accept,
};
use rookery_telemetry::{Counter, Gauge, MetricRegistry};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use crate::config::RelayConfig;
use crate::{socks5, transfer};

pub(crate) const LISTENER_OPTIONS: ListenerOptions = ListenerOptions {
    backlog: 1024,
    keepalive: Duration::from_secs(120),
};

/// Timeout for the SOCKS5 handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a SOCKS5 client may wait for the other client to connect and for the sender to activate the stream.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of new SOCKS5 connections per minute from one network.
const CONNECTIONS_PER_MINUTE: u32 = 60;
/// Maximum number of networks that the connection rate limiter tracks.
const MAX_TRACKED_NETWORKS: usize = 10_000;
/// How many tasks the proxy may run in addition to one per transfer (`max_streams`). The extra tasks serve clients
/// that are still waiting for the other side of their transfer.
const SPARE_TASK_SLOTS: usize = 1024;

/// The SOCKS5 bytestreams proxy (XEP-0065), which pairs client connections and copies bytes between them. Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct Socks5Relay {
    shared: Arc<Socks5RelayState>,
}

#[derive(Debug)]
struct Socks5RelayState {
    config: ReloadableSettings<RelayConfig>,
    /// The proxy's tasks: one per SOCKS5 client that awaits activation, and one per active transfer.
    tasks: TaskScope,
    /// SOCKS5 connections that await activation, by stream hash. A stream has two: the receiver's and the sender's.
    waiting: Mutex<HashMap<String, Vec<TcpStream>>>,
    streams: Gauge,
    bytes: Counter,
}

/// A stream cannot be activated, because its two clients are not both connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Socks5ActivationError;

// === impl Socks5Relay ===

impl Socks5Relay {
    /// Creates a relay that is not listening yet.
    pub fn new(config: RelayConfig, runtime: Handle, registry: &MetricRegistry) -> Self {
        let most = config
            .max_streams
            .saturating_mul(2)
            .saturating_add(SPARE_TASK_SLOTS);
        let shared = Socks5RelayState {
            config: ReloadableSettings::new(config),
            tasks: TaskScope::new("relay", runtime, most),
            waiting: Mutex::default(),
            streams: registry.gauge("relay_streams", "File transfers being relayed."),
            bytes: registry.counter("relay_bytes_total", "Bytes relayed in file transfers."),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Applies reloaded settings. The rate limit applies to new transfers.
    pub fn configure(&self, config: RelayConfig) {
        self.shared.config.set(config);
    }

    /// Listens for SOCKS5 connections until the node begins to shut down, and returns the bound addresses.
    ///
    /// # Errors
    /// The first address that cannot be listened on.
    pub fn listen(
        &self,
        scope: &TaskScope,
        drain: &DrainSignal,
    ) -> Result<Vec<SocketAddr>, ListenError> {
        let listeners = {
            let _runtime = scope.runtime().enter();
            LISTENER_OPTIONS.bind(&self.shared.config.get().address)?
        };
        let mut local = Vec::with_capacity(listeners.len());
        for listener in listeners {
            local.extend(listener.local_addr());
            scope.spawn("relay", self.clone().accept_loop(listener, drain.clone()))?;
        }
        Ok(local)
    }

    async fn accept_loop(self, listener: TcpListener, mut drain: DrainSignal) {
        let mut limiter = IpRateLimiter::new(
            CONNECTIONS_PER_MINUTE,
            Duration::from_secs(60),
            MAX_TRACKED_NETWORKS,
        );
        loop {
            let outcome = tokio::select! {
                outcome = listener.accept() => outcome,
                () = drain.draining() => return,
            };
            if let Some((socket, peer)) = handle_accept(outcome, "relay").await {
                // SOCKS5 is unauthenticated, so limit the connection rate, or one address could use up `max_streams`.
                if !limiter.admit(peer.ip(), Instant::now()) {
                    tracing::debug!(%peer, "SOCKS5 connection refused: too many connections from this address");
                    continue;
                }
                let serving = self.clone().serve(socket, peer);
                if let Err(error) = self.shared.tasks.spawn("client", serving) {
                    tracing::warn!(%peer, %error, "file transfer proxy: client connection refused, because no task can be started for it");
                }
            }
        }
    }

    /// Performs the handshake, and drops the connection if its stream is not activated in time.
    async fn serve(self, socket: TcpStream, peer: SocketAddr) {
        let greeted = timeout(HANDSHAKE_TIMEOUT, self.handshake(socket)).await;
        match greeted.map_err(io::Error::from).flatten() {
            Ok(stream) => {
                sleep(ACTIVATION_TIMEOUT).await;
                // The activation timeout has passed, so close the stream's connections. This does
                // nothing if the stream was activated, because activation removes them from the
                // map.
                self.shared.waiting.lock().remove(&stream);
            }
            Err(error) => tracing::debug!(%peer, %error, "SOCKS5 handshake failed or was refused"),
        }
    }

    async fn handshake(&self, mut socket: TcpStream) -> io::Result<String> {
        let stream = socks5::read_request(&mut socket).await?;
        if let Some(mut refused) = self.register_waiting(socket, &stream)? {
            socks5::refuse(&mut refused, &stream).await?;
            return Err(io::Error::other(
                "max_streams is reached, or the stream already has two clients",
            ));
        }
        Ok(stream)
    }

    /// Accepts a SOCKS5 client, and keeps its socket until the stream is activated. If a limit is
    /// reached, returns the socket instead, for the caller to refuse.
    fn register_waiting(&self, socket: TcpStream, stream: &str) -> io::Result<Option<TcpStream>> {
        let mut waiting = self.shared.waiting.lock();
        if !self.has_slot(&waiting, stream) {
            return Ok(Some(socket));
        }
        // Send the SOCKS5 reply while holding the lock. The client may ask for activation as soon as it has the reply,
        // and must be registered by then.
        let accepted = socks5::accepted(stream);
        if socket.try_write(&accepted)? != accepted.len() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        waiting.entry(stream.to_owned()).or_default().push(socket);
        Ok(None)
    }

    /// Whether there is room for another SOCKS5 client of this stream. A stream has at most two
    /// clients.
    fn has_slot(&self, waiting: &HashMap<String, Vec<TcpStream>>, stream: &str) -> bool {
        let most = self.shared.config.get().max_streams;
        let active = usize::try_from(self.shared.streams.get()).unwrap_or_default();
        match waiting.get(stream) {
            Some(sockets) => sockets.len() < 2,
            None => waiting.len() + active < most,
        }
    }

    /// Starts to copy bytes between the two clients of a stream (XEP-0065 §6.3.5).
    ///
    /// # Errors
    /// The two clients are not both connected, or the node is stopping.
    pub fn activate(&self, stream: &str) -> Result<(), Socks5ActivationError> {
        let sockets = {
            let mut waiting = self.shared.waiting.lock();
            let both = waiting.get(stream).filter(|sockets| sockets.len() == 2);
            both.ok_or(Socks5ActivationError)?;
            waiting.remove(stream).unwrap_or_default()
        };
        let both: [TcpStream; 2] = sockets.try_into().map_err(|_| Socks5ActivationError)?;
        let relay = self.clone();
        let task = async move { relay.copy(both, Duration::MAX).await };
        self.shared
            .tasks
            .spawn("stream", task)
            .map_err(|_| Socks5ActivationError)
    }

    /// Copies bytes in both directions between two connections, within the relay's rate limit.
    /// After one direction has ended, the other may continue for `linger`.
    pub(crate) async fn copy(&self, sockets: [TcpStream; 2], linger: Duration) {
        let rate = self.shared.config.get().bytes_per_second;
        self.shared.streams.add(1);
        let outcome = transfer::copy(sockets, rate, linger, &self.shared.bytes).await;
        self.shared.streams.add(-1);
        tracing::debug!(?outcome, "proxied file transfer ended");
    }
}
