//! How far a backup is, for whoever sits at a terminal.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use rookery_backup::Summary;
use tokio::time::Instant;

/// How often it is said.
const OFTEN: Duration = Duration::from_millis(200);

/// A line on standard error that changes, if that is a terminal.
#[derive(Debug)]
pub(super) struct Progress {
    is_seen: bool,
    told: Option<Instant>,
}

// === impl Progress ===

impl Progress {
    pub(super) fn new() -> Self {
        Self {
            is_seen: io::stderr().is_terminal(),
            told: None,
        }
    }

    /// Says what there is so far, unless that was just said.
    pub(super) fn tell(&mut self, summary: &Summary) {
        let is_new = self.told.is_none_or(|told| told.elapsed() >= OFTEN);
        if self.is_seen && is_new {
            let total = summary.total();
            let counts = super::counts(total.accounts, total.messages, total.files);
            say(&format!("\r{counts}"));
            self.told = Some(Instant::now());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.told.is_some() {
            say("\r\x1b[K");
        }
    }
}

fn say(text: &str) {
    let mut err = io::stderr().lock();
    // Where standard error cannot be written, there is nobody to tell.
    write!(err, "{text}")
        .and_then(|()| err.flush())
        .unwrap_or_default();
}
