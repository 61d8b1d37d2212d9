//! Finds the accounts behind occupant JIDs, so that a check names the real recipient of a private message.

use std::collections::{BTreeSet, HashMap};

use futures_util::future::BoxFuture;
use rookery_stanza::{BareJid, Jid, Stanza, StanzaType};
use tokio::time::{Instant, timeout_at};

use crate::content::listed_recipients;

/// The accounts in a room, by nickname.
pub type RoomOccupants = HashMap<String, BareJid>;

/// Reads the occupants of this server's rooms.
pub trait OccupantFinder: Send + Sync {
    /// Resolves to `None` if the store fails. Any other address has no occupants, and resolves at once.
    fn occupants<'a>(&'a self, room: &'a BareJid) -> BoxFuture<'a, Option<RoomOccupants>>;
}

/// The lookups for one batch of checks.
pub(crate) struct OccupantLookup<'a> {
    finder: Option<&'a dyn OccupantFinder>,
    deadline: Instant,
    /// The rooms that were read. The batch's size and deadline bound their number.
    rooms: HashMap<BareJid, RoomOccupants>,
}

impl<'a> OccupantLookup<'a> {
    pub(crate) fn new(finder: Option<&'a dyn OccupantFinder>, deadline: Instant) -> Self {
        Self {
            finder,
            deadline,
            rooms: HashMap::new(),
        }
    }

    /// The accounts of the occupants that a stanza addresses (XEP-0045 §7.5, §17.4); `None` if a lookup fails.
    pub(crate) async fn recipients(&mut self, stanza: &Stanza) -> Option<BTreeSet<Jid>> {
        let mut accounts = BTreeSet::new();
        // The occupant JID in a presence is the sender's own.
        let (Some(finder), StanzaType::Message(_) | StanzaType::Iq(_)) = (self.finder, stanza.kind)
        else {
            return Some(accounts);
        };
        for to in stanza.to.iter().chain(&listed_recipients(stanza)) {
            let (room, Some(nick)) = (to.bare(), to.resource()) else {
                continue;
            };
            if !self.rooms.contains_key(&room) {
                let occupants = timeout_at(self.deadline, finder.occupants(&room))
                    .await
                    .ok()??;
                self.rooms.insert(room.clone(), occupants);
            }
            accounts.extend(self.rooms.get(&room)?.get(nick).map(BareJid::to_jid));
        }
        Some(accounts)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use rookery_stanza::MessageType;

    use super::*;

    struct ReadCounter(AtomicUsize);

    impl OccupantFinder for ReadCounter {
        fn occupants<'a>(&'a self, _: &'a BareJid) -> BoxFuture<'a, Option<RoomOccupants>> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Box::pin(async { Some(RoomOccupants::new()) })
        }
    }

    #[tokio::test]
    async fn alternating_rooms_are_read_once() {
        let reads = ReadCounter(AtomicUsize::new(0));
        let mut lookup = OccupantLookup::new(Some(&reads), Instant::now());
        for to in ["a@rooms/x", "b@rooms/x", "a@rooms/y", "b@rooms/x"] {
            let message = Stanza::message(MessageType::Chat).with_to(Jid::parse(to).unwrap());
            lookup.recipients(&message).await.unwrap();
        }
        assert_eq!(reads.0.load(Ordering::Relaxed), 2);
    }
}
