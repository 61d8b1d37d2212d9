//! Tests that queries do not fetch more large messages from Redis than they need.

use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageQuery, ArchivePageResult, MessageLog, MessageLogPagingExt as _,
    MessageRetention, PAGE_BYTES, RetentionOutcome,
};

use crate::messages::{START, account, append, message};
use crate::servers::RedisFixture;

/// Total bytes that Redis has sent.
fn sent(fixture: &RedisFixture) -> usize {
    let redis::Value::BulkString(info) = fixture.servers[0].ask("INFO stats") else {
        panic!()
    };
    let info = String::from_utf8(info).unwrap();
    let (_, bytes) = info.split_once("total_net_output_bytes:").unwrap();
    bytes.lines().next().unwrap().trim().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn paging_reads_one_page_and_count_and_trim_read_no_payloads() {
    let fixture = RedisFixture::standalone().await;
    let romeo = account("romeo@montague.example");
    let large = PAGE_BYTES / 8;
    for nth in 0..40 {
        let mut message = message(&romeo, nth);
        message.payload = vec![b'x'; large].into();
        append(&*fixture.store, message).await.unwrap();
    }
    let little = large;
    let mut before = sent(&fixture);
    let mut grew = |most: usize| {
        let now = sent(&fixture);
        let grown = now - std::mem::replace(&mut before, now);
        assert!(grown < most, "{grown}");
    };
    for with in [None, Some(romeo.clone().into())] {
        let filter = ArchiveFilter {
            with,
            ..ArchiveFilter::default()
        };
        let query = ArchivePageQuery {
            filter,
            limit: 250,
            ..ArchivePageQuery::default()
        };
        let ArchivePageResult::Page(page) = fixture.page(&romeo, query).await.unwrap() else {
            panic!()
        };
        assert_eq!((page.rows.len(), page.complete), (8, false));
        grew(PAGE_BYTES + little);
    }
    assert_eq!(fixture.read_owed(&romeo, None, 250).await.unwrap().len(), 8);
    grew(PAGE_BYTES + little);
    let some = ArchiveFilter {
        start: Some(START + 1),
        ..ArchiveFilter::default()
    };
    assert_eq!(fixture.count(&romeo, some, 250).await, Ok(39));
    grew(little);
    let trimmed = fixture
        .trim(&romeo, MessageRetention::forever(START), 250)
        .await;
    assert_eq!(trimmed, Ok(RetentionOutcome::default()));
    grew(little);
}
