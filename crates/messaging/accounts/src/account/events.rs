//! Builds the webhook events for the messages that an account receives.
//!
//! Only the recipient's home reports a message between two accounts. So a cluster reports it once, and a message that
//! is blocked or bounces is not reported.

use rookery_delivery::{HookEvent, ReportedMessage, SessionDelivery, UndeliveredStanzaRecovery};
use rookery_stanza::{MessageType, Stanza, StanzaDedupId, StanzaType, StoredMessageId};

use super::effect::{AccountEffect, AccountInputOutcome};
use super::session::AccountSession;
use super::{Account, AccountInputContext};

/// How a message has reached its recipient's account.
#[derive(Clone, Copy, Debug)]
pub(super) enum MessageArrival {
    /// It was routed to the account, with this ingress id.
    Routed(Option<StanzaDedupId>),
    /// A session of the account has returned it undelivered. It keeps its digest, because another session may
    /// have the message already.
    Returned(Option<u64>),
}

impl MessageArrival {
    pub(super) fn ingress(self) -> Option<StanzaDedupId> {
        match self {
            Self::Routed(ingress) => ingress,
            Self::Returned(_) => None,
        }
    }

    /// The delivery of a message that is not stored. In a cluster it has an id, because a session can outlive the node
    /// that delivers it. A room's messages have ids of their own.
    pub(super) fn unstored(self, stanza: Stanza, cx: &AccountInputContext<'_>) -> SessionDelivery {
        use MessageType::{Chat, Headline, Normal};
        let may_be_resent = !cx.is_only_home
            && matches!(stanza.kind, StanzaType::Message(Chat | Normal | Headline));
        let digest = match self {
            Self::Routed(ingress) => ingress.and_then(StanzaDedupId::digest),
            Self::Returned(digest) => digest,
        };
        SessionDelivery {
            recovery: UndeliveredStanzaRecovery::unstored(digest.filter(|_| may_be_resent)),
            ..stanza.into()
        }
    }

    /// Whether to report the message once it is accepted. A redelivery was reported before, and a room reports its
    /// own messages.
    pub(super) fn needs_event(self, stanza: &Stanza, cx: &AccountInputContext<'_>) -> bool {
        stanza.kind != StanzaType::Message(MessageType::Groupchat)
            && cx.env.hooks.wants_events()
            && matches!(self, Self::Routed(id) if id.and_then(StanzaDedupId::redelivery_session).is_none())
    }
}

impl AccountInputOutcome {
    pub(super) fn report_message(
        &mut self,
        stanza: &Stanza,
        row: Option<StoredMessageId>,
        ingress: Option<StanzaDedupId>,
    ) {
        let stanza = stanza.clone();
        self.report(HookEvent::Message(ReportedMessage {
            stanza,
            row,
            ingress,
        }));
    }

    pub(super) fn report(&mut self, event: HookEvent) {
        self.next_effects()
            .push(AccountEffect::Report(Box::new(event)));
    }
}

impl Account {
    /// Reports a stored message as an offline message, unless a session has it or will get it.
    pub(super) fn report_if_offline(
        &self,
        stanza: &Stanza,
        row: StoredMessageId,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let gets_it = |it: &AccountSession| it.has(row) || (it.takes_messages() && !it.is_held());
        if cx.env.hooks.wants_events() && self.is_stored() && !self.sessions.iter().any(gets_it) {
            step.report(HookEvent::OfflineMessage(ReportedMessage {
                stanza: stanza.clone(),
                row: Some(row),
                ingress: None,
            }));
        }
    }
}
