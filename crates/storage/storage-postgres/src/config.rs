//! Settings of the PostgreSQL store.

use std::num::{NonZeroU8, NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::url::ConnectionUrl;

/// A longer pause would look like a stalled store.
const MAX_COMMIT_INTERVAL_MS: u32 = 1000;

/// `[store.postgres]`: PostgreSQL 14 or later, directly or through PgBouncer in transaction mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PostgresConfig {
    /// Connection URL without a password: `postgresql://user@host:port/database`. With several hosts, separated by
    /// commas, the node uses the one that is the primary. Connections use TLS and verify the server's certificate and
    /// name, unless all hosts are on loopback or the URL ends with `?sslmode=disable`. With `sslmode=verify-ca`, the
    /// name is not checked. A string of keywords, such as `host=db user=rookery`, works too.
    pub url: String,
    /// File that contains the connection URL, which may have a password. Overrides `url`. Read for each new
    /// connection.
    pub url_file: Option<PathBuf>,
    /// File that contains the password. Read for each new connection.
    pub password_file: Option<PathBuf>,
    /// What an acknowledged write survives. `failover`: the loss of the primary, because a synchronous standby has the
    /// write on disk; writes are refused without such a standby, or if the role lacks `pg_monitor`. `restart`: a crash
    /// or power loss of the primary, but not the loss of its disk; also for managed services that replicate the disk itself. `service`: whatever a managed
    /// service promises for a synchronous commit; neither `fsync` nor standbys are checked.
    pub durability: PostgresDurability,
    /// Maximum connections for reads. Each node also opens `write_connections`, `append_connections` and one
    /// connection for health checks.
    pub read_connections: NonZeroUsize,
    /// Maximum connections for writes other than messages, such as roster changes.
    pub write_connections: NonZeroUsize,
    /// Connections that store messages. Each can keep one core of the database busy.
    pub append_connections: NonZeroUsize,
    /// Minimum time between a node's commits of messages, in milliseconds; at most 1000. More messages then share a
    /// commit, which saves CPU time. A chat message waits for two commits. No pause follows a commit of 128 messages.
    pub commit_interval_ms: u32,
    /// Time limit for connecting to one host and for a health check, in milliseconds. If the primary does not answer
    /// in this time, the node closes its connections and looks for a new primary.
    pub connect_timeout_ms: NonZeroU32,
    /// Total time to retry an operation across reconnects and failovers, in milliseconds. Messages wait this long for
    /// the store, unacknowledged. After that their senders get a temporary error.
    pub retry_timeout_ms: NonZeroU32,
    /// Maximum queued batches of messages per connection, and maximum other operations in progress. Further ones
    /// wait.
    pub queue: NonZeroUsize,
    /// How many days of messages a new partition of the archive holds. Expired messages are hidden within an hour,
    /// and deleted at most this many days, plus seven, later. Shorter partitions slow down pages of sparse archives.
    pub partition_days: NonZeroU8,
    /// TLS settings.
    pub tls: PostgresTlsConfig,
}

/// `[store.postgres.tls]`: the files are read for each new connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PostgresTlsConfig {
    /// File with the CA certificates that verify the servers, or with the servers' own certificates. If unset, the
    /// URL's `sslrootcert` or else the system's trust store is used.
    pub ca: Option<PathBuf>,
    /// File with the client certificate, if the servers require one.
    pub certificate: Option<PathBuf>,
    /// File with the private key of the client certificate.
    pub key: Option<PathBuf>,
}

/// Which failure an acknowledged write survives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PostgresDurability {
    /// Survives the loss of the primary: a synchronous standby has the write on disk.
    #[default]
    Failover,
    /// Survives a crash or power loss: the primary has the write on disk.
    Restart,
    /// Survives what a managed service promises for a synchronous commit. Rookery cannot check that.
    Service,
}

/// An invalid setting in `[store.postgres]`, or an unusable file that one names. Never quotes a URL or a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("store.postgres.{key} {what}")]
pub struct PostgresConfigError {
    /// Name of the setting.
    pub key: &'static str,
    /// What is wrong, and what to do.
    pub what: String,
}

// === impl PostgresConfig ===

impl PostgresConfig {
    /// Checks the constraints that the types cannot express. Reads no files.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn validate(&self) -> Result<(), PostgresConfigError> {
        let url = ConnectionUrl::parse(&self.url, None);
        let url = url.map_err(|what| PostgresConfigError::new("url", what))?;
        if url.has_password() {
            let what = "must not contain a password: use url_file or password_file";
            return Err(PostgresConfigError::new("url", what));
        }
        if self.commit_interval_ms > MAX_COMMIT_INTERVAL_MS {
            let what = format!("must be at most {MAX_COMMIT_INTERVAL_MS}");
            return Err(PostgresConfigError::new("commit_interval_ms", what));
        }
        if self.tls.certificate.is_some() != self.tls.key.is_some() {
            let what = "and tls.key must be set together";
            return Err(PostgresConfigError::new("tls.certificate", what));
        }
        Ok(())
    }

    /// Checks that the files with the URL, the password and the certificates are usable. Blocks on I/O.
    ///
    /// # Errors
    /// The first unusable file.
    pub fn check_files(&self) -> Result<(), PostgresConfigError> {
        crate::connection::read_targets(self).map(drop)
    }

    /// Total time to retry an operation.
    pub fn retry_timeout(&self) -> Duration {
        Duration::from_millis(self.retry_timeout_ms.get().into())
    }

    pub(crate) fn connect_timeout(&self) -> Duration {
        Duration::from_millis(self.connect_timeout_ms.get().into())
    }
}

impl Default for PostgresConfig {
    fn default() -> Self {
        let millis = |value: u32| NonZeroU32::MIN.saturating_add(value - 1);
        let count = |value: usize| NonZeroUsize::MIN.saturating_add(value - 1);
        Self {
            url: "postgresql://rookery@127.0.0.1:5432/rookery".to_owned(),
            url_file: None,
            password_file: None,
            durability: PostgresDurability::Failover,
            read_connections: count(6),
            write_connections: count(4),
            append_connections: count(2),
            commit_interval_ms: 0,
            connect_timeout_ms: millis(4000),
            retry_timeout_ms: millis(60_000),
            queue: count(4096),
            partition_days: NonZeroU8::MIN.saturating_add(29),
            tls: PostgresTlsConfig::default(),
        }
    }
}

// === impl PostgresConfigError ===

impl PostgresConfigError {
    pub(crate) fn new(key: &'static str, what: impl Into<String>) -> Self {
        let what = what.into();
        Self { key, what }
    }
}
