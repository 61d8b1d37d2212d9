//! Tracks the newest message delivered to one occupant from each local room.
//!
//! After a move, a room's new home resends messages that may not have arrived. They come in order, so any that is not
//! newer is a duplicate.

use rookery_stanza::payload::room_status;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{MessageType, PresenceType, Stanza, StanzaType, StoredMessageId};

/// How many rooms are remembered for one occupant. Beyond that, the room that has been silent longest is forgotten.
const MAX_ROOMS: usize = 1024;

/// The id of the newest message that one occupant has received from each room.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastRoomMessageIds {
    /// Each room's bare JID with the id of its newest message, sorted by JID.
    rooms: Vec<(Box<str>, StoredMessageId)>,
}

impl FromIterator<(Box<str>, StoredMessageId)> for LastRoomMessageIds {
    fn from_iter<I: IntoIterator<Item = (Box<str>, StoredMessageId)>>(positions: I) -> Self {
        let mut rooms: Vec<_> = positions.into_iter().collect();
        rooms.sort_unstable();
        Self { rooms }
    }
}

impl LastRoomMessageIds {
    /// Records a stanza for the occupant, and returns whether it is a duplicate room message.
    ///
    /// `has_rooms` tests whether a domain is a MUC service of this server. Only those rooms are
    /// checked, because other servers' stanza ids are not ordered.
    #[inline]
    pub fn is_duplicate(&mut self, stanza: &Stanza, has_rooms: impl Fn(&str) -> bool) -> bool {
        match stanza.kind {
            StanzaType::Message(MessageType::Groupchat) => {
                self.advance(stanza, has_rooms) == Some(false)
            }
            StanzaType::Presence(PresenceType::Unavailable) => {
                self.forget_if_left(stanza);
                false
            }
            _ => false,
        }
    }

    /// Iterates over the rooms, each with the id of its newest message.
    pub fn iter(&self) -> impl Iterator<Item = (&str, StoredMessageId)> {
        self.rooms.iter().map(|(room, row)| (&**room, *row))
    }

    fn find(&self, room: &str) -> Result<usize, usize> {
        self.rooms.binary_search_by(|(it, _)| (**it).cmp(room))
    }

    /// Records a room message, and returns whether it is newer than the last one. `None` if the message has no stanza
    /// id from a local room.
    fn advance(&mut self, message: &Stanza, has_rooms: impl Fn(&str) -> bool) -> Option<bool> {
        let (from, row) = (message.from.as_ref()?, StanzaId::row_of_room(message)?);
        self.advance_at(from.bare_str(), row, || has_rooms(from.domain()))
    }

    /// Records a subscriber's message by its [position](StoredMessageId::room_position), and returns whether it is a
    /// duplicate. These positions are apart from an occupant's.
    pub fn is_duplicate_position(&mut self, room: u64, order: u64) -> bool {
        self.advance_at(
            &format!("{room:x}"),
            StoredMessageId::from_halves(order, room),
            || true,
        ) == Some(false)
    }

    fn advance_at(
        &mut self,
        room: &str,
        row: StoredMessageId,
        is_local: impl Fn() -> bool,
    ) -> Option<bool> {
        match self.find(room) {
            Ok(at) => {
                let (_, last) = self.rooms.get_mut(at)?;
                Some(std::mem::replace(last, row.max(*last)) < row)
            }
            Err(at) if is_local() => {
                self.rooms.insert(at, (room.into(), row));
                if self.rooms.len() > MAX_ROOMS {
                    let oldest = self.rooms.iter().map(|(_, row)| *row).min();
                    self.rooms.retain(|(_, row)| Some(*row) != oldest);
                }
                Some(true)
            }
            Err(_) => None,
        }
    }

    /// Forgets a room if this presence shows that the session has left it (XEP-0045 §7.14). A later room with the same
    /// name starts a new sequence of ids.
    fn forget_if_left(&mut self, presence: &Stanza) {
        let Some(Ok(at)) = presence.from.as_ref().map(|it| self.find(it.bare_str())) else {
            return;
        };
        let has = |code| room_status::has(presence, code);
        if has(room_status::SELF) && !has(room_status::NEW_NICKNAME) {
            self.rooms.remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::{BareJid, Jid};
    use rookery_xml::Element;

    use super::*;

    const MUC_USER: &str = "http://jabber.org/protocol/muc#user";

    fn row(order: u64) -> StoredMessageId {
        StoredMessageId::from_halves(order, 1)
    }

    fn is_duplicate(positions: &mut LastRoomMessageIds, room: &str, order: u64) -> bool {
        let room = BareJid::parse(room).unwrap();
        let mut message = Stanza::message(MessageType::Groupchat).with_from(room.to_jid());
        StanzaId::add(&mut message, row(order), &room);
        positions.is_duplicate(&message, |domain| domain == "own.example")
    }

    #[test]
    fn a_quiet_room_is_remembered_however_busy_another_is() {
        let positions = &mut LastRoomMessageIds::default();
        assert!(!is_duplicate(positions, "quiet@own.example", 5));
        assert!((1..5000).all(|order| !is_duplicate(positions, "busy@own.example", order)));
        assert!(is_duplicate(positions, "quiet@own.example", 4));
        assert!(is_duplicate(positions, "quiet@own.example", 5));
        assert!(!is_duplicate(positions, "quiet@own.example", 6));
    }

    #[test]
    fn ids_of_a_remote_room_are_not_treated_as_ordered() {
        let positions = &mut LastRoomMessageIds::default();
        assert!(
            [9, 3]
                .iter()
                .all(|it| !is_duplicate(positions, "a@far.example", *it))
        );
    }

    #[test]
    fn only_leaving_a_room_forgets_it() {
        for (codes, is_remembered) in [(&[][..], true), (&["110", "303"], true), (&["110"], false)]
        {
            let positions = &mut LastRoomMessageIds::default();
            is_duplicate(positions, "a@own.example", 9);
            let status = |code: &&'static str| {
                Element::new("status", MUC_USER).with_attribute("code", *code)
            };
            let x = codes
                .iter()
                .map(status)
                .fold(Element::new("x", MUC_USER), Element::with_child);
            let presence = Stanza::presence(PresenceType::Unavailable).with_payload(x);
            let presence = presence.with_from(Jid::parse("a@own.example/nick").unwrap());
            positions.is_duplicate(&presence, |_| true);
            assert_eq!(is_duplicate(positions, "a@own.example", 3), is_remembered);
        }
    }

    #[test]
    fn the_number_of_rooms_is_bounded() {
        let positions = &mut LastRoomMessageIds::default();
        for order in 0..2 * MAX_ROOMS as u64 {
            is_duplicate(positions, &format!("r{order}@own.example"), order);
        }
        assert_eq!(positions.rooms.len(), MAX_ROOMS);
    }
}
