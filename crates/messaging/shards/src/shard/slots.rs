//! The accounts in memory. Each input looks up its account by JID once, and by index from then on.

use std::collections::HashMap;
use std::time::Instant;

use rookery_accounts::QueuedInput;
use rookery_stanza::BareJid;

use super::slot::LoadedAccount;

/// The index of an account's slot. Valid while one input is handled; the slot of an unloaded account may be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AccountSlotIndex(u32);

/// The accounts that one worker thread has in memory.
#[derive(Debug, Default)]
pub(super) struct LoadedAccountTable {
    indices: HashMap<BareJid, AccountSlotIndex>,
    /// The slots by index. Each is boxed, so that empty slots are small.
    list: Vec<Option<Box<LoadedAccount>>>,
    free: Vec<AccountSlotIndex>,
    /// Caches the last two account lookups. A batch of stanzas is mostly for one account, and an IQ exchange
    /// alternates between two.
    last: [Option<AccountSlotIndex>; 2],
    /// The accounts that the periodic [`sweep`](Self::sweep) checks: those that were recently active, wait for the
    /// store or for a slow client, have a deadline, or have no session.
    ///
    /// The others have no queued messages and cannot be unloaded, so they need no check.
    watched: Vec<AccountSlotIndex>,
}

impl LoadedAccountTable {
    /// Looks up the index of an account.
    pub(super) fn find(&mut self, account: &BareJid) -> Option<AccountSlotIndex> {
        let is_it = |slot: &LoadedAccount| slot.home.account.jid() == account;
        for place in self.last.into_iter().flatten() {
            if self.get(place).is_some_and(is_it) {
                return Some(place);
            }
        }
        let found = self.indices.get(account).copied();
        if found.is_some() {
            self.last = [found, self.last[0]];
        }
        found
    }

    /// The account at an index.
    pub(super) fn get(&self, place: AccountSlotIndex) -> Option<&LoadedAccount> {
        self.list.get(place.0 as usize)?.as_deref()
    }

    /// The account at an index.
    pub(super) fn get_mut(&mut self, place: AccountSlotIndex) -> Option<&mut LoadedAccount> {
        self.list.get_mut(place.0 as usize)?.as_deref_mut()
    }

    /// Looks up the slot of the account with this JID.
    pub(super) fn of(&mut self, account: &BareJid) -> Option<&mut LoadedAccount> {
        let place = self.find(account)?;
        self.get_mut(place)
    }

    pub(super) fn len(&self) -> usize {
        self.indices.len()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut LoadedAccount> {
        self.list.iter_mut().filter_map(Option::as_deref_mut)
    }

    /// The accounts that may have queued messages: those that were recently active, wait for the store, or have no
    /// session.
    pub(super) fn watched(&self) -> impl Iterator<Item = &LoadedAccount> {
        self.watched.iter().filter_map(|place| self.get(*place))
    }

    /// Removes and returns the queued stanzas that were read earlier than their account's `cutoff`.
    pub(super) fn take_overdue(
        &mut self,
        cutoff: impl Fn(&LoadedAccount) -> Option<Instant>,
    ) -> Vec<QueuedInput> {
        let mut overdue = Vec::new();
        for place in &self.watched {
            let slot = self.list.get_mut(place.0 as usize);
            if let Some(slot) = slot.and_then(Option::as_deref_mut)
                && let Some(before) = cutoff(slot)
            {
                overdue.extend(slot.home.queue.take_overdue(before));
            }
        }
        overdue
    }

    /// Adds an account that has become active to the list that the periodic sweep checks.
    pub(super) fn watch(&mut self, place: AccountSlotIndex) {
        let slot = self.list.get_mut(place.0 as usize);
        if let Some(slot) = slot.and_then(Option::as_deref_mut)
            && !std::mem::replace(&mut slot.watched, true)
        {
            self.watched.push(place);
        }
    }

    /// Unloads the accounts that have been idle since before `since`, and have no unfinished work.
    pub(super) fn sweep(&mut self, since: u64) {
        self.unload_idle(|it| it.idle_since <= since && it.home.account.deadline().is_none());
    }

    /// Unloads the idle accounts that `may_go` selects.
    pub(super) fn unload_idle(&mut self, mut may_go: impl FnMut(&LoadedAccount) -> bool) {
        let mut watched = std::mem::take(&mut self.watched);
        watched.retain(|place| {
            let Some(slot) = self.get_mut(*place) else {
                self.free.push(*place);
                return false;
            };
            if slot.is_idle() && may_go(slot) {
                slot.watched = false;
                self.remove(*place);
                return false;
            }
            slot.watched = slot.home.scheduler.is_busy()
                || slot.home.account.is_idle()
                || slot.home.account.backlogged_sessions() > 0
                || slot.home.account.deadline().is_some();
            slot.watched
        });
        watched.shrink_to(watched.len() * 2);
        self.watched = watched;
        super::shrink_if_sparse(&mut self.indices);
    }

    /// Adds an account that is not in memory.
    pub(super) fn add(&mut self, slot: LoadedAccount) -> AccountSlotIndex {
        let account = slot.home.account.jid().clone();
        let slot = Some(Box::new(slot));
        let place = self.free.pop().unwrap_or_else(|| {
            self.list.push(None);
            AccountSlotIndex(u32::try_from(self.list.len() - 1).unwrap_or(u32::MAX))
        });
        if let Some(free) = self.list.get_mut(place.0 as usize) {
            *free = slot;
        }
        self.indices.insert(account, place);
        place
    }

    /// Unloads an account.
    pub(super) fn remove(&mut self, place: AccountSlotIndex) {
        if let Some(slot) = self.list.get_mut(place.0 as usize).and_then(Option::take) {
            self.indices.remove(slot.home.account.jid());
            // If the index is on the sweep's list, the next sweep frees it for reuse. Otherwise free it now.
            if !slot.watched {
                self.free.push(place);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(name: &str) -> BareJid {
        BareJid::parse(name).unwrap()
    }

    fn slot(name: &str) -> LoadedAccount {
        LoadedAccount::new(account(name), 1)
    }

    #[test]
    fn an_account_keeps_its_slot_until_it_is_removed() {
        let mut slots = LoadedAccountTable::default();
        let juliet = slots.add(slot("juliet@example.com"));
        let romeo = slots.add(slot("romeo@example.com"));
        for _ in 0..2 {
            assert_eq!(slots.find(&account("juliet@example.com")), Some(juliet));
            assert_eq!(slots.find(&account("romeo@example.com")), Some(romeo));
            assert_eq!(slots.find(&account("nurse@example.com")), None);
        }
        slots.remove(romeo);
        assert_eq!(slots.find(&account("romeo@example.com")), None);
        assert_eq!(slots.add(slot("nurse@example.com")), romeo);
        assert_eq!(slots.find(&account("nurse@example.com")), Some(romeo));
        assert_eq!(slots.find(&account("romeo@example.com")), None);
    }

    #[test]
    fn idle_accounts_are_swept_after_their_deadline() {
        let mut slots = LoadedAccountTable::default();
        let place = slots.add(slot("juliet@example.com"));
        slots.watch(place);
        slots.get_mut(place).unwrap().idle_since = 100;
        slots.sweep(99);
        assert_eq!((slots.len(), slots.watched().count()), (1, 1));
        slots.sweep(100);
        assert_eq!((slots.len(), slots.watched().count()), (0, 0));
    }

    #[test]
    fn a_watched_slot_is_not_reused_before_the_sweep() {
        let mut slots = LoadedAccountTable::default();
        let place = slots.add(slot("juliet@example.com"));
        slots.watch(place);
        slots.remove(place);
        assert_ne!(slots.add(slot("romeo@example.com")), place);
        slots.sweep(0);
        assert_eq!(slots.add(slot("nurse@example.com")), place);
    }
}
