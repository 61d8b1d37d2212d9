//! In-memory store for tests. Its data is lost when it is dropped.

mod backup;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::{Mutex, MutexGuard};
use rookery_stanza::BareJid;
use tokio::sync::Barrier;
use tokio::time::Instant;

use crate::WriteFencingToken;
use crate::account::{AccountStore, EntityCreateOutcome};
use crate::claims::ClusterBootstrapStore;
use crate::credentials::ScramCredentials;
use crate::data::{
    AccountRecord, AccountRecordStore, AccountRecordUpdate, AccountRecordWrite,
    RecordUpdateOutcome, SearchTerm, StoredAccountState,
};
use crate::entity::StoredEntityKind;
use crate::error::StoreError;
use crate::roster::{Roster, RosterItem, RosterStore, RosterTombstone, RosterUpdate, RosterWrite};

/// In-memory store for tests, with failure injection.
#[derive(Debug, Default)]
pub struct MemoryStore {
    state: Mutex<MemoryStoreState>,
}

#[derive(Debug, Default)]
struct MemoryStoreState {
    failure: Option<StoreError>,
    pause: Option<Arc<Barrier>>,
    accounts: BTreeMap<AccountSortKey, MemoryAccount>,
    claims: BTreeMap<String, String>,
    /// Values that nodes have published with `ClusterBootstrapStore::announce`, by name, each with its expiry time.
    announcements: BTreeMap<String, (String, Instant)>,
}

/// Sort key of an account: host, then localpart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct AccountSortKey {
    host: String,
    local: String,
}

#[derive(Debug)]
struct MemoryAccount {
    jid: BareJid,
    entity: StoredEntityKind,
    version: u64,
    floor: u64,
    items: BTreeMap<BareJid, RosterItem>,
    tombstones: BTreeMap<BareJid, u64>,
    data: RecordsByKindAndName,
}

/// The records of an account, by kind and name.
type RecordsByKindAndName = BTreeMap<(&'static str, String), StoredRecord>;

/// A record's value and search terms.
#[derive(Clone, Debug)]
struct StoredRecord {
    value: Vec<u8>,
    terms: Vec<SearchTerm>,
}

// === impl MemoryStore ===

impl MemoryStore {
    /// An empty store.
    pub fn new() -> Self {
        Self::default()
    }

    /// Injects a failure: every later operation fails with this error and changes nothing. `None` clears the failure.
    pub fn inject_failure(&self, failure: Option<StoreError>) {
        self.state.lock().failure = failure;
    }

    /// Delays the reply to the next change of credentials. Wait on the barrier once for the change, and again to reply.
    pub fn pause_next_key_change(&self) -> Arc<Barrier> {
        Arc::clone(self.state.lock().pause.insert(Arc::new(Barrier::new(2))))
    }

    async fn change_keys(
        &self,
        account: &BareJid,
        expected: Option<&ScramCredentials>,
        new: ScramCredentials,
    ) -> Result<bool, StoreError> {
        let pause = {
            let mut state = self.state()?;
            let account = state.accounts.get_mut(&AccountSortKey::of(account));
            let Some(account) =
                account.filter(|it| expected.is_none() || it.entity.credentials() == expected)
            else {
                return Ok(false);
            };
            account.entity = StoredEntityKind::Account(new);
            state.pause.take()
        };
        if let Some(pause) = pause {
            pause.wait().await;
            pause.wait().await;
        }
        Ok(true)
    }

    fn state(&self) -> Result<MutexGuard<'_, MemoryStoreState>, StoreError> {
        let state = self.state.lock();
        match &state.failure {
            Some(failure) => Err(failure.clone()),
            None => Ok(state),
        }
    }
}

#[async_trait]
impl ClusterBootstrapStore for MemoryStore {
    async fn claim(&self, name: &str, value: &str) -> Result<String, StoreError> {
        let mut state = self.state()?;
        let claim = state.claims.entry(name.to_owned());
        Ok(claim.or_insert_with(|| value.to_owned()).clone())
    }

    async fn claimed(&self, name: &str) -> Result<Option<String>, StoreError> {
        Ok(self.state()?.claims.get(name).cloned())
    }

    async fn replace_claim(&self, name: &str, old: &str, new: &str) -> Result<bool, StoreError> {
        let claims = &mut self.state()?.claims;
        let claim = claims.get_mut(name).filter(|it| *it == old || *it == new);
        Ok(claim.map(|claim| new.clone_into(claim)).is_some())
    }

    async fn release_claim(&self, name: &str, value: &str) -> Result<(), StoreError> {
        let claims = &mut self.state()?.claims;
        claims.retain(|claim, claimed| claim != name || claimed != value);
        Ok(())
    }

    async fn announce(
        &self,
        name: &str,
        value: &str,
        lifetime: Duration,
    ) -> Result<(), StoreError> {
        let announcement = (value.to_owned(), Instant::now() + lifetime);
        self.state()?
            .announcements
            .insert(name.to_owned(), announcement);
        Ok(())
    }

    async fn announcements(&self) -> Result<BTreeMap<String, String>, StoreError> {
        let all = &mut self.state()?.announcements;
        all.retain(|_, (_, expiry)| *expiry > Instant::now());
        Ok(all
            .iter()
            .map(|(name, (value, _))| (name.clone(), value.clone()))
            .collect())
    }
}

#[async_trait]
impl AccountStore for MemoryStore {
    async fn create_entities(
        &self,
        entities: Vec<(BareJid, StoredEntityKind)>,
    ) -> Result<Vec<EntityCreateOutcome>, StoreError> {
        let mut state = self.state()?;
        let create = |(jid, entity): (BareJid, StoredEntityKind)| {
            let key = AccountSortKey::of(&jid);
            if state.accounts.contains_key(&key) {
                return EntityCreateOutcome::Exists;
            }
            state.accounts.insert(key, MemoryAccount::new(jid, entity));
            EntityCreateOutcome::New
        };
        Ok(entities.into_iter().map(create).collect())
    }

    async fn entity(&self, account: &BareJid) -> Result<Option<StoredEntityKind>, StoreError> {
        let state = self.state()?;
        Ok(state
            .accounts
            .get(&AccountSortKey::of(account))
            .map(|account| account.entity.clone()))
    }

    async fn set_credentials(
        &self,
        account: &BareJid,
        credentials: ScramCredentials,
    ) -> Result<bool, StoreError> {
        self.change_keys(account, None, credentials).await
    }

    async fn replace_credentials(
        &self,
        account: &BareJid,
        before: ScramCredentials,
        after: ScramCredentials,
    ) -> Result<bool, StoreError> {
        self.change_keys(account, Some(&before), after).await
    }

    async fn delete_account(&self, account: &BareJid) -> Result<bool, StoreError> {
        Ok(self
            .state()?
            .accounts
            .remove(&AccountSortKey::of(account))
            .is_some())
    }

    async fn account_exists(&self, account: &BareJid) -> Result<bool, StoreError> {
        Ok(self
            .state()?
            .accounts
            .contains_key(&AccountSortKey::of(account)))
    }

    async fn list_accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        let state = self.state()?;
        let start = AccountSortKey {
            host: host.to_owned(),
            local: after.unwrap_or_default().to_owned(),
        };
        let page = state
            .accounts
            .range(start..)
            .take_while(|(key, _)| key.host == host)
            .filter(|(key, _)| after.is_none_or(|after| key.local.as_str() > after))
            .take(limit);
        Ok(page.map(|(_, account)| account.jid.clone()).collect())
    }
}

#[async_trait]
impl RosterStore for MemoryStore {
    async fn update_roster(
        &self,
        update: RosterUpdate,
        _: WriteFencingToken,
    ) -> Result<bool, StoreError> {
        let mut state = self.state()?;
        let account = state.accounts.get_mut(&AccountSortKey::of(&update.account));
        Ok(account
            .map(|account| account.update_roster(update))
            .is_some())
    }
}

#[async_trait]
impl AccountRecordStore for MemoryStore {
    async fn load_account(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<StoredAccountState>, StoreError> {
        let state = self.state()?;
        let Some(account) = state.accounts.get(&AccountSortKey::of(account)) else {
            return Ok(None);
        };
        let records = account.data.iter();
        Ok(Some(StoredAccountState {
            roster: account.roster(),
            data: records
                .filter(|((kind, _), _)| kinds.contains(kind))
                .map(datum)
                .collect(),
        }))
    }

    async fn read_data(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> Result<Vec<AccountRecord>, StoreError> {
        let state = self.state()?;
        let account = state.accounts.get(&AccountSortKey::of(account));
        let records = account.into_iter().flat_map(|account| &account.data);
        Ok(records
            .filter(|((of, named), _)| *of == kind && name.is_none_or(|name| name == named))
            .map(datum)
            .collect())
    }

    async fn update_data(
        &self,
        update: AccountRecordUpdate,
        _: WriteFencingToken,
    ) -> Result<RecordUpdateOutcome, StoreError> {
        let mut state = self.state()?;
        let Some(account) = state.accounts.get_mut(&AccountSortKey::of(&update.account)) else {
            return Ok(RecordUpdateOutcome::NoSuchAccount);
        };
        Ok(account.update_data(update))
    }

    async fn find_data(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<SearchTerm>,
        limit: usize,
    ) -> Result<Vec<(BareJid, AccountRecord)>, StoreError> {
        let state = self.state()?;
        let of_host = state.accounts.iter().filter(|(key, _)| key.host == host);
        let found = of_host.flat_map(|(_, account)| {
            let records = account.data.iter();
            records
                .filter(|((of, _), record)| *of == kind && record.has_all(&terms))
                .map(|record| (account.jid.clone(), datum(record)))
        });
        Ok(found.take(limit).collect())
    }
}

fn datum(((kind, name), record): (&(&'static str, String), &StoredRecord)) -> AccountRecord {
    AccountRecord {
        kind: (*kind).to_owned(),
        name: name.clone(),
        value: record.value.clone(),
    }
}

// === impl StoredRecord ===

impl StoredRecord {
    fn has_all(&self, wanted: &[SearchTerm]) -> bool {
        let has = |wanted: &SearchTerm| {
            let mut terms = self.terms.iter();
            terms.any(|term| term.field == wanted.field && term.text.starts_with(&wanted.text))
        };
        !self.terms.is_empty() && wanted.iter().all(has)
    }
}

// === impl AccountSortKey ===

impl AccountSortKey {
    fn of(account: &BareJid) -> Self {
        Self {
            host: account.domain().to_owned(),
            local: account.local().unwrap_or_default().to_owned(),
        }
    }
}

// === impl MemoryAccount ===

impl MemoryAccount {
    fn new(jid: BareJid, entity: StoredEntityKind) -> Self {
        Self {
            jid,
            entity,
            version: 0,
            floor: 0,
            items: BTreeMap::new(),
            tombstones: BTreeMap::new(),
            data: BTreeMap::new(),
        }
    }

    fn roster(&self) -> Roster {
        let tombstone = |(jid, &removed): (&BareJid, &u64)| RosterTombstone {
            jid: jid.clone(),
            removed,
        };
        let mut tombstones: Vec<RosterTombstone> = self.tombstones.iter().map(tombstone).collect();
        tombstones.sort_by_key(|tombstone| tombstone.removed);
        Roster {
            version: self.version,
            floor: self.floor,
            items: self.items.values().cloned().collect(),
            tombstones,
        }
    }

    fn update_roster(&mut self, update: RosterUpdate) {
        for write in update.writes {
            match write {
                RosterWrite::Put(item) => {
                    self.tombstones.remove(&item.jid);
                    self.items.insert(item.jid.clone(), item);
                }
                RosterWrite::RemoveUnlisted(jid) => {
                    self.items.remove(&jid);
                }
                RosterWrite::Remove(RosterTombstone { jid, removed }) => {
                    self.items.remove(&jid);
                    self.tombstones.insert(jid, removed);
                }
            }
        }
        self.version = update.version;
        self.floor = update.floor;
        self.tombstones
            .retain(|_, removed| *removed >= update.floor);
    }

    fn update_data(&mut self, update: AccountRecordUpdate) -> RecordUpdateOutcome {
        let before = size(&self.data);
        let mut data = self.data.clone();
        for write in update.writes {
            match write {
                AccountRecordWrite::Put {
                    kind,
                    name,
                    value,
                    terms,
                } => {
                    data.insert((kind, name), StoredRecord { value, terms });
                }
                AccountRecordWrite::Remove { kind, name } => {
                    data.remove(&(kind, name));
                }
                AccountRecordWrite::Clear { kind } => data.retain(|(of, _), _| *of != kind),
            }
        }
        let after = size(&data);
        if after > update.limit && after >= before {
            return RecordUpdateOutcome::QuotaExceeded;
        }
        self.data = data;
        RecordUpdateOutcome::Done
    }
}

/// Total size of an account's records in bytes, including their names.
fn size(data: &RecordsByKindAndName) -> u64 {
    let bytes =
        |((_, name), record): (&(&str, String), &StoredRecord)| name.len() + record.value.len();
    data.iter().map(bytes).map(|bytes| bytes as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_injected_store_failure_lasts_until_cleared() {
        let store = MemoryStore::new();
        let account = BareJid::parse("romeo@montague.example").unwrap();
        let failure = StoreError::Unavailable("injected failure".to_owned());
        store.inject_failure(Some(failure.clone()));
        assert_eq!(store.account_exists(&account).await, Err(failure));
        store.inject_failure(None);
        assert_eq!(store.account_exists(&account).await, Ok(false));
    }
}
