//! XEP-0313: state machine that answers a query of an account's archive.
//!
//! [`ArchiveQuery`] turns a client's query into a sequence of log reads ([`LogRead`]), and their results
//! ([`LogReadResult`]) into the reply ([`Results`]). It reads only by key and by page, so its cost does not depend
//! on the size of the archive. It does no I/O: the caller reads the log, and sends the results as fast as the
//! client accepts them.

mod results;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use rookery_stanza::payload::archive::Query;
use rookery_stanza::payload::result_set::PagePosition;
use rookery_stanza::{BareJid, Condition, Jid, StanzaError};
use rookery_storage::message_log::{End, Filter, PageQuery, PageResult, Row, RowId};

pub use results::{Results, metadata};

/// Limits of one query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Page size when the client specifies none.
    pub default_page: usize,
    /// Maximum page size (§4.3.1).
    pub largest_page: usize,
    /// Maximum number of ids in a query (§4.1.3).
    pub ids: usize,
    /// Limit for counting messages when a client asks for the count (XEP-0059 §2.7). A count that reaches it is
    /// omitted.
    pub count: usize,
}

/// The requester and the archive of a query.
#[derive(Clone, Copy, Debug)]
pub struct QueryParties<'a> {
    /// The account that the archive belongs to.
    pub archive: &'a BareJid,
    /// The full JID of the requesting client.
    pub asker: &'a Jid,
}

/// A query that is being answered.
#[derive(Debug)]
pub struct ArchiveQuery {
    results: Results,
    state: State,
    /// Limit for counting messages.
    count: usize,
}

/// The log read that is in progress.
#[derive(Debug)]
enum State {
    /// Checking that the rows named in the query exist.
    Checking(Box<IdLookup>),
    /// Fetching the rows of a page. The flag is whether the page completes the results.
    Fetching(Vec<RowId>, bool),
    /// Reading a page.
    Paging,
    /// Reading one row to see whether any matches. The rows that match this filter are counted next.
    Probing(Filter),
    /// Counting rows. The flag is whether the empty page completes the results.
    Counting(bool),
}

/// A read of the account's log. Each variant is a method of
/// [`MessageLog`](rookery_storage::message_log::MessageLog).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogRead {
    /// Read these rows, with `rows`.
    Rows(Vec<RowId>),
    /// Read a page, with `page`.
    Page(PageQuery),
    /// Count the matching rows up to a limit, with `count`.
    Count(Filter, usize),
}

/// The result of a log read.
#[derive(Debug)]
pub enum LogReadResult {
    /// The result of [`LogRead::Rows`].
    Rows(Vec<Option<Row>>),
    /// The result of [`LogRead::Page`].
    Page(PageResult),
    /// The result of [`LogRead::Count`].
    Count(usize),
}

/// The next step of a query.
#[derive(Debug)]
pub enum QueryStep {
    /// Perform another log read.
    Ask(ArchiveQuery, LogRead),
    /// Send the results.
    Send(Results),
}

/// Lookup of the rows that a query names by id.
#[derive(Debug)]
struct IdLookup {
    /// The ids still to look up.
    ids: Vec<RowId>,
    /// The rows found so far. Payloads are kept only if one read returned all rows, because together they may
    /// exceed the memory allowed for a query.
    found: Vec<Row>,
    /// Number of leading ids that are requested messages; the rest are bounds. If 0, a page is read after the
    /// lookup.
    wanted: usize,
    page: PageQuery,
}

/// The row ids that bound a query: first the one from the form, then the one from the page request.
#[derive(Clone, Copy, Debug, Default)]
struct Bounds {
    /// Only rows after each of these.
    after: [Option<RowId>; 2],
    /// Only rows before each of these.
    before: [Option<RowId>; 2],
}

// === impl ArchiveQuery ===

impl ArchiveQuery {
    /// Starts a query and returns the first log read.
    ///
    /// # Errors
    /// `forbidden` for another user's archive (§8.1); `item-not-found` for a malformed id (§4.1.3, §4.3.2);
    /// `feature-not-implemented` for a node (§6.1.3), and for paging by index (XEP-0059 §2.6), which would require
    /// counting; `not-acceptable` for too many ids.
    pub fn new(
        query: Query,
        context: QueryParties<'_>,
        limits: &Limits,
    ) -> Result<(Self, LogRead), StanzaError> {
        if context.asker.bare() != *context.archive {
            return Err(Condition::Forbidden.into());
        }
        if query.node.is_some() {
            return Err(Condition::FeatureNotImplemented.into());
        }
        if query.ids.len() > limits.ids {
            let text = format!("a query may name {} ids", limits.ids);
            return Err(StanzaError::new(Condition::NotAcceptable).with_text(text));
        }
        let bounds = Bounds::of(&query)?;
        let ids = query
            .ids
            .iter()
            .map(|id| row_id(id))
            .collect::<Result<Vec<_>, _>>()?;
        let page = page_query(&query, bounds, limits)?;
        let results = Results::new(query, context);
        let count = limits.count;
        let (state, question) = if !ids.is_empty() {
            let wanted = ids.len();
            IdLookup::new(ids.into_iter().chain(bounds.all()), wanted, page).look()
        } else if bounds.are_covered_by(&page) {
            page_or_probe(page)
        } else {
            IdLookup::new(bounds.all(), 0, page).look()
        };
        let query = Self {
            results,
            state,
            count,
        };
        Ok((query, question))
    }

    /// Advances the query with the result of the last log read.
    ///
    /// # Errors
    /// `item-not-found` if a row that the query names is not in the archive (§4.1.3, §4.3.2).
    pub fn answered(self, answer: LogReadResult) -> Result<QueryStep, StanzaError> {
        let Self {
            results,
            state,
            count,
        } = self;
        match (state, answer) {
            (State::Checking(mut named), LogReadResult::Rows(rows)) => {
                let at_once = named.take(rows)?;
                let (state, question) = if !named.ids.is_empty() {
                    named.look()
                } else if named.wanted == 0 {
                    page_or_probe(named.page)
                } else {
                    named.found.truncate(named.wanted);
                    let (rows, complete) = select(named.found, &named.page);
                    if at_once {
                        return Ok(QueryStep::Send(results.with_page(rows, complete)));
                    }
                    let mut ids: Vec<RowId> = rows.into_iter().map(|row| row.id).collect();
                    // Fetch the newest first, so that rows that do not fit fall on the next page.
                    if named.page.end == End::Newest {
                        ids.reverse();
                    }
                    (State::Fetching(ids.clone(), complete), LogRead::Rows(ids))
                };
                let query = Self {
                    results,
                    state,
                    count,
                };
                Ok(QueryStep::Ask(query, question))
            }
            (State::Fetching(ids, complete), LogReadResult::Rows(rows)) => {
                let complete = complete && rows.len() == ids.len();
                let mut rows = all_there(rows)?;
                rows.sort_by_key(|row| row.id);
                Ok(QueryStep::Send(results.with_page(rows, complete)))
            }
            (State::Paging, LogReadResult::Page(PageResult::Page(page))) => {
                Ok(QueryStep::Send(results.with_page(page.rows, page.complete)))
            }
            (State::Paging | State::Probing(_), LogReadResult::Page(PageResult::NoSuchRow(_))) => {
                Err(Condition::ItemNotFound.into())
            }
            (State::Probing(filter), LogReadResult::Page(PageResult::Page(page))) => {
                let query = Self {
                    results,
                    state: State::Counting(page.rows.is_empty()),
                    count,
                };
                Ok(QueryStep::Ask(query, LogRead::Count(filter, count)))
            }
            (State::Counting(complete), LogReadResult::Count(number)) => {
                Ok(QueryStep::Send(results.with_count(number, count, complete)))
            }
            _ => Err(Condition::InternalServerError.into()),
        }
    }
}

/// Builds the page read for a query (§4.3).
fn page_query(query: &Query, bounds: Bounds, limits: &Limits) -> Result<PageQuery, StanzaError> {
    let end = match query.page.place {
        PagePosition::First | PagePosition::After(_) | PagePosition::Index(0) => End::Oldest,
        PagePosition::Before(_) | PagePosition::Last => End::Newest,
        PagePosition::Index(_) => return Err(Condition::FeatureNotImplemented.into()),
    };
    let size = match query.page.max {
        Some(max) => usize::try_from(max).unwrap_or(usize::MAX),
        None => limits.default_page,
    };
    let time = |time: i64| u64::try_from(time).unwrap_or(0);
    let mut filter = Filter {
        with: query.with.clone(),
        start: query.start.map(time),
        end: query.end.map(time),
    };
    if size == 0 {
        bounds.narrow(&mut filter);
    }
    Ok(PageQuery {
        filter,
        after: bounds.after.into_iter().flatten().max(),
        before: bounds.before.into_iter().flatten().min(),
        end,
        limit: size.min(limits.largest_page),
    })
}

/// Requests a page. If the client wants only the count (XEP-0059 §2.7), requests one row to see whether any match.
fn page_or_probe(page: PageQuery) -> (State, LogRead) {
    if page.limit == 0 {
        let filter = page.filter.clone();
        (
            State::Probing(filter),
            LogRead::Page(PageQuery { limit: 1, ..page }),
        )
    } else {
        (State::Paging, LogRead::Page(page))
    }
}

/// Selects a page from rows named by id, deduplicated and in archive order. Also returns whether it is complete.
fn select(mut rows: Vec<Row>, page: &PageQuery) -> (Vec<Row>, bool) {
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
        End::Oldest => rows.truncate(page.limit),
        End::Newest => drop(rows.drain(..rows.len().saturating_sub(page.limit))),
    }
    (rows, complete)
}

/// Returns the rows, or `item-not-found` if one is missing.
fn all_there(rows: Vec<Option<Row>>) -> Result<Vec<Row>, StanzaError> {
    let rows: Option<Vec<_>> = rows.into_iter().collect();
    rows.ok_or_else(|| Condition::ItemNotFound.into())
}

/// Parses a row id. A malformed id gets `item-not-found`.
fn row_id(text: &str) -> Result<RowId, StanzaError> {
    text.parse().map_err(|_| Condition::ItemNotFound.into())
}

// === impl IdLookup ===

impl IdLookup {
    fn new(ids: impl Iterator<Item = RowId>, wanted: usize, page: PageQuery) -> Box<Self> {
        Box::new(Self {
            ids: ids.collect(),
            found: Vec::new(),
            wanted,
            page,
        })
    }

    /// Requests the remaining ids.
    fn look(self: Box<Self>) -> (State, LogRead) {
        let question = LogRead::Rows(self.ids.clone());
        (State::Checking(self), question)
    }

    /// Consumes the rows for a prefix of the ids. Returns whether a single read returned all rows.
    fn take(&mut self, rows: Vec<Option<Row>>) -> Result<bool, StanzaError> {
        let rows = all_there(rows)?;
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

// === impl Bounds ===

impl Bounds {
    /// The bounds of the form (§4.1.3) and of the page (§4.3.2).
    fn of(query: &Query) -> Result<Self, StanzaError> {
        let id = |text: &Option<Box<str>>| text.as_deref().map(row_id).transpose();
        let (mut after, mut before) = (None, None);
        match &query.page.place {
            PagePosition::After(id) => after = Some(row_id(id)?),
            PagePosition::Before(id) => before = Some(row_id(id)?),
            PagePosition::First | PagePosition::Last | PagePosition::Index(_) => {}
        }
        Ok(Self {
            after: [id(&query.after_id)?, after],
            before: [id(&query.before_id)?, before],
        })
    }

    fn all(self) -> impl Iterator<Item = RowId> {
        self.after.into_iter().chain(self.before).flatten()
    }

    /// Narrows a count's time filter to the form's id bounds. This also excludes rows from the same millisecond as
    /// a bound, which is allowed because a count may be approximate (XEP-0059 §2.7).
    fn narrow(self, filter: &mut Filter) {
        let ([after, _], [before, _]) = (self.after, self.before);
        let start = after.map(|id| id.time().saturating_add(1));
        filter.start = filter.start.max(start);
        let end = before.map(|id| id.time().saturating_sub(1));
        filter.end = filter.end.into_iter().chain(end).min();
    }

    /// Whether the page read itself checks that all bounds exist.
    fn are_covered_by(self, page: &PageQuery) -> bool {
        self.all()
            .all(|id| page.after == Some(id) || page.before == Some(id))
    }
}

// === impl Limits ===

impl Default for Limits {
    fn default() -> Self {
        Self {
            default_page: 50,
            largest_page: 250,
            ids: 250,
            count: 10_000,
        }
    }
}
