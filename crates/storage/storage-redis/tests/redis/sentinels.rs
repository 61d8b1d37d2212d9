//! Tests of primary discovery and failover with Redis Sentinel.

use std::num::NonZeroU32;

use rookery_storage::message_log::MessageLogPagingExt as _;
use rookery_storage_redis::{RedisConfig, RedisTopology};

use crate::messages::{account, append, message};
use crate::servers::{RedisFixture, RedisProcess};

/// Number of messages confirmed before the primary is killed, and again after.
const CONFIRMED: u64 = 100;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn confirmed_rows_survive_a_sentinel_failover() {
    let primary = RedisProcess::durable(&[]);
    let replicas = [
        RedisProcess::replica_of(&primary).await,
        RedisProcess::replica_of(&primary).await,
    ];
    let sentinel = RedisProcess::sentinel_of(&primary);
    sentinel
        .until("SENTINEL REPLICAS rookery", |answer| {
            replicas
                .iter()
                .all(|replica| answer.contains(&replica.port.to_string()))
        })
        .await;
    let mut gone = RedisProcess::start(&[]);
    gone.kill();
    let config = RedisConfig {
        mode: RedisTopology::Sentinel,
        urls: vec![gone.url(), sentinel.url()],
        sentinel_master: "rookery".to_owned(),
        wait_ms: NonZeroU32::new(300).unwrap(),
        retry_timeout_ms: NonZeroU32::new(60_000).unwrap(),
        ..RedisConfig::default()
    };
    let [first, second] = replicas;
    let mut fixture = RedisFixture::open(&config, vec![primary, first, second, sentinel]).await;
    assert_eq!(fixture.health(), Ok(()));
    let romeo = account("romeo@montague.example");
    let mut ids = Vec::new();
    for nth in 0..CONFIRMED {
        let appended = append(&*fixture.store, message(&romeo, nth)).await;
        ids.push(appended.unwrap());
    }
    // Wait until both replicas have all messages: each append waited for only one, and Sentinel may promote either.
    for replica in &fixture.servers[1..3] {
        let rows = "XLEN rookery:{romeo@montague.example}:rows";
        let all = format!("int({CONFIRMED})");
        replica.until(rows, |answer| answer == all).await;
    }
    fixture.servers[0].kill();
    for nth in CONFIRMED..2 * CONFIRMED {
        let appended = append(&*fixture.store, message(&romeo, nth)).await;
        ids.push(appended.unwrap());
    }
    let kept = fixture.read_owed(&romeo, None, 1000).await.unwrap();
    assert_eq!(kept.iter().map(|row| row.id).collect::<Vec<_>>(), ids);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn an_unknown_sentinel_master_name_is_reported() {
    let primary = RedisProcess::durable(&[]);
    let sentinel = RedisProcess::sentinel_of(&primary);
    let config = RedisConfig {
        mode: RedisTopology::Sentinel,
        urls: vec![sentinel.url()],
        sentinel_master: "raven".to_owned(),
        ..RedisConfig::default()
    };
    let fixture = RedisFixture::open(&config, vec![primary, sentinel]).await;
    let error_text = fixture.health().unwrap_err().to_string();
    assert!(
        error_text.contains("has no primary named \"raven\""),
        "{error_text}"
    );
}
