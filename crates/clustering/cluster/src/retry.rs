//! Backoff between the attempts of a start-up step that depends on the store or on other nodes.

use std::time::Duration;

use rookery_lifecycle::StartStopProgressReporter;
use tokio::time::Instant;

/// Backoff after the first failed attempt. It doubles after each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);

const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Backoff state of one start-up step. The node's [`StartStopProgressReporter`] shows the step and why its last attempt failed.
#[derive(Debug)]
pub(crate) struct StartupStepBackoff {
    status: StartStopProgressReporter,
    since: Instant,
    pause: Duration,
}

// === impl StartupStepBackoff ===

impl StartupStepBackoff {
    /// Begins a start-up step. `target` is the text that follows "waiting for" in the node's status.
    pub(crate) fn new(status: &StartStopProgressReporter, target: &'static str) -> Self {
        status.begin(target);
        Self {
            status: status.clone(),
            since: Instant::now(),
            pause: INITIAL_BACKOFF,
        }
    }

    /// How long the step has lasted.
    pub(crate) fn elapsed(&self) -> Duration {
        self.since.elapsed()
    }

    /// Records why an attempt failed, and sleeps until the next one.
    pub(crate) async fn pause(&mut self, reason: String) {
        self.status.set_reason(reason);
        // Add jitter, so that nodes that start together do not retry together.
        let jitter = getrandom::u32().map_or(0, |random| random % 256);
        tokio::time::sleep(self.pause * (256 + jitter) / 512).await;
        self.pause = MAX_BACKOFF.min(self.pause * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn backoff_is_bounded_and_the_status_has_the_last_reason() {
        let status = StartStopProgressReporter::default();
        let mut retry = StartupStepBackoff::new(&status, "the store");
        let mut last = Duration::ZERO;
        for attempt in 0..100 {
            let before = Instant::now();
            retry.pause(format!("attempt {attempt}")).await;
            last = before.elapsed();
            assert!(last <= MAX_BACKOFF);
        }
        assert!(last >= MAX_BACKOFF / 2);
        assert_eq!(status.current().unwrap().reason, "attempt 99");
    }
}
