//! The message log: append-only segment files, and a SQLite index that is updated asynchronously.
//!
//! * `write_queue.rs` feeds `writer.rs`, which commits queued jobs as one group (`commit_group.rs`). `position_cache.rs` caches the
//!   account state that it needs, and `health.rs` tracks write failures.
//! * `journal` is the sequence of records, `frame.rs` their framing, `entry.rs` their contents and `disk.rs` the
//!   files. `preallocator.rs` prepares the next segment.
//! * `unindexed.rs` buffers unindexed changes. `indexer.rs` applies them to `index`, throttled by `pace.rs`, and runs
//!   `compaction.rs` and `erasing.rs`.
//! * `view.rs` is a snapshot of one account's log: the index plus `overlay.rs`. `reading.rs` serves reads from that
//!   snapshot and the segments.
//! * `recover.rs` replays the log into the index at startup. `repair` removes damaged records. `extent.rs` finds
//!   lost segments.
//! * `backup.rs` exports and imports rows.

mod backup;
mod commit_group;
mod compaction;
mod config;
mod disk;
mod entry;
mod erasing;
mod extent;
mod failure;
mod filler;
mod frame;
mod health;
mod index;
mod indexer;
mod journal;
mod metrics;
mod overlay;
mod pace;
mod port;
mod position_cache;
mod preallocator;
mod reading;
mod recover;
mod repair;
mod unindexed;
mod view;
mod write_queue;
mod writer;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_storage::StoreError;
use rookery_telemetry::MetricRegistry;
use rusqlite::Connection;
use tokio::sync::oneshot;

pub(crate) use backup::MessageLogExporter;
pub use config::{MessageLogConfig, MessageLogConfigError};
pub(crate) use extent::{LogExtent, started_segments};
pub use repair::{
    MessageLogCheckReport, UnreadableLogRange, UnreadableMessage, check_log, repair_log,
};

use crate::failure::EmbeddedStoreError;
use crate::lock::StoreLock;
use crate::open::{self, EmbeddedOpenError};
use crate::queue::{BlockingJobQueue, JobSubmitError};
use crate::readers::{self, SqliteReadJob, SqliteReader};
use crate::store::StoreThread;
use commit_group::{JobReplySender, LogWriteJob};
use disk::FileSystemDirectory;
use health::MessageLogHealth;
use indexer::{MessageLogIndexer, SegmentCleanupState};
use journal::SegmentFiles;
use metrics::MessageLogMetrics;
use position_cache::AccountAppendStateCache;
use preallocator::SegmentPreallocator;
use unindexed::UnindexedChanges;
use write_queue::LogWriteQueue;
use writer::MessageLogWriter;

/// File name of the index, in the same directory as the segments.
const INDEX_FILE_NAME: &str = "messages.db";

/// The message logs of all accounts, stored as segment files and an index in one directory.
///
/// An append returns `Ok` after its messages are synced to disk. Once the append is queued, dropping the future does
/// not cancel it.
pub struct EmbeddedMessageLog {
    path: PathBuf,
    write_queue: Arc<LogWriteQueue>,
    reads: Arc<BlockingJobQueue<SqliteReadJob>>,
    segments: Arc<SegmentFiles>,
    tail: Arc<UnindexedChanges>,
    health: Arc<MessageLogHealth>,
    readers: Mutex<Vec<StoreThread>>,
    workers: Mutex<Vec<StoreThread>>,
}

// === impl EmbeddedMessageLog ===

impl EmbeddedMessageLog {
    /// Opens or creates the message log in the existing directory `path`, locks it, and replays it into the index.
    ///
    /// Blocks, usually for less than a second. An unusable index is rebuilt from the segment files, which takes a few
    /// seconds per million messages.
    pub fn open(
        path: &Path,
        config: &MessageLogConfig,
        registry: &MetricRegistry,
    ) -> Result<Arc<Self>, EmbeddedOpenError> {
        let file = path.join(INDEX_FILE_NAME);
        let lock =
            StoreLock::take(&file).map_err(|error| EmbeddedOpenError::from_lock(&file, error))?;
        let segments = SegmentFiles::new(Arc::new(FileSystemDirectory::new(path.to_owned())));
        let segment_bytes = config.segment_bytes.get();
        let (connection, journal) = recover::recover(&file, &segments, segment_bytes)
            .map_err(|error| error.into_open_error(&file))?;
        let metrics = MessageLogMetrics::register(registry);
        let (reads, readers) = start_readers(&file, config, &metrics)?;
        let tail = UnindexedChanges::new(config.index_delay());
        let (waiting, indexing) = (metrics.queued_writes.clone(), metrics.clone());
        let (write_queue, jobs) =
            LogWriteQueue::new(config.queue.get(), config.queue_bytes.get(), waiting);
        let health = Arc::new(MessageLogHealth::new(metrics.clone()));
        let (preallocator, preparing) =
            SegmentPreallocator::start(Arc::clone(&segments), segment_bytes)?;
        let writer = MessageLogWriter {
            journal,
            segments: Arc::clone(&segments),
            append_states: AccountAppendStateCache::new(
                Arc::clone(&tail),
                open::open_reader(&file)?,
            ),
            tail: Arc::clone(&tail),
            jobs,
            batch: config.batch.get(),
            batch_bytes: config.batch_bytes.get(),
            durability: config.durability,
            preallocator,
            health: Arc::clone(&health),
            metrics,
            buffer: Vec::new(),
        };
        let indexer = MessageLogIndexer {
            connection,
            pages: config.checkpoint_pages,
            tail: Arc::clone(&tail),
            segments: Arc::clone(&segments),
            write_queue: Arc::clone(&write_queue),
            metrics: indexing,
            cleanup_interval: config.clearing,
            cleanup: SegmentCleanupState::default(),
            lock,
        };
        let workers = vec![
            StoreThread::start("log-writer", move || writer.run())?,
            preparing,
            StoreThread::start("log-indexer", move || indexer.run())?,
        ];
        Ok(Arc::new(Self {
            path: path.to_owned(),
            write_queue,
            reads,
            segments,
            tail,
            health,
            readers: Mutex::new(readers),
            workers: Mutex::new(workers),
        }))
    }

    /// Checks that the last writes of the message log and its index succeeded, for the readiness probe.
    pub fn health(&self) -> Result<(), StoreError> {
        self.health.check().and_then(|()| self.tail.check())
    }

    /// Rejects further work, drains the queues and closes the files. Idempotent.
    pub async fn close(&self) {
        self.write_queue.close();
        self.reads.close();
        let readers = std::mem::take(&mut *self.readers.lock());
        // Stop the writer first, then the preallocator, then the indexer, which closes the index.
        let workers = std::mem::take(&mut *self.workers.lock());
        for thread in readers.into_iter().chain(workers) {
            thread.join().await;
        }
    }

    /// Queues a write job of `bytes` bytes and waits for its result.
    async fn write<T>(
        &self,
        bytes: usize,
        job: impl FnOnce(JobReplySender<T>) -> LogWriteJob,
    ) -> Result<T, StoreError> {
        let (caller, answer) = oneshot::channel();
        self.write_queue.enqueue(job(caller), bytes).await?;
        answer
            .await
            .unwrap_or_else(|_| Err(JobSubmitError::Closed.into()))
    }

    /// Runs `work` on a reader thread.
    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connection, &SegmentFiles) -> Result<T, EmbeddedStoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let segments = Arc::clone(&self.segments);
        let (read, answer) = readers::read(move |connection| work(connection, &segments));
        self.reads.submit(read)?;
        answer
            .await
            .unwrap_or_else(|_| Err(JobSubmitError::Closed.into()))
    }

    /// Runs `work` on the indexer thread after the account's pending changes are indexed. If `account` is `None`, waits
    /// until the changes of all accounts are indexed.
    async fn run_on_indexer<T: Send + 'static>(
        &self,
        account: Option<&str>,
        work: impl FnOnce(&mut Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (caller, answer) = oneshot::channel();
        let task = Box::new(move |connection: &mut Connection| {
            // The caller may have dropped the receiver.
            drop(caller.send(work(connection).map_err(failure::of_sqlite)));
        });
        self.tail.queue_task(account, task)?;
        answer
            .await
            .unwrap_or_else(|_| Err(JobSubmitError::Closed.into()))
    }
}

/// Brings the index of a closed message log up to date, or creates an empty log in the existing directory `path`.
pub(crate) fn recover_or_create(path: &Path) -> Result<(), EmbeddedOpenError> {
    let segments = SegmentFiles::new(Arc::new(FileSystemDirectory::new(path.to_owned())));
    let (file, size) = (
        path.join(INDEX_FILE_NAME),
        MessageLogConfig::default().segment_bytes,
    );
    let recovered = recover::recover(&file, &segments, size.get());
    recovered
        .map(drop)
        .map_err(|error| error.into_open_error(&file))
}

/// Starts the reader threads and returns their queue.
fn start_readers(
    file: &Path,
    config: &MessageLogConfig,
    metrics: &MessageLogMetrics,
) -> Result<(Arc<BlockingJobQueue<SqliteReadJob>>, Vec<StoreThread>), EmbeddedOpenError> {
    let waiting = &metrics.queued_reads;
    let (reads, jobs) =
        BlockingJobQueue::new("message log's readers", config.queue.get(), waiting.clone());
    let mut readers = Vec::with_capacity(config.readers.get());
    for _ in 0..config.readers.get() {
        let reader = SqliteReader {
            connection: open::open_reader(file)?,
            jobs: jobs.clone(),
            queue_length: waiting.clone(),
        };
        readers.push(StoreThread::start("log-reader", move || reader.run())?);
    }
    Ok((Arc::new(reads), readers))
}

impl fmt::Debug for EmbeddedMessageLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EmbeddedMessageLog")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}
