//! Tests of the embedded message log: conformance suite, reopening, compaction, damage and repair.

use std::fs;
use std::num::{NonZeroU32, NonZeroUsize};
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    AppendOutcome, ArchiveFilter, ArchivePageQuery, ArchivePageResult, ArchivedMessagePage,
    LastIdAndUndeliveredCount, MessageLog, MessageLogOpenOutcome, MessageLogPagingExt as _,
    MessageRetention, MessageRow, MessageStoragePurpose, StanzaDedupId, StoredMessageId,
};
use rookery_storage_embedded::{
    EmbeddedMessageLog, EmbeddedOpenError, MessageLogConfig, check_log, repair_log,
};
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_telemetry::MetricRegistry;
use tempfile::TempDir;

/// Receive time of the first message.
const START: u64 = 1_700_000_000_000;
/// An hour, in milliseconds.
const HOUR: u64 = 60 * 60 * 1000;

/// A log in a temporary directory.
struct TempLog {
    log: Arc<EmbeddedMessageLog>,
    folder: TempDir,
}

impl TempLog {
    fn open(config: &MessageLogConfig) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let log = open(folder.path(), config).unwrap();
        Self { log, folder }
    }

    /// Closes the log, runs `meanwhile` on its directory, and reopens it.
    async fn reopen(&mut self, meanwhile: impl FnOnce(&Path)) {
        self.log.close().await;
        meanwhile(self.folder.path());
        self.log = open(self.folder.path(), &small_segments()).unwrap();
    }

    fn segments(&self) -> Vec<u64> {
        let entries = fs::read_dir(self.folder.path()).unwrap();
        let names = entries.filter_map(|entry| entry.unwrap().file_name().into_string().ok());
        let number = |name: String| {
            let number = name.strip_prefix("messages-")?.strip_suffix(".log")?;
            number.parse().ok()
        };
        let mut numbers: Vec<u64> = names.filter_map(number).collect();
        numbers.sort_unstable();
        numbers
    }
}

impl Deref for TempLog {
    type Target = EmbeddedMessageLog;

    fn deref(&self) -> &EmbeddedMessageLog {
        &self.log
    }
}

rookery_storage_suite::message_log_suite!(async || TempLog::open(&MessageLogConfig::default()));

fn open(
    folder: &Path,
    config: &MessageLogConfig,
) -> Result<Arc<EmbeddedMessageLog>, EmbeddedOpenError> {
    EmbeddedMessageLog::open(folder, config, &MetricRegistry::new())
}

fn small_segments() -> MessageLogConfig {
    MessageLogConfig {
        segment_bytes: NonZeroU32::new(64 << 10).unwrap(),
        index_delay_seconds: 0,
        clearing: Duration::from_millis(20),
        ..MessageLogConfig::default()
    }
}

fn romeo() -> BareJid {
    BareJid::parse("romeo@montague.example").unwrap()
}

fn message(mark: u64, purpose: MessageStoragePurpose) -> MessageRowWithoutId {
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
        purpose,
    }
}

async fn add(
    log: &EmbeddedMessageLog,
    mark: u64,
    purpose: MessageStoragePurpose,
) -> StoredMessageId {
    let appended = log
        .append_drafts(vec![message(mark, purpose)])
        .await
        .unwrap();
    let [AppendOutcome::Stored(id)] = appended.as_slice() else {
        panic!("not appended: {appended:?}");
    };
    *id
}

async fn fill(log: &EmbeddedMessageLog, marks: std::ops::Range<u64>) -> Vec<StoredMessageId> {
    let mut ids = Vec::new();
    let messages = marks.map(|mark| message(mark, MessageStoragePurpose::Archive));
    let messages: Vec<MessageRowWithoutId> = messages.collect();
    // Append in small batches to fill several segments, because a batch is never split across segments.
    for some in messages.chunks(20) {
        for appended in log.append_drafts(some.to_vec()).await.unwrap() {
            match appended {
                AppendOutcome::Stored(id) => ids.push(id),
                other => panic!("not appended: {other:?}"),
            }
        }
    }
    ids
}

async fn archive(log: &EmbeddedMessageLog) -> Vec<MessageRow> {
    let query = ArchivePageQuery {
        limit: 1_000_000,
        ..ArchivePageQuery::default()
    };
    match log.page(&romeo(), query).await.unwrap() {
        ArchivePageResult::Page(ArchivedMessagePage { rows, .. }) => rows,
        ArchivePageResult::NoSuchRow(id) => panic!("no row {id}"),
    }
}

fn ids(rows: &[MessageRow]) -> Vec<StoredMessageId> {
    rows.iter().map(|row| row.id).collect()
}

#[tokio::test]
async fn a_reopened_log_keeps_its_state() {
    let mut log = TempLog::open(&MessageLogConfig::default());
    let both = MessageStoragePurpose::Both(vec!["balcony".to_owned()]);
    let archived = fill(&log, 0..100).await;
    let waiting = add(&log, 100, both.clone()).await;
    let delivered = add(&log, 101, both).await;
    log.confirm(&romeo(), vec![delivered]).await.unwrap();
    log.replace(&romeo(), archived[5], "a tombstone".into())
        .await
        .unwrap();
    log.open(&romeo(), 7).await.unwrap();
    let before = archive(&log).await;
    log.reopen(|_| ()).await;

    assert_eq!(archive(&log).await, before);
    assert_eq!(before[5].payload, "a tombstone");
    let owed = log.read_owed(&romeo(), None, 10).await.unwrap();
    assert_eq!(ids(&owed), [waiting]);
    let again = log
        .append_drafts(vec![message(3, MessageStoragePurpose::Archive)])
        .await
        .unwrap();
    assert_eq!(again, [AppendOutcome::Fenced { epoch: 7 }]);
    let tail = LastIdAndUndeliveredCount {
        last: Some(delivered),
        owed: 1,
    };
    assert_eq!(
        log.open(&romeo(), 7).await,
        Ok(MessageLogOpenOutcome::Home(tail))
    );
    let mut again = message(3, MessageStoragePurpose::Archive);
    again.epoch = 7;
    let again = log.append_drafts(vec![again]).await.unwrap();
    assert_eq!(again, [AppendOutcome::Duplicate(archived[3])]);
}

#[tokio::test]
async fn a_missing_index_is_rebuilt_from_the_log() {
    let mut log = TempLog::open(&small_segments());
    fill(&log, 0..500).await;
    let delivered = add(&log, 500, MessageStoragePurpose::Both(Vec::new())).await;
    log.confirm(&romeo(), vec![delivered]).await.unwrap();
    let before = archive(&log).await;
    assert!(log.segments().len() > 5);
    log.reopen(remove_index).await;
    assert_eq!(archive(&log).await, before);
    assert_eq!(log.read_owed(&romeo(), None, 10).await, Ok(Vec::new()));
}

/// Appends messages for another account, to fill segments.
async fn fill_for(log: &EmbeddedMessageLog, account: &BareJid, marks: std::ops::Range<u64>) {
    for mark in marks {
        let mut message = message(mark, MessageStoragePurpose::Archive);
        message.account = account.clone();
        log.append_drafts(vec![message]).await.unwrap();
    }
}

fn remove_index(folder: &Path) {
    for name in ["messages.db", "messages.db-wal", "messages.db-shm"] {
        drop(fs::remove_file(folder.join(name)));
    }
}

#[tokio::test]
async fn a_rebuilt_index_keeps_epochs_and_erasures_of_deleted_segments() {
    let mut log = TempLog::open(&small_segments());
    let juliet = BareJid::parse("juliet@capulet.example").unwrap();
    let nurse = BareJid::parse("nurse@capulet.example").unwrap();
    // Put two messages in the first segment: one that is kept, and one of an account whose log is erased below.
    let waiting = add(&log, 0, MessageStoragePurpose::Both(Vec::new())).await;
    fill_for(&log, &nurse, 0..1).await;
    // Surround the erasure event with messages that are removed later, so that its segment gets deleted.
    fill_for(&log, &juliet, 0..100).await;
    log.erase(&nurse).await.unwrap();
    log.open(&romeo(), 7).await.unwrap();
    fill_for(&log, &juliet, 100..400).await;
    let segments = log.segments();
    assert!(segments.len() > 4);
    let retention = MessageRetention {
        max_archived_rows: 1,
        ..MessageRetention::forever(START + 2 * HOUR)
    };
    while log.trim(&juliet, retention, 100).await.unwrap().has_more {}
    until(|| !log.segments().contains(&segments[2])).await;
    until(|| !log.segments().contains(&segments[0])).await;
    log.reopen(remove_index).await;

    let owed = log.read_owed(&romeo(), None, 10).await.unwrap();
    assert_eq!(ids(&owed), [waiting]);
    assert_eq!(log.span(&nurse).await, Ok(None));
    let fenced = log
        .append_drafts(vec![message(1, MessageStoragePurpose::Archive)])
        .await;
    assert_eq!(fenced, Ok(vec![AppendOutcome::Fenced { epoch: 7 }]));
}

#[tokio::test]
async fn a_rebuilt_index_has_only_rows_appended_after_an_erasure() {
    let mut log = TempLog::open(&small_segments());
    let juliet = BareJid::parse("juliet@capulet.example").unwrap();
    // Keep many messages in the first segment, so that it is neither deleted nor compacted.
    fill(&log, 0..30).await;
    let nurse = BareJid::parse("nurse@capulet.example").unwrap();
    fill_for(&log, &nurse, 0..5).await;
    fill_for(&log, &juliet, 0..100).await;
    let before = log.segments();
    log.erase(&nurse).await.unwrap();
    fill_for(&log, &nurse, 7..8).await;
    fill_for(&log, &juliet, 100..200).await;
    log.trim(
        &juliet,
        MessageRetention {
            max_archived_rows: 1,
            ..MessageRetention::forever(START + 2 * HOUR)
        },
        1000,
    )
    .await
    .unwrap();
    let erasure_segment = *before.last().unwrap();
    until(|| !log.segments().contains(&erasure_segment)).await;
    assert!(log.segments().contains(&before[0]));
    log.reopen(remove_index).await;
    assert_eq!(log.count(&nurse, ArchiveFilter::default(), 10).await, Ok(1));
    assert_eq!(
        log.count(&romeo(), ArchiveFilter::default(), 100).await,
        Ok(30)
    );
}

#[tokio::test]
async fn a_missing_segment_is_reported_at_startup() {
    let log = TempLog::open(&MessageLogConfig::default());
    fill(&log, 0..10).await;
    log.close().await;
    fs::remove_file(log.folder.path().join("messages-0000000001.log")).unwrap();
    let error = open(log.folder.path(), &MessageLogConfig::default()).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("messages-0000000001.log is missing"),
        "{error}"
    );
}

#[tokio::test]
async fn an_open_log_cannot_be_opened_again() {
    let log = TempLog::open(&MessageLogConfig::default());
    let error = open(log.folder.path(), &MessageLogConfig::default()).unwrap_err();
    assert!(matches!(error, EmbeddedOpenError::InUse { .. }), "{error}");
    log.close().await;
    open(log.folder.path(), &MessageLogConfig::default()).unwrap();
}

#[tokio::test]
async fn a_closed_log_rejects_operations() {
    let log = TempLog::open(&MessageLogConfig::default());
    log.close().await;
    log.close().await;
    let closed = |error| matches!(error, StoreError::Rejected(_));
    let append = log
        .append_drafts(vec![message(0, MessageStoragePurpose::Archive)])
        .await;
    assert!(append.is_err_and(closed));
    assert!(log.span(&romeo()).await.is_err_and(closed));
}

#[tokio::test]
async fn appends_wait_in_order_when_the_queue_is_full() {
    let config = MessageLogConfig {
        queue: NonZeroUsize::new(3).unwrap(),
        queue_bytes: NonZeroU32::new(2000).unwrap(),
        batch: NonZeroUsize::new(2).unwrap(),
        ..MessageLogConfig::default()
    };
    let log = TempLog::open(&config);
    // Most messages need over half of the queue's bytes, and some need more than all of them.
    let message = |mark: u64| {
        let mut message = message(mark, MessageStoragePurpose::Archive);
        message.payload = vec![b'x'; usize::try_from(mark % 7).unwrap() * 500].into();
        message
    };
    let all = join_all((0..200).map(|mark| log.append_drafts(vec![message(mark)]))).await;
    let all: Vec<Vec<AppendOutcome>> = all.into_iter().map(Result::unwrap).collect();
    let appended = archive(&log).await;
    assert_eq!(appended.len(), 200);
    for (mark, (row, answer)) in (0..).zip(appended.iter().zip(&all)) {
        assert_eq!(row.ingress.count, mark);
        assert_eq!(answer[..], [AppendOutcome::Stored(row.id)]);
    }
}

#[tokio::test]
async fn a_damaged_record_does_not_affect_other_rows() {
    let mut log = TempLog::open(&MessageLogConfig::default());
    let rows = fill(&log, 0..3).await;
    log.reopen(|folder| {
        let path = folder.join("messages-0000000001.log");
        let mut bytes = fs::read(&path).unwrap();
        let at = bytes
            .windows(3)
            .position(|window| window == b"001")
            .unwrap();
        bytes[at] = b'7';
        fs::write(path, bytes).unwrap();
    })
    .await;
    let read = async |id| log.rows(&romeo(), vec![id]).await;
    assert!(read(rows[0]).await.is_ok_and(|rows| rows[0].is_some()));
    assert!(
        read(rows[1])
            .await
            .is_err_and(|error| matches!(error, StoreError::Corrupt(_)))
    );
    assert!(read(rows[2]).await.is_ok_and(|rows| rows[0].is_some()));
}

#[tokio::test]
async fn a_damaged_owed_row_does_not_block_delivery() {
    let mut log = TempLog::open(&MessageLogConfig::default());
    let mut rows = Vec::new();
    for mark in 0..3 {
        rows.push(add(&log, mark, MessageStoragePurpose::Delivery(Vec::new())).await);
    }
    log.reopen(|folder| damage(folder, &[b"001"])).await;
    assert_eq!(log.tail(&romeo()).await.unwrap().owed, 3);
    assert!(log.owed_bytes(&romeo()).await.is_ok());
    let owed = log.read_owed(&romeo(), None, 10).await.unwrap();
    let ids: Vec<StoredMessageId> = owed.iter().map(|row| row.id).collect();
    assert_eq!(ids, rows);
    let empty: Vec<bool> = owed.iter().map(|row| row.payload.is_empty()).collect();
    assert_eq!(empty, [false, true, false]);
}

/// Runs `work` while another connection holds the write lock of the index.
async fn with_a_locked_index(work: impl AsyncFnOnce(&EmbeddedMessageLog)) {
    let log = TempLog::open(&MessageLogConfig::default());
    let other = rusqlite::Connection::open(log.folder.path().join("messages.db")).unwrap();
    other.execute_batch("BEGIN IMMEDIATE").unwrap();
    work(&log).await;
    other.execute_batch("ROLLBACK").unwrap();
    log.close().await;
}

#[tokio::test]
async fn no_read_waits_for_the_index() {
    with_a_locked_index(async |log| {
        let archived = fill(log, 0..10).await;
        let waiting = add(log, 10, MessageStoragePurpose::Both(Vec::new())).await;
        let delivered = add(log, 11, MessageStoragePurpose::Both(Vec::new())).await;
        log.confirm(&romeo(), vec![delivered]).await.unwrap();
        let payload = "a tombstone".into();
        let replaced = log.replace(&romeo(), archived[3], payload).await;
        assert_eq!(replaced, Ok(true));
        let tail = LastIdAndUndeliveredCount {
            last: Some(delivered),
            owed: 1,
        };
        assert_eq!(log.tail(&romeo()).await, Ok(tail));
        let owed = log.read_owed(&romeo(), None, 10).await.unwrap();
        assert_eq!(ids(&owed), [waiting]);
        assert_eq!(archive(log).await.len(), 12);
        let rows = log.rows(&romeo(), vec![archived[3]]).await.unwrap();
        assert!(
            rows.iter()
                .flatten()
                .any(|row| row.payload == "a tombstone")
        );
        let repeat = log
            .append_drafts(vec![message(0, MessageStoragePurpose::Archive)])
            .await;
        assert_eq!(repeat, Ok(vec![AppendOutcome::Duplicate(archived[0])]));
        assert_eq!(
            log.open(&romeo(), 7).await,
            Ok(MessageLogOpenOutcome::Home(tail))
        );
        log.erase(&romeo()).await.unwrap();
        assert_eq!(log.span(&romeo()).await, Ok(None));
    })
    .await;
}

#[tokio::test]
async fn damage_before_acknowledged_messages_is_not_taken_for_the_end() {
    let log = TempLog::open(&MessageLogConfig::default());
    for mark in 0..3 {
        add(&log, mark, MessageStoragePurpose::Archive).await;
    }
    // Simulate a crash before anything was indexed.
    let folder = tempfile::tempdir().unwrap();
    let name = "messages-0000000001.log";
    let mut bytes = fs::read(log.folder.path().join(name)).unwrap();
    let copy = |bytes: &[u8]| fs::write(folder.path().join(name), bytes).unwrap();
    copy(&bytes);
    let whole = open(folder.path(), &MessageLogConfig::default()).unwrap();
    assert_eq!(archive(&whole).await.len(), 3);
    whole.close().await;

    let at = bytes
        .windows(3)
        .position(|window| window == b"001")
        .unwrap();
    bytes[at] = b'7';
    copy(&bytes);
    fs::remove_file(folder.path().join("messages.db")).unwrap();
    let error = open(folder.path(), &MessageLogConfig::default()).unwrap_err();
    let text = error.to_string();
    assert!(matches!(error, EmbeddedOpenError::Corrupt { .. }), "{text}");
    assert!(
        text.contains(name) && text.contains("acknowledged"),
        "{text}"
    );
    log.close().await;
}

/// Polls until `condition` holds. The indexer deletes segments only periodically.
async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn retention_frees_disk_space() {
    let mut log = TempLog::open(&small_segments());
    let waiting = add(&log, 0, MessageStoragePurpose::Both(Vec::new())).await;
    fill(&log, 1..1000).await;
    let first = log.segments()[0];
    assert!(log.segments().len() > 10);
    let retention = MessageRetention {
        max_archived_rows: 10,
        ..MessageRetention::forever(START + 2 * HOUR)
    };
    while log.trim(&romeo(), retention, 100).await.unwrap().has_more {}
    // The oldest message still awaits delivery, so compaction must move it before its segment can be deleted.
    until(|| !log.segments().contains(&first) && log.segments().len() < 5).await;
    let owed = log.read_owed(&romeo(), None, 10).await.unwrap();
    assert_eq!(ids(&owed), [waiting]);
    assert_eq!(
        owed[0].payload,
        message(0, MessageStoragePurpose::Archive).payload
    );
    let left = archive(&log).await;
    assert_eq!(left.len(), 10);
    log.reopen(|_| ()).await;
    assert_eq!(archive(&log).await, left);
    assert_eq!(log.read_owed(&romeo(), None, 10).await, Ok(owed));
}

#[tokio::test]
async fn erasing_a_log_frees_disk_space() {
    let log = TempLog::open(&small_segments());
    fill(&log, 0..1000).await;
    log.erase(&romeo()).await.unwrap();
    until(|| log.segments().len() < 4).await;
    let rest = fill(&log, 0..10).await;
    assert_eq!(ids(&archive(&log).await), rest);
    assert_eq!(
        log.count(&romeo(), ArchiveFilter::default(), 100).await,
        Ok(10)
    );
}

/// Whether any segment file contains `text`.
fn is_on_disk(folder: &Path, text: &str) -> bool {
    let files = segment_files(folder);
    let mut texts = files
        .iter()
        .flat_map(|(_, bytes)| bytes.windows(text.len()));
    texts.any(|found| found == text.as_bytes())
}

#[tokio::test]
async fn erasing_a_log_wipes_payloads_that_no_other_account_shares() {
    let mut log = TempLog::open(&small_segments());
    let nurse = BareJid::parse("nurse@capulet.example").unwrap();
    fill_for(&log, &nurse, 0..100).await;
    let mut own = message(1000, MessageStoragePurpose::Archive);
    own.payload = "wherefore".into();
    let mut shared = message(1001, MessageStoragePurpose::Archive);
    shared.payload = "parting".into();
    let mut copy = shared.clone();
    copy.account = nurse.clone();
    log.append_drafts(vec![own, shared, copy]).await.unwrap();
    fill_for(&log, &nurse, 100..200).await;
    let segments = log.segments();
    assert!(is_on_disk(log.folder.path(), "wherefore"));

    log.erase(&romeo()).await.unwrap();
    until(|| !is_on_disk(log.folder.path(), "wherefore")).await;
    // No segment was deleted. One may have been preallocated meanwhile.
    assert!(log.segments().starts_with(&segments));
    assert!(is_on_disk(log.folder.path(), "parting"));
    log.reopen(|folder| {
        assert!(check_log(folder).unwrap().is_intact());
        remove_index(folder);
    })
    .await;
    assert_eq!(
        log.count(&romeo(), ArchiveFilter::default(), 10).await,
        Ok(0)
    );
    assert_eq!(
        log.count(&nurse, ArchiveFilter::default(), 999).await,
        Ok(201)
    );

    log.erase(&nurse).await.unwrap();
    until(|| !is_on_disk(log.folder.path(), "parting")).await;
}

// === check and repair ===

/// Corrupts the records that contain one of the byte strings in `marks`, by changing one byte of the string.
fn damage(folder: &Path, marks: &[&[u8]]) {
    for name in fs::read_dir(folder).unwrap() {
        let path = name.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "log") {
            continue;
        }
        let mut bytes = fs::read(&path).unwrap();
        for mark in marks {
            let found = bytes.windows(mark.len()).position(|some| some == *mark);
            if let Some(at) = found {
                bytes[at] = b'x';
            }
        }
        fs::write(path, bytes).unwrap();
    }
}

/// Repairs a closed, damaged log and returns the ids of the lost rows, which must all be Romeo's.
fn repaired(folder: &Path) -> Vec<StoredMessageId> {
    let found = check_log(folder).unwrap();
    assert!(!found.is_intact(), "{found}");
    assert_eq!(repair_log(folder).unwrap(), found);
    let again = check_log(folder).unwrap();
    assert!(again.is_intact(), "{again}");
    let lost = found.losses.iter().flat_map(|loss| &loss.rows);
    lost.map(|row| {
        assert_eq!(row.account, romeo().as_str());
        row.id
    })
    .collect()
}

#[tokio::test]
async fn check_needs_exclusive_access_and_passes_an_intact_log() {
    let log = TempLog::open(&small_segments());
    fill(&log, 0..300).await;
    let folder = log.folder.path();
    let in_use = check_log(folder).map(|found| found.to_string());
    assert!(
        matches!(in_use, Err(EmbeddedOpenError::InUse { .. })),
        "{in_use:?}"
    );
    log.close().await;
    let found = check_log(folder).unwrap();
    assert!(found.is_intact() && found.records == 300, "{found}");
    let before = segment_files(folder);
    assert!(repair_log(folder).unwrap().is_intact());
    assert_eq!(segment_files(folder), before, "nothing was written");
}

fn segment_files(folder: &Path) -> Vec<(String, Vec<u8>)> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    let mut files: Vec<(String, Vec<u8>)> = entries
        .map(|entry| {
            let name = entry.file_name().into_string().unwrap();
            (name, fs::read(entry.path()).unwrap())
        })
        .filter(|(name, _)| name.contains("messages-"))
        .collect();
    files.sort();
    files
}

#[tokio::test]
async fn repair_drops_only_damaged_rows() {
    let mut log = TempLog::open(&small_segments());
    let ids = fill(&log, 0..300).await;
    let mut lost = Vec::new();
    log.reopen(|folder| {
        damage(folder, &[b"0000120", b"0000201", b"0000202", b"0000203"]);
        lost = repaired(folder);
        let kept = fs::read_dir(folder).unwrap();
        let kept = kept.filter(|entry| {
            let name = entry.as_ref().unwrap().file_name().into_string().unwrap();
            name.ends_with(".damaged")
        });
        assert!(kept.count() > 0, "the damaged files are kept");
    })
    .await;
    assert_eq!(lost, [ids[120], ids[201], ids[202], ids[203]]);
    let left: Vec<StoredMessageId> = ids.into_iter().filter(|id| !lost.contains(id)).collect();
    assert_eq!(self::ids(&archive(&log).await), left);
    let next = add(&log, 300, MessageStoragePurpose::Archive).await;
    assert!(left.iter().all(|id| *id < next));
}

#[tokio::test]
async fn an_interrupted_repair_is_safe_and_can_be_rerun() {
    let mut log = TempLog::open(&small_segments());
    let ids = fill(&log, 0..300).await;
    let segments = log.segments();
    let damaged = |folder: &Path, number: u64| {
        let name = format!("messages-{number:010}.log.damaged");
        folder.join(name)
    };
    log.reopen(|folder| {
        // Only the first 40 rows are sure to be in the first segment: it ends as soon as the next one is preallocated.
        damage(folder, &[b"0000035", b"0000120", b"0000201"]);
        // Make the repair fail after the first segment: dangling symlinks block the `.damaged` names of the others.
        let taken = segments.iter().map(|number| damaged(folder, *number));
        for taken in taken.skip(1) {
            std::os::unix::fs::symlink("nowhere", taken).unwrap();
        }
        assert!(repair_log(folder).is_err());
        assert!(
            damaged(folder, segments[0]).exists(),
            "one file is repaired"
        );
    })
    .await;
    let lost = [ids[35], ids[120], ids[201]];
    let left: Vec<StoredMessageId> = ids.into_iter().filter(|id| !lost.contains(id)).collect();
    assert_eq!(self::ids(&archive(&log).await), left);
    log.reopen(|folder| {
        for number in &segments[1..] {
            fs::remove_file(damaged(folder, *number)).unwrap();
        }
        assert!(repaired(folder).is_empty(), "the index has forgotten them");
    })
    .await;
    assert_eq!(self::ids(&archive(&log).await), left);
}

#[tokio::test]
async fn a_damaged_log_opens_after_repair() {
    let log = TempLog::open(&MessageLogConfig::default());
    for mark in 0..6 {
        add(&log, mark, MessageStoragePurpose::Archive).await;
    }
    // Simulate a crash before anything was indexed.
    let folder = tempfile::tempdir().unwrap();
    let name = "messages-0000000001.log";
    fs::copy(log.folder.path().join(name), folder.path().join(name)).unwrap();
    log.close().await;
    damage(folder.path(), &[b"0000002"]);
    assert!(open(folder.path(), &MessageLogConfig::default()).is_err());
    let lost = repaired(folder.path());
    assert!(lost.is_empty(), "the row was never indexed");
    let log = open(folder.path(), &MessageLogConfig::default()).unwrap();
    let marks = archive(&log).await.into_iter();
    let marks: Vec<u64> = marks.map(|row| row.ingress.count).collect();
    assert_eq!(marks, [0, 1, 3, 4, 5]);
    log.close().await;
}

#[tokio::test]
async fn repair_reports_rows_of_truncated_and_missing_segments() {
    let mut log = TempLog::open(&small_segments());
    let ids = fill(&log, 0..300).await;
    let mut lost = Vec::new();
    let segments = log.segments();
    log.reopen(|folder| {
        let file = |number: usize| folder.join(format!("messages-{:010}.log", segments[number]));
        let bytes = fs::read(file(0)).unwrap();
        let last = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        fs::write(file(0), &bytes[..last - 500]).unwrap();
        let mut bytes = fs::read(file(1)).unwrap();
        bytes[..20].fill(7);
        fs::write(file(1), bytes).unwrap();
        fs::remove_file(file(2)).unwrap();
        lost = repaired(folder);
    })
    .await;
    lost.sort();
    assert!(lost.len() > 20 && lost.len() < 200, "{}", lost.len());
    let left: Vec<StoredMessageId> = ids.into_iter().filter(|id| !lost.contains(id)).collect();
    assert_eq!(self::ids(&archive(&log).await), left);
}

#[tokio::test]
async fn a_log_without_its_last_segments_opens_after_repair() {
    let mut log = TempLog::open(&small_segments());
    let ids = fill(&log, 0..300).await;
    let segments = log.segments();
    let mut lost = Vec::new();
    log.reopen(|folder| {
        for number in &segments[2..] {
            let name = format!("messages-{number:010}.log");
            fs::remove_file(folder.join(name)).unwrap();
        }
        assert!(open(folder, &MessageLogConfig::default()).is_err());
        lost = repaired(folder);
    })
    .await;
    assert!(lost.len() > 20, "{}", lost.len());
    let left: Vec<StoredMessageId> = ids.into_iter().filter(|id| !lost.contains(id)).collect();
    assert_eq!(self::ids(&archive(&log).await), left);
}

/// The indexer inserts rows in bulk, and merges only recent confirmations into the inserts.
#[tokio::test]
async fn early_and_late_confirmations_are_indexed_with_their_rows() {
    for count in [1, 15, 16, 17, 32, 500] {
        let mut log = TempLog::open(&MessageLogConfig::default());
        let rows = (0..count).map(|mark| message(mark, MessageStoragePurpose::Both(Vec::new())));
        log.append_drafts(rows.collect()).await.unwrap();
        let rows = log.read_owed(&romeo(), None, 500).await.unwrap();
        let (confirmed, left): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|it| it.ingress.count % 2 == 1);
        assert_eq!(confirmed.len() as u64, count / 2);
        log.confirm(&romeo(), confirmed.iter().rev().map(|it| it.id).collect())
            .await
            .unwrap();
        log.reopen(|_| ()).await;
        assert_eq!(log.read_owed(&romeo(), None, 500).await.unwrap(), left);
    }
}
