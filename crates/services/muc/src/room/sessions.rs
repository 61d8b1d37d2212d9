//! Distinguishes sessions that join a room with the same full JID.
//!
//! After a crash, the join and leave presence of an old session can be resent, and arrive after the
//! join of the session that replaced it. Session ids are unordered, so they do not show which
//! session is newer.

use rookery_delivery::FullJidBindStatus;
use rookery_stanza::Jid;

use super::join::{RESENT_JOIN_WINDOW_MS, write_occupant};
use super::occupants::OccupantClient;
use super::step::{RoomEffect, RoomInputOutcome};
use super::{IncomingRoomStanza, Room};

/// A session that was replaced in the room by another session with the same full JID, and has not
/// sent unavailable presence yet.
#[derive(Debug)]
pub(super) struct ReplacedSession {
    jid: Jid,
    session: u64,
    successor: u64,
    /// When the session was replaced, in unix milliseconds.
    since: u64,
}

impl Room {
    /// Returns the `clients` whose sessions have ended or been replaced. For each client, `bound` tells
    /// which session, if any, is now bound to its JID.
    pub(crate) fn lost_clients(
        &mut self,
        clients: Vec<Jid>,
        bound: Vec<FullJidBindStatus>,
        step: &mut RoomInputOutcome,
    ) -> Vec<Jid> {
        self.has_saved_occupant = false;
        let is_lost = |(client, now): &(Jid, _)| match *now {
            FullJidBindStatus::Unbound => true,
            FullJidBindStatus::Session(id) => {
                // The late join of an ended session may have replaced the one that is bound.
                let is_bound = |it: &ReplacedSession| it.jid == *client && it.session == id.0;
                if let Some(index) = self.replaced_sessions.iter().position(is_bound) {
                    self.replaced_sessions.swap_remove(index);
                    self.restore_session(client, id.0, step);
                }
                self.other_session(client, id.0).is_some()
            }
            FullJidBindStatus::Unknown => {
                self.has_saved_occupant |= self.client(client).is_some_and(|it| it.session > 0);
                false
            }
        };
        let lost = clients.into_iter().zip(bound).filter(is_lost);
        lost.map(|(client, _)| client).collect()
    }

    /// If this presence comes from a new session of a full JID that is already in the room,
    /// remembers the old session as replaced.
    pub(super) fn remember_replaced_session(&mut self, presence: IncomingRoomStanza<'_>) {
        let IncomingRoomStanza { from, now, .. } = presence;
        let Some(session) = self.other_session(from, presence.session) else {
            return;
        };
        self.replaced_sessions
            .retain(|it| it.jid != *from && now < it.since + RESENT_JOIN_WINDOW_MS);
        self.replaced_sessions.push(ReplacedSession {
            jid: from.clone(),
            session,
            successor: presence.session,
            since: now,
        });
    }

    /// Handles a session's unavailable presence. Returns true if the full JID stays in the room,
    /// because another session has also joined with it.
    pub(super) fn remove_session(
        &mut self,
        presence: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) -> bool {
        let IncomingRoomStanza {
            from, session, now, ..
        } = presence;
        let is_related = |it: &ReplacedSession| {
            it.jid == *from && (it.session == session || it.successor == session)
        };
        let index = self.replaced_sessions.iter().position(is_related);
        let replaced = index.map(|index| self.replaced_sessions.swap_remove(index));
        let replaced =
            replaced.filter(|it| it.successor == session && now < it.since + RESENT_JOIN_WINDOW_MS);
        let stays = self.other_session(from, session).is_some()
            || replaced.is_some_and(|it| self.restore_session(from, it.session, step));
        if stays && index.is_none() {
            // This session never joined. It may be the newer one, which leaves the rooms of its predecessor.
            step.effects.push(RoomEffect::CheckSession(from.clone()));
        }
        stays
    }

    /// Whether a client's session may be saved on a node that has stopped.
    pub(super) fn may_be_saved(&self, client: &Jid) -> bool {
        self.has_saved_occupant && self.client(client).is_some_and(|it| it.session != 0)
    }

    /// Whether a session has joined so recently that the room's stanzas to its predecessor may still bounce.
    pub(super) fn has_new_session(&self, client: &Jid, now: u64) -> bool {
        self.client(client)
            .is_some_and(|it| it.session != 0 && now < it.joined_at + RESENT_JOIN_WINDOW_MS)
    }

    /// Makes `session`, which had been replaced by another session with the same full JID, the room's session for `jid`
    /// again. Requests a check that `session` is still alive. Returns false if `jid` is not in the room.
    fn restore_session(&mut self, jid: &Jid, session: u64, step: &mut RoomInputOutcome) -> bool {
        let Some((occupant, client)) = self.occupants.of(jid).zip(self.client(jid)) else {
            return false;
        };
        let client = OccupantClient {
            session,
            ..client.clone()
        };
        write_occupant(occupant, &client, step);
        self.occupants.put(occupant.clone(), client);
        step.effects.push(RoomEffect::CheckSession(jid.clone()));
        true
    }

    /// Returns the id of the session with which `client` joined the room, if it differs from `session`. An id of 0
    /// means unknown and never counts as different.
    fn other_session(&self, client: &Jid, session: u64) -> Option<u64> {
        let current = self.client(client)?.session;
        (session > 0 && current > 0 && current != session).then_some(current)
    }

    pub(super) fn client(&self, jid: &Jid) -> Option<&OccupantClient> {
        let clients = &self.occupants.of(jid)?.clients;
        clients.iter().find(|it| it.jid == *jid)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rookery_delivery::SessionId;
    use rookery_stanza::{Condition, PresenceType, Stanza, StanzaDedupId, StanzaError};
    use rookery_xml::Element;

    use super::*;
    use crate::config::MucConfig;
    use crate::ns;
    use crate::room::SharedRoomConfig;

    const JOIN: PresenceType = PresenceType::Available;
    const LEAVE: PresenceType = PresenceType::Unavailable;
    const BOUNCE: PresenceType = PresenceType::Error;

    fn romeo() -> Jid {
        Jid::parse("romeo@example.com/phone").unwrap()
    }

    fn room() -> Room {
        let config = SharedRoomConfig {
            hooks: rookery_delivery::Hooks::default(),
            config: rookery_lifecycle::ReloadableSettings::new(MucConfig::default()),
            secret: vec![7; 32],
            searchable: rookery_lifecycle::DomainSet::default(),
            administrators: rookery_lifecycle::ReloadableSettings::default(),
            defences: crate::room::RoomDefences::default(),
        };
        Room::new(
            Jid::parse("cave@rooms.example").unwrap().bare(),
            Arc::new(config),
        )
    }

    /// Sends a room one presence for each (type, session id) pair, `interval` milliseconds apart.
    /// Also returns whether the room requested a check that its session still exists.
    fn room_after(presences: &[(PresenceType, u64)], interval: u64) -> (Room, bool) {
        let to = Jid::parse("cave@rooms.example/romeo").unwrap();
        let mut room = room();
        let mut is_checked = false;
        for (now, (kind, session)) in (1..).map(|it| it * interval).zip(presences) {
            let mut stanza = Stanza::presence(*kind)
                .with_from(romeo())
                .with_to(to.clone());
            stanza.append(match *kind {
                BOUNCE => StanzaError::new(Condition::ServiceUnavailable).to_element(),
                _ => Element::new("x", ns::MUC),
            });
            let ingress = StanzaDedupId {
                session: *session,
                count: 1,
            };
            let effects = room.handle(stanza, Some(ingress), now).effects;
            is_checked |= effects
                .iter()
                .any(|it| matches!(it, RoomEffect::CheckSession(_)));
        }
        (room, is_checked)
    }

    /// Like [`room_after`], but returns the session that ends up in the room.
    fn play(presences: &[(PresenceType, u64)], interval: u64) -> (Option<SessionId>, bool) {
        let (room, is_checked) = room_after(presences, interval);
        (
            room.client(&romeo()).map(|it| SessionId(it.session)),
            is_checked,
        )
    }

    #[test]
    fn the_surviving_session_stays_in_any_order_of_arrival() {
        let survivor = Some(SessionId(2));
        assert_eq!(
            play(&[(JOIN, 1), (LEAVE, 1), (JOIN, 2)], 1),
            (survivor, false)
        );
        assert_eq!(
            play(&[(JOIN, 1), (JOIN, 2), (LEAVE, 1)], 1),
            (survivor, false)
        );
        assert_eq!(
            play(&[(JOIN, 2), (JOIN, 1), (LEAVE, 1)], 1),
            (survivor, true)
        );
    }

    #[test]
    fn a_lookup_undoes_the_late_join_of_an_ended_session() {
        for (bound, is_lost) in [(1, false), (2, false), (3, true)] {
            let (mut room, _) = room_after(&[(JOIN, 2), (JOIN, 1)], 1);
            let status = vec![FullJidBindStatus::Session(SessionId(bound))];
            let lost = room.lost_clients(vec![romeo()], status, &mut RoomInputOutcome::default());
            assert_eq!(!lost.is_empty(), is_lost, "{bound}");
            assert_eq!(room.other_session(&romeo(), bound).is_some(), is_lost);
        }
    }

    #[test]
    fn a_bounce_for_an_earlier_session_does_not_remove_its_successor() {
        let late = [(JOIN, 2), (LEAVE, 1), (BOUNCE, 0)];
        assert_eq!(play(&late, 1), (Some(SessionId(2)), true));
        assert_eq!(play(&late, RESENT_JOIN_WINDOW_MS), (None, true));
        let in_order = [(JOIN, 1), (LEAVE, 1), (JOIN, 2), (BOUNCE, 0)];
        assert_eq!(play(&in_order, 1), (Some(SessionId(2)), true));
        assert_eq!(play(&in_order, RESENT_JOIN_WINDOW_MS), (None, false));
        assert_eq!(play(&[(JOIN, 0), (BOUNCE, 0)], 1), (None, false));
    }

    #[test]
    fn a_resent_join_does_not_undo_a_kick() {
        let mut room = room();
        let join = |user| {
            format!(
                "<presence from='{user}@example.com/phone' to='cave@rooms.example/{user}'><x xmlns='{}'/></presence>",
                ns::MUC
            )
        };
        let request = |kind, payload| {
            format!(
                "<iq type='set' id='1' from='juliet@example.com/phone' to='cave@rooms.example'><query xmlns='{}#{kind}'>{payload}</query></iq>",
                ns::MUC
            )
        };
        for (xml, count, is_inside) in [
            (join("juliet"), 2, false),
            (
                request("owner", "<x xmlns='jabber:x:data' type='submit'/>"),
                4,
                false,
            ),
            (join("romeo"), 6, true),
            (
                request("admin", "<item nick='romeo' role='none'/>"),
                8,
                false,
            ),
            (join("romeo"), 6, false),
            (join("romeo"), 10, true),
        ] {
            let stanza = Stanza::parse_trusted(xml.into()).unwrap();
            room.handle(stanza, Some(StanzaDedupId { session: 1, count }), 1);
            assert_eq!(room.client(&romeo()).is_some(), is_inside, "{count}");
        }
    }

    #[test]
    fn a_departure_without_a_join_causes_a_check_of_the_joined_session() {
        assert_eq!(
            play(&[(JOIN, 1), (LEAVE, 2)], 1),
            (Some(SessionId(1)), true)
        );
    }

    #[test]
    fn a_session_that_has_left_or_was_replaced_long_ago_is_not_restored() {
        let both = [(JOIN, 1), (JOIN, 2), (LEAVE, 1), (LEAVE, 2)];
        assert_eq!(play(&both, 1), (None, false));
        let one = [(JOIN, 1), (JOIN, 2), (LEAVE, 2)];
        assert_eq!(play(&one, RESENT_JOIN_WINDOW_MS), (None, false));
    }
}
