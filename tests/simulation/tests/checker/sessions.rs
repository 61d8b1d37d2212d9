//! The checker's view of each session, inferred from the calls between the session and its account's actor.
//!
//! That actor may not have handled a call yet. The affected state then counts as uncertain, and the checks allow both
//! outcomes.

use std::collections::BTreeSet;

use rookery_stanza::{BareJid, Jid, Stanza, StoredMessageId};
use rookery_storage::message_log::MessageStoragePurpose;
use tokio::time::Instant;

use super::{Checker, StreamId};
use crate::hazard::Hazard;
use crate::inspect;

/// Progress of a session's move to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MoveProgress {
    No,
    /// The session has asked to move.
    Leaves,
    /// The session has reached its new node, or the move was cancelled. The account's actor may not know yet.
    Arrived,
}

/// The checker's record of a session on a live node.
#[derive(Debug)]
pub(super) struct TrackedSession {
    pub(super) jid: Jid,
    pub(super) began_at: Instant,
    /// The session's node, if known.
    pub(super) node: Option<usize>,
    /// Whether the session has been serialised and is on its way to another node.
    is_in_transit: bool,
    /// Whether it is saved on disk during a restart of all nodes.
    is_saved: bool,
    /// Progress of the session's move to another node. Carbon copies made during a move are only
    /// archived, not delivered.
    moving: MoveProgress,
    carbons: bool,
    is_bound: bool,
    /// Whether the session is about to end, so that the account's actor may have stopped delivering to it.
    may_end: bool,
    /// Whether its client has lost its connection.
    is_away: bool,
    /// Whether the session's priority is non-negative, so that it gets messages to the bare JID. The first value is
    /// from the client's last presence, the second from the last one that the server broadcast.
    takes: (bool, Option<bool>),
    /// The number of the last chat message that was sent before the session's priority last changed sign, as broadcast
    /// by the server.
    pub(super) broadcast_after: u64,
}

// === impl TrackedSession ===

impl TrackedSession {
    pub(super) fn is_bound(&self) -> bool {
        self.is_bound
    }

    pub(super) fn wants_copies(&self) -> bool {
        self.carbons
    }

    fn has_arrived_at(&mut self, node: usize) {
        (self.node, self.is_in_transit) = (Some(node), false);
        if self.moving == MoveProgress::Leaves {
            self.moving = MoveProgress::Arrived;
        }
    }

    /// Whether the session is certain to get carbon copies.
    pub(super) fn gets_copies(&self) -> bool {
        self.carbons && self.is_bound && !self.may_end && self.moving == MoveProgress::No
    }

    /// Whether the session is available for messages to the bare JID; `None` while that is uncertain.
    pub(super) fn takes(&self) -> Option<bool> {
        let (said, told) = self.takes;
        told.filter(|told| *told == said)
    }
}

// === impl Checker ===

impl Checker {
    /// Records a bind request. Any other session with the same resource will end.
    pub(crate) fn binds(&mut self, stream: StreamId, (jid, node): (&Jid, usize), carbons: bool) {
        let same = self
            .sessions
            .iter()
            .filter(|(_, session)| session.jid == *jid);
        for former in same.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.may_end(former);
        }
        self.accounts.insert(stream, jid.bare());
        let session = TrackedSession {
            jid: jid.clone(),
            began_at: Instant::now(),
            node: Some(node),
            is_in_transit: false,
            is_saved: false,
            moving: MoveProgress::No,
            carbons,
            is_bound: false,
            may_end: false,
            is_away: false,
            takes: (false, Some(false)),
            broadcast_after: 0,
        };
        self.sessions.insert(stream, session);
        self.log_event(|| format!("   {stream:?} wants {jid}, carbons: {carbons}"));
    }

    /// Records the result of a bind request.
    pub(crate) fn bound(&mut self, stream: StreamId, has_it: bool) {
        self.log_event(|| format!("   {stream:?} has its resource: {has_it}"));
        if !has_it {
            self.sessions.remove(&stream);
        } else if let Some(session) = self.sessions.get_mut(&stream) {
            session.is_bound = true;
        }
    }

    /// Records that a session is about to end, so that the account's actor may stop delivering to it.
    pub(crate) fn may_end(&mut self, stream: StreamId) {
        if let Some(session) = self.sessions.get_mut(&stream) {
            session.may_end = true;
            self.excuse_copies(stream, false);
        }
    }

    /// Records whether the account's actor has accepted a session's confirmation of these stored messages.
    pub(crate) fn confirmation_sent(
        &mut self,
        stream: StreamId,
        rows: &[StoredMessageId],
        is_accepted: bool,
    ) {
        for row in rows {
            if is_accepted {
                self.refused_confirmations.remove(&(stream, *row));
            } else {
                self.refused_confirmations.insert((stream, *row));
            }
        }
    }

    /// Records that a session ends. `rows` are the ids of the stored messages that it did not deliver.
    pub(crate) fn ends(&mut self, stream: StreamId, rows: &[StoredMessageId]) -> Vec<Hazard> {
        self.log_event(|| format!("   {stream:?} ends and returns {rows:?}"));
        self.may_end(stream);
        // Regression (seed 12992234595628): such a message went to another session, although the client had it.
        let has_retry = self.refused_confirmations.iter().any(|it| it.0 == stream);
        self.require(!has_retry, || {
            format!("{stream:?} ends before it has retried a confirmation")
        });
        let Some(session) = self.sessions.remove(&stream) else {
            return Vec::new();
        };
        self.ended.insert(stream, session.jid.bare());
        self.last_end.insert(session.jid.bare(), Instant::now());
        self.rows_returned(&session.jid.bare(), rows);
        match (session.is_away, rows.is_empty()) {
            (false, _) => Vec::new(),
            (true, true) => vec![Hazard::Expired],
            (true, false) => vec![Hazard::Expired, Hazard::ExpiredWithRowsUnacknowledged],
        }
    }

    /// Records that a session's client has disconnected or reconnected.
    pub(crate) fn is_away(&mut self, (stream, node): (StreamId, usize), is_away: bool) {
        self.log_event(|| format!("   {stream:?} is away: {is_away}"));
        // Ignore late reports from the session's former node.
        let is_there =
            |it: &&mut TrackedSession| it.is_in_transit || it.node.is_none_or(|it| it == node);
        if let Some(session) = self.sessions.get_mut(&stream).filter(is_there) {
            session.is_away = is_away;
            session.has_arrived_at(node);
        }
    }

    /// Marks the presence priority of every session as uncertain. A node has stopped, and the server may have lost
    /// them.
    pub(super) fn forget_priorities(&mut self) {
        for session in self.sessions.values_mut() {
            session.takes.1 = None;
        }
    }

    /// Marks a session's move to another node as complete. Called on each delivery, which proves that the account's
    /// actor knows the new node.
    pub(super) fn finish_move(&mut self, stream: StreamId) {
        if let Some(session) = self.sessions.get_mut(&stream)
            && session.moving == MoveProgress::Arrived
        {
            session.moving = MoveProgress::No;
        }
    }

    /// Records that a session is about to move to another node.
    pub(crate) fn is_suspended(&mut self, stream: StreamId) {
        self.log_event(|| format!("   {stream:?} wants to go to another node"));
        if let Some(session) = self.sessions.get_mut(&stream) {
            session.moving = MoveProgress::Leaves;
            self.excuse_copies(stream, true);
        }
    }

    /// Records that a session has arrived on a node. Returns whether it has enabled carbons.
    pub(crate) fn moves(&mut self, stream: StreamId, node: usize) -> bool {
        self.log_event(|| format!("   {stream:?} has come to node {node}"));
        let session = self.sessions.get_mut(&stream);
        if session.is_some_and(|it| std::mem::take(&mut it.is_saved)) {
            self.is_restored(stream);
        }
        let session = self.sessions.get_mut(&stream);
        session.is_some_and(|session| {
            session.moving = MoveProgress::Leaves;
            // A session that has changed nodes is disconnected, because its connection does not move with it.
            session.is_away |= session.node != Some(node);
            session.has_arrived_at(node);
            session.carbons
        })
    }

    /// Records that a session is in transit to another node. The move may still be abandoned.
    pub(crate) fn starts_transfer(&mut self, stream: StreamId) {
        if let Some(session) = self.sessions.get_mut(&stream) {
            session.is_in_transit = true;
        }
    }

    /// Removes the sessions of a stopped node. A session that is moving between nodes may have survived, so it is kept,
    /// with its node marked as unknown.
    pub(super) fn remove_sessions_of(&mut self, node: usize) {
        for copied in self.copied.values_mut() {
            let is_lost = |it: &TrackedSession| !it.is_in_transit && it.node == Some(node);
            (copied.expected).retain(|id| !self.sessions.get(id).is_some_and(is_lost));
        }
        self.sessions
            .retain(|_, session| session.is_in_transit || session.node != Some(node));
        let going = self.sessions.values_mut().filter(|it| it.is_in_transit);
        going.for_each(|session| session.node = None);
    }

    /// Removes the sessions that were lost while moving between nodes: their node is unknown, and the routing table
    /// (`is_listed`) no longer has them.
    pub(crate) fn locate(&mut self, is_listed: impl Fn(&Jid, StreamId) -> bool) {
        self.sessions
            .retain(|id, session| session.node.is_some() || is_listed(&session.jid, *id));
        self.forget_lost_sessions();
    }

    /// Records that all nodes have stopped. They will start one after the other.
    pub(crate) fn stopped_fully(&mut self) {
        // Exception: during a full restart, a session is unreachable until its node is back. Another node may answer an
        // IQ request on its behalf meanwhile.
        let handed = self.requests.values_mut().filter(|it| it.handed.is_some());
        handed.for_each(|asked| asked.hit_full_stop |= self.is_clustered);
        self.sessions.values_mut().for_each(|it| it.is_saved = true);
    }

    /// Records that a node has saved its sessions although its shutdown timed out.
    pub(crate) fn saved_late(&mut self) {
        // Exception: a node whose shutdown times out drops the IQ requests that still wait for the store.
        let requests = self.requests.values_mut();
        requests.for_each(|asked| asked.hit_full_stop |= asked.handed.is_none());
    }

    pub(super) fn forget_lost_sessions(&mut self) {
        for asked in self.requests.values_mut() {
            // Exception: a request stays unanswered if the session that has it is lost with its node.
            let is_lost =
                |stream| !self.faults.crashes.is_empty() && !self.sessions.contains_key(&stream);
            asked.is_left_to_client |= asked.handed.is_some_and(is_lost);
        }
        let living: BTreeSet<_> = self.sessions.values().map(|it| it.jid.clone()).collect();
        self.client_has.retain(|(jid, _)| living.contains(jid));
    }

    /// Records the priority in a client's presence.
    pub(super) fn sends_presence(&mut self, presence: &Stanza) {
        let mut sessions = self.sessions.values_mut();
        if let Some(session) = sessions.find(|it| presence.from.as_ref() == Some(&it.jid)) {
            session.takes.0 = inspect::priority(presence) >= 0;
        }
    }

    /// Records the priority in a presence that the server echoes to its sender (RFC 6121 §4.2.2). The echo shows that
    /// the priority has taken effect.
    pub(super) fn handed_presence(&mut self, stream: StreamId, presence: &Stanza) {
        if let Some(session) = self.sessions.get_mut(&stream)
            && presence.from.as_ref() == Some(&session.jid)
        {
            let takes = inspect::priority(presence) >= 0;
            if session.takes.1.replace(takes) != Some(takes) {
                session.broadcast_after = self.messages.keys().next_back().copied().unwrap_or(0);
            }
        }
    }

    /// Prints all sessions to the event log.
    pub(crate) fn log_sessions(&mut self) {
        let sessions = format!("{:?}", self.sessions);
        self.log_event(|| sessions);
    }

    /// Returns the number of sessions, and how many of them are detached.
    pub(crate) fn sessions(&self) -> (u64, u64) {
        let sessions = self.sessions.values();
        let away = sessions.clone().filter(|session| session.is_away);
        (sessions.count() as u64, away.count() as u64)
    }

    pub(super) fn of(
        &self,
        account: &BareJid,
    ) -> impl Iterator<Item = (&StreamId, &TrackedSession)> {
        let sessions = self.sessions.iter();
        sessions.filter(|(_, session)| session.jid.bare_str() == account.as_str())
    }

    /// Returns the sessions that a stored message is addressed to, each with whether it has bound its resource. `None`
    /// if the message is addressed to no session.
    pub(super) fn routed(
        &self,
        account: &BareJid,
        purpose: &MessageStoragePurpose,
    ) -> Option<Vec<(StreamId, bool)>> {
        let routed = purpose.routed().filter(|routed| !routed.is_empty())?;
        let is_addressee = |session: &TrackedSession| {
            let resource = session.jid.resource().unwrap_or_default();
            routed.iter().any(|one| one == resource)
        };
        let sessions = self
            .of(account)
            .filter(|(_, session)| is_addressee(session));
        Some(sessions.map(|(id, it)| (*id, it.is_bound)).collect())
    }

    /// Whether an account has a connected client that is, or may be, available for messages to the bare JID.
    pub(super) fn is_attended(&self, account: &BareJid) -> bool {
        self.of(account)
            .any(|(_, session)| !session.is_away && session.takes() != Some(false))
    }
}
