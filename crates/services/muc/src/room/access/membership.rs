//! Changes a room's affiliations and followers, and ends each right together with its origin.

use rookery_archive::followers::FollowerRecord;
use rookery_stanza::BareJid;
use rookery_storage::removal;

use super::{Access, AffiliationEntry, Origin};
use crate::affiliation::Affiliation;
use crate::room::followers::expiring_term;
use crate::room::record::AffiliationRecord;
use crate::room::step::RoomInputOutcome;

impl Access {
    /// Adds a stored affiliation. An earlier release may have left a membership behind its subscription.
    pub(in crate::room) fn load_affiliation(&mut self, account: BareJid, entry: AffiliationEntry) {
        let is_conditional = entry.origin == Origin::Subscription;
        self.affiliations.put(&account, entry);
        self.lapsed.extend(is_conditional.then_some(account));
    }

    pub(in crate::room) fn load_follower(&mut self, account: &BareJid, record: FollowerRecord) {
        self.followers.put(account, record);
    }

    pub(in crate::room) fn write_affiliation(
        &mut self,
        account: &BareJid,
        entry: AffiliationEntry,
        step: &mut RoomInputOutcome,
    ) {
        if account.local().is_none() && entry.affiliation == Affiliation::Outcast {
            let members = self.affiliations.with_affiliation(Affiliation::Member);
            let members = members.filter(|(it, _)| it.domain() == account.domain());
            self.lapsed.extend(members.map(|(it, _)| it.clone()));
        }
        let kind = AffiliationRecord::KIND;
        if entry == AffiliationEntry::default() {
            step.remove(kind, account.as_str());
        } else {
            let (record, found_by) = (
                AffiliationRecord::of(&entry),
                removal::account_search_term(account),
            );
            step.put_with(kind, account.as_str(), &record, vec![found_by]);
        }
        self.affiliations.put(account, entry);
    }

    /// Stores a user's follower record, if it has changed.
    pub(in crate::room) fn write_follower(
        &mut self,
        account: &BareJid,
        mut record: FollowerRecord,
        step: &mut RoomInputOutcome,
    ) {
        let before = self.followers.record(account);
        record.hides_archive = self.hides_archive(&record);
        if record == before {
            return;
        }
        if before.nodes.is_some() {
            step.ends_subscription |= record.nodes != before.nodes;
            self.lapsed
                .extend(record.nodes.is_none().then(|| account.clone()));
        }
        let is_temporary = !self.settings.access.is_persistent;
        let Some(record) = self.followers.put(account, record) else {
            return step.remove(FollowerRecord::KIND, account.as_str());
        };
        let mut terms = vec![removal::account_search_term(account)];
        let expires = is_temporary && record.nodes.is_none() && record.is_following();
        terms.extend(expires.then(expiring_term));
        step.put_with(FollowerRecord::KIND, account.as_str(), record, terms);
        if let Some(oldest) = self
            .followers
            .surplus(self.shared.config.get().max_followers)
        {
            self.write_follower(&oldest, FollowerRecord::default(), step);
        }
    }

    fn hides_archive(&self, record: &FollowerRecord) -> bool {
        !self.settings.visibility.has_archive && record.spans().next().is_some()
    }

    /// The entry that makes an operator's subscriber a member; `None` if the user needs none, or is banned.
    pub(in crate::room) fn admission(&self, account: &BareJid) -> Option<AffiliationEntry> {
        let is_needed = self.settings.access.is_members_only
            && self.affiliation_of(account) == Affiliation::None;
        let entry = || self.affiliations.get(account);
        is_needed.then(|| entry().with(Affiliation::Member, Origin::Subscription))
    }

    /// Keeps the operators' subscribers in a room that has become members-only.
    pub(in crate::room) fn admit_subscribers(&mut self, step: &mut RoomInputOutcome) {
        let added = self.followers.iter().filter(|(_, it)| it.is_by_operator);
        let admit = |(account, _): (&BareJid, _)| Some((account.clone(), self.admission(account)?));
        for (account, entry) in added.filter_map(admit).collect::<Vec<_>>() {
            self.write_affiliation(&account, entry, step);
        }
    }

    /// Brings all follower records in line with the settings and affiliations, at the sort key `now`. They may be many,
    /// so nobody is told.
    pub(in crate::room) fn revise_followers(&mut self, now: u64, step: &mut RoomInputOutcome) {
        let revise = |(account, record): (&BareJid, &FollowerRecord)| {
            if !self.admits(account) {
                return Some((account.clone(), FollowerRecord::default()));
            }
            let ends = record.nodes.is_some() && !self.settings.access.allows_subscription;
            let is_outdated = ends || record.hides_archive != self.hides_archive(record);
            let mut record = is_outdated.then(|| record.clone())?;
            if ends {
                record.set_nodes(None, now);
            }
            Some((account.clone(), record))
        };
        let revised: Vec<_> = self.followers.readers(0).filter_map(revise).collect();
        for (account, record) in revised {
            self.write_follower(&account, record, step);
        }
    }

    /// Whether the account's entry is a membership that has lost its origin.
    pub(in crate::room) fn has_lapsed(&self, account: &BareJid) -> bool {
        match self.affiliations.own(account).1 {
            Origin::Grant => false,
            Origin::Subscription => self.followers.subscription(account.as_jid()).is_none(),
            Origin::Registration => self.affiliations.of(account) == Affiliation::Outcast,
        }
    }

    /// Takes the members whose membership has lost its origin.
    pub(in crate::room) fn take_lapsed(&mut self) -> Vec<BareJid> {
        let mut lapsed = std::mem::take(&mut self.lapsed);
        lapsed.retain(|it| self.has_lapsed(it));
        lapsed.sort();
        lapsed.dedup();
        lapsed
    }
}
