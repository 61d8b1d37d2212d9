//! Export and import traits that a store implements for backups.
//!
//! Export works while the server is using an account. Import creates only accounts that do not exist yet, so it never
//! writes to an account that the server is using.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use rookery_stanza::BareJid;

use crate::account::EntityCreateOutcome;
use crate::data::AccountRecord;
use crate::entity::StoredEntityKind;
use crate::error::StoreError;
use crate::message_log::{MessageIdDigest, MessageRow, StoredMessageId};
use crate::roster::Roster;

/// Few enough that several batches at once fit into a backend's queues.
const CONCURRENT_OPERATIONS: usize = 128;

/// Runs a batch as single operations, and returns their results in order.
pub(crate) async fn run_batch<T>(
    operations: Vec<impl Future<Output = Result<T, StoreError>>>,
) -> Result<Vec<T>, StoreError> {
    stream::iter(operations)
        .buffered(CONCURRENT_OPERATIONS)
        .try_collect()
        .await
}

/// All stored data of an account, except its message log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountBackup {
    /// The bare JID of the account.
    pub account: BareJid,
    /// Whether the JID belongs to an account (with its credentials), a room or a pubsub service.
    pub entity: StoredEntityKind,
    /// The account's roster.
    pub roster: Roster,
    /// The account's records of all kinds, sorted by kind and name.
    pub data: Vec<RecordBackup>,
}

/// Backup of one account record, with the search terms under which it is indexed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordBackup {
    /// The record's kind, name and content.
    pub record: AccountRecord,
    /// Search terms as sorted (field, text) pairs.
    pub terms: Vec<(String, String)>,
}

/// Backup of one stored message, with all fields that the message log keeps for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageRowBackup {
    /// The stored message with its id and metadata.
    pub row: MessageRow,
    /// Digest of the stanza's `id` attribute, by which a retraction finds the message; `None` if it is not archived.
    pub origin: Option<MessageIdDigest>,
}

/// Consecutive messages of one log, as [`MessageLogImportStore::import_rows`] takes them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageLogBackup {
    /// The owner of the log.
    pub account: BareJid,
    /// The messages, oldest first.
    pub rows: Vec<MessageRowBackup>,
    /// The last id that the original log assigned.
    pub end: Option<StoredMessageId>,
}

/// One page of messages exported from an account's message log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageLogExportPage {
    /// The exported messages, oldest first.
    pub rows: Vec<MessageRowBackup>,
    /// Ids of the messages that cannot be read, oldest first.
    pub damaged: Vec<StoredMessageId>,
}

/// Reads accounts for a backup.
#[async_trait]
pub trait AccountExportStore: Send + Sync {
    /// Lists the hosts that have stored accounts, sorted, including hosts that the server no longer serves.
    async fn hosts(&self) -> Result<Vec<String>, StoreError>;

    /// Lists up to `limit` accounts of `host`, sorted by localpart and starting after the localpart `after`.
    async fn accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError>;

    /// A consistent snapshot of an account; `None` if it does not exist.
    async fn account(&self, account: &BareJid) -> Result<Option<AccountBackup>, StoreError>;
}

/// Reads message logs for a backup.
#[async_trait]
pub trait MessageLogExportStore: Send + Sync {
    /// The id of the last message ever appended to the account's message log, even if that message has been removed.
    ///
    /// Call this before [`Self::export_page`]: only messages stored before this call are sure to be exported.
    async fn last_row_id(&self, account: &BareJid) -> Result<Option<StoredMessageId>, StoreError>;

    /// Exports the next page of archived or undelivered messages, starting after the id `after`.
    ///
    /// A page has about [`PAGE_BYTES`](crate::message_log::PAGE_BYTES), and is empty at the end of the message log.
    ///
    /// The pages include every message that was stored before the call to [`Self::last_row_id`] and still exists.
    async fn export_page(
        &self,
        account: &BareJid,
        after: Option<StoredMessageId>,
    ) -> Result<MessageLogExportPage, StoreError>;
}

/// Restores accounts from a backup.
#[async_trait]
pub trait AccountImportStore: Send + Sync {
    /// Imports an account: atomically creates it with all its data.
    async fn import_account(
        &self,
        account: AccountBackup,
    ) -> Result<EntityCreateOutcome, StoreError>;

    /// Like [`Self::import_account`] for each of several different accounts. A backend should need one round trip.
    async fn import_accounts(
        &self,
        accounts: Vec<AccountBackup>,
    ) -> Result<Vec<EntityCreateOutcome>, StoreError> {
        run_batch(
            accounts
                .into_iter()
                .map(|it| self.import_account(it))
                .collect(),
        )
        .await
    }
}

/// Restores message logs from a backup.
#[async_trait]
pub trait MessageLogImportStore: Send + Sync {
    /// Imports messages with their original ids, in order. The account must not be in use: no running node may have
    /// its message log open.
    ///
    /// `end` is the last id that the original log assigned. New messages get ids above `end` and all imported ids.
    async fn import_rows(
        &self,
        account: &BareJid,
        rows: Vec<MessageRowBackup>,
        end: Option<StoredMessageId>,
    ) -> Result<(), StoreError>;

    /// Like [`Self::import_rows`] for each of several different logs. A backend should need one round trip.
    async fn import_logs(&self, logs: Vec<MessageLogBackup>) -> Result<(), StoreError> {
        let imports = logs
            .into_iter()
            .map(|it| async move { self.import_rows(&it.account, it.rows, it.end).await });
        run_batch(imports.collect()).await.map(drop)
    }
}

// === impl MessageLogExportPage ===

impl MessageLogExportPage {
    /// The highest message id in this page, which is the cursor for the next page.
    pub fn last(&self) -> Option<StoredMessageId> {
        let read = self.rows.last().map(|copy| copy.row.id);
        read.max(self.damaged.last().copied())
    }
}

/// An uploaded file that is being copied to or from a backup.
pub struct UploadedFileBackup<'a> {
    /// Size of the file in bytes.
    pub size: u64,
    /// When it was uploaded, in seconds since the Unix epoch.
    pub uploaded: u64,
    /// Content of the file, as a stream of chunks.
    pub bytes: BoxStream<'a, Result<Bytes, StoreError>>,
}

/// Reads and restores the files that accounts have uploaded.
#[async_trait]
pub trait UploadBackupStore: Send + Sync {
    /// The names of an account's files.
    async fn list(&self, account: &BareJid) -> Result<Vec<String>, StoreError>;

    /// Opens an uploaded file for reading; `None` if the file no longer exists.
    async fn read(
        &self,
        account: &BareJid,
        name: &str,
    ) -> Result<Option<UploadedFileBackup<'static>>, StoreError>;

    /// Restores an uploaded file atomically. Returns false if the file already exists or has expired.
    async fn write(
        &self,
        account: &BareJid,
        name: &str,
        file: UploadedFileBackup<'_>,
    ) -> Result<bool, StoreError>;

    /// Removes one of an account's uploaded files.
    async fn remove(&self, account: &BareJid, name: &str) -> Result<(), StoreError>;
}

// === impl UploadedFileBackup ===

impl std::fmt::Debug for UploadedFileBackup<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UploadedFileBackup")
            .field("size", &self.size)
            .finish_non_exhaustive()
    }
}
