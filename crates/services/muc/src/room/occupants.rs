//! The occupants of a room by nickname, each with its clients.

use std::collections::{BTreeMap, HashMap};

use rookery_stanza::{BareJid, Jid, Stanza};

use crate::affiliation::Role;

/// The occupants of a room.
#[derive(Debug, Default)]
pub(crate) struct Occupants {
    by_nick: BTreeMap<Box<str>, Occupant>,
    /// The nickname of each client.
    nicks: HashMap<Jid, Box<str>>,
}

/// A user in a room. Several clients of one account can share a nickname (XEP-0045 §7.2.8).
#[derive(Clone, Debug)]
pub(crate) struct Occupant {
    /// The occupant JID: `room@service/nick`.
    pub(crate) address: Jid,
    /// The real bare JID.
    pub(crate) account: BareJid,
    pub(crate) role: Role,
    /// The occupant id (XEP-0421).
    pub(crate) id: Box<str>,
    /// The clients, ordered by their last presence update.
    pub(crate) clients: Vec<OccupantClient>,
}

/// A client of an occupant.
#[derive(Clone, Debug)]
pub(crate) struct OccupantClient {
    pub(crate) jid: Jid,
    /// The client's last presence, without the elements that only the room may add.
    pub(crate) presence: Stanza,
    /// When the client joined, in unix milliseconds.
    pub(crate) joined_at: u64,
    /// The id of the client's session; 0 if unknown.
    pub(crate) session: u64,
    /// Identifies the presence with which the client joined; 0 if unknown.
    pub(crate) join_number: u64,
    /// Whether the room has forwarded a private message to this client. If so, a bounce may mean
    /// that the client blocks private messages rather than that it is offline. Not stored.
    pub(crate) has_private_messages: bool,
}

// === impl Occupants ===

impl Occupants {
    pub(crate) fn len(&self) -> usize {
        self.by_nick.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_nick.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Occupant> {
        self.by_nick.values()
    }

    /// All clients in the room, each with its occupant.
    pub(crate) fn clients(&self) -> impl Iterator<Item = (&Occupant, &OccupantClient)> {
        let clients = |occupant: &'_ Occupant| occupant.clients.len();
        debug_assert_eq!(self.nicks.len(), self.iter().map(clients).sum::<usize>());
        self.iter().flat_map(|occupant| {
            occupant
                .clients
                .iter()
                .map(move |client| (occupant, client))
        })
    }

    /// The addresses of all clients.
    pub(crate) fn client_jids(&self) -> Vec<Jid> {
        let clients = self.clients();
        clients.map(|(_, client)| client.jid.clone()).collect()
    }

    pub(crate) fn named(&self, nick: &str) -> Option<&Occupant> {
        self.by_nick.get(nick)
    }

    /// The occupant to which a client belongs.
    pub(crate) fn of(&self, client: &Jid) -> Option<&Occupant> {
        self.by_nick.get(self.nicks.get(client)?)
    }

    /// The occupants whose real bare JID is `account`. A user can be in the room under several nicknames.
    pub(crate) fn of_account<'a>(
        &'a self,
        account: &'a BareJid,
    ) -> impl Iterator<Item = &'a Occupant> {
        self.iter().filter(move |it| it.account == *account)
    }

    pub(crate) fn set_role(&mut self, nick: &str, role: Role) {
        if let Some(occupant) = self.by_nick.get_mut(nick) {
            occupant.role = role;
        }
    }

    /// Sets `has_private_messages` on all clients of the occupant with this nickname.
    pub(crate) fn note_private_message(&mut self, nick: &str) {
        let occupant = self.by_nick.get_mut(nick);
        for client in occupant.into_iter().flat_map(|it| &mut it.clients) {
            client.has_private_messages = true;
        }
    }

    /// Adds a client, or updates its presence.
    pub(crate) fn put(&mut self, occupant: Occupant, client: OccupantClient) {
        let nick: Box<str> = occupant.nick().into();
        self.nicks.insert(client.jid.clone(), nick.clone());
        let occupant = self.by_nick.entry(nick).or_insert(occupant);
        occupant.clients.retain(|it| it.jid != client.jid);
        occupant.clients.push(client);
    }

    /// Removes a client. Returns it, and its occupant with the remaining clients.
    pub(crate) fn remove(&mut self, client: &Jid) -> Option<(Occupant, OccupantClient)> {
        let nick = self.nicks.remove(client)?;
        let occupant = self.by_nick.get_mut(&nick)?;
        let at = occupant.clients.iter().position(|it| it.jid == *client)?;
        let client = occupant.clients.remove(at);
        let left = occupant.clone();
        if left.clients.is_empty() {
            self.by_nick.remove(&nick);
        }
        Some((left, client))
    }

    /// Removes an occupant with all its clients.
    pub(crate) fn remove_all(&mut self, nick: &str) -> Option<Occupant> {
        let occupant = self.by_nick.remove(nick)?;
        for client in &occupant.clients {
            self.nicks.remove(&client.jid);
        }
        Some(occupant)
    }
}

// === impl Occupant ===

impl Occupant {
    pub(crate) fn nick(&self) -> &str {
        self.address.resource().unwrap_or_default()
    }

    /// The full JIDs of the occupant's clients.
    pub(crate) fn jids(&self) -> Vec<Jid> {
        self.clients.iter().map(|it| it.jid.clone()).collect()
    }

    /// The client whose presence is shown: the one that updated it last.
    pub(crate) fn displayed_client(&self) -> Option<&OccupantClient> {
        self.clients.last()
    }
}
