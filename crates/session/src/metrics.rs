//! Stanza and rate-limit metrics of sessions.

use std::sync::Arc;

use rookery_delivery::Delivery;
use rookery_lifecycle::Clock;
use rookery_stanza::{IqType, Kind, MessageType, PresenceType, Stanza};
use rookery_telemetry::{
    Counter, CounterFamily, Family, Label, Labels, Registry, SizeHistogram, label,
};

label! {
    /// Direction of a stanza, as seen from the server.
    pub enum Direction("direction") {
        /// The stanza was received from the client.
        In = "in",
        /// The stanza was sent to the client.
        Out = "out",
    }
}

label! {
    /// The kind of peer that a stanza is exchanged with.
    pub(crate) enum Origin("origin") {
        /// The peer is a client.
        Client = "c2s",
    }
}

label! {
    /// The rate or queue limit that a session reached, as a metric label.
    pub enum Limiter("limiter") {
        /// A client does not read what is sent to it.
        OutgoingBytes = "outgoing_bytes",
        /// The home's mailbox is full.
        HomeQueue = "home_queue",
        /// The connection's mailbox is full.
        ConnectionQueue = "connection_queue",
        /// A client exceeds its byte rate.
        ReadBytes = "read_bytes",
        /// A client exceeds its stanza rate.
        ReadStanzas = "read_stanzas",
        /// A client has the maximum of stanzas or bytes in flight, so reading pauses.
        InFlight = "in_flight",
        /// Reading pauses until the client has read its queued output.
        UnreadBytes = "unread_bytes",
    }
}

/// The labels of a stanza: direction, origin, kind and type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Traffic {
    direction: Direction,
    origin: Origin,
    kind: Kind,
}

/// Every combination of stanza kind and type, in the order of [`index`].
const KINDS: [Kind; 17] = [
    Kind::Message(MessageType::Normal),
    Kind::Message(MessageType::Chat),
    Kind::Message(MessageType::Groupchat),
    Kind::Message(MessageType::Headline),
    Kind::Message(MessageType::Error),
    Kind::Presence(PresenceType::Available),
    Kind::Presence(PresenceType::Unavailable),
    Kind::Presence(PresenceType::Subscribe),
    Kind::Presence(PresenceType::Subscribed),
    Kind::Presence(PresenceType::Unsubscribe),
    Kind::Presence(PresenceType::Unsubscribed),
    Kind::Presence(PresenceType::Probe),
    Kind::Presence(PresenceType::Error),
    Kind::Iq(IqType::Get),
    Kind::Iq(IqType::Set),
    Kind::Iq(IqType::Result),
    Kind::Iq(IqType::Error),
];

/// Stanza and rate-limit metrics, which all sessions share.
#[derive(Debug)]
pub struct Metrics {
    stanzas: Family<Counter, Traffic>,
    bytes: Family<SizeHistogram, (Direction, Origin)>,
    /// Times that each limit was reached.
    pub limited: CounterFamily<Limiter>,
    /// Stanzas with a forged `from`.
    pub spoofed: Counter,
    /// Duplicate stanzas that were dropped instead of being sent to a client.
    pub repeated: Counter,
    /// Metrics shared with other crates.
    pub shared: rookery_delivery::Metrics,
    clock: Clock,
}

// === impl Metrics ===

impl Metrics {
    /// Registers the metrics. `clock` measures delivery latency.
    pub fn register(registry: &Registry, clock: Clock) -> Arc<Self> {
        Arc::new(Self {
            stanzas: registry.family(
                "stanzas_total",
                "Stanzas sent and received, by direction, origin, kind and type.",
            ),
            bytes: registry.family("stanza_bytes", "Size of stanzas."),
            limited: registry.counters(
                "rate_limited_total",
                "Times that a rate or queue limit was reached, by limit.",
            ),
            repeated: registry.counter(
                "session_repeated_messages_total",
                "Duplicate room messages, carbons and IQ responses dropped after a node crash.",
            ),
            spoofed: registry.counter(
                "stanzas_spoofed_total",
                "Stanzas whose forged sender address was corrected.",
            ),
            shared: rookery_delivery::Metrics::of(registry),
            clock,
        })
    }

    /// Counts stanzas received from a client.
    pub(crate) fn received(&self, batch: &[Stanza]) {
        self.count(Direction::In, batch, |stanza| stanza);
    }

    /// Counts stanzas passed to a client's connection, and records their delivery latency.
    pub fn delivered(&self, batch: &[Delivery]) {
        self.count(Direction::Out, batch, |delivery| &delivery.stanza);
        let now = || self.clock.now().into_std();
        self.shared.delivered(batch, now);
    }

    fn count<T>(&self, direction: Direction, batch: &[T], stanza: impl Fn(&T) -> &Stanza) {
        let origin = Origin::Client;
        let sizes = batch.iter().map(|item| stanza(item).size());
        self.bytes.of(direction, origin).observe(sizes);
        for item in batch {
            let traffic = Traffic {
                direction,
                origin,
                kind: stanza(item).kind,
            };
            self.stanzas.get(traffic).increment();
        }
    }
}

// === impl Traffic ===

impl Labels for Traffic {
    const NAMES: &'static [&'static str] = &["direction", "origin", "kind", "type"];

    fn all() -> Vec<Self> {
        let with_kinds = |(direction, origin)| {
            KINDS.map(|kind| Self {
                direction,
                origin,
                kind,
            })
        };
        <(Direction, Origin)>::all()
            .into_iter()
            .flat_map(with_kinds)
            .collect()
    }

    fn values(self) -> Vec<&'static str> {
        let (kind, name) = match self.kind {
            Kind::Message(name) => ("message", name.as_str()),
            Kind::Presence(name) => ("presence", name.as_str().unwrap_or("available")),
            Kind::Iq(name) => ("iq", name.as_str()),
        };
        vec![self.direction.value(), self.origin.value(), kind, name]
    }

    fn index(self) -> usize {
        (self.direction, self.origin).index() * KINDS.len() + index(self.kind)
    }
}

/// The index of a kind and type in [`KINDS`].
fn index(kind: Kind) -> usize {
    match kind {
        Kind::Message(name) => name as usize,
        Kind::Presence(name) => 5 + name as usize,
        Kind::Iq(name) => 13 + name as usize,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stanza_kind_and_type_has_its_own_index() {
        for (place, traffic) in Traffic::all().into_iter().enumerate() {
            assert_eq!(traffic.index(), place, "{traffic:?}");
        }
    }

    #[test]
    fn stanzas_are_counted_by_type_and_size() {
        let registry = Registry::new();
        let metrics = Metrics::register(&registry, Clock::system());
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
