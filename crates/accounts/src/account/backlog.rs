//! What is still to come to a session out of the account's log, page by page (XEP-0160; XEP-0198 §4).
//!
//! Each session has its own place in the log. While it is behind, what comes for it is only appended, and comes in its
//! turn, so that it sees all of it in the order of the log, whether it was sent to its own address or to that of the
//! account: they are one recipient (RFC 6120 §10.1). What no session has, since nobody was there or whoever had it has
//! ended, comes to one session at a time, the heir: the first that takes messages, and one with a connection rather than
//! one without.

use std::collections::BTreeMap;

use rookery_delivery::{Custody, Delivery, SessionId};
use rookery_stanza::{RowId, Stanza, ns};
use rookery_storage::message_log::{self, Row};

use super::effect::{Change, Effect, Step, Write};
use super::session::Session;
use super::unlogged::Unlogged;
use super::{Account, Context, Standing, durable};

/// Rows read at once.
pub(crate) const PAGE: usize = 64;

/// Bytes handed over at once; a page that has more is read in several goes.
const PAGE_BYTES: usize = 256 * 1024;

/// Rows that may come for a session while it is behind; with more it ends, as one that leaves too much unacknowledged.
const OWN: usize = 10_000;

/// How far a session has come in the log, while it is behind.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The last row that was read for it.
    pub(super) after: Option<RowId>,
    /// The last of them that it was handed.
    pub(super) handed: Option<RowId>,
    /// What came for it since it is behind, and whether the client of another session has it: nobody else gets these, and
    /// they are owed until this session has them as well.
    pub(super) own: BTreeMap<RowId, bool>,
    /// What came for it meanwhile and is in no log.
    pub(super) unlogged: Unlogged,
    /// It has registered with this home: what was sent to its own address, and no session has, is for it.
    pub(super) has_registered: bool,
}

// === impl Session ===

impl Session {
    /// Whether older rows are still to come to it.
    pub(super) fn is_behind(&self) -> bool {
        self.backlog.is_some()
    }

    /// Whether it was handed this row, or will be.
    pub(super) fn has(&self, row: RowId) -> bool {
        let backlog = self.backlog.as_ref();
        self.unconfirmed.contains(row) || backlog.is_some_and(|it| it.own.contains_key(&row))
    }

    /// The rows that it was handed or will be, and that its client has not confirmed.
    pub(super) fn handed(&self) -> impl Iterator<Item = RowId> {
        let own = self.backlog.iter().flat_map(|it| it.own.keys().copied());
        self.unconfirmed.iter().chain(own)
    }

    /// Whether it will return what comes before all that others get.
    fn is_leaving(&self) -> bool {
        let own = self.backlog.as_ref().map_or(0, |backlog| backlog.own.len());
        self.is_held() && self.unconfirmed.len() + own > 0
    }

    /// Whether the next page may come: its client has what came of those before.
    fn is_ready(&self) -> bool {
        let has_read = |last: RowId| !self.unconfirmed.reaches(last);
        let backlog = self.backlog.as_ref();
        let backlog = backlog.filter(|_| !self.is_held() && !self.suspended);
        backlog.is_some_and(|backlog| backlog.handed.is_none_or(has_read))
    }

    /// It is handed nothing more of the log until it goes on.
    pub(super) fn suspend(&mut self) {
        self.suspended = true;
        self.backlog.get_or_insert_default();
    }

    /// It has registered, and what is owed is looked through for it.
    pub(super) fn look_through(&mut self) {
        let backlog = self.backlog.get_or_insert_default();
        (backlog.after, backlog.has_registered) = (None, true);
    }

    /// Leaves a row that came for it to its turn, if it is behind. `None`: it is too far behind.
    pub(super) fn await_turn(&mut self, row: RowId) -> Option<bool> {
        let Some(backlog) = self.backlog.as_mut().filter(|_| self.held.is_none()) else {
            return Some(false);
        };
        let has_room = backlog.own.len() < OWN;
        has_room.then(|| {
            backlog.own.insert(row, false);
            backlog.unlogged.precede(row);
            true
        })
    }

    /// Hands over a row that is owed, unless the session takes nothing more; whether it has it now.
    pub(super) fn hand(&mut self, stanza: Stanza, row: RowId, step: &mut Step) -> bool {
        if self.is_held() {
            return false;
        }
        if !self.unconfirmed.add(row) {
            // Its sender's home has fallen, and the next one has sent it once more.
            return true;
        }
        if let Some(backlog) = &mut self.backlog {
            backlog.handed = Some(row);
        }
        let delivery = Delivery {
            stanza,
            custody: Custody::Log(row),
            since: None,
        };
        self.give(delivery, step.now());
        true
    }
}

// === impl Account ===

impl Account {
    /// Reads on for a session that is behind. Called after all that happens to the account; one page is read at a time.
    pub(super) fn read_on(&mut self, step: &mut Step) {
        if !self.is_any_behind() {
            return;
        }
        self.choose_heir();
        if self.owed.reading.is_some() {
            return;
        }
        let waits = self.sessions.iter().any(Session::is_leaving);
        let is_due = |session: &&Session| {
            let is_heir = self.owed.heir == Some(session.key.id);
            session.is_ready() && !(is_heir && waits)
        };
        if let Some(session) = self.sessions.iter().find(is_due) {
            let after = session.backlog.as_ref().and_then(|backlog| backlog.after);
            self.owed.reading = Some(session.key.id);
            step.write(Write::new(Change::Read(after)));
        }
    }

    /// Whether there is anything to read on for.
    pub(super) fn is_any_behind(&self) -> bool {
        self.owed.left || self.owed.heir.is_some() || self.sessions.iter().any(Session::is_behind)
    }

    /// Who takes no messages any more holds up nobody else, nor does one without a connection while another has one.
    pub(super) fn choose_heir(&mut self) {
        let next = self.taker(false).or_else(|| self.taker(true));
        if let Some(heir) = self.owed.heir {
            let session = self.sessions.get(heir);
            let is_there = |session: &Session| !session.is_detached() || next == Some(heir);
            if session.is_some_and(|session| takes(session) && is_there(session)) {
                return;
            }
            self.disinherit(heir);
        }
        if !self.owed.left || self.is_withheld() || self.standing != Standing::Stored {
            return;
        }
        let Some(session) = next.and_then(|next| self.sessions.get_mut(next)) else {
            return;
        };
        session.backlog.get_or_insert_default().after = None;
        (self.owed.heir, self.owed.left) = (next, false);
        // A page that is being read for it begins too late.
        self.owed.is_outdated |= self.owed.reading == next;
    }

    /// The session that gets what no other one has.
    pub(super) fn next_heir(&self) -> Option<SessionId> {
        let next = || self.taker(false).or_else(|| self.taker(true));
        self.owed.heir.or_else(next).filter(|_| !self.is_withheld())
    }

    /// The first session that takes messages, of those with a connection or of those without.
    fn taker(&self, detached: bool) -> Option<SessionId> {
        let mut sessions = self.sessions.iter();
        let first = sessions.find(|session| takes(session) && session.is_detached() == detached);
        first.map(|session| session.key.id)
    }

    /// Whether a client takes by itself what is left (XEP-0013 §2.2).
    fn is_withheld(&self) -> bool {
        let mut sessions = self.sessions.iter();
        sessions.any(|session| session.follows(ns::FLEXIBLE_OFFLINE))
    }

    /// The heir gets only what is its own from now on. One that goes to another node is handed nothing, and one that has registered
    /// may have more of its own in the log.
    fn disinherit(&mut self, heir: SessionId) {
        (self.owed.heir, self.owed.left) = (None, true);
        if let Some(session) = self.sessions.get_mut(heir) {
            let is_suspended = session.suspended;
            let is_over = |backlog: &mut Box<Backlog>| {
                let is_empty = backlog.own.is_empty() && backlog.unlogged.is_empty();
                is_empty && !backlog.has_registered && !is_suspended
            };
            session.backlog.take_if(is_over);
        }
    }

    /// A page has been read.
    pub(super) fn page(&mut self, rows: Vec<Row>, cx: &Context<'_>, step: &mut Step) {
        let Some(session) = self.owed.reading.take() else {
            return;
        };
        let is_outdated = std::mem::take(&mut self.owed.is_outdated);
        if is_outdated || self.sessions.get(session).is_some_and(|it| it.suspended) {
            return self.read_on(step);
        }
        let size: usize = rows.iter().map(|row| row.payload.len()).sum();
        let mut is_last = rows.len() < PAGE && size < message_log::PAGE_BYTES;
        let mut bytes = 0;
        for row in rows {
            bytes += row.payload.len();
            if bytes > PAGE_BYTES && bytes > row.payload.len() {
                is_last = false;
                break;
            }
            self.pass_row(session, row, cx, step);
        }
        if is_last {
            self.caught_up(session, step);
        }
        self.read_on(step);
    }

    /// A session comes to this row: it gets it if it came for it, or if it is the heir and nobody else has it.
    fn pass_row(&mut self, id: SessionId, row: Row, cx: &Context<'_>, step: &mut Step) {
        let is_left = self.is_missing(id, &row);
        let Some(session) = self.sessions.get_mut(id) else {
            return;
        };
        session.give_loose_before(row.id, step.now());
        let Some(backlog) = &mut session.backlog else {
            return;
        };
        backlog.after = Some(row.id);
        let (row_id, own) = (row.id, backlog.own.remove(&row.id));
        if is_left {
            self.owed.take(row.payload.len());
        }
        if (own.is_some() || is_left) && !self.owed.is_unnoted(row_id) {
            self.hand_again(id, row, cx, step);
        }
        if own == Some(true) {
            // The client of another session has it, which would get it again if this one left.
            self.confirmed(vec![row_id], step);
        }
    }

    /// Whether this session gets a row that did not come for it here: a former home may have routed that to it and to others. What
    /// no session has or is about to get is for the heir.
    fn is_missing(&self, id: SessionId, row: &Row) -> bool {
        let routed = row.purpose.routed().unwrap_or_default();
        let is_routed = |session: &Session| {
            let backlog = session.backlog.as_ref();
            let resource = session.key.jid.resource().unwrap_or_default();
            backlog.is_some_and(|backlog| backlog.has_registered)
                && session.after < Some(row.id)
                && routed.iter().any(|it| it == resource)
        };
        match self.sessions.get(id) {
            Some(session) if is_routed(session) => !session.has(row.id),
            _ => {
                let is_awaited = self.sessions.have(row.id) || self.sessions.iter().any(is_routed);
                self.owed.heir == Some(id) && !is_awaited
            }
        }
    }

    /// Hands over a row that was read, with the note of its delay.
    fn hand_again(&mut self, session: SessionId, row: Row, cx: &Context<'_>, step: &mut Step) {
        let (id, received) = (row.id, row.received);
        let stanza = match durable::read(row.payload) {
            Ok(stanza) => stanza,
            Err(error) => {
                tracing::error!(account = %self.jid, row = %id, %error, "a message that is owed cannot be read");
                step.now().push(Effect::Unreadable);
                return step.now().push(Effect::Confirm(vec![id]));
            }
        };
        if !self.is_still_let_in(&stanza, cx) {
            return step.now().push(Effect::Confirm(vec![id]));
        }
        let mut stanza = self.with_id(stanza, id, &row.purpose, cx);
        self.note_delay(&mut stanza, received);
        let session = self.sessions.get_mut(session);
        if !session.is_some_and(|session| session.hand(stanza, id, step)) {
            self.leave(id);
        }
    }

    /// Nothing more is to come to a session: it is handed what comes at once.
    fn caught_up(&mut self, id: SessionId, step: &mut Step) {
        if self.owed.heir == Some(id) {
            self.owed.heir = None;
            self.owed.settle();
        }
        let Some(session) = self.sessions.get_mut(id) else {
            return;
        };
        for message in session.take_loose() {
            session.give(message, step.now());
        }
        if let Some(backlog) = session.backlog.take() {
            confirm_had(backlog.own, step);
        }
    }

    /// A page could not be read: the next thing that happens to the account has it read again.
    pub(super) fn page_failed(&mut self) {
        (self.owed.reading, self.owed.is_outdated) = (None, false);
    }

    /// Whether a row that a client has is still to come to another one. It is owed until then.
    pub(super) fn is_still_to_come(&mut self, row: RowId) -> bool {
        let backlogs = self
            .sessions
            .iter_mut()
            .filter_map(|it| it.backlog.as_mut());
        let mut is_to_come = false;
        for had in backlogs.filter_map(|backlog| backlog.own.get_mut(&row)) {
            (*had, is_to_come) = (true, true);
        }
        is_to_come
    }

    /// This home leaves: rows that the clients of some sessions have, and that others would be handed when they have come to other
    /// nodes. The next home does not know that, and they are owed no longer.
    pub fn take_had(&mut self) -> Vec<RowId> {
        let mut rows = Vec::new();
        for session in self.sessions.iter_mut().filter(|it| it.suspended) {
            if let Some(backlog) = &mut session.backlog {
                let had = backlog.own.iter().filter(|(_, had)| **had);
                rows.extend(had.map(|(row, _)| *row));
                backlog.own.retain(|_, had| !*had);
            }
        }
        rows
    }

    /// A session that is gone gets nothing more. What came for it is owed, unless another client has it.
    pub(super) fn leave_backlog(&mut self, ended: &mut Session, step: &mut Step) {
        if self.owed.heir == Some(ended.key.id) {
            self.disinherit(ended.key.id);
        }
        let Some(mut backlog) = ended.backlog.take() else {
            return;
        };
        // What was sent to its own address before it registered was for nobody else.
        self.owed.left |= backlog.has_registered;
        backlog.own.retain(|row, had| {
            if !*had {
                self.not_confirmed(*row);
            }
            *had && !self.is_still_to_come(*row)
        });
        confirm_had(backlog.own, step);
    }
}

/// Whether a session takes messages for the account.
fn takes(session: &Session) -> bool {
    session.takes_messages() && !session.is_held() && !session.suspended
}

/// What a client has, and is to come to nobody else any more, is owed no longer.
fn confirm_had(own: BTreeMap<RowId, bool>, step: &mut Step) {
    let had = own.into_iter().filter(|(_, had)| *had);
    let had: Vec<RowId> = had.map(|(row, _)| row).collect();
    if !had.is_empty() {
        step.now().push(Effect::Confirm(had));
    }
}
