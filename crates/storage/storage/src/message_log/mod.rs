//! The message log: one ordered log per account. It holds the archive (XEP-0313), offline messages (XEP-0160), and
//! messages that a disconnected client never acknowledged (XEP-0198).
//!
//! A stored message (a *row*) is retained while it is archived, *owed* (not yet delivered), or both. A message counts
//! as delivered when a resource that it was routed to confirms it. A message that is delivered and not archived cannot
//! be read any more, but its deduplication id (*ingress id*) is remembered for an hour after the append.

mod memory;
mod merge;
mod query;
mod reads;
mod retention;
mod row;
mod search;
mod writer;

pub use memory::MemoryMessageLog;
pub use merge::{ArchiveRange, MergedPage, scan_each};
pub use query::{
    ArchiveFilter, ArchiveIdRange, ArchivePageDirection, ArchivePageQuery, ArchivePageResult,
    ArchivedMessagePage, MessageLogScan, MessageLogScanResult, MessageRetention, RetentionOutcome,
    StoredMessageSet,
};
pub use reads::MessageLogPagingExt;
pub use retention::{DueLogsPage, RETENTION_LEASE, RetentionLease};
pub use rookery_stanza::{InvalidStoredMessageId, StanzaDedupId, StoredMessageId};
pub use row::{
    AppendOutcome, ForeignArchiveId, MessageIdDigest, MessageRow, MessageRowHeader,
    MessageStoragePurpose, MessageToStore, NewMessageRow,
};
pub use search::{SearchText, WordFilter};
pub use writer::MessageIdAssigner;

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_stanza::BareJid;

use crate::error::StoreError;
use crate::{OpenForWritingResult, WriteFencingToken};

/// How long a message's deduplication id is remembered after the append, in milliseconds.
pub const DEDUP_WINDOW_MS: u64 = 60 * 60 * 1000;

/// Size limit of one page of messages: the page ends once its payloads reach this many bytes. A page has at least one
/// message, and exceeds this size by at most one payload.
pub const PAGE_BYTES: usize = 1 << 20;

/// Search limit for a retraction: only this many of the newest messages of a conversation are searched. An older
/// message is not found, and stays in the archive.
pub const MAX_ORIGIN_SCAN: usize = 10_000;

/// How many messages one full-text search reads at most. Those that a backend skips by their words do not count.
pub const MAX_SEARCH_SCAN: usize = 100_000;

/// Result of opening an account's message log for the actor that takes over the account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageLogOpenOutcome {
    /// From now on, only the caller may write to the account's message log.
    Home(LastIdAndUndeliveredCount),
    /// A newer actor has taken over the account and opened its message log, so the caller must not write to the log.
    Fenced {
        /// The epoch (fencing token) of the newer actor that has taken over the account.
        epoch: u64,
    },
}

/// Summary of a message log: its last message id, and the number of undelivered messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastIdAndUndeliveredCount {
    /// The id of the last message that was ever appended, even if that message has been removed.
    pub last: Option<StoredMessageId>,
    /// Number of undelivered messages: those whose receipt no client has confirmed.
    pub owed: u64,
}

/// The end and the message counts of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageLogSize {
    /// The last id, and the number of undelivered messages.
    pub tail: LastIdAndUndeliveredCount,
    /// The number of archived messages.
    pub archived: u64,
}

/// The storage trait for the message logs of all accounts, rooms and pubsub services.
///
/// A backend only stores and scans. [`MessageIdAssigner`] generates the ids, and [`MessageLogPagingExt`] turns scans into
/// pages.
///
/// A message log is created by its first message or when it is opened, whether or not its owner exists. Appends to one
/// log take effect in the order in which their futures are first polled. A read sees every append that completed
/// before it began.
#[async_trait]
pub trait MessageLog: Send + Sync + fmt::Debug {
    /// Makes the caller the only writer of the account's message log: from now on, only appends with this epoch
    /// (fencing token) are accepted.
    ///
    /// The new epoch is stored durably, and the result describes the log at that moment. A message log that was never
    /// opened has epoch 0.
    async fn open(
        &self,
        account: &BareJid,
        epoch: u64,
    ) -> Result<MessageLogOpenOutcome, StoreError>;

    /// Does all of [`StoreAndMessageLog::open`](crate::StoreAndMessageLog::open) in one request; `None` if the backend
    /// cannot.
    fn open_with_state<'a>(
        &'a self,
        _entity: &'a BareJid,
        _fence: WriteFencingToken,
        _kinds: &'a [&'static str],
    ) -> Option<BoxFuture<'a, Result<OpenForWritingResult, StoreError>>> {
        None
    }

    /// Reads the last message id and the number of undelivered messages of an account. Called at every login, so it
    /// writes nothing and must be cheap for an account without a message log.
    async fn tail(&self, account: &BareJid) -> Result<LastIdAndUndeliveredCount, StoreError>;

    /// Appends messages in order, and returns one result for each when all are durable. Waits while the backend's
    /// queue is full.
    ///
    /// After an error, any of the messages may have been appended. Sending them again is safe, because duplicates are
    /// recognised by their deduplication ids.
    async fn append(&self, rows: Vec<NewMessageRow>) -> Result<Vec<AppendOutcome>, StoreError>;

    /// Whether the backend writes messages of different accounts and rooms in a single commit. If so, callers should
    /// combine such messages into one `append` call.
    fn commits_across_entities(&self) -> bool {
        false
    }

    /// Whether an account should start its next append before the last has returned. The backend then keeps their order.
    fn pipelines_appends(&self) -> bool {
        self.commits_across_entities()
    }

    /// Marks stored messages as delivered. The change is visible at once but durable only later, so a crash may cause
    /// a redelivery. Ignores ids that are unknown or already confirmed.
    async fn confirm(
        &self,
        account: &BareJid,
        rows: Vec<StoredMessageId>,
    ) -> Result<(), StoreError>;

    /// Reads the first stored messages that `scan` selects, at most `limit`.
    ///
    /// May return fewer, but at least one if any message matches. Must stop soon after the payloads reach `bytes`.
    async fn scan(
        &self,
        account: &BareJid,
        scan: MessageLogScan,
        limit: usize,
        bytes: usize,
    ) -> Result<MessageLogScanResult, StoreError>;

    /// Like [`Self::scan`] of each of several archives, with the limits for each. A backend should need one round trip.
    async fn scan_many(
        &self,
        ranges: &[ArchiveRange],
        end: ArchivePageDirection,
        limit: usize,
        bytes: usize,
    ) -> Result<Vec<MessageLogScanResult>, StoreError> {
        scan_each(self, ranges, end, limit, bytes).await
    }

    /// Like [`Self::scan`] of an archive, but may skip messages whose own [`WordFilter`] does not contain `words`.
    async fn scan_by_words(
        &self,
        account: &BareJid,
        scan: MessageLogScan,
        _words: WordFilter,
        limit: usize,
        bytes: usize,
    ) -> Result<MessageLogScanResult, StoreError> {
        self.scan(account, scan, limit, bytes).await
    }

    /// Reads stored messages by id, in the given order. `set` selects archived or undelivered messages; any other id
    /// yields `None`.
    ///
    /// The result may be shorter than `ids`: it must end soon after the payloads reach `bytes`. It always covers the
    /// first id.
    async fn get(
        &self,
        account: &BareJid,
        set: StoredMessageSet,
        ids: &[StoredMessageId],
        bytes: usize,
    ) -> Result<Vec<Option<MessageRow>>, StoreError>;

    /// Finds the archived message that was imported with this id from another server.
    async fn find_foreign(
        &self,
        account: &BareJid,
        id: &ForeignArchiveId,
    ) -> Result<Option<StoredMessageId>, StoreError>;

    /// Total size in bytes of the account's undelivered messages. The result may be off by a few hundred bytes per
    /// message. Takes time proportional to the number of those messages.
    async fn owed_bytes(&self, account: &BareJid) -> Result<u64, StoreError>;

    /// Counts the archived messages that match `filter`, up to `limit`.
    async fn count(
        &self,
        account: &BareJid,
        filter: ArchiveFilter,
        limit: usize,
    ) -> Result<usize, StoreError>;

    /// The sizes of several logs, in order. May take time proportional to their messages.
    async fn sizes(&self, accounts: &[BareJid]) -> Result<Vec<MessageLogSize>, StoreError> {
        let sizes = accounts.iter().map(|account| async move {
            let archived = self
                .count(account, ArchiveFilter::default(), u32::MAX as usize)
                .await? as u64;
            Ok(MessageLogSize {
                tail: self.tail(account).await?,
                archived,
            })
        });
        crate::backup::run_batch(sizes.collect()).await
    }

    /// The ids of the oldest and the newest archived message; `None` if the archive is empty.
    async fn span(&self, account: &BareJid) -> Result<Option<ArchiveIdRange>, StoreError>;

    /// Replaces the payload of an archived or undelivered message, for example with a tombstone. Returns whether the
    /// message exists. When the old bytes leave the disk depends on the store.
    async fn replace(
        &self,
        account: &BareJid,
        row: StoredMessageId,
        payload: Bytes,
    ) -> Result<bool, StoreError>;

    /// Takes messages out of the archive, and returns how many were in it. An undelivered one still awaits delivery.
    async fn unarchive(
        &self,
        _account: &BareJid,
        _rows: &[StoredMessageId],
    ) -> Result<usize, StoreError> {
        Err(StoreError::Unavailable(
            "this store cannot remove single messages".to_owned(),
        ))
    }

    /// Runs one step of retention: removes up to `limit` messages from the archive, drops expired undelivered
    /// messages, and deletes messages that are neither archived nor awaiting delivery.
    async fn trim(
        &self,
        account: &BareJid,
        retention: MessageRetention,
        limit: usize,
    ) -> Result<RetentionOutcome, StoreError>;

    /// Lists up to `limit` accounts of `host` that have a message log, sorted by localpart and starting after the
    /// localpart `after`.
    async fn list_logs(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError>;

    /// Lists up to `limit` of the message logs of `host` in which [`Self::trim`] may find something to do. `after` is
    /// the previous page's cursor.
    ///
    /// A backend that can find those logs without visiting the others should override this. It may leave out the logs
    /// that the current retention pass has trimmed.
    async fn list_due_logs(
        &self,
        host: &str,
        _retention: MessageRetention,
        after: Option<&str>,
        limit: usize,
    ) -> Result<DueLogsPage, StoreError> {
        let logs = self.list_logs(host, after, limit).await?;
        let next = logs
            .last()
            .map(|last| last.local().unwrap_or_default().to_owned());
        Ok(DueLogsPage { logs, next })
    }

    /// Takes or extends the lease on the retention pass for [`RETENTION_LEASE`], unless another process holds it. If the
    /// last pass is complete, a new one begins only if that one began at least `period` ago.
    ///
    /// Returns `None` if the backend keeps no lease, so that each node runs its own passes.
    async fn lease_retention(
        &self,
        _holder: u64,
        _period: Duration,
    ) -> Result<Option<RetentionLease>, StoreError> {
        Ok(None)
    }

    /// Records that the holder of the lease has completed the retention pass.
    async fn finish_retention(&self, _holder: u64) -> Result<(), StoreError> {
        Ok(())
    }

    /// Removes the message log of an account, with all its messages.
    async fn erase(&self, account: &BareJid) -> Result<(), StoreError>;
}
