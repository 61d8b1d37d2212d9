//! Payload replacement, retention, and erasure of a whole message log.

use std::collections::BTreeMap;

use redis::cmd;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, ForeignArchiveId, MessageRetention, RetentionOutcome,
    StoredMessageId,
};

use super::archive::{ArchiveStreamEntry, MessageSortKeyRange, parse_rows};
use super::place;
use crate::directory::{self, AccountListKind};
use crate::queue::FullQueuePolicy;
use crate::reply;
use crate::store::RedisStore;

/// What retention does to one stored message.
#[derive(Debug, Default)]
struct RetentionAction {
    /// Set if the message is to be removed from the archive. Holds the message's entry in the
    /// per-correspondent index.
    unarchive: Option<String>,
    /// Whether to stop trying to deliver the message, because no client has received it within the maximum age.
    stop_delivery: bool,
    /// The foreign id of a message that is removed from the archive.
    foreign_id: Option<ForeignArchiveId>,
}

impl RetentionAction {
    fn unarchive(row: ArchiveStreamEntry) -> Self {
        Self {
            unarchive: Some(place::index_entry(
                &row.stored.with,
                row.order,
                row.stored.origin,
            )),
            stop_delivery: false,
            foreign_id: row.stored.foreign_id,
        }
    }
}

impl RedisStore {
    /// Replaces the payload of a stored message. Returns whether the message exists.
    pub(super) async fn replace_payload(
        &self,
        account: &BareJid,
        row: StoredMessageId,
        payload: &[u8],
    ) -> Result<bool, StoreError> {
        let keys = self.dispatcher.keys(account);
        let is_archived = self.are_archived(&keys, &[row]).await?.contains(&true);
        if !is_archived
            && self
                .read_owed_by_ids(account, &[row], 1)
                .await?
                .iter()
                .all(Option::is_none)
        {
            return Ok(false);
        }
        let names = ["rows", "owed", "replaced"].map(|name| keys.key(name));
        let mut command = self.dispatcher.scripts.replace.call(&names);
        command
            .arg(row.to_string())
            .arg(place::stream_id(row.order()))
            .arg(payload);
        let answer = reply::one(
            self.dispatcher
                .write(&keys, vec![command], FullQueuePolicy::Reject)
                .await?,
        )?;
        Ok(reply::int(&answer)? == 1)
    }

    /// Runs one step of retention on an account's message log.
    pub(super) async fn trim_log(
        &self,
        account: &BareJid,
        retention: MessageRetention,
        limit: usize,
    ) -> Result<RetentionOutcome, StoreError> {
        let (fates, more) = Box::pin(self.plan_retention(account, retention, limit)).await?;
        self.apply_retention(account, fates, limit, more).await
    }

    /// Takes messages out of the archive, and returns how many were in it.
    pub(super) async fn unarchive_rows(
        &self,
        account: &BareJid,
        ids: &[StoredMessageId],
    ) -> Result<usize, StoreError> {
        let (keys, mut fates) = (self.dispatcher.keys(account), BTreeMap::new());
        for id in ids {
            let only = MessageSortKeyRange {
                from: id.order(),
                to: id.order(),
            };
            let read = self.range_command(&keys, only, ArchivePageDirection::Oldest, 1);
            let (rows, _) =
                parse_rows(reply::one(self.dispatcher.read(&keys, vec![read]).await?)?)?;
            let found = rows.into_iter().find(|it| it.id() == *id);
            fates.extend(found.map(|it| (*id, RetentionAction::unarchive(it))));
        }
        Ok(self
            .apply_retention(account, fates, ids.len(), false)
            .await?
            .removed)
    }

    async fn apply_retention(
        &self,
        account: &BareJid,
        mut fates: BTreeMap<StoredMessageId, RetentionAction>,
        limit: usize,
        more: bool,
    ) -> Result<RetentionOutcome, StoreError> {
        let keys = self.dispatcher.keys(account);
        let names =
            ["rows", "index", "owed", "waiting", "replaced", "foreign"].map(|name| keys.key(name));
        let mut command = self.dispatcher.scripts.trim.call(&names);
        let mut some = 0;
        while some < limit
            && let Some((id, fate)) = fates.pop_first()
        {
            command
                .arg(id.to_string())
                .arg(place::stream_id(id.order()))
                .arg(fate.unarchive.unwrap_or_default())
                .arg(u8::from(fate.stop_delivery))
                .arg(
                    fate.foreign_id
                        .as_ref()
                        .map_or("", ForeignArchiveId::as_str),
                );
            some += 1;
        }
        if some == 0 {
            return Ok(RetentionOutcome {
                has_more: more,
                ..RetentionOutcome::default()
            });
        }
        let answer = reply::one(
            self.dispatcher
                .write(&keys, vec![command], FullQueuePolicy::Reject)
                .await?,
        )?;
        let [removed, lost] = reply::exactly(reply::list(answer)?)?;
        let count =
            |value| Ok::<_, StoreError>(usize::try_from(reply::int(value)?).unwrap_or(usize::MAX));
        Ok(RetentionOutcome {
            removed: count(&removed)?,
            lost: count(&lost)?,
            has_more: more,
        })
    }

    /// Decides which of an account's oldest messages retention removes from the archive or stops
    /// delivering. Also returns whether more than `limit` messages are due.
    async fn plan_retention(
        &self,
        account: &BareJid,
        retention: MessageRetention,
        limit: usize,
    ) -> Result<(BTreeMap<StoredMessageId, RetentionAction>, bool), StoreError> {
        let (keys, some) = (self.dispatcher.keys(account), limit.saturating_add(1));
        let (mut length, mut owed) = (cmd("XLEN"), cmd("ZRANGEBYLEX"));
        length.arg(keys.key("rows"));
        let until = format!("({:016x}", retention.oldest_owed());
        owed.arg(keys.key("owed")).arg("-").arg(until);
        owed.arg("LIMIT").arg(0).arg(some);
        // Build the range of expired messages: the sort keys from 0 to `oldest - 1`. If `oldest` is
        // 0, nothing has expired, and the range is made empty (from 1 to 0).
        let oldest = retention.oldest_archived();
        let old = MessageSortKeyRange {
            from: u64::from(oldest == 0),
            to: oldest.saturating_sub(1),
        };
        let old = self.range_command(&keys, old, ArchivePageDirection::Oldest, some);
        let mut ahead = cmd("HGET");
        ahead.arg(keys.key("home")).arg("ahead");
        let asked = vec![length, owed, old, ahead];
        let [length, owed, old, ahead] = reply::exactly(self.dispatcher.read(&keys, asked).await?)?;
        let length = usize::try_from(reply::int(&length)?).unwrap_or(usize::MAX);
        let surplus = length.saturating_sub(retention.max_archived_rows);
        let (mut gone, left) = parse_rows(old)?;
        let mut more = left > 0;
        let ids = reply::list(owed)?.into_iter().map(reply::text);
        let mut owed: Vec<StoredMessageId> =
            ids.map(|id| place::id(&id?)).collect::<Result<_, _>>()?;
        let ahead = reply::stored_number(ahead)?;
        if ahead > 0 {
            // Some ids have a timestamp later than their message's receive time, for example
            // because the clock was set back. So find the expired messages by receive time, not by
            // id.
            (gone, more) = self
                .expired_archive_rows(&keys, retention, ahead, some)
                .await?;
            owed = self
                .expired_owed_rows(account, retention, ahead, some)
                .await?;
        }
        if surplus > gone.len() {
            let all = MessageSortKeyRange::of(&ArchiveFilter::default());
            let oldest =
                self.range_command(&keys, all, ArchivePageDirection::Oldest, surplus.min(some));
            let oldest = reply::one(self.dispatcher.read(&keys, vec![oldest]).await?)?;
            let (oldest, _) = parse_rows(oldest)?;
            more |= surplus > oldest.len();
            gone.extend(oldest);
        }
        let mut fates: BTreeMap<StoredMessageId, RetentionAction> = BTreeMap::new();
        for row in gone {
            fates.insert(row.id(), RetentionAction::unarchive(row));
        }
        for id in owed {
            fates.entry(id).or_default().stop_delivery = true;
        }
        let more = more || fates.len() > limit;
        Ok((fates, more))
    }

    /// Removes an account's message log with all its Redis keys.
    pub(super) async fn erase_log(&self, account: &BareJid) -> Result<(), StoreError> {
        let keys = self.dispatcher.keys(account);
        let mut command = cmd("UNLINK");
        for name in [
            "home", "rows", "index", "owed", "waiting", "replaced", "foreign", "seen:0", "seen:1",
        ] {
            command.arg(keys.key(name));
        }
        self.dispatcher
            .write(&keys, vec![command], FullQueuePolicy::Reject)
            .await?;
        directory::remove(&self.dispatcher, AccountListKind::Logs, account).await?;
        // A concurrent append may have recreated the message log. If so, add it back to its host's list of logs.
        let mut command = cmd("EXISTS");
        command.arg(keys.key("home"));
        let answer = reply::one(self.dispatcher.read(&keys, vec![command]).await?)?;
        if reply::int(&answer)? == 1 {
            directory::add(&self.dispatcher, AccountListKind::Logs, account).await?;
        }
        Ok(())
    }
}
