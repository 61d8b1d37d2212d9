//! Lends connections to the primary, and retries a statement across reconnects and failovers.
//!
//! All kinds of work share the open connections, so that none starves when the server grants fewer than configured.
//! Each kind has its own limit, so that stalled writes do not hold up reads.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use deadpool::managed::{
    self, Metrics, Object, Pool, PoolError, QueueMode, RecycleError, RecycleResult,
};
use futures_util::future::OptionFuture;
use parking_lot::Mutex;
use rookery_storage::StoreError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_postgres::Row;

use crate::config::PostgresConfig;
use crate::connection::{Connection, Connector};
use crate::failure::Failure;
use crate::metrics::{PostgresBackendLabel::Postgres, PostgresMetrics};
use crate::statement::{Statement, StatementKind};
use crate::status::PrimaryStatus;

/// The pause before the first retry. It doubles up to the second value.
pub(crate) const RETRY_PAUSES: [Duration; 2] =
    [Duration::from_millis(20), Duration::from_millis(500)];
/// For how long the pool stays one connection smaller after the server has refused one.
const SHRINK_TIME: Duration = Duration::from_secs(2);

/// The share of the connections that one kind of work may use. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionPool {
    connections: Pool<ConnectionManager>,
    /// One permit for each connection that the server is expected to grant.
    slots: Arc<Semaphore>,
    share: Arc<Semaphore>,
    /// Why the last attempt of this kind of work failed; `None` after a success.
    last_failure: Arc<Mutex<Option<Failure>>>,
}

/// Opens the connections to the host that the monitor has chosen.
#[derive(Debug)]
pub(crate) struct ConnectionManager {
    connector: Arc<Connector>,
    status: Arc<PrimaryStatus>,
    metrics: PostgresMetrics,
    /// Set once a connection limit was hit. From then on connections are opened one at a time, because PostgreSQL counts
    /// those that are starting, and could refuse them all.
    one_at_a_time: OnceLock<tokio::sync::Mutex<()>>,
}

/// A connection in use. It returns to the pool before its permits do.
struct LentConnection {
    connection: Object<ConnectionManager>,
    _permits: [OwnedSemaphorePermit; 2],
}

// === impl ConnectionPool ===

impl ConnectionPool {
    /// Creates one pool of connections, with a share of each size.
    pub(crate) fn with_shares<const N: usize>(
        manager: ConnectionManager,
        sizes: [usize; N],
    ) -> Result<[Self; N], managed::BuildError> {
        let semaphore = |size: usize| Arc::new(Semaphore::new(size.min(Semaphore::MAX_PERMITS)));
        let total = sizes.into_iter().fold(0, usize::saturating_add);
        // The connection that was used last has the plans cached.
        let builder = Pool::builder(manager).queue_mode(QueueMode::Lifo);
        let (connections, slots) = (builder.max_size(total).build()?, semaphore(total));
        Ok(sizes.map(|size| Self {
            connections: connections.clone(),
            slots: Arc::clone(&slots),
            share: semaphore(size),
            last_failure: Arc::default(),
        }))
    }

    /// Closes the connections that no kind of work has taken for this long.
    pub(crate) fn close_idle(&self, time: Duration) {
        drop(self.connections.retain(|_, it| it.last_used() < time));
    }

    pub(crate) fn config(&self) -> &PostgresConfig {
        &self.connections.manager().connector.config
    }

    /// Whether the store only reads. Its schema may then be as old as that of release 0.1.
    pub(crate) fn is_read_only(&self) -> bool {
        self.connections.manager().connector.is_read_only
    }

    pub(crate) fn metrics(&self) -> &PostgresMetrics {
        &self.connections.manager().metrics
    }

    pub(crate) fn status(&self) -> &PrimaryStatus {
        &self.connections.manager().status
    }

    /// Runs `work`, and reports to the health check for as long as it is stalled. Not cancel-safe.
    pub(crate) async fn watch_for_stall<T>(&self, work: impl Future<Output = T>) -> T {
        let last_failure = || self.last_failure.lock().clone();
        self.status().watch_for_stall(work, last_failure).await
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
                let fault = self.status().fault();
                fault.unwrap_or_else(|| self.explain("PostgreSQL did not answer in time"))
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
        self.retry(statement, false, deadline).await
    }

    /// Like [`Self::run`]. `is_retry` is whether an earlier attempt may have been committed.
    pub(crate) async fn retry(
        &self,
        statement: &Statement,
        mut is_retry: bool,
        deadline: Instant,
    ) -> Result<Vec<Row>, Failure> {
        let [mut pause, max_pause] = RETRY_PAUSES;
        loop {
            let failure = match self.run_once(statement, is_retry, deadline).await {
                result @ (Ok(_) | Err(Failure::NoPartition)) => return result,
                Err(failure) => failure,
            };
            is_retry |= failure.may_have_committed();
            if matches!(failure, Failure::Permanent(_)) || Instant::now() + pause >= deadline {
                if statement.kind != StatementKind::Probe {
                    self.status().log_failure(&failure);
                }
                return Err(failure);
            }
            sleep(pause).await;
            pause = max_pause.min(2 * pause);
        }
    }

    /// Like [`Self::retry`], but makes only one attempt.
    pub(crate) async fn run_once(
        &self,
        statement: &Statement,
        is_retry: bool,
        deadline: Instant,
    ) -> Result<Vec<Row>, Failure> {
        if statement.is_write() && self.is_read_only() {
            return Err(Failure::Permanent(
                "the store is open for reading only".to_owned(),
            ));
        }
        let result = self.attempt(statement, is_retry, deadline).await;
        *self.last_failure.lock() = result.as_ref().err().cloned();
        result.inspect_err(|failure| {
            if matches!(failure, Failure::NoStandby | Failure::Unreplicated) {
                self.metrics().remote.degraded.of(Postgres).increment();
            }
            if statement.is_write() && failure.may_have_committed() {
                self.metrics().unknown_commits.increment();
            }
        })
    }

    async fn attempt(
        &self,
        statement: &Statement,
        is_retry: bool,
        deadline: Instant,
    ) -> Result<Vec<Row>, Failure> {
        let lent = match timeout_at(deadline, self.lend()).await {
            Ok(lent) => lent.map_err(|failure| Failure::Temporary(failure.to_string()))?,
            Err(_) => {
                return Err(Failure::Temporary(
                    self.explain("all connections to PostgreSQL are busy"),
                ));
            }
        };
        let unsafe_setting = *self.status().unsafe_setting.lock();
        if let Some(setting) = unsafe_setting.filter(|_| statement.is_write()) {
            return Err(Failure::Temporary(setting.to_owned()));
        }
        let result = lent.connection.run(statement, is_retry).await;
        if matches!(result, Err(Failure::ConnectionLost(_))) {
            drop(Object::take(lent.connection));
            self.status().request_check();
        }
        result.map_err(Failure::with_remedy)
    }

    async fn lend(&self) -> Result<LentConnection, Failure> {
        let acquire = |semaphore: &Arc<Semaphore>| Arc::clone(semaphore).acquire_owned();
        let closed = |_| Failure::Temporary("the store is closed".to_owned());
        let share = acquire(&self.share).await.map_err(closed)?;
        loop {
            let slot = acquire(&self.slots).await.map_err(closed)?;
            match self.connections.get().await {
                Ok(connection) => {
                    return Ok(LentConnection {
                        connection,
                        _permits: [slot, share],
                    });
                }
                Err(PoolError::Backend(refusal)) if refusal.is_connection_limit() => {
                    // Without this slot, callers queue for the connections that are open.
                    *self.last_failure.lock() = Some(refusal.clone());
                    self.metrics().refused_connections.increment();
                    self.connections
                        .manager()
                        .one_at_a_time
                        .get_or_init(tokio::sync::Mutex::default);
                    let withhold = async move {
                        sleep(SHRINK_TIME).await;
                        drop(slot);
                    };
                    let scope = &self.connections.manager().connector.scope;
                    scope
                        .spawn("postgres-refused-slot", withhold)
                        .map_err(|_| refusal)?;
                }
                Err(PoolError::Backend(failure)) => return Err(failure),
                Err(error) => return Err(Failure::Temporary(error.to_string())),
            }
        }
    }

    /// Adds the last failure to the description of a timeout.
    pub(crate) fn explain(&self, timeout: &str) -> String {
        match self.last_failure.lock().as_ref().map(Failure::to_string) {
            Some(last) if last.starts_with(timeout) => last,
            Some(last) => format!("{timeout}; the last error was: {last}"),
            None => timeout.to_owned(),
        }
    }
}

// === impl ConnectionManager ===

impl ConnectionManager {
    pub(crate) fn new(
        connector: Arc<Connector>,
        status: Arc<PrimaryStatus>,
        metrics: PostgresMetrics,
    ) -> Self {
        Self {
            connector,
            status,
            metrics,
            one_at_a_time: OnceLock::new(),
        }
    }
}

impl managed::Manager for ConnectionManager {
    type Type = Connection;
    type Error = Failure;

    async fn create(&self) -> Result<Connection, Failure> {
        let _turn =
            OptionFuture::from(self.one_at_a_time.get().map(tokio::sync::Mutex::lock)).await;
        let primary = self.status.primary()?;
        let targets = self.connector.targets().await;
        let targets = targets.map_err(|error| Failure::Temporary(error.to_string()))?;
        let target = targets.get(primary.index);
        let target = target.ok_or_else(|| Failure::Temporary("the URL has changed".to_owned()))?;
        // Unboxed, this rarely used future would enlarge that of every statement.
        let connect = Box::pin(async {
            let connection = self.connector.connect(target, &primary.lost).await?;
            connection.configure(target).await.map(|()| connection)
        });
        let connected = connect.await;
        let connection = connected.inspect_err(|_| self.status.request_check())?;
        if !primary.reads_committed {
            let set = "SET default_transaction_isolation = 'read committed'";
            connection.client.batch_execute(set).await?;
        }
        Ok(connection)
    }

    async fn recycle(&self, connection: &mut Connection, _: &Metrics) -> RecycleResult<Failure> {
        if connection.client.is_closed() {
            return Err(RecycleError::message("the connection is closed"));
        }
        Ok(())
    }
}
