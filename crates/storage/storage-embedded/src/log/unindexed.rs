//! Buffer of the changes that are in the message log but not yet in its index. Reads consult the buffer, so they never
//! wait for the indexer.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use rookery_storage::StoreError;
use rusqlite::Connection;
use tokio::time::Instant;

use super::index::LogEventWithPosition;
use super::journal::{JournalPosition, PendingSegmentSync};

/// Maximum unindexed changes in the buffer. When the buffer is full, the log writer waits for the indexer.
const MAX_BUFFERED_CHANGES: usize = 1 << 17;
/// When this many changes are buffered, the indexer starts at once instead of waiting for the configured delay.
const INDEXING_THRESHOLD: usize = 1 << 15;
/// If a read finds this many unindexed changes for its account, it triggers indexing at once.
const ACCOUNT_INDEXING_THRESHOLD: usize = 1 << 10;
/// How often an idle indexer wakes up to erase deleted messages and compact segments.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of maintenance tasks queued for the indexer.
const MAX_TASKS: usize = 64;

/// A maintenance task, such as a retention step, that runs on the indexer's SQLite connection.
pub(crate) type IndexerTask = Box<dyn FnOnce(&mut Connection) + Send>;

/// Buffer of the message log's changes that are not yet indexed, shared by the writer, the indexer and the readers.
#[derive(Debug)]
pub(crate) struct UnindexedChanges {
    state: Mutex<UnindexedChangesState>,
    /// Notified when the indexer has work.
    work_available: Condvar,
    /// Notified when the indexer has made progress or has failed.
    progress_made: Condvar,
    /// How long changes are collected before they are indexed. With a longer delay, more of them fall on the same
    /// SQLite page, which saves disk writes.
    index_delay: Duration,
}

#[derive(Default)]
struct UnindexedChangesState {
    changes: Vec<Arc<LogEventWithPosition>>,
    /// End of the message log after the last buffered change.
    end: Option<CommittedLogEnd>,
    /// Arrival time of the oldest buffered change.
    since: Option<Instant>,
    /// The buffered changes, by account hash.
    buffered_by_account: HashMap<u64, Vec<Arc<LogEventWithPosition>>>,
    /// The changes that the indexer is applying, by account hash.
    indexing_by_account: HashMap<u64, Vec<Arc<LogEventWithPosition>>>,
    /// How many of those it has yet to apply.
    remaining: usize,
    /// Whether that batch had filled half of the buffer. The indexer is then behind, although it has just emptied the
    /// buffer.
    is_batch_large: bool,
    tasks: Vec<IndexerTask>,
    is_urgent: bool,
    closed: bool,
    failure: Option<StoreError>,
}

/// The end position of the message log after a commit, with a handle to sync that commit if it is not on disk yet.
#[derive(Clone, Debug)]
pub(crate) struct CommittedLogEnd {
    pub(crate) position: JournalPosition,
    /// Writes that must be synced before the index may refer to them.
    pub(crate) unsynced: Option<PendingSegmentSync>,
}

/// A batch of work for the indexer.
#[derive(Default)]
pub(crate) struct IndexerWorkBatch {
    pub(crate) changes: Vec<Arc<LogEventWithPosition>>,
    pub(crate) end: Option<CommittedLogEnd>,
    pub(crate) tasks: Vec<IndexerTask>,
    /// Whether the writer has stopped, so that no batch follows this one.
    pub(crate) is_last: bool,
}

impl UnindexedChangesState {
    /// The buffer's limit grows as the indexer works through its batch. Otherwise a faster writer would fill the buffer early, and
    /// then stop all messages until that batch ends.
    fn capacity(&self) -> usize {
        MAX_BUFFERED_CHANGES.saturating_sub(self.remaining * 3 / 4)
    }

    fn has_large_backlog(&self) -> bool {
        self.is_batch_large || self.changes.len() >= INDEXING_THRESHOLD
    }
}

impl std::fmt::Debug for UnindexedChangesState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UnindexedChangesState")
            .field("changes", &self.changes.len())
            .finish_non_exhaustive()
    }
}

/// Hashes an account. Collisions are harmless, because readers filter the changes by account.
fn hash(account: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    account.hash(&mut hasher);
    hasher.finish()
}

// === impl UnindexedChanges ===

impl UnindexedChanges {
    /// Creates an empty buffer with this indexing delay.
    pub(crate) fn new(index_delay: Duration) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(UnindexedChangesState::default()),
            work_available: Condvar::new(),
            progress_made: Condvar::new(),
            index_delay,
        })
    }

    /// Fails if the last index write failed.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        self.state.lock().failure.clone().map_or(Ok(()), Err)
    }

    /// Number of changes that wait for the indexer.
    pub(crate) fn len(&self) -> usize {
        self.state.lock().changes.len()
    }

    /// Whether so many changes are unindexed that the indexer should not be throttled.
    pub(crate) fn has_large_backlog(&self) -> bool {
        self.state.lock().has_large_backlog()
    }

    /// Waits until the buffer has room for more changes. Fails if the buffer is full and the index cannot be written.
    pub(crate) fn wait_for_capacity(&self) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        while state.changes.len() >= state.capacity() {
            if let Some(failure) = &state.failure {
                return Err(failure.clone());
            }
            self.request_indexing(&mut state);
            self.progress_made.wait(&mut state);
        }
        Ok(())
    }

    fn request_indexing(&self, state: &mut MutexGuard<'_, UnindexedChangesState>) {
        if !state.is_urgent {
            state.is_urgent = true;
            self.work_available.notify_one();
        }
    }

    /// The unindexed changes of an account. May include those of accounts with the same hash.
    pub(crate) fn changes_of(&self, account: &str) -> Vec<Arc<LogEventWithPosition>> {
        let account = hash(account);
        let mut state = self.state.lock();
        let changes = [&state.indexing_by_account, &state.buffered_by_account];
        let changes = changes.into_iter().filter_map(|some| some.get(&account));
        let fresh: Vec<Arc<LogEventWithPosition>> = changes.flatten().cloned().collect();
        if fresh.len() >= ACCOUNT_INDEXING_THRESHOLD {
            self.request_indexing(&mut state);
        }
        fresh
    }

    /// Buffers the changes of a commit, which ends at `end`.
    pub(crate) fn push(&self, changes: Vec<LogEventWithPosition>, end: CommittedLogEnd) {
        let mut state = self.state.lock();
        let before = state.changes.len();
        for change in changes {
            let change = Arc::new(change);
            for account in change.event.accounts() {
                let waiting = state.buffered_by_account.entry(hash(account)).or_default();
                waiting.push(Arc::clone(&change));
            }
            state.changes.push(change);
        }
        state.end = Some(end);
        let now = state.changes.len();
        if before == 0 {
            state.since = Some(Instant::now());
        }
        if before == 0 || (before < INDEXING_THRESHOLD && now >= INDEXING_THRESHOLD) {
            self.work_available.notify_one();
        }
    }

    /// Queues a task to run after the account's changes are indexed, or after all changes if `account` is `None`. Fails
    /// if the task queue is full.
    pub(crate) fn queue_task(
        &self,
        account: Option<&str>,
        task: IndexerTask,
    ) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        if state.closed || state.tasks.len() >= MAX_TASKS {
            return Err(StoreError::Unavailable(format!(
                "busy, {MAX_TASKS} tasks are already queued for the message log index"
            )));
        }
        state.tasks.push(task);
        if account.is_none_or(|account| state.buffered_by_account.contains_key(&hash(account))) {
            self.request_indexing(&mut state);
        }
        self.work_available.notify_one();
        Ok(())
    }

    /// Waits for the next batch of changes to index. Returns an empty batch if none is due within `IDLE_INTERVAL`.
    pub(crate) fn take(&self) -> IndexerWorkBatch {
        let mut state = self.state.lock();
        let idle = Instant::now() + IDLE_INTERVAL;
        while !self.is_due(&state) && state.tasks.is_empty() {
            let until = state
                .since
                .map_or(idle, |since| idle.min(since + self.index_delay))
                .saturating_duration_since(Instant::now());
            if until.is_zero() {
                break;
            }
            self.work_available.wait_for(&mut state, until);
        }
        let mut load = IndexerWorkBatch {
            tasks: std::mem::take(&mut state.tasks),
            is_last: state.closed,
            ..IndexerWorkBatch::default()
        };
        if self.is_due(&state) {
            state.is_urgent = false;
            state.since = None;
            state.indexing_by_account = std::mem::take(&mut state.buffered_by_account);
            load.changes = std::mem::take(&mut state.changes);
            state.remaining = load.changes.len();
            state.is_batch_large = state.remaining >= MAX_BUFFERED_CHANGES / 2;
            load.end = state.end.take();
            // Wake the writer, which may be waiting for buffer capacity.
            self.progress_made.notify_all();
        }
        load
    }

    /// Pauses the indexer to leave CPU time to message traffic, unless a caller waits for it or its backlog is large.
    pub(crate) fn sleep_between_slices(&self, time: Duration) {
        let mut state = self.state.lock();
        let is_awaited = state.is_urgent || state.closed || !state.tasks.is_empty();
        if !is_awaited && !state.has_large_backlog() {
            self.work_available.wait_for(&mut state, time);
        }
    }

    /// Pauses the indexer after a disk sync, to leave the disk to the log writer. Does not pause if the buffer of
    /// unindexed changes is half full.
    pub(crate) fn sleep_after_sync(&self, time: Duration) {
        let mut state = self.state.lock();
        if !state.closed && state.changes.len() < MAX_BUFFERED_CHANGES / 2 {
            self.work_available.wait_for(&mut state, time);
        }
    }

    /// Records how many changes of its batch the indexer has yet to apply.
    pub(crate) fn report_remaining(&self, changes: usize) {
        let mut state = self.state.lock();
        state.remaining = state.remaining.min(changes);
        self.progress_made.notify_all();
    }

    /// Drops the changes that the indexer has just applied from the buffer, and wakes waiting
    /// threads.
    pub(crate) fn finish_batch(&self) {
        let mut state = self.state.lock();
        let taken = std::mem::take(&mut state.indexing_by_account);
        (state.remaining, state.failure) = (0, None);
        state.is_batch_large = false;
        self.progress_made.notify_all();
        drop(state);
        // Drop the indexed changes outside the lock, because there may be many.
        drop(taken);
    }

    /// Records that the index could not be written, and waits before the retry. Returns false if
    /// the message log has been closed, so that the indexer should give up.
    pub(crate) fn record_failure(&self, failure: StoreError) -> bool {
        let mut state = self.state.lock();
        (state.remaining, state.failure) = (0, Some(failure));
        self.progress_made.notify_all();
        if !state.closed {
            self.work_available.wait_for(&mut state, IDLE_INTERVAL);
        }
        !state.closed
    }

    /// Signals that the writer has stopped.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.work_available.notify_one();
    }

    /// Signals that the indexer has stopped, and wakes all threads that wait for it.
    pub(crate) fn mark_indexer_stopped(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.failure = Some(StoreError::Unavailable(
            "the message log indexer has stopped".to_owned(),
        ));
        self.progress_made.notify_all();
    }

    /// Whether the buffered changes are due for indexing.
    fn is_due(&self, state: &UnindexedChangesState) -> bool {
        let late = |since: Instant| since.elapsed() >= self.index_delay;
        state.is_urgent
            || state.closed
            || state.changes.len() >= INDEXING_THRESHOLD
            || state.since.is_some_and(late)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::entry::{MessageLogEvent, MessagesDeliveredEvent};
    use crate::log::frame::RecordPosition;

    #[test]
    fn a_large_batch_is_a_backlog_until_it_is_indexed() {
        let changes = UnindexedChanges::new(Duration::ZERO);
        let change = Arc::new(LogEventWithPosition {
            place: RecordPosition {
                segment: 1,
                offset: 0,
            },
            event: MessageLogEvent::Confirmed(MessagesDeliveredEvent::default()),
        });
        for (count, is_large) in [(INDEXING_THRESHOLD, false), (MAX_BUFFERED_CHANGES, true)] {
            changes.state.lock().changes = vec![Arc::clone(&change); count];
            assert_eq!(changes.take().changes.len(), count);
            assert_eq!(changes.has_large_backlog(), is_large);
            changes.finish_batch();
            assert!(!changes.has_large_backlog());
        }
    }

    #[test]
    fn the_writer_gets_room_as_the_indexer_proceeds_and_all_of_it_after_a_failure() {
        let changes = UnindexedChanges::new(Duration::ZERO);
        let eighths = || changes.state.lock().capacity() * 8 / MAX_BUFFERED_CHANGES;
        changes.state.lock().remaining = MAX_BUFFERED_CHANGES;
        assert_eq!(eighths(), 2);
        changes.report_remaining(MAX_BUFFERED_CHANGES / 2);
        assert_eq!(eighths(), 5);
        changes.close();
        changes.record_failure(StoreError::Unavailable(String::new()));
        // The retry begins the batch again.
        changes.report_remaining(MAX_BUFFERED_CHANGES);
        assert_eq!(eighths(), 8);
    }
}
