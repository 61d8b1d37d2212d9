//! Runs statements on pooled connections to the primary, and retries them across reconnects and failovers.
//!
//! A statement that was sent is never cancelled. Its caller may time out, but the statement keeps its connection until
//! the server answers. So commits that wait for an absent standby cannot pile up beyond the size of the pools.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use deadpool::managed::{self, Metrics, Object, Pool, PoolError, RecycleError, RecycleResult};
use rookery_lifecycle::TaskScope;
use rookery_storage::StoreError;
use rookery_storage::metrics::StoreQueueKind;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_postgres::Row;

use crate::config::PostgresConfig;
use crate::connection::{Connection, Connector};
use crate::failure::Failure;
use crate::metrics::{PostgresBackendLabel::Postgres, PostgresMetrics};
use crate::monitor::{PrimaryStatus, STALL_TIME};
use crate::statement::Statement;

/// The pause before the first retry. It doubles up to the second value.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(500)];

/// The connection pools. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Database {
    pub(crate) readers: ConnectionPool,
    pub(crate) writers: ConnectionPool,
    /// One task for each statement in progress. Its limit is the setting `queue`.
    pub(crate) statements: TaskScope,
}

/// Connections for one kind of work, so that stalled writes do not hold up reads. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionPool(Pool<ConnectionManager>);

/// Opens a pool's connections to the host that the monitor has chosen.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionManager {
    pub(crate) connector: Arc<Connector>,
    pub(crate) status: Arc<PrimaryStatus>,
    pub(crate) metrics: PostgresMetrics,
}

// === impl Database ===

impl Database {
    /// Runs a statement. Dropping the future does not cancel it.
    pub(crate) async fn run(&self, statement: Statement) -> Result<Vec<Row>, StoreError> {
        let (pool, queue) = if statement.is_write {
            (self.writers.clone(), StoreQueueKind::Writer)
        } else {
            (self.readers.clone(), StoreQueueKind::Readers)
        };
        let queued = self
            .metrics()
            .gauges
            .queue_length
            .of(Postgres, queue)
            .clone();
        self.detach(async move {
            queued.add(1);
            let rows = pool.run(&statement, pool.deadline()).await;
            queued.add(-1);
            rows
        })
        .await
    }

    /// Runs `work` in a task of its own, and waits for its result until the retry timeout.
    pub(crate) async fn detach<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (reply, result) = oneshot::channel();
        let task = async move { drop(reply.send(work.await)) };
        let started = self.statements.spawn("postgres-statement", task);
        started.map_err(|error| StoreError::Rejected(error.to_string()))?;
        self.readers.wait(result).await
    }

    pub(crate) fn config(&self) -> &PostgresConfig {
        self.readers.config()
    }

    pub(crate) fn metrics(&self) -> &PostgresMetrics {
        self.readers.metrics()
    }
}

// === impl ConnectionPool ===

impl ConnectionPool {
    pub(crate) fn new(
        manager: ConnectionManager,
        size: usize,
    ) -> Result<Self, managed::BuildError> {
        Pool::builder(manager).max_size(size).build().map(Self)
    }

    pub(crate) fn config(&self) -> &PostgresConfig {
        &self.0.manager().connector.config
    }

    pub(crate) fn metrics(&self) -> &PostgresMetrics {
        &self.0.manager().metrics
    }

    /// Runs `work`, and reports to the health check for as long as it is stalled.
    pub(crate) async fn watch_for_stall<T>(&self, work: impl Future<Output = T>) -> T {
        let (mut work, mut limit) = (pin!(work), STALL_TIME);
        loop {
            if let Ok(result) = timeout(limit, &mut work).await {
                return result;
            }
            self.0.manager().status.report_stall();
            limit = Duration::from_secs(1);
        }
    }

    /// When an operation that starts now stops retrying.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.config().retry_timeout()
    }

    /// Waits for an operation's result until the retry timeout.
    pub(crate) async fn wait<T>(
        &self,
        result: oneshot::Receiver<Result<T, Failure>>,
    ) -> Result<T, StoreError> {
        let why = match timeout_at(self.deadline(), result).await {
            Ok(Ok(Ok(value))) => return Ok(value),
            Ok(Ok(Err(failure))) => failure.to_string(),
            Ok(Err(_)) => "the store is closed".to_owned(),
            Err(_) => {
                let fault = self.0.manager().status.fault();
                fault.unwrap_or_else(|| "PostgreSQL did not answer in time".to_owned())
            }
        };
        Err(StoreError::Unavailable(why))
    }

    /// Runs a statement, and starts no new attempt after `deadline`. The future must not be dropped before the store
    /// closes, because its connection would return to the pool while it is busy.
    pub(crate) async fn run(
        &self,
        statement: &Statement,
        deadline: Instant,
    ) -> Result<Vec<Row>, Failure> {
        let ([mut pause, max_pause], metrics) = (RETRY_PAUSES, self.metrics());
        let mut is_retry = false;
        loop {
            let failure = match self.connection(deadline).await {
                Err(failure) => Failure::Temporary(failure.to_string()),
                Ok(connection) => match connection.run(statement, is_retry).await {
                    Ok(rows) => return Ok(rows),
                    Err(lost @ Failure::ConnectionLost(_)) => {
                        drop(Object::take(connection));
                        self.0.manager().status.request_check();
                        lost
                    }
                    Err(failure) => failure,
                },
            };
            if matches!(failure, Failure::NoStandby | Failure::Unreplicated) {
                metrics.remote.degraded.of(Postgres).increment();
            }
            match &failure {
                Failure::NoPartition => return Err(failure),
                Failure::Permanent(error) => {
                    tracing::error!(error, "PostgreSQL refused a statement");
                    return Err(failure);
                }
                Failure::ConnectionLost(_) | Failure::Unreplicated if statement.is_write => {
                    metrics.unknown_commits.increment();
                    is_retry = true;
                }
                _ => {}
            }
            if Instant::now() + pause >= deadline {
                return Err(failure);
            }
            sleep(pause).await;
            pause = max_pause.min(2 * pause);
        }
    }

    async fn connection(&self, deadline: Instant) -> Result<Object<ConnectionManager>, Failure> {
        match timeout_at(deadline, self.0.get()).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(PoolError::Backend(failure))) => Err(failure),
            Ok(Err(error)) => Err(Failure::Temporary(error.to_string())),
            Err(_) => Err(Failure::Temporary(
                "all connections to PostgreSQL are busy".to_owned(),
            )),
        }
    }
}

// === impl ConnectionManager ===

impl managed::Manager for ConnectionManager {
    type Type = Connection;
    type Error = Failure;

    async fn create(&self) -> Result<Connection, Failure> {
        let primary = self.status.primary()?;
        let targets = self.connector.targets().await;
        let targets = targets.map_err(|error| Failure::Temporary(error.to_string()))?;
        let target = targets.get(primary.index);
        let target = target.ok_or_else(|| Failure::Temporary("the URL has changed".to_owned()))?;
        let connected = self.connector.connect(target, &primary.lost).await;
        *self.status.connect_error.lock() = connected.as_ref().err().map(Failure::to_string);
        connected.inspect_err(|_| self.status.request_check())
    }

    async fn recycle(&self, connection: &mut Connection, _: &Metrics) -> RecycleResult<Failure> {
        if connection.client.is_closed() {
            return Err(RecycleError::message("the connection is closed"));
        }
        Ok(())
    }
}
