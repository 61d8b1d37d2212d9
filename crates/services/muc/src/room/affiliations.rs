//! A room's affiliation lists (XEP-0045 §5.2).

use std::collections::{BTreeMap, BTreeSet, HashMap};

use rookery_stanza::BareJid;

use crate::affiliation::{Affiliation, Role};

/// The affiliations and reserved nicknames of a room.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoomAffiliations {
    list: BTreeMap<BareJid, AffiliationEntry>,
    /// The owner of each reserved nickname.
    nicks: HashMap<String, BareJid>,
    /// Accounts that asked to be notified of every room message while they are not in the room.
    notified_of_all: BTreeSet<BareJid>,
}

/// What the room stores about one account or domain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AffiliationEntry {
    pub(crate) affiliation: Affiliation,
    /// The reserved nickname (§7.10).
    pub(crate) nick: Option<String>,
    /// The reason for a ban.
    pub(crate) reason: Option<String>,
    /// The role that a moderator has granted in a moderated room.
    pub(crate) role: Option<Role>,
    /// Whether the user asked to be notified of every room message while not in the room.
    pub(crate) notifies_all: bool,
}

// === impl RoomAffiliations ===

impl RoomAffiliations {
    /// The affiliation of an account. An account without its own affiliation is an outcast if its domain is banned
    /// (§9.2).
    pub(crate) fn of(&self, account: &BareJid) -> Affiliation {
        self.entry(account)
            .map_or(Affiliation::None, |it| it.affiliation)
    }

    fn entry(&self, account: &BareJid) -> Option<&AffiliationEntry> {
        let own = self.list.get(account);
        let is_something = |it: &&AffiliationEntry| it.affiliation != Affiliation::None;
        own.filter(is_something).or_else(|| {
            let of_domain = self.list.get(account.domain());
            of_domain.filter(|it| it.affiliation == Affiliation::Outcast)
        })
    }

    /// The affiliation entry for exactly this JID. A ban of the JID's whole domain is not considered.
    pub(crate) fn get(&self, account: &BareJid) -> AffiliationEntry {
        self.list.get(account).cloned().unwrap_or_default()
    }

    /// Stores an entry, or removes it if it has only default values.
    pub(crate) fn put(&mut self, account: &BareJid, entry: AffiliationEntry) {
        if let Some(nick) = self.list.get(account).and_then(|it| it.nick.as_ref()) {
            self.nicks.remove(nick);
        }
        if let Some(nick) = &entry.nick {
            self.nicks.insert(nick.clone(), account.clone());
        }
        if entry.notifies_all {
            self.notified_of_all.insert(account.clone());
        } else {
            self.notified_of_all.remove(account);
        }
        if entry == AffiliationEntry::default() {
            self.list.remove(account);
        } else {
            self.list.insert(account.clone(), entry);
        }
    }

    /// All accounts that have an affiliation.
    pub(crate) fn all(&self) -> impl Iterator<Item = (BareJid, Affiliation)> {
        let all = self
            .list
            .iter()
            .map(|(account, it)| (account.clone(), it.affiliation));
        all.filter(|(_, affiliation)| *affiliation != Affiliation::None)
    }

    /// The accounts with this affiliation.
    pub(crate) fn with_affiliation(
        &self,
        affiliation: Affiliation,
    ) -> impl Iterator<Item = (&BareJid, &AffiliationEntry)> {
        let all = self.list.iter();
        all.filter(move |(_, it)| it.affiliation == affiliation)
    }

    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    /// The account that has reserved this nickname.
    pub(crate) fn nick_owner(&self, nick: &str) -> Option<&BareJid> {
        self.nicks.get(nick)
    }

    /// Accounts that asked to be notified of every room message while they are not in the room.
    pub(crate) fn notified_of_all(&self) -> impl Iterator<Item = &BareJid> {
        self.notified_of_all.iter()
    }
}
