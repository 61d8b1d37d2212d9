//! Combines concurrent requests of one kind into one statement, so that a distant server does not limit their rate.
//!
//! A request is sent at once, unless its kind already uses half of the pool's connections. A batch gets one attempt. If
//! that fails, each request is retried alone, so that one account's locked or refused row does not fail the others.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::metrics::StoreQueueKind;
use rookery_telemetry::Gauge;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;
use tokio_postgres::Row;

use crate::database::Database;
use crate::failure::Failure;
use crate::metrics::PostgresBackendLabel::Postgres;
use crate::pool::ConnectionPool;
use crate::statement::{Statement, localpart};

/// Each update of records is a subtransaction, and more than 64 in one transaction slow down all other sessions.
const MAX_BATCH_REQUESTS: usize = 64;
/// A batch takes no further request once it has this many bytes.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// A request about one entity that can share a statement with others.
pub(crate) trait BatchRequest: Send + Sync + 'static {
    fn entity(&self) -> &BareJid;

    /// The size of the data that it sends, if that can be large.
    fn bytes(&self) -> usize {
        0
    }

    /// Builds a statement that returns one row for each request, in the same order.
    fn statement(batch: &[&Self]) -> Statement;
}

/// Queues the requests of one kind, and sends them in batches.
pub(crate) struct Batcher<R> {
    database: Database,
    pool: ConnectionPool,
    queued: Gauge,
    max_workers: usize,
    queue: Mutex<BatchQueue<R>>,
}

struct BatchQueue<R> {
    jobs: VecDeque<BatchJob<R>>,
    /// The tasks that send batches. Each ends when it finds no job.
    workers: usize,
}

struct BatchJob<R> {
    request: R,
    deadline: Instant,
    reply: oneshot::Sender<Result<Row, Failure>>,
    _place: QueuePlace,
}

/// Counts a job in the queue's limit and in its gauge.
struct QueuePlace {
    _permit: OwnedSemaphorePermit,
    queued: Gauge,
}

impl<R: BatchRequest> Batcher<R> {
    /// Creates a batcher that uses the connections for writes or those for reads.
    pub(crate) fn new(database: &Database, kind: StoreQueueKind) -> Arc<Self> {
        let (pool, connections) = if kind == StoreQueueKind::Writer {
            (&database.writers, database.config().write_connections)
        } else {
            (&database.readers, database.config().read_connections)
        };
        let gauges = &database.metrics().gauges;
        Arc::new(Self {
            database: database.clone(),
            pool: pool.clone(),
            queued: gauges.queue_length.of(Postgres, kind).clone(),
            max_workers: connections.get().div_ceil(2),
            queue: Mutex::new(BatchQueue {
                jobs: VecDeque::new(),
                workers: 0,
            }),
        })
    }

    /// Runs a request, and returns its row. Dropping the future does not cancel it.
    pub(crate) async fn run(self: &Arc<Self>, request: R) -> Result<Row, StoreError> {
        let (permit, (reply, result)) = (self.database.take_place().await?, oneshot::channel());
        self.queued.add(1);
        self.enqueue(BatchJob {
            request,
            deadline: self.pool.deadline(),
            reply,
            _place: QueuePlace {
                _permit: permit,
                queued: self.queued.clone(),
            },
        })?;
        self.pool.wait(result).await
    }

    fn enqueue(self: &Arc<Self>, job: BatchJob<R>) -> Result<(), StoreError> {
        let mut queue = self.queue.lock();
        if queue.workers < self.max_workers {
            let worker = Arc::clone(self).work();
            let started = self.database.statements.spawn("postgres-batch", worker);
            started.map_err(|error| StoreError::Rejected(error.to_string()))?;
            queue.workers += 1;
        }
        queue.jobs.push_back(job);
        Ok(())
    }

    async fn work(self: Arc<Self>) {
        while let Some(mut batch) = self.next_batch() {
            // All nodes lock rows in this order, so their batches cannot deadlock.
            batch.sort_by(|one, other| one.request.entity().cmp(other.request.entity()));
            let deadline = batch
                .iter()
                .map(|job| job.deadline)
                .min()
                .unwrap_or_else(Instant::now);
            let statement = R::statement(&batch.iter().map(|job| &job.request).collect::<Vec<_>>());
            match self.pool.run_once(&statement, false, deadline).await {
                Ok(rows) if rows.len() == batch.len() => {
                    for (job, row) in batch.into_iter().zip(rows) {
                        drop(job.reply.send(Ok(row)));
                    }
                }
                failed => {
                    let is_retry = failed.err().is_none_or(|it| it.may_have_committed());
                    self.retry_each(batch, is_retry);
                }
            }
        }
    }

    fn retry_each(&self, batch: Vec<BatchJob<R>>, is_retry: bool) {
        for job in batch {
            let retry = job.retry_alone(self.pool.clone(), is_retry);
            let started = self.database.statements.spawn("postgres-statement", retry);
            if started.is_err() {
                // The store is closing. Dropping the jobs reports that to their callers.
                return;
            }
        }
    }

    /// Takes the oldest jobs. After `None` the worker must end.
    fn next_batch(&self) -> Option<Vec<BatchJob<R>>> {
        let (mut queue, mut batch, mut bytes) = (self.queue.lock(), Vec::new(), 0);
        while batch.len() < MAX_BATCH_REQUESTS
            && bytes < MAX_BATCH_BYTES
            && let Some(job) = queue.jobs.pop_front()
        {
            if let Some(job) = job.unless_expired(&self.pool) {
                bytes += job.request.bytes();
                batch.push(job);
            }
        }
        if batch.is_empty() {
            queue.workers -= 1;
            return None;
        }
        Some(batch)
    }
}

impl<R: BatchRequest> BatchJob<R> {
    /// Fails a job whose caller has timed out. A late write could overwrite the caller's next one.
    fn unless_expired(self, pool: &ConnectionPool) -> Option<Self> {
        if Instant::now() < self.deadline {
            return Some(self);
        }
        let why = pool.explain("PostgreSQL did not answer in time");
        drop(self.reply.send(Err(Failure::Temporary(why))));
        None
    }

    async fn retry_alone(self, pool: ConnectionPool, is_retry: bool) {
        let Some(job) = self.unless_expired(&pool) else {
            return;
        };
        let statement = R::statement(&[&job.request]);
        let rows = pool.retry(&statement, is_retry, job.deadline).await;
        let missing = || Failure::Permanent("PostgreSQL returned no row".to_owned());
        let row = rows.and_then(|mut rows| rows.pop().ok_or_else(missing));
        drop(job.reply.send(row));
    }
}

impl<R> fmt::Debug for Batcher<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batcher").finish_non_exhaustive()
    }
}

impl Drop for QueuePlace {
    fn drop(&mut self) {
        self.queued.add(-1);
    }
}

/// Adds two array parameters: the hosts and the localparts.
pub(crate) fn with_entities(statement: Statement, batch: &[&impl BatchRequest]) -> Statement {
    statement
        .with_each(batch, |it| it.entity().domain().to_owned())
        .with_each(batch, |it| localpart(it.entity()))
}

/// Where each request's part of a shared array ends, after a leading 0.
pub(crate) fn offsets(lengths: impl Iterator<Item = usize>) -> Vec<i32> {
    let ends = lengths.scan(0, |end, length| {
        *end += length;
        Some(i32::try_from(*end).unwrap_or(i32::MAX))
    });
    std::iter::once(0).chain(ends).collect()
}
