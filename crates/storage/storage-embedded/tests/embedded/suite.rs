//! Tests of the embedded store: conformance suite, reopening, queueing and metrics.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use rookery_stanza::BareJid;
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore, EntityCreateOutcome,
    MeteredStore, RecordUpdateOutcome, ScramCredentials, ScramKeys, StoreError, WriteFencingToken,
};
use rookery_storage_embedded::{EmbeddedBackendLabel, EmbeddedStore, EmbeddedStoreConfig};
use rookery_telemetry::MetricRegistry;
use tempfile::TempDir;

/// A store in a temporary directory.
struct TempStore {
    store: Arc<EmbeddedStore>,
    registry: MetricRegistry,
    directory: TempDir,
}

impl TempStore {
    fn open(config: &EmbeddedStoreConfig) -> Self {
        Self::reopen(tempfile::tempdir().unwrap(), config)
    }

    fn reopen(directory: TempDir, config: &EmbeddedStoreConfig) -> Self {
        let registry = MetricRegistry::new();
        let path = directory.path().join("store.db");
        let store = EmbeddedStore::open(&path, config, &registry).unwrap();
        Self {
            store,
            registry,
            directory,
        }
    }
}

impl Deref for TempStore {
    type Target = EmbeddedStore;

    fn deref(&self) -> &EmbeddedStore {
        &self.store
    }
}

fn romeo() -> BareJid {
    BareJid::parse("romeo@montague.example").unwrap()
}

fn credentials() -> ScramCredentials {
    let keys = ScramKeys {
        salt: vec![1],
        iterations: 10_000,
        stored_key: vec![2],
        server_key: vec![3],
    };
    ScramCredentials {
        sha1: keys.clone(),
        sha256: keys.clone(),
        sha512: keys,
    }
}

/// Writes a test record to Romeo's account, with the number `mark` as its name.
async fn put(store: &EmbeddedStore, mark: u64) -> Result<RecordUpdateOutcome, StoreError> {
    let write = AccountRecordWrite::Put {
        kind: "note",
        name: format!("{mark:03}"),
        value: vec![1],
        terms: Vec::new(),
    };
    let update = AccountRecordUpdate {
        account: romeo(),
        writes: vec![write],
        limit: u64::MAX,
    };
    store.update_data(update, WriteFencingToken::NONE).await
}

/// The names of all records.
async fn names(store: &EmbeddedStore) -> Vec<String> {
    let data = store.read_data(&romeo(), "note", None).await.unwrap();
    data.into_iter().map(|datum| datum.name).collect()
}

rookery_storage_suite::store_suite!(async || TempStore::open(&EmbeddedStoreConfig::default()));

#[tokio::test]
async fn a_reopened_store_keeps_its_data() {
    let fixture = TempStore::open(&EmbeddedStoreConfig::default());
    fixture
        .create_accounts(vec![(romeo(), credentials())])
        .await
        .unwrap();
    put(&fixture, 1).await.unwrap();
    fixture.close().await;
    assert!(
        !fixture.directory.path().join("store.db-wal").exists(),
        "the WAL was checkpointed"
    );

    let fixture = TempStore::reopen(fixture.directory, &EmbeddedStoreConfig::default());
    assert_eq!(fixture.credentials(&romeo()).await, Ok(Some(credentials())));
    assert_eq!(names(&fixture).await, ["001"]);
}

#[tokio::test]
async fn closing_the_store_finishes_queued_writes_and_rejects_new_ones() {
    let fixture = TempStore::open(&EmbeddedStoreConfig::default());
    fixture
        .create_accounts(vec![(romeo(), credentials())])
        .await
        .unwrap();
    let puts = join_all((0..100).map(|mark| put(&fixture, mark)));
    let (written, ()) = join(puts, fixture.close()).await;
    assert!(written.iter().all(Result::is_ok), "{written:?}");
    let refused = put(&fixture, 100).await.unwrap_err();
    assert!(refused.to_string().contains("closed"), "{refused}");
    assert!(
        fixture
            .registry
            .render()
            .contains("rookery_store_up{backend=\"embedded\"} 0")
    );
    assert!(fixture.health().is_err());
    fixture.close().await;
}

#[tokio::test]
async fn concurrent_writes_are_applied_in_order() {
    let fixture = TempStore::open(&EmbeddedStoreConfig::default());
    fixture
        .create_accounts(vec![(romeo(), credentials())])
        .await
        .unwrap();
    let note = |number: u64| AccountRecordWrite::Put {
        kind: "note",
        name: String::new(),
        value: number.to_be_bytes().to_vec(),
        terms: Vec::new(),
    };
    let update = |number| AccountRecordUpdate {
        account: romeo(),
        writes: vec![note(number)],
        limit: u64::MAX,
    };
    let written = join_all(
        (0..500).map(|number| fixture.update_data(update(number), WriteFencingToken::NONE)),
    )
    .await;
    assert!(
        written
            .iter()
            .all(|written| *written == Ok(RecordUpdateOutcome::Done))
    );
    let left = fixture.read_data(&romeo(), "note", None).await.unwrap();
    let left: Vec<_> = left.into_iter().map(|datum| datum.value).collect();
    assert_eq!(left, [499_u64.to_be_bytes()], "the last one stays");
}

#[tokio::test]
async fn a_full_write_queue_rejects_at_once_with_a_reason() {
    let one = std::num::NonZeroUsize::MIN;
    let fixture = TempStore::open(&EmbeddedStoreConfig {
        queue: one,
        batch: one,
        ..EmbeddedStoreConfig::default()
    });
    fixture
        .create_accounts(vec![(romeo(), credentials())])
        .await
        .unwrap();
    let path = fixture.directory.path().join("store.db");
    let blocker = rusqlite::Connection::open(path).unwrap();
    blocker.execute_batch("BEGIN IMMEDIATE").unwrap();

    let puts = join_all((0..10).map(|mark| put(&fixture, mark)));
    let unblock = async { blocker.execute_batch("ROLLBACK").unwrap() };
    let (written, ()) = join(puts, unblock).await;
    let refused: Vec<_> = written
        .iter()
        .filter_map(|written| written.as_ref().err())
        .collect();
    assert!(refused.len() >= 8, "one running, one queued: {written:?}");
    let words = "the store is unavailable: busy, 1 operations are already queued for the writer";
    assert!(
        refused.iter().all(|error| error.to_string() == words),
        "{refused:?}"
    );
    assert_eq!(
        names(&fixture).await.len() + refused.len(),
        10,
        "exactly the others were stored"
    );
    assert!(
        refused
            .iter()
            .all(|it| matches!(it, StoreError::Rejected(_)))
    );
}

#[tokio::test]
async fn metrics_report_operations_and_store_size() {
    let fixture = TempStore::open(&EmbeddedStoreConfig::default());
    let created = measured(&fixture)
        .create_accounts(vec![(romeo(), credentials())])
        .await;
    assert_eq!(created, Ok(vec![EntityCreateOutcome::New]));
    assert_eq!(fixture.health(), Ok(()));
    // The writer updates its metrics after it replies. A second write ensures that the update is done.
    fixture.delete_account(&romeo()).await.unwrap();
    let text = fixture.registry.render();
    for line in [
        "rookery_store_up{backend=\"embedded\"} 1",
        "rookery_store_operations_total{backend=\"embedded\",operation=\"create_accounts\",result=\"ok\"} 1",
        "rookery_store_operations_total{backend=\"embedded\",operation=\"load_account\",result=\"error\"} 0",
        "rookery_store_operation_duration_seconds_count{backend=\"embedded\",operation=\"create_accounts\"} 1",
    ] {
        assert!(text.contains(line), "{line} is not in {text}");
    }
    let bytes = text
        .lines()
        .find(|line| line.starts_with("rookery_store_bytes{"))
        .unwrap();
    let bytes: u64 = bytes.rsplit(' ').next().unwrap().parse().unwrap();
    assert!(bytes >= 4096, "{bytes}");
}

fn measured(fixture: &TempStore) -> MeteredStore<EmbeddedStore, EmbeddedBackendLabel> {
    let store = Arc::clone(&fixture.store);
    MeteredStore::new(
        store,
        EmbeddedBackendLabel::Embedded,
        Duration::MAX,
        &fixture.registry,
    )
}
