//! Batches this node's changes to the routing table, in order.
//!
//! One batch is in flight at a time, which keeps a session's changes in order. Changes that arrive meanwhile form the
//! next batch. An idle node does not wait for a batch to fill.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_lifecycle::{TaskScope, TaskSpawnError};
use rookery_routing::{
    NodeProcessId, RouteChange, RouteChangeOutcome, RoutingCommand, RoutingCommandRefusal,
    RoutingCommandResult,
};
use rookery_telemetry::{TraceSpan, span};
use tokio::sync::{Notify, mpsc, oneshot};

use crate::member::ProposeError;

/// Maximum number of changes in a batch.
const MAX_BATCH_CHANGES: usize = 512;

/// Maximum number of queued changes. Further callers wait for room.
const MAX_QUEUED_CHANGES: usize = 8192;

/// Write access to the replicated log.
pub trait ReplicatedLog: Send + Sync + fmt::Debug {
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
    }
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
