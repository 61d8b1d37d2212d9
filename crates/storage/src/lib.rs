//! Storage ports: one trait for each kind of data, the records behind them, an adapter in memory for
//! tests, and the suite that every adapter passes.
//!
//! An answer of `Ok` to a write means that the write is durable, as the adapter's configuration
//! defines it. A failed write has no effect or the whole effect, never a part.

mod account;
pub mod backup;
mod claims;
mod client;
mod credentials;
mod data;
mod entity;
mod error;
mod handle;
pub mod kinds;
mod measured;
pub mod memory;
pub mod message_log;
pub mod metrics;
pub mod record;
pub mod records;
pub mod removal;
mod roster;
pub mod suite;

use std::fmt;

pub use account::{AccountStore, Created};
pub use claims::ClaimStore;
pub use client::{Client, Token};
pub use credentials::{Credentials, ScramHash, ScramKeys};
pub use data::{AccountState, DataStore, DataUpdate, DataWrite, DataWritten, Datum, Term};
pub use entity::Entity;
pub use error::StoreError;
pub use handle::{Entities, Fence, Handle, Opening};
pub use measured::Measured;
pub use removal::Belongings;
pub use roster::{
    Roster, RosterItem, RosterStore, RosterUpdate, RosterWrite, Subscription, Tombstone,
};

/// Everything that one store keeps: what the parts of the server are given.
pub trait Store: AccountStore + RosterStore + DataStore + fmt::Debug {}

impl<T: AccountStore + RosterStore + DataStore + fmt::Debug> Store for T {}
