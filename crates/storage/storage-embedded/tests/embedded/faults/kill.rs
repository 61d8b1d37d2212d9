//! Tests that after `kill -9` at any moment the store opens and has every confirmed write.

use rookery_storage_embedded::{EmbeddedStore, EmbeddedStoreConfig};
use rookery_telemetry::MetricRegistry;

use super::child::{self, KillableChild};
use super::workload::{self, ConfirmedWrites};

/// Number of times that the process is killed.
const ROUNDS: usize = 20;

#[tokio::test]
async fn confirmed_writes_survive_kill_9_at_any_moment() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.db");
    let mut confirmed = ConfirmedWrites::default();
    for round in 0..ROUNDS {
        let child = KillableChild::start(&mut child::command(workload::CHILD_TEST, &path));
        // The moment of the kill varies with the round and with the machine's load.
        confirmed.add(&child.kill_after(5 + round * 37 % 500));
        let store = EmbeddedStore::open(
            &path,
            &EmbeddedStoreConfig::default(),
            &MetricRegistry::new(),
        )
        .unwrap();
        let missing = confirmed.missing_from(&store).await;
        assert!(missing.is_empty(), "round {round}: {missing:#?}");
        store.close().await;
        workload::check_file(&path);
    }
    assert!(
        confirmed.count() > ROUNDS * 100,
        "too few writes: {}",
        confirmed.count()
    );
}
