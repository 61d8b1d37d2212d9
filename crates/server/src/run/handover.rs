//! What a node of a cluster has goes to the others: when it ends, and while an operator drains it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_c2s::Listening;
use rookery_cluster::{Node, PeerSessions};
use rookery_delivery::{Close, Services};
use rookery_lifecycle::{Clock, DrainSignal, ScopeClosed, TaskScope};
use rookery_routing::Command;
use rookery_shards::Router;
use rookery_telemetry::Registry;
use rookery_web::{Gate, Health, State};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::drained::Drained;
use super::quiet::until_quiet;
use super::settings::RunningSettings;

/// How long the log may take to note that this node drains. The others find out anyway.
const NOTE: Duration = Duration::from_secs(2);

/// How often a node that drains looks for sessions that were just being bound when it began.
const AGAIN: Duration = Duration::from_secs(2);

/// How long all that was sent to other nodes may take to arrive.
const PATIENCE: Duration = Duration::from_secs(10);

/// Hands over what a node has. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Handover {
    pub(super) node: Arc<Node>,
    pub(super) peer_sessions: PeerSessions,
    pub(super) router: Router,
    pub(super) services: Services,
    pub(super) listening: Listening,
    pub(super) health: Health,
    pub(super) settings: RunningSettings,
    pub(super) drained: Drained,
    pub(super) registry: Registry,
    pub(super) clock: Clock,
    /// Of whoever does it.
    pub(super) turn: Arc<Mutex<()>>,
}

// === impl Handover ===

impl Handover {
    /// Hands over whenever the routing table says that this node drains, and some when an operator says that it has too much, until
    /// the node ends: then [`leave`](Self::leave) does.
    pub(super) fn follow(&self, scope: &TaskScope, end: &DrainSignal) -> Result<(), ScopeClosed> {
        let until_end = |work: BoxFuture<'static, ()>| {
            let mut end = end.clone();
            async move {
                tokio::select! {
                    () = work => {}
                    () = end.draining() => {}
                }
            }
        };
        scope.spawn("handover", until_end(self.clone().run().boxed()))?;
        scope.spawn("rebalancing", until_end(self.clone().rebalance().boxed()))
    }

    async fn rebalance(self) {
        let local_sessions = self.listening.local_sessions();
        let rebalancing = self
            .peer_sessions
            .rebalance(&*local_sessions, &self.registry);
        rebalancing.await;
    }

    #[expect(clippy::infinite_loop, reason = "its scope ends it")]
    async fn run(self) {
        loop {
            self.peer_sessions.until_draining(true).await;
            self.health.enter(State::Draining);
            self.listening.set_draining(true);
            self.carry_out().await;
            // They have heard of the sessions that are gone.
            self.services.set_draining(true);
            let serves = || self.peer_sessions.until_draining(false);
            while timeout(AGAIN, serves()).await.is_err() {
                if self.router.sessions().await > 0 {
                    self.carry_out().await;
                }
            }
            self.drained.is_over();
            self.listening.set_draining(false);
            self.services.set_draining(false);
            self.health.set(Gate::NotDraining, true);
            self.health.enter(State::Serving);
        }
    }

    /// The node ends: the others learn that it takes nothing new, and get what it has. False if no other serves: then it
    /// keeps what it still has.
    pub(super) async fn leave(&self) -> bool {
        self.health
            .wait()
            .begin("the cluster to record that this node drains");
        let drain = Command::Drain(self.node.id());
        let noted = timeout(NOTE, self.node.propose(&drain)).await;
        let is_noted = matches!(noted, Ok(Ok(_)));
        if !is_noted {
            tracing::info!("the other nodes were not told that this one drains");
        }
        let can_give = is_noted || self.node.is_led();
        if can_give && !self.peer_sessions.are_none() {
            let _turn = self.turn.lock().await;
            self.give().await;
        }
        let are_elsewhere = can_give && !self.peer_sessions.are_none();
        if are_elsewhere {
            self.drained.end(self.router.sessions().await);
        }
        are_elsewhere
    }

    /// Gives away the sessions whose streams can be resumed, and ends the rest.
    async fn carry_out(&self) {
        let _turn = self.turn.lock().await;
        self.give().await;
        let closed = self.router.sessions().await;
        self.drained.end(closed);
        self.router.close_all(Close::SystemShutdown).await;
        self.health.wait().end();
    }

    /// Has another node lead, and gives away the sessions whose streams can be resumed.
    async fn give(&self) {
        self.health
            .wait()
            .begin("another node to take over the vote and the leadership");
        self.node.step_down().await;
        self.health
            .wait()
            .begin("the sessions to move to other nodes");
        let local_sessions = self.listening.local_sessions();
        let sessions = self.router.sessions().await;
        // The other half is for the rest.
        let within = Duration::from_secs(self.settings.get().shutdown.timeout_seconds) / 2;
        self.drained.begin(sessions, within, &self.clock);
        let moved = || self.drained.moved();
        let given = self
            .peer_sessions
            .give_all(&*local_sessions, within, moved)
            .await;
        let (gone, left) = (given.gone, given.left);
        tracing::info!(gone, left, "sessions have gone to other nodes");
    }

    /// Waits until the others have all that was sent to them, homes of accounts among it.
    pub(super) async fn finish(&self) {
        let waits = async || self.router.waits_for_nodes().await || !self.peer_sessions.is_quiet();
        let finished = async {
            until_quiet(waits).await;
            self.peer_sessions.flush().await;
            until_quiet(waits).await;
        };
        if timeout(PATIENCE, finished).await.is_err() {
            tracing::warn!("some of what was sent to other nodes has not arrived");
        }
    }

    /// Nothing that still comes is taken.
    pub(super) fn end(&self) {
        self.peer_sessions.stop_acknowledging();
    }
}
