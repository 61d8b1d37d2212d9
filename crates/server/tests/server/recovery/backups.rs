//! Dated backups, and commands beside an invalid configuration.

use std::fs;

use rookery_testkit::Server;

use super::fixture::{add_contact, chat, configure, done, options, refused, run};

const LAST_BACKUP: &str = "rookery_backup_last_success_timestamp_seconds";

#[tokio::test(flavor = "multi_thread")]
async fn generations_are_pruned_by_series_and_the_latest_is_restored() {
    let folder = tempfile::tempdir().unwrap();
    let setting = format!("[backup]\ndirectory = '{}'\n", folder.path().display());
    let mut server = Server::start(options(&setting)).await.unwrap();
    assert_eq!(server.metric(LAST_BACKUP).await.unwrap(), Some(0.0));
    let old = ["weekly-20200101", "daily-20200102", "daily-20200103"];
    let old = old.map(|it| format!("{it}T000000Z.backup"));
    for name in &old {
        fs::write(folder.path().join(name), "old").unwrap();
    }
    let create = ["backup", "create", "--series", "daily", "--keep", "2"];
    let printed = done(&server, &create);
    let new = printed.split(':').next().unwrap();
    let listed = done(&server, &["backup", "list"]);
    assert_eq!(listed.lines().collect::<Vec<_>>(), [&old[0], &old[2], new]);
    let recorded = fs::metadata(server.data().join("last-backup")).unwrap();
    let recorded = u32::try_from(std::os::unix::fs::MetadataExt::mtime(&recorded)).unwrap();
    server
        .until_metric(LAST_BACKUP, recorded.into())
        .await
        .unwrap();

    server.terminate().await.unwrap();
    fs::remove_dir_all(server.data()).unwrap();
    server.restart().await.unwrap();
    refused(&server, &create, "the store has no accounts");
    done(
        &server,
        &[
            "user",
            "add",
            "admin@localhost",
            "--password",
            "secret-admin",
        ],
    );
    refused(&server, &create, "another installation");
    done(&server, &["user", "delete", "admin@localhost"]);
    assert_eq!(done(&server, &["backup", "list"]), listed);
    server.terminate().await.unwrap();
    refused(
        &server,
        &["backup", "restore", "--from", "hourly"],
        "there is no backup",
    );
    refused(
        &server,
        &["backup", "verify", "--from", "weekly"],
        "not a backup",
    );
    let restore = ["backup", "restore", "--from", "latest", "--if-empty"];
    assert!(done(&server, &restore).contains("accounts: 2"));
    server.restart().await.unwrap();
    assert!(done(&server, &restore).contains("nothing was restored"));
    chat(&server, &server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_trust_the_development_certificate_after_a_restore() {
    let mut server = Server::start(options("")).await.unwrap();
    let (backup, trust) = (
        server.directory().join("backup"),
        server.trust(&[]).unwrap(),
    );
    done(&server, &["backup", "create", backup.to_str().unwrap()]);
    server.terminate().await.unwrap();
    fs::remove_dir_all(server.data()).unwrap();
    // The new installation has a CA of its own.
    server.restart().await.unwrap();
    server.terminate().await.unwrap();
    done(&server, &["backup", "restore", backup.to_str().unwrap()]);
    server.restart().await.unwrap();
    let mut client = rookery_testkit::Client::connect(server.c2s).await.unwrap();
    client.open("localhost").await.unwrap();
    client.start_tls(&trust, "localhost").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_loss_of_any_kind_of_data_is_noticed() {
    let server = Server::start(options("")).await.unwrap();
    let backup = server.directory().join("backup");
    let create = ["backup", "create", backup.to_str().unwrap()];
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    add_contact(&mut alice, "carol").await;
    let card = "<iq type='set' id='v'><vCard xmlns='vcard-temp'><FN>Alice</FN></vCard></iq>";
    alice.ask("v", card).await.unwrap();
    alice.tell("alice@localhost", "note").await.unwrap();
    alice.ping("alice@localhost").await.unwrap();
    done(&server, &create);
    assert!(!done(&server, &create).contains("large loss"));
    done(&server, &["user", "delete", "alice@localhost"]);
    let printed = done(&server, &create);
    for kind in ["contacts", "vcard records", "messages of accounts"] {
        assert!(printed.contains(&format!("{kind}: 1, now 0")), "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_work_with_a_warning_beside_settings_that_they_do_not_need() {
    let mut server = Server::start(options("")).await.unwrap();
    let valid = fs::read_to_string(server.directory().join("rookery.toml")).unwrap();
    let backup = server.directory().join("backup");
    let create = ["backup", "create", backup.to_str().unwrap()];
    for (mistake, allows_backup) in [
        ("[cluster]\nfailure_timeout_seconds = 600", true),
        ("[[admin.token]]\nexpires = 2030-01-31", true),
        ("[limits]\nunknown = 1", true),
        ("[store]\nkind = 'postgress'", false),
        ("[stoer]\nkind = 'postgres'", false),
        ("[limits\n", false),
    ] {
        configure(&server, |_| format!("{valid}\n{mistake}\n"));
        for command in ["check ready", "node health", "user list localhost"] {
            let printed = done(&server, &command.split(' ').collect::<Vec<_>>());
            assert!(
                printed.contains("warning: no server can start"),
                "{printed}"
            );
        }
        let (code, text) = run(&server, &create);
        assert_eq!(code, if allows_backup { 0 } else { 2 }, "{mistake}: {text}");
        assert_eq!(run(&server, &["config", "diff"]).0, 2);
    }
    // Without a server, a command would open the store with settings that may be wrong.
    server.terminate().await.unwrap();
    assert_eq!(run(&server, &["user", "list", "localhost"]).0, 2);
}
