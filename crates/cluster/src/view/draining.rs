//! Drain: moves this node's sessions to the other nodes, at a rate that they can absorb.

use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::join_all;
use rookery_delivery::{
    ClusterPeerRouting as _, LocalSessions, NodeId, SessionMoveError, SessionMoveReason,
};
use rookery_routing::MemberState;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{ClusterRouter, ClusterSessionTransfer, node_id};

/// Minimum number of sessions that a draining node moves per [`TICK`] (500 a second). It moves more only if the drain
/// would otherwise miss its deadline.
///
/// Moves are paced because each moved client logs in again, which takes milliseconds on its new node.
const MIN_MOVES_PER_TICK: usize = 25;
const TICK: Duration = Duration::from_millis(50);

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
        let mut given = SessionDrainOutcome::default();
        let until = Instant::now() + within;
        for _ in 0..MAX_ROUNDS {
            let streams = local_sessions.streams(Duration::ZERO);
            given.remaining = streams.len();
            let others = self.view.others();
            if streams.is_empty() || others.is_empty() {
                break;
            }
            let ticks =
                until.saturating_duration_since(Instant::now()).as_millis() / TICK.as_millis();
            let ticks = usize::try_from(ticks).unwrap_or(usize::MAX).max(1);
            let pace = MIN_MOVES_PER_TICK.max(streams.len().div_ceil(ticks));
            let mut ticks = interval(TICK);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut under_way = Vec::with_capacity(streams.len());
            let mut nodes = others.iter().cycle();
            for batch in streams.chunks(pace) {
                ticks.tick().await;
                if self.is_only_serving_node() {
                    break;
                }
                let give = |((account, stream), to): (&(_, Box<str>), &NodeId)| {
                    // This call starts moving the session immediately; the returned future only waits for the result.
                    let given = local_sessions.hand_over(
                        account,
                        stream,
                        *to,
                        SessionMoveReason::HandedOver,
                    );
                    given.inspect_ok(move |()| moved())
                };
                under_way.extend(batch.iter().zip(&mut nodes).map(give));
            }
            let answers = join_all(under_way).await;
            let gone = answers.iter().filter(|answer| answer.is_ok()).count();
            given.moved += gone;
            // Only the error `NotMoved` means that a session is still on this node. After any other
            // error, the session has ended or another node has fetched it.
            let stays = |answer: &&Result<(), SessionMoveError>| {
                **answer == Err(SessionMoveError::NotMoved)
            };
            given.remaining = answers.iter().filter(stays).count();
        }
        given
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

    /// Whether the other nodes have acknowledged all messages that this node queued for them.
    pub fn are_queues_empty(&self) -> bool {
        self.view.forwarder.are_empty()
    }

    /// Waits, for a few seconds at most, until the other nodes have nothing in flight to this one.
    pub async fn flush(&self) {
        self.view
            .forwarder
            .flush(self.view.alive_peers(), || self.is_only_serving_node())
            .await;
    }

    /// Stops acknowledging messages from other nodes, which then reroute them.
    pub fn stop_acknowledging(&self) {
        self.view.forwarder.stop_acknowledging();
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
