//! Health of a node: lifecycle state, readiness gates and thread heartbeats.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_lifecycle::WaitStatus;
use rookery_telemetry::{GaugeFamily, Label, Registry, SecondsFamily, label};
use tokio::time::Instant;

use crate::heartbeats::Heartbeats;

/// A load balancer is assumed to probe readiness at least this often.
const PROBE_WINDOW: Duration = Duration::from_secs(60);

label! {
    /// The lifecycle state of the node.
    pub enum State("state") {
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
    pub enum Gate("gate") {
        /// The configuration is loaded.
        Config = "config",
        /// The store answers.
        Store = "store",
        /// All listeners are bound.
        Listeners = "listeners",
        /// The node is standalone, or its cluster has a leader and has granted it a lease.
        Cluster = "cluster",
        /// There is a certificate that is valid now.
        Certificate = "certificate",
        /// The node was not asked to shut down.
        NotDraining = "not_draining",
    }
}

label! {
    /// A startup phase.
    pub enum Phase("phase") {
        /// Loading certificates.
        Certificate = "certificate",
        /// Opening the store.
        Store = "store",
        /// Finding the other nodes.
        Cluster = "cluster",
        /// Starting threads and homes.
        Runtime = "runtime",
        /// Binding the listeners.
        Listeners = "listeners",
    }
}

/// Health of a node. Clones are cheap and share state.
#[derive(Clone, Debug)]
pub struct Health {
    inner: Arc<Inner>,
}

// The gauges are the only copy of the state, so the metrics and the probes cannot disagree.
#[derive(Debug)]
struct Inner {
    state: GaugeFamily<State>,
    gates: GaugeFamily<Gate>,
    startup: SecondsFamily<Phase>,
    heartbeats: Heartbeats,
    failure: OnceLock<&'static str>,
    wait: WaitStatus,
    /// Time of the last readiness probe.
    asked: Mutex<Option<Instant>>,
}

// === impl Health ===

impl Health {
    /// Creates the health of a starting node, with all readiness gates closed except `NotDraining`.
    pub fn new(registry: &Registry, heartbeats: Heartbeats) -> Self {
        let state = registry.gauges("lifecycle_state", "1 for the node's current state.");
        let gates = registry.gauges("ready", "1 if the readiness gate is open, 0 if it is shut.");
        let startup = registry.seconds("startup_duration_seconds", "Startup time, by phase.");
        let inner = Inner {
            state,
            gates,
            startup,
            heartbeats,
            failure: OnceLock::new(),
            wait: WaitStatus::default(),
            asked: Mutex::new(None),
        };
        inner.state.set_only(State::Starting);
        inner.gates.of(Gate::NotDraining).set(1);
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Sets the node's lifecycle state. Draining or stopping also makes the node not ready.
    pub fn enter(&self, state: State) {
        self.inner.state.set_only(state);
        if matches!(state, State::Draining | State::Stopped) {
            self.set(Gate::NotDraining, false);
        }
    }

    /// Opens or closes a readiness gate.
    pub fn set(&self, gate: Gate, open: bool) {
        self.inner.gates.of(gate).set(i64::from(open));
    }

    /// Records the duration of a startup phase.
    pub fn took(&self, phase: Phase, duration: Duration) {
        self.inner.startup.of(phase).set(duration);
    }

    /// The node's current lifecycle state.
    pub fn state(&self) -> State {
        let is_now = |state: &&State| self.inner.state.of(**state).get() == 1;
        State::VALUES
            .iter()
            .find(is_now)
            .copied()
            .unwrap_or(State::Starting)
    }

    /// All readiness gates, and whether each is open.
    pub fn gates(&self) -> impl Iterator<Item = (Gate, bool)> {
        Gate::VALUES
            .iter()
            .map(|gate| (*gate, self.inner.gates.of(*gate).get() == 1))
    }

    /// Whether the node is serving, every readiness gate is open, and no fatal failure has occurred.
    pub fn is_ready(&self) -> bool {
        let is_well = self.failure().is_none();
        is_well && self.state() == State::Serving && self.gates().all(|(_, open)| open)
    }

    /// Records a readiness probe.
    pub(crate) fn ask(&self, now: Instant) {
        *self.inner.asked.lock() = Some(now);
    }

    /// Whether readiness was probed within the last minute, which suggests that a load balancer sends clients here.
    pub fn is_watched(&self, now: Instant) -> bool {
        let asked = *self.inner.asked.lock();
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
    pub fn wait(&self) -> &WaitStatus {
        &self.inner.wait
    }

    /// The names of the closed readiness gates, except `NotDraining`, since a drain is not a fault.
    pub fn closed_gates(&self) -> Vec<String> {
        let closed = self
            .gates()
            .filter(|(gate, open)| !open && *gate != Gate::NotDraining);
        closed.map(|(gate, _)| gate.value().to_owned()).collect()
    }

    /// The thread heartbeats.
    pub fn heartbeats(&self) -> &Heartbeats {
        &self.inner.heartbeats
    }

    /// The threads that are blocked.
    pub fn late(&self, now: Instant) -> Vec<&str> {
        self.inner.heartbeats.late(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn health() -> Health {
        Health::new(&Registry::new(), Heartbeats::new([], Instant::now()))
    }

    #[tokio::test]
    async fn a_node_is_ready_when_it_serves_and_all_gates_are_open() {
        let health = health();
        health.enter(State::Serving);
        assert!(!health.is_ready());
        for gate in Gate::VALUES {
            health.set(*gate, true);
        }
        assert!(health.is_ready());
        for gate in Gate::VALUES {
            health.set(*gate, false);
            assert!(!health.is_ready(), "{gate:?} is shut");
            health.set(*gate, true);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn node_counts_as_watched_while_readiness_probes_arrive() {
        let health = health();
        assert!(!health.is_watched(Instant::now()));
        health.ask(Instant::now());
        assert!(health.is_watched(Instant::now()));
        tokio::time::advance(PROBE_WINDOW).await;
        assert!(!health.is_watched(Instant::now()));
    }

    #[tokio::test]
    async fn draining_closes_its_readiness_gate() {
        let health = health();
        health.enter(State::Draining);
        assert_eq!(health.state(), State::Draining);
        assert!(
            health
                .gates()
                .any(|gate| gate == (Gate::NotDraining, false))
        );
    }
}
