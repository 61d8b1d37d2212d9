//! Tests the log with openraft's storage suite, and against crashes.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::testing::{StoreBuilder, Suite, blank_ent, log_id};
use openraft::{RaftLogReader, Vote};
use rookery_routing::ClusterRoutingTable;
use rookery_telemetry::MetricRegistry;
use rookery_testkit::{PowerLossWritePolicy, SimulatedDisk};
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::{RaftLog, RaftLogError};
use crate::metrics::ClusterMetrics;
use crate::raft::machine::{AppliedRaftEntry, RoutingStateMachine};
use crate::raft::{RaftTypeConfig, StorageError};

struct TestStoreBuilder;

/// The temporary directory and event receiver that must stay alive while a test uses its Raft storage.
type StoreResources = (TempDir, mpsc::Receiver<AppliedRaftEntry>);

impl StoreBuilder<RaftTypeConfig, RaftLog, RoutingStateMachine, StoreResources>
    for TestStoreBuilder
{
    async fn build(&self) -> Result<(StoreResources, RaftLog, RoutingStateMachine), StorageError> {
        let directory = tempfile::tempdir().unwrap();
        let log = open(directory.path()).unwrap();
        let (applied, events) = mpsc::channel(16);
        let metrics = ClusterMetrics::of(&MetricRegistry::new());
        let table = Arc::new(ClusterRoutingTable::new());
        let machine =
            RoutingStateMachine::open(table, directory.path(), applied, &metrics).unwrap();
        Ok(((directory, events), log, machine))
    }
}

fn open(directory: &Path) -> Result<RaftLog, RaftLogError> {
    RaftLog::open(directory, &ClusterMetrics::of(&MetricRegistry::new()))
}

#[test]
fn log_and_state_machine_pass_the_openraft_suite() {
    Suite::test_all(TestStoreBuilder).unwrap();
}

fn entries(indices: std::ops::Range<u64>) -> Vec<openraft::Entry<RaftTypeConfig>> {
    indices.map(|index| blank_ent(1, 1, index)).collect()
}

/// An entry with a payload of `bytes` bytes.
fn long(index: u64, bytes: usize) -> openraft::Entry<RaftTypeConfig> {
    let command = crate::raft::EncodedRoutingCommand(vec![0; bytes].into());
    openraft::Entry {
        log_id: log_id(1, 1, index),
        payload: openraft::EntryPayload::Normal(command),
    }
}

async fn indices(log: &RaftLog) -> Vec<u64> {
    let mut log = log.clone();
    let entries = log.try_get_log_entries(..).await.unwrap();
    entries.iter().map(|entry| entry.log_id.index).collect()
}

#[tokio::test]
async fn synced_entries_and_the_vote_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path()).unwrap();
    assert!(log.is_empty());
    log.save_vote(&Vote::new(3, 7)).await.unwrap();
    log.blocking_append(entries(0..10)).await.unwrap();
    log.truncate(log_id(1, 1, 8)).await.unwrap();
    log.blocking_append(entries(8..9)).await.unwrap();
    log.purge(log_id(1, 1, 4)).await.unwrap();
    drop(log);
    let mut log = open(directory.path()).unwrap();
    assert!(!log.is_empty());
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(3, 7)));
    assert_eq!(indices(&log).await, [5, 6, 7, 8]);
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id, Some(log_id(1, 1, 4)));
}

#[tokio::test]
async fn replication_reads_entries_in_batches_of_bounded_size() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path()).unwrap();
    let long = (0..10).map(|index| long(index, if index == 9 { 5 << 20 } else { 80 << 10 }));
    log.blocking_append(long).await.unwrap();
    let mut next = 0;
    for count in [4, 4, 2] {
        let part = log.limited_get_log_entries(next, 10).await.unwrap();
        let indices = part.iter().map(|entry| entry.log_id.index);
        assert!(indices.eq(next..next + count), "{part:?}");
        next += count;
    }
    let longest = log.limited_get_log_entries(9, 10).await.unwrap();
    assert_eq!(longest.len(), 1, "an oversized entry is sent too");
}

#[tokio::test]
async fn a_torn_record_is_discarded_and_overwritten() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path()).unwrap();
    log.blocking_append(entries(0..3)).await.unwrap();
    drop(log);
    let path = directory.path().join(format!("{:020}.log", 1));
    let mut file = OpenOptions::new().append(true).open(&path).unwrap();
    file.write_all(&[40, 0, 0, 0, 1, 2, 3, 4, 5]).unwrap();
    let mut log = open(directory.path()).unwrap();
    assert_eq!(indices(&log).await, [0, 1, 2]);
    log.blocking_append(entries(3..5)).await.unwrap();
    drop(log);
    let log = open(directory.path()).unwrap();
    assert_eq!(indices(&log).await, [0, 1, 2, 3, 4]);
}

#[tokio::test]
async fn a_log_with_damage_before_intact_records_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path()).unwrap();
    log.blocking_append(entries(0..3)).await.unwrap();
    drop(log);
    let path = directory.path().join(format!("{:020}.log", 1));
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[9] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    assert!(matches!(
        open(directory.path()),
        Err(RaftLogError::Damaged { at: 0, .. })
    ));
}

/// Opens a Raft log of two segment files, damaged as a power loss could leave it under an earlier server version. The
/// first file ends with the unsynced bytes `end`; the second holds the entries with the indexes `second`.
async fn without_the_end_of_its_first_segment(
    end: &[u8],
    second: std::ops::Range<u64>,
) -> (TempDir, Result<RaftLog, RaftLogError>) {
    let (directory, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    for (directory, entries) in [(&directory, entries(0..3)), (&other, entries(second))] {
        let mut log = open(directory.path()).unwrap();
        log.save_vote(&Vote::new(3, 7)).await.unwrap();
        log.blocking_append(entries).await.unwrap();
    }
    let segment = |number| directory.path().join(format!("{number:020}.log"));
    let mut first = OpenOptions::new().append(true).open(segment(1)).unwrap();
    first.write_all(end).unwrap();
    let second = other.path().join(format!("{:020}.log", 1));
    std::fs::copy(second, segment(2)).unwrap();
    let log = open(directory.path());
    (directory, log)
}

#[tokio::test]
async fn a_torn_tail_of_an_earlier_segment_is_tolerated() {
    for end in [&[0; 40][..], &[40, 0, 0, 0, 1, 2, 3, 4, 5]] {
        let (_directory, log) = without_the_end_of_its_first_segment(end, 3..5).await;
        assert_eq!(indices(&log.unwrap()).await, [0, 1, 2, 3, 4]);
    }
}

#[tokio::test]
async fn a_gap_between_segments_is_refused() {
    let (_directory, log) = without_the_end_of_its_first_segment(&[0; 40], 4..5).await;
    assert!(matches!(log, Err(RaftLogError::Damaged { at: 1.., .. })));
}

/// Environment variable with the log directory for the child process below.
const DIRECTORY_VAR: &str = "ROOKERY_TEST_RAFT_LOG";

/// Fills a Raft log segment, ending with commit records, which are written without fsync.
/// `a_segment_is_synced_before_the_next_one_begins` runs this as a child process on a simulated disk.
#[tokio::test]
async fn child_process_fills_a_segment() {
    let Some(directory) = std::env::var_os(DIRECTORY_VAR).map(PathBuf::from) else {
        return;
    };
    let mut log = open(&directory).unwrap();
    let almost = (16 << 20) - 50;
    log.blocking_append([long(1, almost)]).await.unwrap();
    for _ in 0..10 {
        log.save_committed(Some(log_id(1, 1, 1))).await.unwrap();
    }
}

#[test]
fn a_segment_is_synced_before_the_next_one_begins() {
    let disk = SimulatedDisk::new().unwrap();
    let test = "raft::log::tests::child_process_fills_a_segment";
    let process = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test])
        .envs(disk.environment())
        .env(DIRECTORY_VAR, disk.seen())
        .output()
        .unwrap();
    assert!(process.status.success(), "{process:?}");
    let segment = |number| disk.seen().join(format!("{number:020}.log"));
    assert!(segment(2).exists());
    let before = std::fs::read(segment(1)).unwrap();
    disk.lose_power(PowerLossWritePolicy::None).unwrap();
    assert!(before == std::fs::read(segment(1)).unwrap());
}

#[tokio::test]
async fn purging_deletes_obsolete_segments() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path()).unwrap();
    log.save_vote(&Vote::new(3, 7)).await.unwrap();
    for index in 0..8 {
        log.blocking_append([long(index, 6 << 20)]).await.unwrap();
    }
    let segments = || std::fs::read_dir(directory.path()).unwrap().count();
    assert_eq!(segments(), 3);
    log.purge(log_id(1, 1, 6)).await.unwrap();
    assert_eq!(segments(), 1);
    drop(log);
    let mut log = open(directory.path()).unwrap();
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(3, 7)));
    assert_eq!(indices(&log).await, [7]);
}
