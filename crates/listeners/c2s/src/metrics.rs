//! Metrics of client connections.

use rookery_auth::SaslProfile;
use rookery_telemetry::{
    CounterFamily, CounterFamily2, Gauge, GaugeFamily, Histogram, HistogramFamily, MetricRegistry,
    label,
};
use rookery_telemetry::{Fault, FaultMonitor};

use crate::config::ClientConnectionLimits;
use crate::security::SessionSecurityGauges;
use crate::stream_errors::StreamErrorMetrics;
use rookery_tls::TlsHandshakeResult;

label! {
    /// Which listener accepted a connection.
    pub enum ClientListenerKind("listener") {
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
    pub enum ConnectionCloseReason("reason") {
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
    pub enum ConnectionRejectReason("reason") {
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
/// An operator has blocked the address.
Blocked = "blocked",
    }
}

/// Metrics of client connections and listeners.
#[derive(Clone, Debug)]
pub struct C2sMetrics {
    pub(crate) address_limit: FaultMonitor,
    pub(crate) at_capacity: FaultMonitor,
    pub(crate) certificate: FaultMonitor,
    /// Open connections.
    pub connections: GaugeFamily<ClientListenerKind>,
    /// Accepted connections.
    pub accepted: CounterFamily<ClientListenerKind>,
    /// The configured maximum number of client connections.
    pub capacity: Gauge,
    /// Session counts by TLS version, SASL mechanism and channel binding.
    pub(crate) sessions: SessionSecurityGauges,
    /// Stream errors that were sent to or received from clients.
    pub(crate) stream_errors: StreamErrorMetrics,
    /// Closed connections, by listener and reason.
    pub closed: CounterFamily2<ClientListenerKind, ConnectionCloseReason>,
    /// Connections that were not accepted.
    pub rejected: CounterFamily2<ClientListenerKind, ConnectionRejectReason>,
    /// Gauge that is 1 for each listener whose socket is bound, and otherwise 0.
    pub up: GaugeFamily<ClientListenerKind>,
    /// TLS handshakes, by listener and result.
    pub handshakes: CounterFamily2<ClientListenerKind, TlsHandshakeResult>,
    /// How long TLS handshakes take.
    pub handshake_seconds: HistogramFamily<ClientListenerKind>,
    /// Time from accepting a connection to binding its resource.
    pub login_seconds: HistogramFamily<SaslProfile>,
    /// Time from reading a client's stanzas from the socket until they are passed to the session.
    pub processing_seconds: Histogram,
}

// === impl C2sMetrics ===

impl C2sMetrics {
    /// Updates the gauge of the connection limit.
    pub(crate) fn set_capacity(&self, limits: &ClientConnectionLimits) {
        let connections = i64::try_from(limits.connections);
        self.capacity.set(connections.unwrap_or(i64::MAX));
    }

    /// Registers the metrics.
    pub fn register(registry: &MetricRegistry) -> Self {
        Self {
            address_limit: FaultMonitor::of(registry, Fault::AddressLimit),
            at_capacity: FaultMonitor::of(registry, Fault::AtCapacity),
            certificate: FaultMonitor::of(registry, Fault::CertificateRejected),
            connections: registry.gauges("connections", "Open client connections, by listener."),
            accepted: registry
                .counters("connections_accepted_total", "Accepted client connections."),
            capacity: registry.gauge(
                "connection_capacity",
                "Maximum number of client connections.",
            ),
            sessions: SessionSecurityGauges::register(registry),
            stream_errors: StreamErrorMetrics::register(registry),
            closed: registry.counters2(
                "connections_closed_total",
                "Closed client connections, by reason. `client`: the client closed it. \
                 `slow_consumer`: the client did not read its stanzas. `policy`: another session \
                 took the resource, or the account was removed. `cut_off`: this node lost contact \
                 with the cluster. `internal`: a server error.",
            ),
            rejected: registry.counters2(
                "connections_rejected_total",
                "Rejected client connections, by reason. `address_connections`, \
                 `address_unauthenticated`, `address_rate`: one IP address has too many open, \
                 unauthenticated or new connections. `memory`: the node is short of memory. \
                 `proxy_header`: a trusted proxy sent no valid PROXY header.",
            ),
            up: registry.gauges("listener_up", "1 if the listener is bound, otherwise 0."),
            handshakes: registry.counters2(
                "tls_handshakes_total",
                "TLS handshakes with clients, by result. `ok`: a full handshake. `client_alert`: \
                 the client sent a fatal alert. `certificate`: one side rejected the other's \
                 certificate. `protocol`: invalid TLS, or no common version or cipher.",
            ),
            handshake_seconds: registry.histograms(
                "tls_handshake_duration_seconds",
                "Duration of TLS handshakes.",
            ),
            login_seconds: registry.histograms(
                "login_duration_seconds",
                "Time from accepting a connection to binding its resource, by SASL profile. \
                 `legacy`: RFC 6120. `sasl2`: XEP-0388. `fast`: with a token (XEP-0484).",
            ),
            processing_seconds: registry.histogram(
                "read_processing_duration_seconds",
                "Time from a socket read until its stanzas are passed to the session.",
            ),
        }
    }
}
