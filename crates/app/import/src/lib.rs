//! Writes another server's data to the store (`docs/adr/0049-imports.md`).
//!
//! An *owner* is an account, a room, a pubsub service or a host. One pass (`pass.rs`) has these steps:
//!
//! 1. `intake.rs` sorts the source's records by owner, and sums their digests (`owners.rs`);
//! 2. `check.rs` converts the records (`entity.rs`) and compares them with the limits, without writing;
//! 3. `plan.rs` decides for each owner, from the earlier pass (`journal.rs`) and the store (`survey.rs`);
//! 4. `batching.rs` converts the changes (`log.rs`), and `writer.rs` stores them through the restore path.

mod account;
mod batching;
mod check;
mod conclusion;
mod entity;
mod error;
pub mod export;
mod gaps;
mod host;
mod intake;
mod journal;
mod log;
mod login;
mod outcome;
mod owners;
mod pass;
mod plan;
mod progress;
mod retention;
mod survey;
#[cfg(test)]
mod tests;
mod upload;
mod writer;

pub use error::ImportError;
pub use journal::Journal;
pub use outcome::{Changes, Comparison, Outcome};
pub use pass::{Import, ImportOptions, ImportTarget, MissingOwners};
pub use progress::{Phase, Progress};
