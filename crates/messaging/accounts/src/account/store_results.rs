//! The results of a store job, which is a batch of reads and writes for one account.

use std::collections::VecDeque;

use rookery_archive::followers::UnreadPage;
use rookery_extension::IqAnswerWithActions;
use rookery_storage::message_log::{AppendOutcome, MessageRow};
use rookery_storage::{RecordUpdateOutcome, StoreError};

use super::{AccountStoreOperation, MessageLogSummary, StoreOperationResult};

/// The results of one batch of store reads and writes for an account.
#[derive(Debug, Default)]
pub struct StoreJobResults {
    pub(crate) roster: Option<Result<bool, StoreError>>,
    /// The result of each append to the message log, in order and consumed from the front. Empty if the write failed.
    pub appended: std::vec::IntoIter<AppendOutcome>,
    pub(crate) page: Option<Result<Vec<MessageRow>, StoreError>>,
    pub(crate) room_page: Option<Box<UnreadPage>>,
    pub(crate) log_summary: Option<Result<Box<MessageLogSummary>, StoreError>>,
    /// Results of the feature data updates, in order.
    pub data: VecDeque<Result<RecordUpdateOutcome, StoreError>>,
    pub(crate) outcome: Option<Box<IqAnswerWithActions>>,
    /// Set if the message log rejected an append because another node has taken over the account. Holds the epoch
    /// (fencing number) that the new owner writes with.
    pub fenced: Option<u64>,
    /// Whether a write may have failed, so that the account in memory may differ from the store and must be reloaded.
    pub(crate) uncertain: bool,
}

impl StoreJobResults {
    /// Creates the results of a job that failed or timed out, so that its writes may or may not have been made.
    pub fn unknown() -> Self {
        Self {
            uncertain: true,
            ..Self::default()
        }
    }

    /// Creates the results of a job that only appended messages to the message log.
    pub fn appended(rows: Vec<AppendOutcome>) -> Self {
        let fenced = rows.iter().find_map(|row| match row {
            AppendOutcome::Fenced { epoch } => Some(*epoch),
            _ => None,
        });
        let is_refused = |row: &AppendOutcome| {
            !matches!(row, AppendOutcome::Stored(_) | AppendOutcome::Duplicate(_))
        };
        Self {
            uncertain: rows.iter().any(is_refused),
            appended: rows.into_iter(),
            fenced,
            ..Self::default()
        }
    }

    /// Takes the result of the next store operation; call this in the order of the operations. An operation that has
    /// no result counts as failed.
    pub(crate) fn next(&mut self, change: &AccountStoreOperation) -> StoreOperationResult {
        match change {
            AccountStoreOperation::Roster(_) => match self.roster.take() {
                Some(Ok(true)) => StoreOperationResult::Done,
                Some(Ok(false)) => StoreOperationResult::Refused,
                Some(Err(_)) | None => StoreOperationResult::Failed,
            },
            AccountStoreOperation::Append(_) => match self.appended.next() {
                Some(AppendOutcome::Stored(row)) => StoreOperationResult::Appended(row),
                Some(AppendOutcome::Duplicate(row)) => StoreOperationResult::Duplicate(row),
                Some(AppendOutcome::Fenced { .. }) => StoreOperationResult::Fenced,
                Some(AppendOutcome::OutOfOrder { .. }) | None => StoreOperationResult::Failed,
            },
            AccountStoreOperation::Data(_) => match self.data.pop_front() {
                // `NoSuchAccount` means that the account was removed before the write. That counts
                // as success, because a removed account needs no records.
                Some(Ok(RecordUpdateOutcome::Done | RecordUpdateOutcome::NoSuchAccount)) => {
                    StoreOperationResult::Done
                }
                Some(Ok(RecordUpdateOutcome::QuotaExceeded)) => StoreOperationResult::Refused,
                Some(Err(_)) | None => StoreOperationResult::Failed,
            },
            AccountStoreOperation::FeatureRequest(_) => match self.outcome.take() {
                Some(outcome) => StoreOperationResult::Outcome(outcome),
                None => StoreOperationResult::Failed,
            },
            AccountStoreOperation::ReadRooms(_) => self
                .room_page
                .take()
                .map_or(StoreOperationResult::Failed, StoreOperationResult::RoomPage),
            AccountStoreOperation::AwaitConfirmations(_) => StoreOperationResult::Done,
            AccountStoreOperation::Read(_) => match self.page.take() {
                Some(Ok(page)) => StoreOperationResult::Page(page),
                Some(Err(_)) | None => StoreOperationResult::Failed,
            },
            AccountStoreOperation::SummarizeLog(_) | AccountStoreOperation::Offline(_) => {
                match self.log_summary.take() {
                    Some(Ok(survey)) => StoreOperationResult::LogSummary(survey),
                    Some(Err(_)) | None => StoreOperationResult::Failed,
                }
            }
        }
    }
}
