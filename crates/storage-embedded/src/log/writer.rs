//! Writer thread: commits all queued jobs as one group, with one write and one sync, and then replies.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{Appended, IngressId, NewRow, Opened, RowId};
use tokio::time::Instant;

use super::entry::{Confirmed, Entry, Erased, Event, MessageEntry, OpenedBy};
use super::failure;
use super::frame::RecordPosition;
use super::group::{CommitGroup, Job, Reply};
use super::health::{Health, WriteError};
use super::homes::HomeCache;
use super::index::Change;
use super::journal::{Journal, JournalError, Segments};
use super::metrics::Metrics;
use super::preallocator::Preallocator;
use super::tail::{End, Tail};
use super::write_queue::QueuePermit;
use crate::config::Durability;
use crate::queue::{JobReceiver, NextJob};

/// How long a commit with only senders' archive copies waits for the recipients' copies of the same messages, so that
/// one sync covers both.
const GROUP_COMMIT_DELAY: Duration = Duration::from_millis(2);

/// Minimum interval between commits under load. Without it, threads would wake each other every few messages on a fast
/// disk.
const MIN_GROUP_INTERVAL: Duration = Duration::from_millis(2);
/// Messages per commit from which the writer counts as under load.
const BUSY_GROUP_ROWS: u64 = 8;

/// How often an idle writer retries a failed disk.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Closes the indexer's buffer on drop, including after a panic.
struct WriterExitGuard(Arc<Tail>);

/// State of the writer thread.
pub(crate) struct Writer {
    pub(crate) journal: Journal,
    pub(crate) segments: Arc<Segments>,
    pub(crate) homes: HomeCache,
    pub(crate) tail: Arc<Tail>,
    pub(crate) jobs: JobReceiver<(Job, QueuePermit)>,
    /// Maximum jobs per commit group.
    pub(crate) batch: usize,
    /// Approximate maximum bytes per commit group.
    pub(crate) batch_bytes: usize,
    pub(crate) durability: Durability,
    pub(crate) preallocator: Preallocator,
    pub(crate) health: Arc<Health>,
    pub(crate) metrics: Metrics,
    pub(crate) buffer: Vec<u8>,
}

// === impl Writer ===

impl Writer {
    /// Commits jobs until the write queue is closed and empty.
    pub(crate) fn run(mut self) {
        let _ending = WriterExitGuard(Arc::clone(&self.tail));
        let mut rest: Option<Instant> = None;
        while let Some(first) = self.next() {
            if let Some(until) = rest {
                std::thread::park_timeout(until.saturating_duration_since(Instant::now()));
            }
            let mut group = CommitGroup::default();
            let began = Instant::now();
            self.add(&mut group, first);
            while group.room.len() < self.batch && self.journal.staged() < self.batch_bytes {
                let next = match self.jobs.next_now() {
                    None if group.may_wait() => match self
                        .jobs
                        .next_within(GROUP_COMMIT_DELAY.saturating_sub(began.elapsed()))
                    {
                        NextJob::Job(job) => Some(job),
                        NextJob::TimedOut | NextJob::Closed => None,
                    },
                    next => next,
                };
                match next {
                    Some(job) => self.add(&mut group, job),
                    None => break,
                }
            }
            rest = (group.rows >= BUSY_GROUP_ROWS).then(|| began + MIN_GROUP_INTERVAL);
            self.commit(group);
            self.homes.sweep();
            self.preallocator
                .look(self.journal.end().place, self.journal.grows());
        }
        if let Err(error) = self.journal.sync() {
            tracing::error!(
                %error,
                "cannot sync the message log at shutdown; delivered messages may be delivered again"
            );
        }
    }

    /// Waits for a job. While idle, probes a failed disk and syncs unsynced data: if the indexer's sync failed, only
    /// the writer can rewrite that data.
    fn next(&mut self) -> Option<(Job, QueuePermit)> {
        loop {
            let is_well = self.health.check().is_ok();
            let is_synced = self.durability != Durability::Synced || self.journal.is_synced();
            if is_well && is_synced {
                return self.jobs.next();
            }
            match self.jobs.next_within(PROBE_INTERVAL) {
                NextJob::Job(job) => return Some(job),
                NextJob::Closed => return None,
                NextJob::TimedOut => {
                    self.health.begin();
                    let probed = if is_well {
                        self.journal.sync()
                    } else {
                        self.journal.probe()
                    };
                    let probed = probed.map_err(WriteError::of_io);
                    self.health.set(probed.as_ref().map(drop));
                }
            }
        }
    }

    /// Adds a job to the commit group. Commits the group first if the job depends on its changes.
    fn add(&mut self, group: &mut CommitGroup, (job, ticket): (Job, QueuePermit)) {
        self.metrics.writes.add(-1);
        if job.is_solitary() {
            self.commit(std::mem::take(group));
        }
        group.room.push(ticket);
        match job {
            Job::Append { rows, caller } => {
                let appended = self.append(group, rows);
                group.finish(appended, caller, Reply::Appended);
            }
            Job::Confirm {
                account,
                rows,
                caller,
            } => {
                let event = Event::Confirmed(Confirmed::of(account.as_str(), &rows));
                let staged = self.stage(group, event);
                group.finish(staged, caller, |caller, ()| Reply::Done(caller));
            }
            Job::Move(message) => {
                if group.concerns(&message) {
                    let room = std::mem::take(&mut group.room);
                    self.commit(std::mem::take(group));
                    group.room = room;
                }
                if let Err(error) = self.relocate(group, message) {
                    tracing::warn!(%error, "cannot move a message during log compaction");
                }
            }
            Job::Keep { event, caller } => {
                let kept = self.keep(group, event);
                group.finish(kept, caller, |caller, ()| Reply::Done(caller));
            }
            Job::Open {
                account,
                epoch,
                caller,
            } => {
                let opened = self.open(group, &account, epoch);
                group.finish(opened, caller, Reply::Opened);
            }
            Job::Replace {
                account,
                row,
                payload,
                caller,
            } => {
                let replaced = self.replace(group, &account, row, payload);
                group.finish(replaced, caller, Reply::Replaced);
            }
            Job::Erase { account, caller } => {
                let erased = self.erase(group, &account);
                group.finish(erased, caller, |caller, ()| Reply::Done(caller));
            }
        }
    }

    /// Checks new messages and adds the accepted ones to the commit group.
    fn append(
        &mut self,
        group: &mut CommitGroup,
        rows: Vec<NewRow>,
    ) -> Result<Vec<Appended>, StoreError> {
        // A duplicate also needs the sync, because its original may not be durable yet.
        group.durable = true;
        let mut appended = Vec::with_capacity(rows.len());
        for row in rows {
            group.urgent |= row.message.purpose.is_owed();
            let result = self.admit(group, &row)?;
            if let Appended::At(_) = result {
                group.rows += 1;
                self.stage(group, Event::Message(MessageEntry::of(row)))?;
            }
            appended.push(result);
        }
        Ok(appended)
    }

    /// Decides whether to append a message: its epoch must be current, it must not be a duplicate, and its id must be
    /// above the last one.
    fn admit(&mut self, group: &CommitGroup, row: &NewRow) -> Result<Appended, StoreError> {
        let (id, message) = (row.id, &row.message);
        let now = message.received;
        let IngressId { session, count } = message.ingress;
        let home = self.homes.get(&row.account, now)?;
        if home.epoch != row.epoch {
            return Ok(Appended::Fenced { epoch: home.epoch });
        }
        if home
            .arrivals
            .get(&session)
            .is_some_and(|highest| count <= *highest)
        {
            let here = group.arrived(row.account.as_str(), message.ingress);
            let repeat = match here {
                Some(id) => Some(id),
                None => self.homes.arrived(&row.account, message.ingress, now)?,
            };
            if let Some(id) = repeat {
                return Ok(Appended::Repeat(id));
            }
        }
        let home = self.homes.get(&row.account, now)?;
        if let Some(last) = home.last.filter(|last| last.order() >= id.order()) {
            return Ok(Appended::OutOfOrder { last });
        }
        home.last = Some(id);
        let highest = home.arrivals.entry(session).or_default();
        *highest = count.max(*highest);
        Ok(Appended::At(id))
    }

    fn open(
        &mut self,
        group: &mut CommitGroup,
        account: &BareJid,
        epoch: u64,
    ) -> Result<Opened, StoreError> {
        let tail = self.homes.tail(account)?;
        let home = self.homes.get(account, 0)?;
        if epoch < home.epoch {
            return Ok(Opened::Fenced { epoch: home.epoch });
        }
        home.epoch = epoch;
        let account = account.as_str().to_owned();
        self.stage(group, Event::Opened(OpenedBy { account, epoch }))?;
        group.durable = true;
        group.urgent = true;
        Ok(Opened::Home(tail))
    }

    fn replace(
        &mut self,
        group: &mut CommitGroup,
        account: &BareJid,
        row: RowId,
        payload: Bytes,
    ) -> Result<bool, StoreError> {
        let Some(found) = self.homes.find(account.as_str(), row)? else {
            return Ok(false);
        };
        let record = self
            .segments
            .read(found.place)
            .map_err(failure::of_journal)?;
        let Event::Message(message) = Entry::read(record)? else {
            return Err(failure::of_journal(JournalError::Damaged(found.place)));
        };
        let mut message = message.replaced(row, account.as_str(), payload, found.place);
        for row in &mut message.rows {
            row.copy_flags(found);
        }
        self.stage(group, Event::Message(message))?;
        group.durable = true;
        group.urgent = true;
        Ok(true)
    }

    /// Copies a message to the end of the message log for compaction, for those accounts whose index entries still
    /// point to the old record.
    fn relocate(
        &mut self,
        group: &mut CommitGroup,
        mut message: MessageEntry,
    ) -> Result<(), StoreError> {
        let from = message.instead.map(RecordPosition::from);
        let mut rows = Vec::new();
        for mut row in message.rows {
            let found = self.homes.find(&row.account, row.id())?;
            if let Some(found) = found.filter(|found| Some(found.place) == from) {
                row.copy_flags(found);
                rows.push(row);
            }
        }
        message.rows = rows;
        if message.rows.is_empty() {
            return Ok(());
        }
        self.stage(group, Event::Message(message))
    }

    /// Appends an event verbatim, except that a "log opened" event gets the account's current epoch.
    fn keep(&mut self, group: &mut CommitGroup, event: Event) -> Result<(), StoreError> {
        group.durable = true;
        let Event::Opened(OpenedBy { account, .. }) = event else {
            return self.stage(group, event);
        };
        let Ok(of) = BareJid::parse(&account) else {
            return Ok(());
        };
        let epoch = self.homes.get(&of, 0)?.epoch;
        if epoch == 0 {
            return Ok(());
        }
        self.stage(group, Event::Opened(OpenedBy { account, epoch }))
    }

    fn erase(&mut self, group: &mut CommitGroup, account: &BareJid) -> Result<(), StoreError> {
        self.homes.forget(account);
        let account = account.as_str().to_owned();
        self.stage(
            group,
            Event::Erased(Erased {
                account,
                before: None,
            }),
        )?;
        group.durable = true;
        Ok(())
    }

    fn stage(&mut self, group: &mut CommitGroup, event: Event) -> Result<(), StoreError> {
        let event = event.write(&mut self.buffer);
        let staged = self.journal.stage(&self.buffer);
        if let Some(error) = staged.as_ref().err().and_then(WriteError::of_journal) {
            self.health.set(Err(&error));
        }
        let place = staged.map_err(failure::of_journal)?;
        group.changes.push(Change {
            place,
            event: event.without_payload(),
        });
        Ok(())
    }

    /// Writes the group, syncs it if a caller requires that, and replies.
    fn commit(&mut self, group: CommitGroup) {
        let CommitGroup {
            changes,
            answers,
            room,
            durable,
            rows,
            ..
        } = group;
        if changes.is_empty() && !durable {
            for answer in answers {
                answer.give(Ok(()));
            }
            return;
        }
        let started = Instant::now();
        self.health.begin();
        let result = self.write(durable);
        self.health.set(result.as_ref().map(drop));
        let result = result.map_err(|failed| failed.error);
        if result.is_ok() {
            self.journal.accept();
            let synced = durable && self.durability == Durability::Synced;
            let unsynced = (!synced && self.durability == Durability::Synced)
                .then(|| self.journal.file().written());
            let position = self.journal.end();
            self.tail.push(changes, End { position, unsynced });
            self.metrics
                .committed(rows, started.elapsed(), self.tail.len());
        } else {
            self.journal.abandon();
            // Clear the cache, because it includes messages of the failed commit.
            self.homes.forget_all();
        }
        drop(room);
        for answer in answers {
            answer.give(result.clone());
        }
    }

    fn write(&mut self, durable: bool) -> Result<(), WriteError> {
        self.tail.room().map_err(WriteError::of_index)?;
        self.journal.write().map_err(WriteError::of_io)?;
        if durable && self.durability == Durability::Synced {
            self.journal.sync().map_err(WriteError::of_io)?;
            self.health.synced();
        }
        Ok(())
    }
}

// === impl WriterExitGuard ===

impl Drop for WriterExitGuard {
    fn drop(&mut self) {
        self.0.close();
    }
}
