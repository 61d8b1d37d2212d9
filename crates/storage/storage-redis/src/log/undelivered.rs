//! Reads the stored messages that await delivery (called *owed* in the code), and marks them as delivered.

use redis::{Cmd, Value};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{MessageLogScanResult, MessageRow, StoredMessageId};

use super::place;
use super::record::RedisMessageRow;
use crate::keys::RedisKeyBuilder;
use crate::queue::FullQueuePolicy;
use crate::reply;
use crate::store::RedisStore;

/// Maximum undelivered messages that one script call reads.
const MAX_SCAN: usize = 4096;

/// Maximum ids in one call of the confirm script. Lua's `unpack` fails at about 8000 values.
const MAX_CONFIRMED_PER_SCRIPT: usize = 1000;

impl RedisStore {
    /// Marks stored messages as delivered.
    pub(super) async fn confirm_rows(
        &self,
        account: &BareJid,
        rows: &[StoredMessageId],
    ) -> Result<(), StoreError> {
        if rows.is_empty() {
            return Ok(());
        }
        let keys = self.dispatcher.keys(account);
        let names = ["owed", "waiting", "replaced"].map(|name| keys.key(name));
        let commands = rows.chunks(MAX_CONFIRMED_PER_SCRIPT).map(|rows| {
            let mut command = self.dispatcher.scripts.confirm.call(&names);
            for row in rows {
                command.arg(row.to_string());
            }
            command
        });
        self.dispatcher
            .write(&keys, commands.collect(), FullQueuePolicy::Overfill)
            .await
            .map(drop)
    }

    /// Reads the first undelivered messages after the id `after`.
    pub(super) async fn scan_owed(
        &self,
        account: &BareJid,
        after: Option<StoredMessageId>,
        limit: usize,
        bytes: usize,
    ) -> Result<MessageLogScanResult, StoreError> {
        // Ask for one extra message to find out whether more follow.
        let wanted = limit.saturating_add(1).min(MAX_SCAN);
        let (mut rows, left) = self.read_owed_page(account, after, wanted, bytes).await?;
        let is_last = left == 0 && rows.len() < wanted;
        rows.truncate(limit);
        Ok(MessageLogScanResult { rows, is_last })
    }

    /// Reads up to `limit` undelivered messages in order, and stops early after about `bytes`
    /// bytes. Also returns how many messages were left unread because of the byte limit.
    pub(super) async fn read_owed_page(
        &self,
        account: &BareJid,
        after: Option<StoredMessageId>,
        limit: usize,
        bytes: usize,
    ) -> Result<(Vec<MessageRow>, usize), StoreError> {
        let keys = self.dispatcher.keys(account);
        let mut command = self.owed_command(&keys);
        // Build the lexicographic lower bound that excludes the message `after`. Ids are stored in hex and start with
        // their sort key, so that key followed by `g` sorts just after the message's id.
        let from = after.map_or_else(
            || "-".to_owned(),
            |after| format!("({:016x}g", after.order()),
        );
        command.arg("page").arg(bytes).arg(from).arg(limit);
        read(reply::one(
            self.dispatcher.read(&keys, vec![command]).await?,
        )?)
    }

    /// Total size of the undelivered messages' records, in bytes.
    pub(super) async fn owed_size(&self, account: &BareJid) -> Result<u64, StoreError> {
        let keys = self.dispatcher.keys(account);
        let mut command = self.owed_command(&keys);
        command.arg("size");
        reply::int(&reply::one(
            self.dispatcher.read(&keys, vec![command]).await?,
        )?)
    }

    /// Reads the undelivered messages with these ids, in the given order, up to `bytes`.
    pub(super) async fn read_owed_by_ids(
        &self,
        account: &BareJid,
        ids: &[StoredMessageId],
        bytes: usize,
    ) -> Result<Vec<Option<MessageRow>>, StoreError> {
        let keys = self.dispatcher.keys(account);
        let mut command = self.owed_command(&keys);
        command.arg("ids").arg(bytes);
        for id in ids {
            command.arg(id.to_string());
        }
        let answer = reply::one(self.dispatcher.read(&keys, vec![command]).await?)?;
        let (rows, left) = read(answer)?;
        let found = |id: &StoredMessageId| rows.iter().find(|row| row.id == *id).cloned();
        Ok(ids
            .iter()
            .take(ids.len().saturating_sub(left))
            .map(found)
            .collect())
    }

    fn owed_command(&self, keys: &RedisKeyBuilder) -> Cmd {
        let names = ["owed", "rows", "waiting", "replaced"].map(|name| keys.key(name));
        self.dispatcher.scripts.owed.call(&names)
    }
}

/// Parses a script's reply: the undelivered messages that it read, and how many it left unread.
fn read(answer: Value) -> Result<(Vec<MessageRow>, usize), StoreError> {
    let [rows, left] = reply::exactly(reply::list(answer)?)?;
    let rows = reply::list(rows)?.into_iter();
    let rows = rows.filter_map(|row| read_row(row).transpose());
    let left = usize::try_from(reply::int(&left)?).unwrap_or(usize::MAX);
    Ok((rows.collect::<Result<_, _>>()?, left))
}

fn read_row(row: Value) -> Result<Option<MessageRow>, StoreError> {
    let [id, record, instead, archived] = reply::exactly(reply::list(row)?)?;
    let id = place::id(&reply::text(id)?)?;
    let Some(record) = reply::maybe_bytes(record)? else {
        tracing::warn!(%id, "a message is listed as undelivered, but its content is missing in Redis; it will not be delivered");
        return Ok(None);
    };
    let (instead, archived) = (reply::maybe_bytes(instead)?, reply::int(&archived)? == 1);
    Ok(RedisMessageRow::read(&record)?.row(id.order(), archived, true, instead))
}
