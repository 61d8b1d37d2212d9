//! Conformance tests for message logs: one function per test case, and a macro that generates the tests.

mod appending;
mod delivering;
mod merging;
mod paging;
mod retention;

pub use appending::*;
pub use delivering::*;
pub use merging::*;
pub use paging::*;
pub use retention::*;

use bytes::Bytes;
use rookery_stanza::{BareJid, Jid};

use crate::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    AppendOutcome, ArchiveFilter, ArchivePageQuery, ArchivePageResult, ArchivedMessagePage,
    MessageIdDigest, MessageLog, MessageLogOpenOutcome, MessageLogPagingExt as _, MessageRow,
    MessageStoragePurpose, StanzaDedupId, StoredMessageId,
};

/// Generates one `#[tokio::test]` for each message log test case.
///
/// The argument is an async closure that creates an empty log. Its result must dereference to a
/// [`MessageLog`], so it can also own resources such as a temporary directory.
///
/// An attribute before the argument, such as `#[ignore]`, applies to each test.
#[macro_export]
macro_rules! message_log_suite {
    (#[$attribute:meta] $make:expr) => {
        $crate::message_log_suite! { @ #[$attribute] $make,
            appended_rows_are_read_back_unchanged
            row_ids_increase_when_the_clock_goes_back
            a_duplicate_append_returns_the_first_row_id
            a_duplicate_is_detected_after_its_row_is_removed
            an_ingress_id_is_forgotten_after_an_hour
            deduplication_is_per_log
            rows_of_one_request_go_to_several_logs
            append_results_are_in_row_order
            duplicates_within_a_large_request_are_stored_once
            appends_of_another_epoch_are_refused
            an_older_home_cannot_open_a_log
            opening_a_log_returns_its_tail
            the_tail_is_readable_without_opening_the_log
            a_duplicate_changes_nothing
            a_row_is_refused_unless_its_id_is_above_the_last
            logs_of_different_accounts_are_isolated
            owed_rows_are_read_in_order_and_in_pages
            an_owed_page_below_its_limits_is_the_last
            a_confirmed_row_is_not_owed
            a_confirmed_row_stays_in_the_archive
            a_row_that_is_only_owed_is_not_in_the_archive
            confirming_an_unowed_id_changes_nothing
            the_size_of_owed_rows_is_reported
            owed_rows_are_listed_without_their_payloads
            owed_rows_are_found_by_their_ids
            paging_covers_the_archive_in_both_directions
            a_page_stays_between_its_cursors
            merged_pages_cover_several_archives_in_order
            a_range_for_delivery_has_archived_and_undelivered_messages
            a_page_of_large_messages_has_fewer_rows
            an_unknown_page_cursor_is_rejected
            any_archived_message_is_a_cursor
            a_row_id_with_the_wrong_salt_is_not_found
            rows_are_found_by_correspondent
            rows_are_found_by_time
            time_filters_use_the_receive_time
            rows_are_counted_up_to_a_limit
            rows_are_found_by_their_ids
            the_span_has_the_first_and_last_archived_ids
            rows_are_found_by_origin_id
            a_tombstone_replaces_only_the_payload
            any_message_can_leave_the_archive_and_stays_owed
            retention_removes_rows_over_the_age_limit
            retention_removes_rows_over_the_row_limit
            a_row_trimmed_from_the_archive_stays_owed
            an_expired_owed_row_is_counted_as_lost
            a_row_that_is_still_in_the_archive_is_not_lost
            retention_trims_in_bounded_steps
            row_ids_increase_after_all_rows_are_trimmed
            an_erased_log_is_gone
            logs_are_listed_by_host_in_pages
        }
    };
    (@ #[$attribute:meta] $make:expr, $($rule:ident)+) => {$(
        #[tokio::test]
        #[$attribute]
        async fn $rule() {
            let log = ($make)().await;
            $crate::message_log::$rule(&*log).await.unwrap();
        }
    )+};
    ($make:expr) => {
        $crate::message_log_suite!(#[cfg(test)] $make);
    };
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

/// A message for Romeo's archive, received `mark` milliseconds after `START`.
fn message(mark: u64) -> MessageRowWithoutId {
    MessageRowWithoutId {
        ingress: StanzaDedupId {
            session: 7,
            count: mark,
        },
        received: START + mark,
        origin: Some(MessageIdDigest::of(&format!("message {mark}"))),
        payload: payload(mark),
        account: romeo(),
        epoch: 0,
        with: jid("juliet@capulet.example/balcony"),
        purpose: MessageStoragePurpose::Archive,
    }
}

fn payload(mark: u64) -> Bytes {
    format!("<message><body>{mark}</body></message>").into()
}

/// Sets whether a test message is stored for the archive, for delivery, or both.
fn with_purpose(
    mut message: MessageRowWithoutId,
    purpose: &MessageStoragePurpose,
) -> MessageRowWithoutId {
    message.purpose = purpose.clone();
    message
}

/// Sets the JID with which a test message was exchanged.
fn with_correspondent(mut message: MessageRowWithoutId, with: &str) -> MessageRowWithoutId {
    message.with = jid(with);
    message
}

/// The storage purpose of an offline message: it awaits delivery, is not archived, and was not
/// routed to any resource.
fn owed() -> MessageStoragePurpose {
    MessageStoragePurpose::Delivery(Vec::new())
}

/// The result that a lookup by id should return for `message`, once it is stored under `id`.
#[expect(clippy::unnecessary_wraps, reason = "it is compared with lookups")]
fn row(message: &MessageRowWithoutId, id: StoredMessageId) -> Option<MessageRow> {
    Some(MessageRow {
        id,
        ingress: message.ingress,
        received: message.received,
        with: message.with.clone(),
        purpose: message.purpose.clone(),
        payload: message.payload.clone(),
        foreign_id: None,
    })
}

/// Appends a new message, and returns the id under which it was stored.
async fn add(
    log: &impl MessageLog,
    message: MessageRowWithoutId,
) -> Result<StoredMessageId, StoreError> {
    match log.append_drafts(vec![message]).await?[..] {
        [AppendOutcome::Stored(id)] => Ok(id),
        ref other => Err(StoreError::Corrupt(format!("not appended: {other:?}"))),
    }
}

/// Appends `count` messages to Romeo's archive and returns their ids.
async fn fill(log: &impl MessageLog, count: u64) -> Result<Vec<StoredMessageId>, StoreError> {
    let mut ids = Vec::new();
    for mark in 0..count {
        ids.push(add(log, message(mark)).await?);
    }
    Ok(ids)
}

/// A page of Romeo's archive.
async fn page(
    log: &impl MessageLog,
    query: ArchivePageQuery,
) -> Result<ArchivedMessagePage, StoreError> {
    match log.page(&romeo(), query).await? {
        ArchivePageResult::Page(page) => Ok(page),
        ArchivePageResult::NoSuchRow(id) => Err(StoreError::Corrupt(format!("no row {id}"))),
    }
}

/// The ids of the messages in Romeo's archive that match `filter`.
async fn matching(
    log: &impl MessageLog,
    filter: ArchiveFilter,
) -> Result<Vec<StoredMessageId>, StoreError> {
    let query = ArchivePageQuery {
        filter,
        limit: 1000,
        ..ArchivePageQuery::default()
    };
    Ok(ids(&page(log, query).await?.rows))
}

/// The ids of all messages in Romeo's archive.
async fn archive(log: &impl MessageLog) -> Result<Vec<StoredMessageId>, StoreError> {
    matching(log, ArchiveFilter::default()).await
}

/// The ids of all messages that await delivery to Romeo.
async fn all_owed(log: &impl MessageLog) -> Result<Vec<StoredMessageId>, StoreError> {
    Ok(ids(&log.read_owed(&romeo(), None, 1000).await?))
}

fn ids(rows: &[MessageRow]) -> Vec<StoredMessageId> {
    rows.iter().map(|row| row.id).collect()
}

/// Opens Romeo's log.
async fn open(log: &impl MessageLog, epoch: u64) -> Result<MessageLogOpenOutcome, StoreError> {
    log.open(&romeo(), epoch).await
}
