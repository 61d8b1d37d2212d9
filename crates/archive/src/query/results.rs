//! Result messages and metadata of an archive query (XEP-0313 §4.2, §4.3, §5).

use std::vec;

use rookery_stanza::payload::archive::{Extent, Finish, Mark, Metadata, Query, QueryResult};
use rookery_stanza::payload::delay::Delay;
use rookery_stanza::payload::forwarded::Forwarded;
use rookery_stanza::payload::result_set::{Ends, PagePosition, SetResult};
use rookery_stanza::{BareJid, Jid, Stanza};
use rookery_storage::message_log::{Row, RowId, Span};

use super::QueryParties;

/// Iterator over the result messages of a query, in order.
///
/// Messages are built lazily, so that sending can wait for a slow client. After the last one,
/// [`finish`](Self::finish) gives the payload of the IQ result.
#[derive(Debug)]
pub struct Results {
    archive: BareJid,
    asker: Jid,
    query_id: Option<Box<str>>,
    /// Send the page in reverse order (§4.3.4).
    flip: bool,
    /// Whether the client requested the page by index. Only index 0 is supported.
    is_by_index: bool,
    rows: vec::IntoIter<Row>,
    finish: Finish,
}

// === impl Results ===

impl Results {
    /// Creates empty results for a query.
    pub(super) fn new(query: Query, context: QueryParties<'_>) -> Self {
        Self {
            archive: context.archive.clone(),
            asker: context.asker.clone(),
            query_id: query.query_id,
            flip: query.flip,
            is_by_index: matches!(query.page.place, PagePosition::Index(_)),
            rows: Vec::new().into_iter(),
            finish: Finish::default(),
        }
    }

    /// Sets the page of messages, oldest first. Its first and last ids do not depend on the sending order (§4.3.4).
    pub(super) fn with_page(self, rows: Vec<Row>, complete: bool) -> Self {
        let ends = rows.first().zip(rows.last()).map(|(first, last)| Ends {
            first: first.id.to_string().into(),
            // Only a page requested by index reports its index (XEP-0059 §2.6).
            index: self.is_by_index.then_some(0),
            last: last.id.to_string().into(),
        });
        Self {
            rows: rows.into_iter(),
            finish: Finish {
                complete,
                unstable: false,
                page: SetResult { ends, count: None },
            },
            ..self
        }
    }

    /// Sets the number of matching messages, for a query that asks only for that. A count at the limit is omitted.
    pub(super) fn with_count(self, count: usize, limit: usize, complete: bool) -> Self {
        Self {
            finish: Finish {
                complete,
                unstable: false,
                page: SetResult {
                    ends: None,
                    count: (count < limit).then_some(count as u64),
                },
            },
            ..self
        }
    }

    /// The payload of the IQ result, which follows the last result message (§4).
    pub fn finish(&self) -> &Finish {
        &self.finish
    }

    /// Builds the result message that forwards one archived message to the requester (§4.2).
    fn message(&self, row: Row) -> Stanza {
        let result = QueryResult {
            query_id: self.query_id.clone(),
            id: row.id.to_string().into(),
            message: Forwarded {
                delay: Some(Delay {
                    from: None,
                    stamp: unix(row.received),
                    reason: None,
                }),
                stanza: row.payload,
            },
        };
        result
            .to_message()
            .with_from(self.archive.to_jid())
            .with_to(self.asker.clone())
    }
}

impl Iterator for Results {
    type Item = Stanza;

    fn next(&mut self) -> Option<Stanza> {
        let row = if self.flip {
            self.rows.next_back()
        } else {
            self.rows.next()
        };
        row.map(|row| self.message(row))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.rows.size_hint()
    }
}

impl ExactSizeIterator for Results {}

/// Builds the metadata of an archive from its first and last ids (§5).
pub fn metadata(span: Option<Span>) -> Metadata {
    let mark = |id: RowId| Mark {
        id: id.to_string().into(),
        timestamp: unix(id.time()),
    };
    Metadata {
        extent: span.map(|span| Extent {
            start: mark(span.first),
            end: mark(span.last),
        }),
    }
}

fn unix(time: u64) -> i64 {
    i64::try_from(time).unwrap_or(i64::MAX)
}
