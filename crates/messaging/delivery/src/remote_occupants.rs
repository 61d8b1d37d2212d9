//! Drops the room messages that an occupant on another server has already been sent.
//!
//! A local session drops such duplicates itself. For remote occupants, the node that has the server-to-server stream
//! does so.

use std::collections::HashMap;

use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{Jid, MessageType, PresenceType, Stanza, StanzaType};

use crate::{LastRoomMessageIds, ServiceStanza};

/// Number of remote occupants in one generation of the duplicate-detection cache. When the current
/// generation is full, a new one starts, and occupants that got no message during the full one are
/// evicted.
const GENERATION_SIZE: usize = 32_768;

/// The newest message sent from each room, for every remote occupant that was recently sent a room message.
#[derive(Debug, Default)]
pub struct RemoteRoomDeduplicator {
    current: HashMap<Jid, LastRoomMessageIds>,
    previous: HashMap<Jid, LastRoomMessageIds>,
}

impl RemoteRoomDeduplicator {
    /// Records a stanza for another server, and returns whether it is a duplicate. `has_rooms` tests whether a domain
    /// hosts local rooms.
    pub fn is_duplicate(&mut self, stanza: &Stanza, has_rooms: impl Fn(&str) -> bool) -> bool {
        let (StanzaType::Message(MessageType::Groupchat)
        | StanzaType::Presence(PresenceType::Unavailable)) = stanza.kind
        else {
            return false;
        };
        let addresses = stanza.from.as_ref().zip(stanza.to.as_ref());
        let Some((_, to)) = addresses.filter(|(from, _)| has_rooms(from.domain())) else {
            return false;
        };
        self.positions_of(to).is_duplicate(stanza, |_| true)
    }

    /// Makes the node that sent `duplicate` responsible for the original, if that is still `queued`. Call it before
    /// dropping a duplicate.
    ///
    /// The original's node may have crashed. The message would then be lost if the queue moved or this node crashed too.
    #[expect(single_use_lifetimes, reason = "`impl Trait` needs a named lifetime")]
    pub fn adopt_original<'a>(
        duplicate: &mut ServiceStanza,
        mut queued: impl Iterator<Item = &'a mut ServiceStanza>,
    ) {
        let original = queued.find(|it| {
            it.source.node() != duplicate.source.node()
                && it.stanza.to == duplicate.stanza.to
                && StanzaId::of_room(&it.stanza) == StanzaId::of_room(&duplicate.stanza)
        });
        if let Some(original) = original.filter(|it| it.permit.is_some()) {
            std::mem::swap(&mut original.permit, &mut duplicate.permit);
            std::mem::swap(&mut original.source, &mut duplicate.source);
        }
    }

    /// Forgets which room messages a recipient was sent, so that the retry of a failed send is not taken for a
    /// duplicate.
    pub fn forget(&mut self, recipient: Option<&Jid>) {
        if let Some(recipient) = recipient {
            self.current.remove(recipient);
            self.previous.remove(recipient);
        }
    }

    fn positions_of(&mut self, occupant: &Jid) -> &mut LastRoomMessageIds {
        if self.current.len() >= GENERATION_SIZE {
            self.previous = std::mem::take(&mut self.current);
        }
        let entry = self.current.entry(occupant.clone());
        entry.or_insert_with(|| self.previous.remove(occupant).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::StoredMessageId;

    use super::*;

    #[test]
    fn an_active_occupant_is_remembered_and_the_number_of_others_is_bounded() {
        let jid = |number: usize| Jid::parse(&format!("u{number}@far.example/a")).unwrap();
        let mut occupants = RemoteRoomDeduplicator::default();
        let position = [(
            "hall@rooms.example".into(),
            StoredMessageId::from_halves(1, 1),
        )];
        *occupants.positions_of(&jid(0)) = position.into_iter().collect();
        for number in 1..3 * GENERATION_SIZE {
            occupants.positions_of(&jid(number));
            if number % (GENERATION_SIZE / 2) == 0 {
                assert_eq!(occupants.positions_of(&jid(0)).iter().count(), 1);
            }
        }
        assert!(occupants.current.len() + occupants.previous.len() <= 2 * GENERATION_SIZE);
        occupants.forget(Some(&jid(0)));
        assert_eq!(occupants.positions_of(&jid(0)).iter().count(), 0);
    }
}
