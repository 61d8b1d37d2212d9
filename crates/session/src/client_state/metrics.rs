//! Metrics of inactive clients.

use rookery_telemetry::{CounterFamily, Registry, label};

use super::GateOutput;

label! {
    /// The outcome of a stanza for an inactive client.
    pub(crate) enum StanzaOutcome("fate") {
        /// A later stanza replaced the held one.
        Replaced = "replaced",
        /// The stanza was important, or was sent ahead of an important one.
        Sent = "sent",
        /// The stanza was sent because the queue of held stanzas was full.
        Overflowed = "overflowed",
    }
}

/// Metrics of the stanzas for inactive clients (XEP-0352).
#[derive(Debug)]
pub struct Metrics {
    stanzas: CounterFamily<StanzaOutcome>,
}

// === impl Metrics ===

impl Metrics {
    /// Registers the metrics of inactive clients.
    pub fn register(registry: &Registry) -> Self {
        Self {
            stanzas: registry.counters(
                "inactive_stanzas_total",
                "Stanzas for inactive clients (XEP-0352), by outcome.",
            ),
        }
    }

    /// Counts the stanzas that were sent or replaced when a batch was filtered for an inactive client.
    pub fn passed(&self, passed: &GateOutput) {
        let sent = if passed.overflowed {
            StanzaOutcome::Overflowed
        } else {
            StanzaOutcome::Sent
        };
        self.stanzas.of(sent).add(passed.send.len() as u64);
        self.stanzas
            .of(StanzaOutcome::Replaced)
            .add(passed.replaced as u64);
    }
}
