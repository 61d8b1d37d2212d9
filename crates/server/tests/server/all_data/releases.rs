//! The fixture's data as earlier releases stored it.

use std::fs;
use std::path::Path;

use rookery_testkit::{Server, ServerOptions, SharedStore, hex_files, previous_release};
use tempfile::TempDir;

use super::{back_up, check_everything, fixture, reports, restored, run, subscriptions};

#[tokio::test(flavor = "multi_thread")]
async fn all_data_of_version_0_0_2_is_readable() {
    check_before_0_2_0(include_str!("0.0.2.hex")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_data_of_version_0_1_0_is_readable() {
    check_before_0_2_0(include_str!("0.1.0.hex")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_data_of_version_0_2_0_is_readable() {
    check_recorded(include_str!("0.2.0.hex")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_data_of_version_0_3_0_is_readable() {
    check_with_reports(include_str!("0.3.0.hex")).await;
}

/// Fills a data directory with the previous release, and saves it with its backup to `target/tmp/all_data.hex`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "upgrade tier"]
async fn all_data_is_readable_after_an_upgrade() {
    let mut former = filled_by_previous_release("").await;
    let backup = back_up(&former);
    former.terminate().await.unwrap();
    fs::rename(backup, former.data().join("backup")).unwrap();
    let names = "rookery.sqlite messages secret token-key store-kind uploads backup".split(' ');
    let files: String = names
        .map(|name| hex_files::pack(former.data(), name.as_ref()).unwrap())
        .collect();
    let record = Path::new(env!("CARGO_TARGET_TMPDIR")).join("all_data.hex");
    fs::write(record, &files).unwrap();
    check_with_reports(&files).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "upgrade tier"]
async fn all_data_in_a_shared_store_is_readable_after_an_upgrade() {
    let store = SharedStore::start().unwrap();
    let server = filled_by_previous_release(&store.configuration()).await;
    server.replace(None).await.unwrap();
    check_everything(&server).await;
    reports::check(&server).await;
}

async fn filled_by_previous_release(store: &str) -> Server {
    let (server, _alice) = reports::start_with(ServerOptions {
        program: Some(previous_release().unwrap()),
        ..reports::options(store)
    })
    .await;
    // Only a backup with a rotated key has the newest format.
    run(&server, &["store", "rotate-token-key", "--yes"]);
    server
}

/// Starts this version on a recorded data directory.
async fn start_on(files: &str) -> (TempDir, Server) {
    let folder = tempfile::tempdir().unwrap();
    hex_files::unpack(files, folder.path()).unwrap();
    let options = ServerOptions {
        data: Some(folder.path().to_owned()),
        ..reports::options("")
    };
    let server = Server::start(options).await.unwrap();
    back_up(&server);
    (folder, server)
}

/// Checks that this version reads a recorded data directory, and restores the backup in it. Returns both servers.
async fn check_recorded(files: &str) -> ([Server; 2], TempDir) {
    let (folder, upgraded) = start_on(files).await;
    check_everything(&upgraded).await;
    subscriptions::check_upgraded(&upgraded, fixture::ROOM).await;
    let mut restored = restored(&folder.path().join("backup"), "").await;
    restored.restart().await.unwrap();
    check_everything(&restored).await;
    ([upgraded, restored], folder)
}

async fn check_with_reports(files: &str) {
    let (servers, _folder) = check_recorded(files).await;
    for server in &servers {
        reports::check(server).await;
    }
}

/// Checks the data of a release without imports, groups, followers and stored tokens.
async fn check_before_0_2_0(files: &str) {
    let (_folder, server) = start_on(files).await;
    fixture::check(&server).await;
    assert!(fixture::has_upload(&server).await);
    subscriptions::check_upgraded(&server, fixture::ROOM).await;
}
