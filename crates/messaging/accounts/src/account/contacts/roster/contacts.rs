//! Compact in-memory storage of roster contacts, which dominate the memory of an idle account.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use rookery_stanza::BareJid;
use rookery_storage::{RosterItem, Subscription};

/// Terminates each string in the contacts' shared buffer. XML forbids this character (XML 1.0 §2.2), so no JID, name or
/// group contains it.
const TERMINATOR: char = '\0';

/// The roster's contacts and pending subscription requests, sorted by JID.
#[derive(Debug, Default)]
pub(super) struct CompactRosterEntries {
    entries: Vec<ContactEntry>,
    /// For each contact: the JID, name and groups, each terminated, then one more terminator. A missing name is empty
    /// (RFC 6121 §2.4.1), and groups are never empty (§2.3.3).
    texts: String,
    /// Pending subscription requests, by sender.
    requests: BTreeMap<BareJid, Vec<u8>>,
}

/// The fixed-size fields of a contact.
#[derive(Debug)]
struct ContactEntry {
    /// The offset of the contact's strings in `texts`.
    start: u32,
    subscription: Subscription,
    pending_out: bool,
    approved: bool,
    listed: bool,
    changed: u64,
}

/// One contact; its properties are those of a [`RosterItem`].
#[derive(Clone, Copy)]
pub(super) struct ContactView<'a> {
    entry: &'a ContactEntry,
    /// The tail of the roster's shared string buffer, beginning with this contact's JID.
    texts: &'a str,
    requests: &'a BTreeMap<BareJid, Vec<u8>>,
}

// === impl CompactRosterEntries ===

impl CompactRosterEntries {
    /// Looks up the contact with this bare JID.
    pub(super) fn get(&self, jid: &str) -> Option<ContactView<'_>> {
        let at = self.find(jid).ok()?;
        self.entries.get(at).map(|entry| self.view(entry))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = ContactView<'_>> {
        self.entries.iter().map(|entry| self.view(entry))
    }

    /// The serialised subscription requests that the user has not answered.
    pub(super) fn requests(&self) -> impl ExactSizeIterator<Item = &Vec<u8>> {
        self.requests.values()
    }

    /// Inserts an item, or replaces the one with its JID.
    pub(super) fn put(&mut self, item: RosterItem) {
        self.remove(&item.jid);
        self.add(item);
        self.shrink();
    }

    /// Removes the contact with this JID, if there is one.
    pub(super) fn remove(&mut self, jid: &BareJid) {
        let Ok(at) = self.find(jid.as_str()) else {
            return;
        };
        let (start, end) = (self.start(at), self.start(at + 1));
        self.entries.remove(at);
        self.texts.replace_range(start..end, "");
        self.requests.remove(jid);
        for entry in self.entries.iter_mut().skip(at) {
            entry.start -= offset(end - start);
        }
    }

    /// Inserts an item whose JID is not present.
    fn add(&mut self, item: RosterItem) {
        let (Ok(at) | Err(at)) = self.find(item.jid.as_str());
        let (start, texts) = (self.start(at), texts(&item));
        self.texts.insert_str(start, &texts);
        for entry in self.entries.iter_mut().skip(at) {
            entry.start += offset(texts.len());
        }
        let entry = ContactEntry {
            start: offset(start),
            subscription: item.subscription,
            pending_out: item.pending_out,
            approved: item.approved,
            listed: item.listed,
            changed: item.changed,
        };
        self.entries.insert(at, entry);
        if let Some(request) = item.pending_in {
            self.requests.insert(item.jid, request);
        }
    }

    fn shrink(&mut self) {
        self.entries.shrink_to_fit();
        self.texts.shrink_to_fit();
    }

    /// The index of this JID, or the index at which to insert it.
    fn find(&self, jid: &str) -> Result<usize, usize> {
        // The terminator sorts first, so the comparison need not search for the end of the entry's JID.
        self.entries.binary_search_by(|entry| {
            let texts = self.view(entry).texts.as_bytes();
            let (head, rest) = texts.split_at(jid.len().min(texts.len()));
            let end = || rest.first().cmp(&Some(&(TERMINATOR as u8)));
            head.cmp(jid.as_bytes()).then_with(end)
        })
    }

    /// The offset in the string buffer at which the contact with index `at` begins. The buffer's
    /// length if `at` is past the last contact.
    fn start(&self, at: usize) -> usize {
        let entry = self.entries.get(at);
        entry.map_or(self.texts.len(), ContactEntry::start)
    }

    fn view<'a>(&'a self, entry: &'a ContactEntry) -> ContactView<'a> {
        ContactView {
            entry,
            texts: self.texts.get(entry.start()..).unwrap_or_default(),
            requests: &self.requests,
        }
    }
}

impl From<Vec<RosterItem>> for CompactRosterEntries {
    fn from(items: Vec<RosterItem>) -> Self {
        let mut contacts = Self::default();
        for item in items {
            contacts.add(item);
        }
        contacts.shrink();
        contacts
    }
}

/// Joins a roster item's JID, name and groups into the form that the shared string buffer holds.
fn texts(item: &RosterItem) -> String {
    let name = item.name.as_deref().unwrap_or_default();
    let groups = item.groups.iter().map(String::as_str);
    let groups = groups.filter(|group| !group.is_empty());
    let mut texts = String::new();
    for text in [item.jid.as_str(), name].into_iter().chain(groups) {
        texts.push_str(text);
        texts.push(TERMINATOR);
    }
    texts.push(TERMINATOR);
    texts
}

/// Converts a byte offset in the contacts' string buffer to `u32`. The roster limits keep it far below 4 GiB.
fn offset(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

// === impl ContactEntry ===

impl ContactEntry {
    fn start(&self) -> usize {
        usize::try_from(self.start).unwrap_or(usize::MAX)
    }
}

// === impl ContactView ===

impl<'a> ContactView<'a> {
    pub(super) fn jid(self) -> &'a str {
        self.texts().next().unwrap_or_default()
    }

    pub(super) fn to_bare_jid(self) -> BareJid {
        BareJid::from_prepared(self.jid())
    }

    pub(super) fn subscription(self) -> Subscription {
        self.entry.subscription
    }

    pub(super) fn is_pending_out(self) -> bool {
        self.entry.pending_out
    }

    pub(super) fn is_listed(self) -> bool {
        self.entry.listed
    }

    pub(super) fn changed(self) -> u64 {
        self.entry.changed
    }

    pub(super) fn request(self) -> Option<&'a Vec<u8>> {
        self.requests.get(self.jid())
    }

    /// The contact's name, which may be empty, followed by its groups.
    pub(super) fn labels(self) -> impl Iterator<Item = &'a str> {
        let mut texts = self.texts().skip(1);
        let name = texts.next();
        name.into_iter()
            .chain(texts.take_while(|group| !group.is_empty()))
    }

    pub(super) fn groups(self) -> impl Iterator<Item = &'a str> {
        self.labels().skip(1)
    }

    /// Hashes the fields that clients see.
    pub(super) fn hash(self, hasher: &mut impl Hasher) {
        let entry = self.entry;
        let subscription = match entry.subscription {
            Subscription::None => 0_u8,
            Subscription::To => 1,
            Subscription::From => 2,
            Subscription::Both => 3,
        };
        (self.jid(), subscription, entry.pending_out, entry.approved).hash(hasher);
        self.labels().for_each(|text| text.hash(hasher));
        TERMINATOR.hash(hasher);
    }

    pub(super) fn to_item(self) -> RosterItem {
        let mut labels = self.labels().map(str::to_owned);
        RosterItem {
            jid: self.to_bare_jid(),
            name: labels.next().filter(|name| !name.is_empty()),
            groups: labels.collect(),
            subscription: self.entry.subscription,
            pending_out: self.entry.pending_out,
            approved: self.entry.approved,
            pending_in: self.request().cloned(),
            listed: self.entry.listed,
            changed: self.entry.changed,
        }
    }

    fn texts(self) -> impl Iterator<Item = &'a str> {
        self.texts.split(TERMINATOR)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn item() -> impl Strategy<Value = RosterItem> {
        let jid = "[a-c]{1,2}@(a|b)\\.ex(ample)?";
        let name = proptest::option::of("[a-zé ]{1,4}");
        let groups = proptest::collection::vec("[a-zé ]{1,4}", 0..3);
        let request = proptest::option::of(proptest::collection::vec(any::<u8>(), 0..3));
        let subscription = prop_oneof![
            Just(Subscription::None),
            Just(Subscription::To),
            Just(Subscription::From),
            Just(Subscription::Both)
        ];
        let flags = any::<(bool, bool, bool, u64)>();
        (jid, name, groups, request, subscription, flags).prop_map(
            |(jid, name, groups, pending_in, subscription, flags)| RosterItem {
                jid: jid.parse().unwrap(),
                name,
                groups,
                subscription,
                pending_out: flags.0,
                approved: flags.1,
                pending_in,
                listed: flags.2,
                changed: flags.3,
            },
        )
    }

    fn all(contacts: &CompactRosterEntries) -> Vec<RosterItem> {
        contacts.iter().map(ContactView::to_item).collect()
    }

    proptest! {
        #[test]
        fn contacts_match_a_sorted_map_after_random_puts_and_removals(
            changes in proptest::collection::vec((item(), any::<bool>()), 0..40)
        ) {
            let mut contacts = CompactRosterEntries::default();
            let mut model = BTreeMap::new();
            for (item, put) in changes {
                let jid = item.jid.clone();
                if put {
                    contacts.put(item.clone());
                    model.insert(item.jid.clone(), item);
                } else {
                    contacts.remove(&jid);
                    model.remove(&jid);
                }
                let found = contacts.get(jid.as_str()).map(ContactView::to_item);
                prop_assert_eq!(found.as_ref(), model.get(&jid));
            }
            let items: Vec<RosterItem> = model.into_values().collect();
            prop_assert_eq!(&all(&contacts), &items);
            let requests = items.iter().filter_map(|item| item.pending_in.as_ref());
            prop_assert!(contacts.requests().eq(requests));
            prop_assert_eq!(all(&CompactRosterEntries::from(items.clone())), items);
        }
    }

    #[test]
    fn twenty_contacts_take_less_than_a_kibibyte() {
        let item = |number: usize| RosterItem {
            jid: format!("user{number:04}@example.com").parse().unwrap(),
            ..crate::account::contacts::roster::blank("nobody@example.com".parse().unwrap())
        };
        let contacts = CompactRosterEntries::from((0..20).map(item).collect::<Vec<_>>());
        let bytes =
            contacts.texts.capacity() + contacts.entries.capacity() * size_of::<ContactEntry>();
        assert!(bytes < 1024, "{bytes} bytes");
    }
}
