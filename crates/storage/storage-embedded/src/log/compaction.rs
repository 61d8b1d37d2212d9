//! Segment compaction: copies the messages that are still needed to the end of the message log, so that their segment
//! can be removed.
//!
//! Events that record the opening or erasure of an account's log are copied too. Otherwise an index that is rebuilt
//! from the remaining segments would miss those events.

use rookery_storage::StoreError;
use rusqlite::Connection;
use tokio::sync::oneshot;

use super::commit_group::LogWriteJob;
use super::entry::{
    AccountLogErasedEvent, AccountMessageCopyProto, MessageLogEntry, MessageLogEvent,
    MessageStoredEvent,
};
use super::failure;
use super::frame::RecordPosition;
use super::index::{IndexedAccount, MessageIndexEntry};
use super::journal::{JournalError, JournalPosition, JournalRecord, SegmentFiles};
use super::write_queue::LogWriteQueue;

/// Messages copied per compaction step. The number is small, because new messages wait while the writer thread looks up
/// each copied message in the index.
const MESSAGES_PER_STEP: usize = 256;

/// Receives the log writer's result for one event that compaction asked it to copy.
pub(crate) type CompactionReplyReceiver = oneshot::Receiver<Result<(), StoreError>>;

/// Queues a segment's next still-needed messages for copying to the end of the log. Returns the position to resume at,
/// or `None` at the end of the segment.
pub(crate) fn queue_live_messages(
    connection: &Connection,
    segments: &SegmentFiles,
    write_queue: &LogWriteQueue,
    from: JournalPosition,
) -> Result<Option<JournalPosition>, StoreError> {
    let number = from.place.segment;
    let mut records = segments.records(from);
    for _ in 0..MESSAGES_PER_STEP {
        let before = records.position();
        let found = loop {
            let record = records.next().map_err(failure::of_journal)?;
            let Some(record) = record.filter(|record| record.place.segment == number) else {
                return Ok(None);
            };
            if let Some(message) = live_rows(connection, record)? {
                break message;
            }
        };
        let bytes = found.payload.len();
        if !write_queue.try_enqueue(LogWriteJob::Move(found), bytes) {
            return Ok(Some(before));
        }
    }
    Ok(Some(records.position()))
}

/// Decodes a message record, and keeps only the accounts that still need it according to the index. Returns `None` if
/// no account needs it, or if the record is not a message.
fn live_rows(
    connection: &Connection,
    record: JournalRecord,
) -> Result<Option<MessageStoredEvent>, StoreError> {
    let place = record.place;
    let MessageLogEvent::Message(mut message) = MessageLogEntry::read(record.body)? else {
        return Ok(None);
    };
    let mut rows = Vec::new();
    for row in message.rows {
        if row_pointing_to(connection, &row, place)?.is_some() {
            rows.push(row);
        }
    }
    message.rows = rows;
    message.supersedes = Some(place.into());
    Ok(Some(message).filter(|message| !message.rows.is_empty()))
}

/// Looks up an account's copy of a message in the index; `None` unless the index entry points to the record at `place`.
pub(crate) fn row_pointing_to(
    connection: &Connection,
    row: &AccountMessageCopyProto,
    place: RecordPosition,
) -> Result<Option<MessageIndexEntry>, StoreError> {
    let indexed_account = IndexedAccount::read(connection, &row.account);
    let found =
        indexed_account.and_then(|indexed_account| indexed_account.by_id(connection, row.id()));
    let found = found.map_err(failure::of_sqlite)?;
    Ok(found.filter(|found| found.place == place))
}

/// Asks the writer to copy a segment's "log opened" and "log erased" events to the end of the
/// message log, so that they survive the segment's removal.
///
/// A "log erased" event is skipped if no remaining segment has the erased messages. Returns the
/// channels on which the writer confirms the copies, or `None` if the write queue is full.
pub(crate) fn carry_events_forward(
    segments: &SegmentFiles,
    write_queue: &LogWriteQueue,
    number: u32,
    oldest: u32,
) -> Result<Option<Vec<CompactionReplyReceiver>>, StoreError> {
    let beginning = segments
        .first_record_position(number)
        .map_err(JournalError::from);
    let mut answers = Vec::new();
    let Some(beginning) = beginning.map_err(failure::of_journal)? else {
        return Ok(Some(answers));
    };
    let mut records = segments.records(beginning);
    while let Some(record) = records.next().map_err(failure::of_journal)? {
        if record.place.segment != number {
            break;
        }
        let event = match MessageLogEntry::read(record.body)? {
            MessageLogEvent::Opened(opened) => MessageLogEvent::Opened(opened),
            MessageLogEvent::Erased(AccountLogErasedEvent { account, before }) => {
                let before = before.map_or(record.place, RecordPosition::from);
                if before.segment <= oldest {
                    continue;
                }
                MessageLogEvent::Erased(AccountLogErasedEvent {
                    account,
                    before: Some(before.into()),
                })
            }
            _ => continue,
        };
        let (caller, answer) = oneshot::channel();
        if !write_queue.try_enqueue(LogWriteJob::AppendVerbatim { event, caller }, 0) {
            return Ok(None);
        }
        answers.push(answer);
    }
    Ok(Some(answers))
}
