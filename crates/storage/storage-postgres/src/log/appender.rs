//! Group commit: a task sends the queued messages and confirmations of many logs in one statement at a time.
//!
//! PostgreSQL runs a statement on one core, so there are several such tasks.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::join_all;
use rookery_lifecycle::{TaskScope, TaskSpawnError};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{AppendOutcome, NewMessageRow, StoredMessageId};
use tokio::sync::{Mutex, Notify, mpsc, oneshot};
use tokio::task::unconstrained;

use super::assignment::QueueLoads;
use super::columns::SearchableDomains;
use super::writer::{AppendJob, GroupWriter};
use crate::pool::ConnectionPool;

/// Distributes appends and confirmations to the queues of their logs.
#[derive(Debug)]
pub(crate) struct Appender {
    queues: Vec<AppendQueue>,
    loads: QueueLoads,
    pool: ConnectionPool,
}

/// The appends and confirmations that one task writes.
#[derive(Debug)]
struct AppendQueue {
    /// Callers take this fair lock while they wait for room, so that none can overtake another.
    queue: Mutex<mpsc::Sender<AppendJob>>,
    closing: Arc<Notify>,
}

// === impl Appender ===

impl Appender {
    /// Starts one task for each connection of `pool`.
    pub(crate) fn start(
        pool: &ConnectionPool,
        searchable: &SearchableDomains,
        scope: &TaskScope,
    ) -> Result<Self, TaskSpawnError> {
        let count = pool.config().append_connections.get();
        let queues =
            (0..count).map(|_| AppendQueue::start(pool.clone(), searchable.clone(), scope));
        Ok(Self {
            queues: queues.collect::<Result<_, _>>()?,
            loads: QueueLoads::new(count),
            pool: pool.clone(),
        })
    }

    /// Appends messages, and returns the outcome of each.
    pub(super) async fn append(
        &self,
        rows: Vec<NewMessageRow>,
    ) -> Result<Vec<AppendOutcome>, StoreError> {
        if let [first, rest @ ..] = rows.as_slice()
            && rest.iter().all(|row| row.account == first.account)
        {
            return unconstrained(self.submit(first.account.clone(), rows, Vec::new())).await;
        }
        let mut parts: HashMap<BareJid, (Vec<usize>, Vec<NewMessageRow>)> = HashMap::new();
        for (position, row) in rows.into_iter().enumerate() {
            let (positions, rows) = parts.entry(row.account.clone()).or_default();
            positions.push(position);
            rows.push(row);
        }
        let jobs = parts
            .into_iter()
            .map(|(account, (positions, rows))| async move {
                let outcomes = self.submit(account, rows, Vec::new()).await?;
                Ok::<_, StoreError>(positions.into_iter().zip(outcomes))
            });
        let mut outcomes = Vec::new();
        for part in unconstrained(join_all(jobs)).await {
            outcomes.extend(part?);
        }
        outcomes.sort_by_key(|(position, _)| *position);
        Ok(outcomes.into_iter().map(|(_, outcome)| outcome).collect())
    }

    /// Marks messages as delivered.
    pub(super) async fn confirm(
        &self,
        account: &BareJid,
        ids: Vec<StoredMessageId>,
    ) -> Result<(), StoreError> {
        let confirm = self.submit(account.clone(), Vec::new(), ids);
        unconstrained(confirm).await.map(drop)
    }

    /// Refuses further jobs. The tasks end when they have written the queued ones.
    pub(crate) fn close(&self) {
        for queue in &self.queues {
            queue.closing.notify_one();
        }
    }

    /// Queues a job, waiting while the queue is full, and returns the outcome of each message.
    ///
    /// Run it `unconstrained`: Tokio's cooperative scheduling could yield before the caller has taken its place in line.
    async fn submit(
        &self,
        account: BareJid,
        rows: Vec<NewMessageRow>,
        confirmed: Vec<StoredMessageId>,
    ) -> Result<Vec<AppendOutcome>, StoreError> {
        let (reply, result) = oneshot::channel();
        let assignment = self.loads.assign(&account, rows.len() + confirmed.len());
        #[expect(clippy::indexing_slicing, reason = "each load has a queue")]
        let sender = self.queues[assignment.queue].queue.lock().await;
        let place = sender.reserve().await;
        let place = place.map_err(|_| StoreError::Rejected("the store is closed".to_owned()))?;
        place.send(AppendJob {
            account,
            outcomes: Vec::with_capacity(rows.len()),
            rows,
            confirmed,
            deadline: self.pool.deadline(),
            reply,
            _assignment: assignment,
        });
        drop(sender);
        self.pool.wait(result).await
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
        let task = GroupWriter::new(pool, searchable).run(jobs, Arc::clone(&closing));
        scope.spawn("postgres-appender", task)?;
        Ok(Self {
            queue: Mutex::new(queue),
            closing,
        })
    }
}
