//! Storage traits, one per kind of data, with their record types and an in-memory backend for tests.
//!
//! A write that returns `Ok` is durable, as the backend's configuration defines it. A failed write takes effect
//! completely or not at all.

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
pub use removal::ExternalAccountData;
pub use roster::{
    Roster, RosterItem, RosterStore, RosterUpdate, RosterWrite, Subscription, Tombstone,
};

/// All storage traits for accounts, rosters and records, as one trait object.
pub trait Store: AccountStore + RosterStore + DataStore + fmt::Debug {}

impl<T: AccountStore + RosterStore + DataStore + fmt::Debug> Store for T {}
