//! Reports a step of start-up, drain or shutdown that takes long: to the log, and to systemd.

use std::time::Duration;

use rookery_lifecycle::{StartStopProgressReporter, StartupOrShutdownWait};
use tokio::time::{Instant, sleep};

use crate::systemd;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A start-up, drain or shutdown step is first reported after it has taken this long.
const SLOW_WAIT_THRESHOLD: Duration = Duration::from_secs(5);

/// The interval between log lines about one slow step doubles up to this limit.
const MAX_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// When the slow start-up, drain or shutdown step began, and when its next log line is due.
#[derive(Debug)]
struct ProgressLogTimer {
    since: Instant,
    next_line: Duration,
}

/// Reports slow steps to the log and to systemd, for as long as the node runs.
#[expect(clippy::infinite_loop, reason = "the task is cancelled at shutdown")]
pub(crate) async fn report(status: StartStopProgressReporter) {
    let mut reported = None;
    loop {
        sleep(POLL_INTERVAL).await;
        match status
            .current()
            .filter(|wait| wait.elapsed() >= SLOW_WAIT_THRESHOLD)
        {
            Some(wait) => {
                systemd::waiting(&wait);
                if is_line_due(&mut reported, &wait) {
                    let seconds = wait.elapsed().as_secs();
                    let why = Some(wait.reason.as_str()).filter(|reason| !reason.is_empty());
                    tracing::warn!(seconds, why, "still waiting for {}", wait.target);
                }
            }
            None if reported.take().is_some() => systemd::not_waiting(),
            None => {}
        }
    }
}

fn is_line_due(reported: &mut Option<ProgressLogTimer>, wait: &StartupOrShutdownWait) -> bool {
    let elapsed = wait.elapsed();
    let is_early = |it: &ProgressLogTimer| it.since == wait.since && elapsed < it.next_line;
    if reported.as_ref().is_some_and(is_early) {
        return false;
    }
    *reported = Some(ProgressLogTimer {
        since: wait.since,
        next_line: elapsed + elapsed.min(MAX_LOG_INTERVAL),
    });
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_wait_is_logged_less_and_less_often_but_at_least_once_a_minute() {
        let (status, mut reported) = (StartStopProgressReporter::default(), None);
        status.begin("the store");
        sleep(SLOW_WAIT_THRESHOLD).await;
        let mut lines = Vec::new();
        for second in 5..=200 {
            if is_line_due(&mut reported, &status.current().unwrap()) {
                lines.push(second);
            }
            sleep(POLL_INTERVAL).await;
        }
        assert_eq!(lines, [5, 10, 20, 40, 80, 140, 200]);
        status.begin("a lease");
        sleep(SLOW_WAIT_THRESHOLD).await;
        assert!(is_line_due(&mut reported, &status.current().unwrap()));
    }
}
