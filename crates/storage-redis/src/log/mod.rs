//! Message log: one Redis stream per account for the archive, plus a set of owed (undelivered) rows.
//!
//! * `record.rs`: stored form of a row. `place.rs`: stream ids and index entries.
//! * `append.rs`: appends. `owed.rs`: reads and confirms owed rows. `retention.rs`: removes rows.
//! * `archive.rs`, `times.rs`, `counting.rs`: archive queries, by time, and counts.

mod append;
mod archive;
mod backup;
mod counting;
mod owed;
mod place;
mod port;
mod record;
mod retention;
mod times;
