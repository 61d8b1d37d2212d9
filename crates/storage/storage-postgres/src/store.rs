//! The public handle of the PostgreSQL store: open, health and close.

use std::sync::Arc;

use rookery_lifecycle::{DomainSet, TaskScope, TaskSpawnError};
use rookery_storage::StoreError;
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Handle;

use crate::config::{PostgresConfig, PostgresConfigError};
use crate::connection::Connector;
use crate::database::{ConnectionManager, ConnectionPool, Database};
use crate::log::{Appender, SearchableDomains};
use crate::maintenance;
use crate::metrics::PostgresMetrics;
use crate::monitor::{PrimaryMonitor, PrimaryStatus};

/// Background tasks besides those of the pooled connections, with room for connections that are closing.
const SPARE_TASKS: usize = 64;

/// Implements all storage traits and the message log on PostgreSQL.
///
/// A write returns `Ok` when it survives what the setting `durability` names. If its future is dropped, it may still
/// take effect.
#[derive(Debug)]
pub struct PostgresStore {
    pub(crate) database: Database,
    pub(crate) appender: Appender,
    pub(crate) searchable: SearchableDomains,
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
        config.validate()?;
        let (readers, writers) = (
            config.read_connections.get(),
            config.write_connections.get(),
        );
        let appenders = config.append_connections.get();
        let tasks = [readers, writers, appenders]
            .into_iter()
            .fold(SPARE_TASKS, usize::saturating_add);
        let background = TaskScope::new("postgres", runtime.clone(), tasks);
        let connector = Arc::new(Connector {
            config: config.clone(),
            scope: background.clone(),
        });
        connector.targets().await?;
        let manager = ConnectionManager {
            connector: Arc::clone(&connector),
            status: Arc::default(),
            metrics: PostgresMetrics::register(registry),
        };
        let status = Arc::clone(&manager.status);
        let mut monitor =
            PrimaryMonitor::new(connector, Arc::clone(&status), manager.metrics.clone());
        let database = Database {
            readers: ConnectionPool::new(manager.clone(), readers)?,
            writers: ConnectionPool::new(manager.clone(), writers)?,
            // Each of the appender's tasks takes one place.
            statements: TaskScope::new(
                "postgres-statements",
                runtime,
                config.queue.get().saturating_add(appenders),
            ),
        };
        let searchable = SearchableDomains::new(searchable);
        let pool = ConnectionPool::new(manager, appenders)?;
        let appender = Appender::start(&pool, &searchable, &database.statements)?;

        // Run the first check before serving requests, and on the store's runtime, which then owns the connection.
        let (checked, first_check) = tokio::sync::oneshot::channel::<()>();
        background.spawn("postgres-monitor", async move {
            monitor.check().await;
            drop(checked);
            monitor.run().await;
        })?;
        drop(first_check.await);
        let rounds = database.clone();
        background.spawn("postgres-maintenance", async move {
            maintenance::run(rounds).await;
        })?;
        Ok(Arc::new(Self {
            database,
            appender,
            searchable,
            status,
            background,
        }))
    }

    /// Checks that the primary is reachable and correctly configured, for the readiness probe.
    ///
    /// # Errors
    /// The fault and its remedy.
    pub fn health(&self) -> Result<(), StoreError> {
        let fault = self.status.fault();
        fault.map_or(Ok(()), |fault| Err(StoreError::Unavailable(fault)))
    }

    /// Runs a maintenance round now. One node does this every few minutes anyway.
    ///
    /// # Errors
    /// The store fails.
    pub async fn maintain(&self) -> Result<(), StoreError> {
        maintenance::round(&self.database).await
    }

    /// Rejects further work and finishes the queued writes, for at most the retry timeout. Idempotent.
    pub async fn close(&self) {
        self.appender.close();
        let grace = self.database.config().retry_timeout();
        self.database.statements.close(grace).await;
        self.background.cancel().await;
    }
}
