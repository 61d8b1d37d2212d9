//! Drain: moves this node's sessions to the other nodes, at a rate that they can absorb.

use std::time::Duration;

use rookery_delivery::{ClusterPeerRouting as _, LocalSessions, NodeId};
use rookery_routing::MemberState;
use tokio::time::Instant;

use super::moving::{MovePace, move_sessions};
use super::{ClusterRouter, ClusterSessionTransfer, node_id};

/// Limits a drain to 4000 sessions a second, unless its deadline needs more.
const PAUSE: Duration = Duration::from_micros(250);

/// How many times a draining node tries to move the sessions that remain on it.
const MAX_ROUNDS: usize = 5;

/// The result of moving the resumable sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionDrainOutcome {
    /// Sessions that moved to other nodes.
    pub moved: usize,
    /// Sessions that remain on this node.
    pub remaining: usize,
}

// === impl ClusterSessionTransfer ===

impl ClusterSessionTransfer {
    /// Moves all resumable sessions to the serving nodes, in about `within` or less. Their clients are disconnected
    /// and can resume on any node. Calls `moved` for each moved session.
    pub async fn transfer_all(
        &self,
        local_sessions: &dyn LocalSessions,
        within: Duration,
        moved: impl Fn() + Copy,
    ) -> SessionDrainOutcome {
        let mut outcome = SessionDrainOutcome::default();
        let pace = MovePace {
            pause: PAUSE,
            deadline: Some(Instant::now() + within),
        };
        let mut turn = 0_usize;
        for _ in 0..MAX_ROUNDS {
            let streams = local_sessions.streams(Duration::ZERO);
            if streams.is_empty() || self.is_only_serving_node() {
                break;
            }
            let next_target = || {
                let others = self.view.others();
                let target = others.get(turn.checked_rem(others.len())?).copied();
                turn += 1;
                target
            };
            let finished = |result| {
                if result == Ok(()) {
                    outcome.moved += 1;
                    moved();
                }
            };
            move_sessions(local_sessions, streams, pace, next_target, finished).await;
        }
        outcome.remaining = local_sessions.streams(Duration::ZERO).len();
        outcome
    }

    /// Waits until the routing table lists this node as draining, or as not draining if
    /// `is_draining` is false.
    pub async fn until_draining(&self, is_draining: bool) {
        let mut standing = self.view.own_state.subscribe();
        let changed = standing.wait_for(|now| (*now == MemberState::Draining) == is_draining);
        // Ignore the result: the wait fails only if the channel's sender is dropped, and
        // `self.view` owns the sender.
        drop(changed.await);
    }
}

impl ClusterRouter {
    /// The other nodes that are alive, whether they serve or not.
    pub(super) fn alive_peers(&self) -> Vec<NodeId> {
        let members = self.table.members();
        let others = members.iter().filter(|(id, _)| *id != self.own);
        let runs = others.filter_map(|(id, _)| members.run(id));
        runs.map(node_id).collect()
    }
}
