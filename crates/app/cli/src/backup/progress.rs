//! Backup progress display for terminals.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use rookery_backup::BackupSummary;
use tokio::time::Instant;

/// Minimum time between updates.
const UPDATE_INTERVAL: Duration = Duration::from_millis(200);

/// The progress line of a backup. It is shown on standard error, and only if that is a terminal.
#[derive(Debug)]
pub(crate) struct BackupProgressLine {
    is_terminal: bool,
    last_update: Option<Instant>,
}

// === impl BackupProgressLine ===

impl BackupProgressLine {
    pub(crate) fn new() -> Self {
        Self {
            is_terminal: io::stderr().is_terminal(),
            last_update: None,
        }
    }

    /// Shows the current counts, at most once per interval.
    pub(super) fn update(&mut self, summary: &BackupSummary) {
        let total = summary.total();
        self.show(|| super::counts(&total));
    }

    /// Shows a line of text, at most once per interval.
    pub(crate) fn show(&mut self, text: impl FnOnce() -> String) {
        let is_new = self
            .last_update
            .is_none_or(|last_update| last_update.elapsed() >= UPDATE_INTERVAL);
        if self.is_terminal && is_new {
            write_stderr(&format!("\r{}\x1b[K", text()));
            self.last_update = Some(Instant::now());
        }
    }
}

impl Drop for BackupProgressLine {
    fn drop(&mut self) {
        if self.last_update.is_some() {
            write_stderr("\r\x1b[K");
        }
    }
}

fn write_stderr(text: &str) {
    let mut err = io::stderr().lock();
    // A failure to write to standard error cannot be reported anywhere.
    write!(err, "{text}")
        .and_then(|()| err.flush())
        .unwrap_or_default();
}
