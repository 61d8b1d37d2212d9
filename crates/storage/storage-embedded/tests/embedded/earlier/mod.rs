//! Tests that stores written by an earlier version open with all their data (see `README.md`).

use rookery_stanza::BareJid;
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageQuery, ArchivePageResult, ArchivedMessagePage, MessageLog,
    MessageLogPagingExt as _, MessageRow,
};
use rookery_storage::{AccountRecordStore, AccountStore};
use rookery_storage_embedded::{
    EmbeddedMessageLog, EmbeddedStore, EmbeddedStoreConfig, MessageLogConfig, check_log,
};
use rookery_telemetry::MetricRegistry;
use rookery_testkit::hex_files;

fn account(name: &str) -> BareJid {
    BareJid::parse(&format!("{name}@localhost")).unwrap()
}

async fn archive(log: &EmbeddedMessageLog, name: &str, filter: ArchiveFilter) -> Vec<MessageRow> {
    let query = ArchivePageQuery {
        filter,
        limit: 100,
        ..ArchivePageQuery::default()
    };
    match log.page(&account(name), query).await.unwrap() {
        ArchivePageResult::Page(ArchivedMessagePage { rows, .. }) => rows,
        ArchivePageResult::NoSuchRow(id) => panic!("no row {id}"),
    }
}

/// Asserts that there is one row per text, and that each row contains its text.
fn assert_payloads(rows: &[MessageRow], texts: &[&str]) {
    let payloads = rows.iter().map(|row| String::from_utf8_lossy(&row.payload));
    let payloads: Vec<_> = payloads.collect();
    let all_match = payloads
        .iter()
        .zip(texts)
        .all(|(payload, text)| payload.contains(text));
    assert!(
        all_match && payloads.len() == texts.len(),
        "{payloads:#?}, {texts:?}"
    );
}

async fn assert_complete(text: &str, last: &[&str]) {
    let folder = tempfile::tempdir().unwrap();
    hex_files::unpack(text, folder.path()).unwrap();
    let (store, messages) = (
        folder.path().join("rookery.sqlite"),
        folder.path().join("messages"),
    );
    for _ in 0..2 {
        let store = EmbeddedStore::open(
            &store,
            &EmbeddedStoreConfig::default(),
            &MetricRegistry::new(),
        )
        .unwrap();
        for (name, friend) in [("alice", "bob"), ("bob", "alice")] {
            let state = store
                .load_account(&account(name), &[])
                .await
                .unwrap()
                .unwrap();
            let friends = state.roster.items.iter().map(|item| item.jid.to_string());
            assert_eq!(friends.collect::<Vec<_>>(), [format!("{friend}@localhost")]);
        }
        assert_eq!(store.account_exists(&account("carol")).await, Ok(false));
        store.close().await;

        let log = EmbeddedMessageLog::open(
            &messages,
            &MessageLogConfig::default(),
            &MetricRegistry::new(),
        )
        .unwrap();
        let both = ["one", "two", "<retracted", "<retract ", "for later"];
        let alices = archive(&log, "alice", ArchiveFilter::default()).await;
        assert_payloads(
            &alices,
            &[&both[..], &["for somebody who goes"], last].concat(),
        );
        let bobs = archive(&log, "bob", ArchiveFilter::default()).await;
        assert_payloads(&bobs, &[&both[..], last].concat());
        let owed = log.read_owed(&account("bob"), None, 100).await.unwrap();
        assert_payloads(&owed, &[&["for later"], last].concat());
        assert_eq!(
            log.read_owed(&account("alice"), None, 100).await,
            Ok(Vec::new())
        );
        assert_eq!(
            log.list_logs("localhost", None, 10).await,
            Ok(vec![account("alice"), account("bob")])
        );
        assert_eq!(log.span(&account("carol")).await, Ok(None));
        let since = ArchiveFilter {
            start: Some(bobs[2].received),
            ..ArchiveFilter::default()
        };
        assert_eq!(archive(&log, "bob", since).await, bobs[2..]);
        log.close().await;
    }
    let found = check_log(&messages).unwrap();
    assert!(found.is_intact(), "{found}");
}

#[tokio::test]
async fn a_store_closed_by_an_earlier_version_opens_with_all_data() {
    assert_complete(include_str!("stopped.hex"), &[]).await;
}

#[tokio::test]
async fn a_store_of_a_killed_earlier_version_opens_with_all_data() {
    assert_complete(include_str!("killed.hex"), &["the last"]).await;
}
