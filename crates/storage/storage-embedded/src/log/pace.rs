//! Throttles the indexer, so that it leaves CPU and disk to message traffic. This is safe because the index may lag by
//! seconds, and catching up takes only a fraction of a second.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::unindexed::UnindexedChanges;

/// Longest time that the indexer works without sleeping.
const WORK_SLICE: Duration = Duration::from_millis(1);
/// How long the indexer sleeps between two slices of work.
const SLEEP_BETWEEN_SLICES: Duration = Duration::from_millis(2);
/// Sleep after a sync, to leave the disk to the writer.
const SLEEP_AFTER_SYNC: Duration = Duration::from_millis(4);
/// The indexer reads the clock once per this many changes, to see whether it is time to sleep.
const CHANGES_PER_CLOCK_CHECK: u32 = 16;

/// Makes the indexer sleep periodically to leave CPU time to message traffic, unless a caller is waiting for the index.
#[derive(Debug)]
pub(crate) struct IndexerPacer {
    tail: Arc<UnindexedChanges>,
    /// Changes applied since the clock was last read.
    changes: u32,
    /// When the indexer last resumed work after a sleep.
    slice_started: Instant,
}

// === impl IndexerPacer ===

impl IndexerPacer {
    pub(crate) fn new(tail: Arc<UnindexedChanges>) -> Self {
        Self {
            tail,
            changes: 0,
            slice_started: Instant::now(),
        }
    }

    /// Counts one indexed change, and sleeps if the indexer has worked for `WORK_SLICE` without a pause.
    pub(crate) fn step(&mut self) {
        self.changes += 1;
        if self.changes < CHANGES_PER_CLOCK_CHECK {
            return;
        }
        self.changes = 0;
        if self.slice_started.elapsed() >= WORK_SLICE {
            self.tail.sleep_between_slices(SLEEP_BETWEEN_SLICES);
            self.slice_started = Instant::now();
        }
    }

    /// Sleeps after an index sync, to leave the disk to the message log writer.
    pub(crate) fn pause(&mut self) {
        self.tail.sleep_after_sync(SLEEP_AFTER_SYNC);
        self.slice_started = Instant::now();
    }

    /// Gives the writer room for the changes that are done.
    pub(crate) fn report_remaining(&self, changes: usize) {
        self.tail.report_remaining(changes);
    }

    /// Whether so many changes wait to be indexed that the indexer should no longer be throttled.
    pub(crate) fn has_large_backlog(&self) -> bool {
        self.tail.has_large_backlog()
    }
}
