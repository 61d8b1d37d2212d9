//! The accounts, for one node: what it asks for takes its time, fails, or is not answered.

use std::sync::Arc;

use async_trait::async_trait;
use rookery_stanza::BareJid;
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::{MessageLog as _, Opened};
use rookery_storage::{
    AccountState, AccountStore, Created, Credentials, DataStore, DataUpdate, DataWritten, Datum,
    Entity, Fence, RosterStore, RosterUpdate, StoreError, Term,
};

use super::log::{Fault, pause};
use super::{Life, Stores};
use crate::disk::Disk;
use crate::hazard::Hazard;
use crate::history::History;

type Answer<T> = Result<T, StoreError>;

/// The store as a node sees it.
#[derive(Debug)]
pub(super) struct Store {
    history: Arc<History>,
    life: Arc<Life>,
    memory: Arc<MemoryStore>,
    disk: Arc<Disk>,
}

impl Store {
    pub(super) fn new(history: &Arc<History>, life: &Arc<Life>, stores: &Stores) -> Self {
        Self {
            history: Arc::clone(history),
            life: Arc::clone(life),
            memory: Arc::clone(&stores.accounts),
            disk: Arc::clone(&stores.disk),
        }
    }

    /// A home writes that had an account in this epoch.
    async fn pass_fence(&self, account: &BareJid, fence: Fence) -> Answer<()> {
        let Some(epoch) = fence.epoch() else {
            return Ok(());
        };
        match self.disk.log().open(account, epoch).await? {
            Opened::Home(_) => Ok(()),
            Opened::Fenced { .. } => {
                self.history.met(Hazard::WriteFencedOff);
                Err(StoreError::Fenced)
            }
        }
    }
}

#[async_trait]
impl DataStore for Store {
    /// Asked for whenever a home begins.
    async fn load_account(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Answer<Option<AccountState>> {
        let is_again = self.history.promises().home_begins(account);
        if is_again {
            self.history.met(Hazard::HomeLetGo);
        }
        let fault = Fault::of(&self.history, "load", account);
        pause(&self.history, "load", account).await;
        if fault.hangs() {
            self.history.met(Hazard::StoreHung);
            self.history.promises().waits_in_vain(account);
            tokio::time::sleep(Fault::HANGS_FOR).await;
        }
        self.life.goes_on().await;
        if fault.fails() {
            self.history.met(Hazard::LoadFailed);
            return Err(Fault::error());
        }
        self.memory.load_account(account, kinds).await
    }

    async fn read_data(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> Answer<Vec<Datum>> {
        self.memory.read_data(account, kind, name).await
    }

    async fn update_data(&self, update: DataUpdate, fence: Fence) -> Answer<DataWritten> {
        self.life.goes_on().await;
        self.pass_fence(&update.account, fence).await?;
        self.memory.update_data(update, Fence::NONE).await
    }

    async fn find_data(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<Term>,
        limit: usize,
    ) -> Answer<Vec<(BareJid, Datum)>> {
        self.memory.find_data(host, kind, terms, limit).await
    }
}

#[async_trait]
impl RosterStore for Store {
    async fn update_roster(&self, update: RosterUpdate, fence: Fence) -> Answer<bool> {
        self.life.goes_on().await;
        self.pass_fence(&update.account, fence).await?;
        self.memory.update_roster(update, Fence::NONE).await
    }
}

#[async_trait]
impl AccountStore for Store {
    async fn create_entities(&self, entities: Vec<(BareJid, Entity)>) -> Answer<Vec<Created>> {
        self.memory.create_entities(entities).await
    }

    async fn entity(&self, account: &BareJid) -> Answer<Option<Entity>> {
        self.memory.entity(account).await
    }

    async fn set_credentials(&self, account: &BareJid, credentials: Credentials) -> Answer<bool> {
        self.memory.set_credentials(account, credentials).await
    }

    async fn replace_credentials(
        &self,
        account: &BareJid,
        before: Credentials,
        after: Credentials,
    ) -> Answer<bool> {
        let replaced = self.memory.replace_credentials(account, before, after);
        replaced.await
    }

    async fn delete_account(&self, account: &BareJid) -> Answer<bool> {
        self.memory.delete_account(account).await
    }

    async fn account_exists(&self, account: &BareJid) -> Answer<bool> {
        self.memory.account_exists(account).await
    }

    async fn list_accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Answer<Vec<BareJid>> {
        self.memory.list_accounts(host, after, limit).await
    }
}
