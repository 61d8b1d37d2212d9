//! Backups: all account data in one stream, in a format that is independent of the store.
//!
//! * [`create`] writes the stream, account by account, while a server is running;
//! * [`BackupReader`] reads and verifies a stream;
//! * [`restore`] imports accounts into any store;
//! * [`copy`] and [`compare`] move accounts from one store to another without a file;
//! * [`AtomicFile`] creates a file atomically.
//!
//! A backup starts with a text line that names the format and its version. Compressed, checksummed
//! blocks follow (`block.rs`), which contain records (`record/mod.rs`). An account's messages and
//! uploads come before the account itself, so a restored account is always complete.
//!
//! This crate depends only on the traits of `rookery_storage`, not on a specific store.

mod block;
mod copying;
mod creating;
mod error;
mod file;
mod reading;
mod record;
mod restoring;
mod summary;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod upload_tests;

pub use copying::{ComparisonReport, CopyProgress, compare, copy};
pub use creating::{BackupSource, create};
pub use error::BackupError;
pub use file::AtomicFile;
pub use reading::BackupReader;
pub use record::BackupHeader;
pub use restoring::{RestoreScope, RestoreSummary, RestoreTarget, restore};
pub use summary::{BackupHostTotals, BackupSummary};
