//! Batches this node's changes to the routing table, in order.
//!
//! One batch is in flight at a time, which keeps a session's changes in order. Changes that arrive meanwhile form the
//! next batch. An idle node does not wait for a batch to fill; a busy one waits longer in a larger cluster.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_lifecycle::{TaskScope, TaskSpawnError};
use rookery_routing::{
    NodeProcessId, RouteChange, RouteChangeOutcome, RoutingCommand, RoutingCommandRefusal,
    RoutingCommandResult,
};
use rookery_telemetry::{TraceSpan, span};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::member::ProposeError;

/// Maximum number of changes in a batch.
const MAX_BATCH_CHANGES: usize = 512;

/// Maximum number of queued changes. Further callers wait for room.
const MAX_QUEUED_CHANGES: usize = 8192;

/// Upper limit of [`batch_interval`].
const MAX_BATCH_INTERVAL: Duration = Duration::from_millis(100);

/// Write access to the replicated log.
pub trait ReplicatedLog: Send + Sync + fmt::Debug {
    /// The number of nodes that get each log entry.
    fn node_count(&self) -> usize;

    /// Commits a command through the leader, and returns once this node has applied it.
    fn propose<'a>(
        &'a self,
        command: &'a RoutingCommand,
    ) -> BoxFuture<'a, Result<RoutingCommandResult, ProposeError>>;
}

/// The queue of this node's changes to the routing table. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ProposalQueue {
    queue: mpsc::Sender<QueuedProposal>,
    background: Arc<RouteChangeRetryQueue>,
}

#[derive(Debug)]
struct QueuedProposal {
    change: RouteChange,
    /// Sends the result to the waiting caller; `None` if no caller waits for this change.
    answer: Option<oneshot::Sender<Result<RouteChangeOutcome, RouteChangeError>>>,
    /// The caller's span, if it is traced.
    span: Option<TraceSpan>,
}

/// Queue of the routing table changes that are retried in the background until they are committed.
///
/// It holds only removals of table entries (at most one per entry) and new connections of external components.
#[derive(Debug, Default)]
struct RouteChangeRetryQueue {
    changes: Mutex<Vec<RouteChange>>,
    has_changes: Notify,
}

/// Why a change was not made, or is not known to have been made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteChangeError {
    /// The cluster refused the change, because this node process was declared dead.
    #[error("{0}")]
    Refused(RoutingCommandRefusal),
    /// The change may or may not have been committed to the Raft log.
    #[error(transparent)]
    Unknown(#[from] ProposeError),
    /// The node is being stopped.
    #[error("the routing table change was not confirmed: this node is shutting down")]
    Stopped,
}

// === impl ProposalQueue ===

impl ProposalQueue {
    /// Starts the task that proposes the changes of the node process `by` to the Raft log.
    ///
    /// # Errors
    /// When the node is being stopped.
    pub fn start(
        log: Arc<dyn ReplicatedLog>,
        by: NodeProcessId,
        scope: &TaskScope,
    ) -> Result<Self, TaskSpawnError> {
        let (queue, waiting) = mpsc::channel(MAX_QUEUED_CHANGES);
        let background = Arc::<RouteChangeRetryQueue>::default();
        scope.spawn("proposals", run(log, by, waiting, Arc::clone(&background)))?;
        Ok(Self { queue, background })
    }

    /// Commits a change, and returns its outcome once this node's routing table has applied it.
    ///
    /// # Errors
    /// When the change was not committed, or is not known to have been. It may be proposed again.
    pub async fn change(
        &self,
        change: RouteChange,
    ) -> Result<RouteChangeOutcome, RouteChangeError> {
        let (answer, answered) = oneshot::channel();
        let span = span::child("raft.propose");
        let proposal = QueuedProposal {
            change,
            answer: Some(answer),
            span: span.clone(),
        };
        let sent = self.queue.send(proposal).await;
        sent.map_err(|_| RouteChangeError::Stopped)?;
        answered.await.unwrap_or(Err(RouteChangeError::Stopped))
    }

    /// Queues a routing table change without waiting for it. The change is retried until it commits
    /// or this node is declared dead. Used to remove entries and to register component connections.
    pub fn propose_in_background(&self, change: RouteChange) {
        self.background.changes.lock().push(change);
        self.background.has_changes.notify_one();
    }
}

// === impl RouteChangeRetryQueue ===

impl RouteChangeRetryQueue {
    /// Moves as many changes into `batch` as fit.
    fn take(&self, batch: &mut Vec<QueuedProposal>) {
        let mut changes = self.changes.lock();
        let room = MAX_BATCH_CHANGES
            .saturating_sub(batch.len())
            .min(changes.len());
        let taken = changes.drain(..room);
        batch.extend(taken.map(|change| QueuedProposal {
            change,
            answer: None,
            span: None,
        }));
        if !changes.is_empty() {
            self.has_changes.notify_one();
        }
    }

    /// Requeues changes for a retry.
    fn requeue(&self, changes: Vec<RouteChange>) {
        if !changes.is_empty() {
            self.changes.lock().splice(..0, changes);
            self.has_changes.notify_one();
        }
    }
}

async fn run(
    log: Arc<dyn ReplicatedLog>,
    by: NodeProcessId,
    mut waiting: mpsc::Receiver<QueuedProposal>,
    background: Arc<RouteChangeRetryQueue>,
) {
    let mut batch = Vec::with_capacity(MAX_BATCH_CHANGES);
    loop {
        tokio::select! {
            biased;
            received = waiting.recv_many(&mut batch, MAX_BATCH_CHANGES) => if received == 0 { return },
            () = background.has_changes.notified() => {}
        }
        background.take(&mut batch);
        if batch.is_empty() {
            continue;
        }
        // The RPC to the leader can carry only one trace context, so use that of the batch's first traced change.
        let span = batch.iter().find_map(|proposal| proposal.span.clone());
        let (changes, answers): (Vec<_>, Vec<_>) = batch
            .drain(..)
            .map(|proposal| (proposal.change, proposal.answer))
            .unzip();
        let (began, size) = (Instant::now(), changes.len());
        let command = RoutingCommand::Batch { by, changes };
        let proposed = span::instrument(span.as_ref(), log.propose(&command));
        let outcomes = match proposed.await {
            Ok(RoutingCommandResult::Changed(outcomes)) => outcomes.into_iter().map(Ok).collect(),
            Ok(RoutingCommandResult::Refused(refusal)) => {
                vec![Err(RouteChangeError::Refused(refusal)); answers.len()]
            }
            Ok(_) => {
                vec![Err(RouteChangeError::Refused(RoutingCommandRefusal::NoRun)); answers.len()]
            }
            Err(error) => {
                background.requeue(background_changes(command, &answers));
                vec![Err(RouteChangeError::Unknown(error)); answers.len()]
            }
        };
        for (answer, outcome) in answers.into_iter().zip(outcomes) {
            if let Some(answer) = answer {
                // The caller may have stopped waiting.
                drop(answer.send(outcome));
            }
        }
        let due = began + batch_interval(log.node_count());
        if (2..MAX_BATCH_CHANGES).contains(&(size + waiting.len())) && due > Instant::now() {
            sleep_until(due).await;
        }
    }
}

/// The time between two batches of a node that has concurrent changes, but too few to fill a batch.
///
/// Every node proposes entries, and the leader sends each entry to every follower. An interval that grows with the
/// square of the cluster's size therefore keeps the leader's work constant.
fn batch_interval(nodes: usize) -> Duration {
    let followers = nodes.saturating_sub(1) as u64;
    Duration::from_micros(500 * followers * followers).min(MAX_BATCH_INTERVAL)
}

/// Extracts from a batch the routing table changes that no caller waits for.
fn background_changes<T>(command: RoutingCommand, answers: &[Option<T>]) -> Vec<RouteChange> {
    let RoutingCommand::Batch { changes, .. } = command else {
        return Vec::new();
    };
    let with_answers = changes.into_iter().zip(answers);
    let unanswered = with_answers.filter(|(_, answer)| answer.is_none());
    unanswered.map(|(change, _)| change).collect()
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use rookery_stanza::BareJid;
    use tokio::runtime::Handle;
    use tokio::time::sleep;

    use super::*;

    const COMMIT_TIME: Duration = Duration::from_millis(2);

    /// The log of nine nodes. Counts its entries.
    #[derive(Debug, Default)]
    struct CountingLog(Mutex<u32>);

    impl ReplicatedLog for CountingLog {
        fn node_count(&self) -> usize {
            9
        }

        fn propose<'a>(
            &'a self,
            _: &'a RoutingCommand,
        ) -> BoxFuture<'a, Result<RoutingCommandResult, ProposeError>> {
            *self.0.lock() += 1;
            Box::pin(async {
                sleep(COMMIT_TIME).await;
                Ok(RoutingCommandResult::Refused(RoutingCommandRefusal::NoRun))
            })
        }
    }

    /// Proposes changes at a fixed interval. Returns the number of log entries and the longest wait.
    async fn propose(count: u32, interval: Duration) -> (u32, Duration) {
        let (log, scope) = (
            Arc::<CountingLog>::default(),
            TaskScope::new("test", Handle::current(), 1),
        );
        let queue = ProposalQueue::start(log.clone(), NodeProcessId(1), &scope).unwrap();
        let change = async |number| {
            sleep(interval * number).await;
            let (began, room) = (Instant::now(), BareJid::parse("room@example.com").unwrap());
            let answer = queue.change(RouteChange::ClaimRoom { room }).await;
            assert!(matches!(answer, Err(RouteChangeError::Refused(_))));
            began.elapsed()
        };
        let waits = join_all((0..count).map(change)).await;
        let entries = *log.0.lock();
        (entries, waits.into_iter().max().unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn changes_that_do_not_overlap_are_not_delayed() {
        assert_eq!(propose(100, COMMIT_TIME * 2).await, (100, COMMIT_TIME));
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_storm_makes_few_log_entries() {
        let (entries, wait) = propose(1000, Duration::from_millis(1)).await;
        assert!(entries < 40, "{entries}");
        assert!(wait <= batch_interval(9) + COMMIT_TIME, "{wait:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn full_batches_are_not_delayed() {
        let (entries, wait) = propose(5000, Duration::ZERO).await;
        assert!(wait <= COMMIT_TIME * entries, "{wait:?}");
    }
}
