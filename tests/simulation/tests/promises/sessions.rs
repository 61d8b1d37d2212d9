//! What can be known of the sessions of an account from what they and their homes tell each other. What a home has been told
//! and may not have handled yet is uncertain, and excuses it.

use std::collections::BTreeSet;

use rookery_stanza::{BareJid, Jid, RowId, Stanza};
use rookery_storage::message_log::Purpose;

use super::{Promises, StreamId};
use crate::hazard::Hazard;
use crate::reading;

/// How far a session is that goes to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moving {
    No,
    /// It wants to go.
    Leaves,
    /// It is there, or stays after all, and its home may not know yet.
    Arrived,
}

/// A session of a node that lives.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) jid: Jid,
    /// Where it lives, if that is known.
    pub(super) node: Option<usize>,
    /// Its node has written it down for another one.
    is_going: bool,
    /// It is on disk, while all nodes restart.
    is_saved: bool,
    /// Whether it is about to go to another node, or has just come: copies that are made meanwhile are in the archive only.
    moving: Moving,
    carbons: bool,
    is_bound: bool,
    /// Its home may give it nothing more.
    may_end: bool,
    /// Its client has lost its connection.
    is_away: bool,
    /// Whether it takes messages for its account, as it has said last, and as its home has told everybody.
    takes: (bool, Option<bool>),
    /// The last message that had been sent when its home told that.
    pub(super) told_after: u64,
}

// === impl Session ===

impl Session {
    pub(super) fn is_bound(&self) -> bool {
        self.is_bound
    }

    pub(super) fn wants_copies(&self) -> bool {
        self.carbons
    }

    fn has_arrived_at(&mut self, node: usize) {
        (self.node, self.is_going) = (Some(node), false);
        if self.moving == Moving::Leaves {
            self.moving = Moving::Arrived;
        }
    }

    /// Whether it certainly gets copies.
    pub(super) fn gets_copies(&self) -> bool {
        self.carbons && self.is_bound && !self.may_end && self.moving == Moving::No
    }

    /// Whether it takes messages for its account, if that is certain.
    pub(super) fn takes(&self) -> Option<bool> {
        let (said, told) = self.takes;
        told.filter(|told| *told == said)
    }
}

// === impl Promises ===

impl Promises {
    /// A session asks for its resource. Another one that has it will end.
    pub(crate) fn binds(&mut self, stream: StreamId, (jid, node): (&Jid, usize), carbons: bool) {
        let same = self
            .sessions
            .iter()
            .filter(|(_, session)| session.jid == *jid);
        for former in same.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.may_end(former);
        }
        let session = Session {
            jid: jid.clone(),
            node: Some(node),
            is_going: false,
            is_saved: false,
            moving: Moving::No,
            carbons,
            is_bound: false,
            may_end: false,
            is_away: false,
            takes: (false, Some(false)),
            told_after: 0,
        };
        self.sessions.insert(stream, session);
        self.note(|| format!("   {stream:?} wants {jid}, carbons: {carbons}"));
    }

    /// It has got it, or not.
    pub(crate) fn bound(&mut self, stream: StreamId, has_it: bool) {
        self.note(|| format!("   {stream:?} has its resource: {has_it}"));
        if !has_it {
            self.sessions.remove(&stream);
        } else if let Some(session) = self.sessions.get_mut(&stream) {
            session.is_bound = true;
        }
    }

    /// Its home may give it nothing more.
    pub(crate) fn may_end(&mut self, stream: StreamId) {
        if let Some(session) = self.sessions.get_mut(&stream) {
            session.may_end = true;
            self.excuse_copies(stream, false);
        }
    }

    /// It ends, and gives these rows back.
    pub(crate) fn ends(&mut self, stream: StreamId, rows: &[RowId]) -> Vec<Hazard> {
        self.note(|| format!("   {stream:?} ends and returns {rows:?}"));
        self.may_end(stream);
        let Some(session) = self.sessions.remove(&stream) else {
            return Vec::new();
        };
        self.ended.insert(stream, session.jid.bare());
        self.leave_near(&session.jid.bare(), rows);
        match (session.is_away, rows.is_empty()) {
            (false, _) => Vec::new(),
            (true, true) => vec![Hazard::Expired],
            (true, false) => vec![Hazard::Expired, Hazard::ExpiredWithRowsUnacknowledged],
        }
    }

    /// Its client has lost its connection, or is back.
    pub(crate) fn is_away(&mut self, (stream, node): (StreamId, usize), is_away: bool) {
        self.note(|| format!("   {stream:?} is away: {is_away}"));
        // The node that it has left may still say so.
        let is_there = |it: &&mut Session| it.is_going || it.node.is_none_or(|it| it == node);
        if let Some(session) = self.sessions.get_mut(&stream).filter(is_there) {
            session.is_away = is_away;
            session.has_arrived_at(node);
        }
    }

    /// Homes may have fallen that knew which of them take messages.
    pub(super) fn are_unknown(&mut self) {
        for session in self.sessions.values_mut() {
            session.takes.1 = None;
        }
    }

    /// Its home hands it something, and so knows where it is.
    pub(super) fn is_known(&mut self, stream: StreamId) {
        if let Some(session) = self.sessions.get_mut(&stream)
            && session.moving == Moving::Arrived
        {
            session.moving = Moving::No;
        }
    }

    /// It is about to go to another node.
    pub(crate) fn is_suspended(&mut self, stream: StreamId) {
        self.note(|| format!("   {stream:?} wants to go to another node"));
        if let Some(session) = self.sessions.get_mut(&stream) {
            session.moving = Moving::Leaves;
            self.excuse_copies(stream, true);
        }
    }

    /// It lives on another node from now on. Whether it gets copies.
    pub(crate) fn moves(&mut self, stream: StreamId, node: usize) -> bool {
        self.note(|| format!("   {stream:?} has come to node {node}"));
        if let Some(account) = self.sessions.get(&stream).map(|it| it.jid.bare()) {
            // It may be called again for what was on its way.
            self.forget_calls(|gone| *gone == account);
        }
        let session = self.sessions.get_mut(&stream);
        if session.is_some_and(|it| std::mem::take(&mut it.is_saved)) {
            self.is_restored(stream);
        }
        let session = self.sessions.get_mut(&stream);
        session.is_some_and(|session| {
            session.moving = Moving::Leaves;
            session.has_arrived_at(node);
            session.carbons
        })
    }

    /// It is on its way to another node, unless it stays after all.
    pub(crate) fn goes(&mut self, stream: StreamId) {
        if let Some(session) = self.sessions.get_mut(&stream) {
            session.is_going = true;
        }
    }

    /// A node has fallen, with all sessions there. Whether one that was on its way has as well, is known when it says something.
    pub(super) fn fall_with(&mut self, node: usize) {
        for copied in self.copied.values_mut() {
            let is_lost = |it: &Session| !it.is_going && it.node == Some(node);
            (copied.expected).retain(|id| !self.sessions.get(id).is_some_and(is_lost));
        }
        self.sessions
            .retain(|_, session| session.is_going || session.node != Some(node));
        let going = self.sessions.values_mut().filter(|it| it.is_going);
        going.for_each(|session| session.node = None);
    }

    /// Resolves the sessions that were on their way when a node ended, by whether the routing table still has them.
    pub(crate) fn locate(&mut self, is_listed: impl Fn(&Jid, StreamId) -> bool) {
        self.sessions
            .retain(|id, session| session.node.is_some() || is_listed(&session.jid, *id));
        self.forget_lost_sessions();
    }

    /// All nodes of a cluster have stopped, and will start one after the other.
    pub(crate) fn stopped_fully(&mut self) {
        // Exception: a session cannot be reached until its node is back, and another one may answer before that.
        let handed = self.requests.values_mut().filter(|it| it.handed.is_some());
        handed.for_each(|asked| asked.met_full_stop |= self.is_shared);
        self.sessions.values_mut().for_each(|it| it.is_saved = true);
    }

    /// A node has saved its sessions although its stop ran out of time.
    pub(crate) fn saved_late(&mut self) {
        // Exception: such a node drops the requests that still wait for the store.
        let requests = self.requests.values_mut();
        requests.for_each(|asked| asked.met_full_stop |= asked.handed.is_none());
    }

    pub(super) fn forget_lost_sessions(&mut self) {
        for asked in self.requests.values_mut() {
            // Exception: a request stays unanswered if the session that has it is lost with its node.
            let is_lost = |stream| self.has_crashed && !self.sessions.contains_key(&stream);
            asked.is_left_to_client |= asked.handed.is_some_and(is_lost);
        }
        let living: BTreeSet<_> = self.sessions.values().map(|it| it.jid.clone()).collect();
        self.had.retain(|(jid, _)| living.contains(jid));
    }

    /// A client says what priority it has.
    pub(super) fn says_priority(&mut self, presence: &Stanza) {
        let mut sessions = self.sessions.values_mut();
        if let Some(session) = sessions.find(|it| presence.from.as_ref() == Some(&it.jid)) {
            session.takes.0 = reading::priority(presence) >= 0;
        }
    }

    /// A client is told of a presence; of its own as well, when its home knows of it (RFC 6121 §4.2.2).
    pub(super) fn is_told_of(&mut self, stream: StreamId, presence: &Stanza) {
        if let Some(session) = self.sessions.get_mut(&stream)
            && presence.from.as_ref() == Some(&session.jid)
        {
            let takes = reading::priority(presence) >= 0;
            if session.takes.1.replace(takes) != Some(takes) {
                session.told_after = self.messages.keys().next_back().copied().unwrap_or(0);
            }
        }
    }

    /// Notes which sessions there are.
    pub(crate) fn note_sessions(&mut self) {
        let sessions = format!("{:?}", self.sessions);
        self.note(|| sessions);
    }

    /// How many sessions there are, and how many of them wait for their clients.
    pub(crate) fn sessions(&self) -> (u64, u64) {
        let sessions = self.sessions.values();
        let away = sessions.clone().filter(|session| session.is_away);
        (sessions.count() as u64, away.count() as u64)
    }

    pub(super) fn of(&self, account: &BareJid) -> impl Iterator<Item = (&StreamId, &Session)> {
        let sessions = self.sessions.iter();
        sessions.filter(|(_, session)| session.jid.bare_str() == account.as_str())
    }

    /// The sessions with an address that a row is for, if it is for any, and whether they have it already.
    pub(super) fn routed(
        &self,
        account: &BareJid,
        purpose: &Purpose,
    ) -> Option<Vec<(StreamId, bool)>> {
        let routed = purpose.routed().filter(|routed| !routed.is_empty())?;
        let is_meant = |session: &Session| {
            let resource = session.jid.resource().unwrap_or_default();
            routed.iter().any(|one| one == resource)
        };
        let sessions = self.of(account).filter(|(_, session)| is_meant(session));
        Some(sessions.map(|(id, it)| (*id, it.is_bound)).collect())
    }

    /// Whether an account has a client that is there, and may take its messages.
    pub(super) fn is_anybody_near(&self, account: &BareJid) -> bool {
        self.of(account)
            .any(|(_, session)| !session.is_away && session.takes() != Some(false))
    }
}
