//! Opens connections to PostgreSQL, and runs one statement on one.

use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, OptionFuture, join, join3};
use rookery_lifecycle::TaskScope;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_postgres::config::SslMode;
use tokio_postgres::types::Type;
use tokio_postgres::{AsyncMessage, Client, NoTls, Row, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::sync::CancellationToken;

use crate::config::{PostgresConfig, PostgresConfigError, PostgresDurability};
use crate::failure::Failure;
use crate::prepared::{PreparedStatements, STARTUP_NAME};
use crate::receipts::{Receipts, RequiredReceipts};
use crate::statement::{Argument, Statement, StatementKind};
use crate::url::{ConnectionUrl, host_name};

/// Idle time before a TCP keepalive probe, and between probes. The library's default is two hours.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// How long sent data or a keepalive probe may stay unacknowledged before the connection is given up.
const TCP_TIMEOUT: Duration = Duration::from_secs(20);
/// When to give up a connection whose statement gets no answer although the health checks do, as can happen behind a
/// pooler. Longer than PostgreSQL's default for giving up a frozen standby, after which writes are refused at once.
const MAX_STATEMENT_TIME: Duration = Duration::from_secs(90);

/// Begins the transaction of a [`StatementKind::Read`]. The timeout ends it if this node freezes.
const BEGIN_READ: &str = "BEGIN ISOLATION LEVEL READ COMMITTED;
    SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off;
    SET LOCAL idle_in_transaction_session_timeout = '10s'";

/// Returns a row once a standby has the last commit. Without the role, the function would trust the server's settings.
const AWAIT_STANDBY: &str = "SELECT WHERE CASE WHEN rookery.await_standby()
    THEN pg_catalog.pg_has_role('pg_read_all_stats', 'USAGE') END";

/// Opens connections. The tasks that drive them run in `scope`.
#[derive(Debug)]
pub(crate) struct Connector {
    pub(crate) config: PostgresConfig,
    pub(crate) scope: TaskScope,
    pub(crate) receipts: Arc<Receipts>,
    pub(crate) is_read_only: bool,
}

/// One host of the URL, with its password and TLS files as they were when they were read.
#[derive(Clone)]
pub(crate) struct ConnectTarget {
    settings: tokio_postgres::Config,
    tls: Option<MakeRustlsConnect>,
}

/// An open connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    prepared: PreparedStatements,
    durability: PostgresDurability,
    receipts: Arc<Receipts>,
    /// Set when the server warns that it has stopped waiting for the standby.
    is_unreplicated: Arc<AtomicBool>,
    closed: CancellationToken,
}

// === impl Connector ===

impl Connector {
    /// Reads the URL, the password and the TLS files.
    pub(crate) async fn targets(
        self: &Arc<Self>,
    ) -> Result<Vec<ConnectTarget>, PostgresConfigError> {
        let connector = Arc::clone(self);
        let read = move || read_targets(&connector.config);
        let read = self.scope.runtime().spawn_blocking(read).await;
        read.map_err(|error| PostgresConfigError::new("url", format!("was not read: {error}")))?
    }

    /// Connects and logs in; call [`Connection::configure`] next. The connection is closed at once when `closed` is
    /// cancelled.
    pub(crate) async fn connect(
        &self,
        target: &ConnectTarget,
        closed: &CancellationToken,
    ) -> Result<Connection, Failure> {
        let mut settings = target.settings.clone();
        settings.application_name(STARTUP_NAME);
        let connect = async {
            if let Some(tls) = &target.tls {
                let (client, socket) = settings.connect(tls.clone()).await?;
                self.drive(client, socket, closed.child_token())
            } else {
                let (client, socket) = settings.connect(NoTls).await?;
                self.drive(client, socket, closed.child_token())
            }
        };
        let connected = timeout(self.config.connect_timeout(), Box::pin(connect)).await;
        let connected =
            connected.map_err(|_| Failure::ConnectionLost("timed out connecting".to_owned()))?;
        connected.map_err(Failure::with_remedy)
    }

    /// Starts the task that does a connection's I/O and reads the server's warnings.
    fn drive<T: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        &self,
        client: Client,
        mut socket: tokio_postgres::Connection<tokio_postgres::Socket, T>,
        closed: CancellationToken,
    ) -> Result<Connection, Failure> {
        let is_unreplicated = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_unreplicated);
        let io = async move {
            while let Some(Ok(message)) = poll_fn(|context| socket.poll_message(context)).await {
                // A cancelled commit reports success. Only this warning, which arrives first, shows that the standby
                // may lack it. The name of the routine does not depend on the server's language.
                if matches!(&message, AsyncMessage::Notice(it) if it.routine() == Some("SyncRepWaitForLSN"))
                {
                    flag.store(true, Ordering::SeqCst);
                }
            }
        };
        let cancelled = closed.clone();
        let task = async move {
            cancelled.run_until_cancelled(io).await;
        };
        let started = self.scope.spawn("postgres-connection", task);
        started.map_err(|error| Failure::Temporary(error.to_string()))?;
        Ok(Connection {
            client,
            prepared: PreparedStatements::default(),
            durability: self.config.durability,
            receipts: Arc::clone(&self.receipts),
            is_unreplicated,
            closed,
        })
    }
}

// === impl ConnectTarget ===

impl ConnectTarget {
    /// The host and port, for messages.
    pub(crate) fn name(&self) -> String {
        host_name(&self.settings)
    }
}

// === impl Connection ===

impl Connection {
    /// Gives the session its name. Unless it leads to a pooler, also fixes its search path and prepares frequent statements.
    pub(crate) async fn configure(&self, target: &ConnectTarget) -> Result<(), Failure> {
        let name = target.settings.get_application_name().unwrap_or_default();
        self.prepared.enable_if_direct(&self.client, name).await
    }

    /// Runs a statement in a transaction of its own, and waits for its commit.
    pub(crate) async fn run(
        &self,
        statement: &Statement,
        is_retry: bool,
    ) -> Result<Vec<Row>, Failure> {
        let required = self.receipts.required();
        let run = async {
            if statement.is_write() {
                self.write(statement, &required, is_retry).await
            } else {
                self.read(statement, &required).await
            }
        };
        let Ok(result) = timeout(MAX_STATEMENT_TIME, Box::pin(run)).await else {
            self.closed.cancel();
            return Err(Failure::ConnectionLost(
                "a statement got no answer".to_owned(),
            ));
        };
        if matches!(result, Err(Failure::LostWrite)) {
            self.receipts.report_loss(&required);
        }
        result
    }

    async fn read(
        &self,
        statement: &Statement,
        required: &RequiredReceipts,
    ) -> Result<Vec<Row>, Failure> {
        let (receipts, guarded) = (required.as_argument(), &mut String::new());
        let (mut sql, mut arguments): (&str, Vec<_>) =
            (statement.sql, statement.arguments().collect());
        if statement.kind != StatementKind::Probe && !receipts.is_empty() {
            arguments.push((&receipts, Type::INT8_ARRAY));
            // PostgreSQL tests this condition once, before it runs the query.
            *guarded = format!(
                "SELECT * FROM ({sql}) AS _ WHERE rookery.require_receipts(${})",
                arguments.len()
            );
            sql = guarded;
        }
        if statement.kind != StatementKind::Read {
            return self.query(sql, &arguments, statement.is_frequent).await;
        }
        let query = self.client.query_typed(sql, &arguments);
        // The three requests are sent together. After an error, the commit rolls back.
        let (begin, commit) = (
            self.client.batch_execute(BEGIN_READ),
            self.client.batch_execute("COMMIT"),
        );
        let (begun, rows, committed) = join3(begin, query, commit).await;
        Ok(begun.and(rows).and_then(|rows| committed.map(|()| rows))?)
    }

    async fn write(
        &self,
        statement: &Statement,
        required: &RequiredReceipts,
        is_retry: bool,
    ) -> Result<Vec<Row>, Failure> {
        let writer = self.receipts.take_writer();
        let ticket = required.ticket(&writer, self.durability);
        let mut arguments: Vec<Argument<'_>> =
            vec![(&ticket, Type::INT8_ARRAY), (&is_retry, Type::BOOL)];
        arguments.extend(statement.arguments());
        // Both requests are sent together. The server runs the second after the first has committed.
        let write = self.query(statement.sql, &arguments, statement.is_frequent);
        let needs_standby = self.durability == PostgresDurability::Failover
            && statement.kind == StatementKind::Write;
        let check = OptionFuture::from(needs_standby.then(|| self.await_standby()));
        let (rows, replicated) = join(write, check).await;
        let is_unreplicated = self.is_unreplicated.swap(false, Ordering::SeqCst);
        let result = match (rows, replicated.unwrap_or(Ok(true))) {
            (Err(failure), _) => Err(failure),
            (_, Err(failure)) => Err(Failure::ConnectionLost(failure.to_string())),
            (Ok(rows), Ok(true)) if !is_unreplicated => Ok(rows),
            _ => Err(Failure::Unreplicated),
        };
        match (&result, statement.kind) {
            (Ok(_), StatementKind::Write) => self.receipts.acknowledge(writer, required),
            (Err(Failure::ConnectionLost(_)), _) => {}
            _ => self.receipts.release(writer),
        }
        result
    }

    async fn query(
        &self,
        sql: &str,
        arguments: &[Argument<'_>],
        is_frequent: bool,
    ) -> Result<Vec<Row>, Failure> {
        if is_frequent {
            self.prepared.query(&self.client, sql, arguments).await
        } else {
            Ok(self.client.query_typed(sql, arguments).await?)
        }
    }

    /// Whether a standby has the last commit, although PostgreSQL may have ended its wait for another reason.
    async fn await_standby(&self) -> Result<bool, Failure> {
        if self.prepared.is_enabled() {
            let rows = self
                .prepared
                .query(&self.client, AWAIT_STANDBY, &[])
                .await?;
            return Ok(!rows.is_empty());
        }
        // A simple query is one message. A pooler could give the server connection away in the middle of a
        // request that has several.
        let messages = self.client.simple_query(AWAIT_STANDBY).await?;
        Ok(messages
            .iter()
            .any(|it| matches!(it, SimpleQueryMessage::Row(_))))
    }
}

/// Connects to a database that is not a store, at the first host of `url` that accepts. The caller runs the returned
/// future, which does the connection's I/O. Blocks to read TLS files.
///
/// # Errors
/// The outer one for an unusable URL, the inner one for a failed connection. Neither quotes the password.
pub async fn connect_to(
    url: &str,
) -> Result<Result<(Client, BoxFuture<'static, ()>), String>, PostgresConfigError> {
    let config = PostgresConfig {
        url: url.to_owned(),
        ..PostgresConfig::default()
    };
    let mut failures = Vec::new();
    for target in read_targets(&config)? {
        let connect = async {
            if let Some(tls) = &target.tls {
                let (client, socket) = target.settings.connect(tls.clone()).await?;
                Ok::<_, Failure>((client, socket.map(drop).boxed()))
            } else {
                let (client, socket) = target.settings.connect(NoTls).await?;
                Ok((client, socket.map(drop).boxed()))
            }
        };
        match timeout(TCP_TIMEOUT, Box::pin(connect)).await {
            Ok(Ok(connected)) => return Ok(Ok(connected)),
            Ok(Err(failure)) => failures.push(failure.to_string()),
            Err(_) => failures.push("timed out connecting".to_owned()),
        }
    }
    Ok(Err(failures.join("; ")))
}

pub(crate) fn read_targets(
    config: &PostgresConfig,
) -> Result<Vec<ConnectTarget>, PostgresConfigError> {
    let (key, url) = match &config.url_file {
        Some(path) => ("url_file", first_line("url_file", path)?),
        None => ("url", config.url.clone()),
    };
    let url = ConnectionUrl::parse(url.trim(), config.tls.ca.as_deref());
    let url = url.map_err(|what| PostgresConfigError::new(key, what))?;
    let password = config.password_file.as_deref();
    let password = password
        .map(|path| first_line("password_file", path))
        .transpose()?;
    let uses_tls = url
        .hosts
        .iter()
        .any(|it| it.get_ssl_mode() != SslMode::Disable);
    if config.tls.ca.is_some() && !uses_tls {
        return Err(PostgresConfigError::new(
            "tls.ca",
            "has no effect with sslmode=disable or a Unix socket; remove one of them",
        ));
    }
    let read_tls = || {
        let tls = &config.tls;
        let own = tls.certificate.as_deref().zip(tls.key.as_deref());
        let own = own.or(url
            .identity
            .as_ref()
            .map(|[certificate, key]| (&**certificate, &**key)));
        let mut settings = rookery_tls::libpq_client_config(
            url.ca.as_deref(),
            own.map(Into::into),
            url.name_check,
        )
        .map_err(|error| PostgresConfigError::new("tls", format!("is unusable: {error}")))?;
        // PostgreSQL 17 demands this for `sslnegotiation=direct`.
        settings.alpn_protocols = vec![b"postgresql".to_vec()];
        settings.enable_sni = url.sends_name;
        Ok(MakeRustlsConnect::new(settings))
    };
    let tls = uses_tls.then(read_tls).transpose()?;
    let target = |mut settings: tokio_postgres::Config| {
        if let Some(password) = &password {
            settings.password(password);
        }
        if settings.get_application_name().is_none() {
            settings.application_name("rookery");
        }
        settings
            .keepalives_idle(KEEPALIVE)
            .keepalives_interval(KEEPALIVE);
        settings.tcp_user_timeout(TCP_TIMEOUT);
        let tls = tls
            .clone()
            .filter(|_| settings.get_ssl_mode() != SslMode::Disable);
        ConnectTarget { settings, tls }
    };
    Ok(url.hosts.into_iter().map(target).collect())
}

/// Reads the first line of the file that the setting `key` names.
fn first_line(key: &'static str, path: &Path) -> Result<String, PostgresConfigError> {
    let unusable = |why| PostgresConfigError::new(key, format!("names {}, {why}", path.display()));
    let text = std::fs::read_to_string(path);
    let text = text.map_err(|error| unusable(format!("which cannot be read: {error}")))?;
    let line = text.trim_start_matches('\u{feff}').lines().next();
    let line = line.map(str::trim_end).filter(|line| !line.is_empty());
    line.map(str::to_owned)
        .ok_or_else(|| unusable("whose first line is empty".to_owned()))
}
