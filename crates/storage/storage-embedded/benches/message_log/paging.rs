//! Benchmark of page queries on a very large archive.

use bytes::Bytes;
use rookery_stanza::Jid;
use rookery_storage::message_log::{
    AppendOutcome, ArchiveFilter, ArchivePageDirection, ArchivePageQuery, ArchivePageResult,
    MessageLog, MessageLogPagingExt as _, MessageStoragePurpose, StanzaDedupId, StoredMessageId,
};
use rookery_storage_embedded::EmbeddedMessageLog;
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};
use tokio::time::Instant;

use crate::load::{delays, micros, millis};
use crate::traffic::{PAYLOAD_BYTES, START, account};
use crate::{folder, open_log};

/// A correspondent with only three messages in the archive.
const RARE_CONTACT: &str = "rare@capulet.example";

async fn fill(log: &EmbeddedMessageLog, rows: u64) -> Vec<StoredMessageId> {
    let payload = Bytes::from(vec![b'x'; PAYLOAD_BYTES]);
    let message = |number: u64| {
        let with = match number {
            number if number % (rows / 3).max(1) == 7 => format!("{RARE_CONTACT}/balcony"),
            number => format!("friend{}@capulet.example/{}", number % 50, number % 3),
        };
        MessageRowWithoutId {
            ingress: StanzaDedupId {
                session: number % 50,
                count: number,
            },
            received: START + number * 1000,
            origin: None,
            payload: payload.clone(),
            account: account(0),
            epoch: 0,
            with: Jid::parse(&with).expect("a valid address"),
            purpose: MessageStoragePurpose::Archive,
        }
    };
    let mut ids = Vec::new();
    let mut number = 0;
    while number < rows {
        let batch = (number..rows.min(number + 4096)).map(message);
        let appended = log.append_drafts(batch.collect()).await.expect("space");
        number += appended.len() as u64;
        ids.extend(appended.iter().filter_map(|appended| match appended {
            AppendOutcome::Stored(id) => Some(*id),
            _ => None,
        }));
    }
    ids
}

pub(crate) async fn paging(rows: u64) {
    let folder = folder();
    let log = open_log(folder.path());
    let started = Instant::now();
    let ids = fill(&log, rows).await;
    log.span(&account(0)).await.expect("an archive");
    println!(
        "\n{rows} rows for one account were appended and indexed in {:?}\n",
        started.elapsed()
    );
    println!("| page of 50 | rows found | p50 ms | p99 ms | max ms |");
    println!("|---|---|---|---|---|");
    for (what, query) in queries(rows, ids.get(ids.len() / 2).copied()) {
        measure_page(&log, what, query).await;
    }
    log.close().await;
}

fn queries(rows: u64, middle: Option<StoredMessageId>) -> [(&'static str, ArchivePageQuery); 9] {
    let page = |with: &str, after, end| ArchivePageQuery {
        filter: ArchiveFilter {
            with: Jid::parse(with).ok(),
            ..ArchiveFilter::default()
        },
        after,
        before: None,
        end,
        limit: 50,
    };
    let mut by_time = page("", None, ArchivePageDirection::Oldest);
    by_time.filter.start = Some(START + rows * 500);
    let rare = format!("{RARE_CONTACT}/balcony");
    let friend = "friend7@capulet.example";
    [
        ("the last", page("", None, ArchivePageDirection::Newest)),
        ("the first", page("", None, ArchivePageDirection::Oldest)),
        (
            "in the middle, after an id",
            page("", middle, ArchivePageDirection::Oldest),
        ),
        ("from a time on", by_time),
        (
            "with somebody rare",
            page(RARE_CONTACT, None, ArchivePageDirection::Oldest),
        ),
        (
            "with somebody rare, full address",
            page(&rare, None, ArchivePageDirection::Newest),
        ),
        (
            "with a friend, the last",
            page(friend, None, ArchivePageDirection::Newest),
        ),
        (
            "with a friend, full address, after an id",
            page(&format!("{friend}/1"), middle, ArchivePageDirection::Oldest),
        ),
        (
            "with a stranger",
            page(
                "stranger@capulet.example",
                None,
                ArchivePageDirection::Oldest,
            ),
        ),
    ]
}

async fn measure_page(log: &EmbeddedMessageLog, what: &str, query: ArchivePageQuery) {
    let mut delays = delays();
    let mut found = 0;
    for _ in 0..500 {
        let asked = Instant::now();
        let page = log.page(&account(0), query.clone()).await.expect("a page");
        delays.saturating_record(micros(asked));
        found = match page {
            ArchivePageResult::Page(page) => page.rows.len(),
            ArchivePageResult::NoSuchRow(_) => 0,
        };
    }
    println!(
        "| {what} | {found} | {} | {} | {} |",
        millis(delays.value_at_quantile(0.5)),
        millis(delays.value_at_quantile(0.99)),
        millis(delays.max()),
    );
}
