//! An account as a pure state machine: routing, rosters, presence and offline messages (RFC 6121).
//!
//! Every stanza from or to an account passes through its home, strictly in order.
//!
//! * [`Account`] turns an [`Input`] into a [`Step`]: writes, and the [`Effect`]s that wait for them;
//! * [`Home`] queues the inputs, and runs the account on the scheduler of `rookery_homes`;
//! * [`Job`] performs the store writes of a batch of steps.
//!
//! This crate has no actors and sends nothing itself. `rookery_shards` runs it, and moves homes between nodes.

mod account;
mod config;
mod decide;
mod job;
mod labels;
mod tombstones;

pub use account::{
    Account, AccountEnv, AccountPanic, Bind, Cause, Context, Continuation, Effect, Effects,
    FinishedJob, Home, IngressIds, Input, InputQueue, IqResult, JobResults, LostSession,
    NextAction, OwedSummary, PendingSteps, QueuedInput, Step, Turn, UnconfirmedRows, Write,
    messages, notice, written_by_earlier_versions,
};
pub use config::{Config, Conflict, StrangersRequests};
pub use decide::{Destination, decide};
pub use job::{Job, open_account};
pub use labels::{Outcome, SessionState};
