//! Shows the messages of subscribed rooms in the subscriber's own archive, in MUC/Sub wrappers.

use std::fmt;

use futures_util::future::try_join_all;
use rookery_stanza::payload::forwarded::ForwardedStanza;
use rookery_stanza::payload::mucsub::EventNode;
use rookery_stanza::{BareJid, Jid, StoredMessageId};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, ArchivePageQuery, ArchivePageResult, ArchiveRange,
    ArchivedMessagePage, MAX_SEARCH_SCAN, MergedPage, MessageLog, MessageLogPagingExt as _,
    MessageRow, PAGE_BYTES, SearchText,
};

use super::Subscription;
use crate::query::{ArchiveStoreRead, ArchiveStoreReadResult};

/// Messages in each further read, once the first one has not filled the page.
const SCAN_ROWS: usize = 1000;
/// Maximum archives that are counted at a time.
const CONCURRENT_COUNTS: usize = 8;

/// An account's archive, merged by id with those of its subscribed rooms.
#[derive(Clone, Copy)]
pub struct SubscribedArchives<'a> {
    /// The message logs.
    pub log: &'a dyn MessageLog,
    /// The subscriber.
    pub account: &'a BareJid,
    /// The account's subscriptions.
    pub subscriptions: &'a [Subscription],
    /// Whether the account has blocked an occupant.
    pub is_blocked: &'a (dyn Fn(&Jid) -> bool + Sync),
}

impl SubscribedArchives<'_> {
    pub(crate) async fn read(
        &self,
        read: ArchiveStoreRead,
    ) -> Result<ArchiveStoreReadResult, StoreError> {
        let (query, text) = match read {
            ArchiveStoreRead::Rows(ids) => {
                return self.rows(ids).await.map(ArchiveStoreReadResult::Rows);
            }
            ArchiveStoreRead::Count(filter, limit) => {
                return self
                    .count(filter, limit)
                    .await
                    .map(ArchiveStoreReadResult::Count);
            }
            ArchiveStoreRead::Page(query) => (query, None),
            ArchiveStoreRead::Search(query, text) => (query, Some(text)),
        };
        // Any plausible cursor is accepted. It may be from a room that the account no longer follows.
        if let Some(cursor) = query
            .after
            .max(query.before)
            .filter(|it| !is_plausible(*it))
        {
            return Ok(ArchiveStoreReadResult::Page(ArchivePageResult::NoSuchRow(
                cursor,
            )));
        }
        let page = self.page(query, text.as_deref()).await?;
        Ok(if page.rows.is_empty() && !page.complete {
            ArchiveStoreReadResult::SearchLimitReached
        } else {
            ArchiveStoreReadResult::Page(ArchivePageResult::Page(page))
        })
    }

    /// The subscriptions whose wrappers match the filter's correspondent.
    fn matching(&self, filter: &ArchiveFilter) -> Vec<&Subscription> {
        self.subscriptions
            .iter()
            .filter(|it| it.is_archived && filter.matches(it.room.as_jid()))
            .collect()
    }

    /// The ranges of `rooms`, and lastly that of the account's own archive.
    fn ranges(&self, rooms: &[&Subscription], query: &ArchivePageQuery) -> Vec<ArchiveRange> {
        let own = ArchiveRange {
            owner: self.account.clone(),
            filter: query.filter.clone(),
            after: query.after,
            before: query.before,
            with_undelivered: false,
        };
        let of_rooms = rooms.iter().map(|it| {
            let ArchiveRange {
                owner,
                after,
                before,
                ..
            } = it.range_after(0);
            ArchiveRange {
                owner,
                filter: ArchiveFilter {
                    with: None,
                    ..query.filter
                },
                after: after.max(query.after),
                before: before.into_iter().chain(query.before).min(),
                with_undelivered: false,
            }
        });
        of_rooms.chain([own]).collect()
    }

    /// Reads a page. Its cursors need not be the ids of messages.
    ///
    /// # Errors
    /// The store fails.
    pub async fn page(
        &self,
        mut query: ArchivePageQuery,
        text: Option<&SearchText>,
    ) -> Result<ArchivedMessagePage, StoreError> {
        let (rooms, mut rows) = (self.matching(&query.filter), Vec::new());
        let (mut bytes, mut scanned) = (0, 0);
        let complete = 'page: loop {
            let (ranges, limit) = (
                self.ranges(&rooms, &query),
                if scanned == 0 { query.limit } else { SCAN_ROWS },
            );
            let found = MergedPage::read(self.log, &ranges, query.end, limit, PAGE_BYTES).await?;
            scanned += found.rows.len();
            for (index, row) in found.rows {
                if rows.len() >= query.limit || bytes >= PAGE_BYTES {
                    break 'page false;
                }
                match query.end {
                    ArchivePageDirection::Oldest => query.after = Some(row.id),
                    ArchivePageDirection::Newest => query.before = Some(row.id),
                }
                let row = match rooms.get(index) {
                    _ if text.is_some_and(|it| !it.matches(&row.payload)) => None,
                    Some(subscription) => self.wrap(subscription, row),
                    None => Some(row),
                };
                bytes += row.as_ref().map_or(0, |it| it.payload.len());
                rows.extend(row);
            }
            let is_last = !found.has_more.contains(&true);
            if is_last
                || rows.len() >= query.limit
                || bytes >= PAGE_BYTES
                || scanned >= MAX_SEARCH_SCAN
            {
                break is_last;
            }
        };
        rows.sort_by_key(|row: &MessageRow| row.id);
        Ok(ArchivedMessagePage { rows, complete })
    }

    fn wrap(&self, subscription: &Subscription, row: MessageRow) -> Option<MessageRow> {
        let message = subscription
            .message(&row)
            .filter(|it| !it.from.as_ref().is_some_and(self.is_blocked))?;
        let wrapper =
            EventNode::of_message(&message).wrap(&message, &row.archive_id(), self.account);
        Some(MessageRow {
            with: subscription.room.to_jid(),
            payload: ForwardedStanza::new(&wrapper).stanza,
            foreign_id: None,
            ..row
        })
    }

    /// Reads messages by id, up to the first that is missing.
    async fn rows(&self, ids: Vec<StoredMessageId>) -> Result<Vec<Option<MessageRow>>, StoreError> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for (mut row, id) in self
            .log
            .rows(self.account, ids.clone())
            .await?
            .into_iter()
            .zip(ids)
        {
            if row.is_none() && is_plausible(id) {
                let beside = |salt| Some(StoredMessageId::from_halves(id.order(), salt));
                let (after, before) = (
                    beside(id.salt().saturating_sub(1)),
                    beside(id.salt().saturating_add(1)),
                );
                let query = ArchivePageQuery {
                    after,
                    before,
                    limit: 1,
                    ..ArchivePageQuery::default()
                };
                row = self.page(query, None).await?.rows.pop();
            }
            bytes += row.as_ref().map_or(PAGE_BYTES, |it| it.payload.len());
            rows.push(row);
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(rows)
    }

    /// The count includes the messages of other nodes and of blocked occupants, which XEP-0059 §2.7 allows.
    async fn count(&self, filter: ArchiveFilter, limit: usize) -> Result<usize, StoreError> {
        let mut total = self.log.count(self.account, filter.clone(), limit).await?;
        for rooms in self.matching(&filter).chunks(CONCURRENT_COUNTS) {
            if total >= limit {
                break;
            }
            let counts = rooms.iter().map(|it| {
                let time = |order| StoredMessageId::from_halves(order, 0).time();
                let start = filter.start.max(Some(time(it.since)));
                let end = filter.end.into_iter().chain([time(it.until)]).min();
                self.log.count(
                    &it.room,
                    ArchiveFilter {
                        with: None,
                        start,
                        end,
                    },
                    limit - total,
                )
            });
            total += try_join_all(counts).await?.into_iter().sum::<usize>();
        }
        Ok(total.min(limit))
    }
}

fn is_plausible(id: StoredMessageId) -> bool {
    id.order() < StoredMessageId::order_at(u64::MAX)
}

impl fmt::Debug for SubscribedArchives<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SubscribedArchives")
            .field("account", self.account)
            .finish_non_exhaustive()
    }
}
