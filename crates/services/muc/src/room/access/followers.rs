//! The list of a room's followers, and of the users who keep the messages of an ended subscription.

use std::collections::{BTreeMap, HashMap};

use rookery_archive::followers::FollowerRecord;
use rookery_stanza::payload::mucsub::{EventNode, EventNodes};
use rookery_stanza::{BareJid, Jid};

/// The follower records of a room.
#[derive(Debug, Default)]
pub(crate) struct Followers {
    /// The users with a subscription or a phone.
    list: BTreeMap<BareJid, FollowerRecord>,
    /// The users who have only past spans.
    former: BTreeMap<BareJid, FollowerRecord>,
    /// The subscribers' nicknames, which nobody else may use.
    nicks: HashMap<String, BareJid>,
    /// The highest sort key at which a subscription has begun or ended.
    latest_change: u64,
}

impl Followers {
    /// Replaces a user's record. Returns it unless it is empty, which removes it.
    pub(super) fn put(
        &mut self,
        account: &BareJid,
        record: FollowerRecord,
    ) -> Option<&FollowerRecord> {
        if let Some(before) = self.list.remove(account).filter(|it| it.nodes.is_some()) {
            self.nicks.remove(&before.nick);
        }
        self.former.remove(account);
        if record.nodes.is_some() {
            self.nicks.insert(record.nick.clone(), account.clone());
        }
        self.latest_change = self.latest_change.max(record.since);
        let map = match (record.is_following(), record.past.is_empty()) {
            (true, _) => &mut self.list,
            (false, false) => &mut self.former,
            (false, true) => return None,
        };
        Some(map.entry(account.clone()).or_insert(record))
    }

    /// The number of users with a subscription or a phone.
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    pub(crate) fn has_subscribers(&self) -> bool {
        !self.nicks.is_empty()
    }

    pub(crate) fn latest_change(&self) -> u64 {
        self.latest_change
    }

    /// Whether the user has a subscription or a phone.
    pub(crate) fn contains(&self, account: &BareJid) -> bool {
        self.list.contains_key(account)
    }

    pub(crate) fn get(&self, account: &BareJid) -> Option<&FollowerRecord> {
        self.list.get(account).or_else(|| self.former.get(account))
    }

    /// A copy of the user's record, which may be empty.
    pub(crate) fn record(&self, account: &BareJid) -> FollowerRecord {
        self.get(account).cloned().unwrap_or_default()
    }

    pub(crate) fn subscription(&self, user: &Jid) -> Option<&FollowerRecord> {
        self.list
            .get(user.bare_str())
            .filter(|it| it.nodes.is_some())
    }

    pub(crate) fn gets_messages(&self, account: &BareJid) -> bool {
        let nodes = self.list.get(account).and_then(|it| it.nodes);
        nodes.is_some_and(|it| EventNodes(it).contains(EventNode::Messages))
    }

    /// The users with a subscription or a phone.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&BareJid, &FollowerRecord)> {
        self.list.iter()
    }

    /// The users who may get a message with this sort key, or a later one.
    pub(crate) fn readers(&self, order: u64) -> impl Iterator<Item = (&BareJid, &FollowerRecord)> {
        let former = (order <= self.latest_change).then_some(&self.former);
        self.list.iter().chain(former.into_iter().flatten())
    }

    pub(crate) fn has_readers(&self, order: u64) -> bool {
        self.readers(order).next().is_some()
    }

    /// The user who has unsubscribed longest ago, if more than `limit` have only past spans.
    pub(super) fn surplus(&self, limit: usize) -> Option<BareJid> {
        let former = (self.former.len() > limit).then_some(&self.former)?;
        Some(former.iter().min_by_key(|(_, it)| it.since)?.0.clone())
    }

    pub(crate) fn subscribers(
        &self,
    ) -> impl Iterator<Item = (&BareJid, &FollowerRecord, EventNodes)> {
        let all = self
            .list
            .iter()
            .filter_map(|(account, it)| Some((account, it, EventNodes(it.nodes?))));
        all.take(self.nicks.len())
    }

    pub(crate) fn nick_owner(&self, nick: &str) -> Option<&BareJid> {
        self.nicks.get(nick)
    }

    /// The subscriber with this nickname, or else a user whose phone had it.
    pub(crate) fn named(&self, nick: &str) -> Option<&BareJid> {
        self.nick_owner(nick)
            .or_else(|| Some(self.list.iter().find(|(_, it)| it.nick == nick)?.0))
    }
}
