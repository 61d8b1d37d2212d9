//! The metered message log.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_stanza::BareJid;
use rookery_telemetry::MetricLabel;

use super::{MeteredStore, Result};
use crate::message_log::{
    AppendOutcome, ArchiveFilter, ArchiveIdRange, ArchivePageDirection, ArchiveRange, DueLogsPage,
    ForeignArchiveId, LastIdAndUndeliveredCount, MessageLog, MessageLogOpenOutcome, MessageLogScan,
    MessageLogScanResult, MessageRetention, MessageRow, NewMessageRow, RetentionLease,
    RetentionOutcome, StoredMessageId, StoredMessageSet, WordFilter,
};
use crate::metrics::StoreOperationLabel;
use crate::{OpenForWritingResult, WriteFencingToken};

#[async_trait]
impl<S: MessageLog + ?Sized, B: MetricLabel> MessageLog for MeteredStore<S, B> {
    async fn open(&self, account: &BareJid, epoch: u64) -> Result<MessageLogOpenOutcome> {
        self.measure(
            StoreOperationLabel::OpenLog,
            self.inner.open(account, epoch),
        )
        .await
    }

    fn open_with_state<'a>(
        &'a self,
        entity: &'a BareJid,
        fence: WriteFencingToken,
        kinds: &'a [&'static str],
    ) -> Option<BoxFuture<'a, Result<OpenForWritingResult>>> {
        let open = self.inner.open_with_state(entity, fence, kinds)?;
        Some(Box::pin(
            self.measure(StoreOperationLabel::LoadAccount, open),
        ))
    }

    async fn tail(&self, account: &BareJid) -> Result<LastIdAndUndeliveredCount> {
        self.measure(StoreOperationLabel::ReadLog, self.inner.tail(account))
            .await
    }

    async fn append(&self, rows: Vec<NewMessageRow>) -> Result<Vec<AppendOutcome>> {
        self.measure(StoreOperationLabel::AppendLog, self.inner.append(rows))
            .await
    }

    async fn confirm(&self, account: &BareJid, rows: Vec<StoredMessageId>) -> Result<()> {
        self.measure(
            StoreOperationLabel::ConfirmLog,
            self.inner.confirm(account, rows),
        )
        .await
    }

    async fn scan(
        &self,
        account: &BareJid,
        scan: MessageLogScan,
        limit: usize,
        bytes: usize,
    ) -> Result<MessageLogScanResult> {
        self.measure(
            StoreOperationLabel::ReadLog,
            self.inner.scan(account, scan, limit, bytes),
        )
        .await
    }

    async fn scan_many(
        &self,
        ranges: &[ArchiveRange],
        end: ArchivePageDirection,
        limit: usize,
        bytes: usize,
    ) -> Result<Vec<MessageLogScanResult>> {
        let scan = self.inner.scan_many(ranges, end, limit, bytes);
        self.measure(StoreOperationLabel::ReadLog, scan).await
    }

    async fn scan_by_words(
        &self,
        account: &BareJid,
        scan: MessageLogScan,
        words: WordFilter,
        limit: usize,
        bytes: usize,
    ) -> Result<MessageLogScanResult> {
        let scan = self.inner.scan_by_words(account, scan, words, limit, bytes);
        self.measure(StoreOperationLabel::ReadLog, scan).await
    }

    async fn get(
        &self,
        account: &BareJid,
        set: StoredMessageSet,
        ids: &[StoredMessageId],
        bytes: usize,
    ) -> Result<Vec<Option<MessageRow>>> {
        self.measure(
            StoreOperationLabel::ReadLog,
            self.inner.get(account, set, ids, bytes),
        )
        .await
    }

    async fn owed_bytes(&self, account: &BareJid) -> Result<u64> {
        self.measure(StoreOperationLabel::ReadLog, self.inner.owed_bytes(account))
            .await
    }

    async fn count(&self, account: &BareJid, filter: ArchiveFilter, limit: usize) -> Result<usize> {
        self.measure(
            StoreOperationLabel::ReadLog,
            self.inner.count(account, filter, limit),
        )
        .await
    }

    async fn find_foreign(
        &self,
        account: &BareJid,
        id: &ForeignArchiveId,
    ) -> Result<Option<StoredMessageId>> {
        self.measure(
            StoreOperationLabel::ReadLog,
            self.inner.find_foreign(account, id),
        )
        .await
    }

    async fn span(&self, account: &BareJid) -> Result<Option<ArchiveIdRange>> {
        self.measure(StoreOperationLabel::ReadLog, self.inner.span(account))
            .await
    }

    async fn replace(
        &self,
        account: &BareJid,
        row: StoredMessageId,
        payload: Bytes,
    ) -> Result<bool> {
        self.measure(
            StoreOperationLabel::ChangeLog,
            self.inner.replace(account, row, payload),
        )
        .await
    }

    async fn unarchive(&self, account: &BareJid, rows: &[StoredMessageId]) -> Result<usize> {
        self.measure(
            StoreOperationLabel::ChangeLog,
            self.inner.unarchive(account, rows),
        )
        .await
    }

    async fn trim(
        &self,
        account: &BareJid,
        retention: MessageRetention,
        limit: usize,
    ) -> Result<RetentionOutcome> {
        self.measure(
            StoreOperationLabel::ChangeLog,
            self.inner.trim(account, retention, limit),
        )
        .await
    }

    async fn list_logs(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>> {
        self.measure(
            StoreOperationLabel::ReadLog,
            self.inner.list_logs(host, after, limit),
        )
        .await
    }

    async fn list_due_logs(
        &self,
        host: &str,
        retention: MessageRetention,
        after: Option<&str>,
        limit: usize,
    ) -> Result<DueLogsPage> {
        let list = self.inner.list_due_logs(host, retention, after, limit);
        self.measure(StoreOperationLabel::ReadLog, list).await
    }

    // Not measured, because most backends do nothing in these two.
    async fn lease_retention(
        &self,
        holder: u64,
        period: Duration,
    ) -> Result<Option<RetentionLease>> {
        self.inner.lease_retention(holder, period).await
    }

    async fn finish_retention(&self, holder: u64) -> Result<()> {
        self.inner.finish_retention(holder).await
    }

    async fn erase(&self, account: &BareJid) -> Result<()> {
        self.measure(StoreOperationLabel::ChangeLog, self.inner.erase(account))
            .await
    }

    fn pipelines_appends(&self) -> bool {
        self.inner.pipelines_appends()
    }

    fn commits_across_entities(&self) -> bool {
        self.inner.commits_across_entities()
    }
}
