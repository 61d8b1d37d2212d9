//! Export and import traits that a store implements for backups.
//!
//! Export works while the server is using an account. Import targets only accounts that do not exist yet, so it
//! cannot conflict with the server.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use rookery_stanza::BareJid;

use crate::account::Created;
use crate::data::Datum;
use crate::entity::Entity;
use crate::error::StoreError;
use crate::message_log::{Origin, Row, RowId};
use crate::roster::Roster;

/// All stored data of an account, except its message log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountCopy {
    /// The account.
    pub account: BareJid,
    /// Its kind, and the credentials of an account.
    pub entity: Entity,
    /// Its roster.
    pub roster: Roster,
    /// Its records of all kinds, in the order of kind and name.
    pub data: Vec<DatumCopy>,
}

/// A record with its search terms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatumCopy {
    /// The record.
    pub datum: Datum,
    /// Search terms as sorted (field, text) pairs.
    pub terms: Vec<(String, String)>,
}

/// A log row with all its stored fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowCopy {
    /// The row.
    pub row: Row,
    /// Digest of the id that the sender gave the message; `None` if the row is not archived.
    pub origin: Option<Origin>,
}

/// One page of an exported log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPart {
    /// The rows in order.
    pub rows: Vec<RowCopy>,
    /// Ids of the unreadable rows, in order.
    pub damaged: Vec<RowId>,
}

/// Reads accounts for a backup.
#[async_trait]
pub trait ExportAccounts: Send + Sync {
    /// The hosts that have accounts, in order, whether they are served or not.
    async fn hosts(&self) -> Result<Vec<String>, StoreError>;

    /// Up to `limit` accounts of `host` in the order of their localparts, those after `after`.
    async fn accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError>;

    /// A consistent snapshot of an account; `None` if it does not exist.
    async fn account(&self, account: &BareJid) -> Result<Option<AccountCopy>, StoreError>;
}

/// Reads logs for a backup.
#[async_trait]
pub trait ExportLogs: Send + Sync {
    /// The id of the last row ever appended to a log, even if it has been removed. Call this first.
    async fn log_end(&self, account: &BareJid) -> Result<Option<RowId>, StoreError>;

    /// The next page ([`PAGE_BYTES`](crate::message_log::PAGE_BYTES)) of archived or owed rows after `after`; empty
    /// at the end.
    ///
    /// The pages include every retained row whose append was acknowledged before the call to [`Self::log_end`].
    async fn log_part(
        &self,
        account: &BareJid,
        after: Option<RowId>,
    ) -> Result<LogPart, StoreError>;
}

/// Restores accounts from a backup.
#[async_trait]
pub trait ImportAccounts: Send + Sync {
    /// Atomically creates an account with all its data.
    async fn put_account(&self, account: AccountCopy) -> Result<Created, StoreError>;
}

/// Restores message logs from a backup.
#[async_trait]
pub trait ImportLogs: Send + Sync {
    /// Appends rows with their original ids, in order. Later ids will be above these and above `end`. The log must
    /// not have a home.
    async fn put_rows(
        &self,
        account: &BareJid,
        rows: Vec<RowCopy>,
        end: Option<RowId>,
    ) -> Result<(), StoreError>;
}

// === impl LogPart ===

impl LogPart {
    /// The last id of this page: the cursor for the next one.
    pub fn last(&self) -> Option<RowId> {
        let read = self.rows.last().map(|copy| copy.row.id);
        read.max(self.damaged.last().copied())
    }
}

/// An uploaded file that is being copied.
pub struct FileCopy<'a> {
    /// Its length in bytes.
    pub size: u64,
    /// Its content.
    pub bytes: BoxStream<'a, Result<Bytes, StoreError>>,
}

/// Reads and restores the files that accounts have uploaded.
#[async_trait]
pub trait CopyFiles: Send + Sync {
    /// The names of an account's files.
    async fn list(&self, account: &BareJid) -> Result<Vec<String>, StoreError>;

    /// Opens a file; `None` if it is gone.
    async fn read(
        &self,
        account: &BareJid,
        name: &str,
    ) -> Result<Option<FileCopy<'static>>, StoreError>;

    /// Stores a file, whole or not at all. Returns false if it exists or has expired.
    async fn write(
        &self,
        account: &BareJid,
        name: &str,
        file: FileCopy<'_>,
    ) -> Result<bool, StoreError>;

    /// Removes a file.
    async fn remove(&self, account: &BareJid, name: &str) -> Result<(), StoreError>;
}

// === impl FileCopy ===

impl std::fmt::Debug for FileCopy<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileCopy")
            .field("size", &self.size)
            .finish_non_exhaustive()
    }
}
