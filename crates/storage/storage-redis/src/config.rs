//! Settings of the Redis store.

use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::address::RedisAddress;

/// `[store.redis]`: Redis 6.2 or later, or a compatible server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RedisConfig {
    /// Redis topology. `standalone`: `urls` names the single server. `sentinel`: `urls` names Sentinels, which report
    /// the current primary. `cluster`: `urls` names some Redis Cluster nodes, from which the others are discovered.
    pub mode: RedisTopology,
    /// Server addresses, as `redis://host:port`, or `rediss://host:port` for TLS. Set the user and passwords with the
    /// settings below.
    pub urls: Vec<String>,
    /// Name of the primary in the Sentinel configuration.
    pub sentinel_master: String,
    /// Database number. Must be 0 for Redis Cluster.
    pub database: u32,
    /// Prefix of all keys, so that several deployments can share a server. Allowed: letters, digits, `.`, `_`, `-`.
    pub prefix: String,
    /// ACL user name. If unset, the password authenticates the default user.
    pub user: Option<String>,
    /// File that contains the password.
    pub password_file: Option<PathBuf>,
    /// File that contains the Sentinel password, if the Sentinels require one.
    pub sentinel_password_file: Option<PathBuf>,
    /// When a write is acknowledged. `wait`: the primary has it on disk, and `replicas` replicas have received it.
    /// Writes are refused unless Redis shows `appendonly yes` and `appendfsync always`. `waitaof`: those replicas have
    /// it on disk too (Redis 7.2 or later). `waitmemory`: the replicas have received it, and the disk is not checked. A
    /// primary that restarts before a replica takes over loses its last writes, or all data if it has no append-only
    /// file. `reply`: only the primary has it, in memory; for development.
    pub durability: RedisDurability,
    /// Number of replicas that must have a write before it is acknowledged. Ignored with `reply`.
    pub replicas: u32,
    /// How long a write waits for the replicas, in milliseconds. The wait for the disk sync has the same limit. After
    /// a timeout the write is not acknowledged and is retried.
    pub wait_ms: NonZeroU32,
    /// Connect timeout, in milliseconds.
    pub connect_timeout_ms: NonZeroU32,
    /// Response timeout, in milliseconds, on top of the wait for replicas. A command that times out may have run; it
    /// is retried, and never takes effect twice.
    pub response_timeout_ms: NonZeroU32,
    /// Total time to retry an operation across reconnects and failovers, in milliseconds. Messages wait this long for
    /// the store, unacknowledged. After that their senders get a temporary error.
    pub retry_timeout_ms: NonZeroU32,
    /// Maximum queued writes per server, and maximum concurrent reads in total. At the limit, messages still queue
    /// and reads wait; other writes get a temporary error. Accounts are served
    /// round-robin.
    pub queue: NonZeroUsize,
    /// Maximum writes sent to a server in one pipeline, which waits once for replication.
    pub batch: NonZeroUsize,
    /// TLS settings.
    pub tls: RedisTlsConfig,
}

/// `[store.redis.tls]`: for addresses that begin with `rediss://`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RedisTlsConfig {
    /// File with the CA certificates that verify the servers. If unset, the system's trust store is used.
    pub ca: Option<PathBuf>,
    /// File with the client certificate, if the servers require one.
    pub certificate: Option<PathBuf>,
    /// File with the private key of the client certificate.
    pub key: Option<PathBuf>,
}

/// Redis topology.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RedisTopology {
    /// A single server.
    #[default]
    Standalone,
    /// Sentinels report the primary.
    Sentinel,
    /// Redis Cluster.
    Cluster,
}

/// Which failures an acknowledged write survives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RedisDurability {
    /// Survives the restart or loss of the primary: its disk and replicas have the write.
    #[default]
    Wait,
    /// Also survives the loss of the primary's disk during a power loss: the replicas' disks have the write.
    WaitAof,
    /// Survives the loss of the primary if a replica takes over before the primary restarts.
    WaitMemory,
    /// No guarantee: only the primary's memory has the write.
    Reply,
}

/// An invalid setting in `[store.redis]`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} {what}")]
pub struct RedisConfigError {
    /// Name of the setting.
    pub key: &'static str,
    /// What is wrong, and what to do.
    pub what: String,
}

impl RedisDurability {
    /// Whether the primary must have a write on disk.
    pub(crate) fn needs_disk(self) -> bool {
        matches!(self, Self::Wait | Self::WaitAof)
    }
}

// === impl RedisConfig ===

impl RedisConfig {
    /// Checks the constraints that the types cannot express.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn validate(&self) -> Result<(), RedisConfigError> {
        self.validate_servers()?;
        let letter = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let plain = !self.prefix.is_empty() && self.prefix.bytes().all(letter);
        let needs_replicas = matches!(
            self.durability,
            RedisDurability::Wait | RedisDurability::WaitMemory
        );
        let together = self.tls.certificate.is_some() == self.tls.key.is_some();
        check(
            plain,
            "prefix",
            "must be made of letters, digits, '.', '_' and '-'",
        )?;
        check(
            !needs_replicas || self.replicas > 0,
            "replicas",
            "must be at least 1 where durability is \"wait\" or \"waitmemory\"",
        )?;
        check(
            self.batch <= self.queue,
            "batch",
            "must not be more than queue",
        )?;
        check(
            together,
            "tls.certificate",
            "and tls.key must be set together",
        )
    }

    fn validate_servers(&self) -> Result<(), RedisConfigError> {
        check(
            !self.urls.is_empty(),
            "urls",
            "must name at least one server",
        )?;
        for (nth, url) in (1..).zip(&self.urls) {
            // Do not show the URL: any part of it may contain a password.
            RedisAddress::parse(url).map_err(|error| RedisConfigError {
                key: "urls",
                what: match self.urls.len() {
                    1 => error.to_string(),
                    _ => format!("{error} (entry {nth})"),
                },
            })?;
        }
        check(
            self.mode != RedisTopology::Standalone || self.urls.len() == 1,
            "urls",
            "must name one server; set mode to \"sentinel\" or \"cluster\" for more",
        )?;
        check(
            self.mode != RedisTopology::Sentinel || !self.sentinel_master.is_empty(),
            "sentinel_master",
            "is missing; it is the name in the Sentinels' configuration",
        )?;
        check(
            self.mode != RedisTopology::Cluster || self.database == 0,
            "database",
            "must be 0 in a cluster",
        )
    }

    /// Longest wait for replication plus disk sync.
    pub(crate) fn replication_timeout(&self) -> Duration {
        let once = Duration::from_millis(u64::from(self.wait_ms.get()));
        match self.durability {
            RedisDurability::Reply => Duration::ZERO,
            RedisDurability::Wait | RedisDurability::WaitMemory => once,
            RedisDurability::WaitAof => 2 * once,
        }
    }

    /// Response timeout, including the wait for replicas.
    pub(crate) fn response_timeout(&self) -> Duration {
        self.replication_timeout()
            + Duration::from_millis(u64::from(self.response_timeout_ms.get()))
    }

    /// Total time to retry an operation.
    pub fn retry_timeout(&self) -> Duration {
        Duration::from_millis(u64::from(self.retry_timeout_ms.get()))
    }

    /// The parsed `urls`, which `validate` has checked.
    pub(crate) fn addresses(&self) -> Vec<RedisAddress> {
        let addresses = self.urls.iter().map(|url| RedisAddress::parse(url));
        addresses.filter_map(Result::ok).collect()
    }
}

impl Default for RedisConfig {
    fn default() -> Self {
        let from = |millis: u32| NonZeroU32::MIN.saturating_add(millis - 1);
        Self {
            mode: RedisTopology::Standalone,
            urls: vec!["redis://127.0.0.1:6379".to_owned()],
            sentinel_master: String::new(),
            database: 0,
            prefix: "rookery".to_owned(),
            user: None,
            password_file: None,
            sentinel_password_file: None,
            durability: RedisDurability::Wait,
            replicas: 1,
            wait_ms: from(1000),
            connect_timeout_ms: from(2000),
            response_timeout_ms: from(3000),
            retry_timeout_ms: from(60_000),
            queue: NonZeroUsize::MIN.saturating_add(4095),
            batch: NonZeroUsize::MIN.saturating_add(255),
            tls: RedisTlsConfig::default(),
        }
    }
}

fn check(holds: bool, key: &'static str, what: &str) -> Result<(), RedisConfigError> {
    let what = what.to_owned();
    if holds {
        Ok(())
    } else {
        Err(RedisConfigError { key, what })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_for(change: impl FnOnce(&mut RedisConfig)) -> String {
        let mut config = RedisConfig::default();
        change(&mut config);
        config
            .validate()
            .map_or_else(|error| error.to_string(), |()| String::new())
    }

    #[test]
    fn validation_errors_name_the_invalid_setting() {
        assert_eq!(error_for(|_| {}), "");
        let message = error_for(|config| config.urls = vec!["localhost".to_owned()]);
        assert_eq!(message, "urls must begin with redis:// or rediss://");
        assert!(error_for(|config| config.urls.clear()).starts_with("urls must name"));
        let message = error_for(|config| config.urls.push("redis://b".to_owned()));
        assert!(message.contains("set mode to"), "{message}");
        assert!(
            error_for(|config| config.mode = RedisTopology::Sentinel)
                .starts_with("sentinel_master is missing")
        );
        assert!(error_for(|config| config.replicas = 0).starts_with("replicas must be"));
        assert!(
            error_for(|config| config.prefix = "a{b}".to_owned()).starts_with("prefix must be")
        );
        assert!(
            error_for(|config| config.tls.key = Some("k".into())).contains("must be set together")
        );
        let message = error_for(|config| {
            config.mode = RedisTopology::Cluster;
            config.database = 3;
        });
        assert_eq!(message, "database must be 0 in a cluster");
    }

    #[test]
    fn url_errors_never_contain_the_password() {
        for url in [
            "redis://rookery:swordfish@localhost",
            "redis://:swordfish@localhost:6379",
            "redis://localhost:swordfish",
            "redis://localhost:6379/0?password=swordfish",
            "redis://localhost/swordfish",
            "redis://:swordfish",
            "redis://rookery:swordfish:6379",
            "redis:/rookery:swordfish@localhost",
            "redis+tls://rookery:swordfish@localhost",
            "REDIS://rookery:swordfish@localhost",
            "rookery:swordfish@localhost",
            "swordfish",
        ] {
            let one = error_for(|config| config.urls = vec![url.to_owned()]);
            let second = error_for(|config| {
                config.mode = RedisTopology::Cluster;
                config.urls.push(url.to_owned());
            });
            assert!(one.starts_with("urls must "), "{one}");
            assert!(second.ends_with(" (entry 2)"), "{second}");
            assert!(!(one + &second).contains("swordfish"), "{url}");
        }
    }
}
