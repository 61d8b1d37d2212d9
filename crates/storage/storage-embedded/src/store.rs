//! The public handle of the embedded store: open, health and close.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use rookery_storage::StoreError;
use rookery_storage::metrics::{StoreGauges, StoreQueueKind};
use rookery_telemetry::{MetricRegistry, label};
use rusqlite::Connection;
use tokio::sync::oneshot;

use crate::config::EmbeddedStoreConfig;
use crate::failure::EmbeddedStoreError;
use crate::open::{self, EmbeddedOpenError};
use crate::queue::{BlockingJobQueue, JobSubmitError};
use crate::readers::{self, SqliteReadJob, SqliteReader};
use crate::wal::WalTruncation;
use crate::writer::{self, EmbeddedStoreHealth, SqliteWriteJob, SqliteWriter};

label! {
    /// The `backend` label of the embedded store's metrics.
    pub enum EmbeddedBackendLabel("backend") {
        /// The embedded SQLite store.
        Embedded = "embedded",
    }
}

/// The embedded store: one SQLite file, written by one thread and read by several.
///
/// A write returns `Ok` after its transaction is synced. Dropping the future does not cancel the write.
pub struct EmbeddedStore {
    path: PathBuf,
    writes: BlockingJobQueue<Box<dyn SqliteWriteJob>>,
    reads: BlockingJobQueue<SqliteReadJob>,
    health: Arc<EmbeddedStoreHealth>,
    readers: Mutex<Vec<StoreThread>>,
    writer: Mutex<Option<StoreThread>>,
}

/// A thread whose exit can be awaited.
pub(crate) struct StoreThread {
    handle: JoinHandle<()>,
    ended: oneshot::Receiver<()>,
}

// === impl EmbeddedStore ===

impl EmbeddedStore {
    /// Opens or creates the store at `path`, whose directory must exist. Locks, checks and migrates it. Blocks, for
    /// about a second if the file is large.
    pub fn open(
        path: &Path,
        config: &EmbeddedStoreConfig,
        registry: &MetricRegistry,
    ) -> Result<Arc<Self>, EmbeddedOpenError> {
        let (lock, connection) = open::open_writer(path, config)?;
        let mut connections = Vec::with_capacity(config.readers.get());
        for _ in 0..config.readers.get() {
            connections.push(open::open_reader(path)?);
        }
        let metrics = StoreGauges::register(registry);
        let health = EmbeddedStoreHealth::new(metrics.clone());
        let waiting = |threads| {
            metrics
                .queue_length
                .of(EmbeddedBackendLabel::Embedded, threads)
                .clone()
        };
        let waiting_writes = waiting(StoreQueueKind::Writer);
        let (writes, jobs) = BlockingJobQueue::new("writer", config.queue.get(), waiting_writes);
        let writer = SqliteWriter {
            connection,
            jobs,
            batch: config.batch.get(),
            health: Arc::clone(&health),
            files: [path.to_owned(), wal_path(path)],
            wal: WalTruncation::default(),
            lock,
        };
        let waiting_reads = waiting(StoreQueueKind::Readers);
        let (reads, jobs) =
            BlockingJobQueue::new("readers", config.queue.get(), waiting_reads.clone());
        let mut readers = Vec::with_capacity(connections.len());
        for connection in connections {
            let reader = SqliteReader {
                connection,
                jobs: jobs.clone(),
                queue_length: waiting_reads.clone(),
            };
            readers.push(StoreThread::start("store-reader", move || reader.run())?);
        }
        let writer = StoreThread::start("store-writer", move || writer.run())?;
        Ok(Arc::new(Self {
            path: path.to_owned(),
            writes,
            reads,
            health,
            readers: Mutex::new(readers),
            writer: Mutex::new(Some(writer)),
        }))
    }

    /// Checks that the last write succeeded, for the readiness probe.
    pub fn health(&self) -> Result<(), StoreError> {
        self.health.check()
    }

    /// Rejects further work, drains the queues and closes the file. Idempotent.
    pub async fn close(&self) {
        self.reads.close();
        let readers = std::mem::take(&mut *self.readers.lock());
        for reader in readers {
            reader.join().await;
        }
        // Stop the writer last: SQLite checkpoints when the last connection closes, which needs write access.
        self.writes.close();
        let writer = self.writer.lock().take();
        if let Some(writer) = writer {
            writer.join().await;
        }
    }

    /// Runs `work` on the writer thread and waits until it is durable.
    pub(crate) async fn write<T: Send + 'static>(
        &self,
        work: impl FnMut(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (write, answer) = writer::write(work);
        self.writes.submit(write)?;
        answer
            .await
            .unwrap_or_else(|_| Err(JobSubmitError::Closed.into()))
    }

    /// Runs `work` on a reader thread.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connection) -> Result<T, EmbeddedStoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (read, answer) = readers::read(work);
        self.reads.submit(read)?;
        answer
            .await
            .unwrap_or_else(|_| Err(JobSubmitError::Closed.into()))
    }
}

impl fmt::Debug for EmbeddedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EmbeddedStore")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

/// Path of SQLite's write-ahead log.
pub(crate) fn wal_path(path: &Path) -> PathBuf {
    let mut log = path.as_os_str().to_owned();
    log.push("-wal");
    log.into()
}

// === impl StoreThread ===

impl StoreThread {
    pub(crate) fn start(
        name: &str,
        work: impl FnOnce() + Send + 'static,
    ) -> Result<Self, EmbeddedOpenError> {
        let (ending, ended) = oneshot::channel();
        let work = move || {
            let _ending: oneshot::Sender<()> = ending;
            work();
        };
        let handle = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(work)?;
        Ok(Self { handle, ended })
    }

    /// Waits asynchronously until the thread has exited.
    pub(crate) async fn join(self) {
        // The receiver's error is expected and ignored: the thread signals its exit by dropping the sender.
        drop(self.ended.await);
        if self.handle.join().is_err() {
            tracing::error!("a thread of the store panicked; this is a bug");
        }
    }
}
