//! Throttling of the indexer. It has seconds for a fraction of a second's work, so it yields CPU and disk to
//! messages.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::tail::Tail;

/// Longest stretch of work without a sleep.
const WORK_SLICE: Duration = Duration::from_millis(1);
/// Sleep between stretches.
const SLEEP_BETWEEN_SLICES: Duration = Duration::from_millis(2);
/// Sleep after a sync, to leave the disk to the writer.
const SLEEP_AFTER_SYNC: Duration = Duration::from_millis(4);
/// Number of changes between clock readings.
const CHANGES_PER_CLOCK_CHECK: u32 = 16;

/// Makes the indexer sleep periodically, unless a caller is waiting for it.
#[derive(Debug)]
pub(crate) struct Pacer {
    tail: Arc<Tail>,
    /// Changes since the clock was looked at.
    changes: u32,
    /// When it began to work.
    began: Instant,
}

// === impl Pacer ===

impl Pacer {
    pub(crate) fn new(tail: Arc<Tail>) -> Self {
        Self {
            tail,
            changes: 0,
            began: Instant::now(),
        }
    }

    /// Counts a change, and sleeps if the current stretch is over.
    pub(crate) fn step(&mut self) {
        self.changes += 1;
        if self.changes < CHANGES_PER_CLOCK_CHECK {
            return;
        }
        self.changes = 0;
        if self.began.elapsed() >= WORK_SLICE {
            self.tail.rest(SLEEP_BETWEEN_SLICES);
            self.began = Instant::now();
        }
    }

    /// Sleeps after a sync.
    pub(crate) fn pause(&mut self) {
        self.tail.pause(SLEEP_AFTER_SYNC);
        self.began = Instant::now();
    }

    /// Whether the backlog is so large that throttling should stop.
    pub(crate) fn is_late(&self) -> bool {
        self.tail.is_long()
    }
}
