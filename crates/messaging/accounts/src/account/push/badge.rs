//! Counts the unread messages for a notification's badge.

use std::collections::{BTreeMap, BTreeSet};

use rookery_stanza::{BareJid, Jid, Stanza, StoredMessageId};

use crate::account::session::AccountSession;
use crate::account::sessions::AccountSessions;

/// The badges are stored this long after a change, but at most once in `STORE_INTERVAL_MS`.
const STORE_DELAY_MS: u64 = 1000;
const STORE_INTERVAL_MS: u64 = 60_000;

/// Maximum ids in each list of [`UnreadChats`].
const MAX_ROWS: usize = 200;

/// Tells which of the unconfirmed messages in the account's own log count as unread.
#[derive(Debug, Default)]
pub(in crate::account) struct UnreadChats {
    /// Recent messages that do not count, such as receipts.
    quiet: BTreeSet<StoredMessageId>,
    /// The offline messages that do not count, and whose ids are not known yet.
    storing_quiet: u64,
    /// The senders of recent messages that count.
    senders: BTreeMap<StoredMessageId, BareJid>,
}

/// For each device, the room messages that it has been notified of since it was online or a client read one.
#[derive(Debug, Default)]
pub(super) struct RoomBadges {
    /// The counts from the store, or from the previous home.
    earlier: BTreeMap<u64, u64>,
    added: BTreeMap<u64, u64>,
    /// When to store the counts, in unix milliseconds; `None` if they are stored.
    due: Option<u64>,
    last_stored: Option<u64>,
}

impl UnreadChats {
    pub(in crate::account) fn set_quiet(&mut self, quiet: BTreeSet<StoredMessageId>) {
        self.quiet = quiet;
    }

    pub(in crate::account) fn add(&mut self, row: StoredMessageId, message: &Stanza, counts: bool) {
        match message.from.as_ref().filter(|_| counts) {
            Some(from) => drop(self.senders.insert(row, from.bare())),
            None => self.quiet.extend((!counts).then_some(row)),
        }
        self.trim();
    }

    /// Records that the store begins or has finished to write an offline message that does not count.
    pub(in crate::account) fn storing_quiet(&mut self, begins: bool) {
        self.storing_quiet = self
            .storing_quiet
            .saturating_add_signed(if begins { 1 } else { -1 });
    }

    /// Marks the messages of a chat as read up to the id `last`, because another client has displayed them.
    pub(in crate::account) fn displayed(&mut self, chat: &Jid, last: StoredMessageId) {
        self.senders.retain(|row, sender| {
            let is_read = *row <= last && sender.as_str() == chat.bare_str();
            self.quiet.extend(is_read.then_some(*row));
            !is_read
        });
        self.trim();
    }

    fn trim(&mut self) {
        while self.quiet.len() > MAX_ROWS {
            self.quiet.pop_first();
        }
        while self.senders.len() > MAX_ROWS {
            self.senders.pop_first();
        }
    }

    /// Forgets messages that are confirmed or deleted.
    pub(in crate::account) fn remove(&mut self, rows: &[StoredMessageId]) {
        for row in rows {
            self.quiet.remove(row);
            self.senders.remove(row);
        }
    }

    /// The approximate number of unread messages: the `offline` ones, plus the longest queue of a detached session.
    ///
    /// The queues are not summed, because sessions mostly have the same messages.
    pub(in crate::account) fn count(&self, offline: u64, sessions: &AccountSessions) -> u64 {
        let unread = |it: &AccountSession| {
            it.sent_rows()
                .filter(|row| !self.quiet.contains(row))
                .count()
        };
        let most = sessions
            .iter()
            .filter(|it| it.is_detached())
            .map(unread)
            .max();
        let quiet = self.quiet.iter().filter(|row| !sessions.have_row(**row));
        offline.saturating_sub(quiet.count() as u64 + self.storing_quiet)
            + most.unwrap_or_default() as u64
    }
}

impl RoomBadges {
    pub(super) fn load(&mut self, counts: BTreeMap<u64, u64>) {
        if self.due.is_none() {
            self.earlier = counts;
        }
    }

    pub(super) fn of(&self, device: u64) -> u64 {
        [&self.earlier, &self.added]
            .iter()
            .filter_map(|it| it.get(&device))
            .sum()
    }

    pub(super) fn is_zero(&self) -> bool {
        self.earlier.is_empty() && self.added.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<u64> {
        self.due
    }

    pub(super) fn add(&mut self, device: u64, now: u64) {
        *self.added.entry(device).or_default() += 1;
        self.changed(now);
    }

    pub(super) fn reset(&mut self, is_meant: impl Fn(u64) -> bool, now: u64) {
        let before = self.earlier.len() + self.added.len();
        self.earlier.retain(|it, _| !is_meant(*it));
        self.added.retain(|it, _| !is_meant(*it));
        if self.earlier.len() + self.added.len() < before {
            self.changed(now);
        }
    }

    fn changed(&mut self, now: u64) {
        let allowed = self.last_stored.map_or(0, |it| it + STORE_INTERVAL_MS);
        self.due.get_or_insert(allowed.max(now + STORE_DELAY_MS));
    }

    pub(super) fn counts(&self) -> BTreeMap<u64, u64> {
        let devices = self.earlier.keys().chain(self.added.keys());
        devices.map(|it| (*it, self.of(*it))).collect()
    }

    pub(super) fn take_over(&mut self, counts: BTreeMap<u64, u64>, now: u64) {
        self.earlier = counts;
        self.changed(now);
    }

    pub(super) fn mark_stored(&mut self, now: u64) {
        (self.due, self.last_stored) = (None, Some(now));
    }
}
