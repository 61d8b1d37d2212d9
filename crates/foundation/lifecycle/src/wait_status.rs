//! The step that a node is waiting for while it starts, drains or stops.

use std::fmt;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// Publishes what a node is waiting for, to its log, readiness probe and service manager. Cheap to clone.
///
/// Start-up, drain and shutdown are sequences of steps, so there is one wait at a time.
#[derive(Clone, Debug, Default)]
pub struct StartStopProgressReporter(watch::Sender<Option<StartupOrShutdownWait>>);

/// A start-up, drain or shutdown step that the node is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartupOrShutdownWait {
    /// The text that follows "waiting for" in the status, such as "the store".
    pub target: &'static str,
    /// Why the last attempt failed; empty if that is not known.
    pub reason: String,
    /// When the wait began.
    pub since: Instant,
}

// === impl StartStopProgressReporter ===

impl StartStopProgressReporter {
    /// Records that the node now waits for `target`, such as "the store". This replaces the previous wait.
    pub fn begin(&self, target: &'static str) {
        self.0.send_replace(Some(StartupOrShutdownWait {
            target,
            reason: String::new(),
            since: Instant::now(),
        }));
    }

    /// Records why the start-up, drain or shutdown step that the node waits for has not finished
    /// yet.
    pub fn set_reason(&self, reason: String) {
        self.0.send_modify(|wait| {
            if let Some(wait) = wait {
                wait.reason = reason;
            }
        });
    }

    /// Records that the node is no longer waiting for a start-up, drain or shutdown step.
    pub fn end(&self) {
        self.0.send_replace(None);
    }

    /// The start-up, drain or shutdown step that the node is waiting for, if any.
    pub fn current(&self) -> Option<StartupOrShutdownWait> {
        self.0.borrow().clone()
    }
}

// === impl StartupOrShutdownWait ===

impl StartupOrShutdownWait {
    /// How long the node has been waiting for this step.
    pub fn elapsed(&self) -> Duration {
        self.since.elapsed()
    }
}

impl fmt::Display for StartupOrShutdownWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "waiting for {} ({} s)",
            self.target,
            self.elapsed().as_secs()
        )?;
        if self.reason.is_empty() {
            return Ok(());
        }
        write!(f, ": {}", self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_wait_shows_its_target_duration_and_reason_until_the_next_begins() {
        let status = StartStopProgressReporter::default();
        let shown = || status.current().map(|wait| wait.to_string());
        status.begin("the store");
        tokio::time::advance(Duration::from_secs(7)).await;
        status.set_reason("connection refused".to_owned());
        assert_eq!(
            shown().unwrap(),
            "waiting for the store (7 s): connection refused"
        );
        status.begin("a lease");
        assert_eq!(shown().unwrap(), "waiting for a lease (0 s)");
        status.end();
        status.set_reason("too late".to_owned());
        assert_eq!(shown(), None);
    }
}
