//! Conformance tests for message logs: one function per test case, and a macro that generates the tests.

mod appending;
mod delivering;
mod keeping;
mod paging;

pub use appending::*;
pub use delivering::*;
pub use keeping::*;
pub use paging::*;

use bytes::Bytes;
use rookery_stanza::{BareJid, Jid};

use crate::error::StoreError;
use crate::message_log::{
    Appended, Filter, IngressId, LogReads as _, MessageLog, Opened, Origin, Page, PageQuery,
    PageResult, Purpose, Row, RowId,
};
use crate::suite::{AppendDrafts as _, Draft};

/// Generates one `#[tokio::test]` for each message log test case.
///
/// The argument is an async closure that creates an empty log. Its result must dereference to a
/// [`MessageLog`], so it can also own resources such as a temporary directory.
#[macro_export]
macro_rules! message_log_suite {
    ($make:expr) => {
        $crate::message_log_suite! { @ $make,
            rows_come_back_as_they_were_appended
            ids_rise_under_a_clock_that_goes_back
            a_second_append_of_an_ingress_id_is_answered_with_the_first_row
            an_ingress_id_is_remembered_although_its_row_is_kept_no_more
            an_ingress_id_is_forgotten_after_an_hour
            an_ingress_id_counts_for_one_log_only
            rows_of_one_request_go_to_several_logs
            answers_to_appending_are_in_the_order_of_the_rows
            appends_of_another_epoch_are_refused
            an_older_home_cannot_open_a_log
            a_new_home_is_told_the_end_of_the_log
            the_end_of_a_log_is_told_to_whoever_asks
            a_duplicate_changes_nothing
            a_row_is_refused_unless_its_id_is_above_the_last
            logs_are_apart
            owed_rows_are_read_in_order_and_in_pages
            a_page_of_what_is_owed_with_room_left_is_the_last
            a_confirmed_row_is_not_owed
            confirming_takes_nothing_from_the_archive
            a_row_that_is_only_owed_is_not_in_the_archive
            confirmations_of_other_ids_change_nothing
            what_is_owed_has_a_size
            owed_rows_are_listed_without_their_payloads
            owed_rows_are_found_by_their_ids
            pages_lead_through_the_archive_both_ways
            a_page_ends_at_its_limits
            a_page_of_large_messages_has_fewer_rows
            a_page_beside_a_row_that_is_not_there_is_refused
            an_id_is_known_only_whole
            rows_are_found_by_correspondent
            rows_are_found_by_time
            rows_are_found_by_the_time_that_readers_see
            rows_are_counted_up_to_a_limit
            rows_are_found_by_their_ids
            an_archive_has_two_ends
            rows_are_found_by_what_their_sender_called_them
            a_tombstone_takes_the_place_of_a_payload
            rows_leave_the_archive_by_age
            rows_leave_the_archive_by_number
            an_owed_row_leaves_the_archive_and_is_owed_still
            an_owed_row_is_given_up_only_by_count
            a_row_that_is_still_in_the_archive_is_not_lost
            retention_goes_in_steps
            ids_rise_although_all_rows_are_gone
            an_erased_log_is_gone
            logs_are_listed_by_host_in_pages
        }
    };
    (@ $make:expr, $($rule:ident)+) => {$(
        #[tokio::test]
        async fn $rule() {
            let log = ($make)().await;
            $crate::suite::message_log::$rule(&*log).await.unwrap();
        }
    )+};
}

/// Receive time of the first message in each test case.
const START: u64 = 1_700_000_000_000;
/// An hour, in milliseconds.
const HOUR: u64 = 60 * 60 * 1000;

/// Parses a JID that is known to be valid.
#[expect(clippy::expect_used, reason = "the suite's JIDs are valid constants")]
fn jid(text: &str) -> Jid {
    Jid::parse(text).expect("a valid JID")
}

fn romeo() -> BareJid {
    jid("romeo@montague.example").bare()
}

fn juliet() -> BareJid {
    jid("juliet@capulet.example").bare()
}

/// A message for Romeo's archive, received `mark` milliseconds after the start.
fn message(mark: u64) -> Draft {
    Draft {
        ingress: IngressId {
            session: 7,
            count: mark,
        },
        received: START + mark,
        origin: Some(Origin::of(&format!("message {mark}"))),
        payload: payload(mark),
        account: romeo(),
        epoch: 0,
        with: jid("juliet@capulet.example/balcony"),
        purpose: Purpose::Archive,
    }
}

fn payload(mark: u64) -> Bytes {
    format!("<message><body>{mark}</body></message>").into()
}

/// Sets the purpose of a draft.
fn with_purpose(mut message: Draft, purpose: &Purpose) -> Draft {
    message.purpose = purpose.clone();
    message
}

/// Sets the correspondent of a draft.
fn with_correspondent(mut message: Draft, with: &str) -> Draft {
    message.with = jid(with);
    message
}

/// Owed, but not routed to any resource.
fn owed() -> Purpose {
    Purpose::Delivery(Vec::new())
}

/// The row that a message becomes, as a lookup by id returns it.
#[expect(clippy::unnecessary_wraps, reason = "it is compared with lookups")]
fn row(message: &Draft, id: RowId) -> Option<Row> {
    Some(Row {
        id,
        ingress: message.ingress,
        received: message.received,
        with: message.with.clone(),
        purpose: message.purpose.clone(),
        payload: message.payload.clone(),
    })
}

/// Appends a new message, and returns the id of its row.
async fn add(log: &impl MessageLog, message: Draft) -> Result<RowId, StoreError> {
    match log.append_drafts(vec![message]).await?[..] {
        [Appended::At(id)] => Ok(id),
        ref other => Err(StoreError::Corrupt(format!("not appended: {other:?}"))),
    }
}

/// Appends `count` messages to Romeo's archive and returns their ids.
async fn fill(log: &impl MessageLog, count: u64) -> Result<Vec<RowId>, StoreError> {
    let mut ids = Vec::new();
    for mark in 0..count {
        ids.push(add(log, message(mark)).await?);
    }
    Ok(ids)
}

/// A page of Romeo's archive.
async fn page(log: &impl MessageLog, query: PageQuery) -> Result<Page, StoreError> {
    match log.page(&romeo(), query).await? {
        PageResult::Page(page) => Ok(page),
        PageResult::NoSuchRow(id) => Err(StoreError::Corrupt(format!("no row {id}"))),
    }
}

/// The ids of the rows in Romeo's archive that match `filter`.
async fn matching(log: &impl MessageLog, filter: Filter) -> Result<Vec<RowId>, StoreError> {
    let query = PageQuery {
        filter,
        limit: 1000,
        ..PageQuery::default()
    };
    Ok(ids(&page(log, query).await?.rows))
}

/// The ids of all rows of Romeo's archive.
async fn archive(log: &impl MessageLog) -> Result<Vec<RowId>, StoreError> {
    matching(log, Filter::default()).await
}

/// The ids of all rows that are owed to Romeo.
async fn all_owed(log: &impl MessageLog) -> Result<Vec<RowId>, StoreError> {
    Ok(ids(&log.read_owed(&romeo(), None, 1000).await?))
}

fn ids(rows: &[Row]) -> Vec<RowId> {
    rows.iter().map(|row| row.id).collect()
}

/// Opens Romeo's log.
async fn open(log: &impl MessageLog, epoch: u64) -> Result<Opened, StoreError> {
    log.open(&romeo(), epoch).await
}
