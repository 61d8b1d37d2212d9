//! Payload replacement, retention, and erasure of a whole message log.

use std::collections::BTreeMap;

use redis::cmd;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{End, Filter, Retention, RowId, Trimmed};

use super::archive::{OrderRange, some_of};
use super::place;
use crate::directory::{self, HostList};
use crate::queue::WhenFull;
use crate::reply;
use crate::store::RedisStore;

/// What retention does to one stored message.
#[derive(Debug, Default)]
struct TrimAction {
    /// The message's entry in the correspondent index, if the message is to be removed from the archive.
    unarchive: Option<String>,
    /// Whether to stop delivery: the message has waited too long for a client.
    give_up: bool,
}

impl RedisStore {
    /// Replaces the payload of a stored message. Returns whether the message exists.
    pub(super) async fn replace_payload(
        &self,
        account: &BareJid,
        row: RowId,
        payload: &[u8],
    ) -> Result<bool, StoreError> {
        let keys = self.wire.keys(account);
        let is_archived = self.are_archived(&keys, &[row]).await?.contains(&true);
        if !is_archived
            && self
                .owed_with(account, &[row], 1)
                .await?
                .iter()
                .all(Option::is_none)
        {
            return Ok(false);
        }
        let names = ["rows", "owed", "replaced"].map(|name| keys.key(name));
        let mut command = self.wire.scripts.replace.call(&names);
        command
            .arg(row.to_string())
            .arg(place::in_stream(row.order()))
            .arg(payload);
        let answer = reply::one(
            self.wire
                .write(&keys, vec![command], WhenFull::Refuse)
                .await?,
        )?;
        Ok(reply::int(&answer)? == 1)
    }

    /// Runs one step of retention on an account's message log.
    pub(super) async fn trim_log(
        &self,
        account: &BareJid,
        retention: Retention,
        limit: usize,
    ) -> Result<Trimmed, StoreError> {
        let keys = self.wire.keys(account);
        let (mut fates, more) = Box::pin(self.fates(account, retention, limit)).await?;
        let names = ["rows", "index", "owed", "waiting", "replaced"].map(|name| keys.key(name));
        let mut command = self.wire.scripts.trim.call(&names);
        let mut some = 0;
        while some < limit
            && let Some((id, fate)) = fates.pop_first()
        {
            command
                .arg(id.to_string())
                .arg(place::in_stream(id.order()))
                .arg(fate.unarchive.unwrap_or_default())
                .arg(u8::from(fate.give_up));
            some += 1;
        }
        if some == 0 {
            return Ok(Trimmed {
                more,
                ..Trimmed::default()
            });
        }
        let answer = reply::one(
            self.wire
                .write(&keys, vec![command], WhenFull::Refuse)
                .await?,
        )?;
        let [removed, lost] = reply::exactly(reply::list(answer)?)?;
        let count =
            |value| Ok::<_, StoreError>(usize::try_from(reply::int(value)?).unwrap_or(usize::MAX));
        Ok(Trimmed {
            removed: count(&removed)?,
            lost: count(&lost)?,
            more,
        })
    }

    /// Plans what retention does to the oldest messages. Also returns whether more than `limit` messages are affected.
    async fn fates(
        &self,
        account: &BareJid,
        retention: Retention,
        limit: usize,
    ) -> Result<(BTreeMap<RowId, TrimAction>, bool), StoreError> {
        let (keys, some) = (self.wire.keys(account), limit.saturating_add(1));
        let (mut length, mut owed) = (cmd("XLEN"), cmd("ZRANGEBYLEX"));
        length.arg(keys.key("rows"));
        let until = format!("({:016x}", retention.oldest_owed());
        owed.arg(keys.key("owed")).arg("-").arg(until);
        owed.arg("LIMIT").arg(0).arg(some);
        // All archived messages with a sort key below `oldest` have expired. If `oldest` is 0, the range is empty.
        let oldest = retention.oldest_archived();
        let old = OrderRange {
            from: u64::from(oldest == 0),
            to: oldest.saturating_sub(1),
        };
        let old = self.reading(&keys, old, End::Oldest, some);
        let mut ahead = cmd("HGET");
        ahead.arg(keys.key("home")).arg("ahead");
        let asked = vec![length, owed, old, ahead];
        let [length, owed, old, ahead] = reply::exactly(self.wire.read(&keys, asked).await?)?;
        let length = usize::try_from(reply::int(&length)?).unwrap_or(usize::MAX);
        let surplus = length.saturating_sub(retention.rows);
        let (mut gone, left) = some_of(old)?;
        let mut more = left > 0;
        let ids = reply::list(owed)?.into_iter().map(reply::text);
        let mut owed: Vec<RowId> = ids.map(|id| place::id(&id?)).collect::<Result<_, _>>()?;
        let ahead = reply::stored(ahead)?;
        if ahead > 0 {
            // Some ids are later than their message's receive time, so find the expired messages by receive time
            // instead.
            (gone, more) = self.too_old(&keys, retention, ahead, some).await?;
            owed = self
                .owed_for_too_long(account, retention, ahead, some)
                .await?;
        }
        if surplus > gone.len() {
            let all = OrderRange::of(&Filter::default());
            let oldest = self.reading(&keys, all, End::Oldest, surplus.min(some));
            let oldest = reply::one(self.wire.read(&keys, vec![oldest]).await?)?;
            let (oldest, _) = some_of(oldest)?;
            more |= surplus > oldest.len();
            gone.extend(oldest);
        }
        let mut fates: BTreeMap<RowId, TrimAction> = BTreeMap::new();
        for row in gone {
            let index = place::in_index(&row.stored.with, row.order, row.stored.origin);
            fates.entry(row.id()).or_default().unarchive = Some(index);
        }
        for id in owed {
            fates.entry(id).or_default().give_up = true;
        }
        let more = more || fates.len() > limit;
        Ok((fates, more))
    }

    /// Removes an account's message log with all its Redis keys.
    pub(super) async fn erase_log(&self, account: &BareJid) -> Result<(), StoreError> {
        let keys = self.wire.keys(account);
        let mut command = cmd("UNLINK");
        for name in [
            "home", "rows", "index", "owed", "waiting", "replaced", "seen:0", "seen:1",
        ] {
            command.arg(keys.key(name));
        }
        self.wire
            .write(&keys, vec![command], WhenFull::Refuse)
            .await?;
        directory::leave(&self.wire, HostList::Logs, account).await?;
        // A concurrent append may have recreated the message log, which must then be listed again.
        let mut command = cmd("EXISTS");
        command.arg(keys.key("home"));
        let answer = reply::one(self.wire.read(&keys, vec![command]).await?)?;
        if reply::int(&answer)? == 1 {
            directory::enter(&self.wire, HostList::Logs, account).await?;
        }
        Ok(())
    }
}
