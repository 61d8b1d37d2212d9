//! Writer thread: commits all queued jobs as one group, with one write and one sync, and then replies.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    AppendOutcome, MessageLogOpenOutcome, NewMessageRow, StanzaDedupId, StoredMessageId,
};
use tokio::time::Instant;

use super::commit_group::{CommitGroup, LogWriteJob, PendingJobReply};
use super::entry::{
    AccountLogErasedEvent, LogOpenedEvent, MessageLogEntry, MessageLogEvent, MessageStoredEvent,
    MessagesDeliveredEvent,
};
use super::failure;
use super::frame::RecordPosition;
use super::health::{LogWriteError, MessageLogHealth};
use super::index::LogEventWithPosition;
use super::journal::{JournalError, JournalWriter, SegmentFiles};
use super::metrics::MessageLogMetrics;
use super::position_cache::AccountAppendStateCache;
use super::preallocator::SegmentPreallocator;
use super::unindexed::{CommittedLogEnd, UnindexedChanges};
use super::write_queue::WriteQueuePermit;
use crate::config::EmbeddedDurability;
use crate::queue::{JobReceiver, JobWaitOutcome};

/// How long the writer delays a commit that only archives messages. A message is archived for its sender just before it
/// is stored for its recipient, so the delay lets both writes share one disk sync.
const GROUP_COMMIT_DELAY: Duration = Duration::from_millis(2);

/// Minimum interval between commits under load. Without this interval, a fast disk would commit every few messages, and
/// each commit costs thread wake-ups.
const MIN_GROUP_INTERVAL: Duration = Duration::from_millis(2);
/// The writer counts as under load when a commit has at least this many messages.
const BUSY_GROUP_ROWS: u64 = 8;

/// After a failed write, how often an idle writer tests whether the disk works again.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// On drop, including after a panic, tells the indexer that the writer has stopped.
struct LogWriterExitGuard(Arc<UnindexedChanges>);

/// State of the writer thread.
pub(crate) struct MessageLogWriter {
    pub(crate) journal: JournalWriter,
    pub(crate) segments: Arc<SegmentFiles>,
    pub(crate) append_states: AccountAppendStateCache,
    pub(crate) tail: Arc<UnindexedChanges>,
    pub(crate) jobs: JobReceiver<(LogWriteJob, WriteQueuePermit)>,
    /// Maximum jobs per commit group.
    pub(crate) batch: usize,
    /// Approximate maximum bytes per commit group.
    pub(crate) batch_bytes: usize,
    pub(crate) durability: EmbeddedDurability,
    pub(crate) preallocator: SegmentPreallocator,
    pub(crate) health: Arc<MessageLogHealth>,
    pub(crate) metrics: MessageLogMetrics,
    pub(crate) buffer: Vec<u8>,
}

// === impl MessageLogWriter ===

impl MessageLogWriter {
    /// Commits jobs until the write queue is closed and empty.
    pub(crate) fn run(mut self) {
        let _ending = LogWriterExitGuard(Arc::clone(&self.tail));
        let mut rest: Option<Instant> = None;
        while let Some(first) = self.next() {
            if let Some(until) = rest {
                std::thread::park_timeout(until.saturating_duration_since(Instant::now()));
            }
            let mut group = CommitGroup::default();
            let began = Instant::now();
            let (job, ticket) = first;
            self.add(&mut group, job, ticket);
            while group.permits.len() < self.batch && self.journal.staged() < self.batch_bytes {
                let next = match self.jobs.next_now() {
                    None if group.may_wait() => match self
                        .jobs
                        .next_within(GROUP_COMMIT_DELAY.saturating_sub(began.elapsed()))
                    {
                        JobWaitOutcome::Job(job) => Some(job),
                        JobWaitOutcome::TimedOut | JobWaitOutcome::Closed => None,
                    },
                    next => next,
                };
                match next {
                    Some((job, ticket)) => self.add(&mut group, job, ticket),
                    None => break,
                }
            }
            rest = (group.rows >= BUSY_GROUP_ROWS).then(|| began + MIN_GROUP_INTERVAL);
            self.commit(group);
            self.append_states.sweep();
            self.preallocator
                .request_if_due(self.journal.end().place, self.journal.grows());
        }
        if let Err(error) = self.journal.sync() {
            tracing::error!(
                %error,
                "cannot sync the message log at shutdown; recent delivery confirmations may be lost, so clients may get those messages again"
            );
        }
    }

    /// Waits for the next job. While idle, syncs unsynced data, and retests the disk after a
    /// failure.
    ///
    /// The sync cannot be left to the indexer: after a failed sync the data must be written again,
    /// and only the writer has a copy of it.
    fn next(&mut self) -> Option<(LogWriteJob, WriteQueuePermit)> {
        loop {
            let is_well = self.health.check().is_ok();
            let is_synced =
                self.durability != EmbeddedDurability::Synced || self.journal.is_synced();
            if is_well && is_synced {
                return self.jobs.next();
            }
            match self.jobs.next_within(PROBE_INTERVAL) {
                JobWaitOutcome::Job(job) => return Some(job),
                JobWaitOutcome::Closed => return None,
                JobWaitOutcome::TimedOut => {
                    self.health.record_write_start();
                    let probed = if is_well {
                        self.journal.sync()
                    } else {
                        self.journal.probe()
                    };
                    let probed = probed.map_err(LogWriteError::of_io);
                    self.health.record_result(probed.as_ref().map(drop));
                }
            }
        }
    }

    /// Adds a job to the commit group. Commits the group first if the job depends on its changes.
    fn add(&mut self, group: &mut CommitGroup, job: LogWriteJob, ticket: WriteQueuePermit) {
        self.metrics.queued_writes.add(-1);
        if job.needs_prior_commit() {
            self.commit(std::mem::take(group));
        }
        group.permits.push(ticket);
        match job {
            LogWriteJob::Append { rows, caller } => {
                let appended = self.append(group, rows);
                group.finish(appended, caller, PendingJobReply::Appended);
            }
            LogWriteJob::Confirm {
                account,
                rows,
                caller,
            } => {
                let event =
                    MessageLogEvent::Confirmed(MessagesDeliveredEvent::of(account.as_str(), &rows));
                let staged = self.stage(group, event);
                group.finish(staged, caller, |caller, ()| PendingJobReply::Done(caller));
            }
            LogWriteJob::Move(message) => {
                if group.touches_accounts_of(&message) {
                    let room = std::mem::take(&mut group.permits);
                    self.commit(std::mem::take(group));
                    group.permits = room;
                }
                if let Err(error) = self.relocate(group, message) {
                    tracing::warn!(%error, "message log compaction cannot copy a message; the message is kept, but the disk space of its segment is not freed yet");
                }
            }
            LogWriteJob::AppendVerbatim { event, caller } => {
                let kept = self.append_verbatim(group, event);
                group.finish(kept, caller, |caller, ()| PendingJobReply::Done(caller));
            }
            LogWriteJob::Open {
                account,
                epoch,
                caller,
            } => {
                let opened = self.open(group, &account, epoch);
                group.finish(opened, caller, PendingJobReply::Opened);
            }
            LogWriteJob::Replace {
                account,
                row,
                payload,
                caller,
            } => {
                let replaced = self.replace(group, &account, row, payload);
                group.finish(replaced, caller, PendingJobReply::Replaced);
            }
            LogWriteJob::Erase { account, caller } => {
                let erased = self.erase(group, &account);
                group.finish(erased, caller, |caller, ()| PendingJobReply::Done(caller));
            }
        }
    }

    /// Adds new messages to the commit group. Skips duplicates, messages with the wrong epoch
    /// (fencing token), and messages whose id is not above the account's last one.
    fn append(
        &mut self,
        group: &mut CommitGroup,
        rows: Vec<NewMessageRow>,
    ) -> Result<Vec<AppendOutcome>, StoreError> {
        // A duplicate is not written, but its reply must also wait for a sync: the original may not be on disk yet.
        group.needs_sync = true;
        group.changes.reserve(rows.len());
        let mut appended = Vec::with_capacity(rows.len());
        for row in rows {
            group.urgent |= row.message.purpose.is_owed();
            let result = self.admit(group, &row)?;
            if let AppendOutcome::Stored(_) = result {
                group.rows += 1;
                self.stage(group, MessageLogEvent::Message(MessageStoredEvent::of(row)))?;
            }
            appended.push(result);
        }
        Ok(appended)
    }

    /// Decides whether to append a message. Its epoch (fencing token) must be current, it must not be a duplicate, and
    /// its id must be above the account's last one.
    fn admit(
        &mut self,
        group: &CommitGroup,
        row: &NewMessageRow,
    ) -> Result<AppendOutcome, StoreError> {
        let (id, message) = (row.id, &row.message);
        let now = message.received;
        let StanzaDedupId { session, count } = message.ingress;
        let mut home = self.append_states.get(&row.account, now)?;
        if home.epoch != row.epoch {
            return Ok(AppendOutcome::Fenced { epoch: home.epoch });
        }
        if home
            .highest_counts
            .get(&session)
            .is_some_and(|highest| count <= *highest)
        {
            let here = group.find_duplicate(row.account.as_str(), message.ingress);
            let repeat = match here {
                Some(id) => Some(id),
                None => self
                    .append_states
                    .find_duplicate(&row.account, message.ingress, now)?,
            };
            if let Some(id) = repeat {
                return Ok(AppendOutcome::Duplicate(id));
            }
            home = self.append_states.get(&row.account, now)?;
        }
        if let Some(last) = home.last.filter(|last| last.order() >= id.order()) {
            return Ok(AppendOutcome::OutOfOrder { last });
        }
        home.last = Some(id);
        let highest = home.highest_counts.entry(session).or_default();
        *highest = count.max(*highest);
        Ok(AppendOutcome::Stored(id))
    }

    fn open(
        &mut self,
        group: &mut CommitGroup,
        account: &BareJid,
        epoch: u64,
    ) -> Result<MessageLogOpenOutcome, StoreError> {
        let tail = self.append_states.tail(account)?;
        let home = self.append_states.get(account, 0)?;
        if epoch < home.epoch {
            return Ok(MessageLogOpenOutcome::Fenced { epoch: home.epoch });
        }
        home.epoch = epoch;
        let account = account.as_str().to_owned();
        self.stage(
            group,
            MessageLogEvent::Opened(LogOpenedEvent { account, epoch }),
        )?;
        group.needs_sync = true;
        group.urgent = true;
        Ok(MessageLogOpenOutcome::Home(tail))
    }

    fn replace(
        &mut self,
        group: &mut CommitGroup,
        account: &BareJid,
        row: StoredMessageId,
        payload: Bytes,
    ) -> Result<bool, StoreError> {
        let Some(found) = self.append_states.find(account.as_str(), row)? else {
            return Ok(false);
        };
        let record = self
            .segments
            .read(found.place)
            .map_err(failure::of_journal)?;
        let MessageLogEvent::Message(message) = MessageLogEntry::read(record)? else {
            return Err(failure::of_journal(JournalError::Damaged(found.place)));
        };
        let mut message = message.replaced(row, account.as_str(), payload, found.place);
        for row in &mut message.rows {
            row.copy_flags(found);
        }
        self.stage(group, MessageLogEvent::Message(message))?;
        group.needs_sync = true;
        group.urgent = true;
        Ok(true)
    }

    /// Copies a message's record to the end of the log, for compaction. The copy names only the accounts whose index
    /// entries still point to the old record.
    fn relocate(
        &mut self,
        group: &mut CommitGroup,
        mut message: MessageStoredEvent,
    ) -> Result<(), StoreError> {
        let from = message.supersedes.map(RecordPosition::from);
        let mut rows = Vec::new();
        for mut row in message.rows {
            let found = self.append_states.find(&row.account, row.id())?;
            if let Some(found) = found.filter(|found| Some(found.place) == from) {
                row.copy_flags(found);
                rows.push(row);
            }
        }
        message.rows = rows;
        if message.rows.is_empty() {
            return Ok(());
        }
        self.stage(group, MessageLogEvent::Message(message))
    }

    /// Appends an event that was copied from an old segment or from a backup. The event is
    /// unchanged, except that a "log opened" event gets the account's current epoch (fencing
    /// token).
    fn append_verbatim(
        &mut self,
        group: &mut CommitGroup,
        event: MessageLogEvent,
    ) -> Result<(), StoreError> {
        group.needs_sync = true;
        let MessageLogEvent::Opened(LogOpenedEvent { account, .. }) = event else {
            return self.stage(group, event);
        };
        let Ok(of) = BareJid::parse(&account) else {
            return Ok(());
        };
        let epoch = self.append_states.get(&of, 0)?.epoch;
        if epoch == 0 {
            return Ok(());
        }
        self.stage(
            group,
            MessageLogEvent::Opened(LogOpenedEvent { account, epoch }),
        )
    }

    fn erase(&mut self, group: &mut CommitGroup, account: &BareJid) -> Result<(), StoreError> {
        self.append_states.evict(account);
        let account = account.as_str().to_owned();
        self.stage(
            group,
            MessageLogEvent::Erased(AccountLogErasedEvent {
                account,
                before: None,
            }),
        )?;
        group.needs_sync = true;
        Ok(())
    }

    fn stage(&mut self, group: &mut CommitGroup, event: MessageLogEvent) -> Result<(), StoreError> {
        event.write(&mut self.buffer);
        let staged = self.journal.stage(&self.buffer);
        if let Some(error) = staged.as_ref().err().and_then(LogWriteError::of_journal) {
            self.health.record_result(Err(&error));
        }
        let place = staged.map_err(failure::of_journal)?;
        group.changes.push(LogEventWithPosition {
            place,
            event: event.without_payload(),
        });
        Ok(())
    }

    /// Writes a group of jobs to the message log, syncs it if a caller requires that, and replies to the callers.
    fn commit(&mut self, group: CommitGroup) {
        let CommitGroup {
            changes,
            replies: answers,
            permits: room,
            needs_sync: durable,
            rows,
            ..
        } = group;
        if changes.is_empty() && !durable {
            for answer in answers {
                answer.send(Ok(()));
            }
            return;
        }
        let started = Instant::now();
        self.health.record_write_start();
        let result = self.write(durable);
        self.health.record_result(result.as_ref().map(drop));
        let result = result.map_err(|failed| failed.error);
        if result.is_ok() {
            self.journal.commit_staged();
            let synced = durable && self.durability == EmbeddedDurability::Synced;
            let unsynced = (!synced && self.durability == EmbeddedDurability::Synced)
                .then(|| self.journal.file().pending_sync());
            let position = self.journal.end();
            self.tail
                .push(changes, CommittedLogEnd { position, unsynced });
            self.metrics
                .committed(rows, started.elapsed(), self.tail.len());
        } else {
            self.journal.discard_staged();
            // Clear the cache, because it includes messages of the failed commit.
            self.append_states.evict_all();
        }
        drop(room);
        for answer in answers {
            answer.send(result.clone());
        }
    }

    fn write(&mut self, durable: bool) -> Result<(), LogWriteError> {
        self.tail
            .wait_for_capacity()
            .map_err(LogWriteError::of_index)?;
        self.journal.write().map_err(LogWriteError::of_io)?;
        if durable && self.durability == EmbeddedDurability::Synced {
            self.journal.sync().map_err(LogWriteError::of_io)?;
            self.health.count_sync();
        }
        Ok(())
    }
}

// === impl LogWriterExitGuard ===

impl Drop for LogWriterExitGuard {
    fn drop(&mut self) {
        self.0.close();
    }
}
