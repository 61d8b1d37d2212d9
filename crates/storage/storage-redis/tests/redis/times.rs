//! Tests that archive queries and retention use the receive time, even after the clock has gone back.

use rookery_stanza::Jid;
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, ArchivePageQuery, ArchivePageResult, ArchivedMessagePage,
    MessageLog, MessageLogPagingExt as _, MessageRetention, MessageRow,
};

use crate::messages::{START, account, append, message, owed};
use crate::servers::RedisFixture;

const HOUR: u64 = 60 * 60 * 1000;

/// Receive times from a clock that jumps back twice, and once by a millisecond.
const TIMES: [u64; 14] = [
    0,
    10,
    HOUR,
    HOUR + 5,
    20,
    25,
    30,
    HOUR / 2,
    2 * HOUR,
    2 * HOUR - 1,
    2 * HOUR + 1,
    HOUR,
    3 * HOUR,
    3 * HOUR + 1,
];

/// Fills Romeo's archive with messages that alternate between Juliet and the Nurse.
async fn fill(fixture: &RedisFixture) -> Vec<MessageRow> {
    let romeo = account("romeo@montague.example");
    let names = ["juliet@capulet.example", "nurse@capulet.example"];
    for (count, (time, with)) in (0..).zip(TIMES.into_iter().zip(names.into_iter().cycle())) {
        let mut message = message(&romeo, count);
        message.received = START + time;
        message.with = Jid::parse(with).unwrap();
        append(&*fixture.store, message).await.unwrap();
    }
    page(
        fixture,
        ArchiveFilter::default(),
        ArchivePageDirection::Oldest,
        100,
    )
    .await
    .rows
}

async fn page(
    fixture: &RedisFixture,
    filter: ArchiveFilter,
    end: ArchivePageDirection,
    limit: usize,
) -> ArchivedMessagePage {
    let query = ArchivePageQuery {
        filter,
        end,
        limit,
        ..ArchivePageQuery::default()
    };
    let romeo = account("romeo@montague.example");
    match fixture.page(&romeo, query).await.unwrap() {
        ArchivePageResult::Page(page) => page,
        ArchivePageResult::NoSuchRow(id) => panic!("{id}"),
    }
}

/// All combinations of several start and end times, with and without a correspondent.
fn filters() -> impl Iterator<Item = ArchiveFilter> {
    let times = [
        None,
        Some(0),
        Some(20),
        Some(HOUR),
        Some(2 * HOUR),
        Some(9 * HOUR),
    ];
    let times = times.map(|time| time.map(|time| START + time));
    let withs = [None, Some(Jid::parse("nurse@capulet.example").unwrap())];
    let filters = withs.into_iter().flat_map(move |with| {
        let with = move |start, end| ArchiveFilter {
            with: with.clone(),
            start,
            end,
        };
        let starts = times.into_iter();
        starts.flat_map(move |start| times.map(|end| with(start, end)))
    });
    filters.collect::<Vec<_>>().into_iter()
}

fn matches(filter: &ArchiveFilter, row: &MessageRow) -> bool {
    filter.matches(&row.with)
        && filter.start.is_none_or(|start| start <= row.received)
        && filter.end.is_none_or(|end| row.received <= end)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn pages_and_counts_filter_by_receive_time() {
    let fixture = RedisFixture::standalone().await;
    let (romeo, all) = (account("romeo@montague.example"), fill(&fixture).await);
    assert!(all.is_sorted_by_key(|row| row.id));
    for filter in filters() {
        let expected: Vec<MessageRow> = all
            .iter()
            .filter(|row| matches(&filter, row))
            .cloned()
            .collect();
        for limit in [0, 1, 3, expected.len(), 100] {
            let some = limit.min(expected.len());
            let oldest = page(
                &fixture,
                filter.clone(),
                ArchivePageDirection::Oldest,
                limit,
            )
            .await;
            assert_eq!(oldest.rows, expected[..some], "{filter:?}");
            let newest = page(
                &fixture,
                filter.clone(),
                ArchivePageDirection::Newest,
                limit,
            )
            .await;
            assert_eq!(newest.rows, expected[expected.len() - some..], "{filter:?}");
            let complete = some == expected.len();
            assert_eq!(
                (oldest.complete, newest.complete),
                (complete, complete),
                "{filter:?}"
            );
            let count = fixture.count(&romeo, filter.clone(), limit.max(1)).await;
            assert_eq!(count, Ok(expected.len().min(limit.max(1))), "{filter:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn retention_uses_the_receive_time() {
    let fixture = RedisFixture::standalone().await;
    let (romeo, all) = (account("romeo@montague.example"), fill(&fixture).await);
    let retention = MessageRetention {
        now: START + 2 * HOUR,
        max_archived_age: HOUR,
        max_owed_age: HOUR + HOUR / 2,
        ..MessageRetention::forever(0)
    };
    let (mut removed, mut more) = (0, true);
    while more {
        let trimmed = fixture.trim(&romeo, retention, 3).await.unwrap();
        (removed, more) = (removed + trimmed.removed, trimmed.has_more);
    }
    let stay = |after: u64| {
        let stay = all.iter().filter(move |row| row.received >= START + after);
        stay.map(|row| row.id).collect::<Vec<_>>()
    };
    let left = page(
        &fixture,
        ArchiveFilter::default(),
        ArchivePageDirection::Oldest,
        100,
    )
    .await
    .rows;
    let left: Vec<_> = left.iter().map(|row| row.id).collect();
    assert_eq!((left, removed), (stay(HOUR), all.len() - stay(HOUR).len()));
    assert_eq!(owed(&*fixture.store, &romeo).await, stay(HOUR / 2).len());
}
