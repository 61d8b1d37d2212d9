//! Rebalancing: on request, the nodes with more sessions than the average move their surplus to the others.
//! This helps after adding nodes, which otherwise get only new sessions.
//!
//! Sessions move as in a drain, but slowly. Only sessions above a minimum age move, so that a client that reconnects to
//! the same node is not moved again at once. The surplus is computed once, at the start.

use std::collections::{BTreeMap, VecDeque};
use std::iter;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rookery_delivery::{ClusterPeerRouting as _, LocalSessions, NodeId, SessionMoveError};
use rookery_routing::{MemberId, NodeProcessId};
use rookery_stanza::BareJid;
use rookery_telemetry::{CounterFamily, Gauge, MetricRegistry, label};
use rookery_wire::sessions::RebalanceRequest;
use tokio::sync::watch;
use tonic::{Code, Status};

use super::moving::{MovePace, move_sessions};
use super::{ClusterSessionTransfer, node_id};

/// Sessions move only if a node's count differs from the average by more than this percentage.
const THRESHOLD_PERCENT: u64 = 10;

/// Maximum rate of rebalancing, in sessions moved per second.
const MAX_RATE: u32 = 1000;

label! {
    /// The result of moving a session for rebalancing.
    pub(crate) enum RebalanceMoveOutcome("outcome") {
        /// The session moved to another node.
        Moved = "moved",
        /// The session stayed on this node, or had already ended.
        Stayed = "stayed",
    }
}

/// Rebalancing metrics.
#[derive(Clone, Debug)]
pub(crate) struct RebalanceMetrics {
    left: Gauge,
    outcomes: CounterFamily<RebalanceMoveOutcome>,
}

/// The operator's current request, and the number of sessions left to move.
#[derive(Debug, Default)]
pub(crate) struct RebalanceState {
    parameters: watch::Sender<Option<RebalanceParameters>>,
    left: AtomicU64,
    tried: AtomicU64,
    requests: AtomicU64,
}

/// The rebalancing of this node's process.
#[derive(Clone, Copy, Debug)]
pub struct RebalanceProgress {
    /// Sessions left to move; at least 1 until the last request is done.
    pub left: u64,
    /// All moves that have ended, with any result.
    pub tried: u64,
    /// All requests to start or stop.
    pub requests: u64,
}

/// The parameters of a rebalancing.
#[derive(Clone, Copy, Debug)]
struct RebalanceParameters {
    /// Interval between moves.
    pause: Duration,
    /// Only sessions that have been on this node for at least this long are moved.
    age: Duration,
}

/// A session to move, as account and stream id, and the node that gets it if its client does not resume.
type PlannedSessionMove = ((BareJid, Box<str>), NodeId);

// === impl RebalanceMetrics ===

impl RebalanceMetrics {
    pub(crate) fn of(registry: &MetricRegistry) -> Self {
        registry.shared(|registry| Self {
            left: registry.gauge(
                "rebalance_sessions",
                "Sessions that this node has yet to move to other nodes for rebalancing.",
            ),
            outcomes: registry.counters(
                "rebalance_sessions_total",
                "Sessions that this node tried to move for rebalancing, by outcome.",
            ),
        })
    }
}

// === impl RebalanceState ===

impl RebalanceState {
    /// Starts or stops rebalancing as requested.
    pub(crate) fn apply_request(&self, request: RebalanceRequest) {
        let RebalanceRequest { rate, age } = request;
        let pause = Duration::from_secs(1).checked_div(rate.min(MAX_RATE));
        let age = Duration::from_secs(age.into());
        self.requests.fetch_add(1, Ordering::Relaxed);
        // Report one session left to move until the real number is known, so that rebalancing does
        // not look finished.
        self.left.store(rate.min(1).into(), Ordering::Relaxed);
        self.parameters
            .send_replace(pause.map(|pause| RebalanceParameters { pause, age }));
    }

    /// Sessions left to move; at least 1 until rebalancing has finished.
    pub(crate) fn left(&self) -> u64 {
        self.left.load(Ordering::Relaxed)
    }

    /// Records the number of sessions to move.
    fn begin(&self, sessions: u64, metrics: &RebalanceMetrics) {
        self.left.store(sessions.max(1), Ordering::Relaxed);
        metrics
            .left
            .set(i64::try_from(sessions).unwrap_or(i64::MAX));
    }

    fn finish(&self, metrics: &RebalanceMetrics) {
        self.left.store(0, Ordering::Relaxed);
        metrics.left.set(0);
    }

    fn record_move(&self, given: Result<(), SessionMoveError>, metrics: &RebalanceMetrics) {
        let fate = given.map_or(RebalanceMoveOutcome::Stayed, |()| {
            RebalanceMoveOutcome::Moved
        });
        metrics.outcomes.of(fate).increment();
        metrics.left.add(-1);
        self.tried.fetch_add(1, Ordering::Relaxed);
        let less = |left: u64| Some(left.saturating_sub(1).max(1));
        let _before = (self.left).fetch_update(Ordering::Relaxed, Ordering::Relaxed, less);
    }
}

/// Whether any node's number of sessions is far enough from the average for rebalancing.
pub fn is_uneven(mut sessions: impl Iterator<Item = u64> + Clone) -> bool {
    let average = sessions.clone().sum::<u64>() / sessions.clone().count().max(1) as u64;
    sessions.any(|it| {
        it.abs_diff(average).saturating_mul(100) > average.saturating_mul(THRESHOLD_PERCENT)
    })
}

/// How many of this node's `own` sessions to move to each other node, so that all nodes end up with
/// the same number.
fn shares(own: u64, others: &BTreeMap<NodeProcessId, u64>) -> Vec<(NodeProcessId, u64)> {
    let all = own.saturating_add(others.values().sum());
    let average = all / (others.len() as u64 + 1);
    if own <= average || !is_uneven(others.values().copied().chain([own])) {
        return Vec::new();
    }
    // Other overloaded nodes may be moving sessions to the same target node. To avoid overfilling it, fill only the
    // part of its deficit that matches this node's share of all surplus sessions.
    let surplus = |has: u64| has.saturating_sub(average);
    let surpluses: u64 = others.values().copied().map(surplus).sum::<u64>() + surplus(own);
    let mut left = surplus(own);
    let share = |(run, has): (&NodeProcessId, &u64)| {
        let lacks = u128::from(average.saturating_sub(*has));
        let part = (lacks * u128::from(surplus(own))).div_ceil(surpluses.into());
        let part = u64::try_from(part).unwrap_or(u64::MAX).min(left);
        left -= part;
        (*run, part)
    };
    others.iter().map(share).collect()
}

/// Yields each target node once per session that it should get, in round-robin order.
///
/// The nodes then get sessions evenly even if fewer sessions can be moved than planned.
fn round_robin(shares: Vec<(NodeProcessId, u64)>) -> impl Iterator<Item = NodeProcessId> {
    let mut left: VecDeque<_> = shares.into();
    left.retain(|(_, share)| *share > 0);
    iter::from_fn(move || {
        let (run, share) = left.pop_front()?;
        if share > 1 {
            left.push_back((run, share - 1));
        }
        Some(run)
    })
}

// === impl ClusterSessionTransfer ===

impl ClusterSessionTransfer {
    /// Asks a node to move its surplus sessions away: `rate` per second, and only those older than `age` seconds. A
    /// rate of 0 stops it.
    ///
    /// # Errors
    /// When the node does not reply, or its version cannot rebalance.
    pub async fn request_rebalance(&self, id: MemberId, rate: u32, age: u32) -> Result<(), Status> {
        let request = RebalanceRequest { rate, age };
        if id == self.view.own {
            self.view
                .sessions_service
                .rebalancing
                .apply_request(request);
            return Ok(());
        }
        let members = self.view.table.members();
        let member = members.get(id);
        let address = member.map(|member| Arc::clone(&member.address));
        let address = address
            .ok_or_else(|| Status::not_found("cannot rebalance: the cluster has no such node"))?;
        let told = self.view.peers.rebalance(id, &address, request).await;
        told.map_err(|status| match status.code() {
            Code::Unimplemented => {
                Status::unimplemented("the node runs an earlier version that cannot rebalance")
            }
            _ => status,
        })
    }

    /// The state of this node's rebalancing.
    pub fn rebalance_progress(&self) -> RebalanceProgress {
        let state = &self.view.sessions_service.rebalancing;
        RebalanceProgress {
            left: state.left(),
            tried: state.tried.load(Ordering::Relaxed),
            requests: state.requests.load(Ordering::Relaxed),
        }
    }

    /// Carries out the rebalancing requests on this node.
    pub async fn rebalance(&self, local_sessions: &dyn LocalSessions, registry: &MetricRegistry) {
        let metrics = RebalanceMetrics::of(registry);
        let rebalancing = &self.view.sessions_service.rebalancing;
        let mut wanted = rebalancing.parameters.subscribe();
        // Process a rebalancing request that arrived before this task started.
        wanted.mark_changed();
        while wanted.changed().await.is_ok() {
            let pace = *wanted.borrow_and_update();
            if let Some(pace) = pace {
                let moves = self.surplus(local_sessions, pace.age).await;
                let sessions = moves.len();
                tracing::info!(
                    sessions,
                    "rebalancing: moving sessions to nodes that have fewer"
                );
                let is_wanted = || !wanted.has_changed().unwrap_or(true);
                self.move_surplus(local_sessions, moves, pace.pause, is_wanted, &metrics)
                    .await;
            }
            if !wanted.has_changed().unwrap_or(true) {
                rebalancing.finish(&metrics);
            }
        }
    }

    /// Picks this node's surplus sessions and their target nodes.
    async fn surplus(
        &self,
        local_sessions: &dyn LocalSessions,
        age: Duration,
    ) -> Vec<PlannedSessionMove> {
        let table = Arc::clone(&self.view.table);
        let counted = tokio::task::spawn_blocking(move || table.serving_session_counts());
        let mut all = counted.await.unwrap_or_default();
        // If this node is draining, it is missing from `all` and rebalances nothing. The drain
        // moves its sessions anyway.
        let own = all.remove(&self.view.run).unwrap_or_default();
        let places = round_robin(shares(own, &all)).map(node_id);
        local_sessions
            .streams(age)
            .into_iter()
            .zip(places)
            .collect()
    }

    /// Moves the planned sessions at the requested rate, until all are moved or rebalancing is
    /// cancelled.
    async fn move_surplus(
        &self,
        local_sessions: &dyn LocalSessions,
        moves: Vec<PlannedSessionMove>,
        pause: Duration,
        is_wanted: impl Fn() -> bool,
        metrics: &RebalanceMetrics,
    ) {
        let rebalancing = &self.view.sessions_service.rebalancing;
        rebalancing.begin(moves.len() as u64, metrics);
        let (streams, targets): (Vec<_>, Vec<_>) = moves.into_iter().unzip();
        let mut targets = targets.into_iter();
        let finished = |result| rebalancing.record_move(result, metrics);
        let next_target = || loop {
            let to = targets.next().filter(|_| is_wanted())?;
            if self.view.others().contains(&to) {
                return Some(to);
            }
            finished(Err(SessionMoveError::NotMoved));
        };
        let pace = MovePace {
            pause,
            deadline: None,
        };
        move_sessions(local_sessions, streams, pace, next_target, finished).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(own: u64, others: &[u64]) -> Vec<u64> {
        let others = (1..)
            .map(NodeProcessId)
            .zip(others.iter().copied())
            .collect();
        let shares = super::shares(own, &others).into_iter();
        shares.map(|(_, share)| share).collect()
    }

    #[test]
    fn excess_sessions_go_to_underloaded_nodes() {
        assert_eq!(shares(30, &[0, 0]), [10, 10]);
        assert_eq!(shares(300, &[300, 0]), [0, 100]);
        assert_eq!(shares(400, &[100, 100]), [100, 100]);
        assert_eq!(
            shares(105, &[105, 105, 85]),
            [0, 0, 5],
            "only one node is far off"
        );
        assert_eq!(shares(11, &[15, 7, 7]), [0, 1, 0]);
    }

    #[test]
    fn nodes_get_sessions_in_turn() {
        let shares = [(1, 3), (2, 0), (3, 1)].map(|(run, share)| (NodeProcessId(run), share));
        let places: Vec<u32> = round_robin(shares.to_vec()).map(|run| run.0).collect();
        assert_eq!(places, [1, 3, 1, 1]);
    }

    #[test]
    fn a_small_imbalance_moves_no_sessions() {
        assert_eq!(shares(110, &[100, 90]), [0; 0]);
        assert_eq!(shares(0, &[100]), [0; 0]);
        assert_eq!(shares(7, &[]), [0; 0], "there is no other node");
        assert_eq!(shares(0, &[0]), [0; 0]);
    }
}
