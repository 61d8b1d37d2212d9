//! Read path: finds messages in the index or among the unindexed changes, and loads their records from the segments.

use std::io;

use bytes::Bytes;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    Batch, Filter, IngressId, PageQuery, Purpose, Row, RowId, RowSet, Scan, Span, Tail as LogTail,
};
use rusqlite::Connection;

use super::entry::{Entry, Event};
use super::failure;
use super::index::FoundRow;
use super::journal::{JournalError, Segments};
use super::tail::Tail;
use super::view::{self, View};
use crate::failure::Failure;

/// Maximum attempts of a read that fails because compaction has just removed a segment.
const MAX_ATTEMPTS: usize = 3;

/// Reads the message log of one account.
#[derive(Debug)]
pub(crate) struct AccountReader<'a> {
    view: &'a View<'a>,
    segments: &'a Segments,
    account: &'a str,
}

/// Why a read from the message log failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Runs `work` on a snapshot of an account's message log, and retries if compaction removed a segment meanwhile.
pub(crate) fn read<T>(
    (connection, tail, segments): (&Connection, &Tail, &Segments),
    account: &str,
    work: impl Fn(&AccountReader<'_>) -> Result<T, ReadError>,
) -> Result<T, Failure> {
    let attempt = || {
        view::look(connection, tail, account, |view| {
            work(&AccountReader {
                view,
                segments,
                account,
            })
        })
    };
    let mut result = attempt();
    for _ in 1..MAX_ATTEMPTS {
        // Retry only if compaction removed the segment: the index then has the new positions of its messages.
        if !result.as_ref().is_err_and(ReadError::is_segment_removed) {
            break;
        }
        result = attempt();
    }
    result.map_err(Failure::from)
}

// === impl AccountReader ===

impl AccountReader<'_> {
    pub(crate) fn tail(&self) -> rusqlite::Result<LogTail> {
        self.view.tail()
    }

    pub(crate) fn scan(&self, scan: &Scan, limit: usize, bytes: usize) -> Result<Batch, ReadError> {
        // Ask for one extra message to find out whether more follow.
        let wanted = limit.saturating_add(1);
        let (set, found) = match scan {
            Scan::Owed { after } => (RowSet::Owed, self.view.owed(*after, wanted)?),
            Scan::Archive {
                filter,
                after,
                before,
                end,
            } => {
                let query = PageQuery {
                    filter: filter.clone(),
                    after: *after,
                    before: *before,
                    end: *end,
                    limit: wanted,
                };
                (RowSet::Archived, self.view.page(&query)?)
            }
            Scan::Origin { with, origin } => {
                let found = self.view.by_origin(with, *origin, wanted)?;
                (RowSet::Archived, found)
            }
        };
        let all = found.len();
        let found = found.into_iter().take(limit).map(|it| Ok(Some(it)));
        let rows: Vec<Row> = self
            .read_rows(set, found, bytes)?
            .into_iter()
            .flatten()
            .collect();
        let is_last = rows.len() == all;
        Ok(Batch { rows, is_last })
    }

    pub(crate) fn get(
        &self,
        set: RowSet,
        ids: &[RowId],
        bytes: usize,
    ) -> Result<Vec<Option<Row>>, ReadError> {
        let is_in_set = |found: &FoundRow| match set {
            RowSet::Archived => found.archived,
            RowSet::Owed => found.owed,
        };
        let find = |id: &RowId| Ok(self.view.by_id(*id)?.filter(is_in_set));
        self.read_rows(set, ids.iter().map(find), bytes)
    }

    pub(crate) fn count(&self, filter: &Filter, limit: usize) -> Result<usize, ReadError> {
        Ok(self.view.count(filter, limit)?)
    }

    /// Total size in bytes of the records of the messages that no client has confirmed.
    pub(crate) fn owed_bytes(&self) -> Result<usize, ReadError> {
        let owed = self.view.owed(None, usize::MAX)?.into_iter();
        let size = |found: FoundRow| match self.segments.size(found.place) {
            Err(JournalError::Damaged(_)) => Ok(0),
            size => Ok(size?),
        };
        owed.map(size).sum()
    }

    pub(crate) fn span(&self) -> rusqlite::Result<Option<Span>> {
        self.view.span()
    }

    /// Loads the found messages from the segments until their payloads reach `bytes`.
    fn read_rows(
        &self,
        set: RowSet,
        found: impl Iterator<Item = rusqlite::Result<Option<FoundRow>>>,
        bytes: usize,
    ) -> Result<Vec<Option<Row>>, ReadError> {
        let read = |found| match set {
            RowSet::Archived => self.row(found),
            RowSet::Owed => self.owed_row(found),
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

    /// Reads an undelivered message. A damaged record yields an empty payload, so that delivery drops it and the
    /// account's other messages are not blocked.
    fn owed_row(&self, found: FoundRow) -> Result<Row, ReadError> {
        let place = match self.row(found) {
            Err(ReadError::Journal(JournalError::Damaged(place))) => place,
            row => return row,
        };
        tracing::error!(
            account = self.account,
            row = %found.id,
            ?place,
            "the record of an undelivered message is damaged; the message will not be delivered"
        );
        let account = BareJid::parse(self.account).map_err(|_| JournalError::Damaged(place))?;
        let routed = found.owed.then(Vec::new);
        let purpose = Purpose::of(found.archived, routed);
        Ok(Row {
            id: found.id,
            ingress: IngressId {
                session: 0,
                count: 0,
            },
            received: found.id.time(),
            with: account.to_jid(),
            purpose: purpose.ok_or(JournalError::Damaged(place))?,
            payload: Bytes::new(),
        })
    }

    fn row(&self, found: FoundRow) -> Result<Row, ReadError> {
        let record = self.segments.read(found.place)?;
        match Entry::read(record)? {
            Event::Message(message) => {
                let FoundRow { archived, owed, .. } = found;
                Ok(message.row(self.account, found.id, archived, owed)?)
            }
            _ => Err(JournalError::Damaged(found.place).into()),
        }
    }
}

// === impl ReadError ===

impl ReadError {
    fn is_segment_removed(&self) -> bool {
        matches!(self, Self::Journal(JournalError::Io(error)) if error.kind() == io::ErrorKind::NotFound)
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Sqlite(error) => Self::Sqlite(error),
            ReadError::Journal(error) => Self::Record(failure::of_journal(error)),
            ReadError::Store(error) => Self::Record(error),
        }
    }
}
