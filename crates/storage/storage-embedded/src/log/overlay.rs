//! An account's recent changes that are not in the index yet. Reads combine them with the index (an *overlay*), and so
//! never wait for the indexer.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use rookery_storage::message_log::{
    ArchiveFilter, MessageIdDigest, StanzaDedupId, StoredMessageId,
};

use super::entry::{
    AccountMessageCopyProto, MessageLogEvent, MessageStoredEvent, MessagesDeliveredEvent,
};
use super::frame::RecordPosition;
use super::index::{LogEventWithPosition, MessageIndexEntry};

/// The changes to one account's message log that the index does not contain yet.
#[derive(Debug, Default)]
pub(crate) struct UnindexedAccountChanges {
    /// Whether the account's message log was erased, which invalidates its rows in the index.
    pub(crate) erased: bool,
    /// The epoch (fencing token) of the actor that last opened the account's log, if the index does not have it yet.
    pub(crate) epoch: Option<u64>,
    rows: BTreeMap<StoredMessageId, UnindexedMessage>,
    /// Ids of indexed messages whose delivery a client has confirmed since the index was last updated.
    confirmed: HashSet<StoredMessageId>,
    /// Indexed messages whose records were rewritten, as (old position, new position).
    moved: HashMap<StoredMessageId, Vec<(RecordPosition, RecordPosition)>>,
}

/// A stored message that the index does not contain yet.
#[derive(Debug)]
pub(crate) struct UnindexedMessage {
    pub(crate) location: MessageIndexEntry,
    pub(crate) ingress: StanzaDedupId,
    received: u64,
    with: String,
    origin: Option<u32>,
}

// === impl UnindexedAccountChanges ===

impl UnindexedAccountChanges {
    /// Collects an account's unindexed changes from `changes`. Skips those before the log position `indexed`, which the
    /// index already contains.
    pub(crate) fn of(
        account: &str,
        changes: &[Arc<LogEventWithPosition>],
        indexed: Option<RecordPosition>,
    ) -> Self {
        let mut fresh = Self::default();
        let new = |change: &&Arc<LogEventWithPosition>| {
            indexed.is_none_or(|indexed| change.place >= indexed)
        };
        for change in changes.iter().filter(new) {
            match &change.event {
                MessageLogEvent::Message(message) => fresh.message(account, change.place, message),
                MessageLogEvent::Confirmed(confirmed) if confirmed.account == account => {
                    fresh.confirm(confirmed);
                }
                MessageLogEvent::Opened(opened) if opened.account == account => {
                    fresh.epoch = Some(opened.epoch);
                }
                MessageLogEvent::Erased(erased)
                    if erased.account == account && erased.before.is_none() =>
                {
                    fresh = Self {
                        erased: true,
                        ..Self::default()
                    };
                }
                _ => {}
            }
        }
        fresh
    }

    fn message(&mut self, account: &str, place: RecordPosition, message: &MessageStoredEvent) {
        for row in message.rows.iter().filter(|row| row.account == account) {
            let id = row.id();
            let Some(from) = message.supersedes.map(RecordPosition::from) else {
                self.rows
                    .insert(id, UnindexedMessage::of(place, message, row));
                continue;
            };
            match self.rows.get_mut(&id) {
                Some(row) => row.location.relocate(from, place),
                None => self.moved.entry(id).or_default().push((from, place)),
            }
        }
    }

    fn confirm(&mut self, confirmed: &MessagesDeliveredEvent) {
        for id in confirmed.ids() {
            match self.rows.get_mut(&id) {
                Some(row) => row.location.owed = false,
                None => drop(self.confirmed.insert(id)),
            }
        }
    }

    /// The messages that the index does not contain yet, oldest first.
    pub(crate) fn rows(&self) -> impl DoubleEndedIterator<Item = &UnindexedMessage> {
        self.rows.values()
    }

    /// Finds the message with this id among the unindexed ones.
    pub(crate) fn row(&self, id: StoredMessageId) -> Option<MessageIndexEntry> {
        self.rows.get(&id).map(|row| row.location)
    }

    /// The id of the newest unindexed message.
    pub(crate) fn last(&self) -> Option<StoredMessageId> {
        self.rows.keys().next_back().copied()
    }

    /// Ids of messages whose delivery a client has confirmed, but that the index may still list as undelivered.
    pub(crate) fn confirmed(&self) -> &HashSet<StoredMessageId> {
        &self.confirmed
    }

    /// Updates a message's index entry with changes that are not indexed yet: a confirmed delivery, or a moved record.
    pub(crate) fn apply_to(&self, mut found: MessageIndexEntry) -> MessageIndexEntry {
        found.owed &= !self.confirmed.contains(&found.id);
        for (from, to) in self.moved.get(&found.id).into_iter().flatten() {
            found.relocate(*from, *to);
        }
        found
    }
}

// === impl UnindexedMessage ===

impl UnindexedMessage {
    fn of(
        place: RecordPosition,
        message: &MessageStoredEvent,
        row: &AccountMessageCopyProto,
    ) -> Self {
        Self {
            location: MessageIndexEntry {
                id: row.id(),
                place,
                archived: row.archived,
                owed: row.owed,
            },
            ingress: StanzaDedupId {
                session: message.session,
                count: message.count,
            },
            received: message.received,
            with: row.with.clone(),
            origin: message.origin,
        }
    }

    /// Whether the message is archived and matches `filter`.
    pub(crate) fn matches(&self, filter: &ArchiveFilter) -> bool {
        let with = filter.with.as_ref().is_none_or(|with| {
            if with.is_full() {
                self.with == with.as_str()
            } else {
                self.is_with(with.as_str())
            }
        });
        self.location.archived && with && filter.contains(self.received)
    }

    /// Whether the correspondent is this bare JID, with any resource.
    pub(crate) fn is_with(&self, bare: &str) -> bool {
        let own = self.with.split_once('/');
        own.map_or(self.with.as_str(), |(own, _)| own) == bare
    }

    /// Whether `origin` is the hash of this message's `id` attribute.
    pub(crate) fn has_origin(&self, origin: MessageIdDigest) -> bool {
        self.origin == Some(origin.bits())
    }
}
