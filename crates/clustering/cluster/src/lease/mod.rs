//! Leases and failure detection.
//!
//! * [`holder`]: renews this node's right to serve, the [`Lease`];
//! * [`voter`]: grants renewals to other nodes; `grants` tracks how long each has been silent;
//! * [`failure`]: the leader declares failed node processes dead in the Raft log;
//! * `timeout`: how long a lease lasts, and when a silent node is dead;
//! * [`LeaseMember`]: the node that runs all this, which the simulation replaces.
//!
//! No node takes over from one that may still be serving. A node process is declared dead only when a majority of the
//! voters has granted it no renewal for longer than a lease lasts, or when its port refuses connections. From then on
//! the voters refuse its renewals. Renewals need neither disk nor leader. They use the machine's boot time, which
//! keeps running while a process is frozen.

pub mod failure;
pub(crate) mod grants;
pub mod holder;
mod member;
pub(crate) mod service;
pub(crate) mod timeout;
pub mod voter;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_lifecycle::{Lease, StartStopProgressReporter, TaskScope};
use rookery_routing::NodeProcessId;
use tokio::sync::{Notify, watch};
use tonic::Status;

use crate::error::ClusterError;
use crate::member::RaftMember;
use grants::LeaseRenewalTracker;
pub use member::{LeaseMember, LeasePeer};
use timeout::FailureTimeout;

/// Interval between renewals, and between the leader's failure checks.
const RENEW_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between a follower's requests to a learner that answers. They only test the connection.
const LEARNER_INTERVAL: Duration = Duration::from_secs(4);

/// Timeout of a lease RPC.
const RPC_TIMEOUT: Duration = Duration::from_secs(1);

/// A peer that has not answered for this long is reported to the leader as unreachable.
pub(crate) const UNREACHABLE_AFTER: Duration = Duration::from_secs(6);

/// Applies the RPC timeout to a call.
pub async fn with_rpc_timeout<T>(
    answer: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let answer = tokio::time::timeout(RPC_TIMEOUT, answer).await;
    answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")))
}

/// The lease state of this node: its own renewals, and those that it grants to its peers.
#[derive(Debug)]
pub struct ClusterLeaseState {
    renewals: Mutex<LeaseRenewalTracker>,
    /// This node's process id, set once the local routing table lists it.
    ///
    /// Until then, this node grants no lease renewals: its table may be outdated after a restart,
    /// so it cannot tell which peers were declared dead.
    own_run: Mutex<Option<NodeProcessId>>,
    /// Set to this node's process id when so many voters refuse to renew its lease that it can
    /// never get a quorum again.
    refused: Mutex<Option<NodeProcessId>>,
    /// The peer processes that do not answer this node's renewal requests.
    unreachable: Mutex<BTreeSet<NodeProcessId>>,
    /// The address of the last node that was denied a lease because of its version.
    unsupported_peer: Mutex<Option<String>>,
    /// Signalled on a peer's first lease renewal request, so that this node calls the peer back. A
    /// starting peer serves clients only once connections work in both directions.
    new_caller: Notify,
}

impl ClusterLeaseState {
    /// The state of a process that has started at `now`, measured since boot.
    pub fn new(now: Duration) -> Self {
        Self {
            renewals: Mutex::new(LeaseRenewalTracker::new(now)),
            own_run: Mutex::default(),
            refused: Mutex::default(),
            unreachable: Mutex::default(),
            unsupported_peer: Mutex::default(),
            new_caller: Notify::new(),
        }
    }
}

/// Starts the task that declares unresponsive nodes dead whenever this node is the leader.
pub(crate) fn detect_failures(
    member: &Arc<RaftMember>,
    scope: &TaskScope,
) -> Result<(), ClusterError> {
    let member = Arc::clone(member);
    let spawned = scope.spawn(
        "failure detection",
        async move { failure::run(&*member).await },
    );
    spawned.map_err(|_| ClusterError::stopping())
}

/// Obtains this node process's first lease, and starts the task that keeps renewing it. Returns
/// `None` if the process is declared dead first.
///
/// Also waits until connections to and from each peer work. A node with a one-way connection would
/// be declared dead soon after it had accepted its first clients.
pub(crate) async fn acquire(
    member: &Arc<RaftMember>,
    run: NodeProcessId,
    timeout: FailureTimeout,
    wait: &StartStopProgressReporter,
    scope: &TaskScope,
) -> Result<Option<Lease>, ClusterError> {
    wait.begin("a lease from a quorum of the voters");
    let lease = Lease::ungranted();
    let (obstacle, mut changes) = watch::channel(None);
    let (holder, held) = (Arc::clone(member), lease.clone());
    let holder = async move { holder::run(&*holder, run, timeout, held, obstacle).await };
    scope
        .spawn("lease", holder)
        .map_err(|_| ClusterError::stopping())?;
    // The renewal task ends, and closes this channel, when this node process is declared dead.
    while changes.changed().await.is_ok() {
        match changes.borrow_and_update().clone() {
            Some(obstacle) => wait.set_reason(obstacle),
            None => return Ok(Some(lease)),
        }
    }
    Ok(None)
}

/// Whether this node's process was declared dead: either the routing table says so, or the
/// voters refuse to renew its lease. The second test works even if the leader is unreachable.
pub(crate) fn is_declared_dead(member: &dyn LeaseMember, run: NodeProcessId) -> bool {
    member.members().has_ended(run) || *member.leases().refused.lock() == Some(run)
}
