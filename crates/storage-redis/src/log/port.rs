//! `MessageLog` implementation; delegates to the sibling modules.

use async_trait::async_trait;
use bytes::Bytes;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    Appended, Batch, Filter, MessageLog, NewRow, Opened, PageQuery, Retention, Row, RowId, RowSet,
    Scan, Span, Tail, Trimmed,
};

use crate::directory::{self, HostList};
use crate::store::RedisStore;

/// Maximum rows fetched by id in one call.
const MAX_IDS_PER_READ: usize = 32;

#[async_trait]
impl MessageLog for RedisStore {
    async fn open(&self, account: &BareJid, epoch: u64) -> Result<Opened, StoreError> {
        self.open_log(account, epoch).await
    }

    async fn tail(&self, account: &BareJid) -> Result<Tail, StoreError> {
        self.log_tail(account).await
    }

    async fn append(&self, rows: Vec<NewRow>) -> Result<Vec<Appended>, StoreError> {
        self.append_all(&rows).await
    }

    async fn confirm(&self, account: &BareJid, rows: Vec<RowId>) -> Result<(), StoreError> {
        self.confirm_rows(account, &rows).await
    }

    async fn scan(
        &self,
        account: &BareJid,
        scan: Scan,
        limit: usize,
        bytes: usize,
    ) -> Result<Batch, StoreError> {
        match scan {
            Scan::Owed { after } => self.scan_owed(account, after, limit, bytes).await,
            Scan::Archive {
                filter,
                after,
                before,
                end,
            } => {
                let query = PageQuery {
                    filter,
                    after,
                    before,
                    end,
                    limit,
                };
                self.scan_archive(account, &query).await
            }
            Scan::Origin { with, origin } => {
                let rows = self
                    .archive_by_origin(account, &with, origin, limit)
                    .await?;
                let is_last = rows.len() < limit;
                Ok(Batch { rows, is_last })
            }
        }
    }

    async fn get(
        &self,
        account: &BareJid,
        set: RowSet,
        ids: &[RowId],
        bytes: usize,
    ) -> Result<Vec<Option<Row>>, StoreError> {
        let ids = ids.get(..MAX_IDS_PER_READ).unwrap_or(ids);
        match set {
            RowSet::Owed => self.owed_with(account, ids, bytes).await,
            RowSet::Archived => self.archive_rows(account, ids, bytes).await,
        }
    }

    async fn owed_bytes(&self, account: &BareJid) -> Result<u64, StoreError> {
        self.owed_size(account).await
    }

    async fn count(
        &self,
        account: &BareJid,
        filter: Filter,
        limit: usize,
    ) -> Result<usize, StoreError> {
        self.archive_count(account, &filter, limit).await
    }

    async fn span(&self, account: &BareJid) -> Result<Option<Span>, StoreError> {
        self.archive_span(account).await
    }

    async fn replace(
        &self,
        account: &BareJid,
        row: RowId,
        payload: Bytes,
    ) -> Result<bool, StoreError> {
        self.replace_payload(account, row, &payload).await
    }

    async fn trim(
        &self,
        account: &BareJid,
        retention: Retention,
        limit: usize,
    ) -> Result<Trimmed, StoreError> {
        self.trim_log(account, retention, limit).await
    }

    async fn logs(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        directory::page(&self.wire, HostList::Logs, host, after, limit).await
    }

    async fn erase(&self, account: &BareJid) -> Result<(), StoreError> {
        self.erase_log(account).await
    }
}
