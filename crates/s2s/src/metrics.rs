//! What is counted about other servers. No label names one: there are as many as anybody makes up.

use rookery_delivery::StanzaKind;
use rookery_telemetry::{Counter, CounterFamily2, Gauge, GaugeFamily, Registry, label};

label! {
    /// Which way stanzas go on a connection.
    pub(crate) enum Direction("direction") {
        /// From another server.
        In = "in",
        /// To another server.
        Out = "out",
    }
}

label! {
    /// How an attempt to make a stream ended.
    pub(crate) enum Attempt("outcome") {
        /// Stanzas may be sent.
        Open = "open",
        /// The domain has no server, or one in a private network.
        NotFound = "not_found",
        /// The DNS does not answer.
        Dns = "dns",
        /// Nobody answers at its addresses.
        Unreachable = "unreachable",
        /// There is no TLS with it, or its certificate proves nothing and has to.
        Tls = "tls",
        /// One side does not take the other for who it says it is, or does not want it.
        Refused = "refused",
        /// It took too long.
        Timeout = "timeout",
        /// There are as many connections as there may be.
        Limit = "limit",
        /// A trusted proxy sent no valid PROXY header.
        ProxyHeader = "proxy_header",
    }
}

/// The metrics of this crate.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    pub(crate) connections: GaugeFamily<Direction>,
    pub(crate) attempts: CounterFamily2<Direction, Attempt>,
    pub(crate) stanzas: CounterFamily2<Direction, StanzaKind>,
    pub(crate) returned: Counter,
    pub(crate) queued: Gauge,
    pub(crate) paused: Counter,
    pub(crate) repeated: Counter,
    pub(crate) listed: Gauge,
    pub(crate) suspended: Counter,
    pub(crate) rejected: Counter,
}

// === impl Metrics ===

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> Self {
        Self {
            connections: registry.gauges(
                "s2s_connections",
                "How many connections with other servers are open?",
            ),
            attempts: registry.counters2(
                "s2s_attempts_total",
                "How do attempts to make a stream with another server end?",
            ),
            stanzas: registry.counters2(
                "s2s_stanzas_total",
                "How much do other servers send and get?",
            ),
            returned: registry.counter(
                "s2s_returned_total",
                "How many stanzas did not reach their server, and went back to their senders?",
            ),
            queued: registry.gauge(
                "s2s_queue_stanzas",
                "How many stanzas wait for other servers?",
            ),
            repeated: registry.counter(
                "s2s_repeated_total",
                "How many messages of other servers came once more by another stream, and were left out?",
            ),
            suspended: registry.counter(
                "s2s_suspensions_total",
                "How often did somebody on another server, or all of it, write to too many accounts that do not exist?",
            ),
            rejected: registry.counter(
                "s2s_rejected_stanzas_total",
                "Incoming stanzas rejected for an XML limit, a bad name or a malformed address. The stream continues.",
            ),
            listed: registry.gauge(
                "s2s_block_list_entries",
                "How many people and domains are on the block lists that services publish?",
            ),
            paused: registry.counter(
                "s2s_pauses_total",
                "How often was nothing read from another server for a while, because it sent more than it may?",
            ),
        }
    }
}
