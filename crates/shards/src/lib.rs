//! The actors that run accounts, on one node or on many.
//!
//! Every arbiter has one shard, an actor that is the home of its part of the accounts. A client's
//! session runs on the arbiter of its account's home, so only the hop from the sender's home to the
//! recipient's may cross threads. What an account sends passes its own home first; what comes for it is
//! decided at its home, strictly in order.
//!
//! * `shard`: the actor that runs [`rookery_accounts::Home`]s;
//! * `saving`, `saved`: accounts whose node stops, and comes back;
//! * `removal`: what becomes of the contacts of an account that is removed;
//! * `outside`: the way in for what components send; `peers`: for what other nodes send;
//! * [`Router`]: the way in, for sessions ([`Homes`](rookery_delivery::Homes)) and for the operator.
//!
//! This crate knows neither connections nor sessions, only their ports.

mod homes;
mod metrics;
mod outside;
mod peers;
mod removal;
mod saved;
mod saving;
mod shard;

pub use homes::{Parts, Router};
pub use saved::SavedAccount;
pub use saving::{SavedSessions, SessionsToSave};
