//! Group commit: a task sends the queued messages and confirmations of many logs in one statement at a time.
//!
//! PostgreSQL runs a statement on one core, so there are several such tasks. Each log belongs to one of them, which
//! keeps its messages in order.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use futures_util::future::join_all;
use rookery_lifecycle::{TaskScope, TaskSpawnError};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{AppendOutcome, NewMessageRow};
use rookery_storage::metrics::StoreQueueKind;
use tokio::sync::{Mutex, Notify, mpsc, oneshot};
use tokio::task::unconstrained;
use tokio::time::Instant;

use super::batch::{self, Confirmation};
use super::columns::SearchableDomains;
use crate::database::ConnectionPool;
use crate::failure::Failure;
use crate::metrics::PostgresBackendLabel::Postgres;

/// A group takes no further job once it has this many messages and confirmations.
const MAX_GROUP_ROWS: usize = 2000;
/// A group takes no further job once its messages have this many bytes.
const MAX_GROUP_BYTES: usize = 4 << 20;

/// Distributes appends and confirmations to the queues of their logs.
#[derive(Debug)]
pub(crate) struct Appender {
    queues: Vec<AppendQueue>,
    hasher: RandomState,
}

/// The appends and confirmations that one task writes.
#[derive(Debug)]
struct AppendQueue {
    /// Callers take this fair lock while they wait for room, so that none can overtake another.
    queue: Mutex<mpsc::Sender<AppendJob>>,
    closing: Arc<Notify>,
    pool: ConnectionPool,
}

/// One caller's messages and confirmation.
#[derive(Debug)]
struct AppendJob {
    rows: Vec<NewMessageRow>,
    confirmation: Option<Confirmation>,
    reply: AppendReply,
}

type AppendReply = oneshot::Sender<Result<Vec<AppendOutcome>, Failure>>;

/// The jobs that are committed together.
#[derive(Debug, Default)]
struct CommitGroup {
    rows: Vec<NewMessageRow>,
    confirmations: Vec<Confirmation>,
    /// Each job's number of messages, and its caller.
    replies: Vec<(usize, AppendReply)>,
    confirmed: usize,
    bytes: usize,
}

// === impl Appender ===

#[expect(
    clippy::indexing_slicing,
    reason = "`index` returns less than the number of queues"
)]
impl Appender {
    /// Starts one task for each connection of `pool`.
    pub(crate) fn start(
        pool: &ConnectionPool,
        searchable: &SearchableDomains,
        scope: &TaskScope,
    ) -> Result<Self, TaskSpawnError> {
        let queues = (0..pool.config().append_connections.get())
            .map(|_| AppendQueue::start(pool.clone(), searchable.clone(), scope));
        Ok(Self {
            queues: queues.collect::<Result<_, _>>()?,
            hasher: RandomState::new(),
        })
    }

    /// Appends messages, and returns the outcome of each.
    pub(super) async fn append(
        &self,
        rows: Vec<NewMessageRow>,
    ) -> Result<Vec<AppendOutcome>, StoreError> {
        let indexes: Vec<_> = rows.iter().map(|row| self.index(&row.account)).collect();
        let mut parts: Vec<Vec<_>> = self.queues.iter().map(|_| Vec::new()).collect();
        for (row, index) in rows.into_iter().zip(&indexes) {
            parts[*index].push(row);
        }
        let jobs = self.queues.iter().zip(parts);
        let results = join_all(jobs.map(|(queue, rows)| queue.submit(rows, None))).await;
        let outcomes = results.into_iter().map(|it| it.map(Vec::into_iter));
        let mut outcomes = outcomes.collect::<Result<Vec<_>, _>>()?;
        let in_order = indexes.into_iter().filter_map(|it| outcomes[it].next());
        Ok(in_order.collect())
    }

    /// Marks messages as delivered.
    pub(super) async fn confirm(&self, confirmation: Confirmation) -> Result<(), StoreError> {
        let queue = &self.queues[self.index(&confirmation.account)];
        queue.submit(Vec::new(), Some(confirmation)).await.map(drop)
    }

    /// Refuses further jobs. The tasks end when they have written the queued ones.
    pub(crate) fn close(&self) {
        for queue in &self.queues {
            queue.closing.notify_one();
        }
    }

    fn index(&self, account: &BareJid) -> usize {
        let hash = self.hasher.hash_one(account) % self.queues.len() as u64;
        usize::try_from(hash).unwrap_or_default()
    }
}

// === impl AppendQueue ===

impl AppendQueue {
    fn start(
        pool: ConnectionPool,
        searchable: SearchableDomains,
        scope: &TaskScope,
    ) -> Result<Self, TaskSpawnError> {
        let (queue, jobs) = mpsc::channel(pool.config().queue.get());
        let closing = Arc::new(Notify::new());
        let task = write_groups(jobs, Arc::clone(&closing), pool.clone(), searchable);
        scope.spawn("postgres-appender", task)?;
        Ok(Self {
            queue: Mutex::new(queue),
            closing,
            pool,
        })
    }

    /// Queues a job, waiting while the queue is full, and returns the outcome of each message.
    async fn submit(
        &self,
        rows: Vec<NewMessageRow>,
        confirmation: Option<Confirmation>,
    ) -> Result<Vec<AppendOutcome>, StoreError> {
        if rows.is_empty() && confirmation.is_none() {
            return Ok(Vec::new());
        }
        let (reply, result) = oneshot::channel();
        let job = AppendJob {
            rows,
            confirmation,
            reply,
        };
        // Tokio's cooperative scheduling could otherwise yield before this caller has taken its place in line.
        let queued = unconstrained(async { self.queue.lock().await.send(job).await }).await;
        queued.map_err(|_| StoreError::Rejected("the store is closed".to_owned()))?;
        self.pool.wait(result).await
    }
}

async fn write_groups(
    mut jobs: mpsc::Receiver<AppendJob>,
    closing: Arc<Notify>,
    pool: ConnectionPool,
    searchable: SearchableDomains,
) {
    let queued = pool
        .metrics()
        .gauges
        .queue_length
        .of(Postgres, StoreQueueKind::Writer);
    let mut reported = 0;
    loop {
        let mut next = tokio::select! {
            job = jobs.recv() => job,
            () = closing.notified() => {
                jobs.close();
                continue;
            }
        };
        if next.is_none() {
            return;
        }
        let mut group = CommitGroup::default();
        while let Some(job) = next {
            group.add(job);
            next = if group.is_full() {
                None
            } else {
                jobs.try_recv().ok()
            };
        }
        // Other writes count themselves in the same gauge.
        let length = i64::try_from(jobs.len()).unwrap_or_default();
        queued.add(length - std::mem::replace(&mut reported, length));
        group.commit(&pool, &searchable).await;
    }
}

// === impl CommitGroup ===

impl CommitGroup {
    fn add(&mut self, mut job: AppendJob) {
        // A caller that has timed out has reported an error. If its messages were stored much later, they could outlive
        // the erasure of their log.
        if job.reply.is_closed() && job.confirmation.is_none() {
            return;
        }
        let sizes = job.rows.iter().map(|row| row.message.payload.len());
        self.bytes += sizes.sum::<usize>();
        self.confirmed += job.confirmation.as_ref().map_or(0, |it| it.ids.len());
        self.replies.push((job.rows.len(), job.reply));
        self.rows.append(&mut job.rows);
        self.confirmations.extend(job.confirmation);
    }

    fn is_full(&self) -> bool {
        self.rows.len() + self.confirmed >= MAX_GROUP_ROWS || self.bytes >= MAX_GROUP_BYTES
    }

    /// Writes the group, and answers each caller.
    async fn commit(self, pool: &ConnectionPool, searchable: &SearchableDomains) {
        let started = Instant::now();
        let written = pool.watch_for_stall(self.write(pool, searchable)).await;
        let mut outcomes = written.map(Vec::into_iter);
        pool.metrics().remote.commits.observe(started.elapsed());
        for (count, reply) in self.replies {
            let own = outcomes.as_mut().map(|all| all.take(count).collect());
            drop(reply.send(own.map_err(|failure| failure.clone())));
        }
    }

    /// Writes the group in as few statements as possible: usually one.
    async fn write(
        &self,
        pool: &ConnectionPool,
        searchable: &SearchableDomains,
    ) -> Result<Vec<AppendOutcome>, Failure> {
        let (mut rest, mut confirmations) = (self.rows.as_slice(), self.confirmations.as_slice());
        let mut all = Vec::with_capacity(rest.len());
        while !rest.is_empty() || !confirmations.is_empty() {
            let rows;
            (rows, rest) = rest.split_at(batch::independent_prefix(rest));
            let write = batch::statement(rows, std::mem::take(&mut confirmations), searchable);
            let outcomes = batch::outcomes(rows, &write.run(pool).await?);
            all.extend(outcomes.map_err(|error| Failure::Permanent(error.to_string()))?);
        }
        let stored = all
            .iter()
            .filter(|it| matches!(it, AppendOutcome::Stored(_)));
        pool.metrics().remote.rows.add(stored.count() as u64);
        Ok(all)
    }
}
