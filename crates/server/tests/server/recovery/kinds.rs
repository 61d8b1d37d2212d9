//! A data directory whose configuration names another store than before, or whose embedded store has lost a part.

use std::fs;

use rookery_testkit::{Postgres, Redis, Server, SharedStore};

use super::fixture::{
    add_user, backups_in, chat, configure, done, from_page, options, run, until_ready,
    until_refusing, words,
};

const OTHER_KIND: &str = "another kind of store";
const FORMER: &str = "has served another store since";
const LOST: &str = "the store has lost data";

/// Checks that no command reads or fills the configured store.
fn check_commands_refuse(server: &Server) {
    for line in [
        "user add carol@localhost --password other-word",
        "user list",
        "token create ops --role admin",
        "backup create",
        "backup restore --from latest --host localhost",
        "store rotate-token-key --yes",
    ] {
        let (code, text) = run(server, &words(line));
        assert!(code == 2 && text.contains(OTHER_KIND), "{line}: {text}");
    }
}

/// As release 0.2.0 leaves the directory.
fn remove_mark(server: &Server) {
    fs::remove_file(server.data().join("store-kind")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_volume_of_a_shared_store_gets_no_embedded_one_until_that_is_adopted() {
    let (store, folder) = (SharedStore::start().unwrap(), tempfile::tempdir().unwrap());
    let settings = backups_in(folder.path()) + &store.configuration();
    let mut server = Server::start(options(&settings)).await.unwrap();
    done(&server, &["backup", "create"]);
    server.terminate().await.unwrap();
    configure(&server, |it| it.replace(&store.configuration(), ""));
    for is_marked in [true, false] {
        if !is_marked {
            remove_mark(&server);
        }
        let error = server.restart().await.unwrap_err().to_string();
        assert!(
            error.contains("exit status: 2") && error.contains(OTHER_KIND),
            "{error}"
        );
        check_commands_refuse(&server);
        for line in [
            "backup restore --from latest",
            "backup restore --from latest --if-empty",
        ] {
            assert_eq!(run(&server, &words(line)).0, 2);
        }
        assert!(!server.data().join("rookery.sqlite").exists());
    }
    done(&server, &from_page("Adopt a store"));
    done(&server, &from_page("Restore a backup"));
    server.restart().await.unwrap();
    chat(&server, &server).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_shared_store_of_a_new_kind_is_served_only_with_the_data() {
    let (postgres, redis) = (Postgres::start().unwrap(), Redis::start().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let mut server = Server::start(options(&backups_in(folder.path())))
        .await
        .unwrap();
    done(&server, &["backup", "create"]);
    server.terminate().await.unwrap();
    remove_mark(&server);
    configure(&server, |it| it + &redis.configuration());
    check_commands_refuse(&server);
    for next in [postgres.configuration(), String::new()] {
        server.launch().unwrap();
        until_refusing(&server, OTHER_KIND).await;
        done(&server, &from_page("Restore a backup"));
        until_ready(&server).await;
        chat(&server, &server).await;
        server.terminate().await.unwrap();
        if !next.is_empty() {
            configure(&server, |it| it.replace(&redis.configuration(), &next));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_store_that_other_nodes_have_started_on_is_not_the_volumes_either() {
    let store = SharedStore::start().unwrap();
    let mut other = Server::start(options(&store.configuration()))
        .await
        .unwrap();
    other.terminate().await.unwrap();
    let mut server = Server::start(options("")).await.unwrap();
    server.terminate().await.unwrap();
    let secret = fs::read(server.data().join("secret")).unwrap();
    configure(&server, |it| it + &store.configuration());
    server.launch().unwrap();
    until_refusing(&server, OTHER_KIND).await;
    assert_eq!(fs::read(server.data().join("secret")).unwrap(), secret);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn after_a_copy_the_store_that_was_not_served_last_needs_adoption() {
    let (store, folder) = (SharedStore::start().unwrap(), tempfile::tempdir().unwrap());
    let mut server = Server::start(options(&backups_in(folder.path())))
        .await
        .unwrap();
    server.terminate().await.unwrap();
    let old = fs::read_to_string(server.directory().join("rookery.toml")).unwrap();
    let (new, file) = (
        old.clone() + &store.configuration(),
        server.directory().join("new.toml"),
    );
    fs::write(&file, &new).unwrap();
    done(&server, &["store", "copy", "--to", file.to_str().unwrap()]);
    // Nothing is outdated yet.
    done(&server, &words("user list"));
    configure(&server, |_| new.clone());
    server.restart().await.unwrap();
    add_user(&server, "carol");
    done(&server, &words("backup create --series daily"));
    server.terminate().await.unwrap();

    configure(&server, |_| old);
    let error = server.restart().await.unwrap_err().to_string();
    assert!(
        error.contains("exit status: 2") && error.contains(OTHER_KIND),
        "{error}"
    );
    check_commands_refuse(&server);
    done(&server, &from_page("Adopt a store"));
    server.restart().await.unwrap();
    chat(&server, &server).await;
    server.terminate().await.unwrap();

    configure(&server, |_| new);
    server.launch().unwrap();
    until_refusing(&server, FORMER).await;
    done(&server, &from_page("Adopt a store"));
    until_ready(&server).await;
    done(&server, &words("user exists carol@localhost"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_shared_store_is_refused_once_its_copy_has_been_served() {
    let (first, second, redis) = (
        Postgres::start().unwrap(),
        Postgres::start().unwrap(),
        Redis::start().unwrap(),
    );
    let mut server = Server::start(options(&first.configuration()))
        .await
        .unwrap();
    let mut current = first.configuration();
    for (next, refusal) in [
        (second.configuration(), FORMER),
        (redis.configuration(), OTHER_KIND),
    ] {
        server.terminate().await.unwrap();
        let old = fs::read_to_string(server.directory().join("rookery.toml")).unwrap();
        let (new, file) = (
            old.replace(&current, &next),
            server.directory().join("new.toml"),
        );
        fs::write(&file, &new).unwrap();
        done(&server, &["store", "copy", "--to", file.to_str().unwrap()]);
        configure(&server, |_| new.clone());
        server.restart().await.unwrap();
        server.terminate().await.unwrap();
        configure(&server, |_| old);
        server.launch().unwrap();
        until_refusing(&server, refusal).await;
        server.kill().unwrap();
        configure(&server, |_| new);
        server.restart().await.unwrap();
        current = next;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_store_without_its_messages_is_not_used_until_it_is_adopted() {
    let folder = tempfile::tempdir().unwrap();
    let mut server = Server::start(options(&backups_in(folder.path())))
        .await
        .unwrap();
    chat(&server, &server).await;
    fs::remove_dir_all(server.data().join("messages")).unwrap();
    until_refusing(&server, LOST).await;
    server.kill().unwrap();
    let error = server.restart().await.unwrap_err().to_string();
    assert!(
        error.contains("exit status: 2") && error.contains(LOST),
        "{error}"
    );
    for line in ["backup create", "user list", "log check", "log repair"] {
        let (code, text) = run(&server, &words(line));
        assert!(code != 0 && text.contains(LOST), "{line}: {text}");
    }
    done(&server, &from_page("Adopt a store"));
    server.restart().await.unwrap();
    chat(&server, &server).await;
}
