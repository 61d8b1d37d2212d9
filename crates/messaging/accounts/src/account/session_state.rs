//! The queues and flags that an account keeps for each of its sessions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rookery_delivery::SessionDelivery;
use rookery_stanza::{Stanza, StoredMessageId};

use crate::config::DeliveryWindow;

/// Maximum unstored messages that may queue while a session receives its older stored messages. On
/// overflow the whole queue is delivered at once: reordering is better than losing messages.
const MAX_MESSAGES: usize = 1000;
const MAX_BYTES: usize = 1024 * 1024;

/// The evidence that the user is actively using a client.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClientActivityState {
    /// The client has sent `<inactive/>` (XEP-0352) at least once, so it is trusted to report whether it is in use.
    pub(super) reports_state: bool,
    /// Until when the user counts as active on the client, in unix milliseconds.
    pub(super) until: u64,
}

/// A session's backlog: the messages that it has yet to receive, and how far it has read the account's message log.
#[derive(Debug, Default)]
pub(super) struct SessionBacklog {
    /// The id of the last stored message that was read for the session.
    pub(super) after: Option<StoredMessageId>,
    /// The id of the last stored message that was delivered to the session.
    pub(super) last_delivered: Option<StoredMessageId>,
    /// Ids of stored messages that wait for this session to catch up. The value is true if another client of the
    /// account has already confirmed receipt.
    ///
    /// They go to no other session, and stay unconfirmed in the message log until this session has them.
    pub(super) routed_rows: BTreeMap<StoredMessageId, bool>,
    /// The confirmed ids in all sessions' `routed_rows` when this session moved or was saved. It skips these
    /// messages even if those sessions are lost.
    pub(super) confirmed: BTreeSet<StoredMessageId>,
    /// Messages that arrived while the session was behind, and that are not stored in the message log.
    pub(super) unlogged: UnstoredMessageQueue,
    /// Whether `routed_rows` may be incomplete, so that the session also gets the stored messages that name its
    /// resource. That is so if it was bound before this node took over the account, or is very far behind.
    pub(super) has_registered: bool,
    /// The session also gets the messages up to this id that only detached sessions hold.
    pub(super) inherits_until: Option<StoredMessageId>,
    /// Set if the session fell behind because its window was full. It gets a page whenever the window has room.
    pub(super) window: Option<DeliveryWindow>,
    /// The approximate size of the stored messages that have been queued here and not yet delivered.
    pub(super) bytes: usize,
}

/// Messages that are not in the message log, and wait until a session has received the older stored ones. In order.
#[derive(Debug, Default)]
pub(super) struct UnstoredMessageQueue {
    /// The queued messages, each with the id of the stored message that must be delivered after it.
    /// The id is `None` until such a stored message arrives.
    pub(super) messages: VecDeque<(Option<StoredMessageId>, SessionDelivery)>,
    pub(super) bytes: usize,
}

/// Ids of the stored messages that were delivered to a session and not confirmed by its client, in log order.
#[derive(Debug, Default)]
pub struct ClientUnackedMessageIds {
    /// Each id with the size of its message, or 0 if that is unknown.
    rows: VecDeque<(StoredMessageId, usize)>,
    bytes: usize,
}

// === impl UnstoredMessageQueue ===

impl UnstoredMessageQueue {
    /// Restores a saved queue.
    pub(super) fn of(
        messages: impl Iterator<Item = (Option<StoredMessageId>, SessionDelivery)>,
    ) -> Self {
        let messages: VecDeque<_> = messages.collect();
        Self {
            bytes: messages.iter().map(|(_, it)| it.stanza.size()).sum(),
            messages,
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(Option<StoredMessageId>, SessionDelivery)> {
        self.messages.iter()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn has_room(&self, message: &Stanza) -> bool {
        self.messages.len() < MAX_MESSAGES && self.bytes.saturating_add(message.size()) <= MAX_BYTES
    }

    pub(super) fn push(&mut self, message: SessionDelivery) {
        self.bytes += message.stanza.size();
        self.messages.push_back((None, message));
    }

    /// Records that the messages that are now in the queue must be delivered before the stored
    /// message `row`.
    pub(super) fn precede(&mut self, row: StoredMessageId) {
        let unmarked = self.messages.iter_mut().rev();
        let unmarked = unmarked.take_while(|(before, _)| before.is_none());
        unmarked.for_each(|(before, _)| *before = Some(row));
    }

    /// Takes the next queued message, if it must be delivered before the stored message `row`.
    pub(super) fn next_before(&mut self, row: StoredMessageId) -> Option<SessionDelivery> {
        let (before, _) = self.messages.front()?;
        before.filter(|before| *before <= row)?;
        let (_, message) = self.messages.pop_front()?;
        self.bytes -= message.stanza.size();
        Some(message)
    }
}

// === impl ClientUnackedMessageIds ===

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
