//! The users who follow a room without being in it (`docs/architecture/followers.md`): their list and their removal.

mod events;
mod phones;
mod subscription;
mod updates;

use std::collections::{BTreeMap, HashMap};

use rookery_archive::followers::FollowerRecord;
use rookery_stanza::payload::mucsub::{EventNode, EventNodes};
use rookery_stanza::{BareJid, Condition, Jid, StanzaError};
use rookery_storage::removal;

use super::Room;
use super::occupants::Occupant;
use super::step::{RoomEffect, RoomInputOutcome};
use crate::affiliation::Affiliation;
pub(super) use events::PresenceCause;
pub use events::SubscriberEvent;
pub(crate) use phones::{expiring_term, is_expired};
pub(crate) use subscription::{creates_room, subscription_element};
pub(crate) use updates::{PublishedMessage, shared_updates};

/// The followers of a room.
#[derive(Debug, Default)]
pub(super) struct Followers {
    list: BTreeMap<BareJid, FollowerRecord>,
    /// The subscribers' nicknames, which nobody else may use.
    nicks: HashMap<String, BareJid>,
}

/// A follower, as operators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoomFollower {
    /// The user's address.
    pub account: BareJid,
    /// The user's nickname in the room.
    pub nick: String,
    /// The subscribed MUC/Sub nodes; `None` without a subscription.
    pub nodes: Option<Vec<String>>,
    /// The resources that get push notifications while they are away.
    pub devices: Vec<String>,
}

impl RoomFollower {
    pub(crate) fn of(account: &BareJid, record: &FollowerRecord) -> Self {
        let names = |bits| {
            EventNodes(bits)
                .iter()
                .map(|it| it.as_str().to_owned())
                .collect()
        };
        Self {
            account: account.clone(),
            nick: record.nick.clone(),
            nodes: record.nodes.map(names),
            devices: record.phones.iter().map(|it| it.resource.clone()).collect(),
        }
    }
}

impl Followers {
    /// Replaces a follower's record. One without a subscription or a phone is removed.
    pub(super) fn put(&mut self, account: &BareJid, record: FollowerRecord) {
        if let Some(before) = self.list.remove(account).filter(|it| it.nodes.is_some()) {
            self.nicks.remove(&before.nick);
        }
        if record.nodes.is_some() {
            self.nicks.insert(record.nick.clone(), account.clone());
        }
        if record.nodes.is_some() || !record.phones.is_empty() {
            self.list.insert(account.clone(), record);
        }
    }

    pub(super) fn contains(&self, account: &BareJid) -> bool {
        self.list.contains_key(account)
    }

    fn record(&self, account: &BareJid) -> FollowerRecord {
        self.list.get(account).cloned().unwrap_or_default()
    }

    pub(super) fn subscription(&self, user: &Jid) -> Option<&FollowerRecord> {
        self.list
            .get(user.bare_str())
            .filter(|it| it.nodes.is_some())
    }

    pub(super) fn gets_messages(&self, account: &BareJid) -> bool {
        let nodes = self.list.get(account).and_then(|it| it.nodes);
        nodes.is_some_and(|it| EventNodes(it).contains(EventNode::Messages))
    }

    fn subscribers(&self) -> impl Iterator<Item = (&BareJid, &FollowerRecord, EventNodes)> {
        let all = self
            .list
            .iter()
            .filter_map(|(account, it)| Some((account, it, EventNodes(it.nodes?))));
        all.take(self.nicks.len())
    }

    pub(super) fn nick_owner(&self, nick: &str) -> Option<&BareJid> {
        self.nicks.get(nick)
    }

    /// The subscriber with this nickname, or else a user whose phone had it.
    pub(super) fn named(&self, nick: &str) -> Option<&BareJid> {
        self.nick_owner(nick)
            .or_else(|| Some(self.list.iter().find(|(_, it)| it.nick == nick)?.0))
    }

    pub(super) fn overview(&self) -> Vec<RoomFollower> {
        self.list
            .iter()
            .map(|(account, it)| RoomFollower::of(account, it))
            .collect()
    }
}

impl Room {
    /// The number of followers.
    pub(crate) fn followers(&self) -> usize {
        self.followers.list.len()
    }

    /// The sort key at which the newest subscription began.
    pub(crate) fn latest_subscription(&self) -> u64 {
        self.followers
            .subscribers()
            .map(|(_, it, _)| it.since)
            .max()
            .unwrap_or_default()
    }

    /// A subscriber, with the rights of an occupant.
    pub(super) fn subscriber(&self, account: &BareJid) -> Option<Occupant> {
        let nick = &self.followers.subscription(account.as_jid())?.nick;
        self.absent_occupant(account, nick)
    }

    pub(super) fn absent_occupant(&self, account: &BareJid, nick: &str) -> Option<Occupant> {
        let present = self.occupants.of_account(account).next();
        Some(Occupant {
            address: self.jid.with_resource(nick).ok()?,
            account: account.clone(),
            role: present.map_or_else(|| self.role_on_join(account), |it| it.role),
            id: self.occupant_id(account),
            clients: Vec::new(),
        })
    }

    /// The occupant or subscriber to which a client belongs.
    ///
    /// # Errors
    /// `not-acceptable` if it is neither (XEP-0045 §7.4, §7.5).
    pub(super) fn participant(&self, client: &Jid) -> Result<Occupant, Box<StanzaError>> {
        let found = self
            .occupants
            .of(client)
            .cloned()
            .or_else(|| self.subscriber(&client.bare()));
        found.ok_or_else(|| Box::new(Condition::NotAcceptable.into()))
    }

    /// Checks `muc.max_followers`.
    fn admits_follower(&mut self, account: &BareJid, step: &mut RoomInputOutcome) -> bool {
        let limit = self.shared_config.config.get().max_followers;
        if self.followers() < limit || self.followers.contains(account) {
            return true;
        }
        self.remove_expired_phones(step);
        let is_full = self.followers() >= limit;
        step.effects
            .extend(is_full.then_some(RoomEffect::FollowerRefused));
        !is_full
    }

    pub(super) fn write_follower(
        &mut self,
        account: &BareJid,
        record: FollowerRecord,
        step: &mut RoomInputOutcome,
    ) {
        step.ends_subscription |=
            record.nodes.is_none() && self.followers.subscription(account.as_jid()).is_some();
        self.followers.put(account, record);
        let Some(record) = self.followers.list.get(account) else {
            return step.remove(FollowerRecord::KIND, account.as_str());
        };
        let mut terms = vec![removal::account_search_term(account)];
        terms.extend((record.nodes.is_none() && self.is_temporary()).then(expiring_term));
        step.put_with(FollowerRecord::KIND, account.as_str(), record, terms);
    }

    /// Ends a user's subscription and the following of the user's phones.
    pub(super) fn remove_follower(&mut self, account: &BareJid, step: &mut RoomInputOutcome) {
        if self.followers.contains(account) {
            self.announce_subscription("unsubscribe", account, step);
            self.write_follower(account, FollowerRecord::default(), step);
        }
    }

    /// Whether a user is neither banned nor shut out of a members-only room.
    pub(super) fn may_follow(&self, account: &BareJid) -> bool {
        let is_closed = self.settings.access.is_members_only;
        self.affiliations.of(account)
            >= if is_closed {
                Affiliation::Member
            } else {
                Affiliation::None
            }
    }

    /// Removes the followers whom the settings and affiliations no longer allow. They may be many, so nobody is told.
    pub(crate) fn remove_excluded_followers(&mut self, step: &mut RoomInputOutcome) {
        let changed = self.followers.list.iter().filter_map(|(account, record)| {
            if !self.may_follow(account) {
                return Some((account.clone(), FollowerRecord::default()));
            }
            let ends = record.nodes.is_some() && !self.settings.access.allows_subscription;
            ends.then(|| {
                (
                    account.clone(),
                    FollowerRecord {
                        nodes: None,
                        ..record.clone()
                    },
                )
            })
        });
        for (account, record) in changed.collect::<Vec<_>>() {
            self.write_follower(&account, record, step);
        }
    }

    /// Removes excluded followers and expired phones, and with the last one a temporary room.
    pub(crate) fn remove_former_followers(&mut self, step: &mut RoomInputOutcome) {
        let before = self.followers();
        self.remove_excluded_followers(step);
        self.remove_expired_phones(step);
        if self.followers() < before {
            self.destroy_if_empty(&self.jid.to_jid(), step);
        }
    }
}
