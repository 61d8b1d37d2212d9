//! Batches this node's changes to the routing table, in order.
//!
//! One batch is in flight at a time, which keeps a session's changes in order. Changes that arrive meanwhile form the
//! next batch. An idle node does not wait for a batch to fill.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_lifecycle::{ScopeClosed, TaskScope};
use rookery_routing::{Answer, Change, Command, CommandRefusal, Outcome, RunId};
use rookery_telemetry::{Span, span};
use tokio::sync::{Notify, mpsc, oneshot};

use crate::member::ProposeError;

/// Maximum number of changes in a batch.
const MAX_BATCH_CHANGES: usize = 512;

/// Maximum number of queued changes. Further callers wait for room.
const MAX_QUEUED_CHANGES: usize = 8192;

/// Write access to the replicated log.
pub trait ReplicatedLog: Send + Sync + fmt::Debug {
    /// Commits a command through the leader, and returns once this node has applied it.
    fn propose<'a>(&'a self, command: &'a Command) -> BoxFuture<'a, Result<Answer, ProposeError>>;
}

/// The queue of this node's changes to the routing table. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Proposals {
    queue: mpsc::Sender<Proposal>,
    background: Arc<BackgroundChanges>,
}

#[derive(Debug)]
struct Proposal {
    change: Change,
    /// Sends the result to the caller that waits for it; `None` for a background change.
    answer: Option<oneshot::Sender<Result<Outcome, ChangeError>>>,
    /// The caller's span, if it is traced.
    span: Option<Span>,
}

/// Changes that no caller waits for but that must be committed: removals, at most one per table entry, and component
/// connections.
#[derive(Debug, Default)]
struct BackgroundChanges {
    changes: Mutex<Vec<Change>>,
    some: Notify,
}

/// Why a change was not made, or is not known to have been made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The cluster refused the change, because this node process was declared dead.
    #[error("{0}")]
    Refused(CommandRefusal),
    /// The change may or may not have been committed to the Raft log.
    #[error(transparent)]
    Unknown(#[from] ProposeError),
    /// The node is being stopped.
    #[error("the node is being stopped")]
    Stopped,
}

// === impl Proposals ===

impl Proposals {
    /// Starts the task that proposes the changes of the node process `by` to the Raft log.
    ///
    /// # Errors
    /// When the node is being stopped.
    pub fn start(
        log: Arc<dyn ReplicatedLog>,
        by: RunId,
        scope: &TaskScope,
    ) -> Result<Self, ScopeClosed> {
        let (queue, waiting) = mpsc::channel(MAX_QUEUED_CHANGES);
        let background = Arc::<BackgroundChanges>::default();
        scope.spawn("proposals", run(log, by, waiting, Arc::clone(&background)))?;
        Ok(Self { queue, background })
    }

    /// Commits a change, and returns its outcome once this node's routing table has applied it.
    ///
    /// # Errors
    /// When the change was not committed, or is not known to have been. It may be proposed again.
    pub async fn change(&self, change: Change) -> Result<Outcome, ChangeError> {
        let (answer, answered) = oneshot::channel();
        let span = span::child("raft.propose");
        let proposal = Proposal {
            change,
            answer: Some(answer),
            span: span.clone(),
        };
        let sent = self.queue.send(proposal).await;
        sent.map_err(|_| ChangeError::Stopped)?;
        answered.await.unwrap_or(Err(ChangeError::Stopped))
    }

    /// Queues a change in the background, and retries it until it commits or this node is declared dead. For removals
    /// and component connections.
    pub fn tell(&self, change: Change) {
        self.background.changes.lock().push(change);
        self.background.some.notify_one();
    }
}

// === impl BackgroundChanges ===

impl BackgroundChanges {
    /// Moves as many changes into `batch` as fit.
    fn take(&self, batch: &mut Vec<Proposal>) {
        let mut changes = self.changes.lock();
        let room = MAX_BATCH_CHANGES
            .saturating_sub(batch.len())
            .min(changes.len());
        let taken = changes.drain(..room);
        batch.extend(taken.map(|change| Proposal {
            change,
            answer: None,
            span: None,
        }));
        if !changes.is_empty() {
            self.some.notify_one();
        }
    }

    /// Requeues changes for a retry.
    fn put_back(&self, changes: Vec<Change>) {
        if !changes.is_empty() {
            self.changes.lock().splice(..0, changes);
            self.some.notify_one();
        }
    }
}

async fn run(
    log: Arc<dyn ReplicatedLog>,
    by: RunId,
    mut waiting: mpsc::Receiver<Proposal>,
    background: Arc<BackgroundChanges>,
) {
    let mut batch = Vec::with_capacity(MAX_BATCH_CHANGES);
    loop {
        tokio::select! {
            biased;
            received = waiting.recv_many(&mut batch, MAX_BATCH_CHANGES) => if received == 0 { return },
            () = background.some.notified() => {}
        }
        background.take(&mut batch);
        if batch.is_empty() {
            continue;
        }
        // An RPC carries one `traceparent`, so only the first traced change of the batch is traced on the leader.
        let span = batch.iter().find_map(|proposal| proposal.span.clone());
        let (changes, answers): (Vec<_>, Vec<_>) = batch
            .drain(..)
            .map(|proposal| (proposal.change, proposal.answer))
            .unzip();
        let command = Command::Batch { by, changes };
        let proposed = span::running_under(span.as_ref(), log.propose(&command));
        let outcomes = match proposed.await {
            Ok(Answer::Changed(outcomes)) => outcomes.into_iter().map(Ok).collect(),
            Ok(Answer::Refused(refusal)) => vec![Err(ChangeError::Refused(refusal)); answers.len()],
            Ok(_) => vec![Err(ChangeError::Refused(CommandRefusal::NoRun)); answers.len()],
            Err(error) => {
                background.put_back(unanswered(command, &answers));
                vec![Err(ChangeError::Unknown(error)); answers.len()]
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

/// The changes that no caller waits for.
fn unanswered<T>(command: Command, answers: &[Option<T>]) -> Vec<Change> {
    let Command::Batch { changes, .. } = command else {
        return Vec::new();
    };
    let with_answers = changes.into_iter().zip(answers);
    let unanswered = with_answers.filter(|(_, answer)| answer.is_none());
    unanswered.map(|(change, _)| change).collect()
}
