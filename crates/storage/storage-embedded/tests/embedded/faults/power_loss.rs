//! Tests that after a power loss the store opens and has every confirmed write.

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::process::Command;

use rookery_storage_embedded::{EmbeddedStore, EmbeddedStoreConfig};
use rookery_telemetry::MetricRegistry;
use rookery_testkit::{PowerLossWritePolicy, SimulatedDisk};

use super::child::{self, KillableChild};
use super::workload::{self, ConfirmedWrites};

/// Number of power losses.
const ROUNDS: usize = 16;

fn path(disk: &SimulatedDisk) -> PathBuf {
    disk.seen().join("store.db")
}

/// The command that runs the child on this disk.
fn command(disk: &SimulatedDisk) -> Command {
    let mut command = child::command(workload::CHILD_TEST, path(disk));
    command.envs(disk.environment());
    command
}

#[tokio::test]
async fn confirmed_writes_survive_a_power_loss() {
    let disk = SimulatedDisk::new().unwrap();
    let mut confirmed = ConfirmedWrites::default();
    for round in 0..ROUNDS {
        let child = KillableChild::start(&mut command(&disk));
        confirmed.add(&child.kill_after(5 + round * 151 % 1500));
        let survivors = match round % 2 {
            0 => PowerLossWritePolicy::None,
            _ => PowerLossWritePolicy::Any {
                seed: RandomState::new().hash_one(round) | 1,
            },
        };
        disk.lose_power(survivors).unwrap();
        let store = EmbeddedStore::open(
            &path(&disk),
            &EmbeddedStoreConfig::default(),
            &MetricRegistry::new(),
        );
        let store = store.unwrap_or_else(|error| panic!("round {round}, {survivors:?}: {error}"));
        let missing = confirmed.missing_from(&store).await;
        assert!(
            missing.is_empty(),
            "round {round}, {survivors:?}: {missing:#?}"
        );
        store.close().await;
        workload::check_file(&path(&disk));
        disk.sync().unwrap();
    }
    assert!(
        confirmed.count() > ROUNDS * 100,
        "too few writes: {}",
        confirmed.count()
    );
}

/// Negative control for the test above: without syncs, the checks must detect lost writes.
#[tokio::test]
async fn without_syncs_a_loss_of_power_is_noticed() {
    let disk = SimulatedDisk::new().unwrap();
    let store = EmbeddedStore::open(
        &path(&disk),
        &EmbeddedStoreConfig::default(),
        &MetricRegistry::new(),
    )
    .unwrap();
    store.close().await;
    disk.sync().unwrap();

    let child = KillableChild::start(child::without_sync(&mut command(&disk)));
    let mut confirmed = ConfirmedWrites::default();
    confirmed.add(&child.kill_after(500));
    disk.lose_power(PowerLossWritePolicy::None).unwrap();
    let store = EmbeddedStore::open(
        &path(&disk),
        &EmbeddedStoreConfig::default(),
        &MetricRegistry::new(),
    )
    .unwrap();
    let missing = confirmed.missing_from(&store).await;
    assert!(
        !missing.is_empty(),
        "all of {} confirmed writes are there",
        confirmed.count()
    );
}
