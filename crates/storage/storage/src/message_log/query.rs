//! Types for archive queries, their results, and retention.

use rookery_stanza::{BareJid, Jid};

use super::{MessageIdDigest, MessageRow, StoredMessageId};

/// Selects archived messages by correspondent and time. The default matches all messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveFilter {
    /// Only messages exchanged with this JID; a bare JID matches all of its resources (XEP-0313 §4.1.1).
    pub with: Option<Jid>,
    /// Only messages received at or after this time, in milliseconds since the Unix epoch (XEP-0313 §4.1.2).
    ///
    /// The filter uses the receive time, which clients see. The timestamp inside a message id can be later than that,
    /// because ids keep rising when the clock is set back.
    pub start: Option<u64>,
    /// Only messages received at or before this time, in milliseconds since the Unix epoch.
    pub end: Option<u64>,
}

/// Whether a page starts at the oldest or at the newest matching message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ArchivePageDirection {
    /// Start at the oldest message and page forwards.
    #[default]
    Oldest,
    /// Start at the newest message and page backwards.
    Newest,
}

/// The two sets that a stored message can belong to: archived, and awaiting delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredMessageSet {
    /// The messages in the archive (XEP-0313).
    Archived,
    /// The undelivered messages: those whose receipt no client has confirmed.
    Owed,
}

/// Selects the stored messages that a backend reads, and their order. `after` and `before` are exclusive bounds, and
/// need not be ids of existing messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageLogScan {
    /// Undelivered messages (no client has confirmed receipt), oldest first.
    Owed {
        /// Only messages with a higher id than this.
        after: Option<StoredMessageId>,
    },
    /// Archived messages that match a filter.
    Archive {
        /// The correspondent and time range that messages must match.
        filter: ArchiveFilter,
        /// Only messages with a higher id than this.
        after: Option<StoredMessageId>,
        /// Only messages with a lower id than this.
        before: Option<StoredMessageId>,
        /// Whether the scan starts at the oldest or at the newest message.
        end: ArchivePageDirection,
    },
    /// Archived messages whose `id` attribute has the given digest, newest first.
    ///
    /// Only the [`MAX_ORIGIN_SCAN`](super::MAX_ORIGIN_SCAN) newest messages with the correspondent are searched. This
    /// scan has no paging cursor, so a backend must not return a partial result.
    Origin {
        /// The bare JID with which the messages were exchanged.
        with: BareJid,
        /// The digest of the message's `id`.
        origin: MessageIdDigest,
    },
}

/// The messages that one [`MessageLogScan`] has read from a message log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageLogScanResult {
    /// The stored messages, in the order of the scan.
    pub rows: Vec<MessageRow>,
    /// Whether the scan has no further messages.
    pub is_last: bool,
}

/// A request for one page of an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchivePageQuery {
    /// The correspondent and time range that messages must match.
    pub filter: ArchiveFilter,
    /// Only messages after the one with this id, which must be in the archive.
    pub after: Option<StoredMessageId>,
    /// Only messages before the one with this id, which must be in the archive.
    pub before: Option<StoredMessageId>,
    /// Whether the page starts at the oldest or at the newest matching message.
    pub end: ArchivePageDirection,
    /// Maximum number of messages in the page.
    pub limit: usize,
}

/// Result of a request for a page of the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchivePageResult {
    /// The requested page of archived messages.
    Page(ArchivedMessagePage),
    /// The paging cursor (`after` or `before`) names this message id, which is not in the archive.
    NoSuchRow(StoredMessageId),
}

/// A page of an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchivedMessagePage {
    /// The archived messages, oldest first, whatever the paging direction.
    pub rows: Vec<MessageRow>,
    /// Whether no matching messages remain in the paging direction.
    pub complete: bool,
}

/// The ids of the oldest and the newest message of an archive (XEP-0313 §5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveIdRange {
    /// The id of the oldest archived message.
    pub first: StoredMessageId,
    /// The id of the newest archived message.
    pub last: StoredMessageId,
}

/// Retention limits for an account's message log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageRetention {
    /// The time now, in milliseconds since 1970-01-01T00:00:00Z.
    pub now: u64,
    /// Maximum age of an archived message, in milliseconds.
    pub max_archived_age: u64,
    /// Maximum number of archived messages.
    pub max_archived_rows: usize,
    /// Maximum age of an undelivered message, in milliseconds.
    pub max_owed_age: u64,
}

/// Result of one retention step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionOutcome {
    /// Number of messages removed from the archive.
    pub removed: usize,
    /// Number of messages that expired before delivery and are not in the archive, so the recipient never sees them.
    pub lost: usize,
    /// Whether more messages are due for removal, so that another retention step is needed.
    pub has_more: bool,
}

// === impl MessageRetention ===

impl MessageRetention {
    /// Retention limits under which no message ever expires.
    pub fn forever(now: u64) -> Self {
        Self {
            now,
            max_archived_age: u64::MAX,
            max_archived_rows: usize::MAX,
            max_owed_age: u64::MAX,
        }
    }

    /// Expiry cutoff for the archive, as a message id sort key ([`StoredMessageId::order`]). Archived messages below
    /// the cutoff have expired.
    pub fn oldest_archived(&self) -> u64 {
        StoredMessageId::order_at(self.now.saturating_sub(self.max_archived_age))
    }

    /// Expiry cutoff for delivery, as a message id sort key ([`StoredMessageId::order`]). Undelivered messages below
    /// the cutoff have expired.
    pub fn oldest_owed(&self) -> u64 {
        StoredMessageId::order_at(self.now.saturating_sub(self.max_owed_age))
    }

    /// Deduplication cutoff, as a message id sort key ([`StoredMessageId::order`]). Messages below the cutoff are no
    /// longer needed to detect duplicates.
    pub fn oldest_deduplicated(&self) -> u64 {
        StoredMessageId::order_at(self.now.saturating_sub(super::DEDUP_WINDOW_MS))
    }
}

// === impl ArchiveFilter ===

impl ArchiveFilter {
    /// Whether a receive time is within the filter's bounds.
    pub fn contains(&self, received: u64) -> bool {
        self.start.is_none_or(|start| start <= received)
            && self.end.is_none_or(|end| received <= end)
    }

    /// The lowest sort key ([`StoredMessageId::order`]) that the id of a matching message can have.
    pub fn first_order(&self) -> u64 {
        self.start.map_or(0, StoredMessageId::order_at)
    }

    /// Converts the filter's end time to an exclusive upper bound for message id sort keys, at most 2^63 - 1.
    ///
    /// The bound is exact only if the timestamp in each message's sort key
    /// ([`StoredMessageId::order`]) equals the message's receive time.
    pub fn end_order(&self) -> u64 {
        let above = |end: u64| StoredMessageId::order_at(end.saturating_add(1));
        self.end.map_or(i64::MAX.unsigned_abs(), above)
    }

    /// Whether a correspondent matches the filter's `with`.
    pub fn matches(&self, with: &Jid) -> bool {
        self.with.as_ref().is_none_or(|wanted| {
            if wanted.is_full() {
                wanted == with
            } else {
                wanted.bare_str() == with.bare_str()
            }
        })
    }
}
