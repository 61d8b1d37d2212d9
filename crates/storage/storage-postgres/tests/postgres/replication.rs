//! Other users of the write-ahead log: archivers, logical subscribers and standbys that run dumps.

use std::process::Stdio;

use rookery_storage::ClusterBootstrapStore;
use rookery_storage::message_log::MessageLog;
use rookery_storage_postgres::{PostgresConfig, PostgresDurability, connect_to};
use rookery_testkit::Postgres;

use crate::fixture::{
    Fixture, Process, START, config, impatient, message, open, romeo, until_fault, until_healthy,
};

fn receiver(primary: &Postgres, program: &str, arguments: &[&str]) -> Process {
    let mut command = primary.client(program).unwrap();
    command.args(arguments).current_dir(primary.directory());
    Process(
        command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    )
}

fn primary_with_slot_and_directory() -> Postgres {
    let mut primary = Postgres::start().unwrap();
    primary.sql("ALTER SYSTEM SET wal_level = logical").unwrap();
    primary.restart().unwrap();
    primary
        .sql("SELECT pg_create_logical_replication_slot('slot', 'test_decoding')")
        .unwrap();
    std::fs::create_dir(primary.directory().join("wal")).unwrap();
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o777);
    std::fs::set_permissions(primary.directory().join("wal"), mode).unwrap();
    primary
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn only_a_standby_confirms_a_commit() {
    let primary = primary_with_slot_and_directory();
    let mut standby = primary.add_synchronous_standby().unwrap();
    primary
        .set("synchronous_standby_names", "ANY 1 (*)")
        .unwrap();
    let patient = PostgresConfig {
        durability: PostgresDurability::Failover,
        ..config(&primary)
    };
    let (store, hasty) = (open(&patient).await, open(&impatient(patient)).await);
    store.claim("standby", "value").await.unwrap();

    standby.stop();
    let logical = ["--slot=slot", "--start", "--file=-"];
    let subscriber = receiver(&primary, "pg_recvlogical", &logical);
    until_fault(&hasty, "is not a standby").await;
    hasty.claim("subscriber", "value").await.unwrap_err();
    drop(subscriber);
    let archiver = receiver(
        &primary,
        "pg_receivewal",
        &["--synchronous", "--directory=wal"],
    );
    until_fault(&hasty, "\"pg_receivewal\" confirm").await;
    standby.restart().unwrap();
    primary
        .set(
            "synchronous_standby_names",
            "ANY 1 (\"WalReceiver\", other)",
        )
        .unwrap();
    store.claim("named", "value").await.unwrap();
    drop(archiver);

    Box::pin(wait_for_the_standby_itself(
        &primary,
        &mut standby,
        &store,
        &hasty,
    ))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_session_notices_each_change_of_the_receivers_at_once() {
    let primary = primary_with_slot_and_directory();
    let mut standby = primary.add_synchronous_standby().unwrap();
    primary.sql("REVOKE pg_monitor FROM rookery").unwrap();
    let (client, io) = connect_to(&primary.url()).await.unwrap().unwrap();
    let with_receivers = async |count: usize| {
        let connected = format!("SELECT count(*) = {count} FROM pg_stat_replication");
        primary.wait_for(&connected).unwrap();
        let query = "SELECT rookery.has_only_standbys() FROM pg_stat_clear_snapshot()";
        client
            .query_one(query, &[])
            .await
            .unwrap()
            .get::<_, bool>(0)
    };
    let _store = open(&config(&primary)).await;
    let checks = async {
        // The time stands still in a transaction, so the remembered answer does not expire.
        client.batch_execute("BEGIN").await.unwrap();
        assert!(with_receivers(1).await);
        let archiver = receiver(&primary, "pg_receivewal", &["--directory=wal"]);
        assert!(!with_receivers(2).await);
        drop(archiver);
        assert!(with_receivers(1).await);
        primary.set("synchronous_standby_names", "other").unwrap();
        assert!(!with_receivers(1).await);
        primary.set("synchronous_standby_names", "*").unwrap();
        assert!(with_receivers(1).await);
        standby.stop();
        assert!(!with_receivers(0).await);
    };
    tokio::select! {
        () = checks => {}
        () = io => panic!("the connection has ended"),
    }
}

/// An archiver's name does not matter.
async fn wait_for_the_standby_itself(
    primary: &Postgres,
    standby: &mut Postgres,
    store: &rookery_storage_postgres::PostgresStore,
    hasty: &rookery_storage_postgres::PostgresStore,
) {
    primary
        .set("synchronous_standby_names", "ANY 1 (*)")
        .unwrap();
    let url = format!(
        "--dbname=postgresql://postgres@{}/?application_name=standby-2",
        primary.address
    );
    let _archiver = receiver(
        primary,
        "pg_receivewal",
        &["--synchronous", "--directory=wal", &url],
    );
    let confirms =
        "SELECT count(*) = 1 FROM pg_stat_replication WHERE application_name = 'standby-2'
        AND sync_state = 'quorum'";
    primary.wait_for(confirms).unwrap();
    store.claim("both", "value").await.unwrap();
    standby.signal("STOP").unwrap();
    let write = store.claim("frozen", "value");
    tokio::time::timeout(std::time::Duration::from_secs(3), write)
        .await
        .unwrap_err();
    standby.stop();
    until_fault(hasty, "\"standby-2\" confirm").await;
    standby.restart().unwrap();
    until_healthy(store).await;
    store.claim("frozen", "value").await.unwrap();
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn every_table_can_be_published_and_none_is_truncated_by_vacuum() {
    let fixture = Fixture::new().await;
    fixture.sql("CREATE PUBLICATION upgrade FOR ALL TABLES");
    fixture
        .append(vec![message(&romeo(), START)])
        .await
        .unwrap();
    fixture.maintain().await.unwrap();
    let faulty = fixture.sql(
        "SELECT relname FROM pg_class WHERE relnamespace = 'rookery'::regnamespace AND relkind = 'r' AND (
            relreplident <> 'f' AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = pg_class.oid AND indisprimary)
            OR ('vacuum_truncate=off' = ANY (reloptions)) IS NOT TRUE)",
    );
    assert_eq!(faulty, "");
}
