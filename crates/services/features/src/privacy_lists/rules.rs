//! An account's privacy lists, combined with its block list (XEP-0191 §5).
//!
//! XEP-0191 defines the block list as a view of the default privacy list. Addresses that the default list blocks
//! completely are stored as the block list, and its other items as the privacy list. An account with a block list but
//! no privacy lists has an implicit default list with just those addresses.

use std::collections::BTreeMap;

use prost::Message;
use rookery_extension::{AccountData, AccountView, FeatureStateMap, SessionData, SessionView};
use rookery_stanza::Jid;
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};
use rookery_xml::Element;

use super::NAMESPACE;
use super::list::{PrivacyAction, PrivacyList, PrivacyTrafficKind};
use crate::blocking::{self, UserBlockList};
use crate::migration::load;
use rookery_storage::records::StoredElement;

/// The store's record kind for privacy lists. There is one record per list, and one that names the default list.
const KIND: &str = "privacy";

/// Key of the stored record that says which privacy list is the account's default.
const DEFAULT: &str = "default";

/// Each privacy list is stored under a key that consists of this prefix and the list's name.
const LIST: &str = "list/";

/// Name of the implicit default list of an account that has only a block list.
const BLOCKED: &str = "blocked";

/// An account's privacy lists as they are stored. The JIDs that the default list blocks entirely
/// are left out, because they are stored in the XEP-0191 block list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StoredPrivacyLists {
    lists: BTreeMap<String, PrivacyList>,
    default: Option<String>,
}

/// The name of the list that is active in a session.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ActivePrivacyList(pub(super) String);

/// The privacy lists and the block list together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PrivacyRules {
    lists: StoredPrivacyLists,
    blocked: UserBlockList,
}

#[derive(Clone, PartialEq, Message)]
struct ActivePrivacyListProto {
    #[prost(string, tag = "1")]
    list: String,
}

impl VersionedRecord for ActivePrivacyList {
    const NAME: &'static str = "active privacy list";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let list = self.0.clone();
        ActivePrivacyListProto { list }.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let ActivePrivacyListProto { list } = ActivePrivacyListProto::decode(body)?;
        Ok(Self(list))
    }
}

impl SessionData for ActivePrivacyList {
    const REQUIRED: bool = true;
}

/// The list that is active in a session.
pub(crate) fn active<'a>(session: &SessionView<'a>) -> Option<&'a str> {
    let active = session.feature_state.get::<ActivePrivacyList>();
    active.map(|ActivePrivacyList(name)| name.as_str())
}

// === impl StoredPrivacyLists ===

impl StoredPrivacyLists {
    pub(super) fn get(&self, name: &str) -> Option<&PrivacyList> {
        self.lists.get(name)
    }

    /// Returns the privacy list that applies to a session: its `active` list, or else the default
    /// list (XEP-0016 §2.2, rules 1 and 2). The default list is returned without the block list's
    /// entries.
    pub(super) fn effective_list(&self, active: Option<&str>) -> Option<&PrivacyList> {
        let active = active.and_then(|name| self.get(name));
        active.or_else(|| self.get(self.default.as_deref()?))
    }
}

impl AccountData for StoredPrivacyLists {
    const KIND: &'static str = KIND;

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        let mut read = Self::default();
        for datum in records {
            let corrupt = || StoreError::Corrupt("invalid privacy list".to_owned());
            let StoredElement(element) = StoredElement::from_record(&datum.value)?;
            match datum.name.strip_prefix(LIST) {
                Some(name) => {
                    let list = PrivacyList::parse(&element).map_err(|_| corrupt())?;
                    read.lists.insert(name.to_owned(), list);
                }
                None => read.default = element.attribute("name").map(str::to_owned),
            }
        }
        Ok(Some(read))
    }
}

// === impl PrivacyRules ===

impl PrivacyRules {
    pub(super) fn of(kept: &FeatureStateMap) -> Self {
        Self {
            lists: kept.get().cloned().unwrap_or_default(),
            blocked: kept.get().cloned().unwrap_or_default(),
        }
    }

    /// Decodes the rules from all records of an account.
    pub(super) fn read(records: &[AccountRecord]) -> Result<Self, StoreError> {
        Ok(Self {
            lists: load(records)?.unwrap_or_default(),
            blocked: load(records)?.unwrap_or_default(),
        })
    }

    pub(super) fn blocked(&self) -> &UserBlockList {
        &self.blocked
    }

    /// The lists without the block list's entries.
    pub(super) fn stored_lists(&self) -> impl Iterator<Item = &PrivacyList> {
        self.lists.lists.values()
    }

    /// Replaces the block list.
    pub(super) fn with_blocked(self, blocked: UserBlockList) -> Self {
        Self { blocked, ..self }
    }

    /// Splits the rules into the privacy lists and the block list, which the account's actor keeps
    /// in memory separately.
    pub(super) fn into_account_data(self) -> (Option<StoredPrivacyLists>, Option<UserBlockList>) {
        let lists = (self.lists != StoredPrivacyLists::default()).then_some(self.lists);
        (lists, (!self.blocked.is_empty()).then_some(self.blocked))
    }

    /// The name of the default list.
    pub(super) fn default_name(&self) -> Option<String> {
        let virtual_name = || {
            let numbered = (2..).map(|number| format!("{BLOCKED} {number}"));
            let mut names = std::iter::once(BLOCKED.to_owned()).chain(numbered);
            names.find(|name| self.lists.get(name).is_none())
        };
        match &self.lists.default {
            Some(name) => Some(name.clone()),
            None if self.blocked.is_empty() => None,
            None => virtual_name(),
        }
    }

    /// The names of all lists.
    pub(super) fn names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.lists.lists.keys().cloned().collect();
        names.extend(self.default_name());
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Returns a list as clients see it. The default list includes the block list.
    pub(super) fn list(&self, name: &str) -> Option<PrivacyList> {
        let kept = self.lists.get(name);
        if self.default_name().as_deref() == Some(name) {
            let rest = kept.cloned().unwrap_or_default();
            return Some(rest.with_blocked_first(self.blocked.iter().cloned()));
        }
        kept.cloned()
    }

    /// Creates or replaces a list.
    pub(super) fn put(&mut self, name: &str, mut list: PrivacyList) {
        if self.default_name().as_deref() == Some(name) {
            self.blocked = list.take_blocked().into_iter().collect();
            self.lists.default = Some(name.to_owned());
        }
        self.lists.lists.insert(name.to_owned(), list);
    }

    /// Removes a list.
    pub(super) fn remove(&mut self, name: &str) {
        if self.default_name().as_deref() == Some(name) {
            self.blocked = UserBlockList::default();
            self.lists.default = None;
        }
        self.lists.lists.remove(name);
    }

    /// Makes an existing privacy list the default, or clears the default.
    ///
    /// The block list always mirrors the default list. So the blocked JIDs become ordinary items of
    /// the old default list, and a new block list is extracted from the new one.
    pub(super) fn set_default(&mut self, name: Option<&str>) {
        if let Some(before) = self.default_name()
            && let Some(list) = self.list(&before)
        {
            self.lists.lists.insert(before, list);
        }
        self.blocked = UserBlockList::default();
        self.lists.default = name.map(str::to_owned);
        if let Some(list) = name.and_then(|name| self.lists.lists.get_mut(name)) {
            self.blocked = list.take_blocked().into_iter().collect();
        }
    }

    /// Whether the privacy lists and the block list allow presence between a session and `contact`.
    /// `presence` is the direction, and `active` names the session's active list.
    pub(super) fn passes(
        &self,
        presence: PrivacyTrafficKind,
        active: Option<&str>,
        contact: &Jid,
        account: AccountView<'_>,
    ) -> bool {
        let is_active = active.is_some_and(|name| self.lists.get(name).is_some());
        if blocking::is_own(account.jid, contact) {
            return true;
        }
        if !is_active && self.blocked.blocks(contact) {
            return false;
        }
        let list = self.lists.effective_list(active);
        list.is_none_or(|list| {
            list.decide(presence, contact, account.roster) == PrivacyAction::Allow
        })
    }

    /// Returns the store writes that save the differences between the old privacy rules (`before`) and these.
    pub(super) fn writes(&self, before: &Self) -> Vec<AccountRecordWrite> {
        let mut writes = Vec::new();
        for (name, list) in &self.lists.lists {
            if before.lists.get(name) != Some(list) {
                writes.push(put(format!("{LIST}{name}"), list.to_element(name)));
            }
        }
        for name in before.lists.lists.keys() {
            if self.lists.get(name).is_none() {
                let (kind, name) = (KIND, format!("{LIST}{name}"));
                writes.push(AccountRecordWrite::Remove { kind, name });
            }
        }
        if self.lists.default != before.lists.default {
            writes.push(match &self.lists.default {
                Some(name) => {
                    let element = Element::new(DEFAULT, NAMESPACE);
                    put(
                        DEFAULT.to_owned(),
                        element.with_attribute("name", name.clone()),
                    )
                }
                None => AccountRecordWrite::Remove {
                    kind: KIND,
                    name: DEFAULT.to_owned(),
                },
            });
        }
        let (blocked, unblocked) = self.blocked_since(before);
        writes.extend(blocked.iter().map(blocking::put));
        writes.extend(unblocked.iter().map(blocking::remove));
        writes
    }

    /// Returns the addresses added to and removed from the block list since `before`.
    pub(super) fn blocked_since(&self, before: &Self) -> (Vec<Jid>, Vec<Jid>) {
        let only_in = |one: &UserBlockList, other: &UserBlockList| {
            let jids = one.iter().filter(|jid| !other.contains(jid));
            jids.cloned().collect()
        };
        (
            only_in(&self.blocked, &before.blocked),
            only_in(&before.blocked, &self.blocked),
        )
    }
}

fn put(name: String, element: Element) -> AccountRecordWrite {
    AccountRecordWrite::Put {
        kind: KIND,
        name,
        value: StoredElement(element).to_record(),
        terms: Vec::new(),
    }
}

/// Whether an active privacy list overrides the block list for a session (§2.2, rule 1).
pub(crate) fn replaces_block_list(account: AccountView<'_>, session: &Jid) -> bool {
    let lists = account.feature_state.get::<StoredPrivacyLists>();
    lists.is_some()
        && account
            .session(session)
            .is_some_and(|session| active(&session).is_some())
}

/// Decides whether the privacy lists allow this traffic with the JID `with`. Uses the session's
/// active list, or else the default list. Does not check the block list.
pub(super) fn decide(
    traffic: PrivacyTrafficKind,
    with: &Jid,
    session: Option<&Jid>,
    account: AccountView<'_>,
) -> PrivacyAction {
    let Some(lists) = account.feature_state.get::<StoredPrivacyLists>() else {
        return PrivacyAction::Allow;
    };
    if blocking::is_own(account.jid, with) {
        return PrivacyAction::Allow;
    }
    let session = session.and_then(|jid| account.session(jid));
    let list = lists.effective_list(session.as_ref().and_then(active));
    list.map_or(PrivacyAction::Allow, |list| {
        list.decide(traffic, with, account.roster)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_are_written_and_read() {
        let golden = b"\x08\x01\x12\x06\x0a\x04work";
        assert_eq!(ActivePrivacyList("work".to_owned()).to_record(), golden);
        assert_eq!(
            ActivePrivacyList::from_record(golden),
            Ok(ActivePrivacyList("work".to_owned()))
        );
    }
}
