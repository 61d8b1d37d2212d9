//! Which nodes may act, and which are gone.
//!
//! * [`holder`]: this node asks the others for its right to act, the [`Lease`](rookery_lifecycle::Lease);
//! * [`witness`]: what this node answers them, and how long it has heard nothing of each;
//! * [`failure`]: the leader finds nodes that are gone, and has their runs end in the log.
//!
//! Nobody takes over from a node that may still act: a run ends in the log when a majority of the voters has answered none of
//! its requests for longer than a lease lasts, or when nothing listens any more where it was. From then on they answer none.
//! Answers need neither disk nor leader, and time is that of the machine, which goes on while a process is frozen.

pub(crate) mod failure;
pub(crate) mod holder;
pub(crate) mod service;
pub(crate) mod witness;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_lifecycle::{Lease, TaskScope, WaitStatus};
use rookery_routing::RunId;
use tokio::sync::{Notify, watch};
use tonic::Status;

use crate::error::ClusterError;
use crate::member::Member;
use witness::Witness;

/// How often a node asks, and how often the leader looks for those that do not.
const PERIOD: Duration = Duration::from_millis(500);

/// How long a node may act after it has sent the requests that a majority has answered.
const LEASE: Duration = Duration::from_secs(10);

/// How long a node may take to answer.
const ANSWER: Duration = Duration::from_secs(1);

/// A peer that has not answered for this long is reported to the leader as unreachable.
pub(crate) const UNREACHABLE: Duration = Duration::from_secs(6);

/// Waits for an answer no longer than it may take.
async fn in_time<T>(answer: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let answer = tokio::time::timeout(ANSWER, answer).await;
    answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")))
}

/// What this node knows of its own right to act, and of that of others.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    witness: Mutex<Witness>,
    /// The run of this node, once it is in its table. Before that it answers nobody: it may have forgotten whom it gave up.
    own: Mutex<Option<RunId>>,
    /// A run of this node that so many voters refuse that it can get no lease again.
    refused: Mutex<Option<RunId>>,
    /// Runs that do not answer this node.
    unreachable: Mutex<BTreeSet<RunId>>,
    /// Signalled when a run calls for the first time. It waits to be called back before it serves.
    new_caller: Notify,
}

/// Starts the task that declares silent runs dead whenever this node leads.
pub(crate) fn detect_failures(member: &Arc<Member>, scope: &TaskScope) -> Result<(), ClusterError> {
    let spawned = scope.spawn("failure detection", failure::run(Arc::clone(member)));
    spawned.map_err(|_| ClusterError::ended())
}

/// Obtains the first lease of a run that is in this node's table, and keeps renewing it. `None` if the run is declared dead first.
///
/// It also waits until no peer is connected in one direction only: such a node would be declared dead soon after its first logins.
pub(crate) async fn acquire(
    member: &Arc<Member>,
    run: RunId,
    wait: &WaitStatus,
    scope: &TaskScope,
) -> Result<Option<Lease>, ClusterError> {
    wait.begin("a lease from a quorum of the voters");
    *member.leases.own.lock() = Some(run);
    let lease = Lease::to_be_granted();
    let (obstacle, mut changes) = watch::channel(None);
    let holder = holder::run(Arc::clone(member), run, lease.clone(), obstacle);
    scope
        .spawn("lease", holder)
        .map_err(|_| ClusterError::ended())?;
    // The holder ends with its run.
    while changes.changed().await.is_ok() {
        match changes.borrow_and_update().clone() {
            Some(obstacle) => wait.explain(obstacle),
            None => return Ok(Some(lease)),
        }
    }
    Ok(None)
}

// === impl Member ===

impl Member {
    /// Whether a run of this node was declared dead. The voters' refusals show that even if the leader cannot reach this node.
    pub(crate) fn is_declared_dead(&self, run: RunId) -> bool {
        self.table.members().is_over(run) || *self.leases.refused.lock() == Some(run)
    }
}
