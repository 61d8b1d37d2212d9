//! Makes connections: finds the primary, logs in, makes the scripts known.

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

use crate::address::Address;
use crate::config::{Config, ConfigError, Mode};
use crate::failure::{self, Failure};
use crate::scripts::Scripts;
use crate::{preflight, reply, tls};

/// The key that names the password of the Sentinels.
const SENTINEL_PASSWORD: &str = "sentinel_password_file";

/// Why the store cannot be opened. That no server answers is no reason: that is told by its health.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A setting is wrong.
    #[error("store.redis.{0}")]
    Config(#[from] ConfigError),
    /// A file cannot be used.
    #[error("store.redis.{key}: {} {what}", path.display())]
    File {
        /// The key that names it.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// What is the matter with it.
        what: String,
    },
    /// The library does not take an address.
    #[error("store.redis.urls cannot be used: {0}")]
    Address(String),
    /// Tasks cannot be started.
    #[error(transparent)]
    Scope(#[from] rookery_lifecycle::ScopeClosed),
}

/// Which server to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The one at this address.
    At(Address),
    /// The one that the Sentinels name.
    Primary,
}

/// What makes connections.
#[derive(Debug)]
pub(crate) struct Dialer {
    config: Arc<Config>,
    scripts: Arc<Scripts>,
}

// === impl Dialer ===

impl Dialer {
    /// Looks whether what is needed is there.
    pub(crate) async fn prepare(
        config: Arc<Config>,
        scripts: Arc<Scripts>,
    ) -> Result<Self, OpenError> {
        config.validate()?;
        let dialer = Self { config, scripts };
        for key in ["password_file", SENTINEL_PASSWORD] {
            dialer.secret(key).await?;
        }
        if dialer.config.addresses().iter().any(|address| address.tls) {
            // Only looks at the certificates.
            let nowhere = Address {
                host: "localhost".to_owned(),
                port: 1,
                tls: true,
            };
            dialer.client(&nowhere).await?;
        }
        Ok(dialer)
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn scripts(&self) -> &Scripts {
        &self.scripts
    }

    /// A connection that is logged in, to a primary, which has the scripts.
    pub(crate) async fn dial(&self, target: &Target) -> Result<MultiplexedConnection, Failure> {
        let address = match target {
            Target::At(address) => address.clone(),
            Target::Primary => self.primary().await?,
        };
        let mut connection = self.connect(&address, "password_file").await?;
        let mut pipe = Pipeline::new();
        // Some services have no ROLE.
        pipe.cmd("INFO").arg("replication");
        for script in self.scripts.all() {
            pipe.add_command(script.load());
        }
        let info = ask(&mut connection, &pipe).await?.into_iter().next();
        let info = reply::text(info.unwrap_or_default()).map_err(Failure::Refused)?;
        match preflight::role(&info) {
            Some("master") => Ok(connection),
            Some(_) => Err(Failure::Lost(format!("{address} is no primary"))),
            None => Err(Failure::Lost(format!(
                "{address} does not say whether it is a primary"
            ))),
        }
    }

    /// A connection that is logged in, to any server.
    pub(crate) async fn connect(
        &self,
        address: &Address,
        key: &'static str,
    ) -> Result<MultiplexedConnection, Failure> {
        let refused = |error: OpenError| Failure::Lost(error.to_string());
        let password = self.secret(key).await.map_err(refused)?;
        let client = self.client(address).await.map_err(refused)?;
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(millis(self.config.connect_timeout_ms.get())))
            .set_response_timeout(Some(self.config.response()));
        let connected = async {
            let mut connection = client
                .get_multiplexed_async_connection_with_config(&config)
                .await?;
            let login = self.login(key, password.as_deref());
            if !login.is_empty() {
                ask(&mut connection, &login).await?;
            }
            Ok(connection)
        };
        connected.await.map_err(|failure: Failure| {
            failure.said(|text| match &password {
                // Whoever answers there may repeat what it was told.
                Some(password) => format!("{address}: {}", text.replace(password, "...")),
                None => format!("{address}: {text}"),
            })
        })
    }

    /// The first commands of a connection. The library would not tell why a server refuses them.
    fn login(&self, key: &str, password: Option<&str>) -> Pipeline {
        // Sentinels have no databases, and users of their own.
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

    /// What makes connections to a server.
    async fn client(&self, address: &Address) -> Result<Client, OpenError> {
        let (host, port) = (address.host.clone(), address.port);
        if !address.tls {
            let to = ConnectionAddr::Tcp(host, port);
            return Client::open(info(to)?).map_err(|error| OpenError::Address(error.to_string()));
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

    /// Asks the Sentinels in turn who the primary is.
    async fn primary(&self) -> Result<Address, Failure> {
        let mut last = Failure::Lost("no sentinel is known".to_owned());
        for sentinel in self.config.addresses() {
            match self.ask_sentinel(&sentinel).await {
                Ok(address) => return Ok(address),
                Err(failure) => last = failure,
            }
        }
        Err(last)
    }

    async fn ask_sentinel(&self, sentinel: &Address) -> Result<Address, Failure> {
        let mut connection = self.connect(sentinel, SENTINEL_PASSWORD).await?;
        let name = &self.config.sentinel_master;
        let mut pipe = Pipeline::new();
        pipe.cmd("SENTINEL")
            .arg("get-master-addr-by-name")
            .arg(name);
        let answer = ask(&mut connection, &pipe).await?;
        let answer = reply::one(answer)
            .and_then(reply::list)
            .map_err(Failure::Refused)?;
        let texts: Result<Vec<String>, _> = answer.into_iter().map(reply::text).collect();
        match texts.map_err(Failure::Refused)?.as_slice() {
            [host, port] => {
                let port = port
                    .parse()
                    .map_err(|_| Failure::Lost("the primary has no port".to_owned()))?;
                Ok(Address {
                    host: host.clone(),
                    port,
                    tls: sentinel.tls,
                })
            }
            _ => Err(Failure::Lost(format!(
                "the sentinel at {sentinel} knows no {name:?}"
            ))),
        }
    }

    /// The servers of the cluster: from which slot to which, and where.
    pub(crate) async fn slots(
        &self,
        known: &[Address],
    ) -> Result<Vec<(u16, u16, Address)>, Failure> {
        let mut last = Failure::Lost("no server of the cluster is known".to_owned());
        for address in known {
            let asked = async {
                let mut connection = self.connect(address, "password_file").await?;
                let mut pipe = Pipeline::new();
                pipe.add_command(cluster("SLOTS"));
                pipe.add_command(cluster("INFO"));
                let mut answers = send(&mut connection, &pipe).await?;
                // It may be cut off from the others, and not know who has its slots now. Who may not ask for that does not learn
                // it.
                let state = answers.pop().map(reply::text).and_then(Result::ok);
                if state.is_some_and(|state| state.contains("cluster_state:fail")) {
                    return Err(Failure::Later(format!(
                        "{address} says that its cluster is down"
                    )));
                }
                if let Some(failure) = failure::among(&answers) {
                    return Err(failure);
                }
                let answer = reply::one(answers);
                answer
                    .and_then(|answer| ranges(answer, address))
                    .map_err(Failure::Refused)
            };
            match asked.await {
                Ok(ranges) if ranges.is_empty() => {
                    last = Failure::Later(format!("{address} knows no slots"));
                }
                Ok(ranges) => return Ok(ranges),
                Err(failure) => last = failure,
            }
        }
        Err(last)
    }

    /// The first line of the file that a key names.
    async fn secret(&self, key: &'static str) -> Result<Option<String>, OpenError> {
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
            None => Err(OpenError::File {
                key,
                path: path.clone(),
                what: "must have the password in its first line".to_owned(),
            }),
        }
    }

    /// Whether servers are found as a cluster.
    pub(crate) fn is_cluster(&self) -> bool {
        self.config.mode == Mode::Cluster
    }
}

/// Sends commands and waits for all answers; the first that is an error is the failure.
pub(crate) async fn ask(
    connection: &mut MultiplexedConnection,
    pipe: &Pipeline,
) -> Result<Vec<Value>, Failure> {
    let values = send(connection, pipe).await?;
    match failure::among(&values) {
        Some(failure) => Err(failure),
        None => Ok(values),
    }
}

/// Sends commands and waits for all answers, among which may be errors.
pub(crate) async fn send(
    connection: &mut MultiplexedConnection,
    pipe: &Pipeline,
) -> Result<Vec<Value>, Failure> {
    let count = pipe.cmd_iter().count();
    let values = connection.send_packed_commands(pipe, 0, count).await?;
    if values.len() == count {
        Ok(values)
    } else {
        Err(Failure::Lost(format!(
            "{} answers to {count} commands",
            values.len()
        )))
    }
}

/// How a server is connected to.
fn info(to: ConnectionAddr) -> Result<ConnectionInfo, OpenError> {
    // What a connection has not sent when it is given up must not arrive later: it is sent again on another one, and newer
    // things after it.
    let tcp = TcpSettings::default()
        .set_nodelay(true)
        .set_linger_time(Duration::ZERO);
    let settings = RedisConnectionInfo::default().set_skip_set_lib_name();
    let info = to.into_connection_info();
    let info = info.map_err(|error| OpenError::Address(error.to_string()))?;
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
    asked: &Address,
) -> Result<Vec<(u16, u16, Address)>, rookery_storage::StoreError> {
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
        let address = Address {
            // A server that does not know its own name means the one that it was asked by.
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

pub(crate) async fn file(key: &'static str, path: &Path) -> Result<Vec<u8>, OpenError> {
    let read: io::Result<Vec<u8>> = tokio::fs::read(path).await;
    read.map_err(|error| OpenError::File {
        key,
        path: path.to_owned(),
        what: format!("cannot be read: {error}"),
    })
}

fn millis(count: u32) -> Duration {
    Duration::from_millis(u64::from(count))
}
