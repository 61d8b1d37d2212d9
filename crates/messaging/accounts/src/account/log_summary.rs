//! Archive catch-up with Bind 2 (XEP-0386 §"Performing the bind"). The client is told where the
//! archive ends, and fetches archived messages itself instead of getting them as offline messages.
//!
//! Two kinds of stored messages still await delivery afterwards: those that are not archived, until
//! a resource accepts messages, and those that another session has.

use rookery_archive::query::metadata;
use rookery_delivery::SessionKey;
use rookery_storage::message_log::{ArchiveIdRange, MessageRowHeader};

use super::Account;
use super::effect::{AccountInputOutcome, AccountStoreOperation, StoreOperationWithEffects};

/// The range of an account's archive, and its stored messages that no client has confirmed.
#[derive(Debug)]
pub(crate) struct MessageLogSummary {
    /// The first and last message of the archive; `None` if it is empty.
    pub(crate) span: Option<ArchiveIdRange>,
    /// The headers of all stored messages that no client has confirmed.
    pub(crate) owed: Vec<MessageRowHeader>,
}

// === impl AccountInputOutcome ===

impl AccountInputOutcome {
    /// Summarises the message log, and then answers the bind request. If the read fails, the bind still succeeds and
    /// all offline messages stay pending.
    pub(super) fn summarize_log(&mut self, session: SessionKey) {
        let mut write =
            StoreOperationWithEffects::new(AccountStoreOperation::SummarizeLog(session.clone()));
        write.on_failure.bound(session, None);
        self.write(write);
    }
}

// === impl Account ===

impl Account {
    /// Answers a Bind 2 request with the archive's metadata. Marks the archived offline messages as delivered, because
    /// the client will fetch them from the archive.
    pub(super) fn finish_bind(
        &mut self,
        session: SessionKey,
        survey: MessageLogSummary,
        step: &mut AccountInputOutcome,
    ) {
        let MessageLogSummary { span, owed } = survey;
        let skipped = self.offline().skip_archived(session.id, owed, step);
        self.note_removed(&skipped);
        step.next_effects().bound(session, Some(metadata(span)));
    }
}
