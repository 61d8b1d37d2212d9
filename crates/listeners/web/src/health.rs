//! Health of a node: lifecycle state, readiness gates (conditions for being ready) and thread heartbeats.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_lifecycle::StartStopProgressReporter;
use rookery_telemetry::{DurationGaugeFamily, GaugeFamily, MetricLabel, MetricRegistry, label};
use tokio::time::Instant;

use crate::heartbeats::ThreadHeartbeats;

/// How long a readiness probe counts as recent. Load balancers are assumed to probe at least this
/// often.
const PROBE_WINDOW: Duration = Duration::from_secs(60);

label! {
    /// The lifecycle state of the node.
    pub enum NodeLifecycleState("state") {
        /// The node is starting its local subsystems.
        Starting = "starting",
        /// The node has started locally and is looking for the other nodes of its cluster.
        Joining = "joining",
        /// The node serves clients.
        Serving = "serving",
        /// The node was asked to drain or shut down.
        Draining = "draining",
        /// The node has shut down.
        Stopped = "stopped",
    }
}

label! {
    /// A condition for the node to be ready.
    pub enum ReadinessGate("gate") {
        /// The configuration is loaded.
        Config = "config",
        /// The data store responds to requests.
        Store = "store",
        /// All listeners are bound.
        Listeners = "listeners",
        /// The node is standalone, or its cluster has a leader and has granted it a lease (permission to serve).
        Cluster = "cluster",
        /// There is a certificate that is valid now.
        Certificate = "certificate",
        /// The node was not asked to shut down.
        NotDraining = "not_draining",
    }
}

label! {
    /// A startup phase.
    pub enum StartupPhase("phase") {
        /// Loading certificates.
        Certificate = "certificate",
        /// Opening the store.
        Store = "store",
        /// Finding the other nodes.
        Cluster = "cluster",
        /// Starting the worker threads and the actors that handle accounts.
        Runtime = "runtime",
        /// Binding the listeners.
        Listeners = "listeners",
    }
}

/// Health of a node. Clones are cheap and share state.
#[derive(Clone, Debug)]
pub struct NodeHealth {
    inner: Arc<NodeHealthInner>,
}

// The health state is stored directly in metric gauges, so that the health probes and the metrics
// always agree.
#[derive(Debug)]
struct NodeHealthInner {
    state: GaugeFamily<NodeLifecycleState>,
    gates: GaugeFamily<ReadinessGate>,
    startup: DurationGaugeFamily<StartupPhase>,
    heartbeats: ThreadHeartbeats,
    failure: OnceLock<&'static str>,
    wait: StartStopProgressReporter,
    /// Time of the last readiness probe.
    last_probe: Mutex<Option<Instant>>,
}

// === impl NodeHealth ===

impl NodeHealth {
    /// Creates the health state of a starting node, in which no readiness condition is met except `NotDraining`.
    pub fn new(registry: &MetricRegistry, heartbeats: ThreadHeartbeats) -> Self {
        let state = registry.gauges(
            "lifecycle_state",
            "1 for the node's current state, 0 for the others. `joining`: looking for the other \
             nodes of its cluster.",
        );
        let gates = registry.gauges(
            "ready",
            "1 for each readiness condition that is met, otherwise 0. `config`: loaded. `store`: \
             answers. `listeners`: all bound. `cluster`: there is a leader and this node holds its \
             lease, or it is a single node. `certificate`: one is valid now. `not_draining`: not \
             asked to shut down.",
        );
        let startup = registry.seconds(
            "startup_duration_seconds",
            "Startup time, by phase. `cluster`: finding the other nodes. `runtime`: starting the \
             worker threads.",
        );
        let inner = NodeHealthInner {
            state,
            gates,
            startup,
            heartbeats,
            failure: OnceLock::new(),
            wait: StartStopProgressReporter::default(),
            last_probe: Mutex::new(None),
        };
        inner.state.set_only(NodeLifecycleState::Starting);
        inner.gates.of(ReadinessGate::NotDraining).set(1);
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Sets the node's lifecycle state. Draining or stopping also makes the node not ready.
    pub fn enter(&self, state: NodeLifecycleState) {
        self.inner.state.set_only(state);
        if matches!(
            state,
            NodeLifecycleState::Draining | NodeLifecycleState::Stopped
        ) {
            self.set(ReadinessGate::NotDraining, false);
        }
    }

    /// Records whether the readiness condition `gate` is met (`open` is true) or not.
    pub fn set(&self, gate: ReadinessGate, open: bool) {
        self.inner.gates.of(gate).set(i64::from(open));
    }

    /// Records the duration of a startup phase.
    pub fn record_phase(&self, phase: StartupPhase, duration: Duration) {
        self.inner.startup.of(phase).set(duration);
    }

    /// The node's current lifecycle state.
    pub fn state(&self) -> NodeLifecycleState {
        let is_now = |state: &&NodeLifecycleState| self.inner.state.of(**state).get() == 1;
        NodeLifecycleState::VALUES
            .iter()
            .find(is_now)
            .copied()
            .unwrap_or(NodeLifecycleState::Starting)
    }

    /// Each condition for readiness, and whether it is met.
    pub fn gates(&self) -> impl Iterator<Item = (ReadinessGate, bool)> {
        ReadinessGate::VALUES
            .iter()
            .map(|gate| (*gate, self.inner.gates.of(*gate).get() == 1))
    }

    /// Whether the node is serving, every readiness condition is met, and no fatal failure has
    /// occurred.
    pub fn is_ready(&self) -> bool {
        let is_well = self.failure().is_none();
        is_well && self.state() == NodeLifecycleState::Serving && self.gates().all(|(_, open)| open)
    }

    /// Records a readiness probe.
    pub(crate) fn record_probe(&self, now: Instant) {
        *self.inner.last_probe.lock() = Some(now);
    }

    /// Whether readiness was probed within the last minute, which suggests that a load balancer sends clients here.
    pub fn was_recently_probed(&self, now: Instant) -> bool {
        let asked = *self.inner.last_probe.lock();
        asked.is_some_and(|asked| now.duration_since(asked) < PROBE_WINDOW)
    }

    /// Records a fatal failure that requires a restart.
    pub fn fail(&self, why: &'static str) {
        if self.inner.failure.set(why).is_ok() {
            tracing::error!(why, "fatal failure: this process must be restarted");
        }
    }

    /// The fatal failure that requires a restart, if any.
    pub fn failure(&self) -> Option<&'static str> {
        self.inner.failure.get().copied()
    }

    /// What the node is waiting for while it starts, drains or stops.
    pub fn wait_status(&self) -> &StartStopProgressReporter {
        &self.inner.wait
    }

    /// The names of the unmet readiness conditions. `NotDraining` is left out, since a drain is not a fault.
    pub fn closed_gates(&self) -> Vec<String> {
        let closed = self
            .gates()
            .filter(|(gate, open)| !open && *gate != ReadinessGate::NotDraining);
        closed.map(|(gate, _)| gate.value().to_owned()).collect()
    }

    /// The time of each thread's last heartbeat, from which blocked threads are detected.
    pub fn heartbeats(&self) -> &ThreadHeartbeats {
        &self.inner.heartbeats
    }

    /// The threads that are blocked.
    pub fn blocked_threads(&self, now: Instant) -> Vec<&str> {
        self.inner.heartbeats.blocked_threads(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn health() -> NodeHealth {
        NodeHealth::new(
            &MetricRegistry::new(),
            ThreadHeartbeats::new([], Instant::now()),
        )
    }

    #[tokio::test]
    async fn a_node_is_ready_when_it_serves_and_all_gates_are_open() {
        let health = health();
        health.enter(NodeLifecycleState::Serving);
        assert!(!health.is_ready());
        for gate in ReadinessGate::VALUES {
            health.set(*gate, true);
        }
        assert!(health.is_ready());
        for gate in ReadinessGate::VALUES {
            health.set(*gate, false);
            assert!(!health.is_ready(), "{gate:?} is shut");
            health.set(*gate, true);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn node_counts_as_watched_while_readiness_probes_arrive() {
        let health = health();
        assert!(!health.was_recently_probed(Instant::now()));
        health.record_probe(Instant::now());
        assert!(health.was_recently_probed(Instant::now()));
        tokio::time::advance(PROBE_WINDOW).await;
        assert!(!health.was_recently_probed(Instant::now()));
    }

    #[tokio::test]
    async fn draining_closes_its_readiness_gate() {
        let health = health();
        health.enter(NodeLifecycleState::Draining);
        assert_eq!(health.state(), NodeLifecycleState::Draining);
        assert!(
            health
                .gates()
                .any(|gate| gate == (ReadinessGate::NotDraining, false))
        );
    }
}
