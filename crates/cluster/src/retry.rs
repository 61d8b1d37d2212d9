//! Backoff between the attempts of a start-up step that depends on the store or on other nodes.

use std::time::Duration;

use rookery_lifecycle::WaitStatus;
use tokio::time::Instant;

/// Backoff after the first failed attempt. It doubles after each further failure.
const FIRST_PAUSE: Duration = Duration::from_millis(50);

const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Backoff state of one start-up step. The node's [`WaitStatus`] shows the step and why its last attempt failed.
#[derive(Debug)]
pub(crate) struct Retry {
    status: WaitStatus,
    since: Instant,
    pause: Duration,
}

// === impl Retry ===

impl Retry {
    /// Begins a start-up step. `target` is the text that follows "waiting for" in the node's status.
    pub(crate) fn new(status: &WaitStatus, target: &'static str) -> Self {
        status.begin(target);
        Self {
            status: status.clone(),
            since: Instant::now(),
            pause: FIRST_PAUSE,
        }
    }

    /// How long the step has lasted.
    pub(crate) fn elapsed(&self) -> Duration {
        self.since.elapsed()
    }

    /// Records why an attempt failed, and sleeps until the next one.
    pub(crate) async fn pause(&mut self, reason: String) {
        self.status.explain(reason);
        // Add jitter, so that nodes that start together do not retry together.
        let jitter = getrandom::u32().map_or(0, |random| random % 256);
        tokio::time::sleep(self.pause * (256 + jitter) / 512).await;
        self.pause = MAX_PAUSE.min(self.pause * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn backoff_is_bounded_and_the_status_has_the_last_reason() {
        let status = WaitStatus::default();
        let mut retry = Retry::new(&status, "the store");
        let mut last = Duration::ZERO;
        for attempt in 0..100 {
            let before = Instant::now();
            retry.pause(format!("attempt {attempt}")).await;
            last = before.elapsed();
            assert!(last <= MAX_PAUSE);
        }
        assert!(last >= MAX_PAUSE / 2);
        assert_eq!(status.current().unwrap().reason, "attempt 99");
    }
}
