//! Writes the account's incoming and outgoing messages to its message log.
//!
//! An incoming message is written before a client gets it. Later stanzas queue behind it, so every client sees the
//! messages in log order.
//!
//! An outgoing message is normally forwarded to the recipient's account while it is being written,
//! so that one disk sync covers both accounts. The sender is acknowledged after both writes. In
//! three cases, forwarding waits for the write:
//!
//! * the recipient is a component, which has no message log;
//! * other clients of the sender get carbons, which a reply must not overtake; or
//! * the node is in a cluster, where another node may take over the account and redo the work.

use bytes::Bytes;
use rookery_archive::{CarbonEligibility, MessageClassification, PushUrgency, SenderOrRecipient};
use rookery_delivery::{ExceededLimit, SessionId, UndeliveredStanzaRecovery};
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{Condition, Jid, Stanza, StanzaError, StoredMessageId};
use rookery_storage::message_log::{MessageIdDigest, MessageStoragePurpose, MessageToStore};

use super::carbons::MessageToCarbonCopy;
use super::effect::{
    AccountEffect, AccountEffects, AccountInputOutcome, AccountStoreOperation,
    StoreOperationWithEffects,
};
use super::events::MessageArrival;
use super::offline::OfflineMessage;
use super::profile::add_delay_stamp;
use super::push::is_call;
use super::sender::StanzaSender;
use super::session::AccountSession;
use super::store_requests::{ActionAfterLogAppend, PendingMessageAppend};
use super::{Account, AccountExistence, AccountInput, AccountInputContext, durable};
use crate::labels::RoutingOutcome;

// === impl PendingMessageAppend ===

impl PendingMessageAppend {
    /// Whether this is an offline message without readable content, such as a receipt.
    pub(super) fn is_quiet_offline(&self) -> bool {
        self.treatment.push == PushUrgency::No
            && self.purpose.routed().is_some_and(<[String]>::is_empty)
    }

    /// Serialises the message as a new entry for the message log.
    pub(crate) fn to_message(&self) -> MessageToStore {
        MessageToStore {
            ingress: self.ingress,
            received: self.received,
            origin: self.stanza.id.as_deref().map(MessageIdDigest::of),
            with: self.with.clone(),
            purpose: self.purpose.clone(),
            payload: Bytes::from(durable::write(&self.stanza)),
        }
    }

    /// Whether this message arrived too long after the stored message `row` to be a resend of it. If so, it is a new
    /// message, even though its content is the same.
    pub(crate) fn is_distinct_from(&self, row: StoredMessageId) -> bool {
        let since = self.received.saturating_sub(row.time());
        !self.ingress.is_duplicate_after(since)
    }

    /// The message, the other party, and the time of receipt in unix milliseconds.
    pub(crate) fn parts(&self) -> (&Stanza, &Jid, u64) {
        (&self.stanza, &self.with, self.received)
    }

    /// The amount that this message adds to the in-flight messages gauge while it waits to be
    /// stored: 1, or 0 if it was already forwarded to its recipient.
    pub(super) fn messages(&self) -> i64 {
        match self.next_action {
            ActionAfterLogAppend::SendCarbons => 0,
            ActionAfterLogAppend::Forward(_) | ActionAfterLogAppend::DeliverTo(_) => 1,
        }
    }

    /// Whether the message is forwarded to another account once it is durable.
    pub(super) fn sends(&self) -> bool {
        matches!(self.next_action, ActionAfterLogAppend::Forward(_))
    }

    /// Handles an append that the message log rejected because another node has taken over the account.
    ///
    /// The message has had no effect here, so that node handles it again. The deduplication id keeps an inbound message
    /// from being stored twice.
    pub(super) fn fenced(self, step: &mut AccountInputOutcome) {
        if let ActionAfterLogAppend::SendCarbons = self.next_action {
            // Retry the append here. The message was forwarded before it was stored, which happens
            // only without a cluster, so no other node can own the account. The log merely rejected
            // an outdated fencing token (epoch), which has just been updated.
            return step.append_row(self);
        }
        let out = step.next_effects();
        let sender = match self.next_action {
            ActionAfterLogAppend::Forward(sender) => Some(sender),
            _ => self.own_sender.map(StanzaSender::Session),
        };
        let input = match sender {
            Some(sender) => sender.redo(self.stanza, self.ingress, out),
            None => AccountInput::Received(self.stanza, Some(self.ingress)),
        };
        out.push(AccountEffect::Redo(Box::new(input)));
    }

    /// Bounces a message that could not be appended to the message log. A message that was already forwarded to its
    /// recipient is not bounced: only the sender's archive copy is lost.
    pub(super) fn failed(self, out: &mut AccountEffects) {
        match self.next_action {
            ActionAfterLogAppend::SendCarbons => {
                out.push(AccountEffect::ArchiveCopyLost(self.stanza));
            }
            // Send the error straight to the sender's session, not through the account's queue.
            // There it would wait behind the session's later messages. If a crash then lost the
            // error, the failed message would be resent after those, out of order.
            ActionAfterLogAppend::Forward(sender) => {
                sender.refuse(self.stanza, Condition::ResourceConstraint, out);
            }
            ActionAfterLogAppend::DeliverTo(_) => {
                out.bounce(self.stanza, Condition::ResourceConstraint);
            }
        }
    }
}

impl Account {
    /// Decides how to store and copy a message, from its content, the host and the account's preferences. Nothing is
    /// stored for an anonymous account.
    fn treatment(
        &self,
        stanza: &Stanza,
        side: SenderOrRecipient,
        cx: &AccountInputContext<'_>,
    ) -> MessageClassification {
        let treatment = MessageClassification::of(stanza, side);
        if treatment.archived && !self.archives(stanza, side, cx) {
            return treatment.without_archive();
        }
        treatment
    }

    /// Whether the account archives its conversation with the other party of this message.
    fn archives(
        &self,
        stanza: &Stanza,
        side: SenderOrRecipient,
        cx: &AccountInputContext<'_>,
    ) -> bool {
        let contact = match side {
            SenderOrRecipient::Sender => &stanza.to,
            SenderOrRecipient::Recipient => &stanza.from,
        };
        match (contact, self.host(cx)) {
            (Some(contact), Some(host)) if host.archive => {
                let view = self.view(cx);
                cx.env.features.should_archive(contact, host, view)
            }
            _ => false,
        }
    }

    /// Forwards the account's message to another address, and archives it for the sender if it qualifies.
    pub(super) fn message_sent(
        &mut self,
        sender: &StanzaSender,
        mut stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        StanzaId::remove_forged(&mut stanza, &self.jid);
        let treatment = self.treatment(&stanza, SenderOrRecipient::Sender, cx);
        let ingress = self.ingress.next_id();
        match &stanza.to {
            Some(to) if treatment.archived && self.existence == AccountExistence::Stored => {
                let is_external = cx.env.hosts.is_external(to.domain());
                let plan = if cx.is_only_home && !is_external {
                    self.expect_sent_carbons(&stanza, treatment);
                    step.next_effects().forward(stanza.clone(), ingress);
                    ActionAfterLogAppend::SendCarbons
                } else {
                    ActionAfterLogAppend::Forward(sender.clone())
                };
                step.append_row(PendingMessageAppend {
                    with: to.clone(),
                    stanza,
                    ingress,
                    received: cx.now,
                    purpose: MessageStoragePurpose::Archive,
                    treatment,
                    needs_event: false,
                    own_sender: None,
                    next_action: plan,
                });
            }
            _ => {
                self.send_carbons(
                    MessageToCarbonCopy {
                        message: &stanza,
                        recovery: UndeliveredStanzaRecovery::Copy(None),
                    },
                    treatment,
                    SenderOrRecipient::Sender,
                    &[],
                    step.next_effects(),
                );
                step.next_effects().forward(stanza, ingress);
            }
        }
    }

    /// Stores and delivers an inbound message for the sessions in `to`. If `to` is empty, the message is stored
    /// offline.
    pub(super) fn message_for(
        &mut self,
        to: Vec<SessionId>,
        stanza: Stanza,
        arrival: MessageArrival,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (ingress, needs_event) = (arrival.ingress(), arrival.needs_event(&stanza, cx));
        let mut treatment = self.treatment(&stanza, SenderOrRecipient::Recipient, cx);
        if ingress.is_some_and(|id| id.redelivery_session().is_some()) {
            // This is a redelivery to one session. Send no carbons: they were sent when the message was first routed.
            treatment.copies = CarbonEligibility::No;
        }
        let deliver_unstored = |account: &mut Self, stanza, step: &mut AccountInputOutcome| {
            if needs_event && !to.is_empty() {
                step.report_message(&stanza, None, ingress);
            }
            let message = arrival.unstored(stanza, cx);
            account.deliver_unstored(&to, message, treatment, cx, step);
        };
        if self.existence != AccountExistence::Stored {
            if to.is_empty() && treatment.stored_until_delivered {
                return step
                    .next_effects()
                    .bounce(stanza, Condition::ServiceUnavailable);
            }
            return deliver_unstored(self, stanza, step);
        }
        // If the conversation is archived, also store an unarchived message that qualifies for
        // offline delivery, so that it stays in order with the archived messages (RFC 6120 §10.1).
        let has_place = || {
            treatment.stored_until_delivered
                && self.archives(&stanza, SenderOrRecipient::Recipient, cx)
        };
        if !treatment.archived && !self.must_persist(&to, cx) && !has_place() {
            return deliver_unstored(self, stanza, step);
        }
        let is_left = to.is_empty() && treatment.stored_until_delivered;
        let with = stanza.from.clone().unwrap_or_else(|| self.jid.to_jid());
        if is_left && !self.admit_offline(&with, stanza.size(), treatment, cx) {
            let out = step.next_effects();
            out.push(AccountEffect::Limited(ExceededLimit::Offline));
            return out.bounce(stanza, offline_storage_full()); // XEP-0160 §3, step 3
        }
        let routed = treatment
            .stored_until_delivered
            .then(|| self.resources(&to));
        let Some(purpose) = MessageStoragePurpose::of(treatment.archived, routed) else {
            return deliver_unstored(self, stanza, step);
        };
        if is_left && treatment.push == PushUrgency::No {
            self.unread.storing_quiet(true);
        }
        step.append_row(PendingMessageAppend {
            with,
            ingress: ingress.unwrap_or_else(|| self.ingress.next_id()),
            received: cx.now,
            stanza,
            purpose,
            treatment,
            needs_event,
            own_sender: None,
            next_action: ActionAfterLogAppend::DeliverTo(to),
        });
    }

    /// Counts a message against the account's offline storage; `false` if there is no room for it.
    fn admit_offline(
        &mut self,
        sender: &Jid,
        size: usize,
        treatment: MessageClassification,
        cx: &AccountInputContext<'_>,
    ) -> bool {
        let message = OfflineMessage {
            sender,
            size,
            is_from_contact: self.contacts.roster().is_subscriber(sender),
            is_archived: treatment.archived,
        };
        self.owed
            .admit(message, cx.env.config.get().offline_limit())
    }

    /// Whether a message that is not archived must still be stored before it is delivered to the
    /// sessions in `to`.
    ///
    /// That is so in three cases: the sender may get an acknowledgement, none of those sessions is
    /// active, or one of them has older stored messages to receive first.
    fn must_persist(&self, to: &[SessionId], cx: &AccountInputContext<'_>) -> bool {
        let is_there = |id: &SessionId| {
            let session = self.sessions.get(*id);
            session.is_some_and(AccountSession::is_active)
        };
        let is_behind = |id: &SessionId| {
            self.sessions
                .get(*id)
                .is_some_and(AccountSession::is_behind)
        };
        cx.must_be_durable || !to.iter().any(is_there) || to.iter().any(is_behind)
    }

    /// The resourceparts of these sessions' full JIDs.
    fn resources(&self, sessions: &[SessionId]) -> Vec<String> {
        let resource = |id: &SessionId| self.sessions.get(*id)?.key.jid.resource();
        let named = sessions.iter().filter_map(resource);
        named.map(str::to_owned).collect()
    }

    /// Whether `append`, a federated message that another node has resent, needs no delivery
    /// because this node has already delivered the stored original, `row`.
    ///
    /// Only an original that was delivered on arrival, after this node loaded the account, counts. Any other may not
    /// have reached all clients: the account's previous node may have crashed, or the write may have timed out.
    pub(super) fn has_delivered(
        &self,
        append: &PendingMessageAppend,
        row: StoredMessageId,
    ) -> bool {
        let is_from_others = append.ingress.is_of_content();
        let was_here = self.owed.was_delivered_here(row);
        matches!(append.next_action, ActionAfterLogAppend::DeliverTo(_))
            && is_from_others
            && was_here
    }

    /// Appends a message again under a new deduplication id. The message log took it for a duplicate, but it is a new
    /// message with the same content as an earlier one.
    pub(super) fn append_with_new_id(
        &mut self,
        mut append: PendingMessageAppend,
        step: &mut AccountInputOutcome,
    ) {
        append.ingress = self.ingress.next_id();
        step.append_row(append);
    }

    /// Delivers or forwards a message that has become durable. `is_repeat` means that the message was already stored,
    /// and was resent after a crash.
    pub(super) fn appended(
        &mut self,
        append: PendingMessageAppend,
        row: StoredMessageId,
        is_repeat: bool,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if append.needs_event {
            step.report_message(&append.stanza, Some(row), None);
        }
        let may_be_offline = append.treatment.stored_until_delivered && cx.env.hooks.wants_events();
        let reported = may_be_offline.then(|| append.stanza.clone());
        self.deliver_or_forward(append, row, is_repeat, cx, step);
        self.notify_devices(None, cx, step);
        if let Some(stanza) = reported {
            self.report_if_offline(&stanza, row, cx, step);
        }
    }

    fn deliver_or_forward(
        &mut self,
        append: PendingMessageAppend,
        row: StoredMessageId,
        is_repeat: bool,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let PendingMessageAppend {
            stanza,
            ingress,
            purpose,
            treatment,
            next_action: plan,
            ..
        } = append;
        self.owed
            .appended(row, matches!(plan, ActionAfterLogAppend::DeliverTo(_)));
        let recovery = if is_repeat {
            UndeliveredStanzaRecovery::RepeatedCopy(row)
        } else {
            UndeliveredStanzaRecovery::Copy(Some(row))
        };
        let own = |account: &Self| {
            let mut own = account.with_stanza_id(stanza.clone(), row, &purpose, cx);
            if is_repeat {
                add_delay_stamp(&account.jid, &mut own, row.time()); // XEP-0203
            }
            own
        };
        match plan {
            ActionAfterLogAppend::Forward(_) | ActionAfterLogAppend::SendCarbons => {
                if self.wants_carbons() {
                    let (message, out) = (&own(self), step.next_effects());
                    let source = MessageToCarbonCopy { message, recovery };
                    self.send_carbons(source, treatment, SenderOrRecipient::Sender, &[], out);
                }
                if let ActionAfterLogAppend::Forward(_) = plan {
                    step.next_effects().forward(stanza, ingress);
                }
            }
            ActionAfterLogAppend::DeliverTo(mut gets_it) => {
                let own = own(self);

                let outcome = if !purpose.is_owed() {
                    self.deliver_archived(&gets_it, &own, step)
                } else if is_repeat {
                    gets_it = self.offline().deliver_from_log(row, step);
                    RoutingOutcome::Offline
                } else {
                    let window = cx.env.config.get().window();
                    self.offline().deliver(&gets_it, (&own, row), window, step)
                };
                step.next_effects()
                    .settled_as_logged(&stanza, outcome, purpose.is_owed(), cx);
                if purpose.is_owed() && !self.sessions.have_row(row) {
                    // The sessions chosen as recipients ended while the message was being stored,
                    // so it is now an offline message. Add the session that will get it to the
                    // recipients, so that this session does not get a carbon as well.
                    gets_it.extend(self.offline().next_offline_recipient());
                }
                let (message, out) = (&own, step.next_effects());
                let source = MessageToCarbonCopy { message, recovery };
                self.send_received_carbons(source, treatment, &gets_it, cx, out);
                if purpose.is_owed()
                    && (outcome == RoutingOutcome::Offline || self.may_need_push(&stanza, cx))
                {
                    self.note_message(&stanza, Some(row), cx);
                }
            }
        }
    }

    /// Whether a delivered message may still need a push notification.
    fn may_need_push(&self, message: &Stanza, cx: &AccountInputContext<'_>) -> bool {
        self.sessions.iter().any(|it| !it.is_attended(cx)) || is_call(message)
    }
}

/// The error for a message for which the offline storage has no room.
fn offline_storage_full() -> StanzaError {
    let error = StanzaError::new(Condition::ServiceUnavailable);
    error.with_text("the recipient is offline and their offline storage is full")
}

// === impl AccountInputOutcome ===

impl AccountInputOutcome {
    fn append_row(&mut self, append: PendingMessageAppend) {
        self.write(StoreOperationWithEffects::new(
            AccountStoreOperation::Append(Box::new(append)),
        ));
    }
}
