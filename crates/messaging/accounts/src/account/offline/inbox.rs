//! The state of one session's delivery from the account's message log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rookery_delivery::SessionDelivery;
use rookery_stanza::{Stanza, StoredMessageId};

use crate::account::ClientUnackedMessageIds;
use crate::config::DeliveryWindow;

/// Maximum unstored messages that may queue while a session receives its older stored messages. On
/// overflow the whole queue is delivered at once: reordering is better than losing messages.
const MAX_MESSAGES: usize = 1000;
const MAX_BYTES: usize = 1024 * 1024;

/// The stored messages that a session has got, and those that it has yet to get.
#[derive(Debug, Default)]
pub(in crate::account) struct Inbox {
    /// The id of the newest entry in the message log when the session was bound. Only later entries can have been
    /// routed to this session.
    pub(super) after: Option<StoredMessageId>,
    /// Stored messages that were delivered to the session and that its client has not confirmed.
    pub(super) unconfirmed: ClientUnackedMessageIds,
    /// Stored messages that the session has yet to receive from the message log.
    pub(super) backlog: Option<Box<SessionBacklog>>,
    /// Whether the session has got a stored message that is newer than the offline messages which another is reading.
    pub(super) is_ahead: bool,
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
    /// Whether the session was bound before this node took over the account.
    pub(super) predates_home: bool,
    /// Whether more messages have been routed to the session than `routed_rows` holds.
    pub(super) has_overflowed: bool,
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

impl SessionBacklog {
    /// Whether `routed_rows` may be incomplete, so that the session also gets the stored messages that name its resource.
    pub(super) fn is_incomplete(&self) -> bool {
        self.predates_home || self.has_overflowed
    }
}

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
