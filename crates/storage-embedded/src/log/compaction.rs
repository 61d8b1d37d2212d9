//! Segment compaction: copies the messages that are still needed to the end of the message log, so that their segment
//! can be removed.
//!
//! Events that record the opening or erasure of an account's log are copied too, so that a rebuilt index still sees
//! them.

use rookery_storage::StoreError;
use rusqlite::Connection;
use tokio::sync::oneshot;

use super::entry::{Entry, Erased, Event, MessageEntry, RowEntry};
use super::failure;
use super::frame::RecordPosition;
use super::group::Job;
use super::index::{FoundRow, IndexedAccount};
use super::journal::{JournalError, Position, Record, Segments};
use super::write_queue::WriteQueue;

/// Messages copied per step. Limited because the writer looks each one up while appends wait.
const MESSAGES_PER_STEP: usize = 256;

/// Receives the writer's result for an event that compaction copies to the end of the message log.
pub(crate) type PendingWrite = oneshot::Receiver<Result<(), StoreError>>;

/// Queues copies of the next live messages of a segment. Returns the position to resume at, or `None` at its end.
pub(crate) fn submit(
    connection: &Connection,
    segments: &Segments,
    write_queue: &WriteQueue,
    from: Position,
) -> Result<Option<Position>, StoreError> {
    let number = from.place.segment;
    let mut records = segments.records(from);
    for _ in 0..MESSAGES_PER_STEP {
        let before = records.position();
        let found = loop {
            let record = records.next().map_err(failure::of_journal)?;
            let Some(record) = record.filter(|record| record.place.segment == number) else {
                return Ok(None);
            };
            if let Some(message) = survivors(connection, record)? {
                break message;
            }
        };
        let bytes = found.payload.len();
        if !write_queue.try_enter(Job::Move(found), bytes) {
            return Ok(Some(before));
        }
    }
    Ok(Some(records.position()))
}

/// Decodes a message record and keeps only its live rows: the per-account entries for which the index still points to
/// this record. `None` if no row is live.
fn survivors(connection: &Connection, record: Record) -> Result<Option<MessageEntry>, StoreError> {
    let place = record.place;
    let Event::Message(mut message) = Entry::read(record.body)? else {
        return Ok(None);
    };
    let mut rows = Vec::new();
    for row in message.rows {
        if referring(connection, &row, place)?.is_some() {
            rows.push(row);
        }
    }
    message.rows = rows;
    message.instead = Some(place.into());
    Ok(Some(message).filter(|message| !message.rows.is_empty()))
}

/// Looks up an account's copy of a message in the index; `None` unless it still points to the record at `place`.
pub(crate) fn referring(
    connection: &Connection,
    row: &RowEntry,
    place: RecordPosition,
) -> Result<Option<FoundRow>, StoreError> {
    let indexed_account = IndexedAccount::read(connection, &row.account);
    let found =
        indexed_account.and_then(|indexed_account| indexed_account.by_id(connection, row.id()));
    let found = found.map_err(failure::of_sqlite)?;
    Ok(found.filter(|found| found.place == place))
}

/// Queues copies of a segment's "log opened" events, and of its "log erased" events whose erased records may still
/// exist. Returns the pending replies, or `None` if the write queue is full.
pub(crate) fn keep(
    segments: &Segments,
    write_queue: &WriteQueue,
    number: u32,
    oldest: u32,
) -> Result<Option<Vec<PendingWrite>>, StoreError> {
    let beginning = segments.beginning(number).map_err(JournalError::from);
    let mut answers = Vec::new();
    let Some(beginning) = beginning.map_err(failure::of_journal)? else {
        return Ok(Some(answers));
    };
    let mut records = segments.records(beginning);
    while let Some(record) = records.next().map_err(failure::of_journal)? {
        if record.place.segment != number {
            break;
        }
        let event = match Entry::read(record.body)? {
            Event::Opened(opened) => Event::Opened(opened),
            Event::Erased(Erased { account, before }) => {
                let before = before.map_or(record.place, RecordPosition::from);
                if before.segment <= oldest {
                    continue;
                }
                Event::Erased(Erased {
                    account,
                    before: Some(before.into()),
                })
            }
            _ => continue,
        };
        let (caller, answer) = oneshot::channel();
        if !write_queue.try_enter(Job::Keep { event, caller }, 0) {
            return Ok(None);
        }
        answers.push(answer);
    }
    Ok(Some(answers))
}
