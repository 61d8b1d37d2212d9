//! Indexer thread: applies new records to the index, erases obsolete records and compacts segments.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rookery_storage::StoreError;
use rusqlite::Connection;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use super::compaction::{self, CompactionReplyReceiver};
use super::erasing;
use super::failure;
use super::index::{self, IndexFileCopyStatus, IndexThrottle, IndexUpdater};
use super::journal::{JournalPosition, PendingSegmentSync, SegmentFiles};
use super::metrics::{MessageLogMetrics, MessageLogPartLabel};
use super::pace::IndexerPacer;
use super::unindexed::{IndexerWorkBatch, UnindexedChanges};
use super::write_queue::LogWriteQueue;
use crate::lock::StoreLock;
use crate::wal::WalTruncation;

/// State of the indexer thread, which exits after all other threads of the message log. The lock file is the last
/// field, so that it is released last: fields drop in declaration order.
pub(crate) struct MessageLogIndexer {
    pub(crate) connection: Connection,
    /// Target number of index pages written per transaction and checkpoint.
    pub(crate) pages: usize,
    pub(crate) tail: Arc<UnindexedChanges>,
    pub(crate) segments: Arc<SegmentFiles>,
    /// The log writer's queue. Compaction sends it the still-needed records of a segment, to be appended again.
    pub(crate) write_queue: Arc<LogWriteQueue>,
    pub(crate) metrics: MessageLogMetrics,
    /// Interval between the steps that erase deleted messages and compact segments.
    pub(crate) cleanup_interval: Duration,
    pub(crate) cleanup: SegmentCleanupState,
    pub(crate) lock: StoreLock,
}

/// Progress of compaction.
#[derive(Debug, Default)]
pub(crate) struct SegmentCleanupState {
    /// Next position to read in the segment under compaction.
    compaction_position: Option<JournalPosition>,
    /// Channels on which the log writer confirms that it has copied a segment's "log opened" and "log erased" events to
    /// the end of the log, by segment number. A segment may be removed only after these confirmations.
    carry_forward_replies: HashMap<u32, Vec<CompactionReplyReceiver>>,
    wal: WalTruncation,
}

/// Marks the indexer as stopped on drop, including after a panic.
struct IndexerExitGuard(Arc<UnindexedChanges>);

// === impl MessageLogIndexer ===

impl MessageLogIndexer {
    /// Indexes batches until the buffer of unindexed changes is closed and empty.
    pub(crate) fn run(mut self) {
        let ending = IndexerExitGuard(Arc::clone(&self.tail));
        let mut applier = IndexUpdater::default();
        applier.throttle = Some(IndexThrottle::new(
            IndexerPacer::new(Arc::clone(&self.tail)),
            self.pages,
        ));
        let mut cleared = Instant::now();
        loop {
            let mut load = self.tail.take();
            if !self.apply_batch(&mut applier, &load) {
                break;
            }
            if load.end.is_some() {
                self.tail.finish_batch();
            }
            for task in load.tasks.drain(..) {
                task(&mut self.connection);
            }
            if load.is_last {
                break;
            }
            if cleared.elapsed() >= self.cleanup_interval {
                cleared = Instant::now();
                self.clean_up();
            }
            // Sync the index to disk, because maintenance tasks, erasure and compaction may have
            // changed it.
            if let Err(error) = index::checkpoint(&self.connection) {
                tracing::warn!(%error, "cannot sync recent changes of the message log index to disk (SQLite checkpoint); will retry");
            }
        }
        drop(ending);
        let Self {
            connection, lock, ..
        } = self;
        let ended = IndexFileCopyStatus::mark_closed(&connection);
        let closed = connection.close().map_err(|(_, error)| error);
        if let Err(error) = ended.and(closed) {
            tracing::warn!(%error, "cannot close the message log index cleanly; it will be recovered at the next start");
        }
        drop(lock);
    }

    /// Applies a batch to the index, retrying until it succeeds. Returns false if the message log is closed first.
    fn apply_batch(&mut self, applier: &mut IndexUpdater, load: &IndexerWorkBatch) -> bool {
        let Some(end) = &load.end else { return true };
        let up = self.metrics.up.of(MessageLogPartLabel::Index);
        loop {
            let synced = end
                .unsynced
                .as_ref()
                .map_or(Ok(()), PendingSegmentSync::sync);
            let result = synced.map_err(failure::of_io);
            let result = result.and_then(|()| {
                applier
                    .apply(&mut self.connection, &load.changes, end.position)
                    .map_err(failure::of_sqlite)
            });
            let Err(error) = result else {
                up.set(1);
                return true;
            };
            if !self.report_failure(error) {
                return false;
            }
        }
    }

    /// Reports a failed index write and sleeps. Returns whether to retry.
    fn report_failure(&self, error: StoreError) -> bool {
        tracing::error!(
            %error,
            "cannot write the message log index; retrying. Check the disk, or new messages will be refused"
        );
        self.metrics.up.of(MessageLogPartLabel::Index).set(0);
        self.metrics.index_failures.increment();
        self.tail.record_failure(error)
    }

    /// Runs one step of erasure and one of compaction. Failures are retried at the next interval.
    fn clean_up(&mut self) {
        self.cleanup.wal.run_if_due(&self.connection);
        // Segments go first, because their records then need no erasure.
        for done in [
            self.reclaim_segments(),
            erasing::sweep(&mut self.connection, &self.segments),
            erasing::step(&mut self.connection, &self.segments),
        ] {
            if let Err(error) = done {
                tracing::warn!(%error, "cannot erase deleted messages or reclaim disk space in the message log; will retry");
            }
        }
    }

    /// Removes the segments that the index no longer refers to, and compacts one segment with few live messages.
    fn reclaim_segments(&mut self) -> Result<(), StoreError> {
        let position = index::position(&self.connection).map_err(failure::of_sqlite)?;
        let Some(end) = position.map(|position| position.place.segment) else {
            return Ok(());
        };
        let list = self.segments.list().map_err(failure::of_io)?;
        let before = list.into_iter().take_while(|number| *number < end);
        let before: Vec<u32> = before.collect();
        let spare = index::reclaimable_segments(&self.connection, before.iter().copied());
        let spare = spare.map_err(failure::of_sqlite)?;
        let mut left = before.iter().filter(|number| !spare.empty.contains(number));
        let oldest = left.next().copied().unwrap_or(end);
        let mut gone = Vec::new();
        for number in spare.empty {
            if self.is_carried_forward(number, oldest)? {
                gone.push(number);
            }
        }
        if !gone.is_empty() {
            self.remove(gone)?;
        }
        self.compact(spare.sparse)
    }

    /// Whether a segment's "log opened" and "log erased" events have been durably copied to a later segment, so that
    /// the segment can be removed. If they have not, starts copying them.
    fn is_carried_forward(&mut self, number: u32, oldest: u32) -> Result<bool, StoreError> {
        let keeping = &mut self.cleanup.carry_forward_replies;
        let Some(answers) = keeping.get_mut(&number) else {
            let Some(answers) = compaction::carry_events_forward(
                &self.segments,
                &self.write_queue,
                number,
                oldest,
            )?
            else {
                return Ok(false);
            };
            let none = answers.is_empty();
            keeping.insert(number, answers);
            return Ok(none);
        };
        let mut failed = false;
        answers.retain_mut(|answer| match answer.try_recv() {
            Ok(Ok(())) => false,
            Err(TryRecvError::Empty) => true,
            _ => {
                failed = true;
                false
            }
        });
        let done = answers.is_empty();
        if failed {
            keeping.remove(&number);
        }
        Ok(done && !failed)
    }

    /// Runs one compaction step on a segment with few live messages: copies the next batch of its still-needed records.
    fn compact(&mut self, sparse: Option<u32>) -> Result<(), StoreError> {
        let from = match (self.cleanup.compaction_position.take(), sparse) {
            (Some(from), _) => Some(from),
            (None, Some(number)) => self
                .segments
                .first_record_position(number)
                .map_err(failure::of_io)?,
            (None, None) => None,
        };
        let Some(from) = from else { return Ok(()) };
        let rest = compaction::queue_live_messages(
            &self.connection,
            &self.segments,
            &self.write_queue,
            from,
        )?;
        self.cleanup.compaction_position = rest;
        if rest.is_none() {
            // Queue an empty task, which makes the indexer apply all buffered changes at once. Otherwise the index
            // could still point to the old records, and compaction would copy the same messages again.
            self.tail.queue_task(None, Box::new(|_| ()))?;
        }
        Ok(())
    }

    fn remove(&mut self, segments: Vec<u32>) -> Result<(), StoreError> {
        // Sync the index before removing the segments. Otherwise, after a power loss, it could still refer to them.
        let moved = index::checkpoint(&self.connection).map_err(failure::of_sqlite)?;
        if !moved.is_complete {
            return Ok(());
        }
        for number in segments {
            self.segments.remove(number).map_err(failure::of_io)?;
            index::delete_segment_counts(&self.connection, number).map_err(failure::of_sqlite)?;
            self.cleanup.carry_forward_replies.remove(&number);
        }
        Ok(())
    }
}

// === impl IndexerExitGuard ===

impl Drop for IndexerExitGuard {
    fn drop(&mut self) {
        self.0.mark_indexer_stopped();
    }
}
