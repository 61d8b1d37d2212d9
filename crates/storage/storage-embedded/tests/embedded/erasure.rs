//! Replaced, removed and expired messages leave the disk, also from the segment that is being written.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rookery_stanza::{BareJid, Jid};
use rookery_storage::message_log::{
    AppendOutcome, ArchivePageQuery, ArchivePageResult, MessageLog, MessageLogPagingExt as _,
    MessageRetention, MessageStoragePurpose, StanzaDedupId, StoredMessageId,
};
use rookery_storage::{AccountStore, StoredEntityKind};
use rookery_storage_embedded::{
    EmbeddedMessageLog, EmbeddedStore, EmbeddedStoreConfig, MessageLogConfig, check_log,
};
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_telemetry::MetricRegistry;

const START: u64 = 1_700_000_000_000;
const DAY: u64 = 24 * 60 * 60 * 1000;

fn open(folder: &Path, clearing: Duration) -> Arc<EmbeddedMessageLog> {
    let config = MessageLogConfig {
        clearing,
        ..MessageLogConfig::default()
    };
    EmbeddedMessageLog::open(folder, &config, &MetricRegistry::new()).unwrap()
}

fn romeo() -> BareJid {
    BareJid::parse("romeo@montague.example").unwrap()
}

pub(crate) async fn add(
    log: &EmbeddedMessageLog,
    day: u64,
    text: &str,
    purpose: MessageStoragePurpose,
) -> StoredMessageId {
    let message = MessageRowWithoutId {
        ingress: StanzaDedupId {
            session: 1,
            count: day,
        },
        received: START + day * DAY,
        origin: None,
        payload: text.to_owned().into(),
        account: romeo(),
        epoch: 0,
        with: Jid::parse("juliet@capulet.example").unwrap(),
        purpose,
    };
    match log.append_drafts(vec![message]).await.unwrap()[..] {
        [AppendOutcome::Stored(id)] => id,
        ref other => panic!("not appended: {other:?}"),
    }
}

/// Leaves three messages: a tombstone, `kept`, and `waiting`. All others have the text `secret`.
async fn remove_in_every_way(log: &EmbeddedMessageLog) {
    use MessageStoragePurpose::{Archive, Both, Delivery};
    let account = &romeo();
    add(log, 0, "expired secret", Archive).await;
    let delivered = add(log, 10, "delivered secret", Delivery(Vec::new())).await;
    log.confirm(account, vec![delivered]).await.unwrap();
    let retracted = add(log, 11, "unindexed secret", Archive).await;
    log.replace(account, retracted, "indexed secret".into())
        .await
        .unwrap();
    add(log, 12, "kept", Archive).await;
    let waiting = add(log, 13, "waiting", Both(Vec::new())).await;
    // This one is too recent for retention to delete its row.
    let cleared = add(log, 14, "cleared secret", Archive).await;
    assert_eq!(log.unarchive(account, &[waiting, cleared]).await, Ok(2));
    log.replace(account, retracted, "tombstone".into())
        .await
        .unwrap();
    let retention = MessageRetention {
        max_archived_age: 5 * DAY,
        ..MessageRetention::forever(START + 14 * DAY)
    };
    log.trim(account, retention, 100).await.unwrap();
}

fn is_on_disk(folder: &Path, text: &str) -> bool {
    fs::read_dir(folder).unwrap().any(|file| {
        let bytes = fs::read(file.unwrap().path()).unwrap_or_default();
        bytes.windows(text.len()).any(|it| it == text.as_bytes())
    })
}

async fn until_erased(folder: &Path, text: &str) {
    let erased = async {
        while is_on_disk(folder, text) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), erased)
        .await
        .expect(text);
}

async fn assert_rest_is_whole(log: &EmbeddedMessageLog) {
    let query = ArchivePageQuery {
        limit: 10,
        ..ArchivePageQuery::default()
    };
    let ArchivePageResult::Page(page) = log.page(&romeo(), query).await.unwrap() else {
        panic!("no page");
    };
    let texts: Vec<_> = page.rows.into_iter().map(|it| it.payload).collect();
    assert_eq!(texts[..2], ["tombstone", "kept"]);
    assert_eq!(
        log.read_owed(&romeo(), None, 10).await.unwrap()[0].payload,
        "waiting"
    );
    log.close().await;
}

#[tokio::test]
async fn removed_messages_leave_the_disk_and_an_index_rebuild_brings_none_back() {
    let folder = tempfile::tempdir().unwrap();
    let log = open(folder.path(), Duration::ZERO);
    remove_in_every_way(&log).await;
    until_erased(folder.path(), "secret").await;
    assert_rest_is_whole(&log).await;
    assert!(check_log(folder.path()).unwrap().is_intact());
    fs::remove_file(folder.path().join("messages.db")).unwrap();
    assert_rest_is_whole(&open(folder.path(), Duration::ZERO)).await;
}

#[tokio::test]
async fn messages_that_were_removed_before_a_restart_or_an_upgrade_leave_the_disk() {
    for script in [
        "",
        "DROP TRIGGER obsolete_follows_rows; DROP TABLE obsolete; DROP TABLE unswept",
    ] {
        let folder = tempfile::tempdir().unwrap();
        let log = open(folder.path(), Duration::MAX);
        remove_in_every_way(&log).await;
        log.close().await;
        assert!(is_on_disk(folder.path(), "secret"));
        let index = rusqlite::Connection::open(folder.path().join("messages.db")).unwrap();
        index.execute_batch(script).unwrap();
        index.close().unwrap();
        let log = open(folder.path(), Duration::ZERO);
        until_erased(folder.path(), "secret").await;
        assert_rest_is_whole(&log).await;
    }
}

#[tokio::test]
async fn a_deleted_name_leaves_the_write_ahead_logs_of_an_idle_store() {
    let folder = tempfile::tempdir().unwrap();
    let (path, config) = (folder.path().join("store"), EmbeddedStoreConfig::default());
    let store = EmbeddedStore::open(&path, &config, &MetricRegistry::new()).unwrap();
    let log = open(folder.path(), Duration::ZERO);
    store
        .create_entities(vec![(romeo(), StoredEntityKind::Room)])
        .await
        .unwrap();
    add(&log, 0, "text", MessageStoragePurpose::Archive).await;
    log.list_logs("montague.example", None, 1).await.unwrap();
    store.delete_account(&romeo()).await.unwrap();
    log.erase(&romeo()).await.unwrap();
    // The record of the erasure keeps the whole address, but SQLite's files have its parts the other way round.
    assert!(is_on_disk(folder.path(), "exampleromeo"));
    until_erased(folder.path(), "exampleromeo").await;
}
