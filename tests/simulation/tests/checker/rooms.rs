//! Checks of rooms: no occupant has to rejoin, and each receives every archived message once and in order.

use std::collections::{BTreeMap, BTreeSet};

use rookery_stanza::{BareJid, Jid, PresenceType, Stanza, StanzaType, StoredMessageId};
use tokio::time::Instant;

use super::{Breach, Checker, REMOTE_STREAM, StreamId};
use crate::hazard::Hazard;
use crate::inspect;
use crate::node::followed_rooms;

const USER: &str = "http://jabber.org/protocol/muc#user";

/// The checker's record of a client that has asked to join a room.
#[derive(Debug)]
pub(super) struct TrackedOccupant {
    jid: Jid,
    asked_at: Instant,
    /// The number of the last room message sent before the room confirmed the join. `None` while
    /// the stream is not in the room.
    inside_since: Option<u64>,
    was_removed: bool,
    received: BTreeSet<StoredMessageId>,
}

/// A message to a room.
#[derive(Debug)]
pub(super) struct TrackedRoomMessage {
    room: BareJid,
    stream: StreamId,
    /// Whether the sender has read the room's echo of the message, or an error.
    is_answered: bool,
    is_refused: bool,
}

impl TrackedOccupant {
    /// Whether the store has failed for the room or for the occupant's account since it asked to join.
    fn is_excused(&self, breach: Breach, room: &BareJid, faults: &super::FaultRecord) -> bool {
        let keys = [room.as_str(), self.jid.bare_str()];
        faults.excuse(breach, &keys, Some(self.asked_at))
    }
}

impl Checker {
    pub(crate) fn joins(&mut self, room: &BareJid, stream: StreamId, jid: &Jid) {
        let occupant = TrackedOccupant {
            jid: jid.clone(),
            asked_at: Instant::now(),
            inside_since: None,
            was_removed: false,
            received: BTreeSet::new(),
        };
        self.occupancy.insert((room.clone(), stream), occupant);
    }

    /// Records a message that a client sends to a room.
    pub(crate) fn sends_to_room(&mut self, room: BareJid, stream: StreamId, number: u64) {
        let message = TrackedRoomMessage {
            room,
            stream,
            is_answered: false,
            is_refused: false,
        };
        self.room_messages.insert(number, message);
    }

    pub(super) fn room_message_refused(&mut self, number: u64) {
        let message = self.room_messages.entry(number);
        message.and_modify(|message| message.is_refused = true);
    }

    /// Checks a stanza that a client reads from a room.
    pub(crate) fn reads_from_room(&mut self, stream: StreamId, stanza: &Stanza) -> Option<Hazard> {
        let room = stanza.from.as_ref()?.bare();
        if followed_rooms().contains(&room) {
            return self.follower_reads(stream, stanza);
        }
        if let StanzaType::Presence(kind) = stanza.kind {
            let x = stanza.child("x", USER).unwrap()?;
            let mut codes = x.children().filter_map(|it| it.attribute("code"));
            let last = self.room_messages.keys().next_back().copied().unwrap_or(0);
            let occupant = self.occupancy.get_mut(&(room.clone(), stream))?;
            if codes.any(|code| code == "110") {
                // After a fault, treat each self-presence as a new join. The room may have removed the occupant
                // meanwhile, and a full queue may have dropped the presence that reports that.
                occupant.was_removed |= kind == PresenceType::Unavailable;
                let since = occupant.inside_since.filter(|_| {
                    kind == PresenceType::Available
                        && !occupant.is_excused(Breach::OccupantRemoved, &room, &self.faults)
                });
                occupant.inside_since =
                    (kind == PresenceType::Available).then(|| since.unwrap_or(last));
            }
            return None;
        }
        let number = inspect::numbered(stanza, "said")?;
        if let Some(message) = self
            .room_messages
            .get_mut(&number)
            .filter(|it| it.stream == stream)
        {
            message.is_answered = true;
            message.is_refused |= stanza.is_error();
            // The sender may also have been removed from the room because of an earlier failure.
            let is_excused = || {
                let since = self
                    .occupancy
                    .get(&(room.clone(), stream))
                    .map(|it| it.asked_at);
                let keys = [room.as_str(), self.account_of(stream)];
                self.faults.excuse(Breach::RoomMessageBounced, &keys, since)
            };
            self.require(!stanza.is_error() || is_excused(), || {
                format!("{stream:?} gets an error for said{number} without a fault")
            });
        }
        let row = inspect::row(stanza, &room)?;
        let occupant = self.occupancy.get_mut(&(room.clone(), stream))?;
        // Before the join is confirmed, the room may be sending to an earlier stream with the same JID.
        occupant.inside_since?;
        let newest = occupant.received.last().copied();
        let is_new = occupant.received.insert(row);
        // Exception: occupants on other servers may get a message again after a crash or a store failure.
        let may_repeat = || {
            let breach = Breach::RemoteOccupantGotRepeat;
            stream == REMOTE_STREAM
                && (self.faults.excuse_by_crash(breach, number)
                    || occupant.is_excused(breach, &room, &self.faults))
        };
        let is_allowed = is_new || may_repeat();
        self.require(is_allowed, || {
            format!("{stream:?} receives said{number} twice")
        });
        self.require(!is_new || newest < Some(row), || {
            format!("{stream:?} receives said{number} after a newer message")
        });
        Some(Hazard::RoomMessageRead)
    }

    /// Checks a room at the end of a simulation. Each connected client that joined must still be an occupant, and must
    /// have received every message archived since.
    pub(crate) fn check_room(
        &mut self,
        room: &BareJid,
        archive: &[(StoredMessageId, u64)],
        occupants: &BTreeSet<Jid>,
        living: &BTreeSet<StreamId>,
    ) {
        let occupancy = self.occupancy.iter();
        let occupancy = occupancy.filter(|((it, stream), _)| it == room && living.contains(stream));
        let (mut violations, mut known) = (Vec::new(), BTreeSet::new());
        for ((_, stream), occupant) in occupancy {
            let Some(since) = occupant
                .inside_since
                .filter(|_| occupants.contains(&occupant.jid))
            else {
                // Exception: a room removes an occupant whose account is too busy to accept a stanza. The client
                // detects that with a self-ping (XEP-0410).
                if !occupant.is_excused(Breach::OccupantRemoved, room, &self.faults) {
                    violations.push(format!("{stream:?} has to rejoin {room}"));
                }
                // Exception: a room that moves to another node waits only 5 seconds for its outgoing stanzas. A client
                // may therefore get a late "removed" presence that was meant for an earlier session with the same JID.
                if self.has_hung && occupant.was_removed {
                    known.insert(&occupant.jid);
                }
                continue;
            };
            known.insert(&occupant.jid);
            let mut due = archive.iter().filter(|(_, number)| *number > since);
            if let Some((_, number)) = due.find(|(row, _)| !occupant.received.contains(row)) {
                violations.push(format!("{stream:?} has missed said{number}"));
            }
            let is_open = |it: &TrackedRoomMessage| {
                it.room == *room && it.stream == *stream && !it.is_answered
            };
            if let Some((number, _)) = self.room_messages.iter().find(|(_, it)| is_open(it)) {
                violations.push(format!("{stream:?} gets no answer to its said{number}"));
            }
        }
        if let Some(ghost) = occupants.iter().find(|it| !known.contains(it)) {
            violations.push(format!("{ghost} is a ghost occupant of {room}"));
        }
        violations.extend(self.find_misordered(archive));
        if let Some(first) = violations.into_iter().next() {
            self.violate(|| first);
        }
    }

    /// Finds a message in the archive that is duplicated or out of its sender's order.
    fn find_misordered(&self, archive: &[(StoredMessageId, u64)]) -> Option<String> {
        let mut last = BTreeMap::new();
        archive.iter().find_map(|(_, number)| {
            let message = self.room_messages.get(number).filter(|it| !it.is_refused)?;
            let before = last
                .insert(message.stream, *number)
                .filter(|it| it >= number)?;
            Some(format!(
                "said{number} is behind said{before} in the archive"
            ))
        })
    }
}
