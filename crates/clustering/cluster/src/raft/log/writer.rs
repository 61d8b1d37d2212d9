//! The thread that writes and syncs the Raft log.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use openraft::storage::LogFlushed;
use parking_lot::Mutex;
use rookery_telemetry::Histogram;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::record::RaftLogRecord;
use super::segment::{RaftLogSegment, io_error};
use super::{RaftLogContents, RaftLogError};
use crate::raft::RaftTypeConfig;

/// Maximum number of writes queued for the Raft log's writer thread. openraft issues only a few at a time.
const MAX_QUEUED_WRITES: usize = 256;

/// Size at which a new segment is started.
const SEGMENT_BYTES: u64 = 16 << 20;

/// Encoded records that are queued for the Raft log's writer thread.
pub(crate) struct RaftLogWrite {
    bytes: Vec<u8>,
    /// The highest Raft log index among the records.
    last: Option<u64>,
    /// The index up to which this write purges entries from the Raft log, if it does.
    purged: Option<u64>,
    done: RaftWriteCompletion,
}

/// How the completion of a write is reported.
pub(crate) enum RaftWriteCompletion {
    /// Completion is not reported, and the write needs no sync.
    Unsynced,
    /// Completion is reported through openraft's callback.
    Flushed(LogFlushed<RaftTypeConfig>),
    /// Completion is reported to a caller that waits on this channel.
    Waiting(oneshot::Sender<io::Result<()>>),
}

/// Handle of the thread that writes the Raft log. Dropping it ends the thread.
#[derive(Debug)]
pub(crate) struct RaftLogWriter {
    jobs: Option<mpsc::Sender<RaftLogWrite>>,
    thread: Option<JoinHandle<()>>,
}

/// The state of the writer thread.
struct RaftLogWriterThread {
    directory: PathBuf,
    file: File,
    /// The segment files, oldest first.
    segments: Vec<RaftLogSegment>,
    contents: Arc<Mutex<RaftLogContents>>,
    purged: u64,
    duration: Histogram,
}

// === impl RaftLogWrite ===

impl RaftLogWrite {
    pub(crate) fn new(records: &[RaftLogRecord], done: RaftWriteCompletion) -> Self {
        let mut job = Self {
            bytes: Vec::new(),
            last: None,
            purged: None,
            done,
        };
        for record in records {
            record.encode(&mut job.bytes);
            match record {
                RaftLogRecord::Entry(entry) => job.last = job.last.max(Some(entry.log_id.index)),
                RaftLogRecord::Purged(id) => job.purged = job.purged.max(Some(id.index)),
                RaftLogRecord::Vote(_)
                | RaftLogRecord::Truncated(_)
                | RaftLogRecord::Committed(_) => {}
            }
        }
        job
    }
}

impl RaftWriteCompletion {
    fn notify(self, result: &io::Result<()>) {
        let result = match result {
            Ok(()) => Ok(()),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        };
        match self {
            Self::Unsynced => {}
            Self::Flushed(flushed) => flushed.log_io_completed(result),
            // The caller may have stopped waiting.
            Self::Waiting(done) => drop(done.send(result)),
        }
    }
}

// === impl RaftLogWriter ===

impl RaftLogWriter {
    pub(crate) fn start(
        directory: &Path,
        mut segments: Vec<RaftLogSegment>,
        held: Arc<Mutex<RaftLogContents>>,
        appending: Histogram,
    ) -> Result<Self, RaftLogError> {
        if segments.is_empty() {
            segments.push(RaftLogSegment::new(directory, 1));
        }
        let file = match segments.last() {
            Some(newest) => newest.open()?,
            None => return Err(io_error(directory, stopped())),
        };
        let directory = directory.to_owned();
        let appending = RaftLogWriterThread {
            directory: directory.clone(),
            file,
            segments,
            contents: held,
            purged: 0,
            duration: appending,
        };
        let (jobs, queue) = mpsc::channel(MAX_QUEUED_WRITES);
        let thread = std::thread::Builder::new()
            .name("raft-log".to_owned())
            .spawn(move || appending.run(queue))
            .map_err(|source| io_error(&directory, source))?;
        let (jobs, thread) = (Some(jobs), Some(thread));
        Ok(Self { jobs, thread })
    }

    /// Queues a write. Waits while the queue is full.
    pub(crate) async fn send(&self, job: RaftLogWrite) -> io::Result<()> {
        let jobs = self.jobs.as_ref().ok_or_else(stopped)?;
        jobs.send(job).await.map_err(|_| stopped())
    }
}

impl Drop for RaftLogWriter {
    fn drop(&mut self) {
        drop(self.jobs.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the Raft log writer thread panicked");
        }
    }
}

/// The error returned for writes after the Raft log's writer thread has stopped.
pub(crate) fn stopped() -> io::Error {
    io::Error::other("cannot write the Raft log: its writer thread has stopped")
}

// === impl RaftLogWriterThread ===

impl RaftLogWriterThread {
    /// Writes queued jobs in batches. After an error it writes nothing more, because the state on disk is unknown.
    fn run(mut self, mut queue: mpsc::Receiver<RaftLogWrite>) {
        let mut failure: Option<io::Error> = None;
        while let Some(first) = queue.blocking_recv() {
            let mut jobs = vec![first];
            while let Ok(job) = queue.try_recv() {
                jobs.push(job);
            }
            let begin = Instant::now();
            let result = match &failure {
                None => self.write(&jobs),
                Some(error) => Err(io::Error::new(error.kind(), error.to_string())),
            };
            self.duration.observe(begin.elapsed());
            for job in jobs {
                job.done.notify(&result);
            }
            if let (None, Err(error)) = (&failure, result) {
                tracing::error!(%error, "cannot write the Raft log; check the disk and restart this node");
                failure = Some(error);
            }
        }
    }

    fn write(&mut self, jobs: &[RaftLogWrite]) -> io::Result<()> {
        let bytes: Vec<u8> = jobs.iter().flat_map(|job| &job.bytes).copied().collect();
        self.file.write_all(&bytes)?;
        if jobs
            .iter()
            .any(|job| !matches!(job.done, RaftWriteCompletion::Unsynced))
        {
            self.file.sync_data()?;
        }
        if let Some(newest) = self.segments.last_mut() {
            let last = jobs.iter().filter_map(|job| job.last).max();
            newest.last = newest.last.max(last.unwrap_or_default());
            newest.length += bytes.len() as u64;
        }
        let purged = jobs.iter().filter_map(|job| job.purged).max();
        self.purged = self.purged.max(purged.unwrap_or_default());
        self.rotate()
    }

    /// Starts a new segment if the newest is full, and deletes old segments whose entries are all purged.
    fn rotate(&mut self) -> io::Result<()> {
        let Some(newest) = self.segments.last() else {
            return Ok(());
        };
        if newest.length >= SEGMENT_BYTES {
            // Sync the full segment first: every segment but the newest must be complete on disk.
            self.file.sync_data()?;
            let mut next = RaftLogSegment::new(&self.directory, newest.number + 1);
            let mut bytes = Vec::new();
            for record in self.contents.lock().segment_start_records() {
                record.encode(&mut bytes);
            }
            let mut file = next.open().map_err(io::Error::other)?;
            file.write_all(&bytes)?;
            file.sync_data()?;
            next.length = bytes.len() as u64;
            self.file = file;
            self.segments.push(next);
        }
        let needless = |segment: &RaftLogSegment| segment.last <= self.purged;
        let newest = self.segments.len().saturating_sub(1);
        let needless = self
            .segments
            .iter()
            .take(newest)
            .take_while(|segment| needless(segment));
        let count = needless.count();
        for segment in self.segments.drain(..count) {
            fs::remove_file(&segment.path)?;
        }
        Ok(())
    }
}
