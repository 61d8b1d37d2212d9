//! Recognises room messages that come twice, by hashes of their ids (XEP-0359).
//!
//! [`Positions`](crate::positions::Positions) does this for the rooms of this server. The hashes remain for rooms of other servers,
//! and for sessions that move to or from a node whose version has no positions.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};

use rookery_stanza::Stanza;
use rookery_stanza::payload::stanza_id::StanzaId;

/// How many messages are remembered. A room goes on within seconds.
const REMEMBERED: usize = 128;

/// The last messages that a client has got from rooms, by a hash of sender and id.
#[derive(Clone, Debug, Default)]
pub struct Repeats {
    last: VecDeque<u64>,
}

// === impl Repeats ===

impl Repeats {
    /// Those that another node has written down.
    pub(crate) fn read(hashes: Vec<u64>) -> Option<Box<Self>> {
        let is_some = !hashes.is_empty();
        is_some.then(|| {
            Box::new(Self {
                last: hashes.into(),
            })
        })
    }

    pub(crate) fn hashes(&self) -> impl Iterator<Item = u64> {
        self.last.iter().copied()
    }

    /// Whether it is a message of a room that came before; else it is remembered. Earlier messages for somebody who enters are
    /// none: they have a delay behind their id.
    pub(crate) fn include(&mut self, stanza: &Stanza) -> bool {
        let Some(id) = StanzaId::of_room(stanza) else {
            return false;
        };
        let mut hash = DefaultHasher::new();
        // Nobody else can make a room's message look like a repeated one.
        (&stanza.from, id).hash(&mut hash);
        let hash = hash.finish();
        if self.last.contains(&hash) {
            return true;
        }
        if self.last.len() >= REMEMBERED {
            self.last.pop_front();
        }
        self.last.push_back(hash);
        false
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::payload::delay::Delay;
    use rookery_stanza::{BareJid, MessageType, RowId};

    use super::*;

    #[test]
    fn a_message_of_a_room_comes_once_and_again_only_as_a_part_of_the_past() {
        let room = BareJid::parse("cave@rooms.example").unwrap();
        let message = |row| {
            let mut message = Stanza::message(MessageType::Groupchat).with_from(room.to_jid());
            StanzaId::add(&mut message, RowId::from_halves(row, 1), &room);
            message
        };
        let mut repeats = Repeats::default();
        assert!(!repeats.include(&message(1)) && !repeats.include(&message(2)));
        assert!(repeats.include(&message(1)));
        let past = message(1).with_payload(Delay::new(room.to_jid(), 0).to_element());
        assert!(!repeats.include(&past));
        let (from, to) = (3, 3 + REMEMBERED as u64);
        assert!((from..to).all(|row| !repeats.include(&message(row))));
        assert_eq!(repeats.last.len(), REMEMBERED);
    }
}
