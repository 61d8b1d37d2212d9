//! Merges the stored hosts with those of the configuration file, and applies each change to the running node.

use rookery_delivery::SenderLimit;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use rookery_admin::access::TokenEntry;
use rookery_admin::console::Logouts;
use rookery_config::{HostOptions, HostSection, RookeryConfig};
use rookery_lifecycle::ReloadableSettings;
use rookery_storage::StoreError;
use rookery_tls::{CertificateStore, UploadedCertificate};

use super::catalog::{CatalogEntry, CatalogSnapshot, HostCatalog, Revision};
use super::provider::ProviderSettings;
use super::served::{ServedHosts, host_names, normalized_hosts};
use crate::service_names;
use crate::stores::OpenedStores;

/// How often the store is checked for a change that this node was not told of.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Number of hosts that are read from the store at a time.
const CONCURRENT_READS: usize = 16;

/// The hosts of the file and of the store.
pub struct HostRegistry {
    pub(crate) served: ServedHosts,
    pub(super) catalog: HostCatalog,
    /// `None` if no server runs.
    pub(super) certificates: Option<Arc<CertificateStore>>,
    pub(super) logouts: ReloadableSettings<Logouts>,
    sources: Mutex<HostSources>,
    /// Number of reloads that have been requested.
    requests: AtomicU64,
    /// Locked during a reload.
    last_reload: Arc<tokio::sync::Mutex<CompletedReload>>,
    on_change: Box<dyn Fn(HostsChanged<'_>) + Send + Sync>,
}

/// Data for the subsystems after a host change, besides the updated [`ServedHosts`].
pub(crate) struct HostsChanged<'a> {
    /// The running configuration, without the stored hosts.
    pub(crate) file: &'a RookeryConfig,
    /// The certificates of the stored hosts.
    pub(crate) certificates: Vec<UploadedCertificate>,
    /// The stored hosts that have no certificate of their own.
    pub(crate) without_certificate: Vec<String>,
    pub(crate) is_any_removed: bool,
    /// Whether a host has stopped being active.
    pub(crate) is_any_closed: bool,
    /// The tokens that are not revoked.
    pub(crate) tokens: Vec<TokenEntry>,
    pub(crate) limits: &'a [SenderLimit],
}

#[derive(Default)]
struct CompletedReload {
    /// The catalog's revision.
    revision: Revision,
    /// Number of requests that were made before the reload began, and which it has therefore satisfied.
    requests: u64,
}

struct HostSources {
    file: RookeryConfig,
    stored: BTreeMap<String, StoredHost>,
    provider: ProviderSettings,
}

struct StoredHost {
    entry: CatalogEntry,
    /// The error says why the host's records cannot be used.
    content: Result<(HostSection, Option<UploadedCertificate>), String>,
}

/// Where a host is defined.
pub(super) enum HostDefinition {
    File(HostSection),
    /// The error says why the host is not served.
    Store(Result<HostSection, String>),
}

impl HostRegistry {
    /// Loads the hosts for a command that has opened the store itself.
    pub async fn load(
        config: &RookeryConfig,
        stores: &OpenedStores,
    ) -> Result<Arc<Self>, StoreError> {
        let registry = Self::new(config, ServedHosts::new(config), stores, None, |_| ());
        registry.reload().await?;
        Ok(registry)
    }

    /// Starts with the hosts of the file, which `served` must have.
    pub(crate) fn new(
        config: &RookeryConfig,
        served: ServedHosts,
        stores: &OpenedStores,
        certificates: Option<Arc<CertificateStore>>,
        on_change: impl Fn(HostsChanged<'_>) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            served,
            certificates,
            catalog: HostCatalog::new(stores.store(), stores.keys.wrapping().clone()),
            sources: Mutex::new(HostSources {
                file: config.clone(),
                stored: BTreeMap::new(),
                provider: ProviderSettings::default(),
            }),
            logouts: ReloadableSettings::default(),
            requests: AtomicU64::new(0),
            last_reload: Arc::default(),
            on_change: Box::new(on_change),
        })
    }

    /// Applies a reloaded configuration file. Blocks.
    pub(crate) fn set_file(&self, config: &RookeryConfig) {
        let mut sources = self.sources.lock();
        sources.file.clone_from(config);
        self.apply(&sources);
    }

    /// Reads the hosts that have changed in the store, and applies them. Concurrent calls share the work.
    pub(crate) async fn reload(self: &Arc<Self>) -> Result<(), StoreError> {
        let earlier_requests = self.requests.fetch_add(1, Ordering::SeqCst);
        let mut last = Arc::clone(&self.last_reload).lock_owned().await;
        if last.requests > earlier_requests {
            return Ok(());
        }
        let requests = self.requests.load(Ordering::SeqCst);
        let revision = self.catalog.revision().await?;
        if revision == last.revision {
            last.requests = requests;
            return Ok(());
        }
        // Only a starting server rewraps, so that nodes with different key files do not undo each other's work.
        let rewrap = self.certificates.is_some() && last.revision.is_empty();
        let CatalogSnapshot {
            hosts: current,
            provider,
        } = self.catalog.snapshot(rewrap).await?;
        let changed = self.sources.lock().outdated(&current);
        let reads = stream::iter(changed).map(|(name, entry)| self.read(name, entry));
        let changed: Vec<_> = reads
            .buffer_unordered(CONCURRENT_READS)
            .try_collect()
            .await?;
        let registry = Arc::clone(self);
        let applying = tokio::task::spawn_blocking(move || {
            let mut sources = registry.sources.lock();
            sources.stored.retain(|name, _| current.contains_key(name));
            sources.stored.extend(changed);
            sources.provider = provider;
            registry.apply(&sources);
            *last = CompletedReload { revision, requests };
        });
        applying
            .await
            .map_err(|error| StoreError::Unavailable(error.to_string()))
    }

    /// Reloads periodically.
    pub(crate) async fn poll(self: Arc<Self>) -> ! {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Err(error) = self.reload().await {
                tracing::debug!(%error, "cannot check the store for changed hosts");
            }
        }
    }

    /// The configuration, with the served hosts of the store added to those of the file.
    pub fn merged_config(&self) -> RookeryConfig {
        let sources = self.sources.lock();
        let (mut merged, in_file) = (sources.file.clone(), host_names(&sources.file));
        let added = sources
            .stored
            .iter()
            .filter(|(name, _)| self.served.names.contains(name) && !in_file.contains(name));
        merged
            .host
            .extend(added.filter_map(|(_, it)| Some(it.content.as_ref().ok()?.0.clone())));
        merged
    }

    /// The webhooks of the served hosts.
    pub fn webhooks(&self) -> BTreeMap<String, rookery_webhooks::HostWebhook> {
        self.served.webhooks()
    }

    /// Checks that a host's options would fit the configured directories after these changes.
    pub(super) fn check_directory(&self, host: &str, changes: &HostOptions) -> Result<(), String> {
        let sources = self.sources.lock();
        let mut options = sources
            .stored
            .get(host)
            .and_then(|it| it.entry.options().ok())
            .unwrap_or_default();
        options.0.extend(changes.0.clone());
        let problem = options
            .to_section(host)
            .ok()
            .and_then(|it| it.directory_problem(&sources.file.directory));
        problem.map_or(Ok(()), |(key, problem)| Err(format!("{key}: {problem}")))
    }

    /// The tokens that are not revoked.
    pub(super) fn tokens(&self) -> Vec<TokenEntry> {
        let sources = self.sources.lock();
        sources.provider.tokens(&sources.file.admin.token)
    }

    pub(super) fn sender_limits(&self) -> Vec<SenderLimit> {
        self.sources.lock().provider.limits.clone()
    }

    /// Finds a host, with the values that it inherits filled in. The file takes precedence over the store.
    pub(super) fn definition(&self, name: &str) -> Option<HostDefinition> {
        let sources = self.sources.lock();
        let archive = &sources.file.archive;
        let complete = |mut host: HostSection| {
            host.archive.get_or_insert(archive.enabled);
            host.archive_max_age_days
                .get_or_insert(archive.max_age_days);
            host.archive_max_messages
                .get_or_insert(archive.max_messages);
            host
        };
        if let Some((_, host)) =
            normalized_hosts(&sources.file).find(|(jid, _)| jid.as_str() == name)
        {
            return Some(HostDefinition::File(complete(host.clone())));
        }
        let content = sources.stored.get(name)?.content.clone();
        Some(HostDefinition::Store(
            content.map(|(section, _)| complete(section)),
        ))
    }

    async fn read(
        &self,
        name: String,
        entry: CatalogEntry,
    ) -> Result<(String, StoredHost), StoreError> {
        let is_server = self.certificates.is_some();
        let pem = match entry.certificate_revision {
            Some(_) => self.catalog.certificate(&name, is_server).await,
            None => Ok(None),
        };
        let content = match pem.and_then(|pem| Ok((entry.options()?, pem))) {
            Ok((options, pem)) => options.to_section(&name).and_then(|section| {
                let certificate =
                    pem.map(|it| UploadedCertificate::parse(&name, &it.chain, &it.key.0));
                Ok((
                    section,
                    certificate.transpose().map_err(|error| error.to_string())?,
                ))
            }),

            // One damaged host must not keep the others from being served.
            Err(StoreError::Corrupt(problem)) => Err(problem),
            Err(error) => return Err(error),
        };
        Ok((name, StoredHost { entry, content }))
    }

    fn apply(&self, sources: &HostSources) {
        let file = &sources.file;
        let (mut merged, mut certificates, mut without_certificate) =
            (file.clone(), Vec::new(), Vec::new());
        let in_file: BTreeSet<_> = host_names(file).into_iter().collect();
        let services = service_names::configured(file);
        for (host, stored) in sources
            .stored
            .iter()
            .filter(|(name, _)| !in_file.contains(*name))
        {
            match &stored.content {
                Err(problem) => tracing::error!(
                    host,
                    problem,
                    "a stored host is not served: remove it and add it again"
                ),
                Ok(_) if services.contains(host) => {
                    tracing::error!(
                        host,
                        "a stored host is not served: the configuration gives its domain to a service"
                    );
                }
                Ok((section, certificate)) => {
                    merged.host.push(section.clone());
                    match certificate {
                        Some(certificate) => certificates.push(certificate.clone()),
                        None => without_certificate.push(host.clone()),
                    }
                }
            }
        }
        let before = self.served.names.snapshot();
        let closed = self.served.closed.snapshot();
        self.served.policies.set(sources.provider.policies.clone());
        self.logouts.set(sources.provider.logouts.clone());
        self.served.update(&merged);
        let is_any_removed = !before.is_subset(&self.served.names.snapshot());
        (self.on_change)(HostsChanged {
            file,
            certificates,
            without_certificate,
            is_any_removed,
            is_any_closed: !self.served.closed.snapshot().is_subset(&closed),
            tokens: sources.provider.tokens(&file.admin.token),
            limits: &sources.provider.limits,
        });
    }
}

impl HostSources {
    /// The hosts of `current` that are new or have changed.
    fn outdated(&self, current: &BTreeMap<String, CatalogEntry>) -> Vec<(String, CatalogEntry)> {
        let changed = current
            .iter()
            .filter(|(name, entry)| self.stored.get(*name).is_none_or(|it| it.entry != **entry));
        changed
            .map(|(name, entry)| (name.clone(), entry.clone()))
            .collect()
    }
}

impl fmt::Debug for HostRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostRegistry").finish_non_exhaustive()
    }
}
