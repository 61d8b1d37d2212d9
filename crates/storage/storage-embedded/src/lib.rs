//! The embedded store: SQLite with one group-committing writer and separate readers.
//!
//! * `open.rs` opens, checks and migrates the file; `lock.rs` keeps a second process out;
//! * `queue.rs` is the bounded job queue; `writer.rs` commits all queued writes in one transaction and replies after
//!   the sync; `readers.rs` reads the last committed state concurrently;
//! * `accounts.rs`, `roster.rs` and `data.rs` implement the storage traits;
//! * `log` is the message log, which has its own files; `legacy_messages.rs` migrates old offline messages into it;
//! * `parts.rs` notices that files were lost; `wal.rs` erases deleted data from SQLite's write-ahead logs;
//! * `backup.rs` exports and imports;
//! * `failure.rs` maps SQLite errors to `StoreError`.
//!
//! This crate does not interpret stanzas or check permissions.

mod accounts;
mod backup;
mod config;
mod data;
mod failure;
mod legacy_messages;
mod lock;
mod log;
mod open;
mod parts;
mod queue;
mod readers;
mod roster;
mod schema;
mod store;
mod wal;
mod writer;

pub use backup::{BackupSourceError, EmbeddedBackupSource};
pub use config::{EmbeddedDurability, EmbeddedStoreConfig};
pub use lock::{StoreLock, StoreLockError};
pub use log::{
    EmbeddedMessageLog, MessageLogCheckReport, MessageLogConfig, MessageLogConfigError,
    UnreadableLogRange, UnreadableMessage, check_log, repair_log,
};
pub use open::EmbeddedOpenError;
pub use parts::StoreParts;
pub use store::{EmbeddedBackendLabel, EmbeddedStore};
