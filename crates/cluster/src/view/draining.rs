//! A node that drains: its sessions go to the others, at a pace that these can take.

use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::join_all;
use rookery_delivery::{LocalSessions, MoveReason, NodeId, Nodes as _, NotMoved};
use rookery_routing::Standing;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{ClusterView, PeerSessions, node_id};

/// At least so many sessions go in each [`TICK`]: 500 in a second. Each client logs in anew, which costs the other nodes
/// milliseconds.
const LEAST: usize = 25;
const TICK: Duration = Duration::from_millis(50);

/// Those that did not go are asked again so often.
const ROUNDS: usize = 5;

/// What became of the sessions that could go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DrainOutcome {
    /// They live on other nodes.
    pub gone: usize,
    /// They do not.
    pub left: usize,
}

// === impl PeerSessions ===

impl PeerSessions {
    /// Gives all sessions that can be resumed to the nodes that serve, in about this time or sooner. Their clients lose their
    /// connections, and find their streams wherever they go. Tells of each that has `moved`.
    pub async fn give_all(
        &self,
        local_sessions: &dyn LocalSessions,
        within: Duration,
        moved: impl Fn() + Copy,
    ) -> DrainOutcome {
        let mut given = DrainOutcome::default();
        let until = Instant::now() + within;
        for _ in 0..ROUNDS {
            let streams = local_sessions.streams(Duration::ZERO);
            given.left = streams.len();
            let others = self.view.others();
            if streams.is_empty() || others.is_empty() {
                break;
            }
            let ticks =
                until.saturating_duration_since(Instant::now()).as_millis() / TICK.as_millis();
            let ticks = usize::try_from(ticks).unwrap_or(usize::MAX).max(1);
            let pace = LEAST.max(streams.len().div_ceil(ticks));
            let mut ticks = interval(TICK);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut under_way = Vec::with_capacity(streams.len());
            let mut nodes = others.iter().cycle();
            for batch in streams.chunks(pace) {
                ticks.tick().await;
                if self.are_none() {
                    break;
                }
                let give = |((account, stream), to): (&(_, Box<str>), &NodeId)| {
                    // It has begun when this returns.
                    let given = local_sessions.give(account, stream, *to, MoveReason::GivenAway);
                    given.inspect_ok(move |()| moved())
                };
                under_way.extend(batch.iter().zip(&mut nodes).map(give));
            }
            let answers = join_all(under_way).await;
            let gone = answers.iter().filter(|answer| answer.is_ok()).count();
            given.gone += gone;
            // One that is unknown by now has ended, or was fetched.
            let stays = |answer: &&Result<(), NotMoved>| **answer == Err(NotMoved::Stays);
            given.left = answers.iter().filter(stays).count();
        }
        given
    }

    /// Returns when this node drains, by the table, or when it does not.
    pub async fn until_draining(&self, is_draining: bool) {
        let mut standing = self.view.standing.subscribe();
        let changed = standing.wait_for(|now| (*now == Standing::Draining) == is_draining);
        // Its sender lives as long as this.
        drop(changed.await);
    }

    /// Whether nothing is on its way to another node.
    pub fn is_quiet(&self) -> bool {
        self.view.forwarder.are_empty()
    }

    /// Waits, for a few seconds at most, until the other nodes have nothing in flight to this one.
    pub async fn flush(&self) {
        self.view
            .forwarder
            .flush(self.view.alive_peers(), || self.are_none())
            .await;
    }

    /// Nothing that comes from other nodes is acknowledged any more: they find another way for it.
    pub fn stop_acknowledging(&self) {
        self.view.forwarder.stop_acknowledging();
    }
}

impl ClusterView {
    /// The other nodes whose runs have not ended, whether they serve or not.
    pub(super) fn alive_peers(&self) -> Vec<NodeId> {
        let members = self.table.members();
        let others = members.iter().filter(|(id, _)| *id != self.own);
        let runs = others.filter_map(|(id, _)| members.run(id));
        runs.map(node_id).collect()
    }
}
