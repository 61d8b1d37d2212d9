//! PostgreSQL as managed services offer it: without a superuser, and with their settings and limits.

use std::time::Duration;

use rookery_storage::message_log::{AppendOutcome, MessageLog};
use rookery_storage_postgres::{PostgresConfig, PostgresDurability, PostgresStore};
use rookery_telemetry::MetricRegistry;
use rookery_testkit::Postgres;

use crate::fixture::{Fixture, START, archived, config, hold, message, open, romeo};
use crate::model::compare_with_memory;

const MANUAL: &str = include_str!("../../../../../docs/operations/postgres.md");

#[tokio::test]
#[ignore = "cluster tier"]
async fn an_administrator_who_is_no_superuser_can_follow_the_manual() {
    let server = Postgres::start().unwrap();
    let (_, rest) = MANUAL.split_once("```sql\n").unwrap();
    let setup = rest.split_once("```").unwrap().0.replace("rookery", "chat");
    let administrator = "CREATE ROLE master CREATEROLE CREATEDB; SET SESSION AUTHORIZATION master";
    server.sql(&format!("{administrator}; {setup}")).unwrap();
    let store = open(&PostgresConfig {
        url: server.url().replace("rookery", "chat"),
        ..config(&server)
    })
    .await;
    store.append(vec![message(&romeo(), START)]).await.unwrap();
}

/// Neon's storage confirms commits in the way of a standby, and the server itself syncs nothing.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_service_may_turn_fsync_off_and_its_confirmation_is_awaited() {
    let server = Postgres::start().unwrap();
    let storage = server.add_synchronous_standby().unwrap();
    server.set("fsync", "off").unwrap();
    server.set("synchronous_commit", "local").unwrap();
    let fault = open(&config(&server)).await.health().unwrap_err();
    assert!(fault.to_string().contains("\"service\""), "{fault}");
    let store = open(&PostgresConfig {
        durability: PostgresDurability::Service,
        ..config(&server)
    })
    .await;
    store.append(vec![message(&romeo(), START)]).await.unwrap();
    storage.signal("STOP").unwrap();
    let mut append = Box::pin(store.append(vec![message(&romeo(), START + 1)]));
    let early = tokio::time::timeout(Duration::from_secs(1), &mut append).await;
    assert!(early.is_err(), "{early:?}");
    storage.signal("CONT").unwrap();
    append.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_standby_is_outdated_unless_it_replays_or_is_a_reader_of_shared_storage() {
    let mut primary = Postgres::start().unwrap();
    open(&config(&primary)).await.close().await;
    let standby = primary.add_synchronous_standby().unwrap();
    let (config, registry) = (config(&standby), MetricRegistry::new());
    let (searchable, runtime) = (
        [""; 0].into_iter().collect(),
        tokio::runtime::Handle::current(),
    );
    let store = PostgresStore::open_read_only(&config, searchable, runtime, &registry);
    let store = store.await.unwrap();
    assert_eq!(store.is_detached_standby().await, Ok(false));
    standby.sql("SELECT pg_wal_replay_pause()").unwrap();
    assert_eq!(store.is_detached_standby().await, Ok(true));
    standby.sql("SELECT pg_wal_replay_resume()").unwrap();

    // Aurora has no WAL receiver, and refuses this view.
    let refuse = "SET allow_system_table_mods = on; ALTER VIEW pg_stat_wal_receiver RENAME TO former;
        CREATE FUNCTION public.refuse() RETURNS integer LANGUAGE plpgsql AS $$ BEGIN RAISE feature_not_supported; END $$;
        CREATE VIEW pg_catalog.pg_stat_wal_receiver AS SELECT FROM public.refuse();
        GRANT SELECT ON pg_catalog.pg_stat_wal_receiver TO PUBLIC; CREATE TABLE public.replayed ()";
    primary.sql(refuse).unwrap();
    standby
        .wait_for("SELECT to_regclass('public.replayed') IS NOT NULL")
        .unwrap();
    primary.stop();
    assert_eq!(store.is_detached_standby().await, Ok(false));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn no_timeout_of_the_server_fails_a_message() {
    let fixture = Fixture::new().await;
    fixture
        .append(vec![message(&romeo(), START)])
        .await
        .unwrap();
    fixture.close().await;
    // Every limit that this version of PostgreSQL has, such as transaction_timeout from 17.
    let limits = fixture.sql(
        "SELECT name FROM pg_settings WHERE name LIKE '%timeout' AND category LIKE '%Statement%'",
    );
    assert!(limits.contains("statement_timeout"), "{limits}");
    for (time, limit) in (START + 1..).zip(limits.lines()) {
        fixture.sql(&format!(
            "ALTER ROLE rookery RESET ALL; ALTER ROLE rookery SET {limit} = '500ms'"
        ));
        let store = open(&config(&fixture.server)).await;
        let lock = hold(&fixture.server, "LOCK rookery.archive");
        let row = message(&romeo(), time);
        let stored = Ok(vec![AppendOutcome::Stored(row.id)]);
        let release = async {
            tokio::time::sleep(Duration::from_millis(1200)).await;
            drop(lock);
        };
        let (appended, ()) = tokio::join!(store.append(vec![row]), release);
        assert_eq!(appended, stored, "{limit}");
        assert_eq!(
            archived(&*store, &romeo()).await,
            (START..=time).collect::<Vec<_>>()
        );
        store.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn settings_that_change_how_sql_is_read_change_no_result() {
    let server = Postgres::start().unwrap();
    let standby = server.add_synchronous_standby().unwrap();
    let source = format!(
        "postgresql://postgres@{}/?application_name=standby",
        server.address
    );
    standby.set("primary_conninfo", &source).unwrap();
    server.set("synchronous_standby_names", "standby").unwrap();
    server
        .wait_for("SELECT count(*) = 1 FROM pg_stat_replication WHERE sync_state = 'sync'")
        .unwrap();
    for setting in [
        "standard_conforming_strings = off",
        "array_nulls = off",
        "transform_null_equals = on",
        "quote_all_identifiers = on",
        "bytea_output = escape",
        "datestyle = 'German'",
        "intervalstyle = sql_standard",
        "timezone = -11",
        "search_path = ''",
    ] {
        server
            .sql(&format!("ALTER ROLE rookery SET {setting}"))
            .unwrap();
    }
    let store = open(&PostgresConfig {
        durability: PostgresDurability::Failover,
        ..config(&server)
    })
    .await;
    store.health().unwrap();
    compare_with_memory(&store, 2, 8).await;
    store.maintain().await.unwrap();
    let escaping = "SELECT proname FROM pg_proc WHERE pronamespace = 'rookery'::regnamespace AND strpos(prosrc, chr(92)) > 0";
    assert_eq!(server.sql(escaping).unwrap(), "");
}
