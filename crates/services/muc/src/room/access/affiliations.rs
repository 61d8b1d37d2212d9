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
    pub(crate) origin: Origin,
    /// The reserved nickname (§7.10).
    pub(crate) nick: Option<String>,
    /// The reason for a ban.
    pub(crate) reason: Option<String>,
    /// The role that a moderator has granted in a moderated room.
    pub(crate) role: Option<Role>,
    /// Whether the user asked to be notified of every room message while not in the room.
    pub(crate) notifies_all: bool,
    /// Whether the room counts against this user's limit. Giving the room away does not change that.
    pub(crate) is_creator: bool,
}

/// The cause of an entry's affiliation. A membership through a domain has no entry of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// An owner, an admin, an invitation or an operator has granted it.
    #[default]
    Grant,
    /// An operator has subscribed the user. The membership ends with the subscription.
    Subscription,
    /// The user has registered without anybody's approval. The membership ends with a ban of the user's domain.
    Registration,
}

impl AffiliationEntry {
    /// The entry with another affiliation.
    pub(crate) fn with(self, affiliation: Affiliation, origin: Origin) -> Self {
        Self {
            affiliation,
            origin,
            ..self
        }
    }
}

// === impl RoomAffiliations ===

impl RoomAffiliations {
    /// The affiliation of an account. A domain's ban (§9.2) or membership covers all its users, except those who have been
    /// granted an affiliation of their own.
    pub(crate) fn of(&self, account: &BareJid) -> Affiliation {
        let (own, origin) = self.own(account);
        if own != Affiliation::None && origin == Origin::Grant {
            return own;
        }
        let shared = self.list.get(account.domain());
        // A domain's own JID, such as a component's, can also subscribe or register. That admits none of its users.
        match shared.map(|it| (it.affiliation, it.origin)) {
            Some((shared @ (Affiliation::Outcast | Affiliation::Member), Origin::Grant)) => shared,
            _ => own,
        }
    }

    /// The affiliation in an account's own entry, with its origin.
    pub(crate) fn own(&self, account: &BareJid) -> (Affiliation, Origin) {
        let entry = self.list.get(account);
        entry.map_or_else(Default::default, |it| (it.affiliation, it.origin))
    }

    /// Whether the account is a member only by its own registration.
    pub(crate) fn is_self_made(&self, account: &BareJid) -> bool {
        let shared = || {
            self.list
                .get(account.domain())
                .map(|it| (it.affiliation, it.origin))
        };
        self.own(account).1 == Origin::Registration
            && shared() != Some((Affiliation::Member, Origin::Grant))
    }

    /// All accounts that are members only by their own registration.
    pub(crate) fn self_made(&self) -> Vec<BareJid> {
        let accounts = self.list.keys().filter(|it| self.is_self_made(it));
        accounts.cloned().collect()
    }

    /// The affiliation entry for exactly this JID. The entry of its domain is not considered.
    pub(crate) fn get(&self, account: &BareJid) -> AffiliationEntry {
        self.list.get(account).cloned().unwrap_or_default()
    }

    /// Stores an entry, or removes it if it has only default values.
    pub(super) fn put(&mut self, account: &BareJid, entry: AffiliationEntry) {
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

    /// The entries of the members, admins and owners.
    pub(crate) fn members(&self) -> impl Iterator<Item = (&BareJid, &AffiliationEntry)> {
        let all = self.list.iter();
        all.filter(|(_, it)| it.affiliation >= Affiliation::Member)
    }

    /// Whether there is an entry for exactly this JID.
    pub(crate) fn has(&self, account: &BareJid) -> bool {
        self.list.contains_key(account)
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
