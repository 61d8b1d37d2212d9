//! Metrics of inactive clients.

use rookery_telemetry::{CounterFamily, Registry, label};

use super::GateOutput;

label! {
    /// The outcome of a stanza for an inactive client.
    pub(crate) enum StanzaOutcome("fate") {
        /// A later stanza replaced it.
        Replaced = "replaced",
        /// It was sent as, or ahead of, an important stanza.
        Sent = "sent",
        /// It was sent because the queue was full.
        Overflowed = "overflowed",
    }
}

/// The metrics of all gates.
#[derive(Debug)]
pub struct Metrics {
    stanzas: CounterFamily<StanzaOutcome>,
}

// === impl Metrics ===

impl Metrics {
    /// Registers them.
    pub fn register(registry: &Registry) -> Self {
        Self {
            stanzas: registry.counters(
                "inactive_stanzas_total",
                "Stanzas for inactive clients (XEP-0352), by outcome.",
            ),
        }
    }

    /// Counts the result of a delivery to a closed gate.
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
