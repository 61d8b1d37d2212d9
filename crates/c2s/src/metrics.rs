//! Metrics of client connections.

use rookery_auth::Profile;
use rookery_telemetry::{
    CounterFamily, CounterFamily2, Gauge, GaugeFamily, Histogram, HistogramFamily, Registry, label,
};

use crate::config::Limits;
use crate::security::SecuredSessions;
use crate::stream_errors::StreamErrors;
use rookery_tls::HandshakeResult;

label! {
    /// Which listener accepted a connection.
    pub enum Listener("listener") {
        /// The plain-text TCP listener, where clients upgrade with STARTTLS.
        C2s = "c2s",
        /// The direct TLS listener (XEP-0368).
        C2sTls = "c2s_tls",
        /// WebSocket (RFC 7395).
        Websocket = "websocket",
        /// BOSH (XEP-0124).
        Bosh = "bosh",
    }
}

label! {
    /// Why a connection ended.
    pub enum CloseReason("reason") {
        /// The client closed its stream, or its side of the connection.
        Client = "client",
        /// The client violated the stream protocol.
        StreamError = "stream_error",
        /// TLS failed.
        Tls = "tls",
        /// The client timed out.
        Timeout = "timeout",
        /// Reading from or writing to the socket failed.
        TcpReset = "tcp_reset",
        /// The client did not read what was sent to it.
        SlowConsumer = "slow_consumer",
        /// Another session took the resource, or the account was removed.
        Policy = "policy",
        /// The node is shutting down.
        Shutdown = "shutdown",
        /// The node lost contact with the cluster, and other nodes may have taken over.
        CutOff = "cut_off",
        /// An internal server error.
        Internal = "internal",
    }
}

label! {
    /// Why a connection was not accepted.
    pub enum Rejection("reason") {
        /// The node has reached its connection limit.
        MaxConnections = "max_connections",
        /// One address has too many connections.
        AddressConnections = "address_connections",
        /// One address has too many connections that are not authenticated.
        AddressUnauthenticated = "address_unauthenticated",
        /// One address opens too many connections in a minute.
        AddressRate = "address_rate",
        /// The node is short of memory.
        Memory = "memory",
        /// The node is draining.
        Draining = "draining",
        /// A trusted proxy sent no valid PROXY protocol header.
        ProxyHeader = "proxy_header",
    }
}

/// Metrics of client connections and listeners.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Open connections.
    pub connections: GaugeFamily<Listener>,
    /// Accepted connections.
    pub accepted: CounterFamily<Listener>,
    /// The configured maximum number of client connections.
    pub capacity: Gauge,
    /// Session counts by TLS version, SASL mechanism and channel binding.
    pub(crate) sessions: SecuredSessions,
    /// Stream errors that were sent to or received from clients.
    pub(crate) stream_errors: StreamErrors,
    /// Closed connections, by listener and reason.
    pub closed: CounterFamily2<Listener, CloseReason>,
    /// Connections that were not accepted.
    pub rejected: CounterFamily2<Listener, Rejection>,
    /// Whether each listener is bound.
    pub up: GaugeFamily<Listener>,
    /// TLS handshakes, by listener and result.
    pub handshakes: CounterFamily2<Listener, HandshakeResult>,
    /// How long TLS handshakes take.
    pub handshake_seconds: HistogramFamily<Listener>,
    /// Time from accepting a connection to binding its resource.
    pub login_seconds: HistogramFamily<Profile>,
    /// Time from a read until its stanzas are passed to the session.
    pub processing_seconds: Histogram,
}

// === impl Metrics ===

impl Metrics {
    /// Updates the gauge of the connection limit.
    pub(crate) fn measure_capacity(&self, limits: &Limits) {
        let connections = i64::try_from(limits.connections);
        self.capacity.set(connections.unwrap_or(i64::MAX));
    }

    /// Registers the metrics.
    pub fn register(registry: &Registry) -> Self {
        Self {
            connections: registry.gauges("connections", "Open client connections, by listener."),
            accepted: registry
                .counters("connections_accepted_total", "Accepted client connections."),
            capacity: registry.gauge(
                "connection_capacity",
                "Maximum number of client connections.",
            ),
            sessions: SecuredSessions::register(registry),
            stream_errors: StreamErrors::register(registry),
            closed: registry.counters2(
                "connections_closed_total",
                "Closed client connections, by reason.",
            ),
            rejected: registry.counters2(
                "connections_rejected_total",
                "Rejected client connections, by reason.",
            ),
            up: registry.gauges("listener_up", "1 if the listener is bound, otherwise 0."),
            handshakes: registry.counters2("tls_handshakes_total", "TLS handshakes, by result."),
            handshake_seconds: registry.histograms(
                "tls_handshake_duration_seconds",
                "Duration of TLS handshakes.",
            ),
            login_seconds: registry.histograms(
                "login_duration_seconds",
                "Time from accepting a connection to binding its resource.",
            ),
            processing_seconds: registry.histogram(
                "read_processing_duration_seconds",
                "Time from a socket read until its stanzas are passed to the session.",
            ),
        }
    }
}
