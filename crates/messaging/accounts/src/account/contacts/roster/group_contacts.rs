//! The contacts that come from shared groups. They are computed and never stored with the account.

use std::collections::HashSet;
use std::sync::Arc;

use rookery_auth::groups::MAX_MEMBERS;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::{RosterItem, Subscription};

use super::item::RosterSetItem;
use super::{blank, has_from, has_to};
use crate::shared_groups::{SharedContacts, SharedGroup, UnlistedMembers, add_changed, has_member};

/// With up to this many shared contacts, a login also asks the offline ones for their last PEP items.
const FEW_CONTACTS: usize = 200;

/// An account's view of the shared groups.
#[derive(Clone, Debug, Default)]
pub(in crate::account::contacts) struct SharedRoster(Option<(BareJid, Arc<SharedContacts>)>);

impl SharedRoster {
    pub(super) fn new(owner: &BareJid, contacts: Option<&Arc<SharedContacts>>) -> Self {
        Self(contacts.map(|it| (owner.clone(), Arc::clone(it))))
    }

    pub(in crate::account::contacts) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The part of the roster version that stands for the groups; 0 without groups.
    pub(super) fn version(&self) -> u64 {
        self.contacts().map_or(0, |it| it.version)
    }

    pub(super) fn contacts(&self) -> Option<&SharedContacts> {
        self.0.as_ref().map(|(_, it)| &**it)
    }

    /// The groups, unless `jid` is the account itself.
    fn for_contact(&self, jid: &str) -> Option<&SharedContacts> {
        self.0
            .as_ref()
            .filter(|(owner, _)| owner.as_str() != jid)
            .map(|(_, it)| &**it)
    }

    fn sees(&self) -> &[Arc<SharedGroup>] {
        self.contacts().map_or(&[], |it| &it.sees)
    }

    fn seen_by(&self) -> &[Arc<SharedGroup>] {
        self.contacts().map_or(&[], |it| &it.seen_by)
    }

    pub(super) fn seen_by_unlisted(&self) -> Option<&UnlistedMembers> {
        self.contacts()?.seen_by_unlisted.as_deref()
    }

    /// Whether a group puts this bare JID into the roster.
    pub(super) fn has_contact(&self, jid: &str) -> bool {
        self.for_contact(jid)
            .is_some_and(|it| has_member(&it.sees, jid))
    }

    /// Whether a group gives this bare JID the account's presence.
    pub(in crate::account::contacts) fn is_subscriber(&self, jid: &str) -> bool {
        self.for_contact(jid).is_some_and(|it| {
            has_member(&it.seen_by, jid)
                || (it.seen_by_unlisted.as_ref()).is_some_and(|it| it.everyone.contains(jid))
        })
    }

    pub(super) fn is_in_group(&self, jid: Option<&Jid>, label: &str) -> bool {
        self.sees().iter().any(|group| {
            group.label == label && jid.is_none_or(|it| group.members.contains_key(it.bare_str()))
        })
    }

    /// Adds the subscriptions of the groups to a stored one.
    pub(super) fn subscription(&self, jid: &str, stored: Subscription) -> Subscription {
        match (
            has_to(stored) || self.has_contact(jid),
            has_from(stored) || self.is_subscriber(jid),
        ) {
            (false, false) => Subscription::None,
            (true, false) => Subscription::To,
            (false, true) => Subscription::From,
            (true, true) => Subscription::Both,
        }
    }

    pub(super) fn online_subscribers(&self) -> impl Iterator<Item = Jid> {
        let unlisted = self.seen_by_unlisted();
        let all = unlisted
            .into_iter()
            .flat_map(UnlistedMembers::online_accounts);
        let listed = if unlisted.is_some() {
            &[]
        } else {
            self.seen_by()
        };
        all.filter(|it| self.is_subscriber(it.as_str()))
            .map(Jid::from)
            .chain(self.online(listed))
    }

    pub(super) fn online_contacts(&self) -> impl Iterator<Item = Jid> {
        self.online(self.sees())
    }

    fn online(&self, groups: &[Arc<SharedGroup>]) -> impl Iterator<Item = Jid> {
        let online = self
            .contacts()
            .map(|it| it.online(groups))
            .unwrap_or_default();
        online
            .into_iter()
            .filter(|it| self.for_contact(it.as_str()).is_some())
    }

    /// All shared contacts, if they are few.
    pub(super) fn few_contacts(&self) -> Option<impl Iterator<Item = Jid>> {
        let count: usize = self.sees().iter().map(|it| it.members.len()).sum();
        let members = self
            .sees()
            .iter()
            .flat_map(|it| it.members.keys())
            .filter(|it| self.for_contact(it.as_str()).is_some());
        (1..=FEW_CONTACTS)
            .contains(&count)
            .then(|| members.map(BareJid::to_jid))
    }

    /// The members of the groups that the account sees, in order. If they are too many, the largest groups lose some.
    pub(super) fn members(&self) -> Vec<&BareJid> {
        let (mut groups, mut known) = (self.sees().iter().collect::<Vec<_>>(), HashSet::new());
        groups.sort_by_key(|it| it.members.len());
        let members = groups.into_iter().flat_map(|it| it.members.keys());
        let distinct = members.filter(|it| known.insert(*it));
        let mut members: Vec<_> = distinct.take(MAX_MEMBERS).collect();
        members.sort();
        members
    }

    /// Removes the labels and the display name that [`Self::merge`] has added, and that a client sends back with each
    /// change. `own_name` is the name that the user has stored for the contact.
    pub(super) fn unmerge(&self, item: &mut RosterSetItem, own_name: Option<&String>) {
        let Some(shared) = self.merge(&item.jid, None) else {
            return;
        };
        item.groups.retain(|it| !shared.groups.contains(it));
        item.name
            .take_if(|it| shared.name.as_ref() == Some(it) && own_name != Some(it));
    }

    /// The item that clients see, given the stored one. The user's own name for a contact comes first.
    pub(super) fn merge(&self, jid: &BareJid, stored: Option<RosterItem>) -> Option<RosterItem> {
        let Some(contacts) = self.for_contact(jid.as_str()) else {
            return stored;
        };
        let mut item = stored.unwrap_or_else(|| blank(jid.clone()));
        for (label, name) in contacts
            .sees
            .iter()
            .filter_map(|it| Some((&it.label, it.members.get(jid)?)))
        {
            (item.listed, item.pending_out) = (true, false);
            if item.name.is_none() && !name.is_empty() {
                item.name = Some(name.clone());
            }
            if !item.groups.contains(label) {
                item.groups.push(label.clone());
            }
        }
        item.subscription = self.subscription(jid.as_str(), item.subscription);
        item.listed.then_some(item)
    }

    /// The members whose relation to the account may differ in `other`, in order.
    pub(super) fn differences(&self, other: &Self) -> Vec<BareJid> {
        let mut changed = Vec::new();
        for (one, other) in [(self, other), (other, self)] {
            add_changed(one.sees(), other.sees(), &mut changed);
            add_changed(one.seen_by(), other.seen_by(), &mut changed);
        }
        changed.sort();
        changed.dedup();
        changed
    }
}
