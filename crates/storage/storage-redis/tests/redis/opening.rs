//! Tests that an unusable Redis server is reported with an error that explains the fix.

use std::num::NonZeroU32;
use std::time::Duration;

use rookery_storage_redis::{RedisConfig, RedisDurability, RedisStore};
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Handle;

use crate::servers::{RedisFixture, RedisProcess};

/// The store's health error for a server started with `arguments`, after `change` to the configuration.
async fn error_text(arguments: &[&str], change: impl FnOnce(&mut RedisConfig)) -> String {
    let server = RedisProcess::start(arguments);
    let mut config = RedisConfig {
        urls: vec![server.url()],
        ..RedisConfig::default()
    };
    change(&mut config);
    let fixture = RedisFixture::open(&config, vec![server]).await;
    fixture.health().unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_server_that_evicts_data_is_refused() {
    let arguments = ["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"];
    let error_text = error_text(&arguments, |config| {
        config.durability = RedisDurability::Reply;
    })
    .await;
    assert!(
        error_text.contains("set maxmemory-policy noeviction"),
        "{error_text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn wait_durability_rejects_a_server_without_replicas_or_aof() {
    let error_text = error_text(&[], |_| {}).await;
    assert!(
        error_text.contains("Redis has 0 replicas and writes wait for 1"),
        "{error_text}"
    );
    assert!(error_text.contains("set appendonly yes"), "{error_text}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn waitaof_durability_rejects_appendfsync_everysec() {
    let arguments = ["--appendonly", "yes", "--appendfsync", "everysec"];
    let error_text = error_text(&arguments, |config| {
        config.durability = RedisDurability::WaitAof;
        config.replicas = 0;
    });
    let error_text = error_text.await;
    assert!(
        error_text.contains("needs appendfsync always"),
        "{error_text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn redis_may_start_after_the_store_opens() {
    let mut server = RedisProcess::start(&[]);
    server.kill();
    let config = RedisConfig {
        urls: vec![server.url()],
        durability: RedisDurability::Reply,
        ..RedisConfig::default()
    };
    let mut fixture = RedisFixture::open(&config, vec![server]).await;
    let error_text = fixture.health().unwrap_err().to_string();
    assert!(
        error_text.contains("check store.redis.urls"),
        "{error_text}"
    );
    assert!(fixture.servers[0].run());
    while fixture.health().is_err() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_replica_is_rejected_as_the_primary() {
    let primary = RedisProcess::durable(&[]);
    let replica = RedisProcess::replica_of(&primary).await;
    let config = RedisConfig {
        urls: vec![replica.url()],
        durability: RedisDurability::Reply,
        connect_timeout_ms: NonZeroU32::new(5000).unwrap(),
        ..RedisConfig::default()
    };
    let fixture = RedisFixture::open(&config, vec![primary, replica]).await;
    let error_text = fixture.health().unwrap_err().to_string();
    assert!(error_text.contains("is not a primary"), "{error_text}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn unusable_files_and_settings_fail_the_startup() {
    let open = async |change: fn(&mut RedisConfig)| {
        let mut config = RedisConfig::default();
        change(&mut config);
        let opened = RedisStore::open(&config, Handle::current(), &MetricRegistry::new()).await;
        opened.unwrap_err().to_string()
    };
    let error_text = open(|config| config.password_file = Some("/nowhere".into())).await;
    assert!(
        error_text.starts_with("store.redis.password_file: /nowhere cannot be read"),
        "{error_text}"
    );
    let error_text = open(|config| config.password_file = Some("/dev/null".into())).await;
    assert!(
        error_text.contains("must have the password in its first line"),
        "{error_text}"
    );
    let error_text = open(|config| {
        config.urls = vec!["rediss://localhost".to_owned()];
        config.tls.ca = Some("/nowhere".into());
    });
    assert!(
        error_text
            .await
            .starts_with("store.redis.tls.ca: /nowhere cannot be read")
    );
    let error_text = open(|config| config.replicas = 0).await;
    assert!(
        error_text.starts_with("store.redis.replicas must be at least 1"),
        "{error_text}"
    );
}
