//! Checks a server's `INFO` reply for settings and states that could lose data.

use std::collections::HashMap;

use rookery_storage::StoreError;

use crate::config::{RedisConfig, RedisDurability, RedisTopology};

/// The oldest Redis version that has all commands that the store needs.
const MIN_VERSION: (u32, u32) = (6, 2);
/// The oldest Redis version that has `WAITAOF`.
const MIN_WAITAOF_VERSION: (u32, u32) = (7, 2);

/// Result of checking a Redis server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RedisHealthReport {
    /// The reasons why the server cannot be used.
    pub(crate) faults: Vec<String>,
    /// The faults that are settings which could lose acknowledged writes.
    pub(crate) unsafe_settings: Vec<String>,
    /// Warnings for the operator.
    pub(crate) warnings: Vec<String>,
    /// Memory in use, in bytes.
    pub(crate) bytes: u64,
}

/// Percentage of Redis's `maxmemory` at which a warning is logged.
const FULL_PERCENT: u64 = 85;

/// The server's role (`master` or `slave`), if it reports one.
pub(crate) fn role(info: &str) -> Option<&str> {
    fields(info).find_map(|(name, value)| (name == "role").then_some(value))
}

fn fields(info: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = info.lines().map(str::trim_end);
    lines.filter_map(|line| line.split_once(':'))
}

/// Checks a server's `INFO` reply against the settings.
pub(crate) fn check_info(info: &str, config: &RedisConfig) -> RedisHealthReport {
    let fields: HashMap<&str, &str> = fields(info).collect();
    let field = |name: &str| fields.get(name).copied().unwrap_or_default();
    let number = |name| field(name).parse().unwrap_or_default();
    let mut findings = RedisHealthReport {
        bytes: number("used_memory"),
        ..RedisHealthReport::default()
    };
    findings.check_version(field("redis_version"), config.durability);
    let is_clustered = field("cluster_enabled") == "1";
    if is_clustered != (config.mode == RedisTopology::Cluster) {
        findings.add_fault(if is_clustered {
            "the server is part of a Redis Cluster; set store.redis.mode = \"cluster\"".to_owned()
        } else {
            "the server is not part of a Redis Cluster, but store.redis.mode is \"cluster\""
                .to_owned()
        });
    }
    findings.check_eviction(fields.get("maxmemory_policy").copied(), config.durability);
    findings.check_persistence(field("aof_enabled") == "1", config.durability);
    let appends = field("aof_enabled") == "1";
    if field("aof_last_write_status") == "err" {
        findings.add_fault(
            "Redis cannot write to its disk; check the disk and the Redis log".to_owned(),
        );
    }
    if field("rdb_last_bgsave_status") == "err" {
        let text = "Redis could not save its last snapshot; check its disk, memory and log";
        // A failed snapshot is only a warning if Redis has an append-only file, which keeps the
        // data durable without snapshots.
        if appends {
            findings.warnings.push(text.to_owned());
        } else {
            findings.add_fault(text.to_owned());
        }
    }
    findings.check_memory(number("maxmemory"), number("mem_not_counted_for_evict"));
    let replicas: u32 = field("connected_slaves").parse().unwrap_or_default();
    if config.durability != RedisDurability::Reply && replicas < config.replicas {
        let wanted = config.replicas;
        findings.add_fault(format!(
            "Redis has {replicas} replicas and writes wait for {wanted}; add replicas, lower store.redis.replicas, \
             or choose another store.redis.durability"
        ));
    }
    findings
}

// === impl RedisHealthReport ===

impl RedisHealthReport {
    /// Why writes must be refused, and what to do.
    pub(crate) fn unsafe_setting(&self) -> Option<String> {
        let mut settings = self.unsafe_settings.clone();
        settings.dedup();
        (!settings.is_empty()).then(|| settings.join("; "))
    }

    fn add_fault(&mut self, text: String) {
        self.faults.push(text);
    }

    fn add_unsafe_setting(&mut self, text: String) {
        self.unsafe_settings.push(text.clone());
        self.add_fault(text);
    }

    fn check_version(&mut self, version: &str, durability: RedisDurability) {
        let mut numbers = version
            .split('.')
            .map(|number| number.parse().unwrap_or_default());
        let has = (
            numbers.next().unwrap_or_default(),
            numbers.next().unwrap_or_default(),
        );
        if has < MIN_VERSION {
            self.add_fault(format!(
                "the server runs Redis {version}; 6.2 or later is needed"
            ));
        } else if durability == RedisDurability::WaitAof && has < MIN_WAITAOF_VERSION {
            self.add_fault(format!(
                "the server runs Redis {version}, and store.redis.durability = \"waitaof\" needs 7.2 or later; upgrade it, or \
                 choose \"wait\""
            ));
        }
    }

    /// Checks that Redis syncs each write before it replies; `settings` is empty if it hides them. Otherwise a primary
    /// can restart without its last writes, even after a mere crash of the process, and its replicas then discard them.
    pub(crate) fn check_fsync_policy(&mut self, settings: &HashMap<String, String>) {
        let setting = |name| settings.get(name).map(String::as_str);
        let fault = match (setting("appendfsync"), setting("no-appendfsync-on-rewrite")) {
            (Some("always"), Some("yes")) => {
                "Redis has no-appendfsync-on-rewrite on; turn it off on the primary and its replicas"
            }
            (Some("always"), _) => return,
            (Some(policy), _) => &format!(
                "Redis appendfsync is \"{policy}\"; set it on the primary and its replicas"
            ),
            (None, _) => "Redis does not show the setting; allow its user +config|get",
        };
        self.add_unsafe_setting(format!(
            "store.redis.durability needs appendfsync always, but {fault}, or choose \"waitmemory\" to accept that a \
             restart of the primary loses acknowledged messages"
        ));
    }

    /// Checks the eviction policy. Some managed services do not report it.
    fn check_eviction(&mut self, policy: Option<&str>, durability: RedisDurability) {
        let unknown = "Redis does not report maxmemory-policy and may evict keys; make sure that its policy is noeviction";
        match policy {
            Some("noeviction") => {}
            Some(policy) => self.add_unsafe_setting(format!(
                "Redis evicts keys when its memory is full (maxmemory-policy is \"{policy}\"); set maxmemory-policy noeviction"
            )),
            None if durability.needs_disk() => self.add_unsafe_setting(format!(
                "{unknown}, and choose store.redis.durability = \"waitmemory\""
            )),
            None => self.warnings.push(unknown.to_owned()),
        }
    }

    /// Records the fault that the server rejects `WAIT` or `WAITAOF`, which every write needs.
    pub(crate) fn add_refused_command(&mut self, command: &str, why: &StoreError) {
        self.add_fault(format!(
            "Redis refuses {command} ({why}); allow the command in the user's ACL, or choose another store.redis.durability"
        ));
    }

    /// Checks Redis's memory use against its `maxmemory` (`most`; 0 means unlimited). `not_counted`
    /// is the size of the replication and append-only file buffers, which do not count towards the
    /// limit.
    fn check_memory(&mut self, most: u64, not_counted: u64) {
        let taken = self.bytes.saturating_sub(not_counted);
        if most > 0 && taken > most {
            self.add_fault(
                "Redis memory is full and writes are rejected; raise maxmemory, or add servers"
                    .to_owned(),
            );
        } else if most > 0 && taken >= most / 100 * FULL_PERCENT {
            self.warnings.push(format!(
                "Redis uses more than {FULL_PERCENT} % of its memory and rejects writes when full; raise maxmemory, or add \
                 servers"
            ));
        }
    }

    fn check_persistence(&mut self, appends: bool, durability: RedisDurability) {
        match (appends, durability) {
            (true, RedisDurability::Wait | RedisDurability::WaitAof | RedisDurability::WaitMemory) => {}
            (false, RedisDurability::Wait | RedisDurability::WaitAof) => self.add_unsafe_setting(
                "Redis has no append-only file: a primary that restarts is empty, and its replicas follow it; set \
                 appendonly yes, or choose store.redis.durability = \"waitmemory\" for a service that has no such file"
                    .to_owned(),
            ),
            (false, RedisDurability::WaitMemory) => self.warnings.push(
                "store.redis.durability is \"waitmemory\", and Redis has no append-only file: when a primary restarts before \
                 a replica takes over, everything is lost, although clients were told that it is kept"
                    .to_owned(),
            ),
            (_, RedisDurability::Reply) => self.warnings.push(
                "store.redis.durability is \"reply\": acknowledged writes are only in the primary's memory; if it fails, unsaved and unreplicated data is lost, although clients were told that it is kept"
                    .to_owned(),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEALTHY_INFO: &str = "# Server\r\nredis_version:7.2.4\r\nused_memory:1024\r\nmaxmemory_policy:noeviction\r\n\
                       aof_enabled:1\r\naof_last_write_status:ok\r\nconnected_slaves:1\r\n";

    fn faults(info: &str, change: impl FnOnce(&mut RedisConfig)) -> Vec<String> {
        let mut config = RedisConfig::default();
        change(&mut config);
        check_info(info, &config).faults
    }

    #[test]
    fn a_healthy_server_has_no_faults() {
        assert_eq!(
            check_info(HEALTHY_INFO, &RedisConfig::default()),
            RedisHealthReport {
                bytes: 1024,
                ..RedisHealthReport::default()
            }
        );
        assert!(
            faults(HEALTHY_INFO, |config| config.durability =
                RedisDurability::WaitAof)
            .is_empty()
        );
    }

    #[test]
    fn each_fault_message_includes_the_fix() {
        for (before, after, words) in [
            ("7.2.4", "6.0.16", "6.2 or later"),
            (
                "noeviction",
                "allkeys-lru",
                "set maxmemory-policy noeviction",
            ),
            ("aof_enabled:1", "aof_enabled:0", "set appendonly yes"),
            ("status:ok", "status:err", "cannot write to its disk"),
            (
                "slaves:1",
                "slaves:0",
                "Redis has 0 replicas and writes wait for 1",
            ),
        ] {
            let faults = faults(&HEALTHY_INFO.replace(before, after), |_| {});
            assert_eq!(faults.len(), 1, "{faults:?}");
            assert!(faults[0].contains(words), "{faults:?}");
        }
    }

    #[test]
    fn waitaof_needs_redis_7_2() {
        let old = HEALTHY_INFO.replace("7.2.4", "7.0.15");
        let faults = faults(&old, |config| config.durability = RedisDurability::WaitAof);
        assert!(faults[0].contains("needs 7.2 or later"), "{faults:?}");
    }

    #[test]
    fn only_a_verified_sync_of_each_write_is_safe() {
        let report = |settings: &[(&str, &str)]| {
            let mut findings = RedisHealthReport::default();
            let settings = settings
                .iter()
                .map(|(name, value)| (name.to_string(), value.to_string()));
            findings.check_fsync_policy(&settings.collect());
            findings.unsafe_settings.concat()
        };
        let always = ("appendfsync", "always");
        assert_eq!(report(&[always]), "");
        assert!(report(&[("appendfsync", "everysec")]).contains("is \"everysec\""));
        assert!(report(&[always, ("no-appendfsync-on-rewrite", "yes")]).contains("turn it off"));
        assert!(report(&[]).contains("allow its user +config|get"));
    }

    #[test]
    fn reply_durability_warns_of_data_loss() {
        let alone = HEALTHY_INFO
            .replace("slaves:1", "slaves:0")
            .replace("aof_enabled:1", "aof_enabled:0");
        let config = RedisConfig {
            durability: RedisDurability::Reply,
            ..RedisConfig::default()
        };
        let findings = check_info(&alone, &config);
        assert!(findings.faults.is_empty());
        assert!(
            findings.warnings[0].contains("although clients were told"),
            "{findings:?}"
        );
    }

    #[test]
    fn waitmemory_without_aof_is_allowed_with_a_warning() {
        let config = RedisConfig {
            durability: RedisDurability::WaitMemory,
            ..RedisConfig::default()
        };
        let findings = check_info(
            &HEALTHY_INFO.replace("aof_enabled:1", "aof_enabled:0"),
            &config,
        );
        assert!(findings.faults.is_empty(), "{findings:?}");
        assert!(
            findings.warnings[0].contains("everything is lost"),
            "{findings:?}"
        );
        assert_eq!(check_info(HEALTHY_INFO, &config).warnings, [""; 0]);
    }

    #[test]
    fn memory_is_full_when_redis_counts_it_as_full() {
        let report = |used: u32, not_counted: u32| {
            let info = format!(
                "{HEALTHY_INFO}maxmemory:1000\r\nmem_not_counted_for_evict:{not_counted}\r\n"
            );
            let info = info.replace("used_memory:1024", &format!("used_memory:{used}"));
            let RedisHealthReport {
                faults, warnings, ..
            } = check_info(&info, &RedisConfig::default());
            (faults.len(), warnings.len())
        };
        assert_eq!(report(1001, 0), (1, 0));
        assert_eq!(report(1000, 0), (0, 1));
        assert_eq!(report(3000, 2000), (0, 1));
        assert_eq!(report(3001, 2000), (1, 0));
        assert_eq!(report(3000, 2200), (0, 0));
    }

    /// `INFO` reply of a Redis Cloud database, without the unused fields.
    const CLOUD_INFO: &str = "redis_version:6.2.6\r\nredis_mode:standalone\r\nused_memory:2391376\r\nloading:0\r\n\
                         rdb_last_bgsave_status:ok\r\naof_enabled:0\r\naof_last_write_status:ok\r\nrole:master\r\n\
                         connected_slaves:0\r\ncluster_enabled:0\r\n";

    #[test]
    fn an_unknown_eviction_policy_needs_a_weaker_durability() {
        let hidden = HEALTHY_INFO.replace("maxmemory_policy", "other");
        assert!(faults(&hidden, |_| {})[0].contains("\"waitmemory\""));
        let config = RedisConfig {
            durability: RedisDurability::Reply,
            ..RedisConfig::default()
        };
        let RedisHealthReport {
            faults, warnings, ..
        } = check_info(CLOUD_INFO, &config);
        assert_eq!((role(CLOUD_INFO), faults), (Some("master"), Vec::new()));
        assert!(
            warnings[0].contains("its policy is noeviction"),
            "{warnings:?}"
        );
    }

    #[test]
    fn an_empty_info_reply_is_unhealthy() {
        assert!(faults("", |_| {}).len() >= 3);
    }
}
