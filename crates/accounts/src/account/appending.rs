//! A message that goes into the account's log first: whatever it causes leaves when its row is durable.
//!
//! The row of a message that comes for the account is durable before a client gets it. What leaves then was planned
//! before: later stanzas wait behind it, so that the order of the log is the order in which everybody sees the messages.
//!
//! A message that the account sends goes on to the home of its recipient at once, which has a row of its own to wait for:
//! one sync takes both along. Its sender is told that it counts when both are durable. Three things go on only when the
//! sender's row is durable: what leaves for a component, which has no log; what other clients of the sender get copies of,
//! since an answer must not come before the copy; and, where there are several nodes, whatever this home may have to leave to
//! another one.

use bytes::Bytes;
use rookery_archive::{Push, Side, Treatment};
use rookery_delivery::{Custody, Limit, SessionId, SessionKey};
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{Condition, Jid, RowId, Stanza, StanzaError};
use rookery_storage::message_log::{IngressId, NewMessage, Origin, Purpose};

use super::effect::{Change, Effect, Effects, Step, Write};
use super::session::Session;
use super::waiting::is_call;
use super::{Account, Context, Input, Standing, durable};
use crate::labels::Outcome;

/// A message to append to the account's log, and what happens then.
#[derive(Debug)]
pub(crate) struct Append {
    /// The message, without an id of the account's.
    stanza: Stanza,
    ingress: IngressId,
    /// When it was received, in unix milliseconds.
    received: u64,
    /// With whom it is exchanged.
    with: Jid,
    purpose: Purpose,
    treatment: Treatment,
    plan: Plan,
}

/// What happens when the row is durable.
#[derive(Debug)]
enum Plan {
    /// The message, which this session of the account sent, goes on to its recipient.
    PassOn(SessionId),
    /// The account's other clients hear of the message, which is on its way already.
    Tell,
    /// These sessions get it.
    HandTo(Vec<SessionId>),
}

/// What ids the account gives to the messages that it sends (see [`IngressId`]).
#[derive(Debug)]
pub struct Ingress {
    session: u64,
    count: u64,
    /// That of the message that is handled, if it has one.
    pub(super) given: Option<IngressId>,
}

// === impl Ingress ===

impl Ingress {
    /// Ids of a number that nobody else uses.
    pub fn new(session: u64) -> Self {
        Self {
            session,
            count: 0,
            given: None,
        }
    }

    /// The number.
    pub(super) fn home(&self) -> u64 {
        self.session
    }

    /// That which the message has, or the next one.
    pub fn mint(&mut self) -> IngressId {
        if let Some(given) = self.given.take() {
            return given;
        }
        self.count += 1;
        IngressId {
            session: self.session,
            count: self.count,
        }
    }
}

// === impl Append ===

impl Append {
    /// The message for the log.
    pub(crate) fn to_message(&self) -> NewMessage {
        NewMessage {
            ingress: self.ingress,
            received: self.received,
            origin: self.stanza.id.as_deref().map(Origin::of),
            with: self.with.clone(),
            purpose: self.purpose.clone(),
            payload: Bytes::from(durable::write(&self.stanza)),
        }
    }

    /// Whether the message of this row is another one, though it says the same.
    pub(crate) fn is_new_beside(&self, row: RowId) -> bool {
        let since = self.received.saturating_sub(row.time());
        !self.ingress.is_repeat_after(since)
    }

    /// The message, with whom it is exchanged, and when it was received, in unix milliseconds.
    pub(crate) fn parts(&self) -> (&Stanza, &Jid, u64) {
        (&self.stanza, &self.with, self.received)
    }

    /// How many messages are in flight as long as the row is not durable.
    pub(super) fn messages(&self) -> i64 {
        match self.plan {
            Plan::Tell => 0,
            Plan::PassOn(_) | Plan::HandTo(_) => 1,
        }
    }

    /// Whether the message goes to another account when its row is durable.
    pub(super) fn sends(&self) -> bool {
        matches!(self.plan, Plan::PassOn(_))
    }

    /// Another node is the home of the account: nothing has come of the message here, and it begins anew there. What comes
    /// for the account is recognised by its ingress id, should it have been there before.
    pub(super) fn fenced(self, step: &mut Step) {
        if let Plan::Tell = self.plan {
            // There was another one, and this is the only one now. It knows its epoch since.
            return step.append_row(self);
        }
        let out = step.now();
        let input = match (self.plan, &self.stanza.from) {
            (Plan::PassOn(id), Some(from)) => {
                // It is taken up once more.
                out.settled(self.stanza.kind, Outcome::Node);
                let jid = from.clone();
                Input::Sent {
                    session: SessionKey { jid, id },
                    stanza: self.stanza,
                    ingress: Some(self.ingress),
                }
            }
            _ => Input::Received(self.stanza, Some(self.ingress)),
        };
        out.push(Effect::Again(Box::new(input)));
    }

    /// It could not be appended: its sender is told. If the message is on its way already, what becomes of it is for the home
    /// of its recipient to say, and all that is missing here is a copy.
    pub(super) fn failed(self, out: &mut Effects) {
        match self.plan {
            Plan::Tell => out.push(Effect::Uncopied(self.stanza)),
            Plan::PassOn(_) | Plan::HandTo(_) => {
                out.bounce(self.stanza, Condition::ResourceConstraint);
            }
        }
    }
}

impl Account {
    /// What becomes of a message, as the message, the host and the account's preferences have it. Nothing is kept for
    /// an anonymous account.
    fn treatment(&self, stanza: &Stanza, side: Side, cx: &Context<'_>) -> Treatment {
        let treatment = Treatment::of(stanza, side);
        if treatment.archived && !self.archives(stanza, side, cx) {
            return treatment.without_archive();
        }
        treatment
    }

    /// Whether the account archives what it exchanges with the other side of this message.
    fn archives(&self, stanza: &Stanza, side: Side, cx: &Context<'_>) -> bool {
        let contact = match side {
            Side::Sender => &stanza.to,
            Side::Recipient => &stanza.from,
        };
        match (contact, self.host(cx)) {
            (Some(contact), Some(host)) if host.archive => {
                let view = self.view(cx);
                cx.rules.features.archives(contact, host, view)
            }
            _ => false,
        }
    }

    /// A message to somebody else: into the archive of the account, if it belongs there.
    pub(super) fn message_sent(
        &mut self,
        session: SessionId,
        mut stanza: Stanza,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        StanzaId::remove_forged(&mut stanza, &self.jid);
        let treatment = self.treatment(&stanza, Side::Sender, cx);
        let ingress = self.ingress.mint();
        match &stanza.to {
            Some(to) if treatment.archived && self.standing == Standing::Stored => {
                let is_component = cx.rules.hosts.is_component(to.domain());
                let plan = if cx.is_only_home && !is_component && !self.has_other_readers(session) {
                    step.now().pass_on(stanza.clone(), ingress);
                    Plan::Tell
                } else {
                    Plan::PassOn(session)
                };
                step.append_row(Append {
                    with: to.clone(),
                    stanza,
                    ingress,
                    received: cx.now,
                    purpose: Purpose::Archive,
                    treatment,
                    plan,
                });
            }
            _ => {
                self.copy(
                    (&stanza, Custody::Copy(None)),
                    treatment,
                    Side::Sender,
                    &[],
                    step.now(),
                );
                step.now().pass_on(stanza, ingress);
            }
        }
    }

    /// A message for these sessions, or for nobody who is there.
    pub(super) fn message_for(
        &mut self,
        to: Vec<SessionId>,
        stanza: Stanza,
        ingress: Option<IngressId>,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        let treatment = self.treatment(&stanza, Side::Recipient, cx);
        if self.standing != Standing::Stored {
            if to.is_empty() && treatment.owed {
                return step.now().bounce(stanza, Condition::ServiceUnavailable);
            }
            return self.hand_over(&to, stanza, treatment, cx, step);
        }
        // What somebody would get later has its place among what is in the archive, and keeps it (RFC 6120 §10.1).
        let has_place = || treatment.owed && self.archives(&stanza, Side::Recipient, cx);
        if !treatment.archived && !self.has_to_keep(&to, cx) && !has_place() {
            return self.hand_over(&to, stanza, treatment, cx, step);
        }
        let is_left = to.is_empty() && treatment.owed;
        let has_room = !is_left || self.has_room_for(&stanza, cx);
        if !has_room {
            step.now().push(Effect::Limited(Limit::Offline));
            if !treatment.archived {
                return step.now().bounce(stanza, full()); // XEP-0160 §3, step 3
            }
            // Whoever comes finds it in the archive, behind what was left before.
        }
        let routed = (treatment.owed && has_room).then(|| self.resources(&to));
        let Some(purpose) = Purpose::of(treatment.archived, routed) else {
            return self.hand_over(&to, stanza, treatment, cx, step);
        };
        if is_left && has_room {
            self.owed.expect(stanza.size());
        }
        let with = stanza.from.clone().unwrap_or_else(|| self.jid.to_jid());
        step.append_row(Append {
            with,
            ingress: ingress.unwrap_or_else(|| self.ingress.mint()),
            received: cx.now,
            stanza,
            purpose,
            treatment,
            plan: Plan::HandTo(to),
        });
    }

    /// Whether one more message may be left for whoever comes next.
    fn has_room_for(&self, message: &Stanza, cx: &Context<'_>) -> bool {
        let limit = cx.rules.config.get().offline_limit();
        self.owed.has_room(message.size(), limit)
    }

    /// Whether a message for these sessions, which is not archived, has to be durable before they get it: it is promised
    /// to somebody, nobody sees it at once, or rows that are older are still to come before it.
    fn has_to_keep(&self, to: &[SessionId], cx: &Context<'_>) -> bool {
        let is_there = |id: &SessionId| {
            let session = self.sessions.get(*id);
            session.is_some_and(Session::is_looked_at)
        };
        let is_behind = |id: &SessionId| self.sessions.get(*id).is_some_and(Session::is_behind);
        cx.promised || !to.iter().any(is_there) || to.iter().any(is_behind)
    }

    /// The resources of these sessions.
    fn resources(&self, sessions: &[SessionId]) -> Vec<String> {
        let resource = |id: &SessionId| self.sessions.get(*id)?.key.jid.resource();
        let named = sessions.iter().filter_map(resource);
        named.map(str::to_owned).collect()
    }

    /// Whether this home has handed over a row that was there before: another node brings a message of another server once more. A home that
    /// has fallen since has perhaps not come to it, and what the store was too slow for has not gone to all clients.
    pub(super) fn has_handed(&self, append: &Append, row: RowId) -> bool {
        let row = Some(row);
        let is_from_others = append.ingress.is_of_content();
        let was_here = row > self.owed.opened && row <= self.owed.handed;
        matches!(append.plan, Plan::HandTo(_)) && is_from_others && was_here
    }

    /// Appends a message that says the same as an earlier one, and is another.
    pub(super) fn append_anew(&mut self, mut append: Append, step: &mut Step) {
        append.ingress = self.ingress.mint();
        step.append_row(append);
    }

    /// The row of a message is durable, and has this id. `is_repeat`: it was so before, and the message was resent after a crash.
    pub(super) fn appended(
        &mut self,
        append: Append,
        (row, is_repeat): (RowId, bool),
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        let Append {
            stanza,
            ingress,
            purpose,
            treatment,
            plan,
            ..
        } = append;
        self.owed.last = self.owed.last.max(Some(row));
        let copy = if is_repeat {
            Custody::RepeatedCopy(row)
        } else {
            Custody::Copy(Some(row))
        };
        let own = |account: &Self| {
            let mut own = account.with_id(stanza.clone(), row, &purpose, cx);
            if is_repeat {
                account.note_delay(&mut own, row.time()); // XEP-0203
            }
            own
        };
        match plan {
            Plan::PassOn(_) | Plan::Tell => {
                if self.wants_copies() {
                    let own = own(self);
                    self.copy((&own, copy), treatment, Side::Sender, &[], step.now());
                }
                if let Plan::PassOn(_) = plan {
                    step.now().pass_on(stanza, ingress);
                }
            }
            Plan::HandTo(mut gets_it) => {
                let own = own(self);
                self.owed.handed = self.owed.handed.max(Some(row));
                let outcome = if !purpose.is_owed() {
                    self.hand_archived(&gets_it, &own, step)
                } else if is_repeat {
                    gets_it = self.hand_from_log(row, step);
                    Outcome::Offline
                } else {
                    self.hand_row(&gets_it, &own, row, cx, step)
                };
                step.now().settled(stanza.kind, outcome);
                if purpose.is_owed() && !self.sessions.have(row) {
                    // Whoever it was for has left meanwhile.
                    gets_it.extend(self.next_heir());
                }
                self.copy_received((&own, copy), treatment, &gets_it, cx, step.now());
                // Also for what is only in the archive, since no more may be owed, somebody is called.
                let may_call = purpose.is_owed() || treatment.push != Push::No;
                if may_call && (outcome == Outcome::Offline || self.may_go_unseen(&stanza, cx)) {
                    self.wait(&[(stanza, Some(row))], cx, step);
                }
            }
        }
    }

    /// Whether a delivered message may still need a push notification.
    fn may_go_unseen(&self, message: &Stanza, cx: &Context<'_>) -> bool {
        is_call(message) || self.sessions.iter().any(|it| !it.is_attended(cx))
    }
}

/// What the sender of a message is told that can neither wait nor be archived.
fn full() -> StanzaError {
    let error = StanzaError::new(Condition::ServiceUnavailable);
    error.with_text("nobody is there, and no more messages can wait for this account")
}

// === impl Step ===

impl Step {
    fn append_row(&mut self, append: Append) {
        self.write(Write::new(Change::Append(Box::new(append))));
    }
}
