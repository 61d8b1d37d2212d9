//! The progress bar of an import.

use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use rookery_import::{Phase, Progress};
use tokio::time::Instant;

use crate::backup::progress::BackupProgressLine;
use crate::import::progress::time_left;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Shows `progress` while `work` runs.
pub(super) fn show<T>(progress: &Progress, work: impl FnOnce() -> T) -> T {
    std::thread::scope(|scope| {
        let (_running, ended) = sync_channel::<()>(0);
        scope.spawn(move || {
            let (mut line, mut current, mut began) =
                (BackupProgressLine::new(""), Phase::Reading, Instant::now());
            while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let (phase, done, total) = progress.get();
                if phase == current {
                    line.show(|| text(phase, done, total, began.elapsed()));
                } else {
                    (current, began) = (phase, Instant::now());
                }
            }
        });
        work()
    })
}

fn text(phase: Phase, done: u64, total: u64, elapsed: Duration) -> String {
    let step = match phase {
        Phase::Reading => "reading",
        Phase::Checking => "checking",
        Phase::Writing => "writing",
    };
    if done == 0 || total == 0 {
        return format!("{step} ...");
    }
    let percent = done.min(total).saturating_mul(100) / total;
    let bar: String = (1..=25)
        .map(|it| if it * 4 <= percent { '#' } else { '.' })
        .collect();
    format!(
        "{step} [{bar}] {percent} %, {}",
        time_left(done, total, elapsed)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_the_share_and_the_remaining_time() {
        let line = text(Phase::Writing, 2 << 40, 10 << 40, Duration::from_secs(60));
        assert_eq!(
            line,
            "writing [#####....................] 20 %, about 4 minutes left"
        );
        assert_eq!(text(Phase::Reading, 7, 0, Duration::ZERO), "reading ...");
    }
}
