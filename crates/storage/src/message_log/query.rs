//! Questions to an archive, and their answers.

use rookery_stanza::{BareJid, Jid};

use super::{Origin, Row, RowId};

/// Which rows of an archive match. The default matches all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// Only rows exchanged with this address; a bare one matches all of its resources (XEP-0313 §4.1.1).
    pub with: Option<Jid>,
    /// Only rows whose messages were received at this time or later, in milliseconds since 1970-01-01T00:00:00Z (XEP-0313
    /// §4.1.2). Readers see that time; the one in an id is later when the clock was set back.
    pub start: Option<u64>,
    /// Only rows whose messages were received at this time or earlier, in the same unit.
    pub end: Option<u64>,
}

/// At which end of what matches a page lies.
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
    /// Rows of the archive with this origin, newest first, among the [`ORIGINS`](super::ORIGINS) newest with a correspondent.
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

/// A question for a page of an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageQuery {
    /// Which rows match.
    pub filter: Filter,
    /// Only rows after this one, which has to be in the archive.
    pub after: Option<RowId>,
    /// Only rows before this one, which has to be in the archive.
    pub before: Option<RowId>,
    /// Which of those.
    pub end: End,
    /// How many at most.
    pub limit: usize,
}

/// What came of asking for a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Paged {
    /// The page.
    Page(Page),
    /// This row, which the page was to begin or to end at, is not in the archive.
    NoSuchRow(RowId),
}

/// A page of an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The rows, oldest first, whichever end they lie at.
    pub rows: Vec<Row>,
    /// Whether none that match are left at the other end.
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

/// What an account's log may keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The time now, in milliseconds since 1970-01-01T00:00:00Z.
    pub now: u64,
    /// How old a row of the archive may become, in milliseconds.
    pub age: u64,
    /// How many rows the archive may have.
    pub rows: usize,
    /// How long a row may be owed, in milliseconds.
    pub owed: u64,
}

/// What a step of retention has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trimmed {
    /// Rows that have left the archive.
    pub removed: usize,
    /// Rows that were owed for too long and are lost: not in the archive either.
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

    /// Rows of the archive that are below this order are too old.
    pub fn oldest_archived(&self) -> u64 {
        RowId::order_at(self.now.saturating_sub(self.age))
    }

    /// Rows that are owed and below this order are too old.
    pub fn oldest_owed(&self) -> u64 {
        RowId::order_at(self.now.saturating_sub(self.owed))
    }

    /// Rows that nothing keeps and that are below this order need not be remembered.
    pub fn oldest_remembered(&self) -> u64 {
        RowId::order_at(self.now.saturating_sub(super::REMEMBERED))
    }
}

// === impl Filter ===

impl Filter {
    /// Whether a row matches by the time at which its message was received.
    pub fn contains(&self, received: u64) -> bool {
        self.start.is_none_or(|start| start <= received)
            && self.end.is_none_or(|end| received <= end)
    }

    /// The lowest order that a row that matches can have.
    pub fn first_order(&self) -> u64 {
        self.start.map_or(0, RowId::order_at)
    }

    /// The lowest order above all rows that match and whose ids say when their messages were received; at most 2^63 - 1.
    pub fn end_order(&self) -> u64 {
        let above = |end: u64| RowId::order_at(end.saturating_add(1));
        self.end.map_or(i64::MAX.unsigned_abs(), above)
    }

    /// Whether a row exchanged with this address matches by that.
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
