//! Account management: creation, bans and removal.

pub(crate) mod deleted;
mod import;
mod names;
mod quota;
mod references;
mod reports;
mod unserved;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use rookery_delivery::{HookEvent, Hooks};
use rookery_lifecycle::{Clock, DomainSet, ReloadableSettings};
use rookery_stanza::BareJid;
use rookery_storage::message_log::{LastIdAndUndeliveredCount, MessageLog};
use rookery_storage::{
    AccountDataStore, AccountRecordWrite, EntityCreateOutcome, RemovedAccountCleanup,
    ScramCredentials, StoreError, StoredEntityKind, removal,
};
use zeroize::Zeroizing;

use crate::account_error::AccountError;
use crate::clients::ClientRegistry;
use crate::directory::Directories;
use crate::hashing::PasswordHashingPool;
use crate::host_records::FullKinds;
use crate::password::{ScramSalts, derive};
use crate::revocation::new_revocation;
use crate::status::{AccountStatus, StatusChange};
use crate::{AccountBan, ChangeNotifier, HostAuthConfig, WithheldScram};
pub use import::NewAccount;
pub use quota::AccountQuotas;
pub use unserved::DeferredRemoval;

/// Manages the accounts of the served hosts. Cheap to clone.
#[derive(Clone)]
pub struct AccountManager {
    pub(crate) hosts: DomainSet,
    pub(crate) host_settings: ReloadableSettings<HashMap<String, HostAuthConfig>>,
    pub(crate) directories: Directories,
    notifier: ChangeNotifier,
    pub(crate) withheld_scram: WithheldScram,
    pub(crate) store: Arc<dyn AccountDataStore>,
    log: Option<Arc<dyn MessageLog>>,
    /// Deletes the data that a removed account has outside the store.
    external_data: Option<Arc<dyn RemovedAccountCleanup>>,
    pub(crate) hashing: PasswordHashingPool,
    hooks: Hooks,
    pub(crate) iterations: u32,
    parallel_hash_jobs: usize,
    clients: Option<ClientRegistry>,
    lists: Vec<AccountReferenceLocations>,
    quotas: AccountQuotas,
    pub(crate) clock: Clock,
    reserves_deleted_names: bool,
    pub(crate) full_kinds: FullKinds,
    administrators: ReloadableSettings<Vec<BareJid>>,
}

/// Where to look for references to a removed account, such as the affiliation lists of rooms.
#[derive(Clone, Debug, Default)]
pub struct AccountReferenceLocations {
    /// The normalised domains whose records may refer to a removed account, such as the domain of the rooms.
    pub domains: DomainSet,
    /// The kinds of store record that may refer to a removed account. The store is searched for
    /// them with [`removal::account_search_term`].
    pub kinds: &'static [&'static str],
}

/// The requester of a new account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claimant {
    /// An operator or a directory, which may reuse the name of a deleted account.
    Operator,
    /// A user who registers.
    User,
    /// A user whose invitation holds the name.
    Invitee,
}

// === impl AccountManager ===

impl AccountManager {
    /// The `kind` of the store records that list an account's subscription pre-approvals (RFC 6121
    /// §3.4). Each record's name is the JID of the approved contact.
    pub const PRE_APPROVAL_KIND: &'static str = "approved_contact";

    /// Builds the store write for an account's pre-approval of a subscription from `contact`. If
    /// `contact` is deleted later, these records are searched to find the pre-approvals to cancel.
    pub fn pre_approval_record(contact: &BareJid) -> AccountRecordWrite {
        AccountRecordWrite::Put {
            kind: Self::PRE_APPROVAL_KIND,
            name: contact.to_string(),
            value: Vec::new(),
            terms: vec![removal::account_search_term(contact)],
        }
    }

    /// Creates a manager for the accounts of `hosts`, which are normalised domains.
    ///
    /// New passwords are hashed with the iteration count in `config`. `hashing` is the thread pool
    /// for that, shared with the [`Authenticator`](crate::Authenticator).
    pub fn new(
        config: &crate::AuthConfig,
        hosts: DomainSet,
        store: Arc<dyn AccountDataStore>,
        hashing: PasswordHashingPool,
    ) -> Self {
        Self {
            hosts,
            store,
            host_settings: ReloadableSettings::default(),
            directories: Directories::default(),
            notifier: ChangeNotifier::default(),
            withheld_scram: WithheldScram::default(),
            log: None,
            external_data: None,
            hashing,
            hooks: Hooks::default(),
            iterations: config.iterations,
            parallel_hash_jobs: config.hashers(),
            clients: None,
            lists: Vec::new(),
            quotas: AccountQuotas::default(),
            clock: Clock::system(),
            reserves_deleted_names: config.reserve_deleted_names,
            full_kinds: FullKinds::default(),
            administrators: ReloadableSettings::default(),
        }
    }

    /// Sets where to look for references to a removed account, such as the affiliation lists of rooms.
    #[must_use]
    pub fn with_lists(self, lists: Vec<AccountReferenceLocations>) -> Self {
        Self { lists, ..self }
    }

    /// Sets the message log, so that an account's messages are removed with it.
    #[must_use]
    pub fn with_log(self, log: Arc<dyn MessageLog>) -> Self {
        let log = Some(log);
        Self { log, ..self }
    }

    /// Sets the component that keeps account data outside the store. Deleting an account then deletes that data too.
    #[must_use]
    pub fn with_external_data(self, belongings: Arc<dyn RemovedAccountCleanup>) -> Self {
        Self {
            external_data: Some(belongings),
            ..self
        }
    }

    /// Sets the registry of the client apps that have logged in to each account, so that they can be listed.
    #[must_use]
    pub fn with_clients(mut self, clients: ClientRegistry) -> Self {
        self.clients = Some(clients);
        self
    }

    /// Sets the hooks to which new and deleted accounts are reported.
    #[must_use]
    pub fn with_hooks(self, hooks: Hooks) -> Self {
        Self { hooks, ..self }
    }

    /// Sets the names that have administrator rights, whether or not their accounts exist.
    #[must_use]
    pub fn with_administrators(self, administrators: ReloadableSettings<Vec<BareJid>>) -> Self {
        Self {
            administrators,
            ..self
        }
    }

    /// Sets the directories, the hosts' choices among them, and the receiver of the changes that follow from them.
    #[must_use]
    pub fn with_directories(
        self,
        directories: Directories,
        host_settings: ReloadableSettings<HashMap<String, HostAuthConfig>>,
        notifier: ChangeNotifier,
    ) -> Self {
        Self {
            host_settings,
            directories,
            notifier,
            ..self
        }
    }

    /// Sets the node's copy of the SCRAM hashes that hosts withhold.
    #[must_use]
    pub fn with_withheld_scram(mut self, withheld: WithheldScram) -> Self {
        self.withheld_scram = withheld;
        self
    }

    /// Tells the running server about stored changes.
    pub fn notifier(&self) -> &ChangeNotifier {
        &self.notifier
    }

    /// Whether this name has administrator rights, so that users must not register it.
    pub fn is_administrator(&self, account: &BareJid) -> bool {
        self.administrators.get().contains(account)
    }

    /// The localparts of a host that have administrator rights.
    pub(crate) fn administrator_names(&self, host: &str) -> Vec<String> {
        let all = self.administrators.get();
        let own = all.iter().filter(|it| it.domain() == host);
        own.filter_map(|it| it.local().map(str::to_owned)).collect()
    }

    /// The hooks, which also check registrations.
    pub fn hooks(&self) -> &Hooks {
        &self.hooks
    }

    /// The client registry, if one was set.
    pub fn clients(&self) -> Option<&ClientRegistry> {
        self.clients.as_ref()
    }

    /// Creates an account for an operator.
    pub async fn create(&self, jid: &str, password: String) -> Result<BareJid, AccountError> {
        self.create_for(Claimant::Operator, jid, password).await
    }

    pub(crate) async fn create_for(
        &self,
        claimant: Claimant,
        jid: &str,
        password: String,
    ) -> Result<BareJid, AccountError> {
        let account = self.parse_account_jid(jid)?;
        let credentials = self.hash(password).await?;
        self.prepare_name(&account, claimant).await?;
        self.insert(account, credentials).await
    }

    /// Stores a new account, after [`Self::prepare_name`].
    pub(crate) async fn insert(
        &self,
        account: BareJid,
        credentials: ScramCredentials,
    ) -> Result<BareJid, AccountError> {
        let account = self.insert_keys(account, credentials).await?;
        self.store_first_version(&account, Some(self.clock.unix_millis()))
            .await;
        Ok(account)
    }

    /// Stores a new account without a credential version.
    pub(crate) async fn insert_keys(
        &self,
        account: BareJid,
        credentials: ScramCredentials,
    ) -> Result<BareJid, AccountError> {
        let _places = self.take_place(&account).await?;
        let created = self
            .store
            .create_accounts(vec![(account.clone(), credentials)])
            .await?;
        let account = creation_result(account, created.first())?;
        self.hooks
            .report(HookEvent::AccountCreated(account.clone()));
        Ok(account)
    }

    /// Reads when an account was created and last logged in, and its ban.
    pub async fn status(&self, account: &BareJid) -> Result<AccountStatus, StoreError> {
        AccountStatus::read(&*self.store, account, self.clock.unix_millis()).await
    }

    /// Bans an account from logging in, or lifts its ban. Ends no sessions.
    pub async fn set_ban(
        &self,
        account: BareJid,
        ban: Option<AccountBan>,
    ) -> Result<(), AccountError> {
        let event = match &ban {
            Some(ban) => HookEvent::AccountBanned(account.clone(), ban.until),
            None => HookEvent::AccountUnbanned(account.clone()),
        };
        require_account_existed(StatusChange::Ban(ban).write(&*self.store, account).await?)
            .map(|()| self.hooks.report(event))
    }

    /// Removes an account and all its data. The host keeps its tombstone and its abuse reports.
    ///
    /// First stores a "contact removed" record for each of its contacts, which makes them drop their subscriptions. So
    /// even after a crash, a new account with the same name inherits no presence subscriptions.
    pub async fn delete(&self, jid: &str) -> Result<BareJid, AccountError> {
        let account = BareJid::parse(jid)?;
        self.check_deletable(&account).await?;
        let status = match self.status(&account).await {
            Err(StoreError::Corrupt(_)) => AccountStatus::default(),
            status => status?,
        };
        let cutoff = status.cutoff_after(self.clock.unix_millis());
        let reports = self.reports_of(&account).await?;
        let leave_records = || async {
            let records = self.host_records(account.domain());
            let tombstone = self.tombstone_writes(&account, cutoff);
            records.write(tombstone, u64::MAX).await?;
            records.keep_reports_of_deleted(&reports).await
        };
        // A full store must still allow the deletion, so a failed write is repeated when that has freed space.
        let is_account = self.store.credentials(&account).await?.is_some();
        let is_write_pending = is_account && leave_records().await.is_err();
        if self.hosts.contains(account.domain())
            && let Some(contacts) = self.roster_contacts(&account).await?
        {
            self.write_removal_records(&account, contacts).await?;
        }
        self.erase_inviter(&account).await?;
        // The erasure of a host deletes all its accounts, and nobody is logged in to see each step.
        let is_open = || {
            self.host_settings
                .get()
                .get(account.domain())
                .is_some_and(|it| !it.is_suspended)
        };
        if self.leave_groups(&account).await? && is_open() {
            self.notifier.reload_groups(account.domain()).await;
        }
        if let Some(belongings) = &self.external_data {
            // Ends the uploads in progress, unless the store is full.
            let revocation = new_revocation(self.clock.unix_millis())?;
            drop(self.revoke(&account, revocation, Vec::new()).await);
            belongings.remove_account_data(&account).await?;
        }
        let existed = self.store.delete_account(&account).await?;
        if existed {
            self.hooks
                .report(HookEvent::AccountDeleted(account.clone()));
        }
        self.erase_messages(&account).await?;
        if is_write_pending {
            leave_records().await.map_err(|error| {
                StoreError::Unavailable(format!(
                    "{account} is deleted, but its name is free: run `rookery name reserve` ({error})"
                ))
            })?;
        }
        if existed && is_open() {
            self.await_cutoff(&account, cutoff).await;
        }
        require_account_existed(existed).map(|()| account)
    }

    /// Fails unless the address is an account, or a free name at a host, where an interrupted deletion may have left
    /// messages. Rooms, services and hosts are in the same store.
    pub async fn check_deletable(&self, account: &BareJid) -> Result<(), AccountError> {
        require_account_existed(match self.store.entity(account).await? {
            Some(entity) => matches!(entity, StoredEntityKind::Account(_)),
            None => account.local().is_some() && self.hosts.contains(account.domain()),
        })
    }

    /// Checks that a name is free, and erases the messages that the interrupted deletion of an earlier account left
    /// behind.
    ///
    /// Must run before the new account is created. Afterwards it could erase messages that the new account received.
    pub(crate) async fn prepare_name(
        &self,
        account: &BareJid,
        claimant: Claimant,
    ) -> Result<(), AccountError> {
        self.check_is_local(account)?;
        // A new `straße` would lock out the imported `strasse`, whose user types that name.
        if let Some(old) = account.nodeprep_form()
            && self.status(&old).await?.is_imported
        {
            return Err(AccountError::Exists);
        }
        self.clear_name(account, claimant).await
    }

    /// Like [`Self::prepare_name`], but also for an external account.
    pub(crate) async fn clear_name(
        &self,
        account: &BareJid,
        claimant: Claimant,
    ) -> Result<(), AccountError> {
        if self.store.account_exists(account).await? {
            return Err(AccountError::Exists);
        }
        let reservation = self
            .host_records(account.domain())
            .reservation(account)
            .await?;
        // A deletion writes the tombstone first, so this read must follow that of the account.
        if reservation.is_some_and(|it| claimant != Claimant::Invitee || it.until.is_none())
            || claimant != Claimant::Operator && self.is_name_retired(account).await?
        {
            return Err(AccountError::Reserved);
        }
        Ok(self.erase_messages(account).await?)
    }

    /// Erases the messages of an account that no longer exists.
    async fn erase_messages(&self, account: &BareJid) -> Result<(), StoreError> {
        if let Some(log) = &self.log
            && log.tail(account).await? != LastIdAndUndeliveredCount::default()
// Another node may have created the account meanwhile, and stored its first message.
&& !self.store.account_exists(account).await?
        {
            log.erase(account).await?;
        }
        Ok(())
    }

    /// Whether an account with this JID exists, or would be created for a user of the directory.
    pub async fn exists(&self, jid: &str) -> Result<bool, AccountError> {
        let account = BareJid::parse(jid)?;
        Ok(self.store.credentials(&account).await?.is_some()
            || self.find_new_user(&account).await?.is_some())
    }

    /// Lists up to `limit` accounts of `host`, ordered by localpart and starting after `after`.
    pub async fn list(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, AccountError> {
        // The host itself is stored with an empty localpart.
        let after = after.or(Some(""));
        Ok(self.store.list_accounts(host, after, limit).await?)
    }

    pub(crate) async fn hash(&self, password: String) -> Result<ScramCredentials, AccountError> {
        let (iterations, password) = (self.iterations, Zeroizing::new(password));
        self.hashing
            .run(move || credentials(&password, iterations))
            .await?
    }
}

impl fmt::Debug for AccountManager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccountManager")
            .field("hosts", &self.hosts)
            .finish_non_exhaustive()
    }
}

fn credentials(password: &str, iterations: u32) -> Result<ScramCredentials, AccountError> {
    let salts = ScramSalts::random().map_err(AccountError::Randomness)?;
    Ok(derive(password, iterations, &salts)?)
}

fn creation_result(
    account: BareJid,
    created: Option<&EntityCreateOutcome>,
) -> Result<BareJid, AccountError> {
    match created {
        Some(EntityCreateOutcome::New) => Ok(account),
        Some(EntityCreateOutcome::Exists) => Err(AccountError::Exists),
        None => Err(StoreError::Unavailable("no result for the new account".to_owned()).into()),
    }
}

fn require_account_existed(done: bool) -> Result<(), AccountError> {
    if done {
        Ok(())
    } else {
        Err(AccountError::NoSuchAccount)
    }
}
