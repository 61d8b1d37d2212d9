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
    /// The last room that was read. Keeping only one bounds the memory.
    last: Option<(BareJid, RoomOccupants)>,
}

impl<'a> OccupantLookup<'a> {
    pub(crate) fn new(finder: Option<&'a dyn OccupantFinder>, deadline: Instant) -> Self {
        Self {
            finder,
            deadline,
            last: None,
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
            if self.last.as_ref().is_none_or(|(it, _)| *it != room) {
                let occupants = timeout_at(self.deadline, finder.occupants(&room))
                    .await
                    .ok()??;
                self.last = Some((room, occupants));
            }
            accounts.extend(self.last.as_ref()?.1.get(nick).map(BareJid::to_jid));
        }
        Some(accounts)
    }
}
