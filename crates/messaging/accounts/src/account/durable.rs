//! Applies the results of store writes to the account.

use bytes::Bytes;
use rookery_archive::followers::UnreadPage;
use rookery_extension::IqAnswerWithActions;
use rookery_stanza::{BareJid, Stanza, StanzaParseError, StoredMessageId};
use rookery_storage::message_log::MessageRow;
use rookery_storage::{AccountRecordUpdate, AccountRecordWrite};

use super::background_writes::target;
use super::effect::{
    AccountEffect, AccountEffects, AccountInputOutcome, AccountStoreOperation,
    StoreOperationWithEffects,
};
use super::log_summary::MessageLogSummary;
use super::store_requests::PendingMessageAppend;
use super::{Account, AccountInputContext};

/// The store's result for one operation of an account.
#[derive(Debug)]
pub(crate) enum StoreOperationResult {
    /// The write is durable.
    Done,
    /// The message is durable in the message log under this id.
    Appended(StoredMessageId),
    /// The message is a duplicate of the stored message with this id.
    Duplicate(StoredMessageId),
    /// The store refused the write, because a quota is exceeded or the account does not exist.
    Refused,
    /// Another node has taken over the account, so nothing was appended to the message log.
    Fenced,
    /// The store failed, and the change may or may not have been made.
    Failed,
    /// The requested page of stored messages.
    Page(Vec<MessageRow>),
    /// Unread messages of subscribed rooms.
    RoomPage(Box<UnreadPage>),
    /// The requested summary of the account's message log.
    LogSummary(Box<MessageLogSummary>),
    /// The result of an IQ request whose handler accessed the store itself.
    Outcome(Box<IqAnswerWithActions>),
}

impl Account {
    /// Applies the store's result for one operation, and adds the resulting actions to `step`.
    pub(crate) fn stored(
        &mut self,
        write: StoreOperationWithEffects,
        answer: StoreOperationResult,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let StoreOperationWithEffects {
            change,
            on_success: then,
            on_refusal: refused,
            on_failure: failed,
        } = write;
        match (change, answer) {
            (AccountStoreOperation::Read(_), StoreOperationResult::Page(page)) => {
                self.deliver_page(page, cx, step);
            }
            (AccountStoreOperation::Read(_), _) => self.offline().page_failed(cx.now),
            (AccountStoreOperation::AwaitConfirmations(id), _) => self.allow_move(id, step),
            (AccountStoreOperation::ReadRooms(_), StoreOperationResult::RoomPage(page)) => {
                self.room_feeds().rooms_read(Some(&page), cx, step);
            }
            (AccountStoreOperation::ReadRooms(_), _) => {
                self.room_feeds().rooms_read(None, cx, step);
            }
            (
                AccountStoreOperation::SummarizeLog(session),
                StoreOperationResult::LogSummary(survey),
            ) => {
                self.finish_bind(session, *survey, step);
            }
            (AccountStoreOperation::Offline(request), StoreOperationResult::LogSummary(survey)) => {
                self.answer_offline(request, survey.owed, cx, step);
            }
            (AccountStoreOperation::Append(append), answer) => {
                self.finish_append(*append, answer, cx, step);
            }
            (AccountStoreOperation::Roster(update), StoreOperationResult::Done) => {
                self.contacts()
                    .roster_stored(*update, cx, step.next_effects());
                step.append(then);
            }
            (
                AccountStoreOperation::FeatureRequest(asking),
                StoreOperationResult::Outcome(outcome),
            ) => {
                self.finish_request(*asking.request, *outcome, cx, step);
            }
            (AccountStoreOperation::Data(update), answer) => {
                self.finish_update(*update, &answer, cx, step);
            }
            (_, StoreOperationResult::Refused) => step.append(refused),
            (_, StoreOperationResult::Done) => step.append(then),
            (_, _) => step.append(failed),
        }
    }

    /// Notes an operation when it is requested, and again when it starts: an earlier one may have failed in between.
    #[inline]
    pub(crate) fn note_operation(&mut self, operation: &AccountStoreOperation) {
        if let AccountStoreOperation::Data(update) = operation {
            self.records.requested(update);
        }
    }

    /// Applies the store's result for records that were written in the background.
    fn finish_update(
        &mut self,
        update: AccountRecordUpdate,
        answer: &StoreOperationResult,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if let StoreOperationResult::Failed = answer {
            let kinds = self.records.failed(update, cx.now);
            if !kinds.is_empty() {
                tracing::warn!(account = %self.jid, ?kinds, "records of an account are lost: the store has failed their writes for too long");
            }
            return;
        }
        if let StoreOperationResult::Refused = answer {
            let kinds: Vec<_> = update.writes.iter().map(|it| target(it).0).collect();
            tracing::warn!(account = %self.jid, ?kinds, "records of an account are not stored: its quota is used up");
        }
        if self.records.finished(&update) {
            step.next_effects().push(AccountEffect::Reload);
        }
    }

    /// Applies the store's result for one appended message.
    fn finish_append(
        &mut self,
        append: PendingMessageAppend,
        answer: StoreOperationResult,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if let StoreOperationResult::Duplicate(row) = answer
            && append.is_distinct_from(row)
        {
            return self.append_with_new_id(append, step);
        }
        if append.is_quiet_offline() {
            self.unread.storing_quiet(false);
        }
        match answer {
            StoreOperationResult::Duplicate(row) if self.has_delivered(&append, row) => {
                step.next_effects().settled(
                    append.parts().0.kind,
                    crate::labels::RoutingOutcome::Dropped,
                );
            }
            StoreOperationResult::Appended(row) => self.appended(append, row, false, cx, step),
            StoreOperationResult::Duplicate(row) => self.appended(append, row, true, cx, step),
            StoreOperationResult::Fenced => append.fenced(step),
            _ => {
                if let Some(copied) = &mut self.copied {
                    copied.forget_sent(append.parts().0);
                }
                append.failed(step.next_effects());
            }
        }
    }
}

impl Account {
    /// Treats every store write in `asked` as failed because the store is unavailable, and returns
    /// the resulting actions.
    pub(crate) fn fail_writes(
        &mut self,
        asked: AccountInputOutcome,
        cx: &AccountInputContext<'_>,
    ) -> AccountEffects {
        let mut step = AccountInputOutcome {
            effects: asked.effects,
            writes: Vec::new(),
            redo: None,
        };
        for (write, after) in asked.writes {
            self.stored(write, StoreOperationResult::Failed, cx, &mut step);
            step.append(after);
        }
        if step.writes.is_empty() {
            return step.effects;
        }
        // A session's move stores the positions in rooms. They must count as failed too, to be written later.
        self.fail_writes(step, cx)
    }
}

impl AccountInputOutcome {
    /// Writes records that the server keeps about the account. They have their own bounds, so the quota does not apply.
    pub(super) fn write_records(&mut self, account: &BareJid, writes: Vec<AccountRecordWrite>) {
        if !writes.is_empty() {
            let update = AccountRecordUpdate {
                account: account.clone(),
                writes,
                limit: u64::MAX,
            };
            self.write(StoreOperationWithEffects::new(AccountStoreOperation::Data(
                Box::new(update),
            )));
        }
    }

    /// Adds actions that are performed once all store writes added so far have finished.
    pub fn append(&mut self, mut effects: AccountEffects) {
        self.next_effects().0.append(&mut effects.0);
    }
}

/// Serialises a stanza for the store, in the form that a client would get.
pub(super) fn write(stanza: &Stanza) -> Vec<u8> {
    let mut xml = Vec::with_capacity(stanza.size());
    stanza.write(&mut xml);
    xml
}

/// Parses a stored stanza.
pub(super) fn read(xml: impl Into<Bytes>) -> Result<Stanza, StanzaParseError> {
    Stanza::parse_trusted(xml.into())
}
