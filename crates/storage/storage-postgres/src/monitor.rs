//! Finds the primary among the configured hosts, and watches its health.
//!
//! A slow statement does not show that the primary is lost, because its commit may be waiting for a standby. So this
//! monitor decides: it closes all connections to a primary that stops answering its checks.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_storage::StoreError;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::checks::{SERVER_STATE, ServerState};
use crate::connection::{ConnectTarget, Connection, Connector};
use crate::failure::Failure;
use crate::metrics::{PostgresBackendLabel::Postgres, PostgresMetrics};
use crate::schema::{self, SCHEMA_VERSION};
use crate::statement::{Statement, only};

/// Time between health checks, unless a failed statement asks for one.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between health checks.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// An append that takes this long is stalled.
pub(crate) const STALL_TIME: Duration = Duration::from_secs(5);
/// Time limit for migrating the schema, including the wait for another node's migration.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(60);

/// What the monitor knows, shared with the connection pools.
#[derive(Debug, Default)]
pub(crate) struct PrimaryStatus {
    primary: Mutex<Option<Primary>>,
    fault: Mutex<Option<String>>,
    /// Why the last attempt to open a pooled connection failed.
    pub(crate) connect_error: Mutex<Option<String>>,
    /// When a stalled append was last reported.
    last_stall: Mutex<Option<Instant>>,
    check_requested: Notify,
}

/// The host to which statements go.
#[derive(Clone, Debug)]
pub(crate) struct Primary {
    /// Position among the URL's hosts.
    pub(crate) index: usize,
    /// Cancelled when the host is given up, which closes all connections to it.
    pub(crate) lost: CancellationToken,
}

/// Checks the primary periodically, and looks for another when it fails.
#[derive(Debug)]
pub(crate) struct PrimaryMonitor {
    connector: Arc<Connector>,
    status: Arc<PrimaryStatus>,
    metrics: PostgresMetrics,
    watched: Option<WatchedHost>,
    /// Whether a primary was ever in use. From then on a newer schema is accepted, for rolling upgrades.
    has_connected: bool,
}

/// A writable host with a usable schema, and the connection for its health checks.
#[derive(Debug)]
struct WatchedHost {
    primary: Primary,
    name: String,
    connection: Connection,
    state: ServerState,
    _close_on_drop: DropGuard,
}

// === impl PrimaryStatus ===

impl PrimaryStatus {
    /// The current primary, or why there is none.
    pub(crate) fn primary(&self) -> Result<Primary, Failure> {
        let primary = self.primary.lock().clone();
        let fault = || self.fault().unwrap_or_else(|| "no primary".to_owned());
        primary.ok_or_else(|| Failure::Temporary(fault()))
    }

    /// Why the store is unusable, and what to do.
    pub(crate) fn fault(&self) -> Option<String> {
        self.fault.lock().clone()
    }

    /// Reports that an append has been waiting for [`STALL_TIME`] or longer.
    pub(crate) fn report_stall(&self) {
        *self.last_stall.lock() = Some(Instant::now());
    }

    /// The fault of a primary that passes its checks, but stores no messages. It outlasts the time until the next
    /// append can be found stalled.
    fn stall(&self) -> Option<String> {
        self.last_stall
            .lock()
            .filter(|at| at.elapsed() < STALL_TIME + 2 * CHECK_INTERVAL)?;
        let cause = self.connect_error.lock().clone();
        let cause = cause.unwrap_or_else(|| {
            "look in pg_stat_activity for locks and for waits for the standby".to_owned()
        });
        Some(format!(
            "storing messages takes more than {} seconds: {cause}",
            STALL_TIME.as_secs()
        ))
    }

    /// Brings the next health check forward.
    pub(crate) fn request_check(&self) {
        self.check_requested.notify_one();
    }
}

// === impl PrimaryMonitor ===

impl PrimaryMonitor {
    pub(crate) fn new(
        connector: Arc<Connector>,
        status: Arc<PrimaryStatus>,
        metrics: PostgresMetrics,
    ) -> Self {
        Self {
            connector,
            status,
            metrics,
            watched: None,
            has_connected: false,
        }
    }

    /// Checks periodically, until the task is cancelled.
    pub(crate) async fn run(mut self) -> ! {
        loop {
            sleep(MIN_CHECK_INTERVAL).await;
            tokio::select! {
                () = sleep(CHECK_INTERVAL) => {}
                () = self.status.check_requested.notified() => {}
            }
            self.check().await;
        }
    }

    /// Checks the primary once. If it is lost or has a fault, looks for a better one.
    pub(crate) async fn check(&mut self) {
        if let Some(mut host) = self.watched.take() {
            match self.recheck(&host.connection).await {
                Ok(state) => {
                    host.state = state;
                    self.watched = Some(host);
                }
                Err(error) => {
                    tracing::warn!(host = host.name, %error, "lost the PostgreSQL primary; looking for a new one");
                    *self.status.primary.lock() = None;
                }
            }
        }
        let fault = match self.watched.as_ref().map(|host| self.fault_of(host)) {
            Some(None) => self.status.stall(),
            _ => self.search().await,
        };
        self.metrics
            .gauges
            .up
            .of(Postgres)
            .set(fault.is_none().into());
        let mut known = self.status.fault.lock();
        match &fault {
            _ if *known == fault => {}
            Some(fault) => tracing::error!(
                fault,
                "PostgreSQL is unusable; if that lasts 30 seconds, this node is marked not ready"
            ),
            None => tracing::info!("the PostgreSQL store is ready"),
        }
        *known = fault;
    }

    /// Tries the other hosts, and returns the fault that remains. A primary with a fault still serves reads, but one
    /// without is preferred: after a failover, the former primary may be running again without standbys.
    async fn search(&mut self) -> Option<String> {
        let targets = match self.connector.targets().await {
            Ok(targets) => targets,
            Err(error) => return Some(error.to_string()),
        };
        let mut errors = Vec::new();
        for (index, target) in targets.iter().enumerate() {
            if self
                .watched
                .as_ref()
                .is_some_and(|it| it.primary.index == index)
            {
                continue;
            }
            match self.probe(index, target).await {
                Ok(host) if self.fault_of(&host).is_none() => {
                    self.adopt(host);
                    return None;
                }
                Ok(host) if self.watched.is_none() => self.adopt(host),
                Ok(_) => {}
                Err(error) => errors.push(format!("{}: {}", target.name(), error.with_remedy())),
            }
        }
        match &self.watched {
            Some(host) => self.fault_of(host),
            None => Some(format!(
                "no usable PostgreSQL primary: {}",
                errors.join("; ")
            )),
        }
    }

    fn adopt(&mut self, host: WatchedHost) {
        tracing::info!(host = host.name, "connected to the PostgreSQL primary");
        if let Some(warning) = host.state.warning(self.connector.config.durability) {
            tracing::warn!("{warning}");
        }
        if std::mem::replace(&mut self.has_connected, true) {
            self.metrics.remote.reconnects.of(Postgres).increment();
        }
        *self.status.primary.lock() = Some(host.primary.clone());
        self.watched = Some(host);
    }

    fn fault_of(&self, host: &WatchedHost) -> Option<String> {
        let fault = host.state.fault(self.connector.config.durability)?;
        Some(format!("{}: {fault}", host.name))
    }

    /// Connects to a host, checks that it is a primary, and migrates its schema if necessary.
    async fn probe(&self, index: usize, target: &ConnectTarget) -> Result<WatchedHost, Failure> {
        let lost = CancellationToken::new();
        let close_on_drop = lost.clone().drop_guard();
        let connection = self.connector.connect(target, &lost).await?;
        let state = self.read_state(&connection).await?;
        let prepared = timeout(MIGRATION_TIMEOUT, self.prepare_schema(&connection, &state)).await;
        prepared.map_err(|_| Failure::Temporary("timed out migrating the schema".to_owned()))??;
        Ok(WatchedHost {
            primary: Primary { index, lost },
            name: target.name(),
            connection,
            state,
            _close_on_drop: close_on_drop,
        })
    }

    async fn prepare_schema(
        &self,
        connection: &Connection,
        state: &ServerState,
    ) -> Result<(), Failure> {
        let found = schema::version(&connection.client).await?;
        if found > SCHEMA_VERSION && !self.has_connected {
            return Err(Failure::Permanent(format!(
                "the schema has version {found}, but this server knows only {SCHEMA_VERSION}; upgrade it"
            )));
        }
        if found >= SCHEMA_VERSION {
            return Ok(());
        }
        if let Some(fault) = state.fault(self.connector.config.durability) {
            return Err(Failure::Temporary(fault.to_owned()));
        }
        if found == 0 && self.has_connected {
            tracing::error!(
                "the PostgreSQL database has become empty, so all accounts and messages are gone; stop the nodes, and restore the database or a backup"
            );
        }
        schema::migrate(&connection.client).await.map_err(|error| {
            Failure::Permanent(format!(
                "cannot migrate the schema: {error}; grant the right, or apply the output of \
                 `rookery store schema --after {found}`"
            ))
        })
    }

    /// Reads the primary's state. Also fails if the schema has been dropped or may no longer be read.
    async fn recheck(&self, connection: &Connection) -> Result<ServerState, Failure> {
        let state = self.read_state(connection).await?;
        let version = schema::version(&connection.client);
        match timeout(self.connector.config.connect_timeout(), version).await {
            Ok(Ok(SCHEMA_VERSION..)) => Ok(state),
            Ok(Ok(_)) => Err(Failure::Temporary("its schema is gone".to_owned())),
            Ok(Err(failure)) => Err(failure),
            Err(_) => Err(Failure::ConnectionLost("it does not answer".to_owned())),
        }
    }

    /// Reads a host's state. Fails unless it is a primary that answers in time.
    async fn read_state(&self, connection: &Connection) -> Result<ServerState, Failure> {
        let statement = Statement::read(SERVER_STATE);
        let rows = timeout(
            self.connector.config.connect_timeout(),
            connection.run(&statement, false),
        );
        let rows = rows.await;
        let rows = rows.map_err(|_| Failure::ConnectionLost("it does not answer".to_owned()))??;
        let state = only(&rows).and_then(ServerState::from_row);
        let state = state.map_err(|error: StoreError| Failure::Permanent(error.to_string()))?;
        if state.is_read_only {
            return Err(Failure::Temporary(
                "it is a standby, or default_transaction_read_only is on".to_owned(),
            ));
        }
        Ok(state)
    }
}
