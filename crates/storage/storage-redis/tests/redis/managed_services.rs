//! Tests with servers that lack commands or persistence, as managed Redis services do.

use redis::Value;
use rookery_storage::message_log::MessageLog;
use rookery_storage_redis::{RedisConfig, RedisDurability};

use crate::messages::{account, append, message, owed};
use crate::servers::{RedisFixture, RedisProcess};

async fn open(server: RedisProcess, durability: RedisDurability) -> RedisFixture {
    let config = RedisConfig {
        urls: vec![server.url()],
        durability,
        retry_timeout_ms: std::num::NonZeroU32::new(1000).unwrap(),
        wait_ms: std::num::NonZeroU32::new(200).unwrap(),
        ..RedisConfig::default()
    };
    RedisFixture::open(&config, vec![server]).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_server_without_role_and_wait_supports_only_reply_durability() {
    let arguments = [
        "--rename-command",
        "ROLE",
        "",
        "--rename-command",
        "WAIT",
        "",
    ];
    let fixture = open(RedisProcess::start(&arguments), RedisDurability::Reply).await;
    assert_eq!(fixture.health(), Ok(()));
    let romeo = account("romeo@montague.example");
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    assert_eq!(owed(&*fixture.store, &romeo).await, 1);

    let server = RedisProcess::durable(&arguments);
    let replica = RedisProcess::replica_of(&server).await;
    let fixture = open(server, RedisDurability::Wait).await;
    let error_text = fixture.health().unwrap_err().to_string();
    assert!(error_text.contains("Redis refuses WAIT"), "{error_text}");
    assert!(
        error_text.contains("choose another store.redis.durability"),
        "{error_text}"
    );
    append(&*fixture.store, message(&romeo, 1))
        .await
        .unwrap_err();
    drop(replica);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_default_durability_writes_nothing_unless_it_sees_that_each_write_is_synced() {
    let romeo = account("romeo@montague.example");
    for (arguments, remedy) in [
        (
            &["--appendfsync", "everysec"][..],
            "needs appendfsync always",
        ),
        (&["--no-appendfsync-on-rewrite", "yes"], "turn it off"),
        (&["--rename-command", "CONFIG", ""], "+config|get"),
    ] {
        let server = RedisProcess::durable(arguments);
        let _replica = RedisProcess::replica_of(&server).await;
        let mut strict = open(server, RedisDurability::default()).await;
        assert!(strict.unsafe_setting().unwrap().contains(remedy));
        append(&*strict.store, message(&romeo, 1))
            .await
            .unwrap_err();
        assert_eq!(strict.servers[0].ask("DBSIZE"), Value::Int(0));
        let chosen = open(strict.servers.remove(0), RedisDurability::WaitMemory).await;
        append(&*chosen.store, message(&romeo, 1)).await.unwrap();
    }
}

/// As after a failover to a replica with other settings, before the next health check.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_new_write_connection_checks_its_server() {
    let server = RedisProcess::durable(&[]);
    let _replica = RedisProcess::replica_of(&server).await;
    let (fixture, romeo) = (
        open(server, RedisDurability::default()).await,
        account("romeo@montague.example"),
    );
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    fixture.servers[0].ask("CONFIG SET appendfsync everysec");
    fixture.servers[0].ask("CLIENT KILL TYPE normal");
    let refused = append(&*fixture.store, message(&romeo, 2))
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("appendfsync"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn waitmemory_accepts_replica_confirmation_without_aof() {
    let server = RedisProcess::start(&[]);
    let mut replica = RedisProcess::replica_of(&server).await;
    let url = server.url();
    let fixture = open(server, RedisDurability::WaitMemory).await;
    assert_eq!(fixture.health(), Ok(()));
    let romeo = account("romeo@montague.example");
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    assert_eq!(
        replica.ask("XLEN rookery:{romeo@montague.example}:rows"),
        Value::Int(1)
    );
    let config = RedisConfig {
        urls: vec![url],
        ..RedisConfig::default()
    };
    let strict = RedisFixture::open(&config, Vec::new()).await;
    let error_text = strict.health().unwrap_err().to_string();
    assert!(error_text.contains("\"waitmemory\""), "{error_text}");
    replica.kill();
    let refused = append(&*fixture.store, message(&romeo, 2)).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("0 of 1 replicas"), "{refused}");
    assert_eq!(
        fixture.tail(&romeo).await.unwrap().owed,
        2,
        "the row is written"
    );
}
