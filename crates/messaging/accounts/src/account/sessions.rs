//! The bound resources of an account.

use rookery_delivery::{SessionId, SessionKey};
use rookery_extension::SessionView;
use rookery_stanza::{Jid, Stanza, StoredMessageId};

use rookery_xml::Element;

use super::effect::AccountEffects;
use super::session::{AccountSession, AvailablePresence};
use crate::labels::RoutingOutcome;

/// All bound resources of an account.
#[derive(Debug, Default)]
pub(crate) struct AccountSessions {
    list: Vec<AccountSession>,
    changes: u64,
}

// === impl AccountSessions ===

impl rookery_extension::AccountSessionsView for AccountSessions {
    fn each<'a>(&'a self, look: &mut dyn FnMut(SessionView<'a>)) {
        self.list.iter().map(AccountSession::view).for_each(look);
    }

    fn sent_directed_presence_to(&self, jid: &Jid) -> bool {
        let mut shared = self
            .list
            .iter()
            .flat_map(|session| &session.directed_recipients);
        shared.any(|to| to.bare_str() == jid.bare_str())
    }

    fn nickname_in(&self, room: &Jid) -> Option<&str> {
        self.list.iter().find_map(|it| it.nickname_in(room))
    }
}

impl AccountSessions {
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(crate) fn add(&mut self, key: SessionKey) {
        self.push(AccountSession::new(key));
    }

    /// Adds a session that is already bound.
    pub(super) fn push(&mut self, session: AccountSession) {
        // Most accounts have one session, so spare capacity would waste memory.
        self.list.reserve_exact(1);
        self.list.push(session);
    }

    pub(crate) fn remove(&mut self, id: SessionId) -> Option<AccountSession> {
        let at = self.list.iter().position(|session| session.key.id == id)?;
        Some(self.list.remove(at))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &AccountSession> {
        self.list.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut AccountSession> {
        self.list.iter_mut()
    }

    pub(crate) fn get(&self, id: SessionId) -> Option<&AccountSession> {
        self.list.iter().find(|session| session.key.id == id)
    }

    pub(crate) fn get_mut(&mut self, id: SessionId) -> Option<&mut AccountSession> {
        self.list.iter_mut().find(|session| session.key.id == id)
    }

    /// The session that has this full JID.
    pub(crate) fn at_mut(&mut self, jid: &Jid) -> Option<&mut AccountSession> {
        self.list.iter_mut().find(|session| session.key.jid == *jid)
    }

    /// The session that has this full JID.
    pub(crate) fn at(&self, jid: &Jid) -> Option<&AccountSession> {
        self.list.iter().find(|session| session.key.jid == *jid)
    }

    /// Whether this stored message was delivered to any session of the account, or is queued for one.
    pub(super) fn have_row(&self, row: StoredMessageId) -> bool {
        self.list.iter().any(|session| session.has(row))
    }

    /// Whether one of the sessions sends messages to a room under this address.
    pub(super) fn have_joined_as(&self, occupant: &Jid) -> bool {
        self.list
            .iter()
            .any(|it| it.directed_recipients.contains(occupant))
    }

    /// The available resources.
    pub(crate) fn available(&self) -> impl Iterator<Item = (&AccountSession, &AvailablePresence)> {
        self.list
            .iter()
            .filter_map(|session| Some((session, session.presence.as_ref()?)))
    }

    /// Delivers a stanza to all available resources.
    pub(crate) fn deliver_to_available(&mut self, stanza: &Stanza, out: &mut AccountEffects) {
        for session in self
            .list
            .iter_mut()
            .filter(|session| session.presence.is_some())
        {
            session.deliver(stanza.clone(), out);
        }
    }

    /// Delivers a stanza to all resources that have requested the roster.
    pub(crate) fn deliver_to_interested(&mut self, stanza: &Stanza, out: &mut AccountEffects) {
        for session in self.list.iter_mut().filter(|session| session.interested) {
            session.deliver(stanza.clone(), out);
        }
    }

    /// Answers a request of one of the account's own sessions, in order with its other deliveries.
    pub(super) fn respond(
        &mut self,
        request: &Stanza,
        payload: Option<Element>,
        out: &mut AccountEffects,
    ) {
        out.settled(request.kind, RoutingOutcome::Local);
        let answer = request.result_reply(payload);
        match answer.to.as_ref().and_then(|to| self.at_mut(to)) {
            Some(session) => session.deliver(answer, out),
            None => out.route(answer),
        }
    }

    /// Whether the server has opened the session at this JID itself, for an administrative operation.
    pub(super) fn is_internal(&self, jid: &Jid) -> bool {
        self.at(jid)
            .is_some_and(|it| it.credential_version.is_none())
    }

    /// Makes a resource available with this presence. Returns `true` if this is its initial presence (RFC 6121 §4.2).
    pub(crate) fn set_available(
        &mut self,
        id: SessionId,
        stanza: Stanza,
        priority: i8,
        sent_at: Option<u64>,
    ) -> bool {
        self.changes += 1;
        let since = self.changes;
        let Some(session) = self.get_mut(id) else {
            return false;
        };
        session.highest_priority = session.highest_priority.max(priority);
        session.available_since.get_or_insert(since);
        let before = session.presence.take();
        let since = match &before {
            Some(before) if before.priority == priority => before.since,
            _ => since,
        };
        session.presence = Some(AvailablePresence {
            stanza,
            priority,
            since,
            sent_at,
        });
        before.is_none()
    }

    /// Whether another session received every message to the bare JID that the session `ended`
    /// received. True if that session's presence priority was never below the priority of `ended`.
    pub(crate) fn cover(&self, ended: &AccountSession) -> bool {
        self.covering(ended).next().is_some()
    }

    /// The other sessions whose presence priority was never below that of the `given` session. They
    /// got all the same messages to the bare JID.
    pub(crate) fn covering(&self, given: &AccountSession) -> impl Iterator<Item = &AccountSession> {
        let (id, highest) = (given.key.id, given.highest_priority.max(0));
        let covers = move |(session, presence): &(&AccountSession, &AvailablePresence)| {
            let is_another = session.key.id != id && !session.is_held();
            is_another
                && presence.priority >= highest
                && given
                    .available_since
                    .is_some_and(|since| presence.since <= since)
        };
        self.available().filter(covers).map(|(session, _)| session)
    }
}
