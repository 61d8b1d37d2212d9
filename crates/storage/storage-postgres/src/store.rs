//! The public handle of the PostgreSQL store: open, health and close.

use std::sync::Arc;

use rookery_lifecycle::{DomainSet, TaskScope, TaskSpawnError};
use rookery_storage::StoreError;
use rookery_storage::metrics::StoreQueueKind;
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::sync::Semaphore;

use crate::batcher::Batcher;
use crate::config::{PostgresConfig, PostgresConfigError};
use crate::connection::Connector;
use crate::database::Database;
use crate::log::{Appender, SearchableDomains};
use crate::lookup::LookupRequest;
use crate::maintenance;
use crate::metrics::PostgresMetrics;
use crate::monitor::PrimaryMonitor;
use crate::opening::OpenRequest;
use crate::pool::{ConnectionManager, ConnectionPool};
use crate::receipts::Receipts;
use crate::records::UpdateRequest;
use crate::statement::{Statement, value};
use crate::status::PrimaryStatus;

/// How long closing waits for queued writes. It is shorter than a node's time to stop.
const CLOSE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

/// Background tasks besides those of the pooled connections, with room for connections that are closing.
const SPARE_TASKS: usize = 64;

/// Implements all storage traits and the message log on PostgreSQL.
///
/// A write returns `Ok` when it survives what the setting `durability` names. If its future is dropped, it may still
/// take effect.
#[derive(Debug)]
pub struct PostgresStore {
    pub(crate) database: Database,
    pub(crate) lookups: Arc<Batcher<LookupRequest>>,
    pub(crate) unfenced_opens: Arc<Batcher<OpenRequest>>,
    pub(crate) fenced_opens: Arc<Batcher<OpenRequest>>,
    pub(crate) updates: Arc<Batcher<UpdateRequest>>,
    pub(crate) appender: Appender,
    pub(crate) searchable: SearchableDomains,
    /// Brings this node's next maintenance poll forward.
    pub(crate) maintenance_due: Arc<Notify>,
    receipts: Arc<Receipts>,
    status: Arc<PrimaryStatus>,
    background: TaskScope,
}

/// Why the PostgreSQL store cannot be opened. An unreachable server is reported by the health check instead.
#[derive(Debug, thiserror::Error)]
pub enum PostgresOpenError {
    /// A setting is invalid, or a file that it names cannot be used.
    #[error(transparent)]
    Config(#[from] PostgresConfigError),
    /// A connection pool cannot be created.
    #[error("cannot create a PostgreSQL connection pool: {0}")]
    Pool(#[from] deadpool::managed::BuildError),
    /// A background task cannot be started.
    #[error(transparent)]
    Task(#[from] TaskSpawnError),
}

impl PostgresStore {
    /// Opens the store and migrates its schema; its tasks run on `runtime`. If the server is unreachable or
    /// misconfigured, [`Self::health`] reports that, and the store keeps trying.
    ///
    /// Messages of the `searchable` domains are stored with an index entry for full-text search.
    ///
    /// # Errors
    /// When a setting is wrong or a file that it names cannot be used.
    pub async fn open(
        config: &PostgresConfig,
        searchable: DomainSet,
        runtime: Handle,
        registry: &MetricRegistry,
    ) -> Result<Arc<Self>, PostgresOpenError> {
        let store = Self::start(config, searchable, runtime, registry, false).await?;
        let (database, due) = (store.database.clone(), Arc::clone(&store.maintenance_due));
        store.background.spawn("postgres-maintenance", async move {
            maintenance::run(database, due).await;
        })?;
        Ok(store)
    }

    /// Opens the store for reading, as for a backup. It uses a standby or a read-only database if the URL has no
    /// primary, and ignores `durability`. It never migrates or maintains the database, and refuses all writes.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub async fn open_read_only(
        config: &PostgresConfig,
        searchable: DomainSet,
        runtime: Handle,
        registry: &MetricRegistry,
    ) -> Result<Arc<Self>, PostgresOpenError> {
        Self::start(config, searchable, runtime, registry, true).await
    }

    async fn start(
        config: &PostgresConfig,
        searchable: DomainSet,
        runtime: Handle,
        registry: &MetricRegistry,
        is_read_only: bool,
    ) -> Result<Arc<Self>, PostgresOpenError> {
        config.validate()?;
        let appenders = config.append_connections.get();
        let sizes = [
            config.read_connections.get(),
            config.write_connections.get(),
            appenders,
        ];
        // Each place in the pool has a task: for its connection, or for the time after the server has refused one.
        let tasks = sizes.into_iter().fold(SPARE_TASKS, usize::saturating_add);
        let background = TaskScope::new("postgres", runtime.clone(), tasks);
        let metrics = PostgresMetrics::register(registry);
        let receipts = Arc::new(Receipts::new(metrics.lost_writes.clone()));
        let connector = Arc::new(Connector {
            config: config.clone(),
            scope: background.clone(),
            receipts: Arc::clone(&receipts),
            is_read_only,
        });
        connector.targets().await?;
        let status = Arc::<PrimaryStatus>::default();
        let manager = ConnectionManager::new(Arc::clone(&connector), Arc::clone(&status), metrics);
        let [readers, writers, appends] = ConnectionPool::with_shares(manager, sizes)?;
        let mut monitor = PrimaryMonitor::new(connector, Arc::clone(&status), readers.clone());
        // `Database::places` is the limit. A task that has given up its place may still be counted here for a moment.
        let places = config.queue.get().saturating_mul(2).saturating_add(1024);
        let statements = TaskScope::new("postgres-statements", runtime, places);
        let searchable = SearchableDomains::new(searchable);
        let appender = Appender::start(&appends, &searchable, &statements)?;

        // Run the first check before serving requests, and on the store's runtime, which then owns the connection.
        let (checked, first_check) = tokio::sync::oneshot::channel::<()>();
        background.spawn("postgres-monitor", async move {
            monitor.check().await;
            drop(checked);
            monitor.run().await;
        })?;
        drop(first_check.await);
        let queue = config.queue.get().min(Semaphore::MAX_PERMITS);
        let database = Database {
            readers,
            writers,
            statements,
            places: Arc::new(Semaphore::new(queue)),
        };
        Ok(Arc::new(Self {
            lookups: Batcher::new(&database, StoreQueueKind::Readers),
            unfenced_opens: Batcher::new(&database, StoreQueueKind::Readers),
            fenced_opens: Batcher::new(&database, StoreQueueKind::Writer),
            updates: Batcher::new(&database, StoreQueueKind::Writer),
            database,
            appender,
            searchable,
            maintenance_due: Arc::default(),
            receipts,
            status,
            background,
        }))
    }

    /// How often the database was found to lack a write that this store had acknowledged, as after a restore to an
    /// earlier time, the promotion of a standby that was behind, or the loss of the schema.
    ///
    /// The count rises before any result from such a database is returned. The store then continues with it.
    pub fn lost_writes(&self) -> u64 {
        self.receipts.losses()
    }

    /// Checks that the primary is reachable and correctly configured, for the readiness probe.
    ///
    /// # Errors
    /// The fault and its remedy.
    pub fn health(&self) -> Result<(), StoreError> {
        let fault = self.status.fault();
        fault.map_or(Ok(()), |fault| Err(StoreError::Unavailable(fault)))
    }

    /// The setting or missing right for which writes are refused, and its remedy.
    pub fn unsafe_setting(&self) -> Option<String> {
        let setting = *self.status.unsafe_setting.lock();
        setting.map(str::to_owned)
    }

    /// Whether the server is a standby that does not follow a primary, so that its data may be of any age: it receives
    /// nothing, or its replay is paused or over ten minutes behind.
    ///
    /// # Errors
    /// The store fails.
    pub async fn is_detached_standby(&self) -> Result<bool, StoreError> {
        let read = "SELECT pg_is_in_recovery() AND (
            NOT EXISTS (SELECT FROM pg_stat_wal_receiver) OR pg_is_wal_replay_paused()
            OR pg_last_wal_replay_lsn() < pg_last_wal_receive_lsn()
                AND pg_last_xact_replay_timestamp() < now() - interval '10 minutes') IS TRUE";
        match self.database.run(Statement::probe(read)).await {
            // Aurora's readers share the writer's storage, and refuse the functions that describe a standby.
            Err(error) if error.to_string().contains("SQLSTATE 0A000") => Ok(false),
            rows => value(&rows?),
        }
    }

    /// Runs a maintenance round now. One node does this every few minutes anyway.
    ///
    /// # Errors
    /// The store fails, or a lock keeps a partition from being dropped or rewritten.
    pub async fn maintain(&self) -> Result<(), StoreError> {
        maintenance::round(&self.database).await
    }

    /// Rejects further work and finishes the queued writes, for at most 15 seconds. Idempotent.
    pub async fn close(&self) {
        self.appender.close();
        let grace = self.database.config().retry_timeout().min(CLOSE_TIMEOUT);
        self.database.statements.close(grace).await;
        self.background.cancel().await;
    }
}
