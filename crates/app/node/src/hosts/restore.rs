//! Restores what a host owns besides its accounts: its entry in the catalog, its own records, and its services' domains.

use std::collections::BTreeSet;
use std::time::Duration;

use rookery_config::RookeryConfig;
use rookery_stanza::BareJid;
use rookery_storage::backup::{AccountBackup, RecordBackup};
use rookery_storage::{
    AccountDataStore, AccountRecord, AccountRecordUpdate, AccountRecordWrite, SearchTerm,
    StoreError, StoredEntityKind, WriteFencingToken, kinds,
};

use super::catalog::{ADDRESS, CERTIFICATE, HostCatalog, HostChange, OPTION, REVISION, set};
use super::{host_names, provider, registry};
use crate::stores::OpenedStores;
use crate::{groups, service_names};

/// Number of a host's own records that are written at a time.
const BATCH: usize = 500;
/// The own records that a host with accounts gets back, if it has none of them. An invitation may have been revoked.
const CONFIGURED_KINDS: [&str; 4] = [
    "host.group",
    "host.group_member",
    "host.message",
    "host.reserved_name",
];
const DELETED_NAME: &str = "host.deleted_name";

/// One host's settings and own records in a backup.
#[derive(Debug)]
pub struct TenantBackup {
    host: String,
    /// The whole catalog.
    catalog: Vec<AccountRecord>,
    /// The groups, invitations, reserved names and login messages.
    own: Vec<RecordBackup>,
    has_accounts: bool,
}

/// The restore of one host. Its accounts and services are imported between [`Self::begin`] and [`Self::finish`].
#[derive(Debug)]
pub struct TenantRestore {
    host: String,
    catalog: HostCatalog,
    /// The changes to the catalog that are still to be written.
    pending: Vec<AccountRecordWrite>,
    /// The domains of the host's own room and pubsub services.
    pub services: Vec<String>,
    /// Whether the host gets settings or tokens from the backup. One that is in use keeps its current ones.
    pub restores_settings: bool,
    /// Whether the host is in use, and so goes without some of the backup's settings or tokens.
    pub skips_settings: bool,
}

impl TenantBackup {
    /// The entities of a backup that [`Self::new`] needs.
    pub fn addresses(host: &str) -> [BareJid; 2] {
        [ADDRESS, host].map(BareJid::from_prepared)
    }

    /// Takes the entities that the backup has at the [addresses](Self::addresses), and whether it has accounts of the host.
    pub fn new(host: &str, entities: Vec<AccountBackup>, has_accounts: bool) -> Self {
        let (mut catalog, mut own) = (Vec::new(), Vec::new());
        for entity in entities {
            if entity.account.as_str() == ADDRESS {
                catalog.extend(entity.data.into_iter().map(|it| it.record));
            } else if entity.entity == StoredEntityKind::Host {
                own = entity.data;
            }
        }
        let host = host.to_owned();
        Self {
            host,
            catalog,
            own,
            has_accounts,
        }
    }

    /// Whether the host was being erased when the backup was made.
    pub fn is_partly_erased(&self) -> bool {
        self.has(&provider::erasure_mark(&self.host))
    }

    fn has(&self, option: &str) -> bool {
        (self.catalog.iter()).any(|it| it.kind == OPTION && it.name == option)
    }

    fn defines(&self, host: &str) -> bool {
        self.has(&format!("{host}/"))
    }

    /// The host's options, certificate, policy and tokens.
    fn settings(&self) -> impl Iterator<Item = (&'static str, &AccountRecord)> {
        let (host, prefix) = (&self.host, format!("{}/", self.host));
        self.catalog.iter().filter_map(move |record| {
            let name = &record.name;
            let kind = [OPTION, CERTIFICATE, REVISION]
                .into_iter()
                .find(|it| *it == record.kind)?;
            let is_own =
                name == host || name.starts_with(&prefix) || provider::is_of_host(name, host);
            is_own.then_some((kind, record))
        })
    }

    /// Adds the host's own records to an entity that has outlived the host. A missing entity is left to the import.
    async fn merge_own(
        &self,
        store: &dyn AccountDataStore,
        has_accounts: bool,
    ) -> Result<(), StoreError> {
        let host = BareJid::from_prepared(&self.host);
        let stored = store.load_account(&host, &CONFIGURED_KINDS).await?;
        let is_unconfigured = stored.is_none_or(|it| it.data.is_empty());
        let deleted = store.read_data(&host, DELETED_NAME, None).await?;
        let deleted: BTreeSet<_> = deleted.into_iter().map(|it| it.name).collect();
        let is_missing = |it: &&RecordBackup| match it.record.kind.as_str() {
            // A stored tombstone is at least as new as the backup's.
            DELETED_NAME => !deleted.contains(&it.record.name),
            kind => !has_accounts || is_unconfigured && CONFIGURED_KINDS.contains(&kind),
        };
        let missing: Vec<_> = self.own.iter().filter(is_missing).map(put).collect();
        for writes in missing.chunks(BATCH) {
            let update = AccountRecordUpdate {
                account: host.clone(),
                writes: writes.to_vec(),
                limit: u64::MAX,
            };
            store.update_data(update, WriteFencingToken::NONE).await?;
        }
        Ok(())
    }
}

/// The store takes static names. Only a command gets here, so the leaked ones end with it.
fn put(RecordBackup { record, terms }: &RecordBackup) -> AccountRecordWrite {
    let known = kinds::ALL.iter().copied().find(|it| *it == record.kind);
    let term = |(field, text): &(String, String)| SearchTerm {
        field: field.clone().leak(),
        text: text.clone(),
    };
    AccountRecordWrite::Put {
        kind: known.unwrap_or_else(|| record.kind.clone().leak()),
        name: record.name.clone(),
        value: record.value.clone(),
        terms: terms.iter().map(term).collect(),
    }
}

impl TenantRestore {
    /// How long running nodes take to serve a restored host with its groups.
    pub const NOTICE_TIME: Duration =
        registry::POLL_INTERVAL.saturating_add(groups::NEW_HOST_INTERVAL.saturating_mul(2));

    /// Whether the file or the store defines a host.
    pub async fn serves(
        config: &RookeryConfig,
        stores: &OpenedStores,
        host: &str,
    ) -> Result<bool, StoreError> {
        let catalog = HostCatalog::new(stores.store(), stores.keys.wrapping().clone());
        Ok(host_names(config).iter().any(|it| it == host) || catalog.contains(host).await?)
    }

    /// Starts the restore. Returns `None` if the store has an unfinished erasure of the host.
    pub async fn begin(
        config: &RookeryConfig,
        stores: &OpenedStores,
        backup: &TenantBackup,
    ) -> Result<Option<Self>, StoreError> {
        let (store, host, in_file) = (stores.store(), &backup.host, host_names(config));
        let catalog = HostCatalog::new(stores.store(), stores.keys.wrapping().clone());
        if (catalog.read(OPTION, &provider::erasure_mark(host)).await?).is_some() {
            return Ok(None);
        }
        let (taken, mut services) = (service_names::configured(config), Vec::new());
        for domain in ["conference", "pubsub"].map(|prefix| format!("{prefix}.{host}")) {
            let is_host = in_file.contains(&domain) || backup.defines(&domain);
            if !is_host && !taken.contains(&domain) && !catalog.contains(&domain).await? {
                services.push(domain);
            }
        }
        let was_served = Self::serves(config, stores, host).await?;
        let has_accounts = !store.list_accounts(host, Some(""), 1).await?.is_empty();
        let mut pending = Vec::new();
        backup.merge_own(&*store, has_accounts).await?;
        // A host in use must not get back a token that was revoked, or a suspension that was lifted.
        let (is_in_use, mut skips_settings) = (has_accounts && was_served, false);
        for (kind, record) in backup.settings() {
            match catalog.read(kind, &record.name).await? {
                Some(_) => {}
                None if is_in_use => skips_settings |= kind != REVISION,
                None => pending.push(set(kind, &record.name, Some(record.value.clone()))),
            }
        }
        if !is_in_use {
            let is_known = !pending.is_empty() || backup.has_accounts;
            for mark in provider::revocation_marks(&config.admin.token, host) {
                if is_known && !backup.has(&mark) && catalog.read(OPTION, &mark).await?.is_some() {
                    pending.push(set(OPTION, &mark, None));
                }
            }
        }
        let mut restore = Self {
            host: host.clone(),
            catalog,
            restores_settings: !pending.is_empty(),
            skips_settings,
            pending,
            services,
        };
        // A served host gets its policy before its users. Any other is served only once it is complete.
        if was_served {
            restore.finish().await?;
        }
        Ok(Some(restore))
    }

    /// Writes the host's entry in the catalog, which running nodes then apply.
    pub async fn finish(&mut self) -> Result<(), StoreError> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let change = HostChange::Restore(std::mem::take(&mut self.pending));
        self.catalog.write(&self.host, change).await
    }
}
