//! Jobs of the message log writer, and the group of jobs that is committed with one write.

use bytes::Bytes;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    AppendOutcome, MessageLogOpenOutcome, NewMessageRow, StanzaDedupId, StoredMessageId,
};
use tokio::sync::oneshot;

use super::entry::{AccountMessageCopyProto, MessageLogEvent, MessageStoredEvent};
use super::index::LogEventWithPosition;
use super::write_queue::WriteQueuePermit;

/// Reply channel of a job.
pub(crate) type JobReplySender<T> = oneshot::Sender<Result<T, StoreError>>;

/// An operation queued for the message log writer.
pub(crate) enum LogWriteJob {
    Append {
        rows: Vec<NewMessageRow>,
        caller: JobReplySender<Vec<AppendOutcome>>,
    },
    Confirm {
        account: BareJid,
        rows: Vec<StoredMessageId>,
        caller: JobReplySender<()>,
    },
    Open {
        account: BareJid,
        epoch: u64,
        caller: JobReplySender<MessageLogOpenOutcome>,
    },
    Replace {
        account: BareJid,
        row: StoredMessageId,
        payload: Bytes,
        caller: JobReplySender<bool>,
    },
    Erase {
        account: BareJid,
        caller: JobReplySender<()>,
    },
    /// Copies a record to the end of the message log, for compaction.
    Move(MessageStoredEvent),
    /// Appends an event verbatim: one that compaction copies from an old segment, or a message from a backup.
    AppendVerbatim {
        event: MessageLogEvent,
        caller: JobReplySender<()>,
    },
}

/// The reply to a write job, held back until all jobs that are committed with it are on disk.
pub(crate) enum PendingJobReply {
    Appended(JobReplySender<Vec<AppendOutcome>>, Vec<AppendOutcome>),
    Opened(JobReplySender<MessageLogOpenOutcome>, MessageLogOpenOutcome),
    Replaced(JobReplySender<bool>, bool),
    Done(JobReplySender<()>),
}

/// Jobs that are written and synced together.
#[derive(Default)]
pub(crate) struct CommitGroup {
    pub(crate) changes: Vec<LogEventWithPosition>,
    pub(crate) replies: Vec<PendingJobReply>,
    /// The write queue capacity that these jobs have reserved. It is released after they are written.
    pub(crate) permits: Vec<WriteQueuePermit>,
    /// Whether the group needs a sync, because a caller waits until its job is durable.
    pub(crate) needs_sync: bool,
    /// Whether this group must be synced to disk without delay, for example because a message's delivery waits for it.
    pub(crate) urgent: bool,
    pub(crate) rows: u64,
}

// === impl LogWriteJob ===

impl LogWriteJob {
    /// Whether earlier jobs must be committed before this one, because this job reads the state that they change.
    pub(crate) fn needs_prior_commit(&self) -> bool {
        matches!(
            self,
            Self::Open { .. } | Self::Replace { .. } | Self::Erase { .. }
        )
    }
}

// === impl CommitGroup ===

impl CommitGroup {
    /// Whether the writer may briefly delay this commit, so that more jobs can share its disk sync.
    pub(crate) fn may_wait(&self) -> bool {
        self.needs_sync && !self.urgent
    }

    /// Finds a duplicate within this group: the id of the account's message with this deduplication id.
    pub(crate) fn find_duplicate(
        &self,
        account: &str,
        ingress: StanzaDedupId,
    ) -> Option<StoredMessageId> {
        let changes = self
            .changes
            .iter()
            .filter_map(|change| match &change.event {
                MessageLogEvent::Message(message) => Some(message),
                _ => None,
            });
        let same = |message: &&MessageStoredEvent| {
            (message.session, message.count) == (ingress.session, ingress.count)
        };
        let mut rows = changes.filter(same).flat_map(|message| &message.rows);
        rows.find(|row| row.account == account)
            .map(AccountMessageCopyProto::id)
    }

    /// Whether a job in this commit group changes the log of one of the message's accounts.
    pub(crate) fn touches_accounts_of(&self, message: &MessageStoredEvent) -> bool {
        let mut accounts = self
            .changes
            .iter()
            .flat_map(|change| change.event.accounts());
        accounts.any(|account| message.rows.iter().any(|row| row.account == account))
    }

    /// Handles a job's result. An error is sent to the caller at once; a success is sent only after
    /// the commit group has been written.
    pub(crate) fn finish<T, U>(
        &mut self,
        result: Result<U, StoreError>,
        caller: JobReplySender<T>,
        answer_with: impl FnOnce(JobReplySender<T>, U) -> PendingJobReply,
    ) {
        match result {
            Ok(value) => self.replies.push(answer_with(caller, value)),
            Err(error) => send_reply(caller, Err(error)),
        }
    }
}

// === impl PendingJobReply ===

impl PendingJobReply {
    pub(crate) fn send(self, result: Result<(), StoreError>) {
        match self {
            Self::Appended(caller, appended) => send_reply(caller, result.map(|()| appended)),
            Self::Opened(caller, opened) => send_reply(caller, result.map(|()| opened)),
            Self::Replaced(caller, replaced) => send_reply(caller, result.map(|()| replaced)),
            Self::Done(caller) => send_reply(caller, result),
        }
    }
}

fn send_reply<T>(caller: JobReplySender<T>, result: Result<T, StoreError>) {
    // The caller may have dropped the receiver.
    drop(caller.send(result));
}
