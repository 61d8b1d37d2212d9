//! Backups: all account data in one stream, in a format that is independent of the store.
//!
//! * [`create`] writes the stream while a server is running;
//! * [`BackupReader`] reads and verifies a stream;
//! * [`restore`] imports accounts into any store, and [`restore_uploads`] the files of existing ones;
//! * [`copy`] and [`compare`] move accounts from one store to another without a file;
//! * [`AtomicFile`] creates a file atomically, and [`BackupBucket`] an object;
//! * [`Generation`] names, finds and prunes dated backups.
//!
//! A backup starts with a text line that names the format and its version. Compressed, checksummed
//! blocks follow (`block.rs`), which contain records (`record/mod.rs`). An account's messages and
//! uploads come before the account itself, so a restored account is always complete.
//!
//! This crate depends only on the traits of `rookery_storage`, not on a specific store.

mod block;
mod bucket;
mod copying;
mod creating;
mod error;
mod file;
mod generations;
mod reading;
mod record;
mod restoring;
mod summary;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod upload_tests;

pub use bucket::{BackupBucket, BucketWriter};
pub use copying::{ComparisonReport, CopyProgress, compare, copy};
pub use creating::{BackupSource, create, create_at};
pub use error::BackupError;
pub use file::AtomicFile;
pub use generations::{Generation, SeriesName};
pub use reading::BackupReader;
pub use record::BackupHeader;
pub use restoring::{RestoreScope, RestoreSummary, RestoreTarget, restore, restore_uploads};
pub use summary::{BackupHostTotals, BackupSummary, DataCounts};

/// How many accounts are backed up, restored or copied at once. This hides the store's latency, and lets writes share
/// commits.
const CONCURRENT_ACCOUNTS: usize = 32;
/// How much of one account's messages and files waits in memory, give or take one record.
const MAX_BUFFERED_BYTES: usize = 2 << 20;
