//! Times the phases of start-up.

use rookery_lifecycle::Clock;
use rookery_web::{Health, Phase};
use tokio::time::Instant;

/// Measures the start-up phases.
pub(crate) struct Stopwatch {
    clock: Clock,
    health: Health,
    started: Instant,
}

// === impl Stopwatch ===

impl Stopwatch {
    pub(crate) fn new(clock: Clock, health: Health) -> Self {
        Self {
            started: clock.now(),
            clock,
            health,
        }
    }

    /// Records the time since the previous lap as the duration of `phase`.
    pub(crate) fn lap(&mut self, phase: Phase) {
        let now = self.clock.now();
        self.health.took(phase, now.duration_since(self.started));
        self.started = now;
    }
}
