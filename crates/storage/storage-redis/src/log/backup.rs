//! Export and import of message logs for backups.

use async_trait::async_trait;
use redis::{Value, cmd};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::backup::{
    MessageLogExportPage, MessageLogExportStore, MessageLogImportStore, MessageRowBackup,
};
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, ForeignArchiveId, MessageLogPagingExt as _, MessageRow,
    PAGE_BYTES, StoredMessageId,
};
use rookery_storage::record::VersionedRecord;

use super::archive::{ArchiveStreamEntry, MessageSortKeyRange, parse_rows};
use super::place;
use super::record::RedisMessageRow;
use crate::directory::{self, AccountListKind};
use crate::keys::RedisKeyBuilder;
use crate::queue::FullQueuePolicy;
use crate::reply;
use crate::store::RedisStore;

/// Maximum messages per read.
const ROWS_PER_READ: usize = 512;

#[async_trait]
impl MessageLogExportStore for RedisStore {
    async fn last_row_id(&self, account: &BareJid) -> Result<Option<StoredMessageId>, StoreError> {
        Ok(self.log_tail(account).await?.last)
    }

    async fn export_page(
        &self,
        account: &BareJid,
        after: Option<StoredMessageId>,
    ) -> Result<MessageLogExportPage, StoreError> {
        let keys = self.dispatcher.keys(account);
        let range = MessageSortKeyRange {
            from: after.map_or(0, |after| after.order().saturating_add(1)),
            ..MessageSortKeyRange::of(&ArchiveFilter::default())
        };
        let archived =
            self.range_command(&keys, range, ArchivePageDirection::Oldest, ROWS_PER_READ);
        let answer = reply::one(self.dispatcher.read(&keys, vec![archived]).await?)?;
        let (archived, more) = parse_rows(answer)?;
        let archived_to = archived
            .last()
            .filter(|_| more > 0)
            .map(ArchiveStreamEntry::id);
        let mut rows = self.to_backup_rows(&keys, archived).await?;
        // The order of the two reads matters: archive first, undelivered messages second. If retention removes an
        // undelivered message from the archive in between, the second read still finds it.
        let owed = self.read_owed(account, after, ROWS_PER_READ).await?;
        let bytes: usize = owed.iter().map(|row| row.payload.len()).sum();
        let is_part = owed.len() >= ROWS_PER_READ || bytes >= PAGE_BYTES;
        let owed_to = owed.last().filter(|_| is_part).map(|row| row.id);
        let waiting = owed.into_iter().filter(|row| !row.purpose.is_archived());
        rows.extend(waiting.map(|row| MessageRowBackup { row, origin: None }));
        rows.sort_by_key(|copy| copy.row.id);
        rows.dedup_by_key(|copy| copy.row.id);
        // The two reads (archived and undelivered messages) may have stopped at different ids. Keep
        // only the messages up to the lower id, or the next page would skip messages.
        let ends = [archived_to, owed_to].into_iter().flatten();
        if let Some(end) = ends.min() {
            rows.retain(|copy| copy.row.id <= end);
        }
        let mut bytes = 0;
        let within = |copy: &MessageRowBackup| {
            let before = bytes;
            bytes += copy.row.payload.len();
            before < PAGE_BYTES
        };
        Ok(MessageLogExportPage {
            rows: rows.into_iter().take_while(within).collect(),
            damaged: Vec::new(),
        })
    }
}

#[async_trait]
impl MessageLogImportStore for RedisStore {
    async fn import_rows(
        &self,
        account: &BareJid,
        rows: Vec<MessageRowBackup>,
        end: Option<StoredMessageId>,
    ) -> Result<(), StoreError> {
        if rows.is_empty() && end.is_none() {
            return Ok(());
        }
        let keys = self.dispatcher.keys(account);
        let names = ["home", "rows", "waiting", "owed", "foreign"].map(|name| keys.key(name));
        let mut command = cmd("EVAL");
        command.arg(include_str!("../scripts/backup_rows.lua"));
        command.arg(names.len()).arg(&names);
        command.arg(end.map(|end| end.to_string()).unwrap_or_default());
        // The timestamp in a message's id can be later than its receive time. Pass the largest
        // difference to the script, because queries by time must widen their id range by it.
        let ahead = rows.iter().map(|MessageRowBackup { row, .. }| row);
        let ahead = ahead.map(|row| row.id.time().saturating_sub(row.received));
        command.arg(ahead.max().unwrap_or_default());
        for MessageRowBackup { row, origin } in rows {
            let MessageRow { id, purpose, .. } = &row;
            let (id, is_owed) = (*id, purpose.is_owed());
            command.arg(id.to_string());
            if purpose.is_archived() {
                command.arg(place::stream_id(id.order()));
                command.arg(place::index_entry(&row.with, id.order(), origin));
            } else {
                command.arg("").arg("");
            }
            let foreign_id = row.foreign_id.as_ref().filter(|_| purpose.is_archived());
            command.arg(foreign_id.map_or("", ForeignArchiveId::as_str));
            let stored = RedisMessageRow {
                salt: id.salt(),
                ingress: row.ingress,
                received: row.received,
                routed: purpose.routed().map(<[String]>::to_vec),
                with: row.with,
                origin,
                payload: row.payload,
                foreign_id: row.foreign_id,
            };
            command.arg(u8::from(is_owed)).arg(stored.to_record());
        }
        // Add the account to its host's list first, so that every message log with messages is listed.
        directory::add(&self.dispatcher, AccountListKind::Logs, account).await?;
        let put = self
            .dispatcher
            .write(&keys, vec![command], FullQueuePolicy::Overfill);
        put.await.map(drop)
    }
}

impl RedisStore {
    /// Converts archived messages to their backup form, with their delivery state and replacement payload.
    async fn to_backup_rows(
        &self,
        keys: &RedisKeyBuilder,
        found: Vec<ArchiveStreamEntry>,
    ) -> Result<Vec<MessageRowBackup>, StoreError> {
        if found.is_empty() {
            return Ok(Vec::new());
        }
        let (mut owed, mut instead) = (cmd("ZMSCORE"), cmd("HMGET"));
        owed.arg(keys.key("owed"));
        instead.arg(keys.key("replaced"));
        for row in &found {
            let id = row.id().to_string();
            owed.arg(&id);
            instead.arg(id);
        }
        let [owed, instead] =
            reply::exactly(self.dispatcher.read(keys, vec![owed, instead]).await?)?;
        let facts = reply::list(owed)?.into_iter().zip(reply::list(instead)?);
        let mut copies = Vec::with_capacity(found.len());
        for (ArchiveStreamEntry { order, stored }, (owed, instead)) in found.into_iter().zip(facts)
        {
            let (origin, instead) = (stored.origin, reply::maybe_bytes(instead)?);
            let row = stored.row(order, true, owed != Value::Nil, instead);
            copies.extend(row.map(|row| MessageRowBackup { row, origin }));
        }
        Ok(copies)
    }
}
