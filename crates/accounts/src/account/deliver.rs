//! Delivers messages to sessions, either immediately or once they are durable in the message log.

use rookery_archive::{Content, Push, Treatment};
use rookery_delivery::{Custody, RejectReason, SessionId};
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{Condition, Kind, MessageType, RowId, Stanza, ns};
use rookery_storage::message_log::Purpose;

use super::effect::{Effects, Step};
use super::session::Session;
use super::{Account, Context};
use crate::labels::Outcome;

impl Account {
    /// Delivers a message to these sessions without storing it.
    pub(super) fn hand_over(
        &mut self,
        to: &[SessionId],
        stanza: Stanza,
        treatment: Treatment,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        if self.is_any_behind() {
            // Start the delivery of offline messages first, so that this one does not overtake them.
            self.choose_offline_recipient();
        }
        self.copy_received(
            (&stanza, Custody::Copy(None)),
            treatment,
            to,
            cx,
            step.now(),
        );
        let Some((last, others)) = to.split_last() else {
            return self.bounce_or_drop(stanza, step.now());
        };
        // A room message is for one session only, and that session reports it for push if it loses its connection.
        let is_unseen = treatment.push != Push::No
            && stanza.kind != Kind::Message(MessageType::Groupchat)
            && self.is_unseen(to, cx);
        let unseen = is_unseen.then(|| stanza.clone());
        step.now().settled(stanza.kind, Outcome::Local);
        for another in others {
            if let Some(session) = self.sessions.get_mut(*another) {
                session.give_in_turn(for_session(stanza.clone(), session), step.now());
            }
        }
        if let Some(session) = self.sessions.get_mut(*last) {
            session.give_in_turn(for_session(stanza, session), step.now());
        }
        if let Some(unseen) = unseen {
            self.wait(&[(unseen, None)], cx, step);
        }
    }

    /// Whether all recipient sessions are connected, but the user is using none of their clients. A detached session
    /// does not count, because it reports its pending messages itself.
    fn is_unseen(&self, by: &[SessionId], cx: &Context<'_>) -> bool {
        let mut sessions = by.iter().filter_map(|id| self.sessions.get(*id));
        sessions.all(|session| !session.is_detached() && !session.is_attended(cx))
    }

    /// Handles a message that has no recipient session and is not stored.
    ///
    /// If only a hint (XEP-0334 §4) prevented storing it, it bounces (RFC 6121 §8.5.2.2.1), provided that its sender
    /// may see the account's presence.
    fn bounce_or_drop(&self, stanza: Stanza, out: &mut Effects) {
        let is_missed = matches!(
            stanza.kind,
            Kind::Message(MessageType::Chat | MessageType::Normal)
        ) && Content::of(stanza.names()).is_for_a_person();
        let may_know = stanza.from.as_ref().is_some_and(|from| self.may_see(from));
        if is_missed && may_know {
            return out.bounce(stanza, Condition::ServiceUnavailable);
        }
        out.ignore(&stanza);
    }

    /// Adds a message's id in the message log as its stanza id (XEP-0359 §3). On a host with archives an unarchived
    /// message gets none, because clients would look the id up in the archive (XEP-0313 §3.5).
    pub(super) fn with_id(
        &self,
        mut message: Stanza,
        row: RowId,
        purpose: &Purpose,
        cx: &Context<'_>,
    ) -> Stanza {
        if purpose.is_archived() || self.host(cx).is_none_or(|host| !host.archive) {
            StanzaId::add(&mut message, row, &self.jid);
        }
        message
    }

    /// Delivers a stored message that needs confirmation to those sessions in `to` that still exist. A session that is
    /// behind gets the message after its backlog.
    pub(super) fn hand_row(
        &mut self,
        to: &[SessionId],
        stanza: &Stanza,
        row: RowId,
        cx: &Context<'_>,
        step: &mut Step,
    ) -> Outcome {
        let (mut outcome, mut is_to_come) = (Outcome::Offline, false);
        for id in to {
            let Some(session) = self.sessions.get_mut(*id) else {
                continue;
            };
            match session.await_turn(row) {
                Some(true) => is_to_come = true,
                Some(false) if session.hand(stanza.clone(), row, step) => outcome = Outcome::Local,
                Some(false) => {}
                None => self.refused(*id, RejectReason::Busy, Vec::new(), cx, step),
            }
        }
        if outcome == Outcome::Offline && !is_to_come {
            if !to.is_empty() {
                self.owed.expect(stanza.size());
            }
            self.leave(row);
            self.read_next_page(step);
        }
        outcome
    }

    /// Delivers a resent message from the message log, where it was stored before, unless a client has confirmed it
    /// since. Returns the sessions that have the message or may get it.
    pub(super) fn hand_from_log(&mut self, row: RowId, step: &mut Step) -> Vec<SessionId> {
        self.not_confirmed(row);
        self.read_next_page(step);
        let sessions = self
            .sessions
            .iter()
            .filter(|it| it.has(row) || it.is_behind());
        sessions.map(|session| session.key.id).collect()
    }

    /// Delivers an archived message that needs no confirmation to those sessions in `to` that still exist.
    pub(super) fn hand_archived(
        &mut self,
        to: &[SessionId],
        stanza: &Stanza,
        step: &mut Step,
    ) -> Outcome {
        let mut outcome = Outcome::Offline;
        for id in to {
            if let Some(session) = self.sessions.get_mut(*id) {
                session.give_in_turn(stanza.clone(), step.now());
                outcome = Outcome::Local;
            }
        }
        outcome
    }
}

/// Addresses a PEP notification to the session's full JID (XEP-0163 §4.3.1, rule 4).
fn for_session(stanza: Stanza, session: &Session) -> Stanza {
    let is_headline = stanza.kind == Kind::Message(MessageType::Headline);
    if is_headline && stanza.has("event", ns::PUBSUB_EVENT) {
        return stanza.with_to(session.key.jid.clone());
    }
    stanza
}
