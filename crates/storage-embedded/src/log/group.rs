//! Jobs of the message log writer, and the group of jobs that is committed with one write.

use bytes::Bytes;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{Appended, IngressId, NewRow, Opened, RowId};
use tokio::sync::oneshot;

use super::entry::{Event, MessageEntry, RowEntry};
use super::index::Change;
use super::write_queue::QueuePermit;

/// Reply channel of a job.
pub(crate) type ReplySender<T> = oneshot::Sender<Result<T, StoreError>>;

/// An operation queued for the message log writer.
pub(crate) enum Job {
    Append {
        rows: Vec<NewRow>,
        caller: ReplySender<Vec<Appended>>,
    },
    Confirm {
        account: BareJid,
        rows: Vec<RowId>,
        caller: ReplySender<()>,
    },
    Open {
        account: BareJid,
        epoch: u64,
        caller: ReplySender<Opened>,
    },
    Replace {
        account: BareJid,
        row: RowId,
        payload: Bytes,
        caller: ReplySender<bool>,
    },
    Erase {
        account: BareJid,
        caller: ReplySender<()>,
    },
    /// Copies a record to the end of the message log, for compaction.
    Move(MessageEntry),
    /// Appends an event verbatim: one that compaction copies from an old segment, or a message from a backup.
    Keep {
        event: Event,
        caller: ReplySender<()>,
    },
}

/// A job's reply, held back until the job's commit group is durable.
pub(crate) enum Reply {
    Appended(ReplySender<Vec<Appended>>, Vec<Appended>),
    Opened(ReplySender<Opened>, Opened),
    Replaced(ReplySender<bool>, bool),
    Done(ReplySender<()>),
}

/// Jobs that are written and synced together.
#[derive(Default)]
pub(crate) struct CommitGroup {
    pub(crate) changes: Vec<Change>,
    pub(crate) answers: Vec<Reply>,
    /// The jobs' shares of the write queue's capacity, released after the write.
    pub(crate) room: Vec<QueuePermit>,
    /// Whether the group needs a sync, because a caller waits until its job is durable.
    pub(crate) durable: bool,
    /// Whether the sync must not be delayed, for example because a message is waiting to be delivered.
    pub(crate) urgent: bool,
    pub(crate) rows: u64,
}

// === impl Job ===

impl Job {
    /// Whether the job reads the current index state, so that earlier jobs must be committed first.
    pub(crate) fn is_solitary(&self) -> bool {
        matches!(
            self,
            Self::Open { .. } | Self::Replace { .. } | Self::Erase { .. }
        )
    }
}

// === impl CommitGroup ===

impl CommitGroup {
    /// Whether to wait briefly for more jobs to share the sync.
    pub(crate) fn may_wait(&self) -> bool {
        self.durable && !self.urgent
    }

    /// Finds a duplicate within this group: the id of the account's message with this deduplication id.
    pub(crate) fn arrived(&self, account: &str, ingress: IngressId) -> Option<RowId> {
        let changes = self
            .changes
            .iter()
            .filter_map(|change| match &change.event {
                Event::Message(message) => Some(message),
                _ => None,
            });
        let same = |message: &&MessageEntry| {
            (message.session, message.count) == (ingress.session, ingress.count)
        };
        let mut rows = changes.filter(same).flat_map(|message| &message.rows);
        rows.find(|row| row.account == account).map(RowEntry::id)
    }

    /// Whether the group changes the message log of any account that has this message.
    pub(crate) fn concerns(&self, message: &MessageEntry) -> bool {
        let mut accounts = self
            .changes
            .iter()
            .flat_map(|change| change.event.accounts());
        accounts.any(|account| message.rows.iter().any(|row| row.account == account))
    }

    /// Replies at once to a job that has failed. Otherwise holds the reply until the group is written.
    pub(crate) fn finish<T, U>(
        &mut self,
        result: Result<U, StoreError>,
        caller: ReplySender<T>,
        answer_with: impl FnOnce(ReplySender<T>, U) -> Reply,
    ) {
        match result {
            Ok(value) => self.answers.push(answer_with(caller, value)),
            Err(error) => answer(caller, Err(error)),
        }
    }
}

// === impl Reply ===

impl Reply {
    pub(crate) fn give(self, result: Result<(), StoreError>) {
        match self {
            Self::Appended(caller, appended) => answer(caller, result.map(|()| appended)),
            Self::Opened(caller, opened) => answer(caller, result.map(|()| opened)),
            Self::Replaced(caller, replaced) => answer(caller, result.map(|()| replaced)),
            Self::Done(caller) => answer(caller, result),
        }
    }
}

fn answer<T>(caller: ReplySender<T>, result: Result<T, StoreError>) {
    // The caller may have dropped the receiver.
    drop(caller.send(result));
}
