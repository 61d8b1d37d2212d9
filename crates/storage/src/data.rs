//! Small records that features keep for an account: private XML, a vCard, a block list.
//!
//! Each feature has its own record kinds, and the store treats their contents as opaque. A new feature therefore
//! needs no change in any adapter.

use async_trait::async_trait;
use rookery_stanza::BareJid;

use crate::Fence;
use crate::error::StoreError;
use crate::roster::Roster;

/// One record of an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datum {
    /// The kind of record; each belongs to one feature.
    pub kind: String,
    /// Its name, unique within its kind; empty for kinds with one record per account.
    pub name: String,
    /// Its content: a [`Record`](crate::record::Record) of the feature.
    pub value: Vec<u8>,
}

/// A search term of a record. Searches cover all accounts of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Term {
    /// The field, such as `nick`.
    pub field: &'static str,
    /// Its text, normalised by the feature so that matching is a plain comparison.
    pub text: String,
}

/// One change to the records of an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataWrite {
    /// Inserts a record, or replaces the one with the same kind and name.
    Put {
        /// The kind.
        kind: &'static str,
        /// The name.
        name: String,
        /// The content.
        value: Vec<u8>,
        /// Its search terms, which replace the previous ones.
        terms: Vec<Term>,
    },
    /// Removes a record and its search terms, if it exists.
    Remove {
        /// The kind.
        kind: &'static str,
        /// The name.
        name: String,
    },
    /// Removes all records of a kind.
    Clear {
        /// The kind.
        kind: &'static str,
    },
}

/// Atomic changes to the records of one account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataUpdate {
    /// The owner of the records.
    pub account: BareJid,
    /// The changes in order.
    pub writes: Vec<DataWrite>,
    /// Quota for all of the account's records, in bytes, including their names. An update that shrinks them is always
    /// allowed.
    pub limit: u64,
}

/// Result of a record update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataWritten {
    /// The update is durable.
    Done,
    /// There is no such account (any more); nothing was changed.
    NoSuchAccount,
    /// The account's records would exceed the limit; nothing was changed.
    Full,
}

/// The stored state that an account's home keeps in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountState {
    /// Its roster; an empty one if nothing was stored.
    pub roster: Roster,
    /// The records of the kinds that were asked for, in the order of kind and name.
    pub data: Vec<Datum>,
}

/// The records of all accounts.
#[async_trait]
pub trait DataStore: Send + Sync {
    /// Loads a consistent snapshot of the roster and the records of these kinds. `None` if the account does not
    /// exist.
    async fn load_account(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<AccountState>, StoreError>;

    /// Reads the records of a kind, sorted by name, or only the one with `name`. Empty if the account does not exist.
    async fn read_data(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> Result<Vec<Datum>, StoreError>;

    /// Applies an update. A single-node store ignores the fence.
    async fn update_data(
        &self,
        update: DataUpdate,
        fence: Fence,
    ) -> Result<DataWritten, StoreError>;

    /// Searches the records of a kind across the accounts of `host`. Returns up to `limit`, sorted by localpart.
    ///
    /// A record matches if each of `terms` is a prefix of one of its terms in the same field. With no `terms`, every
    /// record that has a term matches.
    async fn find_data(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<Term>,
        limit: usize,
    ) -> Result<Vec<(BareJid, Datum)>, StoreError>;
}
