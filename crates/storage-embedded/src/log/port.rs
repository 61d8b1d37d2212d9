//! `MessageLog` implementation for the embedded message log.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    Appended, Batch, Filter, MessageLog, NewRow, Opened, Retention, Row, RowId, RowSet, Scan, Span,
    Tail, Trimmed,
};
use tokio::sync::oneshot;

use super::group::Job;
use super::reading::{self, AccountReader, ReadError};
use super::{EmbeddedLog, index};
use crate::queue::SubmitError;

/// Approximate queue memory per message, excluding its payload.
const OVERHEAD: usize = 256;

impl EmbeddedLog {
    /// Runs `work` on a reader thread, with a snapshot of the account's message log.
    async fn read_from<T: Send + 'static>(
        &self,
        account: &BareJid,
        work: impl Fn(&AccountReader<'_>) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (account, tail) = (account.clone(), Arc::clone(&self.tail));
        self.read(move |connection, segments| {
            reading::read((connection, &*tail, segments), account.as_str(), work)
        })
        .await
    }
}

#[async_trait]
impl MessageLog for EmbeddedLog {
    async fn open(&self, account: &BareJid, epoch: u64) -> Result<Opened, StoreError> {
        self.write(OVERHEAD, |caller| Job::Open {
            account: account.clone(),
            epoch,
            caller,
        })
        .await
    }

    async fn tail(&self, account: &BareJid) -> Result<Tail, StoreError> {
        self.read_from(account, |reading| Ok(reading.tail()?)).await
    }

    async fn append(&self, rows: Vec<NewRow>) -> Result<Vec<Appended>, StoreError> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let sizes = rows.iter().map(|row| row.message.payload.len() + OVERHEAD);
        self.write(sizes.sum(), |caller| Job::Append { rows, caller })
            .await
    }

    fn syncs_together(&self) -> bool {
        true
    }

    async fn confirm(&self, account: &BareJid, rows: Vec<RowId>) -> Result<(), StoreError> {
        let (caller, answer) = oneshot::channel();
        let count = rows.len();
        let job = Job::Confirm {
            account: account.clone(),
            rows,
            caller,
        };
        self.write_queue.enter_confirmation(job, count).await?;
        answer
            .await
            .unwrap_or_else(|_| Err(SubmitError::Closed.into()))
    }

    async fn scan(
        &self,
        account: &BareJid,
        scan: Scan,
        limit: usize,
        bytes: usize,
    ) -> Result<Batch, StoreError> {
        self.read_from(account, move |reading| reading.scan(&scan, limit, bytes))
            .await
    }

    async fn get(
        &self,
        account: &BareJid,
        set: RowSet,
        ids: &[RowId],
        bytes: usize,
    ) -> Result<Vec<Option<Row>>, StoreError> {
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
        filter: Filter,
        limit: usize,
    ) -> Result<usize, StoreError> {
        self.read_from(account, move |reading| reading.count(&filter, limit))
            .await
    }

    async fn span(&self, account: &BareJid) -> Result<Option<Span>, StoreError> {
        self.read_from(account, |reading| Ok(reading.span()?)).await
    }

    async fn replace(
        &self,
        account: &BareJid,
        row: RowId,
        payload: Bytes,
    ) -> Result<bool, StoreError> {
        self.write(payload.len() + OVERHEAD, |caller| Job::Replace {
            account: account.clone(),
            row,
            payload,
            caller,
        })
        .await
    }

    async fn trim(
        &self,
        account: &BareJid,
        retention: Retention,
        limit: usize,
    ) -> Result<Trimmed, StoreError> {
        let account = account.clone();
        let of = account.clone();
        self.maintain(Some(of.as_str()), move |connection| {
            index::trim(connection, account.as_str(), &retention, limit)
        })
        .await
    }

    async fn logs(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        // Wait for the indexer, so that new message logs are listed too.
        self.maintain(None, |_| Ok(())).await?;
        let (host, after) = (host.to_owned(), after.map(str::to_owned));
        self.read(move |connection, _| {
            Ok(index::accounts(connection, &host, after.as_deref(), limit)?)
        })
        .await
    }

    async fn erase(&self, account: &BareJid) -> Result<(), StoreError> {
        self.write(OVERHEAD, |caller| Job::Erase {
            account: account.clone(),
            caller,
        })
        .await
    }
}
