//! Requests about offline messages (XEP-0013 §2): the stored messages that no client has confirmed or is receiving.
//!
//! The account lists them after pending delivery confirmations are persisted, and handles nothing else meanwhile. So
//! the list has no message that a client has just received.

use std::fmt;

use rookery_extension::OfflineMessagesCallback;
use rookery_stanza::{Condition, Stanza};
use rookery_storage::message_log::MessageRowHeader;

use super::effect::{AccountInputOutcome, AccountStoreOperation, StoreOperationWithEffects};
use super::store_requests::OfflineMessagesRequest;
use super::{Account, AccountInputContext};

// === impl AccountInputOutcome ===

impl AccountInputOutcome {
    /// Lists the unconfirmed stored messages, so that the request can be answered from that list.
    pub(super) fn list_offline(&mut self, request: Stanza, answer: OfflineMessagesCallback) {
        let write = StoreOperationWithEffects::new(AccountStoreOperation::Offline(
            OfflineMessagesRequest {
                request: Box::new(request.clone()),
                answer,
            },
        ));
        self.write(write.or_bounce(request, Condition::ResourceConstraint));
    }
}

// === impl Account ===

impl Account {
    /// Answers a request about offline messages from the list of unconfirmed stored messages.
    pub(super) fn answer_offline(
        &mut self,
        OfflineMessagesRequest { request, answer }: OfflineMessagesRequest,
        mut owed: Vec<MessageRowHeader>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        owed.retain(|row| !self.sessions.have_row(row.id) && !self.owed.is_unpersisted(row.id));
        self.apply_answer(*request, answer(owed), cx, step);
    }
}

impl fmt::Debug for OfflineMessagesRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OfflineMessagesRequest")
            .field(&self.request)
            .finish()
    }
}
