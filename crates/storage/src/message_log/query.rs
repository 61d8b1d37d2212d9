//! Types for archive queries, their results, and retention.

use rookery_stanza::{BareJid, Jid};

use super::{Origin, Row, RowId};

/// Which rows of an archive match. The default matches all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// Only rows exchanged with this address; a bare one matches all of its resources (XEP-0313 §4.1.1).
    pub with: Option<Jid>,
    /// Only messages received at or after this time, in milliseconds since the Unix epoch (XEP-0313 §4.1.2). This is
    /// the time that clients see; the time in an id is later if the clock was set back.
    pub start: Option<u64>,
    /// Only rows whose messages were received at this time or earlier, in the same unit.
    pub end: Option<u64>,
}

/// The end of the matching rows at which a page starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum End {
    /// The oldest rows.
    #[default]
    Oldest,
    /// The newest rows: paging backwards.
    Newest,
}

/// The two sets that a row can belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowSet {
    /// The archive.
    Archived,
    /// The rows that no recipient has confirmed.
    Owed,
}

/// Which rows an adapter reads, and in which order. The ids are exclusive bounds, and need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scan {
    /// Owed rows, oldest first.
    Owed {
        /// The lower bound.
        after: Option<RowId>,
    },
    /// Rows of the archive.
    Archive {
        /// Which rows match.
        filter: Filter,
        /// The lower bound.
        after: Option<RowId>,
        /// The upper bound.
        before: Option<RowId>,
        /// The end that comes first.
        end: End,
    },
    /// Rows of the archive with this origin, newest first, among the [`MAX_ORIGIN_SCAN`](super::ORIGINS) newest with
    /// a correspondent.
    /// This scan cannot be continued, so it must not end early.
    Origin {
        /// The correspondent.
        with: BareJid,
        /// The digest of the message's `id`.
        origin: Origin,
    },
}

/// The first rows of a [`Scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The rows, in the order of the scan.
    pub rows: Vec<Row>,
    /// Whether the scan has no further rows.
    pub is_last: bool,
}

/// A request for one page of an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageQuery {
    /// Which rows match.
    pub filter: Filter,
    /// Only rows after this one, which has to be in the archive.
    pub after: Option<RowId>,
    /// Only rows before this one, which has to be in the archive.
    pub before: Option<RowId>,
    /// The end at which the page starts.
    pub end: End,
    /// Maximum number of rows.
    pub limit: usize,
}

/// Result of a page request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageResult {
    /// The page.
    Page(Page),
    /// This cursor (`after` or `before`) is not in the archive.
    NoSuchRow(RowId),
}

/// A page of an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The rows, oldest first, whatever the paging direction.
    pub rows: Vec<Row>,
    /// Whether no matching rows remain in the paging direction.
    pub complete: bool,
}

/// The ends of an archive (XEP-0313 §5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The oldest row.
    pub first: RowId,
    /// The newest row.
    pub last: RowId,
}

/// Retention limits for an account's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The time now, in milliseconds since 1970-01-01T00:00:00Z.
    pub now: u64,
    /// Maximum age of an archived row, in milliseconds.
    pub age: u64,
    /// Maximum number of archived rows.
    pub rows: usize,
    /// Maximum age of an owed row, in milliseconds.
    pub owed: u64,
}

/// Result of one retention step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trimmed {
    /// Rows that have left the archive.
    pub removed: usize,
    /// Owed rows that expired and were not archived, so they are lost.
    pub lost: usize,
    /// Whether there is more to do.
    pub more: bool,
}

// === impl Retention ===

impl Retention {
    /// Keeps everything.
    pub fn forever(now: u64) -> Self {
        Self {
            now,
            age: u64::MAX,
            rows: usize::MAX,
            owed: u64::MAX,
        }
    }

    /// Archived rows below this order have expired.
    pub fn oldest_archived(&self) -> u64 {
        RowId::order_at(self.now.saturating_sub(self.age))
    }

    /// Owed rows below this order have expired.
    pub fn oldest_owed(&self) -> u64 {
        RowId::order_at(self.now.saturating_sub(self.owed))
    }

    /// Rows below this order are no longer needed for deduplication.
    pub fn oldest_remembered(&self) -> u64 {
        RowId::order_at(self.now.saturating_sub(super::DEDUP_WINDOW_MS))
    }
}

// === impl Filter ===

impl Filter {
    /// Whether a receive time is within the filter's bounds.
    pub fn contains(&self, received: u64) -> bool {
        self.start.is_none_or(|start| start <= received)
            && self.end.is_none_or(|end| received <= end)
    }

    /// The lowest order that a matching row can have.
    pub fn first_order(&self) -> u64 {
        self.start.map_or(0, RowId::order_at)
    }

    /// Exclusive upper bound of the orders of matching rows, if ids have their receive times. At most 2^63 - 1.
    pub fn end_order(&self) -> u64 {
        let above = |end: u64| RowId::order_at(end.saturating_add(1));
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
