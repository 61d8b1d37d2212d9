//! The roster in memory (RFC 6121 §2): contacts, pending requests and tombstones.
//!
//! A change is prepared as a [`RosterUpdate`] and applied only after the store has made it durable, so memory never
//! runs ahead of the store.

mod components;
mod contacts;
mod group_changes;
mod group_contacts;
mod item;
mod request;
mod version;

use rookery_stanza::{BareJid, Jid, Stanza};
use rookery_storage::{RosterItem, RosterTombstone, RosterUpdate, RosterWrite, Subscription};

use crate::account::contacts::ContactHandler;
use crate::account::{AccountInputContext, durable};
use contacts::{CompactRosterEntries, ContactView};
use group_contacts::SharedRoster;
pub(super) use item::removal;

/// How many removed contacts are remembered for clients that have an older roster version (RFC 6121 §2.6).
const MAX_TOMBSTONES: usize = 100;

/// The roster of one account.
#[derive(Debug, Default)]
pub(in crate::account) struct AccountRoster {
    version: u64,
    floor: u64,
    contacts: CompactRosterEntries,
    /// Recently removed contacts, in the order of the roster versions that removed them.
    tombstones: Vec<RosterTombstone>,
    pub(super) shared: SharedRoster,
    /// The contacts that a change of the shared groups has yet to push.
    unpushed: Vec<BareJid>,
}

/// A change since a given roster version (§2.6.3).
enum RosterChange<'a> {
    Put(ContactView<'a>),
    Removed(&'a RosterTombstone),
}

// === impl AccountRoster ===

impl rookery_extension::RosterView for AccountRoster {
    fn has_contact(&self, jid: &Jid) -> bool {
        self.contact(jid).is_some_and(ContactView::is_listed)
            || self.shared.has_contact(jid.bare_str())
    }

    fn subscription(&self, jid: &Jid) -> Subscription {
        self.shared
            .subscription(jid.bare_str(), self.stored_subscription(jid))
    }

    fn has_request_from(&self, jid: &Jid) -> bool {
        self.is_pending_in(jid)
    }

    fn is_in_group(&self, jid: Option<&Jid>, group: &str) -> bool {
        let is_in =
            |contact: ContactView<'_>| contact.groups().any(|of_contact| of_contact == group);
        self.shared.is_in_group(jid, group)
            || match jid {
                Some(jid) => self.contact(jid).is_some_and(is_in),
                None => self.all_listed().any(is_in),
            }
    }

    fn subscribers(&self) -> Vec<Jid> {
        self.subscribers().collect()
    }

    fn subscriptions(&self) -> Vec<Jid> {
        let mut all: Vec<_> = self.subscriptions().collect();
        if let Some(members) = self.shared.few_contacts() {
            all.extend(members);
            all.sort();
            all.dedup();
        }
        all
    }
}

impl AccountRoster {
    /// Replaces the stored part of the roster.
    pub(super) fn load(&mut self, stored: rookery_storage::Roster) {
        (self.version, self.floor) = (stored.version, stored.floor);
        (self.contacts, self.tombstones) = (stored.items.into(), stored.tombstones);
    }

    /// The items that clients see, including those of shared groups.
    fn merged_items(&self) -> impl Iterator<Item = RosterItem> {
        let stored = self
            .all_listed()
            .map(ContactView::to_item)
            .filter_map(|it| self.shared.merge(&it.jid.clone(), Some(it)));
        let members = self.shared.members().into_iter().filter(|it| {
            !self
                .contact(it.as_jid())
                .is_some_and(ContactView::is_listed)
        });
        stored.chain(members.filter_map(|it| self.shared.merge(it, None)))
    }

    pub(super) fn get(&self, contact: &BareJid) -> Option<RosterItem> {
        self.contacts
            .get(contact.as_str())
            .map(ContactView::to_item)
    }

    /// Looks up a contact that is visible to clients, which excludes one that only has a pending request.
    fn listed(&self, contact: &BareJid) -> Option<RosterItem> {
        self.get(contact).filter(|item| item.listed)
    }

    /// Iterates over the contacts that are visible to clients.
    fn all_listed(&self) -> impl Iterator<Item = ContactView<'_>> {
        self.contacts.iter().filter(|contact| contact.is_listed())
    }

    /// The number of contacts that are visible to clients.
    pub(super) fn listed_count(&self) -> usize {
        self.all_listed().count()
    }

    /// The number of inbound subscription requests that the user has not answered.
    pub(super) fn request_count(&self) -> usize {
        self.contacts.requests().len()
    }

    /// The contact with this address, full or bare.
    fn contact(&self, jid: &Jid) -> Option<ContactView<'_>> {
        self.contacts.get(jid.bare_str())
    }

    /// Whether `jid` may see the account's presence.
    pub(in crate::account) fn is_subscriber(&self, jid: &Jid) -> bool {
        has_from(self.stored_subscription(jid)) || self.shared.is_subscriber(jid.bare_str())
    }

    fn stored_subscription(&self, jid: &Jid) -> Subscription {
        self.contact(jid)
            .map_or(Subscription::None, ContactView::subscription)
    }

    /// Whether `jid` has asked for the account's presence and waits for an answer.
    pub(super) fn is_pending_in(&self, jid: &Jid) -> bool {
        self.contact(jid)
            .is_some_and(|contact| contact.request().is_some())
    }

    /// Whether the account has asked for the presence of `jid` and waits for an answer.
    pub(in crate::account) fn is_pending_out(&self, jid: &Jid) -> bool {
        self.contact(jid).is_some_and(ContactView::is_pending_out)
    }

    /// Bytes of the names and groups of all contacts but `except`.
    pub(super) fn text_bytes(&self, except: &BareJid) -> usize {
        let others = self
            .contacts
            .iter()
            .filter(|contact| contact.jid() != except.as_str());
        others.flat_map(ContactView::labels).map(str::len).sum()
    }

    /// The contacts that receive the account's presence, without the offline members of shared groups.
    pub(super) fn subscribers(&self) -> impl Iterator<Item = Jid> {
        let shared = self
            .shared
            .online_subscribers()
            .filter(|it| !has_from(self.stored_subscription(it)));
        self.matching_contacts(|contact| has_from(contact.subscription()))
            .chain(shared)
    }

    /// The contacts whose presence the account receives, without the offline members of shared groups.
    pub(super) fn subscriptions(&self) -> impl Iterator<Item = Jid> {
        let shared = self
            .shared
            .online_contacts()
            .filter(|it| !has_to(self.stored_subscription(it)));
        self.matching_contacts(|contact| has_to(contact.subscription()))
            .chain(shared)
    }

    /// The contacts that have not answered the account's subscription request.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = Jid> {
        self.matching_contacts(ContactView::is_pending_out)
    }

    /// Senders of pending subscription requests that are not in the user's roster.
    pub(super) fn unlisted_requesters(&self) -> impl Iterator<Item = Jid> {
        self.matching_contacts(|contact| !contact.is_listed() && contact.request().is_some())
    }

    fn matching_contacts<'a>(
        &'a self,
        wanted: impl Fn(ContactView<'a>) -> bool,
    ) -> impl Iterator<Item = Jid> {
        let wanted = self.contacts.iter().filter(move |contact| wanted(*contact));
        wanted.map(|contact| contact.to_bare_jid().into())
    }

    /// The inbound subscription requests that the user has not answered (RFC 6121 §3.1.3).
    pub(super) fn requests(&self) -> impl Iterator<Item = Stanza> {
        let stored = self.contacts.requests();
        stored.filter_map(|xml| match durable::read(xml.clone()) {
            Ok(stanza) => Some(super::subscription::without_held(stanza)),
            Err(error) => {
                tracing::error!(%error, "a stored presence subscription request cannot be parsed, so the user will not see it");
                None
            }
        })
    }

    /// The roster version that clients see (§2.6).
    fn version(&self) -> u64 {
        if version::is_unique(self.version) {
            return self.version;
        }
        version::of_contacts(&self.contacts)
    }

    /// Prepares an update that stores `item`. A change that is visible to clients gets `version`.
    pub(super) fn put(
        &self,
        account: &BareJid,
        mut item: RosterItem,
        version: Option<u64>,
    ) -> RosterUpdate {
        if let Some(version) = version {
            item.changed = version;
        }
        if item.listed {
            super::subscription::remove_held(&mut item);
        }
        let version = version.unwrap_or(self.version);
        self.update(account, version, RosterWrite::Put(item))
    }

    /// Prepares an update that removes an item that was never visible to clients, and so needs no new version.
    pub(super) fn forget(&self, account: &BareJid, contact: &BareJid) -> RosterUpdate {
        self.update(
            account,
            self.version,
            RosterWrite::RemoveUnlisted(contact.clone()),
        )
    }

    /// Prepares an update that removes a contact and gives the roster the new `version`.
    fn remove(&self, account: &BareJid, contact: &BareJid, version: u64) -> RosterUpdate {
        let tombstone = RosterTombstone {
            jid: contact.clone(),
            removed: version,
        };
        let mut update = self.update(account, version, RosterWrite::Remove(tombstone));
        let surplus = (self.tombstones.len() + 1).saturating_sub(MAX_TOMBSTONES);
        if let Some(last) = surplus
            .checked_sub(1)
            .and_then(|at| self.tombstones.get(at))
        {
            update.floor = last.removed + 1;
        }
        update
    }

    fn update(&self, account: &BareJid, version: u64, write: RosterWrite) -> RosterUpdate {
        RosterUpdate {
            account: account.clone(),
            version,
            floor: self.floor,
            writes: vec![write],
        }
    }

    /// Applies an update to the roster in memory, after the store has made it durable.
    pub(super) fn apply(&mut self, update: RosterUpdate) {
        self.version = update.version;
        self.floor = update.floor;
        for write in update.writes {
            match write {
                RosterWrite::Put(item) => {
                    self.tombstones
                        .retain(|tombstone| tombstone.jid != item.jid);
                    self.contacts.put(item);
                }
                RosterWrite::RemoveUnlisted(jid) => {
                    self.contacts.remove(&jid);
                }
                RosterWrite::Remove(tombstone) => {
                    self.contacts.remove(&tombstone.jid);
                    self.tombstones.retain(|other| other.jid != tombstone.jid);
                    self.tombstones.push(tombstone);
                }
            }
        }
        let floor = self.floor;
        self.tombstones
            .retain(|tombstone| tombstone.removed >= floor);
    }

    /// The roster changes since the version that a client has, in order (RFC 6121 §2.6.3). `None` if they are unknown,
    /// or if sending the whole roster takes no more items.
    fn changes_since(&self, version: &str) -> Option<Vec<RosterChange<'_>>> {
        let version = version::parse(version, self.shared.version())?;
        if version == self.version() {
            return Some(Vec::new());
        }
        if version < self.floor || !self.had_version(version) {
            return None;
        }
        let put = self
            .all_listed()
            .filter(|contact| contact.changed() > version);
        let removed = self
            .tombstones
            .iter()
            .filter(|tombstone| tombstone.removed > version);
        let mut changes: Vec<_> = put
            .map(RosterChange::Put)
            .chain(removed.map(RosterChange::Removed))
            .collect();
        changes.sort_by_key(RosterChange::version);
        let shorter = changes.is_empty() || changes.len() < self.listed_count();
        shorter.then_some(changes)
    }

    /// Whether this roster is known to have had `version`, because an item or tombstone still carries it.
    fn had_version(&self, version: u64) -> bool {
        let mut contacts = self.all_listed();
        let mut removed = self.tombstones.iter();
        version::is_unique(version)
            && (contacts.any(|contact| contact.changed() == version)
                || removed.any(|tombstone| tombstone.removed == version))
    }
}

impl ContactHandler<'_> {
    /// The version that the roster gets with its next change.
    pub(super) fn next_version(&self, cx: &AccountInputContext<'_>) -> u64 {
        version::next(self.state.roster.version, cx.now, self.ingress.home())
    }
}

#[cfg(test)]
impl AccountRoster {
    /// The roster as the store would return it.
    pub(in crate::account) fn to_stored(&self) -> rookery_storage::Roster {
        rookery_storage::Roster {
            version: self.version,
            floor: self.floor,
            items: self.contacts.iter().map(ContactView::to_item).collect(),
            tombstones: self.tombstones.clone(),
        }
    }
}

// === impl RosterChange ===

impl RosterChange<'_> {
    fn version(&self) -> u64 {
        match self {
            Self::Put(contact) => contact.changed(),
            Self::Removed(tombstone) => tombstone.removed,
        }
    }
}

/// Whether the contact receives the account's presence.
pub(in crate::account) fn has_from(subscription: Subscription) -> bool {
    matches!(subscription, Subscription::From | Subscription::Both)
}

/// Whether the account receives the contact's presence.
pub(in crate::account) fn has_to(subscription: Subscription) -> bool {
    matches!(subscription, Subscription::To | Subscription::Both)
}

/// Creates an empty roster item that is not visible to clients.
pub(in crate::account) fn blank(jid: BareJid) -> RosterItem {
    RosterItem {
        jid,
        name: None,
        groups: Vec::new(),
        subscription: Subscription::None,
        pending_out: false,
        approved: false,
        pending_in: None,
        listed: false,
        changed: 0,
    }
}
