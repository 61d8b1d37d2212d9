//! Opens connections to PostgreSQL, and runs one statement on one.

use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rookery_lifecycle::TaskScope;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_postgres::config::SslMode;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{AsyncMessage, Client, NoTls, Row};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::sync::CancellationToken;

use crate::config::{PostgresConfig, PostgresConfigError, PostgresDurability};
use crate::failure::Failure;
use crate::statement::Statement;
use crate::url::{ConnectionUrl, host_name};

/// Idle time before a TCP keepalive probe, and between probes. The library's default is two hours.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// How long sent data or a keepalive probe may stay unacknowledged before the connection is given up.
const TCP_TIMEOUT: Duration = Duration::from_secs(20);
/// When to give up a connection whose statement gets no answer although the health checks do, as can happen behind a
/// pooler. Longer than PostgreSQL's default for giving up a frozen standby, after which writes are refused at once.
const MAX_STATEMENT_TIME: Duration = Duration::from_secs(90);

/// Opens connections. The tasks that drive them run in `scope`.
#[derive(Debug)]
pub(crate) struct Connector {
    pub(crate) config: PostgresConfig,
    pub(crate) scope: TaskScope,
}

/// One host of the URL, with its password and TLS files as they were when they were read.
pub(crate) struct ConnectTarget {
    settings: tokio_postgres::Config,
    tls: Option<MakeRustlsConnect>,
}

/// An open connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    needs_standby: bool,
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

    /// Connects and logs in. The connection is closed at once when `closed` is cancelled.
    pub(crate) async fn connect(
        &self,
        target: &ConnectTarget,
        closed: &CancellationToken,
    ) -> Result<Connection, Failure> {
        let connect = async {
            if let Some(tls) = &target.tls {
                let (client, socket) = target.settings.connect(tls.clone()).await?;
                self.drive(client, socket, closed.child_token())
            } else {
                let (client, socket) = target.settings.connect(NoTls).await?;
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
            needs_standby: self.config.durability == PostgresDurability::Failover,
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
    /// Runs a statement in a transaction of its own, and waits for its commit.
    pub(crate) async fn run(
        &self,
        statement: &Statement,
        is_retry: bool,
    ) -> Result<Vec<Row>, Failure> {
        let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> = Vec::new();
        if statement.is_write {
            parameters.push((&self.needs_standby, Type::BOOL));
            parameters.push((&is_retry, Type::BOOL));
        }
        for (value, kind) in &statement.parameters {
            parameters.push((&**value, kind.clone()));
        }
        let committed = async {
            let rows = self.client.query_typed(statement.sql, &parameters).await?;
            if self.is_unreplicated.swap(false, Ordering::SeqCst) {
                return Err(Failure::Unreplicated);
            }
            if statement.is_write && self.needs_standby {
                self.check_standbys_are_named().await?;
            }
            Ok(rows)
        };
        let Ok(rows) = timeout(MAX_STATEMENT_TIME, committed).await else {
            self.closed.cancel();
            return Err(Failure::ConnectionLost(
                "a statement got no answer".to_owned(),
            ));
        };
        rows
    }

    /// Checks `synchronous_standby_names` after a commit. Clearing that setting ends all waits for a standby, and
    /// PostgreSQL then reports success without a warning. Patroni does so when it has no standby left.
    async fn check_standbys_are_named(&self) -> Result<(), Failure> {
        let sql = "SELECT WHERE current_setting('synchronous_standby_names') <> ''";
        match self.client.query_typed(sql, &[]).await {
            Ok(rows) if rows.is_empty() => Err(Failure::Unreplicated),
            Ok(_) => Ok(()),
            Err(error) => Err(Failure::ConnectionLost(Failure::from(error).to_string())),
        }
    }
}

pub(crate) fn read_targets(
    config: &PostgresConfig,
) -> Result<Vec<ConnectTarget>, PostgresConfigError> {
    let (key, url) = match &config.url_file {
        Some(path) => ("url_file", first_line("url_file", path)?),
        None => ("url", config.url.clone()),
    };
    let url =
        ConnectionUrl::parse(url.trim()).map_err(|what| PostgresConfigError::new(key, what))?;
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
            "has no effect without TLS; end the URL with ?sslmode=require",
        ));
    }
    let read_tls = || {
        let tls = &config.tls;
        let own = tls.certificate.as_deref().zip(tls.key.as_deref());
        let ca = tls.ca.as_deref().or(url.ca.as_deref());
        let mut settings = rookery_tls::client_config(ca, own.map(Into::into))
            .map_err(|error| PostgresConfigError::new("tls", format!("is unusable: {error}")))?;
        // PostgreSQL 17 demands this for `sslnegotiation=direct`.
        settings.alpn_protocols = vec![b"postgresql".to_vec()];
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
        let tls = tls.clone();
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
