//! A node's account store, with injected latency, failures and hangs.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rookery_stanza::BareJid;
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::{MessageLog as _, MessageLogOpenOutcome};
use rookery_storage::{
    AccountRecord, AccountRecordStore, AccountRecordUpdate, AccountStore, EntityCreateOutcome,
    RecordUpdateOutcome, RosterStore, RosterUpdate, ScramCredentials, SearchTerm, StoreError,
    StoredAccountState, StoredEntityKind, WriteFencingToken,
};

use super::store_fault::{StoreFault, pause};
use super::{NodeProcess, Stores, followers};
use crate::context::RunContext;
use crate::disk::Disk;
use crate::hazard::Hazard;

type StoreReturn<T> = Result<T, StoreError>;

/// Longer than a login on another node.
const SLOW_RECORD_WRITE: Duration = Duration::from_secs(1);

/// An account store that wraps the shared in-memory store and injects faults.
#[derive(Debug)]
pub(super) struct FaultyStore {
    context: Arc<RunContext>,
    process: Arc<NodeProcess>,
    memory: Arc<MemoryStore>,
    disk: Arc<Disk>,
}

impl FaultyStore {
    pub(super) fn new(
        context: &Arc<RunContext>,
        process: &Arc<NodeProcess>,
        stores: &Stores,
    ) -> Self {
        Self {
            context: Arc::clone(context),
            process: Arc::clone(process),
            memory: Arc::clone(&stores.accounts),
            disk: Arc::clone(&stores.disk),
        }
    }

    async fn write_followers(
        &self,
        update: AccountRecordUpdate,
        fence: WriteFencingToken,
        fault: StoreFault,
    ) -> StoreReturn<RecordUpdateOutcome> {
        let (owner, mut outcome) = (update.account.clone(), Err(StoreFault::error()));
        self.process.until_running().await;
        self.pass_fence(&owner, fence).await?;
        if fault.is_done() {
            self.context.checker().records_written(&update, &self.disk);
            outcome = self
                .memory
                .update_data(update, WriteFencingToken::NONE)
                .await;
        }
        followers::answer(&self.context, &self.process, &owner, fault).await?;
        outcome
    }

    /// Rejects a write with an outdated fencing token, which means that another node has taken over the account.
    async fn pass_fence(&self, account: &BareJid, fence: WriteFencingToken) -> StoreReturn<()> {
        let Some(epoch) = fence.epoch() else {
            return Ok(());
        };
        match self.disk.log().open(account, epoch).await? {
            MessageLogOpenOutcome::Home(_) => Ok(()),
            MessageLogOpenOutcome::Fenced { .. } => {
                self.context.record(Hazard::WriteFencedOff);
                Err(StoreError::Fenced)
            }
        }
    }
}

#[async_trait]
impl AccountRecordStore for FaultyStore {
    /// Loads the account, and tells the checker that the account's actor is starting: it loads the account on every
    /// start.
    async fn load_account(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> StoreReturn<Option<StoredAccountState>> {
        let is_again = self.context.checker().home_begins(account);
        if is_again {
            self.context.record(Hazard::HomeRestarted);
        }
        let fault = StoreFault::of(&self.context, "load", account);
        if fault.fails() {
            self.context.checker().load_fails(account);
        }
        pause(&self.context, "load", account).await;
        if fault.hangs() {
            self.context.record(Hazard::StoreHung);
            self.context.checker().store_timed_out(account);
            tokio::time::sleep(StoreFault::HANG_DURATION).await;
        }
        self.process.until_running().await;
        if fault.fails() {
            self.context.record(Hazard::LoadFailed);
            return Err(StoreFault::error());
        }
        self.memory.load_account(account, kinds).await
    }

    async fn read_data(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> StoreReturn<Vec<AccountRecord>> {
        self.memory.read_data(account, kind, name).await
    }

    async fn update_data(
        &self,
        mut update: AccountRecordUpdate,
        fence: WriteFencingToken,
    ) -> StoreReturn<RecordUpdateOutcome> {
        if let Some(fault) = followers::begin_write(&self.context, &mut update).await {
            return self.write_followers(update, fence, fault).await;
        }
        if self.context.setup.has_last_activity {
            tokio::time::sleep(SLOW_RECORD_WRITE).await;
        }
        let outage = self.context.outage_left();
        if !outage.is_zero() {
            tokio::time::sleep(outage).await;
        }
        self.process.until_running().await;
        self.pass_fence(&update.account, fence).await?;
        self.memory
            .update_data(update, WriteFencingToken::NONE)
            .await
    }

    async fn find_data(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<SearchTerm>,
        limit: usize,
    ) -> StoreReturn<Vec<(BareJid, AccountRecord)>> {
        self.memory.find_data(host, kind, terms, limit).await
    }
}

#[async_trait]
impl RosterStore for FaultyStore {
    async fn update_roster(
        &self,
        update: RosterUpdate,
        fence: WriteFencingToken,
    ) -> StoreReturn<bool> {
        self.process.until_running().await;
        self.pass_fence(&update.account, fence).await?;
        self.memory
            .update_roster(update, WriteFencingToken::NONE)
            .await
    }
}

#[async_trait]
impl AccountStore for FaultyStore {
    async fn create_entities(
        &self,
        entities: Vec<(BareJid, StoredEntityKind)>,
    ) -> StoreReturn<Vec<EntityCreateOutcome>> {
        self.memory.create_entities(entities).await
    }

    async fn entity(&self, account: &BareJid) -> StoreReturn<Option<StoredEntityKind>> {
        self.memory.entity(account).await
    }

    async fn set_credentials(
        &self,
        account: &BareJid,
        credentials: ScramCredentials,
    ) -> StoreReturn<bool> {
        self.memory.set_credentials(account, credentials).await
    }

    async fn replace_credentials(
        &self,
        account: &BareJid,
        before: ScramCredentials,
        after: ScramCredentials,
    ) -> StoreReturn<bool> {
        let replaced = self.memory.replace_credentials(account, before, after);
        replaced.await
    }

    async fn delete_account(&self, account: &BareJid) -> StoreReturn<bool> {
        self.memory.delete_account(account).await
    }

    async fn account_exists(&self, account: &BareJid) -> StoreReturn<bool> {
        self.memory.account_exists(account).await
    }

    async fn list_accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> StoreReturn<Vec<BareJid>> {
        self.memory.list_accounts(host, after, limit).await
    }
}
