//! Opens the configured store and its message log.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_lifecycle::DomainSet;
use rookery_stanza::BareJid;
use rookery_storage::backup::{
    AccountExportStore, AccountImportStore, MessageLogExportStore, MessageLogImportStore,
};
use rookery_storage::message_log::MessageLog;
use rookery_storage::{
    AccountDataStore, ClusterBootstrapStore, MeteredStore, StoreError, StoreGate, StoredEntityKind,
};
use rookery_storage_embedded::{EmbeddedMessageLog, EmbeddedOpenError, EmbeddedStore, StoreParts};
use rookery_storage_postgres::{PostgresBackendLabel, PostgresStore};
use rookery_storage_redis::{RedisBackendLabel, RedisStore};
use rookery_telemetry::{MetricLabel, MetricRegistry};
use tokio::runtime::Handle;

use crate::directory::DataDirectory;
use crate::error::NodeError;
use crate::identity::KeyStore;
use crate::service_names;
use rookery_config::{self as config, RookeryConfig, StoreKind};

/// The opened store: the storage traits, wrapped with metrics, and the concrete backend behind them.
#[derive(Clone, Debug)]
pub struct OpenedStores {
    store: Arc<dyn AccountDataStore>,
    log: Arc<dyn MessageLog>,
    adapter: OpenedStoreBackend,
    /// Closed while the store does not fit this node.
    pub(crate) gate: StoreGate,
    pub(crate) keys: KeyStore,
    /// The files of the embedded store.
    parts: Option<Arc<Mutex<StoreParts>>>,
    /// The domains whose messages the store indexes for search, if it has such an index.
    pub(crate) searchable: DomainSet,
}

/// The concrete backend, for operations that the storage traits lack.
#[derive(Clone, Debug)]
pub enum OpenedStoreBackend {
    /// The embedded store and message log, in files in `data_dir`.
    Embedded(Arc<EmbeddedStore>, Arc<EmbeddedMessageLog>),
    /// A store that several nodes can share, which also holds the message log.
    Shared(Arc<dyn SharedBackend>),
}

/// A store that several nodes can share: PostgreSQL or Redis.
pub trait SharedBackend:
    AccountDataStore
    + MessageLog
    + ClusterBootstrapStore
    + AccountExportStore
    + AccountImportStore
    + MessageLogExportStore
    + MessageLogImportStore
{
    /// Checks that the servers are reachable and correctly configured.
    fn health(&self) -> Result<(), StoreError>;

    /// The servers' setting for which writes are refused, and its remedy.
    fn unsafe_setting(&self) -> Option<String>;

    /// Whether the server is a replica that does not follow its primary, so that its data may be of any age.
    fn is_outdated(&self) -> Pin<Box<dyn Future<Output = Result<bool, StoreError>> + Send + '_>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Stops accepting work, and finishes the queued writes.
    fn close(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
}

impl SharedBackend for PostgresStore {
    fn is_outdated(&self) -> Pin<Box<dyn Future<Output = Result<bool, StoreError>> + Send + '_>> {
        Box::pin(self.is_detached_standby())
    }

    fn unsafe_setting(&self) -> Option<String> {
        Self::unsafe_setting(self)
    }

    fn health(&self) -> Result<(), StoreError> {
        Self::health(self)
    }

    fn close(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(Self::close(self))
    }
}

impl SharedBackend for RedisStore {
    fn unsafe_setting(&self) -> Option<String> {
        Self::unsafe_setting(self)
    }

    fn health(&self) -> Result<(), StoreError> {
        Self::health(self)
    }

    fn close(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(Self::close(self))
    }
}

/// Whether a store has an account, a room or a pubsub service. Tokens, hosts and their settings do not count.
pub async fn has_user_data(store: &dyn AccountExportStore) -> Result<bool, StoreError> {
    for domain in store.hosts().await? {
        if !store.accounts(&domain, Some(""), 1).await?.is_empty() {
            return Ok(true);
        }
        let own = store.account(&BareJid::from_prepared(&domain)).await?;
        if own.is_some_and(|it| it.entity == StoredEntityKind::PubSub) {
            return Ok(true);
        }
    }
    Ok(false)
}

// === impl OpenedStores ===

impl OpenedStores {
    /// Opens the store. Disk I/O runs on the blocking threads of `runtime`.
    ///
    /// # Errors
    /// When the store cannot be opened. An unreachable server is not an error here: [`Self::health`] reports it.
    pub async fn open(
        whole: &RookeryConfig,
        directory: &DataDirectory,
        runtime: &Handle,
        registry: &MetricRegistry,
    ) -> Result<Self, NodeError> {
        let config = &whole.store;
        let keys = KeyStore::new(whole, directory, None)?;
        match config.kind {
            StoreKind::Embedded => {
                keys.check().await?;
                Self::open_embedded(config, directory, keys, runtime, registry).await
            }
            StoreKind::Postgres => {
                let (config, label) = (&config.postgres, PostgresBackendLabel::Postgres);
                let searchable = DomainSet::from_iter(service_names::searchable(whole));
                let store =
                    PostgresStore::open(config, searchable.clone(), runtime.clone(), registry);
                let store = store.await?;
                let watched = Arc::clone(&store);
                let gate = StoreGate::watching(move || watched.lost_writes());
                let opened =
                    Self::shared(store, label, config.retry_timeout(), gate, keys, registry);
                Ok(Self {
                    searchable,
                    ..opened
                })
            }
            StoreKind::Redis => {
                let store = RedisStore::open(&config.redis, runtime.clone(), registry).await?;
                let (label, timeout) = (RedisBackendLabel::Redis, config.redis.retry_timeout());
                Ok(Self::shared(
                    store,
                    label,
                    timeout,
                    StoreGate::default(),
                    keys,
                    registry,
                ))
            }
        }
    }

    fn shared(
        store: Arc<impl SharedBackend + 'static>,
        backend: impl MetricLabel,
        timeout: Duration,
        gate: StoreGate,
        mut keys: KeyStore,
        registry: &MetricRegistry,
    ) -> Self {
        let measured = MeteredStore::new(Arc::clone(&store), backend, timeout, registry);
        let measured = Arc::new(measured.with_gate(gate.clone()));
        keys.claims = Some(measured.clone());
        Self {
            store: measured.clone(),
            log: measured,
            gate,
            keys,
            parts: None,
            searchable: DomainSet::default(),
            adapter: OpenedStoreBackend::Shared(store),
        }
    }

    async fn open_embedded(
        config: &config::StoreConfig,
        directory: &DataDirectory,
        keys: KeyStore,
        runtime: &Handle,
        registry: &MetricRegistry,
    ) -> Result<Self, NodeError> {
        let (path, messages) = (directory.store(), directory.messages()?);
        let (config, registry) = (config.clone(), registry.clone());
        let open = move || -> Result<Self, NodeError> {
            let (parts, gate) = (StoreParts::new(&path, &messages), StoreGate::default());
            parts.check()?;
            let store = EmbeddedStore::open(&path, &config.embedded, &registry)?;
            let log = EmbeddedMessageLog::open(&messages, &config.log, &registry)?;
            let measured = MeteredStore::new(
                Arc::clone(&store),
                rookery_storage_embedded::EmbeddedBackendLabel::Embedded,
                Duration::MAX,
                &registry,
            )
            .with_gate(gate.clone());
            Ok(Self {
                log: Arc::new(measured.wrap_with_same_metrics(Arc::clone(&log))),
                store: Arc::new(measured),
                gate,
                keys,
                parts: Some(Arc::new(Mutex::new(parts))),
                searchable: DomainSet::default(),
                adapter: OpenedStoreBackend::Embedded(store, log),
            })
        };
        let opened = runtime.spawn_blocking(open).await;
        opened.map_err(|error| NodeError::Threads(error.into()))?
    }

    /// Migrates messages stored by an earlier version into the message log.
    pub(crate) async fn migrate_messages(&self) -> Result<(), NodeError> {
        match &self.adapter {
            OpenedStoreBackend::Embedded(store, log) => {
                Ok(store.migrate_legacy_messages(&**log).await?)
            }
            OpenedStoreBackend::Shared(_) => Ok(()),
        }
    }

    /// The store of accounts, rosters and the records of features.
    pub fn store(&self) -> Arc<dyn AccountDataStore> {
        Arc::clone(&self.store)
    }

    /// The message log.
    pub fn log(&self) -> Arc<dyn MessageLog> {
        Arc::clone(&self.log)
    }

    /// The store interface through which nodes found a cluster and find each other; `None` if nodes
    /// cannot share this store.
    pub fn claims(&self) -> Option<Arc<dyn ClusterBootstrapStore>> {
        self.keys.claims.clone()
    }

    /// The server's keys.
    pub fn keys(&self) -> &KeyStore {
        &self.keys
    }

    /// The concrete backend behind the storage traits.
    pub fn adapter(&self) -> &OpenedStoreBackend {
        &self.adapter
    }

    /// Checks that the store is usable, for the readiness probe.
    ///
    /// # Errors
    /// The reason why the store is unusable.
    pub fn health(&self) -> Result<(), StoreError> {
        self.backend_health().and_then(|()| self.gate.check())
    }

    /// Checks that the store can be reached, whoever it belongs to.
    pub(crate) fn backend_health(&self) -> Result<(), StoreError> {
        match &self.adapter {
            OpenedStoreBackend::Embedded(store, log) => store.health().and_then(|()| log.health()),
            OpenedStoreBackend::Shared(store) => store.health(),
        }
    }

    /// The setting of a shared store for which writes are refused, and its remedy.
    pub(crate) fn unsafe_setting(&self) -> Option<String> {
        match &self.adapter {
            OpenedStoreBackend::Embedded(..) => None,
            OpenedStoreBackend::Shared(store) => store.unsafe_setting(),
        }
    }

    /// Records the parts of the embedded store, unless one is lost. Returns that loss.
    pub(crate) async fn record_parts(&self) -> Option<EmbeddedOpenError> {
        let parts = self.parts.clone()?;
        let recorded = tokio::task::spawn_blocking(move || parts.lock().record());
        match recorded.await.ok()?.err()? {
            loss @ EmbeddedOpenError::PartLost { .. } => Some(loss),
            error => {
                tracing::warn!(%error, "cannot record the parts of the store; will retry");
                None
            }
        }
    }

    /// Stops accepting work, and finishes the queued writes.
    pub async fn close(&self) {
        match &self.adapter {
            OpenedStoreBackend::Embedded(store, log) => {
                log.close().await;
                self.record_parts().await;
                store.close().await;
            }
            OpenedStoreBackend::Shared(store) => store.close().await,
        }
    }
}
