//! XEP-0313: state machine that answers a query of an account's archive.
//!
//! [`ArchiveQuery`] turns a client's query into a sequence of message log reads ([`ArchiveStoreRead`]), and their
//! results ([`ArchiveStoreReadResult`]) into the reply ([`ArchiveResultIter`]). It reads only by key and by page, so its cost
//! does not depend on the size of the archive. It does no I/O: the caller reads the message log, and sends the
//! results as fast as the client accepts them.

mod bounds;
mod results;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use rookery_stanza::payload::archive::MamQuery;
use rookery_stanza::payload::result_set::PagePosition;
use rookery_stanza::{BareJid, Condition, Jid, StanzaError};
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, ArchivePageQuery, ArchivePageResult, MessageRow,
    SearchText, StoredMessageId,
};

use bounds::{ArchiveIdBounds, row_id};
pub use results::{ArchiveResultIter, metadata};

/// Maximum length of a search text.
const MAX_SEARCH_BYTES: usize = 512;

/// Size limits for one archive query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveQueryLimits {
    /// Page size when the client specifies none.
    pub default_page: usize,
    /// Maximum page size (§4.3.1).
    pub largest_page: usize,
    /// Maximum number of ids in a query (§4.1.3).
    pub ids: usize,
    /// Maximum number of messages to count when a client asks for the total (XEP-0059 §2.7). If counting stops here,
    /// the true total is unknown, so the reply has no count.
    pub count: usize,
    /// Whether the query may search the text of messages (XEP-0431).
    pub allows_search: bool,
}

/// The requester and the archive of a query.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveOwnerAndRequester<'a> {
    /// The account that the archive belongs to.
    pub archive: &'a BareJid,
    /// The full JID of the requesting client.
    pub requester: &'a Jid,
}

/// State machine for one archive query (XEP-0313) that is being answered.
#[derive(Debug)]
pub struct ArchiveQuery {
    results: ArchiveResultIter,
    state: ArchiveQueryState,
    /// The number of messages at which counting stops, if the client asks for the count.
    count: usize,
    search: Option<Arc<SearchText>>,
}

/// The message log read whose result an archive query is waiting for.
#[derive(Debug)]
enum ArchiveQueryState {
    /// Checking that the message ids in the query exist in the archive.
    Checking(Box<ArchiveIdLookup>),
    /// Fetching the messages of a page by id. The flag is true if this is the last page of the results.
    Fetching(Vec<StoredMessageId>, bool),
    /// Reading a page of the messages that match the query's filter.
    Paging,
    /// The client wants only the number of messages that match this filter. Before counting them,
    /// the query reads one message to learn whether any match.
    Probing(ArchiveFilter),
    /// Counting the matching messages. The flag is true if none match; the reply then says `complete='true'`.
    Counting(bool),
}

/// A read of the account's message log that the caller must perform for an archive query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveStoreRead {
    /// Read the stored messages with these ids (`MessageLogPagingExt::rows`).
    Rows(Vec<StoredMessageId>),
    /// Read a page of stored messages (`MessageLogPagingExt::page`).
    Page(ArchivePageQuery),
    /// Read a page of the messages that match a text (`MessageLogPagingExt::search`).
    Search(ArchivePageQuery, Arc<SearchText>),
    /// Count the matching messages up to a limit (`MessageLog::count`).
    Count(ArchiveFilter, usize),
}

/// The result of a message log read for an archive query.
#[derive(Debug)]
pub enum ArchiveStoreReadResult {
    /// The messages that were requested by id; `None` for one that is not in the archive.
    Rows(Vec<Option<MessageRow>>),
    /// The requested page of archived messages, or the paging cursor that was not found.
    Page(ArchivePageResult),
    /// A search has read as many messages as it may, and none has matched.
    SearchLimitReached,
    /// The number of matching messages, up to the requested limit.
    Count(usize),
}

/// What the caller must do next to answer an archive query.
#[derive(Debug)]
pub enum ArchiveQueryStep {
    /// Perform this message log read, and pass the result to the query.
    Read(ArchiveQuery, ArchiveStoreRead),
    /// The query is finished: send its results to the client.
    Send(ArchiveResultIter),
}

/// Lookup of the archived messages that a query names by id.
#[derive(Debug)]
struct ArchiveIdLookup {
    /// The ids still to look up.
    ids: Vec<StoredMessageId>,
    /// The messages found so far. If the lookup needs several store reads, the messages' XML is
    /// dropped to save memory, and is read again later for those on the requested page.
    found: Vec<MessageRow>,
    /// Number of leading entries in `ids` that name messages to return; 0 for an ordinary paged query. The other
    /// entries are `before` or `after` bounds, which are only checked for existence.
    requested_count: usize,
    page: ArchivePageQuery,
}

// === impl ArchiveQuery ===

impl ArchiveQuery {
    /// Starts an archive query and returns the first message log read that it needs.
    ///
    /// # Errors
    /// `forbidden` for another user's archive (§8.1); `item-not-found` for a malformed id (§4.1.3, §4.3.2);
    /// `feature-not-implemented` for a node (§6.1.3), and for paging by index (XEP-0059 §2.6), which would require
    /// counting; `not-acceptable` for too many ids.
    pub fn new(
        query: MamQuery,
        context: ArchiveOwnerAndRequester<'_>,
        limits: &ArchiveQueryLimits,
    ) -> Result<(Self, ArchiveStoreRead), StanzaError> {
        if context.requester.bare() != *context.archive {
            return Err(Condition::Forbidden.into());
        }
        if query.node.is_some() {
            return Err(Condition::FeatureNotImplemented.into());
        }
        if query.ids.len() > limits.ids {
            let text = format!("a query may name at most {} message ids", limits.ids);
            return Err(StanzaError::new(Condition::NotAcceptable).with_text(text));
        }
        let search = search_text(&query, limits)?.map(Arc::new);
        let bounds = ArchiveIdBounds::of(&query)?;
        let ids = query
            .ids
            .iter()
            .map(|id| row_id(id))
            .collect::<Result<Vec<_>, _>>()?;
        let page = page_query(&query, bounds, limits)?;
        let results = ArchiveResultIter::new(query, context);
        let count = limits.count;
        let (state, question) = if !ids.is_empty() {
            let wanted = ids.len();
            ArchiveIdLookup::new(ids.into_iter().chain(bounds.all()), wanted, page).next_read()
        } else if bounds.are_covered_by(&page) {
            page_or_probe(page)
        } else {
            ArchiveIdLookup::new(bounds.all(), 0, page).next_read()
        };
        let query = Self {
            results,
            state,
            count,
            search,
        };
        let question = query.with_search(question);
        Ok((query, question))
    }

    /// Turns the read of a page into a search, if the query has a search text.
    fn with_search(&self, read: ArchiveStoreRead) -> ArchiveStoreRead {
        match (read, &self.search) {
            (ArchiveStoreRead::Page(page), Some(text)) => {
                ArchiveStoreRead::Search(page, Arc::clone(text))
            }
            (read, _) => read,
        }
    }

    /// Advances the query with the result of the last message log read.
    ///
    /// # Errors
    /// `item-not-found` if a message that the query names is not in the archive (§4.1.3, §4.3.2).
    pub fn on_read_result(
        self,
        answer: ArchiveStoreReadResult,
    ) -> Result<ArchiveQueryStep, StanzaError> {
        let Self {
            results,
            state,
            count,
            search,
        } = self;
        match (state, answer) {
            (_, ArchiveStoreReadResult::SearchLimitReached) => {
                let text = "too many messages to search; choose a contact or a shorter time range";
                Err(StanzaError::new(Condition::NotAcceptable).with_text(text))
            }
            // Counting the matches of a search would read the whole archive, so the reply has no count.
            (
                ArchiveQueryState::Probing(_),
                ArchiveStoreReadResult::Page(ArchivePageResult::Page(page)),
            ) if search.is_some() => Ok(ArchiveQueryStep::Send(
                results.with_page(Vec::new(), page.rows.is_empty()),
            )),
            (ArchiveQueryState::Checking(named), ArchiveStoreReadResult::Rows(rows)) => {
                Self::on_ids_checked(results, count, search, named, rows)
            }
            (ArchiveQueryState::Fetching(ids, complete), ArchiveStoreReadResult::Rows(rows)) => {
                let complete = complete && rows.len() == ids.len();
                let mut rows = require_all_rows(rows)?;
                rows.sort_by_key(|row| row.id);
                Ok(ArchiveQueryStep::Send(results.with_page(rows, complete)))
            }
            (
                ArchiveQueryState::Paging,
                ArchiveStoreReadResult::Page(ArchivePageResult::Page(page)),
            ) => Ok(ArchiveQueryStep::Send(
                results.with_page(page.rows, page.complete),
            )),
            (
                ArchiveQueryState::Paging | ArchiveQueryState::Probing(_),
                ArchiveStoreReadResult::Page(ArchivePageResult::NoSuchRow(_)),
            ) => Err(Condition::ItemNotFound.into()),
            (
                ArchiveQueryState::Probing(filter),
                ArchiveStoreReadResult::Page(ArchivePageResult::Page(page)),
            ) => {
                let query = Self {
                    results,
                    state: ArchiveQueryState::Counting(page.rows.is_empty()),
                    count,
                    search,
                };
                Ok(ArchiveQueryStep::Read(
                    query,
                    ArchiveStoreRead::Count(filter, count),
                ))
            }
            (ArchiveQueryState::Counting(complete), ArchiveStoreReadResult::Count(number)) => Ok(
                ArchiveQueryStep::Send(results.with_count(number, count, complete)),
            ),
            _ => Err(Condition::InternalServerError.into()),
        }
    }

    /// Continues the query after a store read that checked whether the message ids in the query exist.
    fn on_ids_checked(
        results: ArchiveResultIter,
        count: usize,
        search: Option<Arc<SearchText>>,
        mut named: Box<ArchiveIdLookup>,
        rows: Vec<Option<MessageRow>>,
    ) -> Result<ArchiveQueryStep, StanzaError> {
        let at_once = named.add_rows(rows)?;
        let (state, question) = if !named.ids.is_empty() {
            named.next_read()
        } else if named.requested_count == 0 {
            page_or_probe(named.page)
        } else {
            named.found.truncate(named.requested_count);
            let (rows, complete) = select(named.found, &named.page);
            if at_once {
                return Ok(ArchiveQueryStep::Send(results.with_page(rows, complete)));
            }
            let mut ids: Vec<StoredMessageId> = rows.into_iter().map(|row| row.id).collect();
            // If the messages are too large for one read, the store returns only the first ones in
            // the list. So when paging backwards, list the newest first: the messages that are left
            // out are then the older ones, which belong on the next page.
            if named.page.end == ArchivePageDirection::Newest {
                ids.reverse();
            }
            (
                ArchiveQueryState::Fetching(ids.clone(), complete),
                ArchiveStoreRead::Rows(ids),
            )
        };
        let query = Self {
            results,
            state,
            count,
            search,
        };
        let question = query.with_search(question);
        Ok(ArchiveQueryStep::Read(query, question))
    }
}

/// Parses a query's search text (XEP-0431). A blank text is no search.
fn search_text(
    query: &MamQuery,
    limits: &ArchiveQueryLimits,
) -> Result<Option<SearchText>, StanzaError> {
    let refuse = |condition, text| Err(StanzaError::new(condition).with_text(text));
    match query.full_text.as_deref() {
        None => Ok(None),
        Some(_) if !limits.allows_search => refuse(
            Condition::FeatureNotImplemented,
            "full-text search is turned off",
        ),
        Some(_) if !query.ids.is_empty() => refuse(
            Condition::FeatureNotImplemented,
            "a search cannot name message ids",
        ),
        Some(text) if text.len() > MAX_SEARCH_BYTES => {
            refuse(Condition::NotAcceptable, "the search text is too long")
        }
        Some(text) => Ok(SearchText::parse(text)),
    }
}

/// Builds the page read for a query (§4.3).
fn page_query(
    query: &MamQuery,
    bounds: ArchiveIdBounds,
    limits: &ArchiveQueryLimits,
) -> Result<ArchivePageQuery, StanzaError> {
    let end = match query.page.position {
        PagePosition::First | PagePosition::After(_) | PagePosition::Index(0) => {
            ArchivePageDirection::Oldest
        }
        PagePosition::Before(_) | PagePosition::Last => ArchivePageDirection::Newest,
        PagePosition::Index(_) => return Err(Condition::FeatureNotImplemented.into()),
    };
    let size = match query.page.max {
        Some(max) => usize::try_from(max).unwrap_or(usize::MAX),
        None => limits.default_page,
    };
    let time = |time: i64| u64::try_from(time).unwrap_or(0);
    let mut filter = ArchiveFilter {
        with: query.with.clone(),
        start: query.start.map(time),
        end: query.end.map(time),
    };
    if size == 0 {
        bounds.narrow(&mut filter);
    }
    Ok(ArchivePageQuery {
        filter,
        after: bounds.after.into_iter().flatten().max(),
        before: bounds.before.into_iter().flatten().min(),
        end,
        limit: size.min(limits.largest_page),
    })
}

/// Returns the store read for a page. If the client wants only the count (XEP-0059 §2.7), the read
/// is for a single message, to see whether any match.
fn page_or_probe(page: ArchivePageQuery) -> (ArchiveQueryState, ArchiveStoreRead) {
    if page.limit == 0 {
        let filter = page.filter.clone();
        (
            ArchiveQueryState::Probing(filter),
            ArchiveStoreRead::Page(ArchivePageQuery { limit: 1, ..page }),
        )
    } else {
        (ArchiveQueryState::Paging, ArchiveStoreRead::Page(page))
    }
}

/// Selects a page from messages requested by id, deduplicated and in archive order. Also returns whether it is the
/// last page.
fn select(mut rows: Vec<MessageRow>, page: &ArchivePageQuery) -> (Vec<MessageRow>, bool) {
    let times = page.filter.first_order()..page.filter.end_order();
    rows.retain(|row| {
        page.filter.matches(&row.with)
            && times.contains(&row.id.order())
            && page.after.is_none_or(|after| after < row.id)
            && page.before.is_none_or(|before| row.id < before)
    });
    rows.sort_by_key(|row| row.id);
    rows.dedup_by_key(|row| row.id);
    let complete = rows.len() <= page.limit;
    match page.end {
        ArchivePageDirection::Oldest => rows.truncate(page.limit),
        ArchivePageDirection::Newest => drop(rows.drain(..rows.len().saturating_sub(page.limit))),
    }
    (rows, complete)
}

/// Returns the stored messages, or `item-not-found` if one is missing.
fn require_all_rows(rows: Vec<Option<MessageRow>>) -> Result<Vec<MessageRow>, StanzaError> {
    let rows: Option<Vec<_>> = rows.into_iter().collect();
    rows.ok_or_else(|| Condition::ItemNotFound.into())
}

// === impl ArchiveIdLookup ===

impl ArchiveIdLookup {
    fn new(
        ids: impl Iterator<Item = StoredMessageId>,
        wanted: usize,
        page: ArchivePageQuery,
    ) -> Box<Self> {
        Box::new(Self {
            ids: ids.collect(),
            found: Vec::new(),
            requested_count: wanted,
            page,
        })
    }

    /// Returns the message log read for the ids that are not looked up yet.
    fn next_read(self: Box<Self>) -> (ArchiveQueryState, ArchiveStoreRead) {
        let question = ArchiveStoreRead::Rows(self.ids.clone());
        (ArchiveQueryState::Checking(self), question)
    }

    /// Records the messages that the store returned, which may be only the first few of those
    /// requested. Returns whether the whole lookup took just this one read.
    fn add_rows(&mut self, rows: Vec<Option<MessageRow>>) -> Result<bool, StanzaError> {
        let rows = require_all_rows(rows)?;
        if rows.is_empty() {
            return Err(Condition::InternalServerError.into());
        }
        self.ids.drain(..rows.len().min(self.ids.len()));
        let at_once = self.ids.is_empty() && self.found.is_empty();
        self.found.extend(rows);
        if !at_once {
            for row in &mut self.found {
                row.payload = Bytes::new();
            }
        }
        Ok(at_once)
    }
}

// === impl ArchiveQueryLimits ===

impl Default for ArchiveQueryLimits {
    fn default() -> Self {
        Self {
            default_page: 50,
            largest_page: 250,
            ids: 250,
            count: 10_000,
            allows_search: false,
        }
    }
}
