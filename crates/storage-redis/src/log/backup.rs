//! Export and import of message logs for backups.

use async_trait::async_trait;
use redis::{Value, cmd};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::backup::{ExportLogs, ImportLogs, LogPart, RowCopy};
use rookery_storage::message_log::{End, Filter, LogReads as _, PAGE_BYTES, Row, RowId};
use rookery_storage::record::Record;

use super::archive::{ArchivedRow, OrderRange, some_of};
use super::place;
use super::record::StoredRow;
use crate::directory::{self, HostList};
use crate::keys::Keys;
use crate::queue::WhenFull;
use crate::reply;
use crate::store::RedisStore;

/// Maximum messages per read.
const ROWS_PER_READ: usize = 512;

#[async_trait]
impl ExportLogs for RedisStore {
    async fn log_end(&self, account: &BareJid) -> Result<Option<RowId>, StoreError> {
        Ok(self.log_tail(account).await?.last)
    }

    async fn log_part(
        &self,
        account: &BareJid,
        after: Option<RowId>,
    ) -> Result<LogPart, StoreError> {
        let keys = self.wire.keys(account);
        let range = OrderRange {
            from: after.map_or(0, |after| after.order().saturating_add(1)),
            ..OrderRange::of(&Filter::default())
        };
        let archived = self.reading(&keys, range, End::Oldest, ROWS_PER_READ);
        let answer = reply::one(self.wire.read(&keys, vec![archived]).await?)?;
        let (archived, more) = some_of(answer)?;
        let archived_to = archived.last().filter(|_| more > 0).map(ArchivedRow::id);
        let mut rows = self.copies(&keys, archived).await?;
        // Read undelivered messages after archived ones, so that a message that leaves the archive in between is not
        // missed.
        let owed = self.read_owed(account, after, ROWS_PER_READ).await?;
        let bytes: usize = owed.iter().map(|row| row.payload.len()).sum();
        let is_part = owed.len() >= ROWS_PER_READ || bytes >= PAGE_BYTES;
        let owed_to = owed.last().filter(|_| is_part).map(|row| row.id);
        let waiting = owed.into_iter().filter(|row| !row.purpose.is_archived());
        rows.extend(waiting.map(|row| RowCopy { row, origin: None }));
        rows.sort_by_key(|copy| copy.row.id);
        rows.dedup_by_key(|copy| copy.row.id);
        // Keep only the range that both reads covered.
        let ends = [archived_to, owed_to].into_iter().flatten();
        if let Some(end) = ends.min() {
            rows.retain(|copy| copy.row.id <= end);
        }
        let mut bytes = 0;
        let within = |copy: &RowCopy| {
            let before = bytes;
            bytes += copy.row.payload.len();
            before < PAGE_BYTES
        };
        Ok(LogPart {
            rows: rows.into_iter().take_while(within).collect(),
            damaged: Vec::new(),
        })
    }
}

#[async_trait]
impl ImportLogs for RedisStore {
    async fn put_rows(
        &self,
        account: &BareJid,
        rows: Vec<RowCopy>,
        end: Option<RowId>,
    ) -> Result<(), StoreError> {
        if rows.is_empty() && end.is_none() {
            return Ok(());
        }
        let keys = self.wire.keys(account);
        let names = ["home", "rows", "waiting", "owed"].map(|name| keys.key(name));
        let mut command = cmd("EVAL");
        command.arg(include_str!("../scripts/backup_rows.lua"));
        command.arg(names.len()).arg(&names);
        command.arg(end.map(|end| end.to_string()).unwrap_or_default());
        // Record how far ids are ahead of receive times: queries filter by receive time.
        let ahead = rows.iter().map(|RowCopy { row, .. }| row);
        let ahead = ahead.map(|row| row.id.time().saturating_sub(row.received));
        command.arg(ahead.max().unwrap_or_default());
        for RowCopy { row, origin } in rows {
            let Row { id, purpose, .. } = &row;
            let (id, is_owed) = (*id, purpose.is_owed());
            command.arg(id.to_string());
            if purpose.is_archived() {
                command.arg(place::in_stream(id.order()));
                command.arg(place::in_index(&row.with, id.order(), origin));
            } else {
                command.arg("").arg("");
            }
            let stored = StoredRow {
                salt: id.salt(),
                ingress: row.ingress,
                received: row.received,
                routed: purpose.routed().map(<[String]>::to_vec),
                with: row.with,
                origin,
                payload: row.payload,
            };
            command.arg(u8::from(is_owed)).arg(stored.to_record());
        }
        // Add the account to its host's list first, so that every message log with messages is listed.
        directory::enter(&self.wire, HostList::Logs, account).await?;
        let put = self.wire.write(&keys, vec![command], WhenFull::Wait);
        put.await.map(drop)
    }
}

impl RedisStore {
    /// Converts archived messages to their backup form, with their delivery state and replacement payload.
    async fn copies(
        &self,
        keys: &Keys,
        found: Vec<ArchivedRow>,
    ) -> Result<Vec<RowCopy>, StoreError> {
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
        let [owed, instead] = reply::exactly(self.wire.read(keys, vec![owed, instead]).await?)?;
        let facts = reply::list(owed)?.into_iter().zip(reply::list(instead)?);
        let mut copies = Vec::with_capacity(found.len());
        for (ArchivedRow { order, stored }, (owed, instead)) in found.into_iter().zip(facts) {
            let (origin, instead) = (stored.origin, reply::maybe_bytes(instead)?);
            let row = stored.row(order, true, owed != Value::Nil, instead);
            copies.extend(row.map(|row| RowCopy { row, origin }));
        }
        Ok(copies)
    }
}
