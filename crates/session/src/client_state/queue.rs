//! Queue of held deliveries, in which a later one replaces an earlier one on the same topic.

use std::collections::{BTreeMap, HashMap};

use rookery_delivery::Delivery;

use super::config::Config;
use super::importance::Topic;

/// The held deliveries of one client.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// By arrival number.
    deliveries: BTreeMap<u64, Delivery>,
    /// Arrival number of the latest delivery on each topic.
    latest: HashMap<Topic, u64>,
    /// The next arrival number.
    came: u64,
    /// The bytes of all stanzas.
    bytes: usize,
}

// === impl Queue ===

impl Queue {
    /// Whether it is within its bounds.
    pub(super) fn fits(&self, config: &Config) -> bool {
        self.deliveries.len() <= config.max_stanzas && self.bytes <= config.max_bytes
    }

    /// The bytes of all stanzas.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends a delivery.
    pub(super) fn push(&mut self, delivery: Delivery) {
        self.bytes += delivery.stanza.size();
        self.deliveries.insert(self.came, delivery);
        self.came += 1;
    }

    /// Appends a delivery, and removes and returns the earlier one on its topic.
    pub(super) fn replace(&mut self, topic: Topic, delivery: Delivery) -> Option<Delivery> {
        let earlier = self.latest.insert(topic, self.came);
        self.push(delivery);
        let earlier = self.deliveries.remove(&earlier?)?;
        self.bytes -= earlier.stanza.size();
        Some(earlier)
    }

    /// Iterates in arrival order.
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
