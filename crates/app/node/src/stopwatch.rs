//! Times the phases of start-up.

use rookery_lifecycle::Clock;
use rookery_web::{NodeHealth, StartupPhase};
use tokio::time::Instant;

/// Measures the start-up phases.
pub(crate) struct StartupStopwatch {
    clock: Clock,
    health: NodeHealth,
    started: Instant,
}

// === impl StartupStopwatch ===

impl StartupStopwatch {
    pub(crate) fn new(clock: Clock, health: NodeHealth) -> Self {
        Self {
            started: clock.now(),
            clock,
            health,
        }
    }

    /// Records the time since the previous lap as the duration of `phase`.
    pub(crate) fn lap(&mut self, phase: StartupPhase) {
        let now = self.clock.now();
        self.health
            .record_phase(phase, now.duration_since(self.started));
        self.started = now;
    }
}
