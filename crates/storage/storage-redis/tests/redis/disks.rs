//! Tests that with `RedisDurability::WaitAof` confirmed writes are on disk. They use Valkey,
//! because Redis before 7.2 lacks `WAITAOF`.

use rookery_storage_redis::{RedisConfig, RedisDurability};
use rookery_testkit::program;

use crate::messages::{account, append, message, owed};
use crate::servers::{RedisFixture, RedisProcess, SYNCED};

/// A primary and a replica, and a store that waits for both to sync to disk.
async fn pair() -> RedisFixture {
    let primary = RedisProcess::start_program(&program("valkey-server").unwrap(), &SYNCED);
    let replica = RedisProcess::replica_of(&primary).await;
    let config = RedisConfig {
        urls: vec![primary.url()],
        durability: RedisDurability::WaitAof,
        ..RedisConfig::default()
    };
    let fixture = RedisFixture::open(&config, vec![primary, replica]).await;
    assert_eq!(fixture.health(), Ok(()));
    fixture
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn confirmed_writes_survive_killing_both_primary_and_replica() {
    let mut fixture = pair().await;
    let romeo = account("romeo@montague.example");
    for nth in 0..20 {
        append(&*fixture.store, message(&romeo, nth)).await.unwrap();
    }
    fixture.servers.iter_mut().for_each(RedisProcess::kill);
    assert!(fixture.servers.iter_mut().all(RedisProcess::run));
    assert_eq!(owed(&*fixture.store, &romeo).await, 20);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_write_that_the_replica_has_not_synced_is_not_confirmed() {
    let fixture = pair().await;
    let romeo = account("romeo@montague.example");
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    let replica = &fixture.servers[1];
    replica.ask("CONFIG SET appendonly no");
    let refused = append(&*fixture.store, message(&romeo, 2)).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("0 of 1 replicas"), "{refused}");
    replica.ask("CONFIG SET appendonly yes");
    append(&*fixture.store, message(&romeo, 2)).await.unwrap();
    assert_eq!(owed(&*fixture.store, &romeo).await, 2);
}
