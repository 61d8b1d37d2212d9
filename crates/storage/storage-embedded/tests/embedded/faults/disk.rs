//! Tests with a full disk and a read-only disk.
//!
//! Each test runs in its own mount namespace, with a small tmpfs as its disk.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_stanza::BareJid;
use rookery_storage::message_log::{
    ArchivePageQuery, ArchivePageResult, MessageLogPagingExt as _, MessageStoragePurpose,
    StanzaDedupId,
};
use rookery_storage::{AccountStore, StoreError};
use rookery_storage_embedded::{
    EmbeddedMessageLog, EmbeddedStore, EmbeddedStoreConfig, MessageLogConfig,
};
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_telemetry::MetricRegistry;

use super::child;
use super::workload::{check_file, credentials, notes, text, write};

/// Runs an ignored test of this file in a child process with a disk of this size, and asserts that it passes.
fn run_on_a_disk(test: &str, size: &str) {
    let directory = tempfile::tempdir().unwrap();
    let child = child::command(&format!("disk::{test}"), directory.path().join("store.db"));
    let mut command = Command::new("unshare");
    if !is_root() {
        command.arg("--map-root-user");
    }
    let script = "mount -t tmpfs -o size=$1 rookery \"$2\" && shift 2 && exec \"$@\"";
    command
        .args(["--mount", "sh", "-ec", script, "sh", size])
        .arg(directory.path());
    command.arg(child.get_program()).args(child.get_args());
    for (name, value) in child.get_envs() {
        command.env(name, value.unwrap());
    }
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}\n{errors}");
    assert!(text.contains("1 passed"), "{text}\n{errors}");
}

fn is_root() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    status.lines().any(|line| line.starts_with("Uid:\t0\t"))
}

fn romeo() -> BareJid {
    BareJid::parse("romeo@montague.example").unwrap()
}

async fn open(path: &Path, registry: &MetricRegistry) -> std::sync::Arc<EmbeddedStore> {
    let store = EmbeddedStore::open(path, &EmbeddedStoreConfig::default(), registry).unwrap();
    store
        .create_accounts(vec![(romeo(), credentials())])
        .await
        .unwrap();
    store
}

#[test]
#[ignore = "stress tier"]
fn a_full_disk_fails_exactly_the_unstored_writes() {
    run_on_a_disk("fills_the_disk", "4m");
}

#[test]
#[ignore = "stress tier"]
fn a_full_disk_fails_exactly_the_messages_that_were_not_appended() {
    run_on_a_disk("fills_the_disk_with_messages", "4m");
}

#[test]
#[ignore = "stress tier"]
fn a_read_only_disk_is_reported_at_startup() {
    run_on_a_disk("finds_the_disk_read_only", "4m");
}

#[tokio::test]
#[ignore = "run by another test, which provides its disk"]
async fn fills_the_disk() {
    let Some(path) = child::store() else { return };
    let registry = MetricRegistry::new();
    let (store, romeo) = (open(&path, &registry).await, romeo());
    let ballast = path.with_file_name("ballast");
    fs::write(&ballast, vec![1; 1 << 20]).unwrap();

    let (mut stored, mut failed) = (BTreeSet::new(), Vec::new());
    while failed.len() < 100 {
        let first = u64::try_from(stored.len() + failed.len()).unwrap();
        let results = join_all((first..first + 16).map(|mark| write(&store, &romeo, mark)));
        for (mark, result) in (first..).zip(results.await) {
            match result {
                Ok(()) => drop(stored.insert(mark)),
                Err(error) => failed.push((error, mark)),
            }
        }
    }
    let full = StoreError::Unavailable("the disk is full".to_owned());
    assert!(failed.iter().all(|(error, _)| *error == full), "{failed:?}");
    assert_eq!(store.health(), Err(full));
    assert!(
        registry
            .render()
            .contains("rookery_store_up{backend=\"embedded\"} 0")
    );
    assert!(stored.len() > 100, "too few writes: {}", stored.len());
    assert_eq!(
        notes(&store, &romeo).await,
        stored,
        "reads still work and return the confirmed writes"
    );

    // The store recovers by itself once there is space. No event signals that, so poll.
    fs::remove_file(ballast).unwrap();
    while store.health().is_err() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let mark = u64::MAX;
    write(&store, &romeo, mark).await.unwrap();
    stored.insert(mark);
    store.close().await;

    let store = open(&path, &MetricRegistry::new()).await;
    let read = notes(&store, &romeo).await;
    assert!(read == stored, "only the confirmed writes exist");
    store.close().await;
    check_file(&path);
}

#[tokio::test]
#[ignore = "run by another test, which provides its disk"]
async fn finds_the_disk_read_only() {
    let Some(path) = child::store() else { return };
    open(&path, &MetricRegistry::new()).await.close().await;
    let directory = path.parent().unwrap();
    let mounted = Command::new("mount")
        .args(["-o", "remount,ro"])
        .arg(directory)
        .status()
        .unwrap();
    assert!(mounted.success());
    let error = EmbeddedStore::open(
        &path,
        &EmbeddedStoreConfig::default(),
        &MetricRegistry::new(),
    )
    .unwrap_err();
    let words = error.to_string();
    assert!(
        words.contains("cannot be written") && words.contains("Read-only"),
        "{words}"
    );
    assert!(!words.contains("damaged"), "{words}");
}

#[tokio::test]
#[ignore = "run by another test, which provides its disk"]
async fn fills_the_disk_with_messages() {
    let Some(path) = child::store() else { return };
    let folder = path.parent().unwrap();
    let (config, registry) = (MessageLogConfig::default(), MetricRegistry::new());
    let log = EmbeddedMessageLog::open(folder, &config, &registry).unwrap();
    let ballast = folder.join("ballast");
    fs::write(&ballast, vec![1; 1 << 20]).unwrap();

    let (mut appended, mut failed) = (Vec::new(), Vec::new());
    while failed.len() < 100 {
        let first = u64::try_from(appended.len() + failed.len()).unwrap();
        let some = (first..first + 16).map(|mark| log.append_drafts(vec![archived(mark)]));
        for (mark, result) in (first..).zip(join_all(some).await) {
            match result {
                Ok(_) => appended.push(mark),
                Err(error) => failed.push(error),
            }
        }
    }
    let full = StoreError::Unavailable("the disk is full".to_owned());
    assert!(failed.iter().all(|error| *error == full), "{failed:?}");
    assert_eq!(log.health(), Err(full));
    let up = |up: u8| {
        registry
            .render()
            .contains(&format!("rookery_message_log_up{{part=\"log\"}} {up}\n"))
    };
    assert!(up(0));
    let text = registry.render();
    let mut lines = text.lines();
    let counted = "rookery_message_log_failures_total{reason=\"full\"} ";
    let counted = lines.find_map(|line| line.strip_prefix(counted));
    assert!(counted.is_some_and(|count| count != "0"), "{text}");
    assert!(appended.len() > 100, "too few writes: {}", appended.len());

    // The log recovers by itself once there is space. No event signals that, so poll.
    fs::remove_file(ballast).unwrap();
    while log.health().is_err() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(up(1));
    log.append_drafts(vec![archived(u64::MAX >> 1)])
        .await
        .unwrap();
    appended.push(u64::MAX >> 1);
    assert!(
        marks(&log).await == appended,
        "only the confirmed writes exist"
    );
    log.close().await;
    let log = EmbeddedMessageLog::open(folder, &config, &MetricRegistry::new()).unwrap();
    assert!(
        marks(&log).await == appended,
        "only the confirmed writes exist"
    );
    log.close().await;
}

/// Builds the test message with the sequence number `mark`, for Romeo's archive. Its size varies with that number.
fn archived(mark: u64) -> MessageRowWithoutId {
    MessageRowWithoutId {
        ingress: StanzaDedupId {
            session: 1,
            count: mark,
        },
        origin: None,
        received: mark,
        payload: text(mark).into(),
        account: romeo(),
        epoch: 0,
        with: romeo().to_jid(),
        purpose: MessageStoragePurpose::Archive,
    }
}

/// Returns the sequence numbers of all messages in Romeo's archive, and asserts that their payloads are intact.
async fn marks(log: &EmbeddedMessageLog) -> Vec<u64> {
    let (mut marks, mut query) = (Vec::new(), ArchivePageQuery::default());
    query.limit = 1000;
    loop {
        let ArchivePageResult::Page(page) = log.page(&romeo(), query.clone()).await.unwrap() else {
            panic!("unknown page cursor");
        };
        for row in &page.rows {
            assert_eq!(row.payload, text(row.ingress.count));
        }
        query.after = page.rows.last().map(|row| row.id);
        marks.extend(page.rows.iter().map(|row| row.ingress.count));
        if page.complete {
            return marks;
        }
    }
}
