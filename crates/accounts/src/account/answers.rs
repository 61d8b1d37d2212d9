//! The store's results for the operations of one job.

use std::collections::VecDeque;

use rookery_extension::Outcome;
use rookery_storage::message_log::{Appended, Row};
use rookery_storage::{DataWritten, StoreError};

use super::{Change, LogSummary, StoreResult};

/// The store's results for one job.
#[derive(Debug, Default)]
pub struct JobResults {
    pub(crate) roster: Option<Result<bool, StoreError>>,
    /// Results of the appends, in order and consumed from the front. Empty if the append failed.
    pub appended: std::vec::IntoIter<Appended>,
    pub(crate) page: Option<Result<Vec<Row>, StoreError>>,
    pub(crate) survey: Option<Result<Box<LogSummary>, StoreError>>,
    /// Results of the feature data updates, in order.
    pub data: VecDeque<Result<DataWritten, StoreError>>,
    pub(crate) outcome: Option<Box<Outcome>>,
    /// The message log's current epoch, if the log rejected an append because a newer home has opened it.
    pub fenced: Option<u64>,
    /// The account in memory may differ from the store.
    pub(crate) uncertain: bool,
}

impl JobResults {
    /// Creates the results of a job that failed or timed out, so that its writes may or may not have been made.
    pub fn none() -> Self {
        Self {
            uncertain: true,
            ..Self::default()
        }
    }

    /// Creates the results of a job that only appended messages to the message log.
    pub fn appended(rows: Vec<Appended>) -> Self {
        let fenced = rows.iter().find_map(|row| match row {
            Appended::Fenced { epoch } => Some(*epoch),
            _ => None,
        });
        let is_refused = |row: &Appended| !matches!(row, Appended::At(_) | Appended::Repeat(_));
        Self {
            uncertain: rows.iter().any(is_refused),
            appended: rows.into_iter(),
            fenced,
            ..Self::default()
        }
    }

    /// Takes the result of a store operation. Call this in the order of the operations; one without a result has
    /// failed.
    pub(crate) fn next(&mut self, change: &Change) -> StoreResult {
        match change {
            Change::Roster(_) => match self.roster.take() {
                Some(Ok(true)) => StoreResult::Done,
                Some(Ok(false)) => StoreResult::Refused,
                Some(Err(_)) | None => StoreResult::Failed,
            },
            Change::Append(_) => match self.appended.next() {
                Some(Appended::At(row)) => StoreResult::At(row),
                Some(Appended::Repeat(row)) => StoreResult::Again(row),
                Some(Appended::Fenced { .. }) => StoreResult::Fenced,
                Some(Appended::OutOfOrder { .. }) | None => StoreResult::Failed,
            },
            Change::Data(_) => match self.data.pop_front() {
                // An account that was removed meanwhile needs no records.
                Some(Ok(DataWritten::Done | DataWritten::NoSuchAccount)) => StoreResult::Done,
                Some(Ok(DataWritten::Full)) => StoreResult::Refused,
                Some(Err(_)) | None => StoreResult::Failed,
            },
            Change::Ask(_) => match self.outcome.take() {
                Some(outcome) => StoreResult::Outcome(outcome),
                None => StoreResult::Failed,
            },
            Change::AwaitConfirmations => StoreResult::Done,
            Change::Read(_) => match self.page.take() {
                Some(Ok(page)) => StoreResult::Page(page),
                Some(Err(_)) | None => StoreResult::Failed,
            },
            Change::Survey(_) | Change::Offline(_) => match self.survey.take() {
                Some(Ok(survey)) => StoreResult::Surveyed(survey),
                Some(Err(_)) | None => StoreResult::Failed,
            },
        }
    }
}
