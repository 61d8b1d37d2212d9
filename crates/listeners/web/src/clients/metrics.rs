//! Metrics of the HTTP listener.

use rookery_telemetry::{CounterFamily, Gauge, MetricRegistry, label};

label! {
    /// Why a connection or request was refused or closed.
    pub(super) enum HttpRejectionReason("reason") {
        /// The listener has reached its connection limit.
        MaxConnections = "max_connections",
        /// The address has too many connections.
        AddressConnections = "address_connections",
        /// The IP address has too many unauthenticated connections: those that have carried neither
        /// a BOSH session's request nor a file transfer.
        AddressUnauthenticated = "address_unauthenticated",
        /// The node is short of memory, and the address has several connections already.
        Memory = "memory",
        /// The client stayed idle, sent no complete request, or stopped reading.
        Timeout = "timeout",
        /// The request is not HTTP.
        Malformed = "malformed",
        /// A BOSH request exceeds the size limit, which is lower before login.
        BodyTooLarge = "body_too_large",
        /// Too many large BOSH requests are in progress.
        LargeBodies = "large_bodies",
    }
}

/// The metrics of the HTTP listener.
#[derive(Clone, Debug)]
pub struct WebMetrics {
    pub(super) connections: Gauge,
    pub(super) capacity: Gauge,
    pub(super) rejected: CounterFamily<HttpRejectionReason>,
}

// === impl WebMetrics ===

impl WebMetrics {
    /// Registers the HTTP listener's metrics. They are exported even if the listener is disabled.
    pub fn register(registry: &MetricRegistry) -> Self {
        Self {
            connections: registry.gauge(
                "http_connections",
                "Open connections of the HTTP listener, without WebSockets.",
            ),
            capacity: registry.gauge(
                "http_connection_capacity",
                "Maximum number of connections that the HTTP listener accepts.",
            ),
            rejected: registry.counters(
                "http_rejected_total",
                "HTTP connections and requests refused or closed by a limit. \
                 `address_connections`, `address_unauthenticated`: one IP address has too many \
                 connections, or too many that served no BOSH session or file. `body_too_large`: \
                 an oversized BOSH request. `large_bodies`: too many large BOSH requests at once.",
            ),
        }
    }
}
