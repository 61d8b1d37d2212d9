//! Stanza and rate-limit metrics of sessions.

use std::sync::Arc;

use rookery_delivery::SessionDelivery;
use rookery_lifecycle::Clock;
use rookery_stanza::{IqType, MessageType, PresenceType, Stanza, StanzaType};
use rookery_telemetry::{
    Counter, CounterFamily, Gauge, LabeledMetric, MetricLabel, MetricLabelSet, MetricRegistry,
    SizeHistogram, label,
};

label! {
    /// Direction of a stanza, as seen from the server.
    pub enum StanzaDirection("direction") {
        /// The stanza was received from the client.
        In = "in",
        /// The stanza was sent to the client.
        Out = "out",
    }
}

label! {
    /// The kind of peer that a stanza is exchanged with.
    pub(crate) enum StanzaPeerKind("origin") {
        /// The peer is a client.
        Client = "c2s",
    }
}

label! {
    /// The rate or queue limit that a session reached, as a metric label.
    pub enum SessionLimitLabel("limiter") {
        /// The session's output queue exceeded `session.max_outgoing_bytes`, because the client reads or acknowledges
        /// too slowly.
        OutgoingBytes = "outgoing_bytes",
        /// The mailbox of the account's actor is full.
        HomeQueue = "home_queue",
        /// The connection's mailbox is full.
        ConnectionQueue = "connection_queue",
        /// A client exceeds its byte rate.
        ReadBytes = "read_bytes",
        /// A client exceeds its stanza rate.
        ReadStanzas = "read_stanzas",
        /// Reading from a client pauses, because too many of its stanzas or bytes are still being processed.
        InFlight = "in_flight",
        /// Reading pauses until the client has read its queued output.
        UnreadBytes = "unread_bytes",
        /// A client's requests begin to wait, because their answers might not fit into its output queue.
        OpenRequests = "open_requests",
        /// A large IQ result did not fit into a client's output queue, and became an error.
        LargeResults = "large_results",
        /// An app's request was not posted to its backend in time.
        UnpostedRequests = "unposted_requests",
    }
}

/// The labels of a stanza: direction, origin, kind and type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StanzaTrafficLabels {
    direction: StanzaDirection,
    origin: StanzaPeerKind,
    kind: StanzaType,
}

/// Every combination of stanza kind and type, in the order of [`index`].
const KINDS: [StanzaType; 17] = [
    StanzaType::Message(MessageType::Normal),
    StanzaType::Message(MessageType::Chat),
    StanzaType::Message(MessageType::Groupchat),
    StanzaType::Message(MessageType::Headline),
    StanzaType::Message(MessageType::Error),
    StanzaType::Presence(PresenceType::Available),
    StanzaType::Presence(PresenceType::Unavailable),
    StanzaType::Presence(PresenceType::Subscribe),
    StanzaType::Presence(PresenceType::Subscribed),
    StanzaType::Presence(PresenceType::Unsubscribe),
    StanzaType::Presence(PresenceType::Unsubscribed),
    StanzaType::Presence(PresenceType::Probe),
    StanzaType::Presence(PresenceType::Error),
    StanzaType::Iq(IqType::Get),
    StanzaType::Iq(IqType::Set),
    StanzaType::Iq(IqType::Result),
    StanzaType::Iq(IqType::Error),
];

/// Stanza and rate-limit metrics, which all sessions share.
#[derive(Debug)]
pub struct SessionMetrics {
    stanzas: LabeledMetric<Counter, StanzaTrafficLabels>,
    bytes: LabeledMetric<SizeHistogram, (StanzaDirection, StanzaPeerKind)>,
    /// Counts how often sessions reached each rate or queue limit.
    pub limited: CounterFamily<SessionLimitLabel>,
    /// Counts the client stanzas whose `from` named another account.
    pub spoofed: Counter,
    /// Duplicate stanzas that were dropped instead of being sent to a client.
    pub duplicates: Counter,
    pub(crate) behind: Gauge,
    pub(crate) catch_up_messages: Counter,
    /// The delivery metrics that sessions update together with other parts of the server.
    pub shared: rookery_delivery::DeliveryMetrics,
    clock: Clock,
}

// === impl SessionMetrics ===

impl SessionMetrics {
    /// Registers the metrics. `clock` measures delivery latency.
    pub fn register(registry: &MetricRegistry, clock: Clock) -> Arc<Self> {
        Arc::new(Self {
            stanzas: registry.family(
                "stanzas_total",
                "Stanzas sent and received, by direction, origin, kind and type.",
            ),
            bytes: registry.family("stanza_bytes", "Size of stanzas."),
            limited: registry.counters(
                "rate_limited_total",
                "Times a client reached a limit. `read_bytes`, `read_stanzas`: it sends too fast. \
                 `in_flight`: too many of its stanzas are being processed. `unread_bytes`: its \
                 input is paused until it reads. `outgoing_bytes`: its output queue is full. \
                 `open_requests`: its requests wait for room in that queue. \
                 `unposted_requests`: its request did not get to a backend in time. \
                 `home_queue`, `connection_queue`: an internal queue is full.",
            ),
            duplicates: registry.counter(
                "session_repeated_messages_total",
                "Duplicate room messages, carbons and IQ responses dropped after a node crash.",
            ),
            spoofed: registry.counter(
                "stanzas_spoofed_total",
                "Stanzas from clients that named another account in `from`. The server corrected \
                 the address.",
            ),
            behind: registry.gauge(
                "sessions_behind",
                "Sessions whose room messages, carbons or presence wait for a slow or sleeping client.",
            ),
            catch_up_messages: registry.counter(
                "session_catch_up_messages_total",
                "Messages read from the store for clients that were behind.",
            ),
            shared: rookery_delivery::DeliveryMetrics::of(registry),
            clock,
        })
    }

    /// Counts stanzas received from a client.
    pub(crate) fn received(&self, batch: &[Stanza]) {
        self.count(StanzaDirection::In, batch, |stanza| stanza);
    }

    /// Counts stanzas passed to a client's connection, and records their delivery latency.
    pub fn delivered(&self, batch: &[SessionDelivery]) {
        self.count(StanzaDirection::Out, batch, |delivery| &delivery.stanza);
        let now = || self.clock.now().into_std();
        self.shared.record_delivered(batch, now);
    }

    fn count<T>(&self, direction: StanzaDirection, batch: &[T], stanza: impl Fn(&T) -> &Stanza) {
        let origin = StanzaPeerKind::Client;
        let sizes = batch.iter().map(|item| stanza(item).size());
        self.bytes.of(direction, origin).observe(sizes);
        for item in batch {
            let traffic = StanzaTrafficLabels {
                direction,
                origin,
                kind: stanza(item).kind,
            };
            self.stanzas.get(traffic).increment();
        }
    }
}

// === impl StanzaTrafficLabels ===

impl MetricLabelSet for StanzaTrafficLabels {
    const NAMES: &'static [&'static str] = &["direction", "origin", "kind", "type"];

    fn all() -> Vec<Self> {
        let with_kinds = |(direction, origin)| {
            KINDS.map(|kind| Self {
                direction,
                origin,
                kind,
            })
        };
        <(StanzaDirection, StanzaPeerKind)>::all()
            .into_iter()
            .flat_map(with_kinds)
            .collect()
    }

    fn values(self) -> Vec<&'static str> {
        let (kind, name) = match self.kind {
            StanzaType::Message(name) => ("message", name.as_str()),
            StanzaType::Presence(name) => ("presence", name.as_str().unwrap_or("available")),
            StanzaType::Iq(name) => ("iq", name.as_str()),
        };
        vec![self.direction.value(), self.origin.value(), kind, name]
    }

    fn index(self) -> usize {
        (self.direction, self.origin).index() * KINDS.len() + index(self.kind)
    }
}

/// The index of a kind and type in [`KINDS`].
fn index(kind: StanzaType) -> usize {
    match kind {
        StanzaType::Message(name) => name as usize,
        StanzaType::Presence(name) => 5 + name as usize,
        StanzaType::Iq(name) => 13 + name as usize,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stanza_kind_and_type_has_its_own_index() {
        for (place, traffic) in StanzaTrafficLabels::all().into_iter().enumerate() {
            assert_eq!(traffic.index(), place, "{traffic:?}");
        }
    }

    #[test]
    fn stanzas_are_counted_by_type_and_size() {
        let registry = MetricRegistry::new();
        let metrics = SessionMetrics::register(&registry, Clock::system());
        let chat = Stanza::message(MessageType::Chat);
        metrics.received(&[chat.clone(), Stanza::presence(PresenceType::Available)]);
        metrics.delivered(&[chat.into()]);
        let text = registry.render();
        for line in [
            "rookery_stanzas_total{direction=\"in\",kind=\"message\",origin=\"c2s\",type=\"chat\"} 1\n",
            "rookery_stanzas_total{direction=\"in\",kind=\"presence\",origin=\"c2s\",type=\"available\"} 1\n",
            "rookery_stanzas_total{direction=\"out\",kind=\"message\",origin=\"c2s\",type=\"chat\"} 1\n",
            "rookery_stanzas_total{direction=\"out\",kind=\"iq\",origin=\"c2s\",type=\"get\"} 0\n",
            "rookery_stanza_bytes_count{direction=\"in\",origin=\"c2s\"} 2\n",
            "rookery_stanza_bytes_count{direction=\"out\",origin=\"c2s\"} 1\n",
        ] {
            assert!(text.contains(line), "{line} is not in {text}");
        }
    }
}
