//! Export of message logs while the server runs, and import of messages from a backup.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::backup::{
    MessageLogBackup, MessageLogExportPage, MessageLogImportStore, MessageRowBackup,
};
use rookery_storage::message_log::{
    ArchivePageQuery, MessageIdDigest, MessageLog, PAGE_BYTES, StanzaDedupId, StoredMessageId,
};
use rusqlite::Connection;
use tokio::sync::oneshot;

use super::commit_group::LogWriteJob;
use super::disk::FileSystemDirectory;
use super::entry::{AccountMessageCopyProto, MessageLogEntry, MessageLogEvent, MessageStoredEvent};
use super::index::{self, LogEventWithPosition, MessageIndexEntry};
use super::journal::{JournalError, JournalPosition, SegmentFiles};
use super::reading::LogReadError;
use super::unindexed::{CommittedLogEnd, UnindexedChanges};
use super::view::{self, AccountLogSnapshot};
use super::{EmbeddedMessageLog, INDEX_FILE_NAME, failure};
use crate::failure::EmbeddedStoreError;
use crate::queue::JobSubmitError;

/// Maximum messages per exported page.
const ROWS_PER_READ: usize = 1000;
/// Limit on the message log records that a backup keeps in memory because they are not in the index yet. At the limit,
/// the backup drops those that the running server has indexed in the meantime.
const MAX_BUFFERED_CHANGES: usize = 1 << 14;
/// Maximum attempts of one read for a backup. A read can fail just because the running server is
/// writing at the same time.
const MAX_ATTEMPTS: usize = 50;
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Reads the message log from another process for a backup: the index, plus the unindexed records in the segments.
#[derive(Debug)]
pub(crate) struct MessageLogExporter {
    connection: Connection,
    segments: Arc<SegmentFiles>,
    /// Buffer of the changes that were read from the segments but are not in the index.
    tail: Arc<UnindexedChanges>,
    /// Start and end position of the log records that are buffered in `tail`; `None` while there is no message log.
    buffered_range: Option<(JournalPosition, JournalPosition)>,
}

// === impl MessageLogExporter ===

impl MessageLogExporter {
    /// Opens the message log in the directory `path` and reads up to its end.
    pub(crate) fn open(path: &Path) -> Result<Self, crate::BackupSourceError> {
        let mut files = Self {
            connection: index::open_to_read(&path.join(INDEX_FILE_NAME))?,
            segments: SegmentFiles::new(Arc::new(FileSystemDirectory::new(path.to_owned()))),
            tail: UnindexedChanges::new(Duration::MAX),
            buffered_range: None,
        };
        files.check_end()?;
        Ok(files)
    }

    /// Fails if reading stopped at a damaged record instead of the true end of the message log.
    ///
    /// A record that a running server is just writing also looks damaged, so the check is retried for a while.
    fn check_end(&mut self) -> Result<(), StoreError> {
        self.read_new_records()?;
        let Some((_, end)) = self.buffered_range else {
            return Ok(());
        };
        let Err(damage) = self.segments.check_end(end) else {
            return Ok(());
        };
        for _ in 0..MAX_ATTEMPTS {
            self.read_new_records()?;
            if self
                .buffered_range
                .is_some_and(|(_, now)| now.place > end.place)
            {
                return Ok(());
            }
            std::thread::park_timeout(RETRY_DELAY);
        }
        Err(failure::of_journal(damage))
    }

    /// Reads the records appended since the last call.
    fn read_new_records(&mut self) -> Result<(), StoreError> {
        loop {
            let indexed = index::position(&self.connection).map_err(failure::of_sqlite)?;
            let Some((begin, from)) = self.resume_position(indexed)? else {
                return Ok(());
            };
            let end = self.buffer_records(from)?;
            self.buffered_range = Some((begin, end));
            // The running server erases deleted messages in place, and a half-erased record looks like the end of the
            // log. The server only erases indexed records, so repeat the read until it gets at least as far as the
            // index.
            let indexed = index::position(&self.connection).map_err(failure::of_sqlite)?;
            if indexed.is_none_or(|indexed| indexed.place <= end.place) {
                return Ok(());
            }
        }
    }

    /// Returns two log positions: where the buffered changes start, and where to resume reading.
    ///
    /// Reading normally resumes where it stopped. In two cases the buffer is emptied instead, and
    /// reading restarts after the last indexed record: the running server's index has overtaken
    /// this reader, or the buffer is full and the server has indexed part of it.
    fn resume_position(
        &mut self,
        indexed: Option<JournalPosition>,
    ) -> Result<Option<(JournalPosition, JournalPosition)>, StoreError> {
        if let Some((begin, end)) = self.buffered_range {
            let is_behind = indexed.is_some_and(|indexed| {
                let saves = self.tail.len() >= MAX_BUFFERED_CHANGES && indexed.place > begin.place;
                indexed.place > end.place || saves
            });
            if !is_behind {
                return Ok(Some((begin, end)));
            }
        }
        self.tail = UnindexedChanges::new(Duration::MAX);
        if indexed.is_some() {
            return Ok(indexed.map(|indexed| (indexed, indexed)));
        }
        // The index is empty, so start reading at the first record of the first segment.
        let first = self.segments.list().map_err(failure::of_io)?;
        let Some(first) = first.first() else {
            return Ok(None);
        };
        let first = self
            .segments
            .first_record_position(*first)
            .map_err(failure::of_io)?;
        Ok(first.map(|first| (first, first)))
    }

    /// Reads the log records from position `from` on into the buffer of unindexed changes. Returns their end position.
    fn buffer_records(&self, from: JournalPosition) -> Result<JournalPosition, StoreError> {
        let mut records = self.segments.records(from);
        while let Some(record) = records.next().map_err(failure::of_journal)? {
            let event = MessageLogEntry::read(record.body)?.without_payload();
            let change = LogEventWithPosition {
                place: record.place,
                event,
            };
            let end = CommittedLogEnd {
                position: record.next,
                unsynced: None,
            };
            self.tail.push(vec![change], end);
        }
        Ok(records.position())
    }

    /// The id of the last message that was ever appended to an account's message log.
    pub(crate) fn last_row_id(
        &mut self,
        account: &BareJid,
    ) -> Result<Option<StoredMessageId>, StoreError> {
        self.read_new_records()?;
        let end = self.with_snapshot(account, |view| Ok(view.tail()?.last));
        end.map_err(|error| EmbeddedStoreError::from(error).to_store_error())
    }

    /// Exports the next page of an account's messages after the id `after`.
    pub(crate) fn rows(
        &self,
        account: &BareJid,
        after: Option<StoredMessageId>,
    ) -> Result<MessageLogExportPage, StoreError> {
        let read = || self.with_snapshot(account, |view| self.read_page(view, account, after));
        let mut part = read();
        for _ in 0..MAX_ATTEMPTS {
            if !part.as_ref().is_err_and(is_segment_removed) {
                break;
            }
            part = read();
        }
        part.map_err(|error| EmbeddedStoreError::from(error).to_store_error())
    }

    fn with_snapshot<T>(
        &self,
        account: &BareJid,
        work: impl FnOnce(&AccountLogSnapshot<'_>) -> Result<T, LogReadError>,
    ) -> Result<T, LogReadError> {
        view::with_snapshot(&self.connection, &self.tail, account.as_str(), work)
    }

    /// Reads one page of archived or undelivered messages.
    fn read_page(
        &self,
        view: &AccountLogSnapshot<'_>,
        account: &BareJid,
        after: Option<StoredMessageId>,
    ) -> Result<MessageLogExportPage, LogReadError> {
        let archive = ArchivePageQuery {
            after,
            limit: ROWS_PER_READ,
            ..ArchivePageQuery::default()
        };
        let mut found = view.page(&archive)?;
        found.extend(view.owed(after, ROWS_PER_READ)?);
        found.sort_unstable_by_key(|found| found.id);
        found.dedup_by_key(|found| found.id);
        let (mut part, mut bytes) = (MessageLogExportPage::default(), 0);
        for found in found.into_iter().take(ROWS_PER_READ) {
            match self.row(account, found) {
                Ok(copy) => {
                    bytes += copy.row.payload.len();
                    part.rows.push(copy);
                }
                Err(
                    LogReadError::Journal(JournalError::Damaged(_))
                    | LogReadError::Store(StoreError::Corrupt(_)),
                ) => part.damaged.push(found.id),
                Err(error) => return Err(error),
            }
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(part)
    }

    fn row(
        &self,
        account: &BareJid,
        found: MessageIndexEntry,
    ) -> Result<MessageRowBackup, LogReadError> {
        let MessageLogEvent::Message(message) =
            MessageLogEntry::read(self.segments.read(found.place)?)?
        else {
            return Err(JournalError::Damaged(found.place).into());
        };
        let origin = message.origin.filter(|_| found.archived);
        Ok(MessageRowBackup {
            row: message.row(account.as_str(), found.id, found.archived, found.owed)?,
            origin: origin.map(MessageIdDigest::from_bits),
        })
    }
}

/// Whether the read failed because compaction removed the segment. A retry then finds the messages in their new place.
fn is_segment_removed(error: &LogReadError) -> bool {
    matches!(error, LogReadError::Journal(JournalError::Io(error)) if error.kind() == io::ErrorKind::NotFound)
}

// === impl EmbeddedMessageLog ===

impl EmbeddedMessageLog {
    /// Appends message entries unchanged, keeping the ids that they had in the backup.
    async fn append_verbatim(
        &self,
        entries: impl Iterator<Item = MessageStoredEvent> + Send,
    ) -> Result<(), StoreError> {
        let mut answers = Vec::new();
        for entry in entries {
            let (caller, answer) = oneshot::channel();
            let bytes = entry.payload.len();
            let event = MessageLogEvent::Message(entry);
            let job = LogWriteJob::AppendVerbatim { event, caller };
            self.write_queue.enqueue(job, bytes).await?;
            answers.push(answer);
        }
        for answer in answers {
            answer
                .await
                .unwrap_or_else(|_| Err(JobSubmitError::Closed.into()))?;
        }
        Ok(())
    }
}

#[async_trait]
impl MessageLogImportStore for EmbeddedMessageLog {
    async fn import_rows(
        &self,
        account: &BareJid,
        rows: Vec<MessageRowBackup>,
        end: Option<StoredMessageId>,
    ) -> Result<(), StoreError> {
        let account = account.clone();
        self.import_logs(vec![MessageLogBackup { account, rows, end }])
            .await
    }

    async fn import_logs(&self, mut logs: Vec<MessageLogBackup>) -> Result<(), StoreError> {
        let has_foreign_ids = logs
            .iter()
            .flat_map(|it| &it.rows)
            .any(|it| it.row.foreign_id.is_some());
        let mut entries = Vec::new();
        for log in &mut logs {
            entries.extend(log.rows.drain(..).map(|copy| entry(&log.account, copy)));
        }
        self.append_verbatim(entries.into_iter()).await?;
        if has_foreign_ids {
            // Foreign ids are found only in the index, so wait until it has them.
            self.run_on_indexer(None, |_| Ok(())).await?;
        }
        for log in logs {
            self.raise_end(&log.account, log.end).await?;
        }
        Ok(())
    }
}

impl EmbeddedMessageLog {
    async fn raise_end(
        &self,
        account: &BareJid,
        end: Option<StoredMessageId>,
    ) -> Result<(), StoreError> {
        let Some(end) = end else {
            return Ok(());
        };
        if self.tail(account).await?.last >= Some(end) {
            return Ok(());
        }
        // The account's last message was deleted before the backup, but its id must not be reused.
        // So append a placeholder with that id. Reads skip the placeholder, because it is neither
        // archived nor awaiting delivery.
        let row = AccountMessageCopyProto {
            account: account.as_str().to_owned(),
            order: end.order(),
            salt: end.salt(),
            with: account.as_str().to_owned(),
            ..AccountMessageCopyProto::default()
        };
        let entry = MessageStoredEvent {
            rows: vec![row],
            ..MessageStoredEvent::default()
        };
        self.append_verbatim(std::iter::once(entry)).await
    }
}

/// Builds the log record for a message from a backup. The message keeps its original id.
fn entry(
    account: &BareJid,
    MessageRowBackup { row, origin }: MessageRowBackup,
) -> MessageStoredEvent {
    let StanzaDedupId { session, count } = row.ingress;
    MessageStoredEvent {
        session,
        count,
        received: row.received,
        payload: row.payload,
        rows: vec![AccountMessageCopyProto {
            account: account.as_str().to_owned(),
            order: row.id.order(),
            salt: row.id.salt(),
            with: row.with.as_str().to_owned(),
            archived: row.purpose.is_archived(),
            owed: row.purpose.is_owed(),
            routed: row.purpose.routed().unwrap_or_default().to_vec(),
            foreign_id: row.foreign_id.map(|id| id.as_str().to_owned()),
        }],
        supersedes: None,
        origin: origin.map(MessageIdDigest::bits),
    }
}
