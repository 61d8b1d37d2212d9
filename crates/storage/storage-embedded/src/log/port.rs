//! `MessageLog` implementation for the embedded message log.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    AppendOutcome, ArchiveFilter, ArchiveIdRange, ForeignArchiveId, LastIdAndUndeliveredCount,
    MessageLog, MessageLogOpenOutcome, MessageLogScan, MessageLogScanResult, MessageRetention,
    MessageRow, NewMessageRow, RetentionOutcome, StoredMessageId, StoredMessageSet,
};
use tokio::sync::oneshot;

use super::commit_group::LogWriteJob;
use super::reading::{self, AccountLogReader, LogReadError};
use super::{EmbeddedMessageLog, index};
use crate::queue::JobSubmitError;

/// Approximate queue memory per message, excluding its payload.
const JOB_OVERHEAD_BYTES: usize = 256;

impl EmbeddedMessageLog {
    /// Runs `work` on a reader thread, with a snapshot of the account's message log.
    async fn read_from<T: Send + 'static>(
        &self,
        account: &BareJid,
        work: impl Fn(&AccountLogReader<'_>) -> Result<T, LogReadError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (account, tail) = (account.clone(), Arc::clone(&self.tail));
        self.read(move |connection, segments| {
            reading::read(connection, &tail, segments, account.as_str(), work)
        })
        .await
    }
}

#[async_trait]
impl MessageLog for EmbeddedMessageLog {
    async fn open(
        &self,
        account: &BareJid,
        epoch: u64,
    ) -> Result<MessageLogOpenOutcome, StoreError> {
        self.write(JOB_OVERHEAD_BYTES, |caller| LogWriteJob::Open {
            account: account.clone(),
            epoch,
            caller,
        })
        .await
    }

    async fn tail(&self, account: &BareJid) -> Result<LastIdAndUndeliveredCount, StoreError> {
        self.read_from(account, |reading| Ok(reading.tail()?)).await
    }

    async fn append(&self, rows: Vec<NewMessageRow>) -> Result<Vec<AppendOutcome>, StoreError> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let sizes = rows
            .iter()
            .map(|row| row.message.payload.len() + JOB_OVERHEAD_BYTES);
        self.write(sizes.sum(), |caller| LogWriteJob::Append { rows, caller })
            .await
    }

    fn commits_across_entities(&self) -> bool {
        true
    }

    async fn confirm(
        &self,
        account: &BareJid,
        rows: Vec<StoredMessageId>,
    ) -> Result<(), StoreError> {
        let (caller, answer) = oneshot::channel();
        let count = rows.len();
        let job = LogWriteJob::Confirm {
            account: account.clone(),
            rows,
            caller,
        };
        self.write_queue.enqueue_confirmation(job, count).await?;
        answer
            .await
            .unwrap_or_else(|_| Err(JobSubmitError::Closed.into()))
    }

    async fn scan(
        &self,
        account: &BareJid,
        scan: MessageLogScan,
        limit: usize,
        bytes: usize,
    ) -> Result<MessageLogScanResult, StoreError> {
        self.read_from(account, move |reading| reading.scan(&scan, limit, bytes))
            .await
    }

    async fn get(
        &self,
        account: &BareJid,
        set: StoredMessageSet,
        ids: &[StoredMessageId],
        bytes: usize,
    ) -> Result<Vec<Option<MessageRow>>, StoreError> {
        let ids = ids.to_vec();
        self.read_from(account, move |reading| reading.get(set, &ids, bytes))
            .await
    }

    async fn owed_bytes(&self, account: &BareJid) -> Result<u64, StoreError> {
        self.read_from(account, |reading| Ok(reading.owed_bytes()? as u64))
            .await
    }

    async fn count(
        &self,
        account: &BareJid,
        filter: ArchiveFilter,
        limit: usize,
    ) -> Result<usize, StoreError> {
        self.read_from(account, move |reading| reading.count(&filter, limit))
            .await
    }

    async fn find_foreign(
        &self,
        account: &BareJid,
        id: &ForeignArchiveId,
    ) -> Result<Option<StoredMessageId>, StoreError> {
        let (name, id) = (account.clone(), id.clone());
        let indexed = self.read(move |connection, _| {
            Ok(index::by_foreign_id(
                connection,
                name.as_str(),
                id.as_str(),
            )?)
        });
        let Some(id) = indexed.await? else {
            return Ok(None);
        };
        // The message may have left the archive, or its log may have been erased since it was indexed.
        let archived = self
            .get(account, StoredMessageSet::Archived, &[id], 1)
            .await?;
        Ok(archived.iter().any(Option::is_some).then_some(id))
    }

    async fn span(&self, account: &BareJid) -> Result<Option<ArchiveIdRange>, StoreError> {
        self.read_from(account, |reading| Ok(reading.span()?)).await
    }

    async fn replace(
        &self,
        account: &BareJid,
        row: StoredMessageId,
        payload: Bytes,
    ) -> Result<bool, StoreError> {
        self.write(payload.len() + JOB_OVERHEAD_BYTES, |caller| {
            LogWriteJob::Replace {
                account: account.clone(),
                row,
                payload,
                caller,
            }
        })
        .await
    }

    async fn unarchive(
        &self,
        account: &BareJid,
        rows: &[StoredMessageId],
    ) -> Result<usize, StoreError> {
        let (owner, rows) = (account.clone(), rows.to_vec());
        self.run_on_indexer(Some(account.as_str()), move |connection| {
            index::unarchive(connection, owner.as_str(), &rows)
        })
        .await
    }

    async fn trim(
        &self,
        account: &BareJid,
        retention: MessageRetention,
        limit: usize,
    ) -> Result<RetentionOutcome, StoreError> {
        let account = account.clone();
        let of = account.clone();
        self.run_on_indexer(Some(of.as_str()), move |connection| {
            index::trim(connection, account.as_str(), &retention, limit)
        })
        .await
    }

    async fn list_logs(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        // The list is read from the index, so first wait until the index includes all newly created message logs.
        self.run_on_indexer(None, |_| Ok(())).await?;
        let (host, after) = (host.to_owned(), after.map(str::to_owned));
        self.read(move |connection, _| {
            Ok(index::accounts(connection, &host, after.as_deref(), limit)?)
        })
        .await
    }

    async fn erase(&self, account: &BareJid) -> Result<(), StoreError> {
        self.write(JOB_OVERHEAD_BYTES, |caller| LogWriteJob::Erase {
            account: account.clone(),
            caller,
        })
        .await
    }
}
