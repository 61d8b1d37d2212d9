//! Backups: everything that a store has of its accounts in one stream, whatever the store is.
//!
//! * [`create`] reads a store account by account, while a server works with it, and writes the stream;
//! * [`Backup`] reads a stream and checks all of it;
//! * [`restore`] puts accounts back as they were, into any store;
//! * [`NewFile`] is a file that has its name only when it is whole.
//!
//! A backup begins with a line of text that names the format and its version. Parts follow (`part.rs`), each compressed and
//! with a checksum, and in them records (`piece.rs`). The log and the uploads of an account come before the account
//! itself, so a restored account is always complete.
//!
//! This crate does not know any store, only the ports of `rookery_storage`.

mod creating;
mod error;
mod file;
mod part;
mod piece;
mod reading;
mod restoring;
mod summary;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod upload_tests;

pub use creating::{Source, create};
pub use error::BackupError;
pub use file::NewFile;
pub use piece::Heading;
pub use reading::Backup;
pub use restoring::{Only, Restored, Target, restore};
pub use summary::{Host, Summary};
