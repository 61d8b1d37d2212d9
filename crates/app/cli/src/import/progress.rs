//! Shows the progress of an account import. A terminal gets one line that updates; other output gets a new line
//! periodically.

use std::io::{self, IsTerminal};
use std::time::Duration;

use tokio::time::Instant;

use crate::output;

const TERMINAL_INTERVAL: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct ImportProgress {
    total: usize,
    started: Instant,
    last_update: Instant,
    is_terminal: bool,
}

// === impl ImportProgress ===

impl ImportProgress {
    pub(super) fn new(all: usize) -> Self {
        let now = Instant::now();
        Self {
            total: all,
            started: now,
            last_update: now,
            is_terminal: io::stderr().is_terminal(),
        }
    }

    /// Shows progress, at most once per interval and only while work remains.
    pub(super) fn update(&mut self, done: usize) {
        let pause = if self.is_terminal {
            TERMINAL_INTERVAL
        } else {
            LOG_INTERVAL
        };
        if self.last_update.elapsed() < pause || done >= self.total {
            return;
        }
        self.last_update = Instant::now();
        let text = text(done, self.total, self.started.elapsed());
        if self.is_terminal {
            output::replace_line(&text);
        } else {
            output::print_error(&text);
        }
    }

    /// Clears the progress line.
    pub(super) fn clear(&self) {
        if self.is_terminal {
            output::replace_line("");
        }
    }
}

fn text(done: usize, all: usize, elapsed: Duration) -> String {
    format!(
        "{done} of {all} accounts, {}",
        time_left(done as u64, all as u64, elapsed)
    )
}

/// Estimates the remaining time from the pace so far.
pub(crate) fn time_left(done: u64, all: u64, elapsed: Duration) -> String {
    let left = elapsed.as_millis() * u128::from(all.saturating_sub(done));
    match left.checked_div(done.into()).unwrap_or_default() / 1000 {
        left @ 0..120 => format!("about {left} seconds left"),
        left => format!("about {} minutes left", left.div_ceil(60)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_is_told_by_what_it_took() {
        let said = |done, seconds| text(done, 100_000, Duration::from_secs(seconds));
        assert_eq!(
            said(50_000, 60),
            "50000 of 100000 accounts, about 60 seconds left"
        );
        assert_eq!(
            said(10_000, 60),
            "10000 of 100000 accounts, about 9 minutes left"
        );
        assert!(said(0, 60).starts_with("0 of 100000"));
    }
}
