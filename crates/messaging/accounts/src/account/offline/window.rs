//! Decides whether a session gets a stored message at once, or later from the message log (see `backlog`).
//!
//! A session has a *window* of messages that its client has not confirmed. While that is full, the session falls
//! behind. It then slows no sender, and the server holds no copy of the further messages.

use rookery_delivery::{SessionDelivery, UndeliveredStanzaRecovery};
use rookery_stanza::{Stanza, StoredMessageId};

use super::OfflineMessages;
use super::inbox::SessionBacklog;
use crate::account::effect::AccountInputOutcome;
use crate::account::session::AccountSession;
use crate::config::DeliveryWindow;

/// Maximum ids in a session's backlog. Beyond that, a connected session finds its messages by its position in the log
/// alone, and a detached one is closed.
const MAX_BACKLOG_ROWS: usize = 10_000;

/// A session that is this far behind is closed. Its messages become offline messages.
const MAX_BACKLOG_BYTES: usize = 1 << 30;

impl AccountSession {
    /// Whether older stored messages must still be delivered to this session.
    pub(in crate::account) fn is_behind(&self) -> bool {
        self.inbox.backlog.is_some()
    }

    /// Whether the session's window has filled up, so that its messages wait in the log.
    pub(in crate::account) fn is_backlogged(&self) -> bool {
        self.inbox
            .backlog
            .as_ref()
            .is_some_and(|it| it.window.is_some())
    }

    /// Whether this stored message was delivered to the session, and is not confirmed.
    pub(in crate::account) fn was_sent(&self, row: StoredMessageId) -> bool {
        self.inbox.unconfirmed.contains(row)
    }

    /// The stored messages that were delivered to the session and are not confirmed.
    pub(in crate::account) fn sent_rows(&self) -> impl Iterator<Item = StoredMessageId> {
        self.inbox.unconfirmed.iter()
    }

    /// Whether this stored message was delivered to the session, or waits in its backlog.
    pub(in crate::account) fn has(&self, row: StoredMessageId) -> bool {
        let backlog = self.inbox.backlog.as_ref();
        self.inbox.unconfirmed.contains(row)
            || backlog.is_some_and(|it| it.routed_rows.contains_key(&row))
    }

    /// The ids of the unconfirmed stored messages that were delivered to the session or wait in its backlog.
    pub(super) fn unconfirmed_rows(&self) -> impl Iterator<Item = StoredMessageId> {
        let own = self
            .inbox
            .backlog
            .iter()
            .flat_map(|it| it.routed_rows.keys().copied());
        self.inbox.unconfirmed.iter().chain(own)
    }

    /// Whether the session is closing while its client has not acknowledged some messages. Those are rerouted to the
    /// account's other sessions, and later messages must not overtake them.
    pub(super) fn is_leaving(&self) -> bool {
        let own = self
            .inbox
            .backlog
            .as_ref()
            .map_or(0, |backlog| backlog.routed_rows.len());
        self.is_held() && self.inbox.unconfirmed.len() + own > 0
    }

    /// Whether the session is ready for its next page of stored messages: its client has confirmed
    /// the previous page or has room in its window, and the session is neither closing nor moving to another node.
    pub(super) fn is_ready(&self) -> bool {
        let has_read = |last: StoredMessageId| !self.inbox.unconfirmed.has_any_up_to(last);
        let backlog = self.inbox.backlog.as_ref();
        let backlog = backlog.filter(|_| !self.is_held() && !self.suspended);
        backlog.is_some_and(|backlog| match backlog.window {
            Some(window) => !self.inbox.unconfirmed.fills(window),
            None => backlog.last_delivered.is_none_or(has_read),
        })
    }

    /// Makes the session reread the account's unconfirmed messages from the start of the message
    /// log. Used for existing sessions after this node has taken over the account.
    pub(super) fn restart_scan(&mut self) {
        let backlog = self.inbox.backlog.get_or_insert_default();
        (backlog.after, backlog.predates_home) = (None, true);
    }

    /// Queues a stored message of `size` bytes if the session still has older ones to receive or its `window` is full,
    /// and returns whether it was queued. `None` if the session's backlog is full.
    pub(super) fn queue_if_behind(
        &mut self,
        (row, size): (StoredMessageId, usize),
        window: DeliveryWindow,
    ) -> Option<bool> {
        if self.is_held() {
            return Some(false);
        }
        let after = self.inbox.unconfirmed.newest();
        if self.inbox.backlog.is_none() && self.inbox.unconfirmed.fills(window) && after < Some(row)
        {
            self.inbox.backlog = Some(Box::new(SessionBacklog {
                after,
                window: Some(window),
                ..SessionBacklog::default()
            }));
        }
        let is_detached = self.is_detached();
        let Some(backlog) = &mut self.inbox.backlog else {
            return Some(false);
        };
        if backlog.routed_rows.len() >= MAX_BACKLOG_ROWS {
            if is_detached {
                return None;
            }
            // Keep the newest id, so that the message is not taken for an offline message while it is being handled.
            backlog.routed_rows.pop_last();
            backlog.has_overflowed = true;
        }
        backlog.bytes += size;
        (backlog.bytes <= MAX_BACKLOG_BYTES).then(|| {
            backlog.routed_rows.insert(row, false);
            backlog.unlogged.precede(row);
            true
        })
    }

    /// Delivers a stored message that the client must confirm, unless the session is closing. Returns whether the
    /// session has the message now.
    pub(super) fn deliver_row(
        &mut self,
        stanza: Stanza,
        row: StoredMessageId,
        offline: &OfflineMessages,
        step: &mut AccountInputOutcome,
    ) -> bool {
        if self.is_held() {
            return false;
        }
        if !self.inbox.unconfirmed.add_sized(row, stanza.size()) {
            // The session already has this message. It was resent because the node of the sender's account crashed.
            return true;
        }
        self.inbox.is_ahead |= offline.is_overtaken_by(self.key.id) && self.takes_messages();
        if let Some(backlog) = &mut self.inbox.backlog {
            backlog.last_delivered = Some(row);
        }
        let delivery = SessionDelivery {
            stanza,
            recovery: UndeliveredStanzaRecovery::Log(row),
            since: None,
        };
        self.deliver(delivery, step.next_effects());
        true
    }
}
