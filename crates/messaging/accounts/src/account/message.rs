//! Chooses the sessions that receive a message (RFC 6121 §8.5, summarised in §8.5.4).

use rookery_delivery::SessionId;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{Condition, Jid, MessageType, Stanza, StanzaError, ns};
use rookery_storage::message_log::StanzaDedupId;

use super::effect::{AccountEffect, AccountEffects, AccountInputOutcome};
use super::events::MessageArrival;
use super::session::AccountSession;
use super::{Account, AccountInputContext};

/// The recipients of a message, by its address and type.
enum MessageRecipients {
    /// Deliver the message to these sessions. If there are none, the message is stored offline or dropped.
    Sessions(Vec<SessionId>),
    /// No recipient: bounce the message.
    Bounce,
    /// No recipient: drop the message.
    Ignored,
}

impl Account {
    /// Handles a message that is addressed to the account's bare or full JID.
    pub(super) fn message(
        &mut self,
        mut stanza: Stanza,
        kind: MessageType,
        arrival: MessageArrival,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if !self.exists() {
            return no_such_user(stanza, kind, step.next_effects());
        }
        StanzaId::remove_forged(&mut stanza, &self.jid);
        // The message is being redelivered to one particular session. The account's previous node
        // chose the recipients, and the others already have the message.
        if let Some(id) = arrival
            .ingress()
            .and_then(StanzaDedupId::redelivery_session)
            .map(SessionId)
        {
            if self.sessions.get(id).is_some() {
                return self.message_for(vec![id], stanza, arrival, cx, step);
            }
            if stanza.to.as_ref().is_some_and(Jid::is_bare) {
                return self.message_returned(stanza.into(), kind, None, cx, step);
            }
        }
        match self.recipients(&stanza, kind, cx) {
            MessageRecipients::Sessions(to)
                if to.is_empty() && kind != MessageType::Headline && self.has_left(cx) =>
            {
                let error = StanzaError::new(Condition::ServiceUnavailable);
                step.next_effects()
                    .bounce(stanza, error.with_text("this user has left"));
            }
            MessageRecipients::Sessions(to) => {
                if kind == MessageType::Groupchat {
                    self.note_room_message(&stanza, cx);
                }
                self.message_for(to, stanza, arrival, cx, step);
            }
            MessageRecipients::Bounce => {
                if kind == MessageType::Groupchat {
                    self.note_room_message(&stanza, cx);
                } else if cx.env.traces.is_active()
                    && (kind == MessageType::Chat || stanza.to.as_ref().is_some_and(Jid::is_bare))
                {
                    // Only a filter for single sessions makes such a message bounce.
                    step.next_effects().trace(
                        &stanza,
                        rookery_delivery::MessageFate::Filtered,
                        "a privacy list of the recipient",
                        cx,
                    );
                }
                step.next_effects()
                    .bounce(stanza, Condition::ServiceUnavailable);
            }
            MessageRecipients::Ignored => step.next_effects().drop_because(
                &stanza,
                "the addressed resource has no session",
                cx,
            ),
        }
    }

    /// Whether the host's directory no longer has the account's owner, so that nobody would read a stored message.
    fn has_left(&self, cx: &AccountInputContext<'_>) -> bool {
        self.access.has_left() && self.host(cx).is_some_and(|it| it.is_external(&self.jid))
    }

    /// Chooses the recipients of a message by the table in RFC 6121 §8.5.4.
    fn recipients(
        &self,
        stanza: &Stanza,
        kind: MessageType,
        cx: &AccountInputContext<'_>,
    ) -> MessageRecipients {
        let Some(to) = &stanza.to else {
            return MessageRecipients::Ignored;
        };
        let session = self.sessions.at(to).filter(|_| to.is_full());
        match (kind, session) {
            // The addressed resource is connected (RFC 6121 §8.5.3.1).
            (_, Some(session)) => MessageRecipients::Sessions(vec![session.key.id]),
            // A chat message goes to the most available resources (RFC 6121 §8.5.2.1.1, §8.5.2.2.1, §8.5.3.2.1).
            (MessageType::Chat, None) => self.most_available(stanza, cx),
            (MessageType::Normal, None) if to.is_bare() => self.most_available(stanza, cx),
            (MessageType::Headline, None) if to.is_bare() => self.all_non_negative(stanza, cx),
            (MessageType::Normal | MessageType::Groupchat, None) => MessageRecipients::Bounce,
            (MessageType::Headline | MessageType::Error, None) => MessageRecipients::Ignored,
        }
    }

    /// The resources with the highest non-negative priority, among those from which no filter hides the message.
    fn most_available(&self, message: &Stanza, cx: &AccountInputContext<'_>) -> MessageRecipients {
        let hidden = self.hidden_from(message, cx);
        let open = |session: &&AccountSession| !hidden.contains(&session.key.id);
        let priorities = self
            .sessions
            .iter()
            .filter(open)
            .filter_map(AccountSession::priority);
        match priorities.filter(|priority| *priority >= 0).max() {
            Some(top) => {
                self.matching_sessions(|session| open(&session) && session.priority() == Some(top))
            }
            None if self.is_storage_filtered(message, &hidden, cx) => MessageRecipients::Bounce,
            None => MessageRecipients::Sessions(Vec::new()),
        }
    }

    /// All resources with a non-negative priority, which are the recipients of a headline to the bare JID. A PEP
    /// notification goes to the interested resources of any priority (XEP-0163 §4.3.2).
    fn all_non_negative(
        &self,
        message: &Stanza,
        cx: &AccountInputContext<'_>,
    ) -> MessageRecipients {
        let hidden = self.hidden_from(message, cx);
        let is_pep = message.has("implicit", ns::PERSONAL_EVENTING);
        self.matching_sessions(|session| {
            (session.takes_messages() || is_pep && session.presence.is_some())
                && !hidden.contains(&session.key.id)
        })
    }

    fn matching_sessions(&self, are_meant: impl Fn(&AccountSession) -> bool) -> MessageRecipients {
        let sessions = self.sessions.iter().filter(|session| are_meant(session));
        MessageRecipients::Sessions(sessions.map(|session| session.key.id).collect())
    }

    /// Whether a stanza filter forbids storing this message offline. That is so if the filter blocked the message for
    /// a session that accepts messages, or would block it for future sessions.
    fn is_storage_filtered(
        &self,
        message: &Stanza,
        hidden: &[SessionId],
        cx: &AccountInputContext<'_>,
    ) -> bool {
        let mut hidden = hidden.iter().filter_map(|id| self.sessions.get(*id));
        let (features, account) = (&cx.env.features, self.view(cx));
        hidden.any(AccountSession::takes_messages)
            || (features.filters_per_session(message, account)
                && !features.allows_delivery(message, None, account))
    }
}

/// Handles a message to a nonexistent account (§8.5.1).
fn no_such_user(stanza: Stanza, kind: MessageType, out: &mut AccountEffects) {
    match kind {
        MessageType::Normal | MessageType::Chat | MessageType::Groupchat => {
            out.push(AccountEffect::BounceUnknownAccount(stanza));
        }
        MessageType::Headline | MessageType::Error => out.ignore(&stanza),
    }
}
