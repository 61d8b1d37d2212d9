//! Tests of backup export from a live embedded store, and of import.

use std::fs;
use std::num::NonZeroU32;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rookery_stanza::{BareJid, Jid};
use rookery_storage::backup::{MessageLogExportStore, MessageRowBackup};
use rookery_storage::message_log::{
    AppendOutcome, MessageLog, MessageRetention, MessageStoragePurpose, StanzaDedupId,
    StoredMessageId,
};
use rookery_storage_embedded::{
    BackupSourceError, EmbeddedBackupSource, EmbeddedMessageLog, EmbeddedStore,
    EmbeddedStoreConfig, MessageLogConfig,
};
use rookery_storage_suite::backup::BackupStoreUnderTest;
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_telemetry::MetricRegistry;
use tempfile::TempDir;

/// Receive time of the first message.
const START: u64 = 1_700_000_000_000;

/// A store and its log, with a backup reader on their files.
struct StoreWithBackupSource {
    store: Arc<EmbeddedStore>,
    log: Arc<EmbeddedMessageLog>,
    files: EmbeddedBackupSource,
    folder: TempDir,
}

// === impl StoreWithBackupSource ===

impl StoreWithBackupSource {
    fn open(config: &MessageLogConfig) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (store, log) = open(folder.path(), config);
        let files = read(folder.path()).unwrap();
        Self {
            store,
            log,
            files,
            folder,
        }
    }

    fn ports(&self) -> BackupStoreUnderTest<'_> {
        BackupStoreUnderTest {
            store: &*self.store,
            log: &*self.log,
            export: (&self.files, &self.files),
            import: (&*self.store, &*self.log),
        }
    }

    async fn close(&self) {
        self.log.close().await;
        self.store.close().await;
    }
}

fn open(folder: &Path, config: &MessageLogConfig) -> (Arc<EmbeddedStore>, Arc<EmbeddedMessageLog>) {
    let registry = MetricRegistry::new();
    let store = EmbeddedStore::open(
        &folder.join("store"),
        &EmbeddedStoreConfig::default(),
        &registry,
    );
    let log = EmbeddedMessageLog::open(folder, config, &registry);
    (store.unwrap(), log.unwrap())
}

fn read(folder: &Path) -> Result<EmbeddedBackupSource, BackupSourceError> {
    EmbeddedBackupSource::open(&folder.join("store"), folder)
}

rookery_storage_suite::backup_suite!(async || StoreWithBackupSource::open(
    &MessageLogConfig::default()
));

fn romeo() -> BareJid {
    BareJid::parse("romeo@montague.example").unwrap()
}

/// Adds one test message for each number in `marks` to Romeo's archive, and returns their ids.
async fn fill(log: &EmbeddedMessageLog, marks: Range<u64>) -> Vec<StoredMessageId> {
    let messages = marks.map(message).collect();
    let appended = log.append_drafts(messages).await.unwrap().into_iter();
    let id = |appended| match appended {
        AppendOutcome::Stored(id) => id,
        other => panic!("not appended: {other:?}"),
    };
    appended.map(id).collect()
}

fn message(mark: u64) -> MessageRowWithoutId {
    MessageRowWithoutId {
        ingress: StanzaDedupId {
            session: 1,
            count: mark,
        },
        received: START + mark,
        origin: None,
        payload: format!("{mark:0>1000}").into(),
        account: romeo(),
        epoch: 0,
        with: Jid::parse("juliet@capulet.example/balcony").unwrap(),
        purpose: MessageStoragePurpose::Archive,
    }
}

/// Exports the row ids of Romeo's log, up to where the log ended when the call began.
async fn rows(files: &EmbeddedBackupSource) -> Vec<StoredMessageId> {
    let end = files.last_row_id(&romeo()).await.unwrap();
    let mut ids: Vec<StoredMessageId> = Vec::new();
    loop {
        let part = files
            .export_page(&romeo(), ids.last().copied())
            .await
            .unwrap();
        assert_eq!(part.damaged, []);
        if part.rows.is_empty() {
            break;
        }
        ids.extend(part.rows.iter().map(|copy: &MessageRowBackup| copy.row.id));
    }
    ids.retain(|id| Some(*id) <= end);
    ids
}

/// A configuration with constant segment rotation and compaction.
fn constant_compaction() -> MessageLogConfig {
    MessageLogConfig {
        segment_bytes: NonZeroU32::new(64 << 10).unwrap(),
        index_delay_seconds: 0,
        clearing: Duration::from_millis(5),
        checkpoint_pages: 50,
        ..MessageLogConfig::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn export_reads_all_rows_during_appends_retention_and_compaction() {
    let fixture = StoreWithBackupSource::open(&constant_compaction());
    let mut ids = Vec::new();
    for round in 0..30 {
        for some in 0..3 {
            let first = round * 60 + some * 20;
            ids.extend(fill(&fixture.log, first..first + 20).await);
        }
        let retention = MessageRetention {
            max_archived_rows: 200,
            ..MessageRetention::forever(START)
        };
        while fixture
            .log
            .trim(&romeo(), retention, 50)
            .await
            .unwrap()
            .has_more
        {}
        let kept = ids.len().saturating_sub(200);
        assert_eq!(rows(&fixture.files).await, ids[kept..], "round {round}");
    }
    fixture.close().await;
    // Read the files after the server has stopped.
    let rest = &ids[ids.len() - 200..];
    assert_eq!(rows(&fixture.files).await, rest);
    drop(fixture.files);
    let files = read(fixture.folder.path()).unwrap();
    assert_eq!(rows(&files).await, rest);
}

#[tokio::test]
async fn export_reads_all_rows_acknowledged_before_a_crash() {
    // With the default settings the index lags by several seconds, so the backup must find unindexed messages.
    let fixture = StoreWithBackupSource::open(&MessageLogConfig::default());
    let mut ids = fill(&fixture.log, 0..50).await;
    let crashed = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(fixture.folder.path()).unwrap() {
        let entry = entry.unwrap();
        // Simulate a crash by copying all files except SQLite's shared-memory file.
        if !entry.file_name().to_str().unwrap().ends_with("-shm") {
            fs::copy(entry.path(), crashed.path().join(entry.file_name())).unwrap();
        }
    }
    let files = read(crashed.path()).unwrap();
    assert_eq!(rows(&files).await, ids);
    // A server can open the store while the backup reads it.
    let (store, log) = open(crashed.path(), &MessageLogConfig::default());
    ids.extend(fill(&log, 50..51).await);
    assert_eq!(rows(&files).await, ids);
    log.close().await;
    store.close().await;
    fixture.close().await;
}

#[tokio::test]
async fn export_reports_damage_before_acknowledged_messages() {
    let fixture = StoreWithBackupSource::open(&MessageLogConfig::default());
    for mark in 0..5 {
        fill(&fixture.log, mark..mark + 1).await;
    }
    let copy = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(fixture.folder.path()).unwrap() {
        let entry = entry.unwrap();
        let mut bytes = fs::read(entry.path()).unwrap();
        let mark = bytes.windows(4).position(|window| window == b"0002");
        let is_log = entry.path().extension().is_some_and(|it| it == "log");
        if let Some(at) = mark.filter(|_| is_log) {
            bytes[at] = b'7';
        }
        fs::write(copy.path().join(entry.file_name()), bytes).unwrap();
    }
    let error = read(copy.path()).unwrap_err().to_string();
    assert!(error.contains("damaged"), "{error}");
    fixture.close().await;
}

#[tokio::test]
async fn export_does_not_create_a_missing_store() {
    let folder = tempfile::tempdir().unwrap();
    let error = read(folder.path()).unwrap_err();
    assert!(matches!(error, BackupSourceError::Missing(_)), "{error}");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
}
