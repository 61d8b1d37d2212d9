//! Opens the configured store and its message log.

use std::sync::Arc;
use std::time::Duration;

use rookery_storage::message_log::MessageLog;
use rookery_storage::{ClaimStore, Measured, Store, StoreError};
use rookery_storage_embedded::{EmbeddedLog, EmbeddedStore};
use rookery_storage_redis::RedisStore;
use rookery_telemetry::Registry;
use tokio::runtime::Handle;

use crate::directory::DataDirectory;
use crate::error::StartError;
use rookery_config::{self as config, StoreKind};

/// The opened store: the storage traits, wrapped with metrics, and the concrete backend behind them.
#[derive(Clone, Debug)]
pub struct Stores {
    store: Arc<dyn Store>,
    log: Arc<dyn MessageLog>,
    claims: Option<Arc<dyn ClaimStore>>,
    adapter: Adapter,
}

/// The concrete backend, for operations that the storage traits lack.
#[derive(Clone, Debug)]
pub enum Adapter {
    /// The embedded store and message log, in files in `data_dir`.
    Embedded(Arc<EmbeddedStore>, Arc<EmbeddedLog>),
    /// The Redis store, which also holds the message log.
    Redis(Arc<RedisStore>),
}

// === impl Stores ===

impl Stores {
    /// Opens the store. Disk I/O runs on the blocking threads of `runtime`.
    ///
    /// # Errors
    /// When the store cannot be opened. An unreachable Redis is not an error here: [`Self::health`] reports it.
    pub async fn open(
        config: &config::Store,
        directory: &DataDirectory,
        runtime: &Handle,
        registry: &Registry,
    ) -> Result<Self, StartError> {
        match config.kind {
            StoreKind::Embedded => Self::open_files(config, directory, runtime, registry).await,
            StoreKind::Redis => {
                let store = RedisStore::open(&config.redis, runtime.clone(), registry).await?;
                let timeout = config.redis.patience();
                let measured = Measured::new(
                    Arc::clone(&store),
                    rookery_storage_redis::Backend::Redis,
                    timeout,
                    registry,
                );
                let measured = Arc::new(measured);
                Ok(Self {
                    store: measured.clone(),
                    log: measured.clone(),
                    claims: Some(measured),
                    adapter: Adapter::Redis(store),
                })
            }
        }
    }

    async fn open_files(
        config: &config::Store,
        directory: &DataDirectory,
        runtime: &Handle,
        registry: &Registry,
    ) -> Result<Self, StartError> {
        let (path, messages) = (directory.store(), directory.messages()?);
        let (config, registry) = (config.clone(), registry.clone());
        let open = move || -> Result<Self, StartError> {
            let store = EmbeddedStore::open(&path, &config.embedded, &registry)?;
            let log = EmbeddedLog::open(&messages, &config.log, &registry)?;
            let measured = Measured::new(
                Arc::clone(&store),
                rookery_storage_embedded::Backend::Embedded,
                Duration::MAX,
                &registry,
            );
            Ok(Self {
                log: Arc::new(measured.and(Arc::clone(&log))),
                store: Arc::new(measured),
                claims: None,
                adapter: Adapter::Embedded(store, log),
            })
        };
        let opened = runtime.spawn_blocking(open).await;
        opened.map_err(|error| StartError::Threads(error.into()))?
    }

    /// Migrates messages stored by an earlier version into the message log.
    pub(crate) async fn bring_up_to_date(&self) -> Result<(), StartError> {
        match &self.adapter {
            Adapter::Embedded(store, log) => Ok(store.move_earlier_messages(&**log).await?),
            Adapter::Redis(_) => Ok(()),
        }
    }

    /// The store of accounts, rosters and the records of features.
    pub fn store(&self) -> Arc<dyn Store> {
        Arc::clone(&self.store)
    }

    /// The message log.
    pub fn log(&self) -> Arc<dyn MessageLog> {
        Arc::clone(&self.log)
    }

    /// The claim store that nodes use to bootstrap a cluster; `None` if the store cannot be shared.
    pub fn claims(&self) -> Option<Arc<dyn ClaimStore>> {
        self.claims.clone()
    }

    /// The concrete backend behind the storage traits.
    pub fn adapter(&self) -> &Adapter {
        &self.adapter
    }

    /// Checks that the store is usable, for the readiness probe.
    ///
    /// # Errors
    /// The reason why the store is unusable.
    pub fn health(&self) -> Result<(), StoreError> {
        match &self.adapter {
            Adapter::Embedded(store, log) => store.health().and_then(|()| log.health()),
            Adapter::Redis(store) => store.health(),
        }
    }

    /// Stops accepting work, and finishes the queued writes.
    pub async fn close(&self) {
        match &self.adapter {
            Adapter::Embedded(store, log) => {
                log.close().await;
                store.close().await;
            }
            Adapter::Redis(store) => store.close().await,
        }
    }
}
