//! Finds the primary among the configured hosts, and watches its health.
//!
//! A slow statement does not show that the primary is lost, because its commit may be waiting for a standby. So this
//! monitor decides: it closes all connections to a primary that stops answering its checks.

use std::sync::Arc;
use std::time::Duration;

use rookery_storage::StoreError;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::checks::{SERVER_STATE, ServerState};
use crate::config::PostgresDurability;
use crate::connection::{ConnectTarget, Connection, Connector};
use crate::failure::Failure;
use crate::metrics::{PostgresBackendLabel::Postgres, PostgresMetrics};
use crate::pool::ConnectionPool;
use crate::schema::{self, OLDEST_READABLE_VERSION, SCHEMA_VERSION};
use crate::statement::{Statement, only, value};
use crate::status::{Primary, PrimaryStatus};

/// Time between health checks, unless a failed statement asks for one.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between health checks.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// After this time without use, a connection is closed: normally, and while the server has few left.
const IDLE_TIME: Duration = Duration::from_secs(30);
const CROWDED_IDLE_TIME: Duration = Duration::from_secs(2);
/// For how long a server counts as crowded after it was found so.
const CROWDED_TIME: Duration = Duration::from_secs(300);
/// Time limit for migrating the schema, including the wait for another node's migration.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Checks the primary periodically, and looks for another when it fails.
#[derive(Debug)]
pub(crate) struct PrimaryMonitor {
    connector: Arc<Connector>,
    status: Arc<PrimaryStatus>,
    metrics: PostgresMetrics,
    pool: ConnectionPool,
    /// When the server was last found crowded.
    crowded_at: Option<Instant>,
    watched: Option<WatchedHost>,
    /// Whether a primary was ever in use. From then on a newer schema is accepted, for rolling upgrades.
    has_connected: bool,
    /// Whether the loss of the schema has been reported since a primary was last in use.
    is_emptied: bool,
}

/// A host with a usable schema, and the connection for its health checks.
#[derive(Debug)]
struct WatchedHost {
    primary: Primary,
    name: String,
    connection: Connection,
    /// Why the node must not be ready with this host, and what to do.
    fault: Option<String>,
    state: ServerState,
    _close_on_drop: DropGuard,
}

impl PrimaryMonitor {
    pub(crate) fn new(
        connector: Arc<Connector>,
        status: Arc<PrimaryStatus>,
        pool: ConnectionPool,
    ) -> Self {
        Self {
            connector,
            status,
            metrics: pool.metrics().clone(),
            pool,
            crowded_at: None,
            watched: None,
            has_connected: false,
            is_emptied: false,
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
            self.give_connections_back();
        }
    }

    /// Closes idle connections, and sooner while other nodes may need them.
    fn give_connections_back(&mut self) {
        let Some(WatchedHost { state, .. }) = &self.watched else {
            return;
        };
        let (connections, limit) = (state.connections, state.connection_limit);
        self.metrics.server_connections.set(connections);
        self.metrics.connection_limit.set(limit);
        self.crowded_at.take_if(|it| it.elapsed() > CROWDED_TIME);
        if state.is_crowded() && self.crowded_at.replace(Instant::now()).is_none() {
            tracing::warn!(
                connections,
                limit,
                "PostgreSQL is running out of connections; raise max_connections before you add nodes"
            );
        }
        self.pool
            .close_idle(self.crowded_at.map_or(IDLE_TIME, |_| CROWDED_IDLE_TIME));
    }

    /// Checks the primary once. If it is lost or has a fault, looks for a better one.
    pub(crate) async fn check(&mut self) {
        if let Some(mut host) = self.watched.take() {
            match self.recheck(&host.connection).await {
                Ok((state, fault)) => {
                    self.warn_of(&state, Some(&host.state));
                    self.report_settings(&state);
                    (host.state, host.fault) = (state, fault);
                    self.watched = Some(host);
                }
                Err(error) => {
                    tracing::warn!(host = host.name, %error, "lost the PostgreSQL primary; looking for a new one");
                    *self.status.primary.lock() = None;
                }
            }
        }
        let fault = match self.watched.as_ref().map(WatchedHost::fault) {
            Some(None) => self.status.append_fault(),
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
    /// A store that only reads falls back to a standby.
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
                Ok(host) if host.fault.is_none() && !host.state.is_read_only => {
                    self.adopt(host).await;
                    return None;
                }
                Ok(host) if self.watched.is_none() => self.adopt(host).await,
                Ok(_) => {}
                Err(error) => errors.push(format!("{}: {}", target.name(), error.with_remedy())),
            }
        }
        match &self.watched {
            Some(host) => host.fault(),
            None => Some(format!(
                "no usable PostgreSQL primary: {}",
                errors.join("; ")
            )),
        }
    }

    async fn adopt(&mut self, host: WatchedHost) {
        let role = if host.state.is_read_only {
            "read-only server"
        } else {
            "primary"
        };
        tracing::info!(host = host.name, "connected to the PostgreSQL {role}");
        self.warn_of(&host.state, None);
        self.report_settings(&host.state);
        // If this fails, so does the next check.
        drop(self.require_receipts(&host.connection).await);
        self.is_emptied = false;
        if std::mem::replace(&mut self.has_connected, true) {
            self.metrics.remote.reconnects.of(Postgres).increment();
        }
        *self.status.primary.lock() = Some(host.primary.clone());
        self.watched = Some(host);
    }

    /// Refuses or allows writes, by the settings of the host that they go to.
    fn report_settings(&self, state: &ServerState) {
        *self.status.unsafe_setting.lock() = state.unsafe_setting(self.connector.config.durability);
    }

    /// Logs the warnings that the host did not have `before`.
    fn warn_of(&self, state: &ServerState, before: Option<&ServerState>) {
        let durability = self.connector.config.durability;
        let known = before.map(|it| it.warnings(durability)).unwrap_or_default();
        for warning in state.warnings(durability) {
            if !self.connector.is_read_only && !known.contains(&warning) {
                tracing::warn!("{warning}");
            }
        }
    }

    /// Connects to a host, checks that it is a primary, and migrates its schema if necessary.
    async fn probe(
        &mut self,
        index: usize,
        target: &ConnectTarget,
    ) -> Result<WatchedHost, Failure> {
        let lost = CancellationToken::new();
        let close_on_drop = lost.clone().drop_guard();
        let connection = self.connector.connect(target, &lost).await?;
        self.in_time(connection.configure(target)).await?;
        let state = self.read_state(&connection).await?;
        let prepared = timeout(MIGRATION_TIMEOUT, self.prepare_schema(&connection, &state)).await;
        prepared.map_err(|_| Failure::Temporary("timed out migrating the schema".to_owned()))??;
        Ok(WatchedHost {
            primary: Primary {
                index,
                reads_committed: state.reads_committed,
                lost,
            },
            name: target.name(),
            fault: self.find_fault(&connection, &state).await?,
            connection,
            state,
            _close_on_drop: close_on_drop,
        })
    }

    async fn prepare_schema(
        &mut self,
        connection: &Connection,
        state: &ServerState,
    ) -> Result<(), Failure> {
        let schema = schema::state(&connection.client).await?;
        let (found, required) = (schema.version, schema.required);
        if required > SCHEMA_VERSION && !self.has_connected {
            return Err(Failure::Permanent(format!(
                "the schema has version {required}, but this server knows only {SCHEMA_VERSION}; upgrade it"
            )));
        }
        if found >= self.needed_version() {
            return Ok(());
        }
        if self.connector.is_read_only {
            return Err(Failure::Permanent(
                "the database has no schema rookery, so it holds no data".to_owned(),
            ));
        }
        if let Some(fault) = state.fault(self.connector.config.durability) {
            if self.watched.is_none() {
                self.report_settings(state);
            }
            return Err(Failure::Temporary(fault.to_owned()));
        }
        if found == 0 && self.has_connected && !std::mem::replace(&mut self.is_emptied, true) {
            let receipts = &self.connector.receipts;
            receipts.report_loss(&receipts.required());
            tracing::error!(
                "the PostgreSQL database has become empty, so all accounts and messages are gone; stop the nodes, and restore the database or a backup"
            );
        }
        schema::migrate(&connection.client)
            .await
            .map_err(|error| match error {
                Failure::Permanent(_) => Failure::Permanent(format!(
                    "cannot migrate the schema: {error}; grant the right, or apply the output of \
                 `rookery store schema --after {found}`"
                )),
                _ => Failure::Temporary(format!("cannot migrate the schema yet: {error}")),
            })
    }

    fn needed_version(&self) -> usize {
        if self.connector.is_read_only {
            OLDEST_READABLE_VERSION
        } else {
            SCHEMA_VERSION
        }
    }

    /// Returns the primary's state and fault. Fails if the schema has been dropped or may no longer be read.
    async fn recheck(
        &self,
        connection: &Connection,
    ) -> Result<(ServerState, Option<String>), Failure> {
        let state = self.read_state(connection).await?;
        let receipts = self.require_receipts(connection).await;
        let has_schema = schema::has_version(&connection.client, self.needed_version());
        if !self.in_time(has_schema).await? {
            return Err(Failure::Temporary("its schema is gone".to_owned()));
        }
        receipts?;
        let fault = self.find_fault(connection, &state).await?;
        Ok((state, fault))
    }

    /// Detects lost writes even while no statement runs.
    async fn require_receipts(&self, connection: &Connection) -> Result<(), Failure> {
        match self
            .in_time(connection.run(&Statement::lookup("SELECT"), false))
            .await
        {
            Ok(_) | Err(Failure::LostWrite) => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// Checks the settings, the role's rights and the standbys of a host that has the schema.
    async fn find_fault(
        &self,
        connection: &Connection,
        state: &ServerState,
    ) -> Result<Option<String>, Failure> {
        let durability = self.connector.config.durability;
        if self.connector.is_read_only {
            return Ok(None);
        }
        if let Some(fault) = state.fault(durability) {
            return Ok(Some(fault.to_owned()));
        }
        let needs_standby = durability == PostgresDurability::Failover;
        let statement = Statement::probe("SELECT rookery.write_fault($1)").with(needs_standby);
        let rows = self.in_time(connection.run(&statement, false)).await?;
        value(&rows).map_err(unexpected)
    }

    /// Reads a host's state. Fails unless it answers in time, and accepts writes if this store needs that.
    async fn read_state(&self, connection: &Connection) -> Result<ServerState, Failure> {
        let rows = self
            .in_time(connection.run(&Statement::probe(SERVER_STATE), false))
            .await?;
        let state = only(&rows)
            .and_then(ServerState::from_row)
            .map_err(unexpected)?;
        if state.is_read_only && !self.connector.is_read_only {
            return Err(Failure::Temporary(
                "it is a standby, or default_transaction_read_only is on".to_owned(),
            ));
        }
        Ok(state)
    }

    async fn in_time<T>(
        &self,
        check: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let result = timeout(self.connector.config.connect_timeout(), check).await;
        result.map_err(|_| Failure::ConnectionLost("it does not answer".to_owned()))?
    }
}

impl WatchedHost {
    fn fault(&self) -> Option<String> {
        self.fault
            .as_ref()
            .map(|fault| format!("{}: {fault}", self.name))
    }
}

fn unexpected(error: StoreError) -> Failure {
    Failure::Permanent(error.to_string())
}
