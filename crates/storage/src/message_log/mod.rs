//! The message log: one ordered log for each account, which is its archive (XEP-0313), its offline messages
//! (XEP-0160), and what a lost session had not confirmed (XEP-0198).
//!
//! A row is kept because it is in the archive, because it is owed, or for both reasons. It stops being owed when
//! somebody whom it was routed to confirms it: what an account has been delivered is everything below its first owed row,
//! and whatever is not owed above. A row that is kept for no reason any more is not read again; its ingress id is
//! remembered for an hour after the append.

mod memory;
mod query;
mod reads;
mod row;
mod writer;

pub use memory::MemoryLog;
pub use query::{
    Batch, End, Filter, Page, PageQuery, Paged, Retention, RowSet, Scan, Span, Trimmed,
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
pub const REMEMBERED: u64 = 60 * 60 * 1000;

/// A page ends with the row with which its payloads come to as many bytes as this, even if more rows were asked for: it
/// has at least one row, and takes no more memory than this and one payload.
pub const PAGE_BYTES: usize = 1 << 20;

/// How many rows with one correspondent are looked through for a message that one of them is about; who takes back an
/// older message leaves it in the archive.
pub const ORIGINS: usize = 10_000;

/// What came of opening a log.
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

/// The logs of all entities: the port that an adapter implements.
///
/// An adapter stores and scans. [`LogWriter`] generates the ids, and [`LogReads`] turns scans into pages.
///
/// A log is created by its first row or when it is opened, whether or not its entity exists. Appends to one log take effect in the
/// order in which their futures are first polled. A read sees every append that was answered before it began.
#[async_trait]
pub trait MessageLog: Send + Sync + fmt::Debug {
    /// Makes the caller the home of the account: from now on only appends of this epoch are taken. The answer is
    /// durable, and as of the moment when the epoch changed. A log that was never opened has the epoch 0.
    async fn open(&self, account: &BareJid, epoch: u64) -> Result<Opened, StoreError>;

    /// The end of the log of an account. Asked at every login: nothing is written, and a log that does not exist costs
    /// next to nothing.
    async fn tail(&self, account: &BareJid) -> Result<Tail, StoreError>;

    /// Appends rows in order, and returns one result for each when all are durable. Waits while the adapter's queue is full.
    ///
    /// After an error any of the rows may have been appended. Their ingress ids identify them when they are sent again.
    async fn append(&self, rows: Vec<NewRow>) -> Result<Vec<Appended>, StoreError>;

    /// Whether one commit covers the rows of all entities, so that callers should batch across entities.
    fn syncs_together(&self) -> bool {
        false
    }

    /// Makes rows not owed. Seen at once and made durable a little later: a crash may undo it, so that a message is
    /// delivered again. Ids that are unknown or not owed are passed over.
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

    /// The rows with the first of these ids, in their order; `None` for one that is not in `set`.
    ///
    /// It answers at least the first id, and must stop soon after the payloads reach `bytes`.
    async fn get(
        &self,
        account: &BareJid,
        set: RowSet,
        ids: &[RowId],
        bytes: usize,
    ) -> Result<Vec<Option<Row>>, StoreError>;

    /// How many bytes the messages have that are owed, to within a few hundred for each. Costs as much as there are.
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

    /// Puts another payload in the place of that of a row in the archive, or one that is owed: a tombstone. Whether
    /// there is such a row. The bytes of the earlier payload are given up with the place that they lie in.
    async fn replace(
        &self,
        account: &BareJid,
        row: RowId,
        payload: Bytes,
    ) -> Result<bool, StoreError>;

    /// One step of retention: takes up to `limit` rows out of the archive, gives up owed ones that are too old, and
    /// forgets those that nothing keeps.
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
