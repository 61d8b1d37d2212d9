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

use crate::metrics::ClusterMetrics;

use super::{EncodedRoutingCommand, LogId, RaftEntry, RaftTypeConfig, StorageError, Vote};
use record::RaftLogRecord;
use writer::{RaftLogWrite, RaftLogWriter, RaftWriteCompletion};

/// Maximum size of the log entries in one replication request, in bytes.
///
/// openraft keeps resending a request that takes longer than one heartbeat interval to arrive. This
/// size arrives in time over a link of 10 Mbit/s.
const READ_BYTES: usize = 256 << 10;

/// A node's Raft log. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct RaftLog {
    contents: Arc<Mutex<RaftLogContents>>,
    writer: Arc<RaftLogWriter>,
}

/// The in-memory copy of the Raft log: this node's vote, the entries, and the last committed and purged entry ids.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct RaftLogContents {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    entries: BTreeMap<u64, RaftEntry>,
}

/// Why the Raft log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RaftLogError {
    /// A file cannot be read or written.
    #[error("cannot read or write the Raft log at {path}: {source}")]
    Io {
        /// Path of the file or directory that could not be accessed.
        path: String,
        /// The I/O error.
        source: io::Error,
    },
    /// A synced record is corrupt, so this node may have lost votes or acknowledged entries.
    #[error(
        "{path} is damaged at byte {at}, although later records are intact, so this node may \
         have lost Raft votes or entries: remove its \
         directory to join as a new member"
    )]
    Damaged {
        /// Path of the damaged segment file.
        path: String,
        /// Byte offset of the damaged record in the file.
        at: u64,
    },
}

// === impl RaftLog ===

impl RaftLog {
    /// Opens the Raft log in an existing directory.
    pub(crate) fn open(directory: &Path, metrics: &ClusterMetrics) -> Result<Self, RaftLogError> {
        let mut held = RaftLogContents::default();
        let segments = segment::read_all(directory, |record| held.apply(record))?;
        held.cap_commit_index();
        let held = Arc::new(Mutex::new(held));
        let writer = Arc::new(RaftLogWriter::start(
            directory,
            segments,
            Arc::clone(&held),
            metrics.durations.appending.clone(),
        )?);
        Ok(Self {
            contents: held,
            writer,
        })
    }

    /// Whether the Raft log is new: it holds no vote and has never held an entry.
    pub(crate) fn is_empty(&self) -> bool {
        *self.contents.lock() == RaftLogContents::default()
    }

    /// Id of the last entry that was purged from the Raft log.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.contents.lock().purged
    }

    /// Adds records, and waits until they are synced.
    async fn write(&self, records: Vec<RaftLogRecord>) -> io::Result<()> {
        let (done, synced) = tokio::sync::oneshot::channel();
        self.add(records, RaftWriteCompletion::Waiting(done))
            .await?;
        synced.await.unwrap_or_else(|_| Err(writer::stopped()))
    }

    /// Adds records to the in-memory log, where they are readable at once, and queues them for the
    /// writer thread.
    async fn add(&self, records: Vec<RaftLogRecord>, done: RaftWriteCompletion) -> io::Result<()> {
        let job = RaftLogWrite::new(&records, done);
        self.apply_records(records);
        self.writer.send(job).await
    }

    fn apply_records(&self, records: Vec<RaftLogRecord>) {
        let mut held = self.contents.lock();
        for record in records {
            held.apply(record);
        }
    }
}

impl RaftLogReader<RaftTypeConfig> for RaftLog {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<RaftEntry>, StorageError> {
        let held = self.contents.lock();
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
    ) -> Result<Vec<RaftEntry>, StorageError> {
        let held = self.contents.lock();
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

impl RaftLogStorage<RaftTypeConfig> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<RaftTypeConfig>, StorageError> {
        let held = self.contents.lock();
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
        let written = self.write(vec![RaftLogRecord::Vote(*vote)]).await;
        written.map_err(|error| StorageIOError::write_vote(&error).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.contents.lock().vote)
    }

    /// Saves the commit index without an fsync. If the write is lost, the next leader supplies the
    /// index again.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        let records = committed
            .map(RaftLogRecord::Committed)
            .into_iter()
            .collect();
        let added = self.add(records, RaftWriteCompletion::Unsynced).await;
        added.map_err(|error| StorageIOError::write(&error).into())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.contents.lock().committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        flushed: LogFlushed<RaftTypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let records = entries.into_iter().map(RaftLogRecord::Entry).collect();
        let added = self
            .add(records, RaftWriteCompletion::Flushed(flushed))
            .await;
        added.map_err(|error| StorageIOError::write_logs(&error).into())
    }

    async fn truncate(&mut self, from: LogId) -> Result<(), StorageError> {
        let written = self.write(vec![RaftLogRecord::Truncated(from.index)]).await;
        written.map_err(|error| StorageIOError::write_logs(&error).into())
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError> {
        let written = self.write(vec![RaftLogRecord::Purged(upto)]).await;
        written.map_err(|error| StorageIOError::write_logs(&error).into())
    }
}

/// Estimated size of an entry in bytes. Membership entries count as 0, because they are few and short.
fn size(entry: &RaftEntry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(EncodedRoutingCommand(bytes)) => bytes.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

// === impl RaftLogContents ===

impl RaftLogContents {
    /// Updates the in-memory Raft log with one record: a vote, entry, truncation, purge or commit index.
    fn apply(&mut self, record: RaftLogRecord) {
        match record {
            RaftLogRecord::Vote(vote) => self.vote = Some(vote),
            RaftLogRecord::Committed(id) => self.committed = Some(id),
            RaftLogRecord::Truncated(from) => drop(self.entries.split_off(&from)),
            RaftLogRecord::Purged(id) => {
                self.entries = self.entries.split_off(&(id.index + 1));
                self.purged = Some(id);
            }
            RaftLogRecord::Entry(entry) => {
                self.entries.insert(entry.log_id.index, entry);
            }
        }
    }

    /// Lowers the commit index to the last entry in the log. After a crash, it may name an entry that was never
    /// synced.
    fn cap_commit_index(&mut self) {
        let last = self.entries.values().next_back().map(|entry| entry.log_id);
        self.committed = self.committed.min(last.or(self.purged));
    }

    /// The records that start a new segment. They repeat the current state, so that older segments can be deleted.
    fn segment_start_records(&self) -> Vec<RaftLogRecord> {
        let vote = self.vote.map(RaftLogRecord::Vote);
        let purged = self.purged.map(RaftLogRecord::Purged);
        let committed = self.committed.map(RaftLogRecord::Committed);
        vote.into_iter().chain(purged).chain(committed).collect()
    }
}

#[cfg(test)]
mod tests;
