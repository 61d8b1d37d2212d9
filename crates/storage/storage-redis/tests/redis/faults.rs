//! Tests that confirmed writes are stored exactly once despite server and connection failures.

use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use rookery_storage::message_log::MessageLogPagingExt as _;
use rookery_storage::{AccountStore, StoreError};
use rookery_storage_redis::{RedisConfig, RedisDurability};
use tokio::runtime::Handle;
use tokio::task::unconstrained;
use tokio::time::timeout;

use crate::messages::{account, append, credentials, message, owed};
use crate::servers::{RedisFixture, RedisProcess};

fn millis(count: u32) -> NonZeroU32 {
    NonZeroU32::new(count).unwrap()
}

/// A primary with a replica, and a store that waits for it.
async fn pair(change: impl FnOnce(&mut RedisConfig)) -> RedisFixture {
    let primary = RedisProcess::durable(&[]);
    let replica = RedisProcess::replica_of(&primary).await;
    let mut config = RedisConfig {
        urls: vec![primary.url()],
        wait_ms: millis(200),
        ..RedisConfig::default()
    };
    change(&mut config);
    let fixture = RedisFixture::open(&config, vec![primary, replica]).await;
    assert_eq!(fixture.health(), Ok(()));
    fixture
}

/// The value of a counter or gauge in the rendered metrics.
fn metric(fixture: &RedisFixture, name: &str) -> u64 {
    let text = fixture.registry.render();
    let line = text
        .lines()
        .find(|line| line.contains(name) && !line.starts_with('#'))
        .unwrap();
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn killing_redis_during_appends_loses_and_duplicates_nothing() {
    // With `everysec`, Redis replies before it writes its file while a sync is running, so a kill may lose that write.
    let server = RedisProcess::durable(&[]);
    let config = RedisConfig {
        urls: vec![server.url()],
        durability: RedisDurability::Reply,
        ..RedisConfig::default()
    };
    let mut fixture = RedisFixture::open(&config, vec![server]).await;
    let romeo = account("romeo@montague.example");
    let (store, count) = (Arc::clone(&fixture.store), 3000);
    let appending = Handle::current().spawn(async move {
        let each =
            (0..count).map(|nth| append(&*store, message(&account("romeo@montague.example"), nth)));
        join_all(each).await
    });
    for _ in 0..2 {
        fixture.servers[0]
            .until("XLEN rookery:{romeo@montague.example}:rows", |answer| {
                answer != "int(0)"
            })
            .await;
        fixture.servers[0].kill();
        assert!(fixture.servers[0].run());
    }
    let ids: Result<Vec<_>, StoreError> = appending.await.unwrap().into_iter().collect();
    let ids = ids.unwrap();
    assert!(
        ids.is_sorted_by(|one, other| one < other),
        "ids are in request order"
    );
    let kept = fixture.read_owed(&romeo, None, 10_000).await.unwrap();
    assert_eq!(kept.iter().map(|row| row.id).collect::<Vec<_>>(), ids);
    assert!(metric(&fixture, "store_reconnects_total") >= 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn an_append_fails_without_the_replica_and_its_retry_is_deduplicated() {
    let mut fixture = pair(|config| config.retry_timeout_ms = millis(5000)).await;
    let romeo = account("romeo@montague.example");
    let first = append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    fixture.servers[1].kill();
    let refused = append(&*fixture.store, message(&romeo, 2))
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("0 of 1 replicas"), "{refused}");
    assert!(metric(&fixture, "store_degraded_writes_total") >= 1);
    assert!(fixture.servers[1].run());
    fixture.servers[0]
        .until("INFO", |info| info.contains("state=online"))
        .await;
    let second = append(&*fixture.store, message(&romeo, 2)).await.unwrap();
    assert!(first < second);
    assert_eq!(owed(&*fixture.store, &romeo).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn slow_replicas_are_awaited_without_reconnecting() {
    let fixture = pair(|config| config.wait_ms = millis(2000)).await;
    let romeo = account("romeo@montague.example");
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    fixture.servers[1].signal("-STOP");
    let (store, to) = (Arc::clone(&fixture.store), romeo.clone());
    let appending = Handle::current().spawn(async move { append(&*store, message(&to, 2)).await });
    while metric(&fixture, "store_degraded_writes_total") == 0 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    fixture.servers[1].signal("-CONT");
    appending.await.unwrap().unwrap();
    assert_eq!(metric(&fixture, "store_degraded_writes_total"), 1);
    assert_eq!(metric(&fixture, "store_reconnects_total"), 0);
}

/// Since Redis 7.2, `WAIT` covers another connection's write only if the waiting connection has written after it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_duplicate_waits_for_replicas_even_if_memory_is_full() {
    let fixture = pair(|config| config.retry_timeout_ms = millis(1000)).await;
    let romeo = account("romeo@montague.example");
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    fixture.servers[1].signal("-STOP");
    append(&*fixture.store, message(&romeo, 2))
        .await
        .unwrap_err();
    fixture.servers[0].ask("CONFIG SET maxmemory 1");
    let refused = append(&*fixture.store, message(&romeo, 2))
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("0 of 1 replicas"), "{refused}");
    fixture.servers[1].signal("-CONT");
    append(&*fixture.store, message(&romeo, 2)).await.unwrap();
    assert_eq!(owed(&*fixture.store, &romeo).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_retry_on_a_new_connection_still_waits_for_replicas() {
    let fixture = pair(|_| {}).await;
    let romeo = account("romeo@montague.example");
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    fixture.servers[1].signal("-STOP");
    let (store, to) = (Arc::clone(&fixture.store), romeo.clone());
    let mut appending =
        Handle::current().spawn(async move { append(&*store, message(&to, 2)).await });
    // Wait until the primary has stored the message, then kill the connection that wrote it.
    fixture.servers[0]
        .until("XLEN rookery:{romeo@montague.example}:rows", |answer| {
            answer == "int(2)"
        })
        .await;
    fixture.servers[0].ask("CLIENT KILL TYPE normal SKIPME yes");
    let early = timeout(Duration::from_millis(1500), &mut appending).await;
    assert!(early.is_err(), "the replica does not have it: {early:?}");
    fixture.servers[1].signal("-CONT");
    appending.await.unwrap().unwrap();
    assert_eq!(owed(&*fixture.store, &romeo).await, 2);
    assert!(metric(&fixture, "store_reconnects_total") >= 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn commands_resent_after_a_timeout_take_effect_once() {
    let server = RedisProcess::start(&[]);
    let config = RedisConfig {
        urls: vec![server.url()],
        durability: RedisDurability::Reply,
        response_timeout_ms: millis(200),
        connect_timeout_ms: millis(200),
        ..RedisConfig::default()
    };
    let fixture = RedisFixture::open(&config, vec![server]).await;
    let (romeo, juliet) = (
        account("romeo@montague.example"),
        account("juliet@capulet.example"),
    );
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    fixture.servers[0].signal("-STOP");
    let (store, to, other) = (Arc::clone(&fixture.store), romeo.clone(), juliet.clone());
    let work = Handle::current().spawn(async move {
        let appended = append(&*store, message(&to, 2)).await;
        (
            appended,
            store.create_accounts(vec![(other, credentials())]).await,
        )
    });
    // Let the commands time out and be resent several times.
    while metric(&fixture, "store_reconnects_total") < 2 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    fixture.servers[0].signal("-CONT");
    let (appended, created) = work.await.unwrap();
    appended.unwrap();
    assert_eq!(created, Ok(vec![rookery_storage::EntityCreateOutcome::New]));
    assert_eq!(owed(&*fixture.store, &romeo).await, 2);
    assert!(fixture.delete_account(&juliet).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_reply_may_exceed_the_client_librarys_default_timeout() {
    let fixture = RedisFixture::standalone().await;
    let romeo = account("romeo@montague.example");
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    fixture.servers[0].signal("-STOP");
    let (store, to) = (Arc::clone(&fixture.store), romeo.clone());
    let mut work = Handle::current().spawn(async move { append(&*store, message(&to, 2)).await });
    let early = timeout(Duration::from_millis(1200), &mut work).await;
    assert!(early.is_err());
    fixture.servers[0].signal("-CONT");
    work.await.unwrap().unwrap();
    assert_eq!(metric(&fixture, "store_reconnects_total"), 0);
    assert_eq!(owed(&*fixture.store, &romeo).await, 2);
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn reads_of_a_busy_thread_do_not_hold_up_other_reads() {
    let fixture = RedisFixture::standalone().await;
    let romeo = account("romeo@montague.example");
    let read = || unconstrained(fixture.store.account_exists(&romeo));
    let mut unattended: Vec<_> = (0..1000).map(|_| read()).collect();
    for read in &mut unattended {
        assert!(read.now_or_never().is_none());
    }
    let exists = timeout(Duration::from_secs(30), read()).await;
    assert!(!exists.unwrap().unwrap());
    assert!(join_all(unattended).await.iter().all(Result::is_ok));
    assert_eq!(metric(&fixture, "store_reconnects_total"), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_full_queue_delays_appends_and_rejects_other_writes() {
    let server = RedisProcess::start(&[]);
    let config = RedisConfig {
        urls: vec![server.url()],
        durability: RedisDurability::Reply,
        queue: NonZeroUsize::new(4).unwrap(),
        batch: NonZeroUsize::new(1).unwrap(),
        ..RedisConfig::default()
    };
    let fixture = RedisFixture::open(&config, vec![server]).await;
    let romeo = account("romeo@montague.example");
    fixture
        .create_accounts(vec![(romeo.clone(), credentials())])
        .await
        .unwrap();
    fixture.servers[0].signal("-STOP");
    let store = &fixture.store;
    let set = join_all((0..20).map(|_| store.set_credentials(&romeo, credentials())));
    let appends = join_all((0..20).map(|nth| append(&**store, message(&romeo, nth))));
    let resume = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        fixture.servers[0].signal("-CONT");
    };
    let (set, appended, ()) = futures_util::join!(set, appends, resume);
    let refused: Vec<_> = set.into_iter().filter_map(Result::err).collect();
    assert!(!refused.is_empty());
    let words = "the store is unavailable: too many operations wait for the store";
    assert!(
        refused.iter().all(|error| error.to_string() == words),
        "{refused:?}"
    );
    assert!(appended.iter().all(Result::is_ok), "{appended:?}");
    assert!(
        refused
            .iter()
            .all(|it| matches!(it, StoreError::Rejected(_)))
    );
    assert_eq!(metric(&fixture, "queue=\"writer\""), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn scripts_are_reloaded_after_a_script_flush() {
    let fixture = RedisFixture::standalone().await;
    let romeo = account("romeo@montague.example");
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    fixture.servers[0].ask("SCRIPT FLUSH");
    append(&*fixture.store, message(&romeo, 2)).await.unwrap();
    fixture.servers[0].ask("SCRIPT FLUSH");
    assert_eq!(owed(&*fixture.store, &romeo).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn closing_the_store_finishes_queued_writes_and_rejects_new_ones() {
    let fixture = RedisFixture::standalone().await;
    let romeo = account("romeo@montague.example");
    let store = &fixture.store;
    let appends = join_all((0..100).map(|nth| append(&**store, message(&romeo, nth))));
    let (appended, ()) = futures_util::join!(appends, store.close());
    for failed in appended.iter().filter_map(|it| it.as_ref().err()) {
        assert!(failed.to_string().contains("closed"), "{failed}");
    }
    let refused = append(&**store, message(&romeo, 100)).await.unwrap_err();
    assert!(refused.to_string().contains("closed"), "{refused}");
}
