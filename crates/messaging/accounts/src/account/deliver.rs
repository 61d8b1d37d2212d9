//! Delivers messages to sessions, either immediately or once they are durable in the message log.

use rookery_archive::{MessageClassification, MessageContentKind, PushUrgency};
use rookery_delivery::{SessionDelivery, SessionId, UndeliveredStanzaRecovery};
use rookery_extension::AccountView;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, Condition, MessageType, Stanza, StanzaType, StoredMessageId, ns};
use rookery_storage::message_log::{MessageRow, MessageStoragePurpose};

use super::carbons::MessageToCarbonCopy;
use super::effect::{AccountEffects, AccountInputOutcome};
use super::offline::Undeliverable;
use super::profile::{add_delay_stamp, still_passes_filters};
use super::session::AccountSession;
use super::{Account, AccountInputContext, durable};
use crate::labels::RoutingOutcome;

impl Account {
    /// Delivers a message to these sessions without storing it.
    pub(super) fn deliver_unstored(
        &mut self,
        to: &[SessionId],
        message: SessionDelivery,
        treatment: MessageClassification,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (stanza, recovery) = (message.stanza, message.recovery);
        let position = self.rooms.add_as_occupant(to, &stanza);
        let recovery = position.map_or(recovery, UndeliveredStanzaRecovery::Occupant);
        let mut offline = self.offline();
        if offline.is_any_behind() {
            // Start the delivery of offline messages first, so that this one does not overtake them.
            offline.choose_offline_recipient();
        }
        self.send_received_carbons(
            MessageToCarbonCopy {
                message: &stanza,
                recovery: UndeliveredStanzaRecovery::Copy(None),
            },
            treatment,
            to,
            cx,
            step.next_effects(),
        );
        let Some((last, others)) = to.split_last() else {
            return self.bounce_or_drop(stanza, cx, step.next_effects());
        };
        // A groupchat message causes no push notification here. It is addressed to a single
        // session, which requests the notification itself if it loses its connection.
        let is_unseen = treatment.push != PushUrgency::No
            && stanza.kind != StanzaType::Message(MessageType::Groupchat)
            && self.is_unseen(to, cx);
        if is_unseen {
            self.note_message(&stanza, None, cx);
        }
        step.next_effects()
            .settled(stanza.kind, RoutingOutcome::Local);
        let mut deliver = |id: &SessionId, stanza| {
            if let Some(session) = self.sessions.get_mut(*id) {
                let message = SessionDelivery {
                    recovery,
                    ..for_session(stanza, session).into()
                };
                session.deliver_after_backlog(message, step.next_effects());
            }
        };
        for id in others {
            deliver(id, stanza.clone());
        }
        deliver(last, stanza);
    }

    /// Whether all recipient sessions are connected, but the user is using none of their clients.
    ///
    /// False if a session has lost its connection, because such a session triggers push notifications itself.
    fn is_unseen(&self, by: &[SessionId], cx: &AccountInputContext<'_>) -> bool {
        let mut sessions = by.iter().filter_map(|id| self.sessions.get(*id));
        sessions.all(|session| !session.is_detached() && !session.is_attended(cx))
    }

    /// Bounces or drops a message that no session receives and that is not stored offline.
    ///
    /// The message bounces (RFC 6121 §8.5.2.2.1) if only a processing hint (XEP-0334 §4) kept it
    /// from being stored, and its sender may see the account's presence. Otherwise it is dropped.
    fn bounce_or_drop(
        &self,
        stanza: Stanza,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let is_missed = matches!(
            stanza.kind,
            StanzaType::Message(MessageType::Chat | MessageType::Normal)
        ) && MessageContentKind::of(stanza.names()).is_for_a_person();
        let may_know = stanza.from.as_ref().is_some_and(|from| self.may_see(from));
        if is_missed && may_know {
            return out.bounce(stanza, Condition::ServiceUnavailable);
        }
        out.drop_because(
            &stanza,
            "no session is available, and such a message is not stored",
            cx,
        );
    }

    /// Adds a `<stanza-id/>` (XEP-0359 §3) with the message's id in the message log.
    ///
    /// On a host with archives an unarchived message gets none, because clients would look the id up in the archive
    /// (XEP-0313 §3.5).
    pub(super) fn with_stanza_id(
        &self,
        mut message: Stanza,
        row: StoredMessageId,
        purpose: &MessageStoragePurpose,
        cx: &AccountInputContext<'_>,
    ) -> Stanza {
        if shows_stanza_id(&self.jid, purpose, cx) {
            StanzaId::add(&mut message, row, &self.jid);
        }
        message
    }

    /// Delivers an archived message that needs no confirmation to those sessions in `to` that still exist.
    pub(super) fn deliver_archived(
        &mut self,
        to: &[SessionId],
        stanza: &Stanza,
        step: &mut AccountInputOutcome,
    ) -> RoutingOutcome {
        let mut outcome = RoutingOutcome::Offline;
        for id in to {
            if let Some(session) = self.sessions.get_mut(*id) {
                session.deliver_after_backlog(stanza.clone().into(), step.next_effects());
                outcome = RoutingOutcome::Local;
            }
        }
        outcome
    }
}

/// Whether a stored message gets a `<stanza-id/>`. If the account has an archive, only messages in it do.
fn shows_stanza_id(
    account: &BareJid,
    purpose: &MessageStoragePurpose,
    cx: &AccountInputContext<'_>,
) -> bool {
    purpose.is_archived() || (cx.env.hosts.get(account.domain())).is_none_or(|host| !host.archive)
}

/// Parses a message from the message log, and gives it a delay stamp (XEP-0203).
pub(super) fn stored_message(
    row: &MessageRow,
    account: AccountView<'_>,
    cx: &AccountInputContext<'_>,
) -> Result<Stanza, Undeliverable> {
    let mut stanza = durable::read(row.payload.clone()).map_err(|error| {
        tracing::error!(account = %account.jid, row = %row.id, %error, "a stored message cannot be parsed; it is dropped and will not be delivered");
        Undeliverable::Unreadable
    })?;
    if !still_passes_filters(&stanza, account, cx) {
        return Err(Undeliverable::Blocked);
    }
    if shows_stanza_id(account.jid, &row.purpose, cx) {
        row.add_stanza_id(&mut stanza, account.jid);
    }
    add_delay_stamp(account.jid, &mut stanza, row.received);
    Ok(stanza)
}

/// Addresses a PEP notification to the session's full JID (XEP-0163 §4.3.1, rule 4), and removes the server's marker.
fn for_session(mut stanza: Stanza, session: &AccountSession) -> Stanza {
    let is_headline = stanza.kind == StanzaType::Message(MessageType::Headline);
    if is_headline && stanza.has("event", ns::PUBSUB_EVENT) {
        stanza.retain(|it| it.namespace() != ns::PERSONAL_EVENTING);
        return stanza.with_to(session.key.jid.clone());
    }
    stanza
}
