//! Small records that features keep for an account: private XML, a vCard, a block list.
//!
//! Each feature has its own record kinds, and the store treats their contents as opaque. A new feature therefore
//! needs no change in any storage backend.

use async_trait::async_trait;
use futures_util::future::try_join_all;
use rookery_stanza::BareJid;

use crate::error::StoreError;
use crate::roster::Roster;
use crate::{AccountStore, ScramCredentials, WriteFencingToken};

/// Number of domains that are searched at a time.
const CONCURRENT_DOMAINS: usize = 16;

/// A small value that a feature stores for an account, such as a vCard or a block list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountRecord {
    /// The kind of record, such as `vcard`. Each kind belongs to one feature.
    pub kind: String,
    /// The record's name, unique within its kind; empty for kinds with one record per account.
    pub name: String,
    /// The record's content, which the feature has encoded as a [`VersionedRecord`](crate::record::VersionedRecord).
    pub value: Vec<u8>,
}

/// A field and text under which an account's record can be found. Searches cover all accounts of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchTerm {
    /// The searchable field, such as `nick`.
    pub field: &'static str,
    /// The field's text, normalised by the feature so that matching is a plain comparison.
    pub text: String,
}

/// One change to the records of an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccountRecordWrite {
    /// Inserts a record, or replaces the one with the same kind and name.
    Put {
        /// The kind of the record to write.
        kind: &'static str,
        /// The name of the record to write.
        name: String,
        /// The record's new content.
        value: Vec<u8>,
        /// The record's search terms, which replace the previous ones.
        terms: Vec<SearchTerm>,
    },
    /// Removes a record and its search terms, if it exists.
    Remove {
        /// The kind of the record to remove.
        kind: &'static str,
        /// The name of the record to remove.
        name: String,
    },
    /// Removes all records of a kind.
    Clear {
        /// The kind whose records are removed.
        kind: &'static str,
    },
}

/// Atomic changes to the records of one account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountRecordUpdate {
    /// The owner of the records.
    pub account: BareJid,
    /// The record changes, which are applied in this order.
    pub writes: Vec<AccountRecordWrite>,
    /// Quota for all of the account's records, in bytes, including their names. An update that reduces their total size
    /// is always allowed.
    pub limit: u64,
}

/// Result of a record update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordUpdateOutcome {
    /// The update is durable.
    Done,
    /// There is no such account (any more); nothing was changed.
    NoSuchAccount,
    /// The account's records would exceed its quota; nothing was changed.
    QuotaExceeded,
}

/// An account's roster and records, as loaded from the store for the account's actor to keep in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredAccountState {
    /// The account's roster; empty if none was stored.
    pub roster: Roster,
    /// The account's records of the requested kinds, sorted by kind and name.
    pub data: Vec<AccountRecord>,
}

/// Reads, updates and searches the records that features store for accounts.
#[async_trait]
pub trait AccountRecordStore: AccountStore {
    /// Loads a consistent snapshot of the roster and the records of these kinds. `None` if the account does not
    /// exist.
    async fn load_account(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<StoredAccountState>, StoreError>;

    /// Reads the records of a kind, sorted by name, or only the one with `name`. Empty if the account does not exist.
    async fn read_data(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> Result<Vec<AccountRecord>, StoreError>;

    /// Reads the records of a kind and the credentials, for a login. The credentials are never older than the records.
    async fn read_data_and_credentials(
        &self,
        account: &BareJid,
        kind: &'static str,
    ) -> Result<(Vec<AccountRecord>, Option<ScramCredentials>), StoreError> {
        let records = self.read_data(account, kind, None).await?;
        Ok((records, self.credentials(account).await?))
    }

    /// Applies an update to an account's records. The update is rejected if the fencing token `fence` shows that a
    /// newer actor has taken over the account. A single-node store ignores `fence`.
    async fn update_data(
        &self,
        update: AccountRecordUpdate,
        fence: WriteFencingToken,
    ) -> Result<RecordUpdateOutcome, StoreError>;

    /// Searches the records of a kind across the accounts of `host`. Returns up to `limit`, sorted by localpart.
    ///
    /// A record matches if, for each of `terms`, it has a search term in the same field that starts with that text.
    /// If `terms` is empty, every record with at least one search term matches.
    async fn find_data(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<SearchTerm>,
        limit: usize,
    ) -> Result<Vec<(BareJid, AccountRecord)>, StoreError>;

    /// Like [`Self::find_data`], but finds all matching records of many domains, in no particular order.
    async fn find_in_domains(
        &self,
        domains: &[String],
        kind: &'static str,
        terms: Vec<SearchTerm>,
    ) -> Result<Vec<(BareJid, AccountRecord)>, StoreError> {
        let mut found = Vec::new();
        for some in domains.chunks(CONCURRENT_DOMAINS) {
            let searches = some
                .iter()
                .map(|domain| self.find_data(domain, kind, terms.clone(), usize::MAX));
            found.extend(try_join_all(searches).await?.into_iter().flatten());
        }
        Ok(found)
    }
}
