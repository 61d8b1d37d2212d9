//! A test store that can be paused.

use async_trait::async_trait;
use rookery_stanza::BareJid;
use rookery_storage::memory::MemoryStore;
use rookery_storage::{
    AccountRecord, AccountRecordStore, AccountRecordUpdate, AccountStore, EntityCreateOutcome,
    RecordUpdateOutcome, RosterStore, RosterUpdate, ScramCredentials, SearchTerm, StoreError,
    StoredAccountState, StoredEntityKind, WriteFencingToken,
};
use tokio::sync::watch;

/// An in-memory store whose roster and data operations block while it is closed.
#[derive(Debug)]
pub(super) struct PausableStore {
    pub(super) memory: MemoryStore,
    open: watch::Sender<bool>,
}

impl PausableStore {
    pub(super) fn new() -> Self {
        Self {
            memory: MemoryStore::new(),
            open: watch::Sender::new(true),
        }
    }

    pub(super) fn close(&self) {
        self.open.send_replace(false);
    }

    pub(super) fn open(&self) {
        self.open.send_replace(true);
    }

    async fn opened(&self) {
        self.open.subscribe().wait_for(|open| *open).await.unwrap();
    }
}

#[async_trait]
impl AccountStore for PausableStore {
    async fn create_entities(
        &self,
        entities: Vec<(BareJid, StoredEntityKind)>,
    ) -> Result<Vec<EntityCreateOutcome>, StoreError> {
        self.memory.create_entities(entities).await
    }

    async fn entity(&self, account: &BareJid) -> Result<Option<StoredEntityKind>, StoreError> {
        self.memory.entity(account).await
    }

    async fn set_credentials(
        &self,
        account: &BareJid,
        credentials: ScramCredentials,
    ) -> Result<bool, StoreError> {
        self.memory.set_credentials(account, credentials).await
    }

    async fn replace_credentials(
        &self,
        account: &BareJid,
        before: ScramCredentials,
        after: ScramCredentials,
    ) -> Result<bool, StoreError> {
        self.memory
            .replace_credentials(account, before, after)
            .await
    }

    async fn delete_account(&self, account: &BareJid) -> Result<bool, StoreError> {
        self.memory.delete_account(account).await
    }

    async fn account_exists(&self, account: &BareJid) -> Result<bool, StoreError> {
        self.memory.account_exists(account).await
    }

    async fn list_accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        self.memory.list_accounts(host, after, limit).await
    }
}

#[async_trait]
impl RosterStore for PausableStore {
    async fn update_roster(
        &self,
        update: RosterUpdate,
        fence: WriteFencingToken,
    ) -> Result<bool, StoreError> {
        self.opened().await;
        self.memory.update_roster(update, fence).await
    }
}

#[async_trait]
impl AccountRecordStore for PausableStore {
    async fn load_account(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<StoredAccountState>, StoreError> {
        self.opened().await;
        self.memory.load_account(account, kinds).await
    }

    async fn read_data(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> Result<Vec<AccountRecord>, StoreError> {
        self.opened().await;
        self.memory.read_data(account, kind, name).await
    }

    async fn update_data(
        &self,
        update: AccountRecordUpdate,
        fence: WriteFencingToken,
    ) -> Result<RecordUpdateOutcome, StoreError> {
        self.opened().await;
        self.memory.update_data(update, fence).await
    }

    async fn find_data(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<SearchTerm>,
        limit: usize,
    ) -> Result<Vec<(BareJid, AccountRecord)>, StoreError> {
        self.opened().await;
        self.memory.find_data(host, kind, terms, limit).await
    }
}
