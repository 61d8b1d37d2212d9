//! Queue of the stanzas held back from an inactive client. A later presence or chat state replaces an earlier one.

use std::collections::{BTreeMap, HashMap};

use rookery_delivery::Delivery;

use super::config::Config;
use super::importance::Topic;

/// The stanzas held back from one inactive client.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The held stanzas, keyed by arrival number.
    deliveries: BTreeMap<u64, Delivery>,
    /// Arrival number of the latest held stanza with each replacement key.
    latest: HashMap<Topic, u64>,
    /// The arrival number that the next held stanza gets.
    came: u64,
    /// Total size of the held stanzas.
    bytes: usize,
}

// === impl Queue ===

impl Queue {
    /// Whether the queue is within the configured limits on stanzas and bytes.
    pub(super) fn fits(&self, config: &Config) -> bool {
        self.deliveries.len() <= config.max_stanzas && self.bytes <= config.max_bytes
    }

    /// Total size of the held stanzas.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends a stanza to the queue.
    pub(super) fn push(&mut self, delivery: Delivery) {
        self.bytes += delivery.stanza.size();
        self.deliveries.insert(self.came, delivery);
        self.came += 1;
    }

    /// Appends a stanza, and removes and returns the earlier one with the same replacement key.
    pub(super) fn replace(&mut self, topic: Topic, delivery: Delivery) -> Option<Delivery> {
        let earlier = self.latest.insert(topic, self.came);
        self.push(delivery);
        let earlier = self.deliveries.remove(&earlier?)?;
        self.bytes -= earlier.stanza.size();
        Some(earlier)
    }

    /// Iterates over the held stanzas in arrival order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Delivery> {
        self.deliveries.values()
    }

    /// Drains the queue in arrival order.
    pub(super) fn take(&mut self) -> impl Iterator<Item = Delivery> {
        std::mem::take(self).into_deliveries()
    }

    pub(super) fn into_deliveries(self) -> impl Iterator<Item = Delivery> {
        self.deliveries.into_values()
    }
}
