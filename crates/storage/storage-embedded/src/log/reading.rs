//! Read path: finds messages in the index or among the unindexed changes, and loads their records from the segments.

use std::io;

use bytes::Bytes;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ArchiveFilter, ArchiveIdRange, ArchivePageQuery, LastIdAndUndeliveredCount as LogTail,
    MessageLogScan, MessageLogScanResult, MessageRow, MessageStoragePurpose, StanzaDedupId,
    StoredMessageId, StoredMessageSet,
};
use rusqlite::Connection;

use super::entry::{MessageLogEntry, MessageLogEvent};
use super::failure;
use super::index::MessageIndexEntry;
use super::journal::{JournalError, SegmentFiles};
use super::unindexed::UnindexedChanges;
use super::view::{self, AccountLogSnapshot};
use crate::failure::EmbeddedStoreError;

/// Maximum attempts to read messages. A read is retried if compaction has just moved them and removed their segment.
const MAX_ATTEMPTS: usize = 3;

/// Reads the message log of one account.
#[derive(Debug)]
pub(crate) struct AccountLogReader<'a> {
    view: &'a AccountLogSnapshot<'a>,
    segments: &'a SegmentFiles,
    account: &'a str,
}

/// Why a read from the message log failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogReadError {
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Runs `work` on a snapshot of an account's message log, and retries if compaction removed a segment meanwhile.
pub(crate) fn read<T>(
    connection: &Connection,
    tail: &UnindexedChanges,
    segments: &SegmentFiles,
    account: &str,
    work: impl Fn(&AccountLogReader<'_>) -> Result<T, LogReadError>,
) -> Result<T, EmbeddedStoreError> {
    let attempt = || {
        view::with_snapshot(connection, tail, account, |view| {
            work(&AccountLogReader {
                view,
                segments,
                account,
            })
        })
    };
    let mut result = attempt();
    for _ in 1..MAX_ATTEMPTS {
        // Retry only if compaction removed the segment: the index then has the new positions of its messages.
        if !result.as_ref().is_err_and(LogReadError::is_segment_removed) {
            break;
        }
        result = attempt();
    }
    result.map_err(EmbeddedStoreError::from)
}

// === impl AccountLogReader ===

impl AccountLogReader<'_> {
    pub(crate) fn tail(&self) -> rusqlite::Result<LogTail> {
        self.view.tail()
    }

    pub(crate) fn scan(
        &self,
        scan: &MessageLogScan,
        limit: usize,
        bytes: usize,
    ) -> Result<MessageLogScanResult, LogReadError> {
        // Ask for one extra message to find out whether more follow.
        let wanted = limit.saturating_add(1);
        let (set, found) = match scan {
            MessageLogScan::Owed { after } => {
                (StoredMessageSet::Owed, self.view.owed(*after, wanted)?)
            }
            MessageLogScan::Archive {
                filter,
                after,
                before,
                end,
            } => {
                let query = ArchivePageQuery {
                    filter: filter.clone(),
                    after: *after,
                    before: *before,
                    end: *end,
                    limit: wanted,
                };
                (StoredMessageSet::Archived, self.view.page(&query)?)
            }
            MessageLogScan::Origin { with, origin } => {
                let found = self.view.by_origin(with, *origin, wanted)?;
                (StoredMessageSet::Archived, found)
            }
        };
        let all = found.len();
        let found = found.into_iter().take(limit).map(|it| Ok(Some(it)));
        let rows: Vec<MessageRow> = self
            .read_rows(set, found, bytes)?
            .into_iter()
            .flatten()
            .collect();
        let is_last = rows.len() == all;
        Ok(MessageLogScanResult { rows, is_last })
    }

    pub(crate) fn get(
        &self,
        set: StoredMessageSet,
        ids: &[StoredMessageId],
        bytes: usize,
    ) -> Result<Vec<Option<MessageRow>>, LogReadError> {
        let is_in_set = |found: &MessageIndexEntry| match set {
            StoredMessageSet::Archived => found.archived,
            StoredMessageSet::Owed => found.owed,
        };
        let find = |id: &StoredMessageId| Ok(self.view.by_id(*id)?.filter(is_in_set));
        self.read_rows(set, ids.iter().map(find), bytes)
    }

    pub(crate) fn count(
        &self,
        filter: &ArchiveFilter,
        limit: usize,
    ) -> Result<usize, LogReadError> {
        Ok(self.view.count(filter, limit)?)
    }

    /// Total size in bytes of the log records of the account's undelivered messages.
    pub(crate) fn owed_bytes(&self) -> Result<usize, LogReadError> {
        let owed = self.view.owed(None, usize::MAX)?.into_iter();
        let size = |found: MessageIndexEntry| match self.segments.size(found.place) {
            Err(JournalError::Damaged(_)) => Ok(0),
            size => Ok(size?),
        };
        owed.map(size).sum()
    }

    pub(crate) fn span(&self) -> rusqlite::Result<Option<ArchiveIdRange>> {
        self.view.span()
    }

    /// Loads the found messages from the segments until their payloads reach `bytes`.
    fn read_rows(
        &self,
        set: StoredMessageSet,
        found: impl Iterator<Item = rusqlite::Result<Option<MessageIndexEntry>>>,
        bytes: usize,
    ) -> Result<Vec<Option<MessageRow>>, LogReadError> {
        let read = |found| match set {
            StoredMessageSet::Archived => self.row(found),
            StoredMessageSet::Owed => self.owed_row(found),
        };
        let (mut rows, mut size) = (Vec::new(), 0);
        for found in found {
            let row = found?.map(read).transpose()?;
            size += row.as_ref().map_or(0, |row| row.payload.len());
            rows.push(row);
            if size >= bytes {
                break;
            }
        }
        Ok(rows)
    }

    /// Reads an undelivered message. If its record is damaged, returns the message with an empty payload instead of
    /// failing. Delivery then drops this message, and continues with the account's other messages.
    fn owed_row(&self, found: MessageIndexEntry) -> Result<MessageRow, LogReadError> {
        let place = match self.row(found) {
            Err(LogReadError::Journal(JournalError::Damaged(place))) => place,
            row => return row,
        };
        tracing::error!(
            account = self.account,
            row = %found.id,
            ?place,
            "an undelivered message is damaged in the message log on disk; it will not be delivered"
        );
        let account = BareJid::parse(self.account).map_err(|_| JournalError::Damaged(place))?;
        let routed = found.owed.then(Vec::new);
        let purpose = MessageStoragePurpose::of(found.archived, routed);
        Ok(MessageRow {
            id: found.id,
            ingress: StanzaDedupId {
                session: 0,
                count: 0,
            },
            received: found.id.time(),
            with: account.to_jid(),
            purpose: purpose.ok_or(JournalError::Damaged(place))?,
            payload: Bytes::new(),
            foreign_id: None,
        })
    }

    fn row(&self, found: MessageIndexEntry) -> Result<MessageRow, LogReadError> {
        let record = self.segments.read(found.place)?;
        match MessageLogEntry::read(record)? {
            MessageLogEvent::Message(message) => {
                let MessageIndexEntry { archived, owed, .. } = found;
                Ok(message.row(self.account, found.id, archived, owed)?)
            }
            _ => Err(JournalError::Damaged(found.place).into()),
        }
    }
}

// === impl LogReadError ===

impl LogReadError {
    fn is_segment_removed(&self) -> bool {
        matches!(self, Self::Journal(JournalError::Io(error)) if error.kind() == io::ErrorKind::NotFound)
    }
}

impl From<LogReadError> for EmbeddedStoreError {
    fn from(error: LogReadError) -> Self {
        match error {
            LogReadError::Sqlite(error) => Self::Sqlite(error),
            LogReadError::Journal(error) => Self::Record(failure::of_journal(error)),
            LogReadError::Store(error) => Self::Record(error),
        }
    }
}
