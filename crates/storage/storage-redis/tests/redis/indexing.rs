//! Tests of the correspondent index, which is updated lazily when a query filters by correspondent.

use redis::Value;
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, ArchivePageQuery, ArchivePageResult, MessageLog,
    MessageLogPagingExt as _, MessageRetention, MessageRow, RetentionOutcome,
};
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};

use crate::messages::{START, account, append, message};
use crate::servers::RedisFixture;

const HOME: &str = "rookery:{romeo@montague.example}:home";
const ROWS: &str = "rookery:{romeo@montague.example}:rows";

/// A message between Romeo and Juliet, or between Romeo and the Nurse if `count` is odd.
fn with_either(count: u64) -> MessageRowWithoutId {
    let mut message = message(&account("romeo@montague.example"), count);
    message.with = correspondent(count).with;
    message
}

/// Builds a test message whose correspondent is Juliet if `count` is even, and the Nurse if it is odd.
fn correspondent(count: u64) -> MessageRowWithoutId {
    let names = ["juliet@capulet.example", "nurse@capulet.example"];
    message(&account(names[usize::from(count % 2 == 1)]), count)
}

fn filter(count: u64) -> ArchiveFilter {
    ArchiveFilter {
        with: Some(correspondent(count).with),
        ..ArchiveFilter::default()
    }
}

/// Reads Romeo's three newest archived messages with Juliet if `count` is even, or with the Nurse if it is odd.
async fn newest(fixture: &RedisFixture, count: u64) -> Vec<MessageRow> {
    let query = ArchivePageQuery {
        filter: filter(count),
        end: ArchivePageDirection::Newest,
        limit: 3,
        ..ArchivePageQuery::default()
    };
    let romeo = account("romeo@montague.example");
    match fixture.page(&romeo, query).await.unwrap() {
        ArchivePageResult::Page(page) => page.rows,
        ArchivePageResult::NoSuchRow(id) => panic!("{id}"),
    }
}

fn received(rows: &[MessageRow]) -> Vec<u64> {
    rows.iter().map(|row| row.received - START).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_correspondent_query_indexes_any_backlog_of_rows() {
    let fixture = RedisFixture::standalone().await;
    let romeo = account("romeo@montague.example");
    assert_eq!(fixture.count(&romeo, filter(0), 9000).await, Ok(0));
    // The second batch is too large to be indexed in one step.
    for (from, to) in [(0, 10), (10, 1300), (1300, 1301)] {
        let messages = (from..to).map(with_either).collect();
        fixture.append_drafts(messages).await.unwrap();
        for last in [to - 2, to - 1] {
            let found = received(&newest(&fixture, last).await);
            assert_eq!(found, [last - 4, last - 2, last]);
            let all = usize::try_from(last / 2 + 1).unwrap();
            assert_eq!(fixture.count(&romeo, filter(last), 9000).await, Ok(all));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn rows_trimmed_before_indexing_never_enter_the_index() {
    let fixture = RedisFixture::standalone().await;
    let romeo = account("romeo@montague.example");
    let mut ids = Vec::new();
    for count in [0, 2, 4] {
        ids.push(append(&*fixture.store, with_either(count)).await.unwrap());
    }
    let replaced = fixture.replace(&romeo, ids[2], "<gone/>".into()).await;
    assert_eq!(replaced, Ok(true));
    let retention = MessageRetention {
        max_archived_rows: 2,
        ..MessageRetention::forever(START)
    };
    let trimmed = RetentionOutcome {
        removed: 1,
        ..RetentionOutcome::default()
    };
    assert_eq!(fixture.trim(&romeo, retention, 250).await, Ok(trimmed));
    assert_eq!(fixture.count(&romeo, filter(0), 250).await, Ok(2));
    let left = newest(&fixture, 0).await;
    assert_eq!(received(&left), [2, 4]);
    assert_eq!(left[1].payload, "<gone/>");
    // When retention removes a message that is already in the correspondent index, it must remove the index entry too.
    let retention = MessageRetention {
        max_archived_rows: 0,
        ..MessageRetention::forever(START)
    };
    fixture.trim(&romeo, retention, 250).await.unwrap();
    assert_eq!(fixture.count(&romeo, filter(0), 250).await, Ok(0));
    fixture.erase(&romeo).await.unwrap();
    append(&*fixture.store, with_either(6)).await.unwrap();
    assert_eq!(received(&newest(&fixture, 0).await), [6]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn rows_of_an_earlier_version_are_found_among_new_ones() {
    let fixture = RedisFixture::standalone().await;
    let server = &fixture.servers[0];
    for count in [0, 2] {
        append(&*fixture.store, with_either(count)).await.unwrap();
    }
    assert_eq!(received(&newest(&fixture, 0).await), [0, 2]);
    // Convert the data to the format of an earlier server version, which stored no index entry with each message and no
    // `indexed` field.
    let Value::Array(rows) = server.ask(&format!("XRANGE {ROWS} - +")) else {
        panic!()
    };
    server.ask(&format!("DEL {ROWS}"));
    server.ask(&format!("HDEL {HOME} indexed"));
    let client = redis::Client::open(server.url()).unwrap();
    let mut connection = client.get_connection().unwrap();
    for row in rows {
        let (place, fields): (String, Vec<Vec<u8>>) = redis::from_redis_value(row).unwrap();
        let mut command = redis::cmd("XADD");
        command.arg(ROWS).arg(place).arg("r").arg(&fields[1]);
        command.exec(&mut connection).unwrap();
    }
    assert_eq!(received(&newest(&fixture, 0).await), [0, 2]);
    append(&*fixture.store, with_either(4)).await.unwrap();
    assert_eq!(received(&newest(&fixture, 0).await), [0, 2, 4]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn rows_are_found_by_correspondent_though_memory_is_full() {
    let fixture = RedisFixture::standalone().await;
    append(&*fixture.store, with_either(0)).await.unwrap();
    fixture.servers[0].ask("CONFIG SET maxmemory 1");
    append(&*fixture.store, with_either(2)).await.unwrap_err();
    assert_eq!(received(&newest(&fixture, 0).await), [0]);
}
