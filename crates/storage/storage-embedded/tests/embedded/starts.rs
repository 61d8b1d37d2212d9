//! Startup tests for the message log: a stale or damaged index is rebuilt from the segments, and files of a newer
//! version are left unchanged.

use std::fs;
use std::num::NonZeroU32;
use std::path::Path;
use std::sync::Arc;

use rookery_stanza::{BareJid, Jid};
use rookery_storage::message_log::{
    AppendOutcome, ArchivePageQuery, ArchivePageResult, ArchivedMessagePage, MessageLog,
    MessageLogPagingExt as _, MessageRetention, MessageStoragePurpose, StanzaDedupId,
    StoredMessageId,
};
use rookery_storage_embedded::{
    EmbeddedMessageLog, EmbeddedOpenError, MessageLogConfig, check_log, repair_log,
};
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_telemetry::MetricRegistry;
use tempfile::TempDir;

/// Receive time of the first message.
const START: u64 = 1_700_000_000_000;
/// File name of the first segment.
const FIRST_SEGMENT: &str = "messages-0000000001.log";
/// The index files, except the one that SQLite recreates at each start.
const INDEX_FILES: [&str; 2] = ["messages.db", "messages.db-wal"];

fn open(folder: &Path) -> Result<Arc<EmbeddedMessageLog>, EmbeddedOpenError> {
    let config = MessageLogConfig {
        segment_bytes: NonZeroU32::new(64 << 10).unwrap(),
        index_delay_seconds: 0,
        ..MessageLogConfig::default()
    };
    EmbeddedMessageLog::open(folder, &config, &MetricRegistry::new())
}

fn account(number: u64) -> BareJid {
    BareJid::parse(&format!("user{}@montague.example", number % 20)).unwrap()
}

async fn append(log: &EmbeddedMessageLog, number: u64, received: u64) -> StoredMessageId {
    let message = MessageRowWithoutId {
        ingress: StanzaDedupId {
            session: 1,
            count: number,
        },
        received,
        origin: None,
        payload: format!("{number:0>500}").into(),
        account: account(number),
        epoch: 0,
        with: Jid::parse("juliet@capulet.example/balcony").unwrap(),
        purpose: MessageStoragePurpose::Archive,
    };
    match log.append_drafts(vec![message]).await.unwrap()[..] {
        [AppendOutcome::Stored(id)] => id,
        ref other => panic!("not appended: {other:?}"),
    }
}

/// Appends messages to the logs of 20 accounts, and waits until they are indexed.
async fn fill(log: &EmbeddedMessageLog, numbers: std::ops::Range<u64>) {
    for number in numbers {
        append(log, number, START + number).await;
    }
    log.list_logs("montague.example", None, 1).await.unwrap();
}

/// Returns the sequence numbers of the archived messages of all test accounts, sorted.
async fn all(log: &EmbeddedMessageLog) -> Vec<u64> {
    let mut numbers = Vec::new();
    for number in 0..20 {
        let query = ArchivePageQuery {
            limit: 10_000,
            ..ArchivePageQuery::default()
        };
        let ArchivePageResult::Page(ArchivedMessagePage { rows, .. }) =
            log.page(&account(number), query).await.unwrap()
        else {
            panic!("unknown page cursor");
        };
        numbers.extend(rows.iter().map(|row| row.ingress.count));
    }
    numbers.sort_unstable();
    numbers
}

fn copy(from: &Path, to: &Path, wanted: impl Fn(&str) -> bool) {
    for entry in fs::read_dir(from).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if wanted(&name) {
            fs::copy(from.join(&name), to.join(&name)).unwrap();
        }
    }
}

/// A closed log with this many messages.
async fn closed_log(messages: u64) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let log = open(folder.path()).unwrap();
    fill(&log, 0..messages).await;
    log.close().await;
    folder
}

/// Asserts that the log has the expected messages, accepts new ones, and keeps them when reopened.
async fn assert_recovers(folder: &Path, expected: std::ops::Range<u64>) {
    let log = open(folder).unwrap();
    let mut expected: Vec<u64> = expected.collect();
    assert_eq!(all(&log).await, expected);
    fill(&log, 5000..5010).await;
    log.close().await;
    let log = open(folder).unwrap();
    expected.extend(5000..5010);
    assert_eq!(all(&log).await, expected);
    log.close().await;
    assert!(check_log(folder).unwrap().is_intact());
}

#[tokio::test]
async fn a_copy_of_a_live_log_recovers_all_rows_in_its_segments() {
    // Simulate copying a log that is in use: each case copies the matching files first, and the rest after more
    // appends.
    let first: [fn(&str) -> bool; 4] = [
        |name| name == INDEX_FILES[0],
        |name| name == INDEX_FILES[1],
        |name| name.starts_with("messages-"),
        |name| INDEX_FILES.contains(&name),
    ];
    for (case, first) in first.into_iter().enumerate() {
        let (folder, copied) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let log = open(folder.path()).unwrap();
        fill(&log, 0..50).await;
        copy(folder.path(), copied.path(), first);
        fill(&log, 50..90).await;
        copy(folder.path(), copied.path(), |name| !first(name));
        log.close().await;
        let segments_are_old = first(FIRST_SEGMENT);
        assert_recovers(copied.path(), 0..if segments_are_old { 50 } else { 90 }).await;
        println!("case {case} is sound");
    }
}

#[tokio::test]
async fn a_copy_with_a_gap_between_segments_needs_repair() {
    let (folder, copied) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let log = open(folder.path()).unwrap();
    fill(&log, 0..50).await;
    copy(folder.path(), copied.path(), |name| name == FIRST_SEGMENT);
    fill(&log, 50..200).await;
    copy(folder.path(), copied.path(), |name| name != FIRST_SEGMENT);
    log.close().await;
    let words = open(copied.path()).unwrap_err().to_string();
    assert!(
        words.contains(FIRST_SEGMENT) && words.contains("rookery log repair"),
        "{words}"
    );
    let found = repair_log(copied.path()).unwrap();
    assert!(!found.is_intact());
    let log = open(copied.path()).unwrap();
    let left = all(&log).await;
    log.close().await;
    assert!(left.starts_with(&(0..50).collect::<Vec<_>>()), "{left:?}");
    assert!(left.ends_with(&(150..200).collect::<Vec<_>>()), "{left:?}");
}

#[tokio::test]
async fn an_index_ahead_of_its_log_is_rebuilt() {
    let folder = closed_log(30).await;
    let path = folder.path().join(FIRST_SEGMENT);
    let mut bytes = fs::read(&path).unwrap();
    let message = format!("{:0>500}", 20);
    let at = bytes
        .windows(500)
        .position(|some| some == message.as_bytes());
    // Zero the segment file from the middle of message 20 to its end.
    bytes[at.unwrap() + 100..].fill(0);
    fs::write(path, bytes).unwrap();
    assert_recovers(folder.path(), 0..20).await;
}

#[tokio::test]
async fn an_index_of_another_log_is_rebuilt() {
    let (folder, other) = (closed_log(60).await, tempfile::tempdir().unwrap());
    let log = open(other.path()).unwrap();
    for number in 0..90 {
        append(&log, number + 1000, START).await;
    }
    log.close().await;
    copy(other.path(), folder.path(), |name| {
        INDEX_FILES.contains(&name)
    });
    assert_recovers(folder.path(), 0..60).await;
}

#[tokio::test]
async fn a_damaged_index_is_rebuilt() {
    let damages: [fn(&mut Vec<u8>); 5] = [
        |bytes| bytes.clear(),
        |bytes| bytes.fill(0xa5),
        |bytes| bytes.truncate(bytes.len() / 2),
        |bytes| bytes[4096..8192].fill(0),
        |bytes| {
            let middle = bytes.len() / 2 / 4096 * 4096;
            bytes[middle..middle + 4096].fill(0xa5);
        },
    ];
    for damage in damages {
        let folder = closed_log(200).await;
        let path = folder.path().join(INDEX_FILES[0]);
        let mut bytes = fs::read(&path).unwrap();
        damage(&mut bytes);
        fs::write(path, bytes).unwrap();
        assert_recovers(folder.path(), 0..200).await;
    }
}

#[tokio::test]
async fn a_file_of_a_newer_version_is_refused_and_left_as_it_is() {
    let folder = closed_log(200).await;
    let names = fs::read_dir(folder.path()).unwrap();
    let names = names.map(|entry| entry.unwrap().path());
    let segments: Vec<_> = names
        .filter(|path| path.extension().is_some_and(|end| end == "log"))
        .collect();
    assert!(segments.len() > 1);
    for path in segments {
        let known = fs::read(&path).unwrap();
        let mut newer = known.clone();
        newer[7] = 2;
        fs::write(&path, &newer).unwrap();
        let (opened, checked) = (
            open(folder.path()).map(drop),
            check_log(folder.path()).map(drop),
        );
        for refused in [opened, checked, repair_log(folder.path()).map(drop)] {
            let error = refused.unwrap_err();
            let text = error.to_string();
            assert!(
                matches!(
                    error,
                    EmbeddedOpenError::Newer {
                        found: 2,
                        known: 1,
                        ..
                    }
                ),
                "{text}"
            );
            assert!(!text.contains("damage"), "{text}");
        }
        assert_eq!(fs::read(&path).unwrap(), newer);
        fs::write(&path, known).unwrap();
    }
    let index = rusqlite::Connection::open(folder.path().join(INDEX_FILES[0])).unwrap();
    index.pragma_update(None, "user_version", 99).unwrap();
    index.close().unwrap();
    let error = open(folder.path()).unwrap_err();
    assert!(
        matches!(error, EmbeddedOpenError::Newer { found: 99, .. }),
        "{error}"
    );
}

#[tokio::test]
async fn row_ids_increase_across_restarts_when_the_clock_goes_back() {
    let folder = tempfile::tempdir().unwrap();
    let mut last = None;
    for (round, received) in [START, START - 1_000_000, 0, START + 1, 5]
        .into_iter()
        .enumerate()
    {
        let log = open(folder.path()).unwrap();
        let id = append(&log, round as u64 * 20, received).await;
        assert!(last < Some(id), "round {round}");
        last = Some(id);
        if round % 2 == 0 {
            let retention = MessageRetention {
                max_archived_rows: 0,
                ..MessageRetention::forever(START)
            };
            log.trim(&account(0), retention, 100).await.unwrap();
        }
        log.close().await;
        if round == 2 {
            fs::remove_file(folder.path().join(INDEX_FILES[0])).unwrap();
        }
    }
}
