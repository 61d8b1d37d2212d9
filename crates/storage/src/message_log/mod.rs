//! The message log: one ordered log per account that holds its archive (XEP-0313), its offline messages (XEP-0160)
//! and the unacknowledged messages of lost sessions (XEP-0198).
//!
//! A row is retained while it is archived, owed (not yet delivered), or both. It stops being owed when a resource
//! that it was routed to confirms it. A row that is neither is no longer readable, but its ingress id is remembered
//! for an hour after the append, to detect duplicates.

mod memory;
mod query;
mod reads;
mod row;
mod writer;

pub use memory::MemoryLog;
pub use query::{
    Batch, End, Filter, Page, PageQuery, PageResult, Retention, RowSet, Scan, Span, Trimmed,
};
pub use reads::LogReads;
pub use rookery_stanza::{IngressId, NotARowId, RowId};
pub use row::{Appended, Header, NewMessage, NewRow, Origin, Purpose, Row};
pub use writer::LogWriter;

use std::fmt;

use async_trait::async_trait;
use bytes::Bytes;
use rookery_stanza::BareJid;

use crate::error::StoreError;

/// How long an ingress id is remembered after the append, in milliseconds.
pub const DEDUP_WINDOW_MS: u64 = 60 * 60 * 1000;

/// Payload bytes at which a page ends, even if more rows were requested. A page has at least one row, and exceeds
/// this by at most one payload.
pub const PAGE_BYTES: usize = 1 << 20;

/// Number of a correspondent's newest rows that are searched for a referenced message. Retracting an older message
/// leaves it in the archive.
pub const MAX_ORIGIN_SCAN: usize = 10_000;

/// Result of opening a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opened {
    /// The caller is the account's home from now on.
    Home(Tail),
    /// A later home has opened the log.
    Fenced {
        /// The epoch of the log.
        epoch: u64,
    },
}

/// The end of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tail {
    /// The id of the last row that was ever appended, whether or not it is still there.
    pub last: Option<RowId>,
    /// How many rows are owed.
    pub owed: u64,
}

/// The storage trait for the message logs of all entities.
///
/// An adapter stores and scans. [`LogWriter`] generates the ids, and [`LogReads`] turns scans into pages.
///
/// A log is created by its first row or when it is opened, whether or not its entity exists. Appends to one log take
/// effect in the order in which their futures are first polled. A read sees every append that completed before it
/// began.
#[async_trait]
pub trait MessageLog: Send + Sync + fmt::Debug {
    /// Makes the caller the account's home: from now on only appends with this epoch are accepted. The change is
    /// durable, and the result reflects the moment of the change. A log that was never opened has epoch 0.
    async fn open(&self, account: &BareJid, epoch: u64) -> Result<Opened, StoreError>;

    /// Reads the end of an account's log. Called at every login, so it writes nothing and must be cheap for a missing
    /// log.
    async fn tail(&self, account: &BareJid) -> Result<Tail, StoreError>;

    /// Appends rows in order, and returns one result for each when all are durable. Waits while the adapter's queue
    /// is full.
    ///
    /// After an error any of the rows may have been appended. Their ingress ids identify them when they are sent again.
    async fn append(&self, rows: Vec<NewRow>) -> Result<Vec<Appended>, StoreError>;

    /// Whether one commit covers the rows of all entities, so that callers should batch across entities.
    fn syncs_together(&self) -> bool {
        false
    }

    /// Marks rows as delivered. Visible at once but durable only later, so a crash may cause a redelivery. Ignores
    /// ids that are unknown or not owed.
    async fn confirm(&self, account: &BareJid, rows: Vec<RowId>) -> Result<(), StoreError>;

    /// The first rows of a scan, at most `limit`.
    ///
    /// It may return fewer, but at least one if there is one, and must stop soon after their payloads reach `bytes`.
    async fn scan(
        &self,
        account: &BareJid,
        scan: Scan,
        limit: usize,
        bytes: usize,
    ) -> Result<Batch, StoreError>;

    /// Reads rows by id, in the given order; `None` for an id that is not in `set`.
    ///
    /// It may cover only a prefix of `ids`, but at least the first, and must stop soon after the payloads reach
    /// `bytes`.
    async fn get(
        &self,
        account: &BareJid,
        set: RowSet,
        ids: &[RowId],
        bytes: usize,
    ) -> Result<Vec<Option<Row>>, StoreError>;

    /// Total size of the owed messages, accurate to a few hundred bytes each. The cost is linear in their number.
    async fn owed_bytes(&self, account: &BareJid) -> Result<u64, StoreError>;

    /// How many rows of the archive match, counted up to `limit`.
    async fn count(
        &self,
        account: &BareJid,
        filter: Filter,
        limit: usize,
    ) -> Result<usize, StoreError>;

    /// The first and the last row of the archive, if it has any.
    async fn span(&self, account: &BareJid) -> Result<Option<Span>, StoreError>;

    /// Replaces the payload of an archived or owed row, such as with a tombstone. Returns whether the row exists. The
    /// old bytes remain on disk until their space is reclaimed.
    async fn replace(
        &self,
        account: &BareJid,
        row: RowId,
        payload: Bytes,
    ) -> Result<bool, StoreError>;

    /// Runs one step of retention: unarchives up to `limit` rows, drops expired owed rows, and deletes rows that are
    /// neither archived nor owed.
    async fn trim(
        &self,
        account: &BareJid,
        retention: Retention,
        limit: usize,
    ) -> Result<Trimmed, StoreError>;

    /// Up to `limit` accounts of `host` that have a log, in the order of their localparts, those after `after`.
    async fn logs(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError>;

    /// Removes the log of an account, with everything that is in it.
    async fn erase(&self, account: &BareJid) -> Result<(), StoreError>;
}
