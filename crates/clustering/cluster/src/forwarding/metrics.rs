//! Forwarding metrics, by peer.

use rookery_telemetry::{
    Counter, CounterFamily, DurationGauge, DynamicLabelMetric, Gauge, Histogram, MetricRegistry,
    label,
};

use crate::metrics::PEER_LABEL;

label! {
    /// Direction of forwarded stanzas.
    pub(super) enum ForwardingDirection("direction") {
        /// Stanzas received from the other node.
        In = "in",
        /// Stanzas sent to the other node.
        Out = "out",
    }
}

label! {
    /// Result of a probe that measures the round-trip time of forwarding to another node.
    pub(super) enum ForwardingProbeResult("result") {
        /// The other node acknowledged the probe in time.
        Ok = "ok",
        /// The probe timed out.
        Lost = "lost",
    }
}

/// Metric handles for all peers.
#[derive(Clone, Debug)]
pub(crate) struct ForwardingMetrics {
    forwarded: DynamicLabelMetric<Counter, (ForwardingDirection,)>,
    messages: DynamicLabelMetric<Gauge, ()>,
    bytes: DynamicLabelMetric<Gauge, ()>,
    oldest: DynamicLabelMetric<DurationGauge, ()>,
    refused: DynamicLabelMetric<Counter, ()>,
    connected: DynamicLabelMetric<Counter, ()>,
    unreadable: DynamicLabelMetric<Counter, ()>,
    probes: DynamicLabelMetric<Counter, (ForwardingProbeResult,)>,
    probe_time: Histogram,
}

/// Forwarding metrics for one peer.
#[derive(Debug)]
pub(crate) struct PeerForwardingMetrics {
    /// Stanzas sent to the peer.
    pub(super) sent: Counter,
    /// Stanzas received from the peer.
    pub(super) received: Counter,
    /// Queued messages that the peer has not acknowledged.
    pub(super) messages: Gauge,
    /// Memory used by the messages that the peer has not acknowledged.
    pub(super) bytes: Gauge,
    /// Age of the oldest message that the peer has not acknowledged.
    pub(super) oldest: DurationGauge,
    /// Messages refused because the queue to the peer was full.
    pub(super) refused: Counter,
    /// Forwarding streams opened to the peer.
    pub(super) connected: Counter,
    /// Messages from the peer that could not be decoded.
    pub(super) unreadable: Counter,
    /// Probes sent to the peer, by result.
    pub(super) probes: CounterFamily<ForwardingProbeResult>,
    /// Round-trip time of probes, over all peers.
    pub(super) probe_time: Histogram,
}

// === impl ForwardingMetrics ===

impl ForwardingMetrics {
    pub(crate) fn new(registry: &MetricRegistry) -> Self {
        Self {
            forwarded: registry.dynamic_family(
                "cluster_forwarded_stanzas_total",
                "Stanzas forwarded to and received from other nodes.",
                PEER_LABEL,
            ),
            messages: registry.dynamic_family(
                "cluster_forward_queue_stanzas",
                "Stanzas and control messages queued for another node that it has not yet \
                 acknowledged.",
                PEER_LABEL,
            ),
            bytes: registry.dynamic_family(
                "cluster_forward_queue_bytes",
                "Memory used by the stanzas and control messages queued for another node.",
                PEER_LABEL,
            ),
            oldest: registry.dynamic_family(
                "cluster_forward_queue_oldest_seconds",
                "Age of the oldest stanza or control message that another node has not \
                 acknowledged, in whole seconds.",
                PEER_LABEL,
            ),
            refused: registry.dynamic_family(
                "cluster_backpressure_total",
                "Stanzas and control messages for another node that were refused because the queue \
                 to it was full.",
                PEER_LABEL,
            ),
            connected: registry.dynamic_family(
                "cluster_forward_connections_total",
                "gRPC streams opened to another node for forwarding stanzas.",
                PEER_LABEL,
            ),
            unreadable: registry.dynamic_family(
                "cluster_undecodable_messages_total",
                "Stanzas and control messages from another node that could not be decoded and \
                 were dropped.",
                PEER_LABEL,
            ),
            probes: registry.dynamic_family(
                "cluster_probes_total",
                "Test messages sent to each other node every 5 seconds, over the path that stanzas \
                 take. `lost`: not acknowledged in time.",
                PEER_LABEL,
            ),
            probe_time: registry.histogram(
                "cluster_probe_duration_seconds",
                "Round-trip time of probes: test messages sent to other nodes over the path that \
                 stanzas take.",
            ),
        }
    }

    /// Returns the forwarding metrics for the peer at `address`, and creates them on first use.
    pub(crate) fn peer(&self, address: &str) -> PeerForwardingMetrics {
        let forwarded = self.forwarded.of(address);
        PeerForwardingMetrics {
            sent: forwarded.of(ForwardingDirection::Out).clone(),
            received: forwarded.of(ForwardingDirection::In).clone(),
            messages: self.messages.of(address).get(()).clone(),
            bytes: self.bytes.of(address).get(()).clone(),
            oldest: self.oldest.of(address).get(()).clone(),
            refused: self.refused.of(address).get(()).clone(),
            connected: self.connected.of(address).get(()).clone(),
            unreadable: self.unreadable.of(address).get(()).clone(),
            probes: self.probes.of(address),
            probe_time: self.probe_time.clone(),
        }
    }
}
