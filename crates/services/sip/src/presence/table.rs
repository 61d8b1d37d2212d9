//! A table of the presence subscriptions in one direction (SIP to XMPP, or XMPP to SIP), with their
//! limits, timers and stored records.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use rookery_stanza::BareJid;
use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};

use super::{PresenceActions, RECORD_KIND, SipAndXmppUserPair, SipSubscriptionLimits};
use crate::message::SipRequest;

/// Maximum number of subscription timers handled per tick. The limit spreads out the SIP requests
/// after a restart, when all timers are due at once.
const MAX_DUE_PER_TICK: usize = 200;

/// The state of the subscription of one user to another.
pub(super) trait SubscriptionState: Default {
    /// Whether the subscriber is the SIP user.
    const IS_INBOUND: bool;

    /// The time at which this subscription's timer fires next; `None` if the subscription has
    /// ended.
    fn next_timer(&self) -> Option<u64>;

    /// Handles the expiry of this subscription's timer.
    fn handle_timer(&mut self, users: &SipAndXmppUserPair, actions: &mut PresenceActions);

    /// Whether a request from the SIP user belongs to a dialog of this subscription.
    fn has_dialog(&self, request: &SipRequest) -> bool;

    fn to_record(&self) -> Vec<u8>;

    fn from_record(record: &[u8]) -> Result<Self, StoreError>;
}

/// Identifies a subscription. Keys sort by subscriber first, so that one user's subscriptions are
/// adjacent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SubscriptionKey {
    subscriber: BareJid,
    contact: BareJid,
}

#[derive(Debug, Default)]
struct SubscriptionTableEntry<S> {
    state: S,
    timer: u64,
    /// The hash of this subscription's record in the store; `None` if it has no record.
    stored: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct SubscriptionTable<S> {
    entries: BTreeMap<SubscriptionKey, Box<SubscriptionTableEntry<S>>>,
    timers: BTreeSet<(u64, SubscriptionKey)>,
}

impl<S: SubscriptionState> SubscriptionTable<S> {
    /// The first word in the name of a stored record. The full name is
    /// `DIRECTION SUBSCRIBER CONTACT`.
    const DIRECTION: &str = if S::IS_INBOUND { "in" } else { "out" };

    /// Rebuilds the table from the stored records for its direction. The timer of every restored
    /// subscription is due at once.
    pub(super) fn restore(records: &[AccountRecord]) -> Result<Self, StoreError> {
        let mut table = Self::default();
        for record in records {
            let words: Vec<_> = record.name.split(' ').collect();
            let &[direction, subscriber, contact] = words.as_slice() else {
                return Err(StoreError::Corrupt(
                    "a SIP subscription has an invalid name".to_owned(),
                ));
            };
            if direction == Self::DIRECTION {
                let key = SubscriptionKey {
                    subscriber: BareJid::from_prepared(subscriber),
                    contact: BareJid::from_prepared(contact),
                };
                let entry = SubscriptionTableEntry {
                    state: S::from_record(&record.value)?,
                    timer: 0,
                    stored: Some(hash(&record.value)),
                };
                table.timers.insert((0, key.clone()));
                table.entries.insert(key, Box::new(entry));
            }
        }
        Ok(table)
    }

    fn key(users: &SipAndXmppUserPair) -> SubscriptionKey {
        let SipAndXmppUserPair { sip, xmpp } = users.clone();
        let (subscriber, contact) = if S::IS_INBOUND {
            (sip, xmpp)
        } else {
            (xmpp, sip)
        };
        SubscriptionKey {
            subscriber,
            contact,
        }
    }

    fn users(key: SubscriptionKey) -> SipAndXmppUserPair {
        let SubscriptionKey {
            subscriber,
            contact,
        } = key;
        let (sip, xmpp) = if S::IS_INBOUND {
            (subscriber, contact)
        } else {
            (contact, subscriber)
        };
        SipAndXmppUserPair { sip, xmpp }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, users: &SipAndXmppUserPair) -> Option<&S> {
        Some(&self.entries.get(&Self::key(users))?.state)
    }

    /// All subscriptions with the same subscriber as `key`, starting at `key`.
    fn of_subscriber(&self, key: &SubscriptionKey) -> impl Iterator<Item = (&SubscriptionKey, &S)> {
        let is_own = |(other, _): &(&SubscriptionKey, _)| other.subscriber == key.subscriber;
        let later = self.entries.range(key..).take_while(is_own);
        let earlier = self.entries.range(..key).rev().take_while(is_own);
        later.chain(earlier).map(|(key, entry)| (key, &entry.state))
    }

    /// Searches one user's subscriptions for the dialog of `request` (RFC 3261 §12.2.2). Tries `likely_contact` first.
    pub(super) fn find_dialog(
        &self,
        subscriber: &BareJid,
        likely_contact: &BareJid,
        request: &SipRequest,
    ) -> Option<SipAndXmppUserPair> {
        let start = SubscriptionKey {
            subscriber: subscriber.clone(),
            contact: likely_contact.clone(),
        };
        let (key, _) = self
            .of_subscriber(&start)
            .find(|(_, it)| it.has_dialog(request))?;
        Some(Self::users(key.clone()))
    }

    /// Adds an empty subscription unless one exists; the caller must then [`update`](Self::update)
    /// it. Returns false if a subscription limit has been reached.
    pub(super) fn admit(
        &mut self,
        users: &SipAndXmppUserPair,
        limits: SipSubscriptionLimits,
    ) -> bool {
        let key = Self::key(users);
        if self.entries.contains_key(&key) {
            return true;
        }
        let own = self.of_subscriber(&key).count();
        let has_room = own < limits.subscriptions_per_user && self.len() < limits.subscriptions;
        if has_room {
            self.entries.insert(key, Box::default());
        }
        has_room
    }

    /// Changes a subscription, if it exists. Then resets its timer, and stores or removes its record.
    pub(super) fn update<T>(
        &mut self,
        users: &SipAndXmppUserPair,
        actions: &mut PresenceActions,
        change: impl FnOnce(&mut S, &mut PresenceActions) -> T,
    ) -> Option<T> {
        let key = Self::key(users);
        let entry = self.entries.get_mut(&key)?;
        let result = change(&mut entry.state, actions);
        self.timers.remove(&(entry.timer, key.clone()));
        let (kind, name) = (
            RECORD_KIND,
            format!("{} {} {}", Self::DIRECTION, key.subscriber, key.contact),
        );
        let Some(timer) = entry.state.next_timer() else {
            actions.writes.extend(
                entry
                    .stored
                    .map(|_| AccountRecordWrite::Remove { kind, name }),
            );
            self.entries.remove(&key);
            return Some(result);
        };
        entry.timer = timer;
        self.timers.insert((timer, key));
        let value = entry.state.to_record();
        let stored = Some(hash(&value));
        if std::mem::replace(&mut entry.stored, stored) != stored {
            let terms = Vec::new();
            actions.writes.push(AccountRecordWrite::Put {
                kind,
                name,
                value,
                terms,
            });
        }
        Some(result)
    }

    /// Handles the timers that are due.
    pub(super) fn tick(&mut self, actions: &mut PresenceActions) {
        let due = self
            .timers
            .iter()
            .take_while(|(timer, _)| *timer <= actions.now);
        let due: Vec<_> = due
            .take(MAX_DUE_PER_TICK)
            .map(|(_, key)| key.clone())
            .collect();
        for users in due.into_iter().map(Self::users) {
            self.update(&users, actions, |state, actions| {
                state.handle_timer(&users, actions);
            });
        }
    }
}

fn hash(record: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    record.hash(&mut hasher);
    hasher.finish()
}
