//! Metrics of inactive clients.

use rookery_telemetry::{CounterFamily, MetricRegistry, label};

use super::InactiveClientFilterOutput;

label! {
    /// What happened to a stanza addressed to an inactive client (XEP-0352), as a metric label.
    pub(crate) enum InactiveStanzaOutcome("fate") {
        /// The stanza was held back and then dropped, because a newer presence or chat state superseded it.
        Replaced = "replaced",
        /// The stanza was sent because it was important, or because a later important stanza
        /// flushed the queue.
        Sent = "sent",
        /// The stanza was sent because the queue of held stanzas was full.
        Overflowed = "overflowed",
    }
}

/// Metrics of the stanzas for inactive clients (XEP-0352).
#[derive(Debug)]
pub struct ClientStateMetrics {
    stanzas: CounterFamily<InactiveStanzaOutcome>,
}

// === impl ClientStateMetrics ===

impl ClientStateMetrics {
    /// Registers the metrics of inactive clients.
    pub fn register(registry: &MetricRegistry) -> Self {
        Self {
            stanzas: registry.counters(
                "inactive_stanzas_total",
                "Stanzas for inactive clients (XEP-0352). `replaced`: held back, then dropped \
                 because a newer presence or chat state superseded it. `sent`: sent because it, or \
                 a later stanza, was important. `overflowed`: sent because too many stanzas were \
                 held back.",
            ),
        }
    }

    /// Adds the result of filtering a batch for an inactive client to the metrics: how many stanzas
    /// were sent, and how many were replaced by newer ones.
    pub fn record_output(&self, passed: &InactiveClientFilterOutput) {
        let sent = if passed.overflowed {
            InactiveStanzaOutcome::Overflowed
        } else {
            InactiveStanzaOutcome::Sent
        };
        self.stanzas.of(sent).add(passed.send.len() as u64);
        self.stanzas
            .of(InactiveStanzaOutcome::Replaced)
            .add(passed.replaced as u64);
    }
}
