//! Restores that would restore nothing, and commands that would read a store which does not exist.

use std::fs;

use rookery_testkit::{Postgres, Redis, Server, ServerOptions, SharedStore};
use tokio::time::Instant;

use super::fixture::{
    backups_in, chat, configure, done, options, refused, reinstall, run, until_refusing,
    until_renewed, words,
};

const RESTORE: [&str; 5] = ["backup", "restore", "--from", "latest", "--if-empty"];

/// Backs up a server with a token and a stored host. Returns the backup's name.
async fn back_up(settings: &str) -> String {
    let old = Server::start(options(settings)).await.unwrap();
    done(&old, &words("token create backend --role admin"));
    done(&old, &words("host add shop.example"));
    let printed = done(&old, &["backup", "create"]);
    printed.split(':').next().unwrap().to_owned()
}

async fn restore_over_a_token(store: &str) {
    let folder = tempfile::tempdir().unwrap();
    let name = back_up(&backups_in(folder.path())).await;
    let new = ServerOptions {
        accounts: Vec::new(),
        ..options(&(backups_in(folder.path()) + store))
    };
    let mut server = Server::start(new).await.unwrap();
    done(&server, &words("token create oncall --role admin"));
    if store.is_empty() {
        server.terminate().await.unwrap();
    }
    let printed = done(&server, &RESTORE);
    for text in [
        &format!("restoring {name}, made at 2"),
        "localhost: accounts: 2",
        "replaces its tokens",
    ] {
        assert!(printed.contains(text), "{printed}");
    }
    if store.is_empty() {
        server.restart().await.unwrap();
    } else {
        until_renewed(&server).await;
    }
    chat(&server, &server).await;
    let tokens = done(&server, &["token", "list"]);
    assert!(
        tokens.contains("backend") && !tokens.contains("oncall"),
        "{tokens}"
    );
    done(&server, &words("host show shop.example"));
    // The job runs at each deployment, also after its backup has been pruned.
    for wanted in ["latest", &name, "manual-20200101T000000Z.backup"] {
        let again = done(
            &server,
            &["backup", "restore", "--if-empty", "--from", wanted],
        );
        assert!(
            again.contains(&name) && again.contains("nothing was restored"),
            "{again}"
        );
    }
    fs::remove_file(folder.path().join(name)).unwrap();
    refused(&server, &RESTORE, "there is no backup");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_does_not_keep_an_embedded_store_from_being_restored() {
    restore_over_a_token("").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_token_does_not_keep_a_shared_store_from_being_restored() {
    let store = SharedStore::start().unwrap();
    restore_over_a_token(&store.configuration()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_restores_nothing_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    back_up(&backups_in(folder.path())).await;
    let mut server = Server::start(options(&backups_in(folder.path())))
        .await
        .unwrap();
    refused(&server, &RESTORE, "another installation");
    server.terminate().await.unwrap();
    refused(
        &server,
        &words("backup restore --from latest --host typo.example"),
        "no such host",
    );

    reinstall(&server, &[]);
    done(&server, &words("user list localhost"));
    let empty = server.directory().join("empty");
    let file = empty.to_str().unwrap();
    done(&server, &["backup", "create", file]);
    reinstall(&server, &[]);
    refused(&server, &["backup", "restore", file], "empty store");
    refused(
        &server,
        &["backup", "restore", file, "--if-empty"],
        "empty store",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_with_only_a_token_does_not_follow_a_backup_with_accounts() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(options(&backups_in(folder.path())))
        .await
        .unwrap();
    done(&server, &["backup", "create"]);
    for line in [
        "token create ops --role admin",
        "user delete alice@localhost",
        "user delete bob@localhost",
    ] {
        done(&server, &words(line));
    }
    refused(&server, &words("backup create --keep 1"), "has no accounts");
}

fn check_nothing_is_read(server: &Server) {
    let file = server.directory().join("output");
    for line in ["backup create FILE", "export FILE"] {
        let line = line.replace("FILE", file.to_str().unwrap());
        let start = Instant::now();
        let (code, text) = run(server, &words(&line));
        assert!(
            start.elapsed().as_secs() < 30,
            "{line} has waited for the store"
        );
        let reasons = ["nothing was ever stored", "holds no data", "ever used it"];
        assert!(
            code != 0 && reasons.iter().any(|it| text.contains(it)),
            "{line}: {text}"
        );
        assert!(!file.exists() && !server.data().exists(), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_an_embedded_store_that_does_not_exist_fails_and_creates_nothing() {
    let mut server = Server::start(options("")).await.unwrap();
    server.terminate().await.unwrap();
    reinstall(&server, &[]);
    check_nothing_is_read(&server);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn reading_a_shared_store_that_was_never_used_fails_and_creates_nothing() {
    let (postgres, redis) = (Postgres::start().unwrap(), Redis::start().unwrap());
    let mut server = Server::start(options("")).await.unwrap();
    server.terminate().await.unwrap();
    reinstall(&server, &[]);
    configure(&server, |it| it + &redis.configuration());
    check_nothing_is_read(&server);
    configure(&server, |it| {
        it.replace(&redis.configuration(), &postgres.configuration())
    });
    check_nothing_is_read(&server);
    let schemas = postgres.sql("SELECT count(*) FROM pg_namespace WHERE nspname = 'rookery'");
    assert_eq!(schemas.unwrap(), "0");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn an_emptied_store_does_not_pass_for_its_backups_after_its_adoption() {
    let (store, folder) = (SharedStore::start().unwrap(), tempfile::tempdir().unwrap());
    let settings = backups_in(folder.path()) + &store.configuration();
    let server = Server::start(options(&settings)).await.unwrap();
    let nightly = words("backup create --series daily --keep 1");
    done(&server, &nightly);
    store.empty().unwrap();
    until_refusing(&server, "rookery store adopt").await;
    done(&server, &words("store adopt --yes"));
    until_renewed(&server).await;
    done(
        &server,
        &words("user add carol@localhost --password correct-horse"),
    );
    refused(&server, &nightly, "before the store was emptied");
    refused(&server, &RESTORE, "nothing was restored");

    done(&server, &words("user delete carol@localhost"));
    assert!(done(&server, &RESTORE).contains("accounts: 2"));
    until_renewed(&server).await;
    assert!(done(&server, &RESTORE).contains("already is"));
    done(&server, &words("user delete bob@localhost"));
    done(&server, &nightly);
}
