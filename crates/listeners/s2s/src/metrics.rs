//! Federation metrics. No label holds a remote domain, because their number is unbounded.

use rookery_delivery::StanzaKind;
use rookery_telemetry::{Counter, CounterFamily2, Gauge, GaugeFamily, MetricRegistry, label};
use rookery_telemetry::{Fault, FaultMonitor};

label! {
    /// Direction of a connection or stanza.
    pub(crate) enum S2sDirection("direction") {
        /// From another server.
        In = "in",
        /// To another server.
        Out = "out",
    }
}

label! {
    /// Outcome of an attempt to establish a stream.
    pub(crate) enum S2sConnectOutcome("outcome") {
        /// The stream was established and may carry stanzas.
        Open = "open",
        /// DNS has no server for the remote domain, or only one at a private address.
        NotFound = "not_found",
        /// The DNS lookup failed.
        Dns = "dns",
        /// No address accepts a connection.
        Unreachable = "unreachable",
        /// TLS failed, or the required valid certificate is missing.
        Tls = "tls",
        /// Authentication failed, or one side's policy rejects the other.
        Refused = "refused",
        /// The attempt timed out.
        Timeout = "timeout",
        /// A connection limit was reached.
        Limit = "limit",
        /// A trusted proxy sent no valid PROXY header.
        ProxyHeader = "proxy_header",
    }
}

/// The federation metrics.
#[derive(Clone, Debug)]
pub(crate) struct S2sMetrics {
    pub(crate) shared: rookery_delivery::DeliveryMetrics,
    pub(crate) unreachable: FaultMonitor,
    pub(crate) dns: FaultMonitor,
    /// The node's budget of stanzas in flight.
    pub(crate) admission: rookery_delivery::StanzaAdmission,
    pub(crate) connections: GaugeFamily<S2sDirection>,
    pub(crate) attempts: CounterFamily2<S2sDirection, S2sConnectOutcome>,
    pub(crate) stanzas: CounterFamily2<S2sDirection, StanzaKind>,
    pub(crate) bounced: Counter,
    pub(crate) queued: Gauge,
    pub(crate) paused: Counter,
    pub(crate) duplicates: Counter,
    pub(crate) check_queue: Gauge,
    pub(crate) suspended: Counter,
    pub(crate) rejected: Counter,
}

// === impl S2sMetrics ===

impl S2sMetrics {
    /// Counts an attempt to open a stream to `domain`, and reports it to the health.
    pub(crate) fn count_outgoing(
        &self,
        domain: &str,
        failure: Option<(S2sConnectOutcome, &dyn std::fmt::Display)>,
    ) {
        let outcome = failure.map_or(S2sConnectOutcome::Open, |it| it.0);
        self.attempts.of(S2sDirection::Out, outcome).increment();
        // The subdomains of one server fail together.
        let is_name = domain.parse::<std::net::IpAddr>().is_err();
        let parent = domain.rmatch_indices('.').nth(1).filter(|_| is_name);
        let server = parent
            .and_then(|(at, _)| domain.get(at + 1..))
            .unwrap_or(domain);
        match failure {
            Some((S2sConnectOutcome::Dns, error)) => {
                return self
                    .dns
                    .failed_for(server, format_args!("{domain}: {error}"));
            }
            Some((S2sConnectOutcome::NotFound, _)) => {}
            Some((_, error)) if self.connections.of(S2sDirection::Out).get() == 0 => self
                .unreachable
                .failed_for(server, format_args!("{domain}: {error}")),
            // An open stream shows that the fault is the other server's.
            _ => self.unreachable.succeeded(),
        }
        self.dns.succeeded();
    }

    pub(crate) fn register(registry: &MetricRegistry) -> Self {
        Self {
shared: rookery_delivery::DeliveryMetrics::of(registry),
unreachable: FaultMonitor::of(registry, Fault::Unreachable),
dns: FaultMonitor::of(registry, Fault::Dns),
            admission: rookery_delivery::StanzaAdmission::of(registry),
            connections: registry.gauges("s2s_connections", "Open s2s connections."),
            attempts: registry.counters2(
                "s2s_attempts_total",
                "Attempts to establish an s2s stream. `open`: success. `not_found`: the domain has \
                 no server, or only a private address. `dns`: lookup failed. `refused`: \
                 authentication failed, or either side's policy forbids it. `limit`: a connection \
                 limit. `proxy_header`: a trusted proxy sent no valid PROXY header.",
            ),
            stanzas: registry.counters2(
                "s2s_stanzas_total",
                "Stanzas received from and sent to remote servers.",
            ),
            bounced: registry.counter(
                "s2s_returned_total",
                "Stanzas that did not reach the remote server and bounced to their senders.",
            ),
            queued: registry.gauge("s2s_queue_stanzas", "Stanzas queued for remote servers."),
            duplicates: registry.counter(
                "s2s_repeated_total",
                "Duplicate messages dropped because an earlier s2s stream had delivered them.",
            ),
            suspended: registry.counter(
                "s2s_suspensions_total",
                "Times that a remote user or server was temporarily restricted for writing to too \
                 many nonexistent accounts (`federation.unknown_recipients_per_minute`).",
            ),
            rejected: registry.counter(
                "s2s_rejected_stanzas_total",
                "Stanzas from remote servers rejected because they exceed an XML limit, or have an \
                 invalid XML name or address. The stream stays open.",
            ),
            check_queue: registry.gauge(
                "s2s_check_queue_stanzas",
                "Stanzas from remote servers that wait for a webhook check, or behind one.",
            ),
            paused: registry.counter(
                "s2s_pauses_total",
                "Times that reading from a remote server paused at a rate limit, or for its room joins.",
            ),
        }
    }
}
