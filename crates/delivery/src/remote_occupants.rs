//! Drops the room messages that an occupant on another server has already been sent.
//!
//! A local session does this for itself. For remote occupants it is done on the node that owns the link.

use std::collections::HashMap;

use rookery_stanza::{Jid, Kind, MessageType, PresenceType, Stanza};

use crate::RoomPositions;

/// Occupants in one generation. Those that get no message during a whole generation are forgotten.
const GENERATION_SIZE: usize = 32_768;

/// The positions of the occupants that were sent a room message lately.
#[derive(Debug, Default)]
pub struct RemoteOccupants {
    current: HashMap<Jid, RoomPositions>,
    previous: HashMap<Jid, RoomPositions>,
}

impl RemoteOccupants {
    /// Records a stanza for another server, and returns whether it is a duplicate. `has_rooms` tests whether a domain
    /// hosts local rooms.
    pub fn is_duplicate(&mut self, stanza: &Stanza, has_rooms: impl Fn(&str) -> bool) -> bool {
        let (Kind::Message(MessageType::Groupchat) | Kind::Presence(PresenceType::Unavailable)) =
            stanza.kind
        else {
            return false;
        };
        let addresses = stanza.from.as_ref().zip(stanza.to.as_ref());
        let Some((_, to)) = addresses.filter(|(from, _)| has_rooms(from.domain())) else {
            return false;
        };
        self.of(to).is_duplicate(stanza, |_| true)
    }

    /// Forgets a recipient's positions, because a stanza was not sent and may be retried.
    pub fn forget(&mut self, recipient: Option<&Jid>) {
        if let Some(recipient) = recipient {
            self.current.remove(recipient);
            self.previous.remove(recipient);
        }
    }

    fn of(&mut self, occupant: &Jid) -> &mut RoomPositions {
        if self.current.len() >= GENERATION_SIZE {
            self.previous = std::mem::take(&mut self.current);
        }
        let entry = self.current.entry(occupant.clone());
        entry.or_insert_with(|| self.previous.remove(occupant).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::RowId;

    use super::*;

    #[test]
    fn an_active_occupant_is_remembered_and_the_number_of_others_is_bounded() {
        let jid = |number: usize| Jid::parse(&format!("u{number}@far.example/a")).unwrap();
        let mut occupants = RemoteOccupants::default();
        let position = [("hall@rooms.example".into(), RowId::from_halves(1, 1))];
        *occupants.of(&jid(0)) = position.into_iter().collect();
        for number in 1..3 * GENERATION_SIZE {
            occupants.of(&jid(number));
            if number % (GENERATION_SIZE / 2) == 0 {
                assert_eq!(occupants.of(&jid(0)).iter().count(), 1);
            }
        }
        assert!(occupants.current.len() + occupants.previous.len() <= 2 * GENERATION_SIZE);
        occupants.forget(Some(&jid(0)));
        assert_eq!(occupants.of(&jid(0)).iter().count(), 0);
    }
}
