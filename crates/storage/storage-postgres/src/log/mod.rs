//! The message logs.
//!
//! * `appender.rs` queues appends and confirmations, and sends each `batch.rs` as one statement.
//! * `columns.rs` converts messages to and from SQL values.
//! * `port.rs` and `backup.rs` implement the storage traits; `scan.rs` has their paged reads.

mod appender;
mod backup;
mod batch;
mod columns;
mod port;
mod scan;

pub(crate) use appender::Appender;
pub(crate) use columns::SearchableDomains;
