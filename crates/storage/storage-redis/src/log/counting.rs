//! Counting of archived messages that match a filter.

use redis::cmd;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{ArchiveFilter, ArchivePageDirection};

use super::archive::{INDEX_PAGE_SIZE, MessageSortKeyRange};
use super::place;
use crate::keys::RedisKeyBuilder;
use crate::reply;
use crate::store::RedisStore;

impl RedisStore {
    /// Counts the archived messages that match `filter`, up to `limit`.
    pub(super) async fn archive_count(
        &self,
        account: &BareJid,
        filter: &ArchiveFilter,
        limit: usize,
    ) -> Result<usize, StoreError> {
        let keys = self.dispatcher.keys(account);
        let ahead = self.max_id_lead(&keys, filter).await?;
        let range = MessageSortKeyRange::with_lead(filter, ahead);
        if ahead == 0 {
            return self.count_in(&keys, filter, range, limit).await;
        }
        // The timestamp in a message's id can be up to `ahead` ms later than its receive time. So
        // messages near either end of the time range must be read to see whether they match. Those
        // in the middle (`sure`) can be counted by id alone.
        let start = filter.start.map(|start| start.saturating_add(ahead));
        let sure = MessageSortKeyRange::of(&ArchiveFilter {
            start,
            ..filter.clone()
        });
        if sure.is_empty() {
            return self.count_matching(&keys, filter, range, limit).await;
        }
        let mut count = self.count_in(&keys, filter, sure, limit).await?;
        let beside = [
            range.beyond(sure.from, ArchivePageDirection::Newest),
            range.beyond(sure.to, ArchivePageDirection::Oldest),
        ];
        for range in beside {
            let left = limit - count;
            count += self.count_matching(&keys, filter, range, left).await?;
        }
        Ok(count)
    }

    /// Counts the archived messages in an id range, optionally by correspondent, up to `limit`.
    async fn count_in(
        &self,
        keys: &RedisKeyBuilder,
        filter: &ArchiveFilter,
        range: MessageSortKeyRange,
        limit: usize,
    ) -> Result<usize, StoreError> {
        if range.is_empty() {
            return Ok(0);
        }
        let everything = filter.start.is_none() && filter.end.is_none();
        let command = match &filter.with {
            Some(with) if with.is_full() => {
                let mut count = 0;
                self.visit_index(keys, with, range, ArchivePageDirection::Oldest, |_| {
                    count += 1;
                    count < limit
                })
                .await?;
                return Ok(count.min(limit));
            }
            Some(with) => {
                let (from, to) = range.of_index(&with.bare());
                let mut command = cmd("ZLEXCOUNT");
                command.arg(keys.key("index")).arg(from).arg(to);
                let count = reply::int(&self.query_index(keys, command).await?)?;
                return Ok(usize::try_from(count).unwrap_or(usize::MAX).min(limit));
            }
            None if everything => {
                let mut command = cmd("XLEN");
                command.arg(keys.key("rows"));
                command
            }
            None => return self.count_between(keys, range, limit).await,
        };
        let count = reply::int(&reply::one(
            self.dispatcher.read(keys, vec![command]).await?,
        )?)?;
        Ok(usize::try_from(count).unwrap_or(usize::MAX).min(limit))
    }

    /// Counts the archived messages in an id range by scanning them: Redis cannot count a range of a stream.
    async fn count_between(
        &self,
        keys: &RedisKeyBuilder,
        mut range: MessageSortKeyRange,
        limit: usize,
    ) -> Result<usize, StoreError> {
        let mut count = 0;
        while count < limit && !range.is_empty() {
            let some = INDEX_PAGE_SIZE.min(limit - count);
            let mut command = self.dispatcher.scripts.count.call(&[keys.key("rows")]);
            command.arg(place::stream_id(range.from));
            command.arg(place::stream_id(range.to)).arg(some);
            let answer = reply::one(self.dispatcher.read(keys, vec![command]).await?)?;
            let [found, last] = reply::exactly(reply::list(answer)?)?;
            let found = usize::try_from(reply::int(&found)?).unwrap_or(usize::MAX);
            count += found;
            if found < some {
                break;
            }
            range.from = place::order(&reply::text(last)?)?.saturating_add(1);
        }
        Ok(count)
    }
}
