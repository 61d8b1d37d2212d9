//! What a backup needs of a store: all that it has of an account, and a way to put that back as it was.
//!
//! Reading disturbs nobody: an account is read while the server works with it. What is put back belongs to an account that
//! does not exist yet, so that nobody works with it meanwhile.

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

/// Everything that a store has of an account but for its log.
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

/// A record with what it can be found by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatumCopy {
    /// The record.
    pub datum: Datum,
    /// Fields and texts, in order.
    pub terms: Vec<(String, String)>,
}

/// A row of a log with everything that is kept of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowCopy {
    /// The row as it is read.
    pub row: Row,
    /// What it is found by in the archive when its sender names it; nothing for a row that is in none.
    pub origin: Option<Origin>,
}

/// Some rows of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPart {
    /// The rows in order.
    pub rows: Vec<RowCopy>,
    /// The ids of those that cannot be read, in order.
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

    /// All of an account as of one moment; `None` when there is no such account.
    async fn account(&self, account: &BareJid) -> Result<Option<AccountCopy>, StoreError>;
}

/// Reads logs for a backup.
#[async_trait]
pub trait ExportLogs: Send + Sync {
    /// The id of the last row that was ever appended to a log, whether or not it is still there. To be asked first.
    async fn log_end(&self, account: &BareJid) -> Result<Option<RowId>, StoreError>;

    /// The next rows after `after` that are in the archive or owed: as many as a page may have
    /// ([`PAGE_BYTES`](crate::message_log::PAGE_BYTES)). None when there are no more. Every row is read that was
    /// confirmed to whoever appended it before [`Self::log_end`] was asked, and that something keeps still.
    async fn log_part(
        &self,
        account: &BareJid,
        after: Option<RowId>,
    ) -> Result<LogPart, StoreError>;
}

/// Puts accounts back.
#[async_trait]
pub trait ImportAccounts: Send + Sync {
    /// Creates an account with everything that it had, all or nothing.
    async fn put_account(&self, account: AccountCopy) -> Result<Created, StoreError>;
}

/// Puts logs back.
#[async_trait]
pub trait ImportLogs: Send + Sync {
    /// Puts rows into a log with the ids that they had, in order and after those that are there. The log will give no id that
    /// is not above these, and above `end`. It belongs to no home.
    async fn put_rows(
        &self,
        account: &BareJid,
        rows: Vec<RowCopy>,
        end: Option<RowId>,
    ) -> Result<(), StoreError>;
}

// === impl LogPart ===

impl LogPart {
    /// The last row, from which the next ones are asked for.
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
