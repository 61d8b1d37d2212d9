//! Applies the results of store writes to the account.

use bytes::Bytes;
use rookery_extension::Outcome;
use rookery_stanza::{ParseError, RowId, Stanza};
use rookery_storage::message_log::Row;

use super::effect::{Change, Effects, Step, Write};
use super::log_summary::LogSummary;
use super::{Account, Context};

/// The store's result for one operation of an account.
#[derive(Debug)]
pub(crate) enum StoreResult {
    /// The write is durable.
    Done,
    /// The message is durable in the message log under this id.
    At(RowId),
    /// The message is a duplicate of the stored message with this id.
    Again(RowId),
    /// The store refused the write, because a quota is exceeded or the account does not exist.
    Refused,
    /// Another node is the home of the account by now. Nothing was appended.
    Fenced,
    /// The store failed, and the change may or may not have been made.
    Failed,
    /// The requested page of stored messages.
    Page(Vec<Row>),
    /// The requested summary of the account's message log.
    Surveyed(Box<LogSummary>),
    /// The outcome of a feature's own store access.
    Outcome(Box<Outcome>),
}

impl Account {
    /// Applies the store's result for one operation, and adds the resulting actions to `step`.
    pub(crate) fn stored(
        &mut self,
        write: Write,
        answer: StoreResult,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        let Write {
            change,
            then,
            refused,
            failed,
        } = write;
        match (change, answer) {
            (Change::Read(_), StoreResult::Page(page)) => self.page(page, cx, step),
            (Change::Read(_), _) => self.page_failed(),
            (Change::Survey(session), StoreResult::Surveyed(survey)) => {
                self.finish_bind(session, *survey, step);
            }
            (Change::Offline(request), StoreResult::Surveyed(survey)) => {
                self.answer_offline(request, survey.owed, cx, step);
            }
            (Change::Append(append), StoreResult::Again(row)) if append.is_new_beside(row) => {
                self.append_anew(*append, step);
            }
            (Change::Append(append), StoreResult::Again(row)) if self.has_handed(&append, row) => {
                step.now()
                    .settled(append.parts().0.kind, crate::labels::Outcome::Dropped);
            }
            (Change::Append(append), StoreResult::At(row)) => {
                self.appended(*append, (row, false), cx, step);
            }
            (Change::Append(append), StoreResult::Again(row)) => {
                self.appended(*append, (row, true), cx, step);
            }
            (Change::Append(append), StoreResult::Fenced) => append.fenced(step),
            (Change::Append(append), _) => append.failed(step.now()),
            (Change::Roster(update), StoreResult::Done) => {
                self.push_to_components(&update, cx, step.now());
                self.roster.apply(update);
                step.append(then);
            }
            (Change::Ask(asking), StoreResult::Outcome(outcome)) => {
                self.finish_request(*asking.request, *outcome, cx, step);
            }
            (Change::Data(update), StoreResult::Refused | StoreResult::Failed) => {
                tracing::warn!(account = %update.account, "feature data not saved: the store refused or failed the write");
            }
            (_, StoreResult::Refused) => step.append(refused),
            (_, StoreResult::Done) => step.append(then),
            (_, _) => step.append(failed),
        }
    }
}

impl Account {
    /// Treats every write of a step as failed because the store is unavailable, and returns the resulting actions.
    pub(crate) fn not_stored(&mut self, asked: Step, cx: &Context<'_>) -> Effects {
        let mut step = Step {
            effects: asked.effects,
            writes: Vec::new(),
            redo: None,
        };
        for (write, after) in asked.writes {
            self.stored(write, StoreResult::Failed, cx, &mut step);
            step.append(after);
        }
        // Failure handlers do not write again.
        step.effects
    }
}

impl Step {
    /// Adds actions to the end of the step, after all its writes so far.
    pub fn append(&mut self, mut effects: Effects) {
        self.now().0.append(&mut effects.0);
    }
}

/// Serialises a stanza for the store, in the form that a client would get.
pub(super) fn write(stanza: &Stanza) -> Vec<u8> {
    let mut xml = Vec::with_capacity(stanza.size());
    stanza.write(&mut xml);
    xml
}

/// Parses a stored stanza.
pub(super) fn read(xml: impl Into<Bytes>) -> Result<Stanza, ParseError> {
    Stanza::parse_again(xml.into())
}
