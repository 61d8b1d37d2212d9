//! `MessageLog` implementation; delegates to the sibling modules.

use async_trait::async_trait;
use bytes::Bytes;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    AppendOutcome, ArchiveFilter, ArchiveIdRange, ArchivePageQuery, ForeignArchiveId,
    LastIdAndUndeliveredCount, MessageLog, MessageLogOpenOutcome, MessageLogScan,
    MessageLogScanResult, MessageRetention, MessageRow, NewMessageRow, RetentionOutcome,
    StoredMessageId, StoredMessageSet,
};

use crate::directory::{self, AccountListKind};
use crate::reply;
use crate::store::RedisStore;

/// Maximum messages fetched by id in one call.
const MAX_IDS_PER_READ: usize = 32;

#[async_trait]
impl MessageLog for RedisStore {
    async fn open(
        &self,
        account: &BareJid,
        epoch: u64,
    ) -> Result<MessageLogOpenOutcome, StoreError> {
        self.open_log(account, epoch).await
    }

    async fn tail(&self, account: &BareJid) -> Result<LastIdAndUndeliveredCount, StoreError> {
        self.log_tail(account).await
    }

    async fn append(&self, rows: Vec<NewMessageRow>) -> Result<Vec<AppendOutcome>, StoreError> {
        self.append_all(&rows).await
    }

    /// In a Redis Cluster, one failed server would fail the messages of the other servers' accounts too.
    fn commits_across_entities(&self) -> bool {
        !self.dispatcher.dialer.is_cluster()
    }

    async fn confirm(
        &self,
        account: &BareJid,
        rows: Vec<StoredMessageId>,
    ) -> Result<(), StoreError> {
        self.confirm_rows(account, &rows).await
    }

    async fn scan(
        &self,
        account: &BareJid,
        scan: MessageLogScan,
        limit: usize,
        bytes: usize,
    ) -> Result<MessageLogScanResult, StoreError> {
        match scan {
            MessageLogScan::Owed { after } => self.scan_owed(account, after, limit, bytes).await,
            MessageLogScan::Archive {
                filter,
                after,
                before,
                end,
            } => {
                let query = ArchivePageQuery {
                    filter,
                    after,
                    before,
                    end,
                    limit,
                };
                self.scan_archive(account, &query).await
            }
            MessageLogScan::Origin { with, origin } => {
                let rows = self
                    .archive_by_origin(account, &with, origin, limit)
                    .await?;
                let is_last = rows.len() < limit;
                Ok(MessageLogScanResult { rows, is_last })
            }
        }
    }

    async fn get(
        &self,
        account: &BareJid,
        set: StoredMessageSet,
        ids: &[StoredMessageId],
        bytes: usize,
    ) -> Result<Vec<Option<MessageRow>>, StoreError> {
        let ids = ids.get(..MAX_IDS_PER_READ).unwrap_or(ids);
        match set {
            StoredMessageSet::Owed => self.read_owed_by_ids(account, ids, bytes).await,
            StoredMessageSet::Archived => self.archive_rows(account, ids, bytes).await,
        }
    }

    async fn owed_bytes(&self, account: &BareJid) -> Result<u64, StoreError> {
        self.owed_size(account).await
    }

    async fn count(
        &self,
        account: &BareJid,
        filter: ArchiveFilter,
        limit: usize,
    ) -> Result<usize, StoreError> {
        self.archive_count(account, &filter, limit).await
    }

    async fn find_foreign(
        &self,
        account: &BareJid,
        id: &ForeignArchiveId,
    ) -> Result<Option<StoredMessageId>, StoreError> {
        let (keys, mut command) = (self.dispatcher.keys(account), redis::cmd("HGET"));
        command.arg(keys.key("foreign")).arg(id.as_str());
        match reply::one(self.dispatcher.read(&keys, vec![command]).await?)? {
            redis::Value::Nil => Ok(None),
            found => super::place::id(&reply::text(found)?).map(Some),
        }
    }

    async fn span(&self, account: &BareJid) -> Result<Option<ArchiveIdRange>, StoreError> {
        self.archive_span(account).await
    }

    async fn replace(
        &self,
        account: &BareJid,
        row: StoredMessageId,
        payload: Bytes,
    ) -> Result<bool, StoreError> {
        self.replace_payload(account, row, &payload).await
    }

    async fn unarchive(
        &self,
        account: &BareJid,
        rows: &[StoredMessageId],
    ) -> Result<usize, StoreError> {
        self.unarchive_rows(account, rows).await
    }

    async fn trim(
        &self,
        account: &BareJid,
        retention: MessageRetention,
        limit: usize,
    ) -> Result<RetentionOutcome, StoreError> {
        self.trim_log(account, retention, limit).await
    }

    async fn list_logs(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        directory::page(&self.dispatcher, AccountListKind::Logs, host, after, limit).await
    }

    async fn erase(&self, account: &BareJid) -> Result<(), StoreError> {
        self.erase_log(account).await
    }
}
