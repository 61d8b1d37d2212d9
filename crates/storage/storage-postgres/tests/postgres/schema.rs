//! Migrations: by the nodes themselves, or by a database administrator.

use futures_util::future::join_all;
use rookery_storage::message_log::{MessageLog, MessageRetention};
use rookery_storage_postgres::{SCHEMA_VERSION, schema_script};
use rookery_testkit::Postgres;

use crate::fixture::{DAY, Fixture, START, archived, config, message, open, romeo, until_healthy};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn nodes_that_start_together_migrate_once() {
    let server = Postgres::start().unwrap();
    server
        .set("default_transaction_isolation", "serializable")
        .unwrap();
    let config = config(&server);
    for store in join_all((0..6).map(|_| open(&config))).await {
        assert_eq!(store.health(), Ok(()));
    }
    let versions = server
        .sql("SELECT count(*) FROM rookery.schema_versions")
        .unwrap();
    assert_eq!(versions, SCHEMA_VERSION.to_string());
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn a_role_that_owns_nothing_works_once_an_administrator_has_applied_the_schema() {
    let server = Postgres::start().unwrap();
    server
        .sql("CREATE ROLE dba; ALTER DATABASE rookery OWNER TO dba")
        .unwrap();
    let store = open(&config(&server)).await;
    let fault = store.health().unwrap_err().to_string();
    assert!(fault.contains("rookery store schema --after 0"), "{fault}");

    // The grants are those of the manual.
    let grants = "GRANT USAGE ON SCHEMA rookery TO rookery;
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA rookery TO rookery;";
    server
        .sql(&format!("SET ROLE dba; {} {grants}", schema_script(0)))
        .unwrap();
    until_healthy(&store).await;
    store.append(vec![message(&romeo(), START)]).await.unwrap();
    assert_eq!(archived(&*store, &romeo()).await, [START]);
    let retention = MessageRetention {
        max_archived_age: 0,
        ..MessageRetention::forever(START + DAY)
    };
    store.trim(&romeo(), retention, 10).await.unwrap();
    store.maintain().await.unwrap();
    assert_eq!(
        server.sql("SELECT count(*) FROM rookery.archive").unwrap(),
        "0"
    );
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn a_newer_schema_stops_a_starting_node_but_not_a_running_one() {
    let mut fixture = Fixture::new().await;
    fixture.sql("INSERT INTO rookery.schema_versions VALUES (1000)");
    let fault = open(&config(&fixture.server)).await.health().unwrap_err();
    assert!(fault.to_string().contains("version 1000"), "{fault}");
    fixture.server.restart().unwrap();
    fixture
        .append(vec![message(&romeo(), START)])
        .await
        .unwrap();
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn a_running_node_creates_a_dropped_schema_again() {
    let fixture = Fixture::new().await;
    fixture.sql("DROP SCHEMA rookery CASCADE");
    let append = async || fixture.append(vec![message(&romeo(), START)]).await;
    for _ in 0..600 {
        if append().await.is_ok() {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert_eq!(archived(&*fixture, &romeo()).await, [START]);
}
