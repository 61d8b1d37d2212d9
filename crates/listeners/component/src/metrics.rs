//! Component metrics.

use rookery_delivery::StanzaKind;
use rookery_stanza::StanzaType;
use rookery_telemetry::{
    CardinalityLimitedMetric, Counter, CounterFamily, Gauge, MetricRegistry, label,
};

label! {
    /// Direction of a stanza.
    pub(crate) enum ComponentStanzaDirection("direction") {
        /// From the component.
        In = "in",
        /// To the component.
        Out = "out",
    }
}

label! {
    /// How an attempt to connect as a component ended.
    pub(crate) enum ComponentConnectOutcome("outcome") {
        /// The component authenticated.
        Accepted = "accepted",
        /// The secret was wrong, or another element preceded the handshake.
        NotAuthorized = "not_authorized",
        /// There is no such component.
        HostUnknown = "host_unknown",
        /// The peer did not send a valid component stream.
        StreamError = "stream_error",
        /// The peer timed out or disconnected.
        Incomplete = "incomplete",
        /// The connection limit was reached.
        MaxConnections = "max_connections",
        /// The connection was refused, because its IP address exceeded the connection rate limit.
        Rate = "rate",
    }
}

label! {
    /// Why a stanza for a component was bounced to its sender.
    pub(crate) enum ComponentBounceReason("reason") {
        /// The component is not connected.
        Absent = "absent",
        /// The component's queue is full.
        QueueFull = "queue_full",
        /// The component did not read the stanza in time.
        Unread = "unread",
        /// The connection ended before the stanza was written.
        ConnectionLost = "connection_lost",
    }
}

/// The metrics of external components.
#[derive(Clone, Debug)]
pub(crate) struct ComponentMetrics {
    pub(crate) connections: Gauge,
    pub(crate) attempts: CounterFamily<ComponentConnectOutcome>,
    pub(crate) replaced: CardinalityLimitedMetric<Counter, ()>,
    pub(crate) connected: CardinalityLimitedMetric<Gauge, ()>,
    pub(crate) stanzas: CardinalityLimitedMetric<Counter, (ComponentStanzaDirection, StanzaKind)>,
    pub(crate) refused: CardinalityLimitedMetric<Counter, ()>,
    pub(crate) returned: CardinalityLimitedMetric<Counter, (ComponentBounceReason,)>,
    pub(crate) queued: CardinalityLimitedMetric<Gauge, ()>,
    pub(crate) shared: rookery_delivery::DeliveryMetrics,
}

// === impl ComponentMetrics ===

impl ComponentMetrics {
    pub(crate) fn register(registry: &MetricRegistry, components: &[&str]) -> Self {
        let label = "component";
        Self {
            connections: registry.gauge(
                "component_connections",
                "Open component connections.",
            ),
            attempts: registry.counters(
                "component_attempts_total",
                "Attempts to connect as a component, by outcome. `not_authorized`: wrong secret. \
                 `host_unknown`: no such component is configured. `incomplete`: timed out or \
                 disconnected before authenticating. `rate`: too many new connections from one IP \
                 address.",
            ),
            replaced: registry.by_name(
                "component_replaced_total",
                "Component connections replaced by a newer one. Rises if two processes connect as the same component.",
                label,
                components,
            ),
            connected: registry.by_name(
                "component_connected",
                "1 if the component is connected to this node, otherwise 0.",
                label,
                components,
            ),
            stanzas: registry.by_name(
                "component_stanzas_total",
                "Stanzas received from and sent to components.",
                label,
                components,
            ),
            refused: registry.by_name(
                "component_refused_total",
                "Invalid stanzas from a component that were refused, such as those with a malformed sender.",
                label,
                components,
            ),
            returned: registry.by_name(
                "component_returned_total",
                "Stanzas that did not reach their component and bounced to their senders. \
                 `absent`: the component is not connected. `unread`: the component did not read \
                 the stanza in time. `connection_lost`: its connection ended before the stanza was \
                 written.",
                label,
                components,
            ),
            queued: registry.by_name(
                "component_queue_bytes",
                "Bytes queued for each component.",
                label,
                components,
            ),
            shared: rookery_delivery::DeliveryMetrics::of(registry),
        }
    }

    /// Counts a stanza from or to a component.
    pub(crate) fn count_stanza(
        &self,
        component: &str,
        direction: ComponentStanzaDirection,
        kind: StanzaType,
    ) {
        let family = self.stanzas.of(component);
        family.get((direction, kind.into())).increment();
    }
}
