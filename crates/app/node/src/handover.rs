//! Moves a node's sessions, accounts and rooms to other nodes, during shutdown or a drain.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_c2s::RunningClientListeners;
use rookery_cluster::{ClusterNode, ClusterSessionTransfer};
use rookery_delivery::{DomainServices, SessionCloseReason, SessionRegistry};
use rookery_lifecycle::{Clock, DrainSignal, TaskScope, TaskSpawnError};
use rookery_routing::RoutingCommand;
use rookery_shards::AccountRouter;
use rookery_stanza::Jid;
use rookery_storage::AccountDataStore;
use rookery_telemetry::MetricRegistry;
use rookery_web::{NodeHealth, NodeLifecycleState, ReadinessGate};
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::auto_rebalance::AutoRebalance;
use crate::drain_gate::{DrainGate, StoreCheck};
use crate::drain_metrics::{DrainMetrics, DrainedSessionOutcome};
use crate::settings::RunningSettings;

/// How long shutdown waits for the Raft log to record the drain.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

/// The time that an operator's drain gets to move the sessions. Less than `rookery node drain` waits by default.
const DRAIN_TIME: Duration = Duration::from_secs(240);

/// How often a draining node looks for late sessions, whose resource binding finished after the drain began.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Sessions that cannot resume are closed in batches of this size, unless the deadline needs more.
const CLOSE_BATCH_SIZE: usize = 25;
const CLOSE_INTERVAL: Duration = Duration::from_millis(50);

/// Moves this node's sessions, accounts and rooms to other nodes during a drain or shutdown. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct NodeDrainCoordinator {
    pub(crate) node: Arc<ClusterNode>,
    pub(crate) peer_sessions: ClusterSessionTransfer,
    pub(crate) router: AccountRouter,
    pub(crate) sessions: SessionRegistry,
    pub(crate) store: Arc<dyn AccountDataStore>,
    pub(crate) services: DomainServices,
    pub(crate) listening: RunningClientListeners,
    pub(crate) health: NodeHealth,
    pub(crate) settings: RunningSettings,
    pub(crate) drain_metrics: DrainMetrics,
    pub(crate) registry: MetricRegistry,
    pub(crate) clock: Clock,
    pub(crate) scope: TaskScope,
    /// The sessions that this drain has counted as closed, which may take seconds to end. The task that moves sessions
    /// holds the lock.
    pub(crate) closed: Arc<Mutex<BTreeSet<Jid>>>,
}

// === impl NodeDrainCoordinator ===

impl NodeDrainCoordinator {
    /// Starts the tasks that carry out the operator's drain and rebalance requests. The tasks end
    /// when shutdown begins, because [`leave`](Self::leave) then moves the sessions.
    pub(crate) fn spawn_tasks(&self, end: &DrainSignal) -> Result<(), TaskSpawnError> {
        let scope = &self.scope;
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

    fn gate(&self, deadline: Option<Instant>) -> DrainGate {
        let sessions = self.listening.local_sessions();
        let waits = self.drain_metrics.store_waits.clone();
        let check = StoreCheck::new(self.clock.clone(), deadline, waits);
        DrainGate::new(sessions, Arc::clone(&self.store), check)
    }

    async fn rebalance(self) {
        let gate = self.gate(None);
        let automatic = AutoRebalance::new(Arc::clone(&self.node), self.peer_sessions.clone());
        tokio::select! {
            () = self.peer_sessions.rebalance(&gate, &self.registry) => {}
            never = automatic.run(self.settings.clone(), self.registry.clone()) => never,
        }
    }

    async fn run(self) {
        loop {
            self.peer_sessions.until_draining(true).await;
            self.health.enter(NodeLifecycleState::Draining);
            self.listening.set_draining(true);
            tokio::select! {
                () = self.peer_sessions.until_draining(false) => {}
                () = self.drain() => {}
            }
            self.health.wait_status().end();
            self.drain_metrics.record_undrained();
            self.closed.lock().await.clear();
            self.listening.set_draining(false);
            self.services.set_draining(false);
            self.health.set(ReadinessGate::NotDraining, true);
            self.health.enter(NodeLifecycleState::Serving);
        }
    }

    /// Empties this node, and keeps it empty.
    #[expect(clippy::infinite_loop, reason = "cancelled when the drain ends")]
    async fn drain(&self) {
        self.drain_sessions().await;
        // Move rooms and other services only after the sessions, so that a room learns which
        // sessions have ended before it moves.
        self.services.set_draining(true);
        loop {
            sleep(RECHECK_INTERVAL).await;
            if self.router.sessions().await > 0 {
                self.drain_sessions().await;
            }
        }
    }

    /// At shutdown, announces the drain and moves the sessions. Returns false if no other node can take them, in which
    /// case the remaining sessions stay on this node.
    pub(crate) async fn leave(&self) -> bool {
        self.health
            .wait_status()
            .begin("the cluster to record that this node drains");
        let is_noted = self.announce_drain().await;
        if !is_noted {
            tracing::info!(
                "the cluster has not yet recorded that this node is draining; retrying during the shutdown"
            );
        }
        let can_give = is_noted || self.node.has_leader();
        let mut closed = self.closed.lock().await;
        if can_give && !self.peer_sessions.is_only_serving_node() {
            self.move_sessions(self.time_at_shutdown(), &mut closed)
                .await;
        }
        let are_elsewhere = can_give && !self.peer_sessions.is_only_serving_node();
        if are_elsewhere {
            self.drain_metrics.end(self.open_sessions(&closed).len());
        }
        are_elsewhere
    }

    /// Returns whether the cluster has recorded the drain in time.
    ///
    /// If not, the attempts continue during the shutdown. While the node is listed as serving, it is given sessions.
    /// Once it has stopped it would count as crashed, so no resumption would wait for the sessions that it has saved.
    async fn announce_drain(&self) -> bool {
        let (node, (done, noted)) = (Arc::clone(&self.node), oneshot::channel());
        let announce = async move {
            let proposed = node.propose(&RoutingCommand::Drain(node.id())).await;
            done.send(proposed.is_ok()).unwrap_or_default();
        };
        self.scope.spawn("drain announcement", announce).is_ok()
            && timeout(ANNOUNCE_TIMEOUT, noted).await == Ok(Ok(true))
    }

    /// Moves the resumable sessions to other nodes, and closes the remaining sessions.
    async fn drain_sessions(&self) {
        let mut closed = self.closed.lock().await;
        self.move_sessions(DRAIN_TIME.max(self.time_at_shutdown()), &mut closed)
            .await;
        let rest = self.open_sessions(&closed);
        self.drain_metrics.end(rest.len());
        closed.extend(rest);
        self.router
            .close_all(SessionCloseReason::SystemShutdown)
            .await;
        self.health.wait_status().end();
    }

    /// Moving sessions gets half of the shutdown timeout; the later shutdown steps need the other half.
    fn time_at_shutdown(&self) -> Duration {
        Duration::from_secs(self.settings.get().shutdown.timeout_seconds) / 2
    }

    fn open_sessions(&self, closed: &BTreeSet<Jid>) -> Vec<Jid> {
        let open = self
            .sessions
            .list("", None, usize::MAX, |it| !closed.contains(it));
        open.into_iter().map(|it| it.jid).collect()
    }

    /// Steps down as leader, moves the resumable sessions, and closes most others.
    async fn move_sessions(&self, within: Duration, closed: &mut BTreeSet<Jid>) {
        self.health
            .wait_status()
            .begin("another node to take over the vote and the leadership");
        self.node.step_down().await;
        self.health
            .wait_status()
            .begin("the sessions to move to other nodes");
        let began = self.clock.now();
        let gate = self.gate(Some(began + within / 2));
        let sessions = self.open_sessions(closed).len();
        self.drain_metrics.begin(sessions, within, &self.clock);
        let moved = || self.drain_metrics.record(DrainedSessionOutcome::Moved);
        let transfer = self.peer_sessions.transfer_all(&gate, within, moved).await;
        tracing::info!(
            moved = transfer.moved,
            remaining = transfer.remaining,
            "sessions moved to other nodes"
        );
        self.close_in_batches(&gate, began + within, closed).await;
    }

    /// Spreads the logins of the clients that cannot resume. Leaves the last batch to the caller.
    async fn close_in_batches(
        &self,
        gate: &DrainGate,
        deadline: Instant,
        closed: &mut BTreeSet<Jid>,
    ) {
        let mut open = self.open_sessions(closed);
        while let Some(next) = open.last() {
            gate.pass(&next.bare()).await;
            let left = deadline.saturating_duration_since(self.clock.now());
            let batches = usize::try_from(left.as_millis() / CLOSE_INTERVAL.as_millis());
            let size = (open.len() / batches.unwrap_or(usize::MAX).max(1)).max(CLOSE_BATCH_SIZE);
            if open.len() <= size || self.peer_sessions.is_only_serving_node() {
                return;
            }
            for jid in open.split_off(open.len() - size) {
                for session in self.sessions.list(jid.as_str(), None, 1, |it| *it == jid) {
                    session.port.close(SessionCloseReason::SystemShutdown);
                    self.drain_metrics.record(DrainedSessionOutcome::Closed);
                    closed.insert(session.jid);
                }
            }
            sleep(CLOSE_INTERVAL).await;
        }
    }
}
