//! Writer thread: commits all queued writes in one transaction and replies after the sync.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_storage::StoreError;
use rookery_storage::metrics::{StoreGauges, StoreQueueKind};
use rusqlite::{Connection, TransactionBehavior};
use tokio::sync::oneshot;

use crate::failure::EmbeddedStoreError;
use crate::lock::StoreLock;
use crate::parts;
use crate::queue::{JobReceiver, JobWaitOutcome};
use crate::store::EmbeddedBackendLabel;
use crate::wal::WalTruncation;

/// How often an idle writer wakes up. After a failed write, it then tests whether the store works again.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Size of the test write that checks whether a failed store works again. The test is as large as an ordinary write, so
/// that it cannot succeed while ordinary writes still fail.
const PROBE_BYTES: i64 = 16 << 10;

/// Result of the store's last write.
#[derive(Debug)]
pub(crate) struct EmbeddedStoreHealth {
    failure: Mutex<Option<StoreError>>,
    metrics: StoreGauges<EmbeddedBackendLabel>,
}

/// A queued SQLite write. It may run several times, because a failed transaction is rolled back and retried.
pub(crate) trait SqliteWriteJob: Send {
    /// Runs the write inside a transaction.
    fn attempt(&mut self, connection: &Connection) -> Result<(), EmbeddedStoreError>;

    /// Sends the result to the caller.
    fn reply(self: Box<Self>, committed: Result<(), StoreError>);
}

/// A write with its result and the caller that waits for it.
struct PendingSqliteWrite<T, Work> {
    work: Work,
    result: Option<T>,
    caller: oneshot::Sender<Result<T, StoreError>>,
}

/// State of the writer thread. The store's lock file must be released last, so it is the last field: fields drop in
/// declaration order.
pub(crate) struct SqliteWriter {
    pub(crate) connection: Connection,
    pub(crate) jobs: JobReceiver<Box<dyn SqliteWriteJob>>,
    /// How many writes go into one transaction at most.
    pub(crate) batch: usize,
    pub(crate) health: Arc<EmbeddedStoreHealth>,
    pub(crate) files: [PathBuf; 2],
    pub(crate) wal: WalTruncation,
    pub(crate) lock: StoreLock,
}

/// Wraps `work` as a job, and returns it with the receiver of its result.
pub(crate) fn write<T: Send + 'static>(
    work: impl FnMut(&Connection) -> rusqlite::Result<T> + Send + 'static,
) -> (
    Box<dyn SqliteWriteJob>,
    oneshot::Receiver<Result<T, StoreError>>,
) {
    let (caller, answer) = oneshot::channel();
    (
        Box::new(PendingSqliteWrite {
            work,
            result: None,
            caller,
        }),
        answer,
    )
}

/// Marks the store as down on drop, including after a panic.
struct SqliteWriterExitGuard(Arc<EmbeddedStoreHealth>);

// === impl SqliteWriter ===

impl SqliteWriter {
    /// Commits write jobs until the queue is closed and empty.
    pub(crate) fn run(mut self) {
        let _end = SqliteWriterExitGuard(Arc::clone(&self.health));
        let mut batch = Vec::with_capacity(self.batch);
        while let Some(first) = self.next() {
            batch.push(first);
            let more = std::iter::from_fn(|| self.jobs.next_now());
            batch.extend(more.take(self.batch.saturating_sub(1)));
            self.count_dequeued(batch.len());
            self.commit(&mut batch);
            self.update_size_gauge();
        }
        let Self {
            connection, lock, ..
        } = self;
        if let Err((_, error)) = connection.close() {
            tracing::warn!(%error, "cannot close the store cleanly; its write-ahead log will be replayed at the next start");
        }
        drop(lock);
    }

    /// Waits for the next write job. After a failed write, periodically tests whether the store works again.
    fn next(&mut self) -> Option<Box<dyn SqliteWriteJob>> {
        loop {
            self.wal.run_if_due(&self.connection);
            match self.jobs.next_within(PROBE_INTERVAL) {
                JobWaitOutcome::Job(job) => return Some(job),
                JobWaitOutcome::Closed => return None,
                JobWaitOutcome::TimedOut if self.health.check().is_ok() => {}
                JobWaitOutcome::TimedOut => self.probe(),
            }
        }
    }

    /// Commits a batch. If that fails, retries each write alone, so that only the failing writes get an error.
    fn commit(&mut self, batch: &mut Vec<Box<dyn SqliteWriteJob>>) {
        let result = self.transaction(batch);
        match result {
            Ok(()) => batch.drain(..).for_each(|write| write.reply(Ok(()))),
            Err(failure) if batch.len() == 1 => {
                let error = failure.to_store_error();
                batch
                    .drain(..)
                    .for_each(|write| write.reply(Err(error.clone())));
            }
            Err(_) => {
                for mut write in batch.drain(..) {
                    let result = self.transaction(std::slice::from_mut(&mut write));
                    write.reply(result.map_err(|failure| failure.to_store_error()));
                }
            }
        }
    }

    /// Runs the writes in one transaction, so that all or none take effect.
    fn transaction(
        &mut self,
        writes: &mut [Box<dyn SqliteWriteJob>],
    ) -> Result<(), EmbeddedStoreError> {
        let result = attempt(&mut self.connection, writes);
        self.health.set(result.as_ref().err());
        result
    }

    /// Decrements the queue length gauge.
    fn count_dequeued(&self, count: usize) {
        let waiting = &self.health.metrics.queue_length;
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        waiting
            .of(EmbeddedBackendLabel::Embedded, StoreQueueKind::Writer)
            .add(-count);
    }

    fn probe(&mut self) {
        let (mut probe, _answer) = write(|connection| {
            let sql = "INSERT OR REPLACE INTO probe (id, written) VALUES (0, randomblob(?))";
            connection.prepare_cached(sql)?.execute([PROBE_BYTES])
        });
        if self.transaction(std::slice::from_mut(&mut probe)).is_ok() {
            tracing::info!("the store is writable again");
        }
    }

    fn update_size_gauge(&self) {
        let size = |path: &Path| std::fs::metadata(path).map_or(0, |metadata| metadata.len());
        let bytes: u64 = self.files.iter().map(|path| size(path)).sum();
        self.health
            .metrics
            .bytes
            .of(EmbeddedBackendLabel::Embedded)
            .set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }
}

/// Runs the writes in one transaction and commits it. After an error the transaction is dropped, which rolls it back.
fn attempt(
    connection: &mut Connection,
    writes: &mut [Box<dyn SqliteWriteJob>],
) -> Result<(), EmbeddedStoreError> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let changes = transaction.total_changes();
    for write in writes {
        write.attempt(&transaction)?;
    }
    if transaction.total_changes() != changes {
        parts::count_commit(&transaction)?;
    }
    Ok(transaction.commit()?)
}

// === impl PendingSqliteWrite ===

impl<T: Send, Work> SqliteWriteJob for PendingSqliteWrite<T, Work>
where
    Work: FnMut(&Connection) -> rusqlite::Result<T> + Send,
{
    fn attempt(&mut self, connection: &Connection) -> Result<(), EmbeddedStoreError> {
        self.result = Some((self.work)(connection)?);
        Ok(())
    }

    fn reply(self: Box<Self>, committed: Result<(), StoreError>) {
        let never_done =
            || StoreError::Unavailable("the write was not executed; this is a bug".to_owned());
        let Self { result, caller, .. } = *self;
        let result = committed.and_then(|()| result.ok_or_else(never_done));
        // The caller may have dropped the receiver.
        drop(caller.send(result));
    }
}

// === impl SqliteWriterExitGuard ===

impl Drop for SqliteWriterExitGuard {
    fn drop(&mut self) {
        let ended = StoreError::Unavailable("the writer thread has stopped".to_owned());
        *self.0.failure.lock() = Some(ended);
        self.0.metrics.up.of(EmbeddedBackendLabel::Embedded).set(0);
    }
}

// === impl EmbeddedStoreHealth ===

impl EmbeddedStoreHealth {
    /// Creates the health state of a newly opened store, which counts as healthy.
    pub(crate) fn new(metrics: StoreGauges<EmbeddedBackendLabel>) -> Arc<Self> {
        metrics.up.of(EmbeddedBackendLabel::Embedded).set(1);
        Arc::new(Self {
            failure: Mutex::new(None),
            metrics,
        })
    }

    /// Fails with the error of the last write, if that write failed.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        self.failure.lock().clone().map_or(Ok(()), Err)
    }

    fn set(&self, failure: Option<&EmbeddedStoreError>) {
        let mut last = self.failure.lock();
        if let (None, Some(error)) = (&*last, failure) {
            tracing::error!(
                %error,
                "cannot write to the SQLite store: account changes fail until it is writable again; check the disk"
            );
        }
        *last = failure.map(EmbeddedStoreError::to_store_error);
        self.metrics
            .up
            .of(EmbeddedBackendLabel::Embedded)
            .set(i64::from(last.is_none()));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::{join, join_all};
    use rookery_telemetry::MetricRegistry;

    use super::*;
    use crate::{EmbeddedStore, EmbeddedStoreConfig};

    #[tokio::test]
    async fn a_failed_write_does_not_fail_the_rest_of_its_batch() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store.db");
        let store = EmbeddedStore::open(
            &path,
            &EmbeddedStoreConfig::default(),
            &MetricRegistry::new(),
        )
        .unwrap();
        // Job 5 fails after it has inserted its row, so that row must be rolled back.
        let outcome = |number| match number {
            5 => Err(rusqlite::Error::InvalidQuery),
            _ => Ok(number),
        };
        let add = |number: i64| {
            store.write(move |connection| {
                let sql = "INSERT INTO accounts (host, local) VALUES ('a.example', ?1)";
                connection.prepare_cached(sql)?.execute([number])?;
                outcome(number)
            })
        };
        // Block commits until all jobs are queued, so that all but the first form one batch.
        let blocker = Connection::open(&path).unwrap();
        blocker.execute_batch("BEGIN IMMEDIATE").unwrap();
        let unblock = async { blocker.execute_batch("ROLLBACK").unwrap() };
        let (results, ()) = join(join_all((0..10).map(add)), unblock).await;

        let failed: Vec<usize> = (0..10).filter(|&number| results[number].is_err()).collect();
        assert_eq!(failed, [5]);
        assert_eq!(store.health(), Ok(()), "the last write succeeded");
        store.close().await;
        let count = "SELECT count(*) FROM accounts WHERE local <> '5'";
        let count: i64 = blocker.query_row(count, [], |row| row.get(0)).unwrap();
        let all: i64 = blocker
            .query_row("SELECT count(*) FROM accounts", [], |row| row.get(0))
            .unwrap();
        assert_eq!((count, all), (9, 9));
    }
}
