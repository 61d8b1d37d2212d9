//! Reaching the server: outages, secrets from files, TLS and PgBouncer.

use std::fs;
use std::num::NonZeroUsize;

use futures_util::future::join_all;
use rookery_storage::message_log::{AppendOutcome, MessageLog};
use rookery_storage::{ClusterBootstrapStore, StoreError};
use rookery_storage_postgres::{PostgresConfig, PostgresTlsConfig};
use rookery_testkit::{Postgres, TestCertificateAuthority};

use crate::fixture::{
    Fixture, START, archived, config, impatient, message, open, pgbouncer, romeo, until_healthy,
    user,
};

#[tokio::test]
#[ignore = "cluster tier"]
async fn an_absent_server_gives_temporary_errors_until_it_returns() {
    let mut server = Postgres::start().unwrap();
    server.stop();
    let store = open(&impatient(config(&server))).await;
    for time in [START, START + 1] {
        let refused = store.append(vec![message(&romeo(), time)]).await;
        assert!(
            matches!(refused, Err(StoreError::Unavailable(_))),
            "{refused:?}"
        );
        assert!(store.tail(&romeo()).await.is_err() && store.health().is_err());
        server.restart().unwrap();
        until_healthy(&store).await;
        while store.append(vec![message(&romeo(), time)]).await.is_err() {}
        server.stop();
    }
    server.restart().unwrap();
    assert_eq!(
        archived(&*open(&config(&server)).await, &romeo()).await,
        [START, START + 1]
    );
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn appends_keep_their_order_while_the_queue_is_full_and_closing_writes_them() {
    let fixture = Fixture::new().await;
    let config = PostgresConfig {
        queue: NonZeroUsize::new(3).unwrap(),
        ..config(&fixture.server)
    };
    let store = open(&config).await;
    let appends = (0..300).map(|it| store.append(vec![message(&romeo(), START + it)]));
    for outcome in join_all(appends).await {
        assert!(
            matches!(outcome.as_deref(), Ok([AppendOutcome::Stored(_)])),
            "{outcome:?}"
        );
    }
    let (last, ()) =
        tokio::join!(biased; store.append(vec![message(&romeo(), START + 300)]), store.close());
    last.unwrap();
    assert!(matches!(
        store.tail(&romeo()).await,
        Err(StoreError::Rejected(_))
    ));
    assert!(matches!(
        store.append(vec![message(&romeo(), START)]).await,
        Err(StoreError::Rejected(_))
    ));
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn a_rotated_password_is_read_from_its_file_and_never_shown() {
    let mut server = Postgres::start().unwrap();
    server
        .write_file(
            "pg_hba.conf",
            "host all postgres all trust\nhost all all all scram-sha-256\n",
        )
        .unwrap();
    server
        .sql("ALTER ROLE rookery PASSWORD 'p@ss/word'")
        .unwrap();
    server.restart().unwrap();
    let (password, url) = (
        server.directory().join("password"),
        server.directory().join("url"),
    );
    fs::write(&password, "outdated\n").unwrap();
    fs::write(
        &url,
        server.url().replace("rookery@", "rookery:p%40ss%2Fword@"),
    )
    .unwrap();
    let store = open(&PostgresConfig {
        password_file: Some(password.clone()),
        ..config(&server)
    })
    .await;
    let fault = store.health().unwrap_err().to_string();
    assert!(
        fault.contains("password authentication failed") && !fault.contains("outdated"),
        "{fault}"
    );
    fs::write(&password, "\u{feff}p@ss/word\r\n").unwrap();
    until_healthy(&store).await;
    let store = open(&PostgresConfig {
        url: PostgresConfig::default().url,
        url_file: Some(url),
        ..config(&server)
    })
    .await;
    store.claim("name", "value").await.unwrap();
    assert!(!format!("{store:?}").contains("ss/word"));
}

/// Restarts the server as `db.example`, for clients with a certificate only.
fn require_tls(server: &mut Postgres, authority: &TestCertificateAuthority) {
    let own = authority.issue("db.example").unwrap();
    server.write_file("server.crt", &own.certificate).unwrap();
    server.write_file("server.key", &own.key).unwrap();
    server.write_file("ca.crt", &authority.pem()).unwrap();
    server
        .sql("ALTER SYSTEM SET ssl = on; ALTER SYSTEM SET ssl_ca_file = 'ca.crt'")
        .unwrap();
    server
        .write_file(
            "pg_hba.conf",
            "hostssl all all all trust clientcert=verify-ca\n",
        )
        .unwrap();
    server.restart().unwrap();
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn tls_verifies_the_authority_and_the_name_and_never_falls_back() {
    let mut server = Postgres::start().unwrap();
    let (directory, port) = (tempfile::tempdir().unwrap(), server.address.port());
    let file = |name: &str, content: &str| {
        fs::write(directory.path().join(name), content).unwrap();
        Some(directory.path().join(name))
    };
    let authority = TestCertificateAuthority::new("database").unwrap();
    let client = authority.issue("rookery").unwrap();
    let tls = PostgresTlsConfig {
        ca: file("ca", &authority.pem()),
        certificate: file("certificate", &client.certificate),
        key: file("key", &client.key),
    };
    let base = config(&server);
    let fault = async |host: &str, tls: PostgresTlsConfig| {
        let url = format!(
            "postgresql://rookery@{host}:{port}/rookery?sslmode=require&hostaddr=127.0.0.1"
        );
        let store = open(&PostgresConfig {
            url,
            tls,
            ..base.clone()
        })
        .await;
        store
            .health()
            .map_or_else(|fault| fault.to_string(), |()| "none".to_owned())
    };
    let found = fault("db.example", tls.clone()).await;
    assert!(found.contains("does not support TLS"), "{found}");

    require_tls(&mut server, &authority);
    let other = file(
        "other",
        &TestCertificateAuthority::new("other").unwrap().pem(),
    );
    let anonymous = PostgresTlsConfig {
        certificate: None,
        key: None,
        ..tls.clone()
    };
    for (host, tls, expected) in [
        ("db.example", tls.clone(), "none"),
        ("other.example", tls.clone(), "not valid for name"),
        (
            "db.example",
            PostgresTlsConfig { ca: other, ..tls },
            "UnknownIssuer",
        ),
        ("db.example", anonymous, "client certificate"),
    ] {
        let found = fault(host, tls).await;
        assert!(found.contains(expected), "{found}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn everything_works_through_pgbouncer_in_transaction_mode() {
    let server = Postgres::start().unwrap();
    server
        .sql("ALTER ROLE rookery SET synchronous_commit = off")
        .unwrap();
    let (_pooler, url) = pgbouncer(&server, "");
    let config = PostgresConfig {
        url,
        ..PostgresConfig::default()
    };
    let _standby = server.add_synchronous_standby().unwrap();
    let stores = join_all((0..3).map(|_| open(&config))).await;
    join_all(stores.iter().map(|store| until_healthy(store))).await;
    let run = async |(seed, store)| crate::model::compare_with_memory(store, seed, 8).await;
    join_all((0..).zip(stores.iter().map(|store| &**store)).map(run)).await;
    stores[0].maintain().await.unwrap();
    assert!(stores.iter().all(|store| store.lost_writes() == 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn all_kinds_of_work_share_the_connections_that_the_role_may_have() {
    let server = Postgres::start().unwrap();
    server.sql("ALTER ROLE rookery CONNECTION LIMIT 2").unwrap();
    let many = NonZeroUsize::new(16).unwrap();
    let store = open(&PostgresConfig {
        read_connections: many,
        write_connections: many,
        ..config(&server)
    })
    .await;
    let work = async |number| {
        let account = user(number);
        store.tail(&account).await.unwrap();
        store.open(&account, 0).await.unwrap();
        store.append(vec![message(&account, START)]).await.unwrap();
    };
    join_all((0..50).map(work)).await;
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn idle_stores_leave_connections_for_further_ones() {
    let mut server = Postgres::start().unwrap();
    server.sql("ALTER SYSTEM SET max_connections = 16").unwrap();
    server.stop();
    server.restart().unwrap();
    let mut stores = Vec::new();
    // Each has a connection for its health checks, and would keep at least one more.
    for _ in 0..9 {
        let store = open(&config(&server)).await;
        until_healthy(&store).await;
        let users: Vec<_> = (0..30).map(user).collect();
        for tail in join_all(users.iter().map(|it| store.tail(it))).await {
            tail.unwrap();
        }
        stores.push(store);
    }
}
