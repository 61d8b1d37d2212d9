//! Storage traits, one per kind of data, with their record types and an in-memory backend for tests.
//!
//! A write that returns `Ok` is durable, as the backend's configuration defines it. A failed write takes effect
//! completely or not at all.

pub mod access;
mod account;
pub mod backup;
mod burst_limit;
mod claims;
mod client;
mod credentials;
mod data;
mod entity;
mod error;
mod gate;
mod handle;
pub mod kinds;
mod measured;
pub mod memory;
pub mod message_log;
pub mod metrics;
pub mod record;
pub mod records;
pub mod removal;
pub mod reports;
mod roster;

use std::fmt;

pub use access::AccountAccess;
pub use account::{AccountStore, EntityCreateOutcome};
pub use burst_limit::{StoreBurstKind, StoreBurstLimit};
pub use claims::ClusterBootstrapStore;
pub use client::{StoredClient, StoredFastToken};
pub use credentials::{ScramCredentials, ScramHash, ScramKeys};
pub use data::{
    AccountRecord, AccountRecordStore, AccountRecordUpdate, AccountRecordWrite,
    RecordUpdateOutcome, SearchTerm, StoredAccountState,
};
pub use entity::StoredEntityKind;
pub use error::StoreError;
pub use gate::StoreGate;
pub use handle::{FencedStoreWriter, OpenForWritingResult, StoreAndMessageLog, WriteFencingToken};
pub use measured::MeteredStore;
pub use removal::RemovedAccountCleanup;
pub use roster::{
    Roster, RosterItem, RosterStore, RosterTombstone, RosterUpdate, RosterWrite, Subscription,
};

/// All storage traits for accounts, rosters and records, as one trait object.
pub trait AccountDataStore: AccountStore + RosterStore + AccountRecordStore + fmt::Debug {}

impl<T: AccountStore + RosterStore + AccountRecordStore + fmt::Debug> AccountDataStore for T {}
