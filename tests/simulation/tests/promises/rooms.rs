//! Rooms, wherever their homes are: nobody has to rejoin, and each occupant hears every archived message once and in order.

use std::collections::{BTreeMap, BTreeSet};

use rookery_stanza::{BareJid, Jid, Kind, PresenceType, RowId, Stanza};

use super::{Promises, REMOTE_STREAM, StreamId};
use crate::hazard::Hazard;
use crate::reading;

const USER: &str = "http://jabber.org/protocol/muc#user";

/// A stream that has asked to join a room.
#[derive(Debug)]
pub(super) struct Guest {
    jid: Jid,
    /// While the room has told it that it is in: the number of the last message that anybody had sent by then.
    inside_since: Option<u64>,
    was_removed: bool,
    heard: BTreeSet<RowId>,
}

/// A message to a room.
#[derive(Debug)]
pub(super) struct Speech {
    room: BareJid,
    stream: StreamId,
    /// The sender has read its reflection, or an error.
    is_answered: bool,
    is_refused: bool,
}

impl Promises {
    pub(crate) fn joins(&mut self, room: &BareJid, stream: StreamId, jid: &Jid) {
        let guest = Guest {
            jid: jid.clone(),
            inside_since: None,
            was_removed: false,
            heard: BTreeSet::new(),
        };
        self.guests.insert((room.clone(), stream), guest);
    }

    /// A client sends a message to a room.
    pub(crate) fn speaks(&mut self, room: BareJid, stream: StreamId, number: u64) {
        let speech = Speech {
            room,
            stream,
            is_answered: false,
            is_refused: false,
        };
        self.speeches.insert(number, speech);
    }

    pub(super) fn speech_refused(&mut self, number: u64) {
        let speech = self.speeches.entry(number);
        speech.and_modify(|speech| speech.is_refused = true);
    }

    /// A client reads a stanza of a room.
    pub(crate) fn room_says(&mut self, stream: StreamId, stanza: &Stanza) -> Option<Hazard> {
        let room = stanza.from.as_ref()?.bare();
        if let Kind::Presence(kind) = stanza.kind {
            let x = stanza.child("x", USER).unwrap()?;
            let mut codes = x.children().filter_map(|it| it.attribute("code"));
            let last = self.speeches.keys().next_back().copied().unwrap_or(0);
            let guest = self.guests.get_mut(&(room, stream))?;
            if codes.any(|code| code == "110") {
                // With full queues the room may have removed it in between, and its home refused the news.
                guest.was_removed |= kind == PresenceType::Unavailable;
                let since = guest.inside_since.filter(|_| !self.has_failed);
                guest.inside_since =
                    (kind == PresenceType::Available).then(|| since.unwrap_or(last));
            }
            return None;
        }
        let number = reading::numbered(stanza, "said")?;
        if let Some(speech) = self
            .speeches
            .get_mut(&number)
            .filter(|it| it.stream == stream)
        {
            speech.is_answered = true;
            speech.is_refused |= stanza.is_error();
            self.hold(!stanza.is_error() || self.has_failed, || {
                format!("{stream:?} is told that said{number} failed, and nothing has failed")
            });
        }
        let row = reading::row(stanza, &room)?;
        let guest = self.guests.get_mut(&(room, stream))?;
        // Until then the room may take it for an earlier stream with its address.
        guest.inside_since?;
        let newest = guest.heard.last().copied();
        let is_new = guest.heard.insert(row);
        // Exception: occupants on other servers may get a message again after a crash or a store failure.
        let may_repeat = stream == REMOTE_STREAM && (self.has_crashed || self.has_failed);
        self.hold(is_new || may_repeat, || {
            format!("{stream:?} hears said{number} twice")
        });
        self.hold(!is_new || newest < Some(row), || {
            format!("{stream:?} hears said{number} after a newer message")
        });
        Some(Hazard::RoomMessageHeard)
    }

    /// Everybody has read everything. The room has this archive and these occupants, and these streams live.
    pub(crate) fn room_at_the_end(
        &mut self,
        room: &BareJid,
        archive: &[(RowId, u64)],
        occupants: &BTreeSet<Jid>,
        living: &BTreeSet<StreamId>,
    ) {
        let guests = self.guests.iter();
        let guests = guests.filter(|((it, stream), _)| it == room && living.contains(stream));
        let (mut broken, mut known) = (Vec::new(), BTreeSet::new());
        for ((_, stream), guest) in guests {
            let Some(since) = guest
                .inside_since
                .filter(|_| occupants.contains(&guest.jid))
            else {
                // Exception: a room removes an occupant whose home refuses a stanza. Its client finds out by XEP-0410.
                if !self.has_failed {
                    broken.push(format!("{stream:?} has to rejoin {room}"));
                }
                // Exception: a room that moves waits only 5 seconds for its fan-out, so the removal of an earlier stream may come late.
                if self.has_hung && guest.was_removed {
                    known.insert(&guest.jid);
                }
                continue;
            };
            known.insert(&guest.jid);
            let mut due = archive.iter().filter(|(_, number)| *number > since);
            if let Some((_, number)) = due.find(|(row, _)| !guest.heard.contains(row)) {
                broken.push(format!("{stream:?} has missed said{number}"));
            }
            let is_open = |it: &Speech| it.room == *room && it.stream == *stream && !it.is_answered;
            if let Some((number, _)) = self.speeches.iter().find(|(_, it)| is_open(it)) {
                broken.push(format!("{stream:?} gets no answer to its said{number}"));
            }
        }
        if let Some(ghost) = occupants.iter().find(|it| !known.contains(it)) {
            broken.push(format!("{ghost} is in {room}, and does not know it"));
        }
        broken.extend(self.disorder_in(archive));
        if let Some(broken) = broken.into_iter().next() {
            self.break_with(|| broken);
        }
    }

    /// The archive has each sender's messages once, and in order.
    fn disorder_in(&self, archive: &[(RowId, u64)]) -> Option<String> {
        let mut last = BTreeMap::new();
        archive.iter().find_map(|(_, number)| {
            let speech = self.speeches.get(number).filter(|it| !it.is_refused)?;
            let before = last
                .insert(speech.stream, *number)
                .filter(|it| it >= number)?;
            Some(format!(
                "said{number} is behind said{before} in the archive"
            ))
        })
    }
}
