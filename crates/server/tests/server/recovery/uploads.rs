//! Uploaded files in backups, and an upload directory that has lost its content.

use std::fs;

use rookery_testkit::Server;
use serde_json::Value;

use super::fixture::{
    backups_in, configure, done, download, options, put, refused, run, slot, until, upload, words,
};

const LOST: &str = "rookery_service_degraded{cause=\"lost\",service=\"uploads\"}";

fn create(server: &Server, options: &str) -> (i32, String) {
    let line = format!("backup create --output json {options}");
    let output = server.command(&words(&line)).unwrap();
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
    let name = answer["name"].as_str().unwrap().to_owned();
    (output.status.code().unwrap(), name)
}

/// Moves the upload directory away, as if its volume were not mounted.
fn unmount(server: &Server) {
    let uploads = server.data().join("uploads");
    fs::rename(&uploads, server.directory().join("volume")).unwrap();
    fs::create_dir(uploads).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_the_files_unless_they_are_left_out() {
    let folder = tempfile::tempdir().unwrap();
    let settings = options(&backups_in(folder.path()));
    let mut server = Server::start(settings).await.unwrap();
    let link = upload(&server).await;
    done(&server, &words("backup create --series whole"));
    done(&server, &words("backup create --series plain --no-uploads"));
    for (series, printed, status) in [
        ("whole", "uploads: 1", 200),
        ("plain", "has no uploaded files", 503),
    ] {
        server.terminate().await.unwrap();
        fs::remove_dir_all(server.data()).unwrap();
        let restored = done(&server, &["backup", "restore", "--from", series]);
        assert!(restored.contains(printed), "{restored}");
        server.restart().await.unwrap();
        assert_eq!(download(&server, &link).await, status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_files_are_reported_until_they_are_restored() {
    let folder = tempfile::tempdir().unwrap();
    let settings = options(&backups_in(folder.path()));
    let server = Server::start(settings).await.unwrap();
    let (link, [target, _]) = (upload(&server).await, slot(&server).await);
    let (_, good) = create(&server, "--series first");
    unmount(&server);
    assert_eq!(download(&server, &link).await, 503);
    assert_eq!(put(&server, &target).await, 503);
    server.until_metric(LOST, 1.0).await.unwrap();
    assert_ne!(run(&server, &words("file list alice@localhost")).0, 0);
    assert_eq!(create(&server, "--keep 1").0, 5);

    let restore = |name| ["backup", "restore", "--only-uploads", "--from", name];
    refused(&server, &restore("latest"), "has no uploaded files");
    assert!(done(&server, &restore(&good)).contains("uploads: 1"));
    assert_eq!(download(&server, &link).await, 200);
    assert_eq!(put(&server, &target).await, 201);
    server.until_metric(LOST, 0.0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn restoring_a_backup_from_after_the_loss_is_no_full_success() {
    let folder = tempfile::tempdir().unwrap();
    let settings = options(&backups_in(folder.path()));
    let mut server = Server::start(settings).await.unwrap();
    upload(&server).await;
    unmount(&server);
    assert_eq!(create(&server, "--keep 1").0, 5);
    server.terminate().await.unwrap();
    fs::remove_dir_all(server.data()).unwrap();
    let (code, text) = run(&server, &words("backup restore --from latest"));
    assert!(
        code == 5 && text.contains("--only-uploads"),
        "{code} {text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_accepted_loss_leaves_the_last_backup_with_the_files() {
    let folder = tempfile::tempdir().unwrap();
    let settings = options(&backups_in(folder.path()));
    let server = Server::start(settings).await.unwrap();
    let link = upload(&server).await;
    let (_, good) = create(&server, "--keep 1");
    // Only the folders are lost.
    let entries = fs::read_dir(server.data().join("uploads")).unwrap();
    for path in entries
        .map(|it| it.unwrap().path())
        .filter(|it| it.is_dir())
    {
        fs::remove_dir_all(path).unwrap();
    }
    assert_eq!(download(&server, &link).await, 503);
    done(&server, &words("file accept-loss"));
    assert_eq!(download(&server, &link).await, 404);
    // Names have whole seconds.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let printed = done(&server, &words("backup create --keep 1"));
    assert!(printed.contains("uploads: 1, now 0"), "{printed}");
    assert!(folder.path().join(&good).exists());
    upload(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_that_is_deleted_during_the_loss_does_not_get_its_files_back() {
    let mut server = Server::start(options("")).await.unwrap();
    let link = upload(&server).await;
    unmount(&server);
    done(&server, &words("user delete alice@localhost"));
    server.terminate().await.unwrap();
    let uploads = server.data().join("uploads");
    fs::remove_dir_all(&uploads).unwrap();
    fs::rename(server.directory().join("volume"), uploads).unwrap();
    server.restart().await.unwrap();
    until(&server, async || download(&server, &link).await == 404).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_lasts_as_long_as_the_longest_archive_unless_it_has_its_own_limit() {
    let mut server = Server::start(options("")).await.unwrap();
    upload(&server).await;
    let millis = |time: &Value| rookery_stanza::date::parse(time.as_str()?);
    let mut lifetimes = Vec::new();
    for setting in [
        "[archive]\nmax_age_days = 20\n",
        "[muc]\narchive_max_age_days = 10\n",
        "[uploads]\nmax_age_days = 5\n",
    ] {
        server.terminate().await.unwrap();
        configure(&server, |it| format!("{it}\n{setting}"));
        server.restart().await.unwrap();
        let listed = done(&server, &words("file list alice@localhost --output json"));
        let file = &serde_json::from_str::<Value>(&listed).unwrap()["files"][0];
        let uploaded = millis(&file["uploaded"]).unwrap();
        lifetimes.push(millis(&file["expires"]).map(|it| (it - uploaded) / 86_400_000));
    }
    assert_eq!(lifetimes, [None, Some(20), Some(5)]);
}
