//! Queries by receive time, which is the timestamp that clients see.
//!
//! Messages are ordered by id, and each id contains a timestamp that never decreases. If the clock
//! is set back, or the account moves to a node with a slow clock, that timestamp is later than the
//! message's receive time. The largest such difference is stored in milliseconds in the account's
//! Redis hash `home`, and queries by time extend their id range by it.

use redis::cmd;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, MessageRetention, PAGE_BYTES, StoredMessageId,
};

use super::archive::{ArchiveStreamEntry, MessageSortKeyRange};
use crate::keys::RedisKeyBuilder;
use crate::reply;
use crate::store::RedisStore;

impl RedisStore {
    /// Reads how far, at most, the timestamp in a message's id is ahead of its receive time, in milliseconds. Returns 0
    /// if `filter` has no time bounds, because only time filters need the value.
    pub(super) async fn max_id_lead(
        &self,
        keys: &RedisKeyBuilder,
        filter: &ArchiveFilter,
    ) -> Result<u64, StoreError> {
        if filter.start.is_none() && filter.end.is_none() {
            return Ok(0);
        }
        let mut command = cmd("HGET");
        command.arg(keys.key("home")).arg("ahead");
        reply::stored_number(reply::one(
            self.dispatcher.read(keys, vec![command]).await?,
        )?)
    }

    /// Reads one page of up to `limit` archived messages that match `filter`, oldest or newest first. The returned flag
    /// is `true` if no more matching messages remain.
    pub(super) async fn read_matching(
        &self,
        keys: &RedisKeyBuilder,
        filter: &ArchiveFilter,
        mut range: MessageSortKeyRange,
        end: ArchivePageDirection,
        limit: usize,
    ) -> Result<(Vec<ArchiveStreamEntry>, bool), StoreError> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        while !range.is_empty() {
            // Read one extra message to find out whether there are more.
            let most = limit.saturating_sub(page.len()).saturating_add(1);
            let some = Box::pin(self.read_range(keys, filter.with.as_ref(), range, end, most));
            let (some, complete) = some.await?;
            let Some(last) = some.last() else {
                return Ok((page, complete));
            };
            range = range.beyond(last.order, end);
            for row in some {
                if !was_received(filter, row.stored.received) {
                    continue;
                }
                if page.len() == limit || bytes >= PAGE_BYTES {
                    return Ok((page, false));
                }
                bytes += row.stored.payload.len();
                page.push(row);
            }
            if complete {
                break;
            }
        }
        Ok((page, true))
    }

    /// Counts the matching messages in an id range, up to `limit`, by reading each one.
    pub(super) async fn count_matching(
        &self,
        keys: &RedisKeyBuilder,
        filter: &ArchiveFilter,
        mut range: MessageSortKeyRange,
        limit: usize,
    ) -> Result<usize, StoreError> {
        let mut count = 0;
        while count < limit {
            let some = self.read_matching(
                keys,
                filter,
                range,
                ArchivePageDirection::Oldest,
                limit - count,
            );
            let (some, complete) = some.await?;
            count += some.len();
            match some.last() {
                Some(last) if !complete => {
                    range = range.beyond(last.order, ArchivePageDirection::Oldest);
                }
                _ => break,
            }
        }
        Ok(count)
    }

    /// Finds up to `limit` archived messages that have expired, and returns whether there are more.
    pub(super) async fn expired_archive_rows(
        &self,
        keys: &RedisKeyBuilder,
        retention: MessageRetention,
        ahead: u64,
        limit: usize,
    ) -> Result<(Vec<ArchiveStreamEntry>, bool), StoreError> {
        let Some(end) = expiry_cutoff(retention.now, retention.max_archived_age) else {
            return Ok((Vec::new(), false));
        };
        let filter = ArchiveFilter {
            end: Some(end),
            ..ArchiveFilter::default()
        };
        let range = MessageSortKeyRange::with_lead(&filter, ahead);
        let old = self.read_matching(keys, &filter, range, ArchivePageDirection::Oldest, limit);
        let (old, complete) = old.await?;
        Ok((old, !complete))
    }

    /// Finds the ids of up to `limit` undelivered messages that have expired.
    pub(super) async fn expired_owed_rows(
        &self,
        account: &BareJid,
        retention: MessageRetention,
        ahead: u64,
        limit: usize,
    ) -> Result<Vec<StoredMessageId>, StoreError> {
        let (mut found, mut after) = (Vec::new(), None);
        let Some(end) = expiry_cutoff(retention.now, retention.max_owed_age) else {
            return Ok(found);
        };
        while found.len() < limit {
            let (some, _) = self
                .read_owed_page(account, after, limit, PAGE_BYTES)
                .await?;
            let old = some.iter().filter(|row| row.received <= end);
            found.extend(old.map(|row| row.id));
            after = some.last().map(|row| row.id);
            if after.is_none_or(|last| last.time() > end.saturating_add(ahead)) {
                break;
            }
        }
        Ok(found)
    }
}

/// Computes the expiry cutoff for the maximum age `age`: messages received at or before the
/// returned time have expired at time `now`.
fn expiry_cutoff(now: u64, age: u64) -> Option<u64> {
    now.saturating_sub(age).checked_sub(1)
}

/// Whether a receive time is within the filter's bounds.
fn was_received(filter: &ArchiveFilter, then: u64) -> bool {
    filter.start.is_none_or(|start| start <= then) && filter.end.is_none_or(|end| then <= end)
}
