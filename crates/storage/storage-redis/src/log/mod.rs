//! Message log: one Redis stream per account for the archive, plus a set of the undelivered (*owed*) messages.
//!
//! * `record.rs`: stored form of a message. `place.rs`: stream ids and index entries.
//! * `append.rs`: appends. `undelivered.rs`: reads and confirms undelivered messages. `retention.rs`: removes messages.
//! * `archive.rs`, `times.rs`, `counting.rs`: archive queries, by time, and counts.

mod append;
mod archive;
mod backup;
mod counting;
mod place;
mod port;
mod record;
mod retention;
mod times;
mod undelivered;
