//! The id bounds of an archive query.

use rookery_stanza::payload::archive::MamQuery;
use rookery_stanza::payload::result_set::PagePosition;
use rookery_stanza::{Condition, StanzaError};
use rookery_storage::message_log::{ArchiveFilter, ArchivePageQuery, StoredMessageId};

/// The message ids that a query's results must lie between. Each array holds the id from the
/// query's data form, then the id from its paging request (RSM, XEP-0059).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ArchiveIdBounds {
    /// Results must come after each of these message ids.
    pub(super) after: [Option<StoredMessageId>; 2],
    /// Results must come before each of these message ids.
    pub(super) before: [Option<StoredMessageId>; 2],
}

impl ArchiveIdBounds {
    /// Parses the id bounds in the query form (§4.1.3) and in the RSM page request (§4.3.2).
    pub(super) fn of(query: &MamQuery) -> Result<Self, StanzaError> {
        let id = |text: &Option<Box<str>>| text.as_deref().map(row_id).transpose();
        let (mut after, mut before) = (None, None);
        match &query.page.position {
            PagePosition::After(id) => after = Some(row_id(id)?),
            PagePosition::Before(id) => before = Some(row_id(id)?),
            PagePosition::First | PagePosition::Last | PagePosition::Index(_) => {}
        }
        Ok(Self {
            after: [id(&query.after_id)?, after],
            before: [id(&query.before_id)?, before],
        })
    }

    pub(super) fn all(self) -> impl Iterator<Item = StoredMessageId> {
        self.after.into_iter().chain(self.before).flatten()
    }

    /// Turns the query's `after-id` and `before-id` into time bounds in `filter`, so that the
    /// messages between them can be counted. This misses messages from the same millisecond as
    /// either id, but XEP-0059 §2.7 allows an approximate count.
    pub(super) fn narrow(self, filter: &mut ArchiveFilter) {
        let ([after, _], [before, _]) = (self.after, self.before);
        let start = after.map(|id| id.time().saturating_add(1));
        filter.start = filter.start.max(start);
        let end = before.map(|id| id.time().saturating_sub(1));
        filter.end = filter.end.into_iter().chain(end).min();
    }

    /// Whether every `before` and `after` id in the query is a paging cursor of `page`. If so,
    /// those ids need no separate lookup, because reading a page fails on an unknown cursor.
    pub(super) fn are_covered_by(self, page: &ArchivePageQuery) -> bool {
        self.all()
            .all(|id| page.after == Some(id) || page.before == Some(id))
    }
}

/// Parses the archive id of a message. A malformed id gets `item-not-found`.
pub(super) fn row_id(text: &str) -> Result<StoredMessageId, StanzaError> {
    text.parse().map_err(|_| Condition::ItemNotFound.into())
}
