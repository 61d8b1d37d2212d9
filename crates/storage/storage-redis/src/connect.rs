//! Connection setup: finds the primary, authenticates and loads the scripts.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionAddr, ConnectionInfo, IntoConnectionInfo,
    Pipeline, RedisConnectionInfo, Value,
};

use crate::address::RedisAddress;
use crate::config::{RedisConfig, RedisConfigError, RedisTopology};
use crate::failure::{self, RedisFailure};
use crate::scripts::LuaScripts;
use crate::{preflight, reply, tls};

/// Name of the setting for the Sentinel password.
const SENTINEL_PASSWORD: &str = "sentinel_password_file";

/// Why the Redis store cannot be opened. Unreachable servers are reported by the health check instead.
#[derive(Debug, thiserror::Error)]
pub enum RedisOpenError {
    /// A setting in `[store.redis]` is invalid.
    #[error("store.redis.{0}")]
    Config(#[from] RedisConfigError),
    /// A password or TLS file cannot be used.
    #[error("store.redis.{key}: {} {what}", path.display())]
    File {
        /// The setting that names the file.
        key: &'static str,
        /// Path of the unusable file.
        path: PathBuf,
        /// What is wrong with the file.
        what: String,
    },
    /// The Redis client library rejects an address.
    #[error("store.redis.urls cannot be used: {0}")]
    Address(String),
    /// The store's background tasks cannot be started, because their task scope is closed.
    #[error(transparent)]
    Scope(#[from] rookery_lifecycle::TaskSpawnError),
}

/// Which Redis server to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RedisConnectTarget {
    /// The server at this address.
    At(RedisAddress),
    /// The primary that the Sentinels report.
    Primary,
}

/// Opens connections to Redis servers.
#[derive(Debug)]
pub(crate) struct RedisConnector {
    config: Arc<RedisConfig>,
    scripts: Arc<LuaScripts>,
    /// What the last health check has found unsafe in the servers' settings. Writes are refused meanwhile.
    pub(crate) unsafe_setting: parking_lot::Mutex<Option<String>>,
}

// === impl RedisConnector ===

impl RedisConnector {
    /// Validates the settings and the password and TLS files.
    pub(crate) async fn prepare(
        config: Arc<RedisConfig>,
        scripts: Arc<LuaScripts>,
    ) -> Result<Self, RedisOpenError> {
        config.validate()?;
        let dialer = Self {
            config,
            scripts,
            unsafe_setting: parking_lot::Mutex::default(),
        };
        for key in ["password_file", SENTINEL_PASSWORD] {
            dialer.read_password(key).await?;
        }
        if dialer.config.addresses().iter().any(|address| address.tls) {
            // Build a client for a dummy address, only to validate the TLS files. No connection is made.
            let nowhere = RedisAddress {
                host: "localhost".to_owned(),
                port: 1,
                tls: true,
            };
            dialer.client(&nowhere).await?;
        }
        Ok(dialer)
    }

    pub(crate) fn config(&self) -> &RedisConfig {
        &self.config
    }

    pub(crate) fn scripts(&self) -> &LuaScripts {
        &self.scripts
    }

    /// Opens an authenticated connection to a primary and loads the scripts.
    pub(crate) async fn dial(
        &self,
        target: &RedisConnectTarget,
    ) -> Result<MultiplexedConnection, RedisFailure> {
        let address = match target {
            RedisConnectTarget::At(address) => address.clone(),
            RedisConnectTarget::Primary => self.primary().await?,
        };
        let mut connection = self.connect(&address, "password_file").await?;
        let mut pipe = Pipeline::new();
        // Read the replication role from `INFO`, because some managed services lack the `ROLE` command.
        pipe.cmd("INFO").arg("replication");
        for script in self.scripts.all() {
            pipe.add_command(script.load());
        }
        let info = send_checked(&mut connection, &pipe)
            .await?
            .into_iter()
            .next();
        let info = reply::text(info.unwrap_or_default()).map_err(RedisFailure::Permanent)?;
        match preflight::role(&info) {
            Some("master") => Ok(connection),
            Some(_) => Err(RedisFailure::ConnectionLost(format!(
                "{address} is not a primary"
            ))),
            None => Err(RedisFailure::ConnectionLost(format!(
                "{address} does not report its replication role"
            ))),
        }
    }

    /// Opens an authenticated connection to any server.
    pub(crate) async fn connect(
        &self,
        address: &RedisAddress,
        key: &'static str,
    ) -> Result<MultiplexedConnection, RedisFailure> {
        let refused = |error: RedisOpenError| RedisFailure::ConnectionLost(error.to_string());
        let password = self.read_password(key).await.map_err(refused)?;
        let client = self.client(address).await.map_err(refused)?;
        let config = AsyncConnectionConfig::new()
            // With the default of 50, a busy worker thread could send only 50 reads per turn.
            .set_pipeline_buffer_size(self.config.queue.get())
            .set_connection_timeout(Some(millis(self.config.connect_timeout_ms.get())))
            .set_response_timeout(Some(self.config.response_timeout()));
        let connected = async {
            let mut connection = client
                .get_multiplexed_async_connection_with_config(&config)
                .await?;
            let login = self.login(key, password.as_deref());
            if !login.is_empty() {
                send_checked(&mut connection, &login).await?;
            }
            Ok(connection)
        };
        connected.await.map_err(|failure: RedisFailure| {
            failure.map_text(|text| match &password {
                // Mask the password, because the server may echo it in its error.
                Some(password) => format!("{address}: {}", text.replace(password, "...")),
                None => format!("{address}: {text}"),
            })
        })
    }

    /// Builds the `AUTH` and `SELECT` commands for a new connection. The `redis` crate could send
    /// them itself, but its error would not say why the server rejected them.
    fn login(&self, key: &str, password: Option<&str>) -> Pipeline {
        // A Sentinel has no databases and has its own users, so it gets neither `SELECT` nor the configured user name.
        let is_sentinel = key == SENTINEL_PASSWORD;
        let mut pipe = Pipeline::new();
        if let Some(password) = password {
            let login = pipe.cmd("AUTH");
            if let Some(user) = self.config.user.as_ref().filter(|_| !is_sentinel) {
                login.arg(user);
            }
            login.arg(password);
        }
        if self.config.database != 0 && !is_sentinel {
            pipe.cmd("SELECT").arg(self.config.database);
        }
        pipe
    }

    /// Creates the `redis` crate's client for a server.
    async fn client(&self, address: &RedisAddress) -> Result<Client, RedisOpenError> {
        let (host, port) = (address.host.clone(), address.port);
        if !address.tls {
            let to = ConnectionAddr::Tcp(host, port);
            return Client::open(info(to)?)
                .map_err(|error| RedisOpenError::Address(error.to_string()));
        }
        let to = ConnectionAddr::TcpTls {
            host,
            port,
            insecure: false,
            tls_params: None,
        };
        let certificates = tls::certificates(&self.config.tls).await?;
        tls::client(info(to)?, certificates, &self.config.tls)
    }

    /// Asks each Sentinel in turn for the primary's address.
    async fn primary(&self) -> Result<RedisAddress, RedisFailure> {
        let mut last = RedisFailure::ConnectionLost("no Sentinel is configured".to_owned());
        for sentinel in self.config.addresses() {
            match self.ask_sentinel(&sentinel).await {
                Ok(address) => return Ok(address),
                Err(failure) => last = failure,
            }
        }
        Err(last)
    }

    async fn ask_sentinel(&self, sentinel: &RedisAddress) -> Result<RedisAddress, RedisFailure> {
        let mut connection = self.connect(sentinel, SENTINEL_PASSWORD).await?;
        let name = &self.config.sentinel_master;
        let mut pipe = Pipeline::new();
        pipe.cmd("SENTINEL")
            .arg("get-master-addr-by-name")
            .arg(name);
        let answer = send_checked(&mut connection, &pipe).await?;
        let answer = reply::one(answer)
            .and_then(reply::list)
            .map_err(RedisFailure::Permanent)?;
        let texts: Result<Vec<String>, _> = answer.into_iter().map(reply::text).collect();
        match texts.map_err(RedisFailure::Permanent)?.as_slice() {
            [host, port] => {
                let port = port.parse().map_err(|_| {
                    RedisFailure::ConnectionLost(
                        "the Sentinel reported an invalid port for the primary".to_owned(),
                    )
                })?;
                Ok(RedisAddress {
                    host: host.clone(),
                    port,
                    tls: sentinel.tls,
                })
            }
            _ => Err(RedisFailure::ConnectionLost(format!(
                "the Sentinel at {sentinel} has no primary named {name:?}"
            ))),
        }
    }

    /// Fetches the cluster's slot map as (first slot, last slot, primary).
    pub(crate) async fn slots(
        &self,
        known: &[RedisAddress],
    ) -> Result<Vec<(u16, u16, RedisAddress)>, RedisFailure> {
        let mut last =
            RedisFailure::ConnectionLost("no Redis Cluster node is configured".to_owned());
        for address in known {
            let asked = async {
                let mut connection = self.connect(address, "password_file").await?;
                let mut pipe = Pipeline::new();
                pipe.add_command(cluster("SLOTS"));
                pipe.add_command(cluster("INFO"));
                let mut answers = send(&mut connection, &pipe).await?;
                // Do not trust the slot map of a Redis node that reports its cluster as down: it may be partitioned.
                // This check is skipped if the Redis user may not run `CLUSTER INFO`.
                let state = answers.pop().map(reply::text).and_then(Result::ok);
                if state.is_some_and(|state| state.contains("cluster_state:fail")) {
                    return Err(RedisFailure::Temporary(format!(
                        "{address} reports that its cluster is down"
                    )));
                }
                if let Some(failure) = failure::first_error(&answers) {
                    return Err(failure);
                }
                let answer = reply::one(answers);
                answer
                    .and_then(|answer| ranges(answer, address))
                    .map_err(RedisFailure::Permanent)
            };
            match asked.await {
                Ok(ranges) if ranges.is_empty() => {
                    last =
                        RedisFailure::Temporary(format!("{address} reports no slot assignments"));
                }
                Ok(ranges) => return Ok(ranges),
                Err(failure) => last = failure,
            }
        }
        Err(last)
    }

    /// Reads the first line of the password file that the setting `key` names.
    async fn read_password(&self, key: &'static str) -> Result<Option<String>, RedisOpenError> {
        let path = match key {
            "password_file" => &self.config.password_file,
            _ => &self.config.sentinel_password_file,
        };
        let Some(path) = path else { return Ok(None) };
        let bytes = file(key, path).await?;
        let text = String::from_utf8(bytes).ok();
        let line = text.and_then(|text| Some(text.lines().next()?.trim_end().to_owned()));
        match line.filter(|line| !line.is_empty()) {
            Some(line) => Ok(Some(line)),
            None => Err(RedisOpenError::File {
                key,
                path: path.clone(),
                what: "must have the password in its first line".to_owned(),
            }),
        }
    }

    /// Whether the mode is Redis Cluster.
    pub(crate) fn is_cluster(&self) -> bool {
        self.config.mode == RedisTopology::Cluster
    }
}

/// Sends commands and waits for all replies. Fails with the first error reply.
pub(crate) async fn send_checked(
    connection: &mut MultiplexedConnection,
    pipe: &Pipeline,
) -> Result<Vec<Value>, RedisFailure> {
    let values = send(connection, pipe).await?;
    match failure::first_error(&values) {
        Some(failure) => Err(failure),
        None => Ok(values),
    }
}

/// Sends commands and waits for all replies, which may include errors.
pub(crate) async fn send(
    connection: &mut MultiplexedConnection,
    pipe: &Pipeline,
) -> Result<Vec<Value>, RedisFailure> {
    let count = pipe.cmd_iter().count();
    let values = connection.send_packed_commands(pipe, 0, count).await?;
    if values.len() == count {
        Ok(values)
    } else {
        Err(RedisFailure::ConnectionLost(format!(
            "received {} replies to {count} commands",
            values.len()
        )))
    }
}

/// Builds the connection parameters for a server.
fn info(to: ConnectionAddr) -> Result<ConnectionInfo, RedisOpenError> {
    // Make the kernel discard unsent data when a connection is dropped. The commands are resent on a new connection,
    // and a late copy from the old connection could otherwise overwrite newer writes.
    let tcp = TcpSettings::default()
        .set_nodelay(true)
        .set_linger_time(Duration::ZERO);
    let settings = RedisConnectionInfo::default().set_skip_set_lib_name();
    let info = to.into_connection_info();
    let info = info.map_err(|error| RedisOpenError::Address(error.to_string()))?;
    Ok(info.set_redis_settings(settings).set_tcp_settings(tcp))
}

fn cluster(what: &str) -> Cmd {
    let mut cmd = redis::cmd("CLUSTER");
    cmd.arg(what);
    cmd
}

/// Reads the answer to `CLUSTER SLOTS`.
fn ranges(
    answer: Value,
    asked: &RedisAddress,
) -> Result<Vec<(u16, u16, RedisAddress)>, rookery_storage::StoreError> {
    let mut ranges = Vec::new();
    for range in reply::list(answer)? {
        let mut range = reply::list(range)?.into_iter();
        let (Some(from), Some(to), Some(primary)) = (range.next(), range.next(), range.next())
        else {
            continue;
        };
        let mut primary = reply::list(primary)?.into_iter();
        let host = primary
            .next()
            .map(reply::maybe_bytes)
            .transpose()?
            .flatten();
        let host = host
            .and_then(|host| String::from_utf8(host).ok())
            .unwrap_or_default();
        let port = primary.next().map(|port| reply::int(&port)).transpose()?;
        let short = |number| u16::try_from(number).unwrap_or_default();
        let address = RedisAddress {
            // An empty host name or `?` means the server that sent this reply, so use the host that we connected to.
            host: if host.is_empty() || host == "?" {
                asked.host.clone()
            } else {
                host
            },
            port: short(port.unwrap_or_default()),
            tls: asked.tls,
        };
        ranges.push((short(reply::int(&from)?), short(reply::int(&to)?), address));
    }
    Ok(ranges)
}

pub(crate) async fn file(key: &'static str, path: &Path) -> Result<Vec<u8>, RedisOpenError> {
    let read: io::Result<Vec<u8>> = tokio::fs::read(path).await;
    read.map_err(|error| RedisOpenError::File {
        key,
        path: path.to_owned(),
        what: format!("cannot be read: {error}"),
    })
}

fn millis(count: u32) -> Duration {
    Duration::from_millis(u64::from(count))
}
