//! The ids of the messages that a client has yet to confirm.

use std::collections::VecDeque;

use rookery_stanza::StoredMessageId;

use crate::config::DeliveryWindow;

/// Ids of the stored messages that were delivered to a session and not confirmed by its client, in log order.
#[derive(Debug, Default)]
pub struct ClientUnackedMessageIds {
    /// Each id with the size of its message, or 0 if that is unknown.
    rows: VecDeque<(StoredMessageId, usize)>,
    bytes: usize,
}

impl ClientUnackedMessageIds {
    /// Iterates over the ids of the unconfirmed messages, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = StoredMessageId> {
        self.rows.iter().map(|(row, _)| *row)
    }

    /// Adds the id of a delivered message, and returns whether the id is new.
    pub fn add(&mut self, row: StoredMessageId) -> bool {
        self.add_sized(row, 0)
    }

    pub(super) fn add_sized(&mut self, row: StoredMessageId, size: usize) -> bool {
        // Fast path: the message is usually newer than all others.
        if self.newest() < Some(row) {
            self.rows.push_back((row, size));
        } else if let Err(at) = self.find(row) {
            self.rows.insert(at, (row, size));
        } else {
            return false;
        }
        self.bytes += size;
        true
    }

    /// Removes the id of a message that the client has confirmed.
    pub fn remove(&mut self, row: StoredMessageId) {
        // Fast path: clients usually confirm the oldest message first.
        let removed = if self.iter().next() == Some(row) {
            self.rows.pop_front()
        } else {
            self.find(row).ok().and_then(|at| self.rows.remove(at))
        };
        self.bytes -= removed.map_or(0, |(_, size)| size);
    }

    pub(super) fn contains(&self, row: StoredMessageId) -> bool {
        self.find(row).is_ok()
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn newest(&self) -> Option<StoredMessageId> {
        self.rows.back().map(|(row, _)| *row)
    }

    pub(super) fn fills(&self, window: DeliveryWindow) -> bool {
        self.len() >= window.messages || self.bytes >= window.bytes
    }

    /// Whether any unconfirmed message has the id `row` or an earlier one.
    pub(super) fn has_any_up_to(&self, row: StoredMessageId) -> bool {
        self.iter().next().is_some_and(|first| first <= row)
    }

    fn find(&self, row: StoredMessageId) -> Result<usize, usize> {
        self.rows.binary_search_by_key(&row, |(row, _)| *row)
    }
}
