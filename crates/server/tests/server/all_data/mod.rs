//! Backup, restore, account deletion and upgrade, each with every kind of stored data.

pub(crate) mod fixture;
mod releases;
mod reports;
mod subscriptions;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use rookery_backup::{BackupReader, RestoreScope, RestoreTarget, restore};
use rookery_stanza::BareJid;
use rookery_storage::backup::{AccountBackup, AccountExportStore};
use rookery_storage::kinds;
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::MemoryMessageLog;
use rookery_storage::{
    AccountRecordStore as _, AccountRecordUpdate, AccountRecordWrite, WriteFencingToken,
};
use rookery_storage_embedded::EmbeddedStore;
use rookery_telemetry::MetricRegistry;
use rookery_testkit::{Postgres, Redis, Server};

#[track_caller]
fn run(server: &Server, arguments: &[&str]) {
    let output = server.command(arguments).unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
}

pub(crate) fn back_up(server: &Server) -> PathBuf {
    let file = server.directory().join("backup");
    run(
        server,
        &["backup", "create", "--uploads", file.to_str().unwrap()],
    );
    file
}

/// The accounts, rooms and services in a backup.
pub(crate) async fn contents(file: &Path) -> Vec<AccountBackup> {
    let (store, log) = (MemoryStore::new(), MemoryMessageLog::new());
    let target = RestoreTarget {
        accounts: &store,
        logs: &log,
        put_accounts: &store,
        put_logs: &log,
        files: None,
    };
    let backup = BackupReader::open(File::open(file).unwrap()).unwrap();
    restore(backup, target, &RestoreScope::All, |_| ())
        .await
        .unwrap();
    let mut copies = Vec::new();
    for host in store.hosts().await.unwrap() {
        for account in store.accounts(&host, None, 100).await.unwrap() {
            copies.extend(store.account(&account).await.unwrap());
        }
    }
    copies
}

/// A stopped server into which `file` has been restored.
async fn restored(file: &Path, store: &str) -> Server {
    let mut server = Server::start(reports::options(store)).await.unwrap();
    server.terminate().await.unwrap();
    fs::remove_dir_all(server.data()).unwrap();
    run(&server, &["backup", "restore", file.to_str().unwrap()]);
    server
}

/// Writes the copy of a remote block list to a stopped server's store. The fixture has no server that could publish one.
async fn add_block_list_copy(server: &Server) {
    let (path, config) = (
        server.data().join("rookery.sqlite"),
        rookery_config::RookeryConfig::default(),
    );
    let store = EmbeddedStore::open(&path, &config.store.embedded, &MetricRegistry::new()).unwrap();
    let update = AccountRecordUpdate {
        account: BareJid::from_prepared("hosts.invalid"),
        writes: vec![AccountRecordWrite::Put {
            kind: "host.block_list",
            name: "lists.invalid/spam".to_owned(),
            value: b"\x08\x01\x12\x0e\x0a\x0cspam.invalid".to_vec(),
            terms: Vec::new(),
        }],
        limit: u64::MAX,
    };
    store
        .update_data(update, WriteFencingToken::NONE)
        .await
        .unwrap();
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn every_kind_of_record_is_in_the_fixture_and_survives_a_backup_through_every_store() {
    let (first, _alice) = reports::start("").await;
    let stopped = restored(&back_up(&first), "").await;
    add_block_list_copy(&stopped).await;
    let backup = back_up(&stopped);
    let expected = contents(&backup).await;
    let records = expected.iter().flat_map(|account| &account.data);
    let stored: BTreeSet<&str> = records.map(|it| it.record.kind.as_str()).collect();
    assert_eq!(stored, kinds::ALL.iter().copied().collect());

    let redis = Redis::start().unwrap();
    let mut in_redis = restored(&backup, &redis.configuration()).await;
    let backup = back_up(&in_redis);
    assert_eq!(contents(&backup).await, expected);
    let postgres = Postgres::start().unwrap();
    let mut in_postgres = restored(&backup, &postgres.configuration()).await;
    let backup = back_up(&in_postgres);
    assert_eq!(contents(&backup).await, expected);
    let mut embedded = restored(&backup, "").await;
    assert_eq!(contents(&back_up(&embedded)).await, expected);
    for server in [&mut in_redis, &mut in_postgres, &mut embedded] {
        server.restart().await.unwrap();
        check_everything(server).await;
        reports::check(server).await;
        reports::check_remains(server).await;
    }
}

/// Checks all the data of today's fixture. That confirms the undelivered messages, so it works once.
async fn check_everything(server: &Server) {
    fixture::check(server).await;
    assert!(fixture::has_upload(server).await);
    // The host's own records are in force, and are no account.
    let added = server
        .command(&[
            "user",
            "add",
            "former@localhost",
            "--password",
            Server::PASSWORD,
        ])
        .unwrap();
    assert!(String::from_utf8_lossy(&added.stderr).contains("reserved"));
    let listed = server.command(&["user", "list"]).unwrap().stdout;
    assert!(listed.starts_with(b"alice@localhost\n"));
    let tokens = server.command(&["token", "list"]).unwrap().stdout;
    assert!(String::from_utf8_lossy(&tokens).contains("helpdesk"));
    assert!(fixture::has_host(server));
    crate::import_logins::check(server).await;
    assert!(fixture::has_group(server).await);
    subscriptions::check(server).await;
}

async fn delete_alice(store: &str) {
    let (server, mut alice) = reports::start(store).await;
    run(&server, &["user", "delete", "alice@localhost"]);
    while alice.element().await.is_ok() {}
    assert!(!fixture::has_upload(&server).await);

    let list = server.directory().join("accounts");
    fs::write(&list, format!("alice@localhost {}", Server::PASSWORD)).unwrap();
    run(&server, &["user", "import", list.to_str().unwrap()]);
    assert!(!fixture::has_group(&server).await);
    assert!(!subscriptions::has_alice(&server).await);
    let mut successor = server.log_in("alice", "laptop").await.unwrap();
    for (probes, stays) in [
        (fixture::own_probes(), false),
        (fixture::shared_probes(), true),
    ] {
        for probe in probes {
            let answer = fixture::ask(&mut successor, probe.kind, probe.to, &probe.request).await;
            assert_eq!(
                answer.contains(probe.expected),
                stays,
                "{}: {answer}",
                probe.request
            );
        }
    }
    // An invited account becomes the inviter's contact at its first login. That must not happen
    // with a new account that has the deleted inviter's name.
    let mut newcomer = server.log_in("newcomer", "phone").await.unwrap();
    newcomer.become_available(0).await.unwrap();
    for (user, mut client) in [
        ("newcomer", newcomer),
        ("bob", server.log_in("bob", "phone").await.unwrap()),
    ] {
        let own = format!("{user}@localhost");
        let roster = fixture::ask(
            &mut client,
            "get",
            &own,
            "<query xmlns='jabber:iq:roster'/>",
        )
        .await;
        let grants = [
            "approved",
            "subscription='from'",
            "subscription='to'",
            "subscription='both'",
        ];
        assert!(
            !grants.iter().any(|it| roster.contains(it)),
            "{user}: {roster}"
        );
    }
    assert_no_record_of_alice(&server).await;
}

async fn assert_no_record_of_alice(server: &Server) {
    for account in contents(&back_up(server)).await {
        for record in &account.data {
            let is_successors = ["last_login", "revocation"].contains(&record.record.name.as_str());
            let is_own = account.account.as_str() == "alice@localhost" && !is_successors;
            let names_her = record.record.name.contains("alice@")
                || record.terms.iter().any(|(_, it)| it.contains("alice@"));
            // Reports and the tombstone outlive the account.
            let stays = ["host.report", "host.user_report", "host.deleted_name"]
                .contains(&&*record.record.kind);
            assert!(
                stays || !is_own && !names_her,
                "{}: {record:?}",
                account.account
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_account_inherits_no_data_in_the_embedded_store() {
    delete_alice("").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_recreated_account_inherits_no_data_in_redis() {
    let redis = Redis::start().unwrap();
    delete_alice(&redis.configuration()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_recreated_account_inherits_no_data_in_postgresql() {
    let postgres = Postgres::start().unwrap();
    delete_alice(&postgres.configuration()).await;
}

/// Runs `rookery store copy`, and returns its exit code and output.
fn copy(from: &Server, to: &Server) -> (Option<i32>, String) {
    let target = to.directory().join("rookery.toml");
    let output = from
        .command(&["store", "copy", "--to", target.to_str().unwrap()])
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code(), text.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn store_copy_moves_everything_through_every_store_and_continues_when_run_again() {
    let (mut source, _alice) = fixture::start(fixture::options("")).await;
    let (postgres, redis) = (Postgres::start().unwrap(), Redis::start().unwrap());
    for store in [
        postgres.configuration(),
        redis.configuration(),
        String::new(),
    ] {
        let mut target = Server::start(fixture::options(&store)).await.unwrap();
        let (code, text) = copy(&source, &target);
        assert!(code == Some(3) && text.contains("stop it first"), "{text}");
        source.terminate().await.unwrap();
        target.terminate().await.unwrap();
        fs::remove_dir_all(target.data()).unwrap();
        assert_eq!(copy(&source, &source).0, Some(2));

        let (code, text) = copy(&source, &target);
        assert!(
            code == Some(0) && text.contains("already in the target: 0\nequal in both"),
            "{text}"
        );
        if store.contains("postgres") {
            // An interrupted copy has some of an account's messages, but not the account.
            postgres
                .sql("DELETE FROM rookery.entities WHERE localpart = 'alice'")
                .unwrap();
            let (code, text) = copy(&source, &target);
            assert!(
                code == Some(0) && text.starts_with("copied: accounts, rooms and services: 1;"),
                "{text}"
            );
            postgres
                .sql("UPDATE rookery.archive SET received = received + 1")
                .unwrap();
            let (code, text) = copy(&source, &target);
            assert!(
                code == Some(3) && text.contains("alice@localhost"),
                "{text}"
            );
            postgres
                .sql("UPDATE rookery.archive SET received = received - 1")
                .unwrap();
        }
        let file = target.directory().join("rookery.toml");
        let again = source.command(&[
            "store",
            "copy",
            "--to",
            file.to_str().unwrap(),
            "--output",
            "json",
        ]);
        let answer: serde_json::Value = serde_json::from_slice(&again.unwrap().stdout).unwrap();
        assert!(
            answer["messages"].as_u64() > Some(0) && answer["missing"] == 0,
            "{answer}"
        );
        target.restart().await.unwrap();
        source = target;
    }
    fixture::check(&source).await;
    assert!(fixture::has_group(&source).await);
    subscriptions::check(&source).await;
}
