//! Metrics of a drain, which moves a node's sessions to other nodes.

use std::time::Duration;

use rookery_lifecycle::Clock;
use rookery_telemetry::{
    CounterFamily, DurationGauge, GaugeFamily, Histogram, MetricRegistry, label,
};

label! {
    /// Metric label that distinguishes a draining node's initial session count from its current one.
    pub(crate) enum DrainSessionCountLabel("phase") {
        /// Sessions on the node when the drain began, including those that were still binding a resource.
        Initial = "initial",
        /// Sessions that are still on the node now.
        Remaining = "remaining",
    }
}

label! {
    /// The outcome for a session of a draining node.
    pub(crate) enum DrainedSessionOutcome("outcome") {
        /// Moved to another node, where its client can resume it.
        Moved = "moved",
        /// The session was closed, and its client must log in again.
        Closed = "closed",
        /// Saved to disk until this node restarts, because no other node is serving and could take the session.
        Saved = "kept",
    }
}

/// The drain metrics.
#[derive(Clone, Debug)]
pub(crate) struct DrainMetrics {
    sessions: GaugeFamily<DrainSessionCountLabel>,
    outcomes: CounterFamily<DrainedSessionOutcome>,
    deadline: DurationGauge,
    pub(crate) store_waits: Histogram,
}

// === impl DrainMetrics ===

impl DrainMetrics {
    pub(crate) fn of(registry: &MetricRegistry) -> Self {
        registry.shared(|registry| Self {
            sessions: registry.gauges(
                "drain_sessions",
                "Sessions on this draining node. `initial`: when the drain began. `remaining`: \
                 now.",
            ),
            outcomes: registry.counters(
                "drain_sessions_total",
                "Sessions that this node gave up while draining. `moved`: to another node, where \
                 the client can resume. `closed`: the client must log in again. `kept`: saved to \
                 disk until this node restarts, because no other node could take it.",
            ),
            deadline: registry
                .family::<DurationGauge, ()>(
                    "drain_deadline_timestamp_seconds",
                    "Unix time at which this draining node closes the sessions that have not moved \
                     to another node; 0 if it is not draining.",
                )
                .get(())
                .clone(),
            store_waits: registry.histogram(
                "drain_store_wait_seconds",
                "Time for which a drain or a rebalance waits for the store before it disconnects \
                 more clients.",
            ),
        })
    }

    /// Records the start of a drain, with its session count and deadline.
    pub(crate) fn begin(&self, sessions: usize, within: Duration, clock: &Clock) {
        let sessions = i64::try_from(sessions).unwrap_or(i64::MAX);
        // If shutdown interrupts a drain, the remaining sessions are already counted.
        let remaining = self.sessions.of(DrainSessionCountLabel::Remaining);
        let uncounted = (sessions - remaining.get()).max(0);
        self.sessions
            .of(DrainSessionCountLabel::Initial)
            .add(uncounted);
        remaining.set(sessions);
        let now = Duration::from_millis(clock.unix_millis());
        self.deadline.set(now + within);
    }

    /// Records a session that this node has given up.
    pub(crate) fn record(&self, outcome: DrainedSessionOutcome) {
        self.outcomes.of(outcome).increment();
        self.sessions.of(DrainSessionCountLabel::Remaining).add(-1);
    }

    /// Records the sessions saved for the restart.
    pub(crate) fn record_saved(&self, sessions: usize) {
        let sessions = u64::try_from(sessions).unwrap_or(u64::MAX);
        self.outcomes.of(DrainedSessionOutcome::Saved).add(sessions);
        self.sessions.of(DrainSessionCountLabel::Remaining).set(0);
    }

    /// Resets the gauges when the drain is cancelled and the node serves again.
    pub(crate) fn record_undrained(&self) {
        self.sessions.of(DrainSessionCountLabel::Initial).set(0);
        self.end(0);
    }

    /// Records the end of the drain, with the number of sessions closed.
    pub(crate) fn end(&self, closed: usize) {
        let closed = u64::try_from(closed).unwrap_or(u64::MAX);
        self.outcomes.of(DrainedSessionOutcome::Closed).add(closed);
        self.sessions.of(DrainSessionCountLabel::Remaining).set(0);
        self.deadline.set(Duration::ZERO);
    }
}
