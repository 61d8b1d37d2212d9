//! The Raft log on disk: this node's votes and entries.
//!
//! The log is a sequence of append-only files called *segments*. A record is an entry, a vote, a truncation, a purge
//! or a commit index. The resulting state is also held in memory. Records that arrive while the disk is busy are
//! written and synced together.

mod record;
mod segment;
mod writer;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::Arc;

use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader, StorageIOError};
use parking_lot::Mutex;

use crate::metrics::Metrics;

use super::{Command, Entry, Group, LogId, StorageError, Vote};
use record::Record;
use writer::{Completion, Job, Writer};

/// Size limit of one replication read. The follower must receive it before the next heartbeat, or openraft resends it
/// for ever. This size fits a link of 10 Mbit/s.
const READ_BYTES: usize = 256 << 10;

/// A node's Raft log. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    held: Arc<Mutex<LogContents>>,
    writer: Arc<Writer>,
}

/// The state that results from replaying the records.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct LogContents {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    entries: BTreeMap<u64, Entry>,
}

/// Why the Raft log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    Io {
        /// Path of the file or directory that could not be accessed.
        path: String,
        /// The I/O error.
        source: io::Error,
    },
    /// A synced record is corrupt, so this node may have lost votes or acknowledged entries.
    #[error(
        "{path} is damaged at byte {at}, before intact records, so this node cannot keep its identity: remove its \
         directory to join as a new member"
    )]
    Damaged {
        /// Path of the damaged segment file.
        path: String,
        /// Byte offset of the damaged record in the file.
        at: u64,
    },
}

// === impl Log ===

impl Log {
    /// Opens the Raft log in an existing directory.
    pub(crate) fn open(directory: &Path, metrics: &Metrics) -> Result<Self, LogError> {
        let mut held = LogContents::default();
        let segments = segment::read_all(directory, |record| held.take(record))?;
        held.forget_lost();
        let held = Arc::new(Mutex::new(held));
        let writer = Arc::new(Writer::start(
            directory,
            segments,
            Arc::clone(&held),
            metrics.durations.appending.clone(),
        )?);
        Ok(Self { held, writer })
    }

    /// Whether nothing was ever written.
    pub(crate) fn is_empty(&self) -> bool {
        *self.held.lock() == LogContents::default()
    }

    /// The last purged entry.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.held.lock().purged
    }

    /// Adds records, and waits until they are synced.
    async fn write(&self, records: Vec<Record>) -> io::Result<()> {
        let (done, synced) = tokio::sync::oneshot::channel();
        self.add(records, Completion::Waiting(done)).await?;
        synced.await.unwrap_or_else(|_| Err(writer::stopped()))
    }

    /// Adds records, which can be read at once and are synced later.
    async fn add(&self, records: Vec<Record>, done: Completion) -> io::Result<()> {
        let job = Job::new(&records, done);
        self.take(records);
        self.writer.send(job).await
    }

    fn take(&self, records: Vec<Record>) {
        let mut held = self.held.lock();
        for record in records {
            held.take(record);
        }
    }
}

impl RaftLogReader<Group> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, StorageError> {
        let held = self.held.lock();
        Ok(held
            .entries
            .range(range)
            .map(|(_, entry)| entry.clone())
            .collect())
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        let held = self.held.lock();
        let mut bytes = 0;
        let entries = held.entries.range(start..end).map(|(_, entry)| entry);
        let entries = entries.take_while(|entry| {
            let has_room = bytes < READ_BYTES;
            bytes += size(entry);
            has_room
        });
        Ok(entries.cloned().collect())
    }
}

impl RaftLogStorage<Group> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Group>, StorageError> {
        let held = self.held.lock();
        let last = held.entries.values().next_back();
        Ok(LogState {
            last_purged_log_id: held.purged,
            last_log_id: last.map(|entry| entry.log_id).or(held.purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let written = self.write(vec![Record::Vote(*vote)]).await;
        written.map_err(|error| StorageIOError::write_vote(&error).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.held.lock().vote)
    }

    /// Saves the commit index without a sync: a node that loses it learns it again from the next leader.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        let records = committed.map(Record::Committed).into_iter().collect();
        let added = self.add(records, Completion::Unsynced).await;
        added.map_err(|error| StorageIOError::write(&error).into())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.held.lock().committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        flushed: LogFlushed<Group>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let records = entries.into_iter().map(Record::Entry).collect();
        let added = self.add(records, Completion::Flushed(flushed)).await;
        added.map_err(|error| StorageIOError::write_logs(&error).into())
    }

    async fn truncate(&mut self, from: LogId) -> Result<(), StorageError> {
        let written = self.write(vec![Record::Truncated(from.index)]).await;
        written.map_err(|error| StorageIOError::write_logs(&error).into())
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError> {
        let written = self.write(vec![Record::Purged(upto)]).await;
        written.map_err(|error| StorageIOError::write_logs(&error).into())
    }
}

/// Estimated size of an entry in bytes. Membership entries count as 0, because they are few and short.
fn size(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(Command(bytes)) => bytes.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

// === impl LogContents ===

impl LogContents {
    /// Applies one record.
    fn take(&mut self, record: Record) {
        match record {
            Record::Vote(vote) => self.vote = Some(vote),
            Record::Committed(id) => self.committed = Some(id),
            Record::Truncated(from) => drop(self.entries.split_off(&from)),
            Record::Purged(id) => {
                self.entries = self.entries.split_off(&(id.index + 1));
                self.purged = Some(id);
            }
            Record::Entry(entry) => {
                self.entries.insert(entry.log_id.index, entry);
            }
        }
    }

    /// Caps the commit index, which may have reached the disk before its entry did.
    fn forget_lost(&mut self) {
        let last = self.entries.values().next_back().map(|entry| entry.log_id);
        self.committed = self.committed.min(last.or(self.purged));
    }

    /// The records that start a new segment. They repeat the current state, so that older segments can be deleted.
    fn beginning(&self) -> Vec<Record> {
        let vote = self.vote.map(Record::Vote);
        let purged = self.purged.map(Record::Purged);
        let committed = self.committed.map(Record::Committed);
        vote.into_iter().chain(purged).chain(committed).collect()
    }
}

#[cfg(test)]
mod tests;
