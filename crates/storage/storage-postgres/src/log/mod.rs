//! The message logs.
//!
//! * `appender.rs` queues appends and confirmations, and `writer.rs` sends each `batch.rs` as one statement.
//! * `columns.rs` converts messages to and from SQL values.
//! * `port.rs` and `backup.rs` implement the storage traits; `scan.rs` has their paged reads, and
//!   `retention.rs` their part in retention.

mod appender;
mod assignment;
mod backup;
mod batch;
mod columns;
mod port;
mod retention;
mod scan;
mod writer;

pub(crate) use appender::Appender;
pub(crate) use columns::SearchableDomains;
pub(crate) use port::read_tail;
