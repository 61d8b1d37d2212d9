//! Charges an account for the strangers that it contacts, and remembers them.

use std::collections::BTreeMap;

use rookery_abuse::{ListScope, Strangers};
use rookery_extension::{AccountView, FeatureAction, VirtualHosts};
use rookery_stanza::{BareJid, Jid, PresenceType, Stanza, StanzaError, StanzaType, ns};

use super::allowance::FirstContacts;
use super::correspondents::{Correspondents, Relation};
use super::{
    StrangerFilter, is_contact, is_local_service, stanzas, too_many_first_contacts, violation,
};

const MUC: &str = "http://jabber.org/protocol/muc";

impl StrangerFilter {
    pub(super) fn check_sent(
        &self,
        stanza: &Stanza,
        to: &Jid,
        hosts: &VirtualHosts,
        account: AccountView<'_>,
    ) -> Result<Vec<FeatureAction>, Box<StanzaError>> {
        let (own, lists) = (account.jid.as_jid(), hosts.spam_lists());
        let (rules, has_lists) = (
            &hosts.abuse_policy(own.domain()).contacts,
            lists.version() != 0,
        );
        let covers_local =
            rules.first_contacts > 0 || rules.strangers == Strangers::Refuse || has_lists;
        let is_covered = |jid: &Jid| {
            covers_local || !hosts.is_local_domain(jid.domain()) && self.refuses_remote_strangers()
        };
        let mut invitees = stanzas::invitees(stanza);
        if covers_local && stanza.is_request() {
            invitees.extend(self.subscribers(stanza, hosts, account)?);
        }
        if invitees.is_empty() && !is_covered(to) {
            return Ok(Vec::new());
        }
        if has_lists
            && lists.blocks(own, ListScope::Everything)
            && relation(stanza) == Some(Relation::Contacted)
            && !self.is_open_address(to, hosts)
        {
            return Err(violation("your address is on a block list").into());
        }
        if invitees.is_empty() && is_contact(to, account) {
            return Ok(Vec::new());
        }
        let invited = invitees.iter().map(|it| (it, Relation::Contacted));
        let direct = relation(stanza).map(|it| (to, it));
        // Of this server's services, only the rooms that the user joins are remembered.
        let is_new = |(jid, relation): &(&Jid, Relation)| {
            is_covered(jid)
                && (!is_local_service(jid, hosts) || *relation == Relation::Joined)
                && Correspondents::relation(jid, account) < Some(*relation)
                && !is_contact(jid, account)
        };
        let new = direct.into_iter().chain(invited).filter(is_new);
        let new: BTreeMap<_, _> = new.map(|(jid, relation)| (jid.bare(), relation)).collect();
        if new.is_empty() {
            return Ok(Vec::new());
        }
        let mut actions = self.charge(&new, hosts, account)?;
        actions.extend(Correspondents::add(
            new.into_iter().collect(),
            hosts,
            account,
        ));
        Ok(actions)
    }

    /// Charges the account for those of its new correspondents that have not made the first contact themselves.
    fn charge(
        &self,
        new: &BTreeMap<BareJid, Relation>,
        hosts: &VirtualHosts,
        account: AccountView<'_>,
    ) -> Result<Vec<FeatureAction>, Box<StanzaError>> {
        let (own, policy) = (
            account.jid.as_jid(),
            hosts.abuse_policy(account.jid.domain()),
        );
        let is_free = |jid: &Jid| {
            account.roster.has_request_from(jid)
                || FirstContacts::has_writer(jid, account)
                || policy.exempts(jid)
                || self.is_open_address(jid, hosts)
                || self.is_staff_of(own, jid, hosts)
        };
        let charged = new
            .iter()
            .filter(|(jid, it)| **it == Relation::Contacted && !is_free(jid.as_jid()));
        let count = charged.count();
        if count == 0 || policy.contacts.first_contacts == 0 || policy.exempts(own) {
            return Ok(Vec::new());
        }
        FirstContacts::charge(count, &policy.contacts, account)
            .ok_or_else(|| too_many_first_contacts().into())
    }

    /// The users whom a request subscribes to a service. They could not tell its messages from wanted ones, so those who
    /// refuse strangers must be contacts.
    fn subscribers(
        &self,
        request: &Stanza,
        hosts: &VirtualHosts,
        account: AccountView<'_>,
    ) -> Result<Vec<Jid>, Box<StanzaError>> {
        let (own, subscribers) = (account.jid.as_jid(), stanzas::subscribers(request));
        let refuses = |jid: &Jid| {
            let policy = hosts.abuse_policy(jid.domain());
            policy.contacts.strangers == Strangers::Refuse
                && !is_contact(jid, account)
                && !policy.exempts(own)
                && !self.is_staff_of(own, jid, hosts)
        };
        if subscribers.iter().any(refuses) {
            return Err(violation("you can subscribe only your contacts").into());
        }
        Ok(subscribers)
    }
}

/// The relation that a stanza creates with its recipient. `None` for automatic stanzas, such as receipts.
fn relation(stanza: &Stanza) -> Option<Relation> {
    let is_to_full = stanza.to.as_ref().is_some_and(Jid::is_full);
    let is_contacted = match stanza.kind {
        StanzaType::Iq(_) => return Some(Relation::Asked),
        StanzaType::Message(_) => stanzas::has_content(stanza) && !stanzas::has_only_keys(stanza),
        StanzaType::Presence(PresenceType::Subscribe) => true,
        StanzaType::Presence(PresenceType::Available) if is_to_full && stanza.has("x", MUC) => {
            return Some(Relation::Joined);
        }
        // A status to a full JID is an occupant's, for its room.
        StanzaType::Presence(PresenceType::Available | PresenceType::Unavailable) => {
            !is_to_full && stanza.has("status", ns::CLIENT)
        }
        StanzaType::Presence(_) => false,
    };
    is_contacted.then_some(Relation::Contacted)
}
