//! Logs as a backup reads them, beside the process that writes; and rows that are put back.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::backup::{ImportLogs, LogPart, RowCopy};
use rookery_storage::message_log::{IngressId, MessageLog, Origin, PAGE_BYTES, PageQuery, RowId};
use rusqlite::Connection;
use tokio::sync::oneshot;

use super::disk::Folder;
use super::entry::{Entry, Event, MessageEntry, RowEntry};
use super::group::Job;
use super::index::{self, Change, FoundRow};
use super::journal::{JournalError, Position, Segments};
use super::reading::ReadError;
use super::tail::{End, Tail};
use super::view::{self, View};
use super::{EmbeddedLog, INDEX, failure};
use crate::failure::Failure;
use crate::queue::Refused;

/// How many rows are read at once at most.
const ROWS: usize = 1000;
/// From how many changes on those are given up that the index contains by now.
const MANY: usize = 1 << 14;
/// How often is looked again whether something that cannot be read is only being written.
const TRIES: usize = 50;
const PAUSE: Duration = Duration::from_millis(10);

/// The message logs in a folder, as another process reads them: the index, and what follows it in the segments.
#[derive(Debug)]
pub(crate) struct LogFiles {
    connection: Connection,
    segments: Arc<Segments>,
    /// What has happened since the index was written, up to `read`.
    tail: Arc<Tail>,
    /// From where on it is known, and up to where; nothing as long as there is no log.
    read: Option<(Position, Position)>,
}

// === impl LogFiles ===

impl LogFiles {
    /// Opens the logs and reads up to their end.
    pub(crate) fn open(path: &Path) -> Result<Self, crate::FilesError> {
        let mut files = Self {
            connection: index::open_to_read(&path.join(INDEX))?,
            segments: Segments::new(Arc::new(Folder::new(path.to_owned()))),
            tail: Tail::new(Duration::MAX),
            read: None,
        };
        files.check_end()?;
        Ok(files)
    }

    /// Fails when there is damage that acknowledged messages lie behind. Where a server writes, the log goes on from what
    /// seemed to be its end.
    fn check_end(&mut self) -> Result<(), StoreError> {
        self.follow()?;
        let Some((_, end)) = self.read else {
            return Ok(());
        };
        let Err(damage) = self.segments.check_end(end) else {
            return Ok(());
        };
        for _ in 0..TRIES {
            self.follow()?;
            if self.read.is_some_and(|(_, now)| now.place > end.place) {
                return Ok(());
            }
            std::thread::park_timeout(PAUSE);
        }
        Err(failure::of_journal(damage))
    }

    /// Reads what has been appended since.
    fn follow(&mut self) -> Result<(), StoreError> {
        loop {
            let indexed = index::position(&self.connection).map_err(failure::of_sqlite)?;
            let Some((begin, from)) = self.begin(indexed)? else {
                return Ok(());
            };
            let end = self.read_on(from)?;
            self.read = Some((begin, end));
            // What the index contains may have been overwritten before it was read here, and looks like the end then.
            let indexed = index::position(&self.connection).map_err(failure::of_sqlite)?;
            if indexed.is_none_or(|indexed| indexed.place <= end.place) {
                return Ok(());
            }
        }
    }

    /// From where on changes are known, and from where to read on: where the last reading has ended, or where the index ends
    /// if that is further on, or if it saves much.
    fn begin(
        &mut self,
        indexed: Option<Position>,
    ) -> Result<Option<(Position, Position)>, StoreError> {
        if let Some((begin, end)) = self.read {
            let is_behind = indexed.is_some_and(|indexed| {
                let saves = self.tail.len() >= MANY && indexed.place > begin.place;
                indexed.place > end.place || saves
            });
            if !is_behind {
                return Ok(Some((begin, end)));
            }
        }
        self.tail = Tail::new(Duration::MAX);
        if indexed.is_some() {
            return Ok(indexed.map(|indexed| (indexed, indexed)));
        }
        // Nothing is in the index yet.
        let first = self.segments.list().map_err(failure::of_io)?;
        let Some(first) = first.first() else {
            return Ok(None);
        };
        let first = self.segments.beginning(*first).map_err(failure::of_io)?;
        Ok(first.map(|first| (first, first)))
    }

    /// Takes note of the records from a position on. Where they end.
    fn read_on(&self, from: Position) -> Result<Position, StoreError> {
        let mut records = self.segments.records(from);
        while let Some(record) = records.next().map_err(failure::of_journal)? {
            let event = Entry::read(record.body)?.without_payload();
            let change = Change {
                place: record.place,
                event,
            };
            let end = End {
                position: record.next,
                unsynced: None,
            };
            self.tail.push(vec![change], end);
        }
        Ok(records.position())
    }

    /// The id of the last row that was ever appended to the log of an account.
    pub(crate) fn end(&mut self, account: &BareJid) -> Result<Option<RowId>, StoreError> {
        self.follow()?;
        let end = self.look(account, |view| Ok(view.tail()?.last));
        end.map_err(|error| Failure::from(error).to_store_error())
    }

    /// The next rows after `after`.
    pub(crate) fn rows(
        &self,
        account: &BareJid,
        after: Option<RowId>,
    ) -> Result<LogPart, StoreError> {
        let read = || self.look(account, |view| self.part(view, account, after));
        let mut part = read();
        for _ in 0..TRIES {
            if !part.as_ref().is_err_and(is_of_a_segment_that_is_gone) {
                break;
            }
            part = read();
        }
        part.map_err(|error| Failure::from(error).to_store_error())
    }

    fn look<T>(
        &self,
        account: &BareJid,
        work: impl FnOnce(&View<'_>) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        view::look(&self.connection, &self.tail, account.as_str(), work)
    }

    /// Rows that are in the archive or owed, until they are enough for a page.
    fn part(
        &self,
        view: &View<'_>,
        account: &BareJid,
        after: Option<RowId>,
    ) -> Result<LogPart, ReadError> {
        let archive = PageQuery {
            after,
            limit: ROWS,
            ..PageQuery::default()
        };
        let mut found = view.page(&archive)?;
        found.extend(view.owed(after, ROWS)?);
        found.sort_unstable_by_key(|found| found.id);
        found.dedup_by_key(|found| found.id);
        let (mut part, mut bytes) = (LogPart::default(), 0);
        for found in found.into_iter().take(ROWS) {
            match self.row(account, found) {
                Ok(copy) => {
                    bytes += copy.row.payload.len();
                    part.rows.push(copy);
                }
                Err(
                    ReadError::Journal(JournalError::Damaged(_))
                    | ReadError::Store(StoreError::Corrupt(_)),
                ) => part.damaged.push(found.id),
                Err(error) => return Err(error),
            }
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(part)
    }

    fn row(&self, account: &BareJid, found: FoundRow) -> Result<RowCopy, ReadError> {
        let Event::Message(message) = Entry::read(self.segments.read(found.place)?)? else {
            return Err(JournalError::Damaged(found.place).into());
        };
        let origin = message.origin.filter(|_| found.archived);
        Ok(RowCopy {
            row: message.row(account.as_str(), found.id, found.archived, found.owed)?,
            origin: origin.map(Origin::from_bits),
        })
    }
}

/// Whether the index says by now where the rows of the segment are.
fn is_of_a_segment_that_is_gone(error: &ReadError) -> bool {
    matches!(error, ReadError::Journal(JournalError::Io(error)) if error.kind() == io::ErrorKind::NotFound)
}

// === impl EmbeddedLog ===

impl EmbeddedLog {
    /// Appends records whose rows have their ids already.
    async fn keep(
        &self,
        entries: impl Iterator<Item = MessageEntry> + Send,
    ) -> Result<(), StoreError> {
        let mut answers = Vec::new();
        for entry in entries {
            let (caller, answer) = oneshot::channel();
            let bytes = entry.payload.len();
            let event = Event::Message(entry);
            let job = Job::Keep { event, caller };
            self.entrance.enter(job, bytes).await?;
            answers.push(answer);
        }
        for answer in answers {
            answer
                .await
                .unwrap_or_else(|_| Err(Refused::Closed.into()))?;
        }
        Ok(())
    }
}

#[async_trait]
impl ImportLogs for EmbeddedLog {
    async fn put_rows(
        &self,
        account: &BareJid,
        rows: Vec<RowCopy>,
        end: Option<RowId>,
    ) -> Result<(), StoreError> {
        self.keep(rows.into_iter().map(|copy| entry(account, copy)))
            .await?;
        let Some(end) = end else {
            return Ok(());
        };
        if self.tail(account).await?.last >= Some(end) {
            return Ok(());
        }
        // A row that nothing keeps says how far the log had come.
        let row = RowEntry {
            account: account.as_str().to_owned(),
            order: end.order(),
            salt: end.salt(),
            with: account.as_str().to_owned(),
            ..RowEntry::default()
        };
        let entry = MessageEntry {
            rows: vec![row],
            ..MessageEntry::default()
        };
        self.keep(std::iter::once(entry)).await
    }
}

/// The record of a row that has its id already.
fn entry(account: &BareJid, RowCopy { row, origin }: RowCopy) -> MessageEntry {
    let IngressId { session, count } = row.ingress;
    MessageEntry {
        session,
        count,
        received: row.received,
        payload: row.payload,
        rows: vec![RowEntry {
            account: account.as_str().to_owned(),
            order: row.id.order(),
            salt: row.id.salt(),
            with: row.with.as_str().to_owned(),
            archived: row.purpose.is_archived(),
            owed: row.purpose.is_owed(),
            routed: row.purpose.routed().unwrap_or_default().to_vec(),
        }],
        instead: None,
        origin: origin.map(Origin::bits),
    }
}
