//! Moves a node's sessions and homes to other nodes, during shutdown or a drain.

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

use crate::drain_metrics::DrainMetrics;
use crate::quiet::until_quiet;
use crate::settings::RunningSettings;

/// Timeout for recording the drain in the Raft log. Shutdown continues without it, and the other nodes detect the stop
/// themselves.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a draining node checks for sessions that were still binding when the drain began.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long to wait for other nodes to acknowledge everything sent to them.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// Moves this node's work to other nodes. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Handover {
    pub(crate) node: Arc<Node>,
    pub(crate) peer_sessions: PeerSessions,
    pub(crate) router: Router,
    pub(crate) services: Services,
    pub(crate) listening: Listening,
    pub(crate) health: Health,
    pub(crate) settings: RunningSettings,
    pub(crate) drained: DrainMetrics,
    pub(crate) registry: Registry,
    pub(crate) clock: Clock,
    /// Allows only one handover at a time.
    pub(crate) turn: Arc<Mutex<()>>,
}

// === impl Handover ===

impl Handover {
    /// Starts the tasks that carry out drain and rebalance requests. At shutdown, [`leave`](Self::leave) takes over.
    pub(crate) fn follow(&self, scope: &TaskScope, end: &DrainSignal) -> Result<(), ScopeClosed> {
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

    #[expect(clippy::infinite_loop, reason = "the task is cancelled at shutdown")]
    async fn run(self) {
        loop {
            self.peer_sessions.until_draining(true).await;
            self.health.enter(State::Draining);
            self.listening.set_draining(true);
            self.carry_out().await;
            // Services drain last, after they have been notified of the ended sessions.
            self.services.set_draining(true);
            let serves = || self.peer_sessions.until_draining(false);
            while timeout(RECHECK_INTERVAL, serves()).await.is_err() {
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

    /// At shutdown, announces the drain and moves the sessions. Returns false if no other node can take them, in which
    /// case the remaining sessions stay on this node.
    pub(crate) async fn leave(&self) -> bool {
        self.health
            .wait()
            .begin("the cluster to record that this node drains");
        let drain = Command::Drain(self.node.id());
        let noted = timeout(ANNOUNCE_TIMEOUT, self.node.propose(&drain)).await;
        let is_noted = matches!(noted, Ok(Ok(_)));
        if !is_noted {
            tracing::info!("could not announce this node's drain to the cluster");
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

    /// Moves the resumable sessions to other nodes, and closes the remaining sessions.
    async fn carry_out(&self) {
        let _turn = self.turn.lock().await;
        self.give().await;
        let closed = self.router.sessions().await;
        self.drained.end(closed);
        self.router.close_all(Close::SystemShutdown).await;
        self.health.wait().end();
    }

    /// Steps down as leader, and moves the resumable sessions.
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
        // Moving sessions gets half of the shutdown timeout; the later shutdown steps need the other half.
        let within = Duration::from_secs(self.settings.get().shutdown.timeout_seconds) / 2;
        self.drained.begin(sessions, within, &self.clock);
        let moved = || self.drained.moved();
        let given = self
            .peer_sessions
            .give_all(&*local_sessions, within, moved)
            .await;
        let (gone, left) = (given.gone, given.left);
        tracing::info!(gone, left, "sessions moved to other nodes");
    }

    /// Waits until other nodes have acknowledged everything sent to them, including account homes.
    pub(crate) async fn finish(&self) {
        let waits = async || self.router.waits_for_nodes().await || !self.peer_sessions.is_quiet();
        let finished = async {
            until_quiet(waits).await;
            self.peer_sessions.flush().await;
            until_quiet(waits).await;
        };
        if timeout(FLUSH_TIMEOUT, finished).await.is_err() {
            tracing::warn!("timed out waiting for other nodes to acknowledge forwarded stanzas");
        }
    }

    /// Stops accepting stanzas from other nodes.
    pub(crate) fn end(&self) {
        self.peer_sessions.stop_acknowledging();
    }
}
