//! No write is acknowledged before the synchronous standby has it, and none is lost or repeated in a failover.
#![expect(
    clippy::disallowed_methods,
    reason = "writes must go on while the test blocks on the servers"
)]

use std::num::NonZeroU32;
use std::process::Command;
use std::sync::Arc;

use rookery_storage::message_log::{AppendOutcome, MessageLog};
use rookery_storage::{
    AccountStore, ClusterBootstrapStore, EntityCreateOutcome, OpenForWritingResult,
    StoredEntityKind, WriteFencingToken,
};
use rookery_storage_postgres::{PostgresConfig, PostgresDurability, PostgresStore};
use rookery_testkit::Postgres;

use crate::fixture::{
    Fixture, START, archived, config, impatient, message, open, romeo, until_healthy,
};

const WAITING: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

/// A primary, its standby, and a store that lists the standby first.
async fn replicated() -> (Postgres, Postgres, Arc<PostgresStore>) {
    let primary = Postgres::start().unwrap();
    let standby = primary.add_synchronous_standby().unwrap();
    let config = PostgresConfig {
        url: format!(
            "postgresql://rookery@{},{}/rookery",
            standby.address, primary.address
        ),
        retry_timeout_ms: NonZeroU32::new(60_000).unwrap(),
        ..PostgresConfig::default()
    };
    let store = open(&config).await;
    store.health().unwrap();
    (primary, standby, store)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn without_a_standby_writes_are_refused_and_reads_continue() {
    let fixture = Fixture::new().await;
    let config = PostgresConfig {
        durability: PostgresDurability::Failover,
        ..impatient(config(&fixture.server))
    };
    let store = open(&config).await;
    let fault = store.health().unwrap_err().to_string();
    assert!(
        fault.contains("synchronous_standby_names is empty"),
        "{fault}"
    );
    store.claim("name", "value").await.unwrap_err();
    let missing = romeo();
    let opened = store.open_with_state(&missing, WriteFencingToken::at(1), &[]);
    assert!(matches!(
        opened.unwrap().await,
        Ok(OpenForWritingResult::Missing)
    ));
    let mut standby = fixture.server.add_synchronous_standby().unwrap();
    until_healthy(&store).await;
    standby.stop();
    fixture
        .server
        .wait_for("SELECT count(*) = 0 FROM pg_stat_replication")
        .unwrap();
    store.claim("name", "value").await.unwrap_err();
    assert_eq!(store.claimed("name").await, Ok(None));
    assert_eq!(fixture.sql(&format!("SELECT count(*) {WAITING}")), "0");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_stalled_commit_is_a_fault_and_is_not_acknowledged_when_the_standby_is_unlisted() {
    unlist_the_standby_during_a_commit().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_role_that_cannot_see_the_standbys_gets_no_write_acknowledged() {
    let primary = Postgres::start().unwrap();
    let _standby = primary.add_synchronous_standby().unwrap();
    let with = |durability| PostgresConfig {
        durability,
        ..impatient(config(&primary))
    };
    let running = open(&with(PostgresDurability::Failover)).await;
    primary.sql("REVOKE pg_monitor FROM rookery").unwrap();
    // Even before the health check has noticed.
    running.claim("at once", "value").await.unwrap_err();
    let starting = open(&with(PostgresDurability::Failover)).await;
    assert!(
        starting
            .unsafe_setting()
            .unwrap()
            .contains("GRANT pg_monitor")
    );
    starting.claim("name", "value").await.unwrap_err();
    assert_eq!(starting.claimed("name").await, Ok(None));
    let trusting = open(&with(PostgresDurability::Service)).await;
    trusting.claim("chosen", "value").await.unwrap();
    primary.sql("GRANT pg_monitor TO rookery").unwrap();
    until_healthy(&starting).await;
    assert_eq!(starting.unsafe_setting(), None);
}

/// PostgreSQL makes commits wait only once its checkpointer has loaded the setting, which a long checkpoint delays.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_commit_that_did_not_wait_is_acknowledged_only_when_the_named_standbys_have_it() {
    let (primary, _other, store) = replicated().await;
    let mut standby = primary.base_backup().unwrap();
    standby.restart().unwrap();
    let source = format!(
        "postgresql://postgres@{}/?application_name=named",
        primary.address
    );
    standby.set("primary_conninfo", &source).unwrap();
    store.append(vec![message(&romeo(), START)]).await.unwrap();
    primary.set("synchronous_standby_names", "").unwrap();
    let checkpointer = "CHECKPOINT; CHECKPOINT; SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'";
    let checkpointer = primary.sql(checkpointer).unwrap();
    assert!(
        Command::new("kill")
            .args(["-STOP", &checkpointer])
            .status()
            .unwrap()
            .success()
    );

    // The other standby has each write, which is not enough with any of these settings.
    let settings = [
        "named",
        "named, walreceiver",
        "ANY 2 (named, walreceiver)",
        "2(*)",
    ];
    for (time, names) in (START + 1..).zip(settings) {
        primary.set("synchronous_standby_names", names).unwrap();
        let is_named = "SELECT count(*) = 1 FROM pg_stat_replication
            WHERE application_name = 'named' AND sync_state IN ('sync', 'quorum')";
        primary.wait_for(is_named).unwrap();
        standby.signal("STOP").unwrap();
        let writer = Arc::clone(&store);
        let append =
            tokio::spawn(async move { writer.append(vec![message(&romeo(), time)]).await });
        let is_committed =
            format!("SELECT count(*) = 1 FROM rookery.archive WHERE received = {time}");
        primary.wait_for(&is_committed).unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        assert!(!append.is_finished(), "{names}");
        standby.signal("CONT").unwrap();
        append.await.unwrap().unwrap();
    }
}

async fn unlist_the_standby_during_a_commit() {
    let (primary, standby, store) = replicated().await;
    store.append(vec![message(&romeo(), START)]).await.unwrap();
    standby.signal("STOP").unwrap();
    let (row, writer) = (message(&romeo(), START + 1), Arc::clone(&store));
    let append = tokio::spawn(async move { writer.append(vec![row]).await });
    let until_fault = async |text: &str| {
        while !store
            .health()
            .is_err_and(|fault| fault.to_string().contains(text))
        {
            assert!(!append.is_finished(), "before the fault \"{text}\"");
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    until_fault("storing messages takes more than").await;
    let names = primary.sql("SHOW synchronous_standby_names").unwrap();
    primary.set("synchronous_standby_names", "").unwrap();
    primary
        .wait_for(&format!("SELECT count(*) = 0 {WAITING}"))
        .unwrap();
    until_fault("synchronous_standby_names is empty").await;
    assert!(!append.is_finished());
    standby.signal("CONT").unwrap();
    primary.set("synchronous_standby_names", &names).unwrap();
    append.await.unwrap().unwrap();
    assert_eq!(archived(&*store, &romeo()).await, [START, START + 1]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_retry_of_a_cancelled_commit_waits_for_the_standby_too() {
    let (primary, standby, store) = replicated().await;
    store.append(vec![message(&romeo(), START)]).await.unwrap();
    // Neither setting may weaken the store's commits.
    primary.set("synchronous_commit", "off").unwrap();
    primary.set("client_min_messages", "error").unwrap();
    standby.signal("STOP").unwrap();
    let (row, room) = (
        message(&romeo(), START + 1),
        (romeo(), StoredEntityKind::Room),
    );
    let (id, stores) = (row.id, (Arc::clone(&store), Arc::clone(&store)));
    let append = tokio::spawn(async move { stores.0.append(vec![row]).await });
    let create = tokio::spawn(async move { stores.1.create_entities(vec![room]).await });
    for end in [
        "pg_cancel_backend",
        "pg_terminate_backend",
        "pg_cancel_backend",
    ] {
        primary
            .wait_for(&format!("SELECT count(*) = 2 {WAITING}"))
            .unwrap();
        let since = primary.sql(&format!(
            "SELECT now() WHERE (SELECT bool_and({end}(pid)) {WAITING})"
        ));
        let retries = format!(
            "SELECT count(*) = 2 {WAITING} AND query_start > '{}'",
            since.unwrap()
        );
        primary.wait_for(&retries).unwrap();
        // The primary has committed both writes, but neither is acknowledged.
        assert_eq!(archived(&*store, &romeo()).await, [START, START + 1]);
        assert!(!append.is_finished() && !create.is_finished());
    }
    standby.signal("CONT").unwrap();
    assert_eq!(append.await.unwrap(), Ok(vec![AppendOutcome::Stored(id)]));
    assert_eq!(create.await.unwrap(), Ok(vec![EntityCreateOutcome::New]));
}

/// Appends messages while the primary gets `signal` and the standby takes over.
async fn survives_failover(signal: &str) {
    let (primary, standby, store) = replicated().await;
    let writer = Arc::clone(&store);
    let (stop, mut stopped) = tokio::sync::oneshot::channel::<()>();
    let load = tokio::spawn(async move {
        let mut acknowledged = Vec::new();
        for time in START.. {
            let (is_last, row) = (stopped.try_recv().is_ok(), message(&romeo(), time));
            let stored = vec![AppendOutcome::Stored(row.id)];
            assert_eq!(writer.append(vec![row]).await, Ok(stored));
            acknowledged.push(time);
            if is_last {
                break;
            }
        }
        acknowledged
    });
    primary
        .wait_for("SELECT count(*) > 50 FROM rookery.archive")
        .unwrap();
    primary.signal(signal).unwrap();
    standby.promote().unwrap();
    let _next_standby = standby.add_synchronous_standby().unwrap();
    stop.send(()).unwrap();
    let acknowledged = load.await.unwrap();
    assert_eq!(archived(&*store, &romeo()).await, acknowledged);
    until_healthy(&store).await;
    assert_eq!(store.lost_writes(), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn no_message_is_lost_or_repeated_when_the_primary_is_killed() {
    survives_failover("KILL").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn no_message_is_lost_or_repeated_when_the_primary_freezes() {
    survives_failover("STOP").await;
}
