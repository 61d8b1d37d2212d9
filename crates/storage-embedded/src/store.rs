//! The public handle of the embedded store: open, health and close.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use rookery_storage::StoreError;
use rookery_storage::metrics::{Gauges, QueueKind};
use rookery_telemetry::{Registry, label};
use rusqlite::Connection;
use tokio::sync::oneshot;

use crate::config::Config;
use crate::failure::Failure;
use crate::open::{self, OpenError};
use crate::queue::{Queue, SubmitError};
use crate::readers::{self, Read, Reader};
use crate::writer::{self, Health, Write, Writer};

label! {
    /// The `backend` label of the embedded store's metrics.
    pub enum Backend("backend") {
        /// The embedded SQLite store.
        Embedded = "embedded",
    }
}

/// The embedded store: one SQLite file, written by one thread and read by several.
///
/// A write returns `Ok` after its transaction is synced. Dropping the future does not cancel the write.
pub struct EmbeddedStore {
    path: PathBuf,
    writes: Queue<Box<dyn Write>>,
    reads: Queue<Read>,
    health: Arc<Health>,
    readers: Mutex<Vec<Thread>>,
    writer: Mutex<Option<Thread>>,
}

/// A thread whose exit can be awaited.
pub(crate) struct Thread {
    handle: JoinHandle<()>,
    ended: oneshot::Receiver<()>,
}

// === impl EmbeddedStore ===

impl EmbeddedStore {
    /// Opens or creates the store at `path`, whose directory must exist. Locks, checks and migrates it. Blocks, for
    /// about a second if the file is large.
    pub fn open(path: &Path, config: &Config, registry: &Registry) -> Result<Arc<Self>, OpenError> {
        let (lock, connection) = open::open_writer(path, config)?;
        let mut connections = Vec::with_capacity(config.readers.get());
        for _ in 0..config.readers.get() {
            connections.push(open::open_reader(path)?);
        }
        let metrics = Gauges::register(registry);
        let health = Health::new(metrics.clone());
        let waiting = |threads| metrics.waiting.of(Backend::Embedded, threads).clone();
        let waiting_writes = waiting(QueueKind::Writer);
        let (writes, jobs) = Queue::new("writer", config.queue.get(), waiting_writes);
        let writer = Writer {
            connection,
            jobs,
            batch: config.batch.get(),
            health: Arc::clone(&health),
            files: [path.to_owned(), log_path(path)],
            lock,
        };
        let waiting_reads = waiting(QueueKind::Readers);
        let (reads, jobs) = Queue::new("readers", config.queue.get(), waiting_reads.clone());
        let mut readers = Vec::with_capacity(connections.len());
        for connection in connections {
            let reader = Reader {
                connection,
                jobs: jobs.clone(),
                waiting: waiting_reads.clone(),
            };
            readers.push(Thread::start("store-reader", move || reader.run())?);
        }
        let writer = Thread::start("store-writer", move || writer.run())?;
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
            reader.end().await;
        }
        // The last connection to close checkpoints the write-ahead log, and only the writer can. So it stops last.
        self.writes.close();
        let writer = self.writer.lock().take();
        if let Some(writer) = writer {
            writer.end().await;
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
            .unwrap_or_else(|_| Err(SubmitError::Closed.into()))
    }

    /// Runs `work` on a reader thread.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connection) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (read, answer) = readers::read(work);
        self.reads.submit(read)?;
        answer
            .await
            .unwrap_or_else(|_| Err(SubmitError::Closed.into()))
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
pub(crate) fn log_path(path: &Path) -> PathBuf {
    let mut log = path.as_os_str().to_owned();
    log.push("-wal");
    log.into()
}

// === impl Thread ===

impl Thread {
    pub(crate) fn start(
        name: &str,
        work: impl FnOnce() + Send + 'static,
    ) -> Result<Self, OpenError> {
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
    pub(crate) async fn end(self) {
        // The expected result is an error: the thread drops the sender when it exits.
        drop(self.ended.await);
        if self.handle.join().is_err() {
            tracing::error!("a thread of the store panicked; this is a bug");
        }
    }
}
