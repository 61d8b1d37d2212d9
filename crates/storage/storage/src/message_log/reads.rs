//! Paged reads of a message log, built on [`MessageLog::scan`] and [`MessageLog::get`] so that all backends share
//! them.

use async_trait::async_trait;
use futures_util::future::try_join;
use rookery_stanza::BareJid;

use super::{
    ArchivePageDirection, ArchivePageQuery, ArchivePageResult, ArchivedMessagePage,
    MAX_SEARCH_SCAN, MessageIdDigest, MessageLog, MessageLogScan, MessageLogScanResult, MessageRow,
    MessageRowHeader, PAGE_BYTES, SearchText, StoredMessageId, StoredMessageSet,
};
use crate::error::StoreError;

/// How many messages a full-text search reads from the backend at a time.
const SEARCH_BATCH: usize = 250;

/// Paged reads, implemented for every [`MessageLog`].
///
/// A page ends when it has the requested number of messages, or when their total size reaches [`PAGE_BYTES`].
#[async_trait]
pub trait MessageLogPagingExt: MessageLog {
    /// Reads one page of an account's archive.
    async fn page(
        &self,
        account: &BareJid,
        query: ArchivePageQuery,
    ) -> Result<ArchivePageResult, StoreError> {
        let ArchivePageQuery {
            filter,
            after,
            before,
            end,
            limit,
        } = query;
        // The scan includes the cursor that it starts from, which saves the read that checks it.
        let (start, stop, after, before) = match end {
            ArchivePageDirection::Oldest => (after, before, after.and_then(just_below), before),
            ArchivePageDirection::Newest => (before, after, after, before.and_then(just_above)),
        };
        let scan = MessageLogScan::Archive {
            filter,
            after,
            before,
            end,
        };
        let missing = first_missing(self, account, Vec::from_iter(stop));
        let page = scan_page(self, account, scan, limit, start);
        let (mut missing, page) = try_join(missing, page).await?;
        let (mut rows, complete) = (page.rows, page.is_last);
        if rows.first().is_some_and(|row| Some(row.id) == start) {
            rows.remove(0);
        } else if missing.is_none() {
            // A cursor need not match the filter.
            missing = first_missing(self, account, Vec::from_iter(start)).await?;
        }
        if let Some(cursor) = missing {
            return Ok(ArchivePageResult::NoSuchRow(cursor));
        }
        if end == ArchivePageDirection::Newest {
            rows.reverse();
        }
        Ok(ArchivePageResult::Page(ArchivedMessagePage {
            rows,
            complete,
        }))
    }

    /// Reads one page of the archived messages whose body matches `text`.
    ///
    /// The page ends early after [`MAX_SEARCH_SCAN`] messages were read. Returns `None` if none of those matched.
    async fn search(
        &self,
        account: &BareJid,
        mut query: ArchivePageQuery,
        text: &SearchText,
    ) -> Result<Option<ArchivePageResult>, StoreError> {
        let cursors = query.after.into_iter().chain(query.before).collect();
        if let Some(cursor) = first_missing(self, account, cursors).await? {
            return Ok(Some(ArchivePageResult::NoSuchRow(cursor)));
        }
        let (mut rows, mut bytes, mut scanned) = (Vec::new(), 0, 0);
        let complete = 'page: loop {
            let scan = MessageLogScan::Archive {
                filter: query.filter.clone(),
                after: query.after,
                before: query.before,
                end: query.end,
            };
            let batch = self.scan_by_words(account, scan, text.words(), SEARCH_BATCH, PAGE_BYTES);
            let batch = batch.await?;
            let last = batch.rows.last().map(|row| row.id);
            scanned += batch.rows.len();
            for row in batch.rows {
                if !text.matches(&row.payload) {
                    continue;
                }
                if rows.len() == query.limit || bytes >= PAGE_BYTES {
                    break 'page false;
                }
                bytes += row.payload.len();
                rows.push(row);
            }
            if batch.is_last || last.is_none() {
                break true;
            }
            if scanned >= MAX_SEARCH_SCAN {
                if rows.is_empty() {
                    return Ok(None);
                }
                break false;
            }
            match query.end {
                ArchivePageDirection::Oldest => query.after = last,
                ArchivePageDirection::Newest => query.before = last,
            }
        };
        rows.sort_by_key(|row| row.id);
        let page = ArchivedMessagePage { rows, complete };
        Ok(Some(ArchivePageResult::Page(page)))
    }

    /// Reads one page of undelivered messages, oldest first, starting after the id `after`.
    async fn read_owed(
        &self,
        account: &BareJid,
        after: Option<StoredMessageId>,
        limit: usize,
    ) -> Result<Vec<MessageRow>, StoreError> {
        let page = scan_page(self, account, MessageLogScan::Owed { after }, limit, None);
        Ok(page.await?.rows)
    }

    /// Lists the headers of up to `limit` undelivered messages (XEP-0013 §2.3). Unlike a page of messages, the list
    /// has no size limit in bytes.
    async fn list_owed(
        &self,
        account: &BareJid,
        after: Option<StoredMessageId>,
        limit: usize,
    ) -> Result<Vec<MessageRowHeader>, StoreError> {
        let mut headers: Vec<MessageRowHeader> = Vec::new();
        loop {
            let after = headers.last().map(|header| header.id).or(after);
            let page = scan_page(
                self,
                account,
                MessageLogScan::Owed { after },
                limit - headers.len(),
                None,
            );
            let MessageLogScanResult { rows, is_last } = page.await?;
            let is_last = is_last || rows.is_empty();
            headers.extend(rows.into_iter().map(MessageRow::into_header));
            if is_last || headers.len() == limit {
                return Ok(headers);
            }
        }
    }

    /// Reads the archived messages with these ids, in the given order; `None` for a missing one. The result ends early
    /// when a page is full.
    async fn rows(
        &self,
        account: &BareJid,
        ids: Vec<StoredMessageId>,
    ) -> Result<Vec<Option<MessageRow>>, StoreError> {
        get_page(self, account, StoredMessageSet::Archived, &ids).await
    }

    /// Reads the undelivered messages with these ids, in the given order; `None` for a missing one.
    /// The result ends early when a page is full.
    async fn owed_rows(
        &self,
        account: &BareJid,
        ids: Vec<StoredMessageId>,
    ) -> Result<Vec<Option<MessageRow>>, StoreError> {
        get_page(self, account, StoredMessageSet::Owed, &ids).await
    }

    /// Finds up to `limit` archived messages by the hash of their `id` attribute (`origin`), newest
    /// first. Hashes can collide, so the caller must check each message's `id`.
    async fn by_origin(
        &self,
        account: &BareJid,
        with: &BareJid,
        origin: MessageIdDigest,
        limit: usize,
    ) -> Result<Vec<MessageRow>, StoreError> {
        let with = with.clone();
        let scan = self.scan(
            account,
            MessageLogScan::Origin { with, origin },
            limit,
            usize::MAX,
        );
        Ok(scan.await?.rows)
    }
}

impl<L: MessageLog + ?Sized> MessageLogPagingExt for L {}

/// The highest id with a lower sort key.
fn just_below(id: StoredMessageId) -> Option<StoredMessageId> {
    let order = id.order().checked_sub(1)?;
    Some(StoredMessageId::from_halves(order, u64::MAX))
}

/// The lowest id with a higher sort key.
fn just_above(id: StoredMessageId) -> Option<StoredMessageId> {
    Some(StoredMessageId::from_halves(id.order().checked_add(1)?, 0))
}

/// Repeats a scan of the message log until a page is full or no message is left. If the first message is `cursor`, it
/// counts towards neither limit.
async fn scan_page<L: MessageLog + ?Sized>(
    log: &L,
    account: &BareJid,
    mut scan: MessageLogScan,
    mut limit: usize,
    mut cursor: Option<StoredMessageId>,
) -> Result<MessageLogScanResult, StoreError> {
    let (mut rows, mut bytes) = (Vec::new(), 0);
    let is_last = 'page: loop {
        let wanted = (limit - rows.len()).saturating_add(cursor.is_some().into());
        let batch = log.scan(account, scan.clone(), wanted, PAGE_BYTES - bytes);
        let batch = batch.await?;
        let last = batch.rows.last().map(|row| row.id);
        for row in batch.rows {
            if cursor.take() == Some(row.id) {
                limit = limit.saturating_add(1);
            } else if rows.len() == limit || bytes >= PAGE_BYTES {
                break 'page false;
            } else {
                bytes += row.payload.len();
            }
            rows.push(row);
        }
        if batch.is_last || last.is_none() || rows.len() == limit || bytes >= PAGE_BYTES {
            break batch.is_last;
        }
        match &mut scan {
            MessageLogScan::Archive {
                before,
                end: ArchivePageDirection::Newest,
                ..
            } => *before = last,
            MessageLogScan::Archive { after, .. } | MessageLogScan::Owed { after } => *after = last,
            MessageLogScan::Origin { .. } => break false,
        }
    };
    Ok(MessageLogScanResult { rows, is_last })
}

/// Reads the messages with these ids, in the given order, until a page is full.
async fn get_page<L: MessageLog + ?Sized>(
    log: &L,
    account: &BareJid,
    set: StoredMessageSet,
    ids: &[StoredMessageId],
) -> Result<Vec<Option<MessageRow>>, StoreError> {
    let (mut rows, mut bytes) = (Vec::new(), 0);
    while bytes < PAGE_BYTES
        && let Some(rest @ [_, ..]) = ids.get(rows.len()..)
    {
        let batch = log.get(account, set, rest, PAGE_BYTES - bytes).await?;
        if batch.is_empty() {
            let why = "the store returned no result for any requested id";
            return Err(StoreError::Corrupt(why.to_owned()));
        }
        for row in batch {
            if bytes < PAGE_BYTES {
                bytes += row.as_ref().map_or(0, |row| row.payload.len());
                rows.push(row);
            }
        }
    }
    Ok(rows)
}

/// Returns the first of these message ids that is not in the archive.
async fn first_missing<L: MessageLog + ?Sized>(
    log: &L,
    account: &BareJid,
    ids: Vec<StoredMessageId>,
) -> Result<Option<StoredMessageId>, StoreError> {
    for id in ids {
        let found = log
            .get(account, StoredMessageSet::Archived, &[id], PAGE_BYTES)
            .await?;
        if found.iter().all(Option::is_none) {
            return Ok(Some(id));
        }
    }
    Ok(None)
}
