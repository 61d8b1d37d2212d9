//! Queue of the stanzas held back from an inactive client. A later presence or chat state replaces an earlier one.

use std::collections::{BTreeMap, HashMap};

use rookery_delivery::SessionDelivery;

use super::config::ClientStateConfig;
use super::importance::StanzaCoalescingKey;

/// The stanzas held back from one inactive client.
#[derive(Debug, Default)]
pub(super) struct HeldStanzaQueue {
    /// The held stanzas, keyed by arrival number.
    deliveries: BTreeMap<u64, SessionDelivery>,
    /// For each sender's presence and chat state, the key in `deliveries` of the latest such stanza.
    latest: HashMap<StanzaCoalescingKey, u64>,
    /// The arrival number that the next held stanza gets.
    next_number: u64,
    /// Total size of the held stanzas.
    bytes: usize,
}

// === impl HeldStanzaQueue ===

impl HeldStanzaQueue {
    /// Whether the queue is within the configured limits on stanzas and bytes.
    pub(super) fn fits(&self, config: &ClientStateConfig) -> bool {
        self.deliveries.len() <= config.max_stanzas && self.bytes <= config.max_bytes
    }

    /// Total size of the held stanzas.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends a stanza to the queue.
    pub(super) fn push(&mut self, delivery: SessionDelivery) {
        self.bytes += delivery.stanza.size();
        self.deliveries.insert(self.next_number, delivery);
        self.next_number += 1;
    }

    /// Appends a presence or chat state. Removes and returns the same sender's earlier one, which it supersedes.
    pub(super) fn replace(
        &mut self,
        topic: StanzaCoalescingKey,
        delivery: SessionDelivery,
    ) -> Option<SessionDelivery> {
        let earlier = self.latest.insert(topic, self.next_number);
        self.push(delivery);
        let earlier = self.deliveries.remove(&earlier?)?;
        self.bytes -= earlier.stanza.size();
        Some(earlier)
    }

    /// Iterates over the held stanzas in arrival order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &SessionDelivery> {
        self.deliveries.values()
    }

    /// Drains the queue in arrival order.
    pub(super) fn take(&mut self) -> impl Iterator<Item = SessionDelivery> {
        std::mem::take(self).into_deliveries()
    }

    pub(super) fn into_deliveries(self) -> impl Iterator<Item = SessionDelivery> {
        self.deliveries.into_values()
    }
}
