//! Decides what an account gets from a local or remote stranger.

use rookery_abuse::{ListScope, Strangers};
use rookery_extension::{AccountView, FeatureAction, StrangerRefusal, VirtualHosts};
use rookery_stanza::{Jid, MessageType, PresenceType, Stanza, StanzaType, ns};
use rookery_storage::Subscription;

use super::allowance::FirstContacts;
use super::correspondents::Correspondents;
use super::{
    StrangerFilter, is_contact, is_local_account, is_local_service, stanzas,
    too_many_first_contacts, violation,
};

const ONLY_CONTACTS: &str = "this account only accepts messages from contacts";
const ASK_FIRST: &str =
    "this account only accepts messages from contacts; add it as a contact first";

impl StrangerFilter {
    pub(super) fn check_received(
        &self,
        stanza: &mut Stanza,
        hosts: &VirtualHosts,
        account: AccountView<'_>,
    ) -> Result<Vec<FeatureAction>, StrangerRefusal> {
        let own = account.jid.as_jid();
        let rules = &hosts.abuse_policy(own.domain()).contacts;
        let has_limit = rules.first_contacts > 0;
        let is_on = has_limit
            || rules.strangers == Strangers::Refuse
            || hosts.spam_lists().version() != 0
            || self.refuses_remote_strangers();
        let Some(sender) = is_on
            .then(|| self.stranger(stanza, hosts, account))
            .flatten()
        else {
            return Ok(Vec::new());
        };
        let is_request = stanza.kind == StanzaType::Presence(PresenceType::Subscribe);
        let is_message = matches!(stanza.kind, StanzaType::Message(_));
        let has_content = is_request || is_message && stanzas::has_content(stanza);
        let is_first = has_limit && has_content && !account.roster.has_request_from(&sender);
        if let Err(refusal) = self.screen(stanza, &sender, hosts, account) {
            if is_first {
                (self.senders.lock()).refused(&sender, own, account.now);
            }
            return Err(refusal);
        }
        if !is_first || FirstContacts::has_writer(&sender, account) {
            return Ok(Vec::new());
        }
        if !self.senders.lock().admit(&sender, rules, account.now) {
            return Err(StrangerRefusal::Bounce(too_many_first_contacts().into()));
        }
        Ok(if is_message {
            FirstContacts::add_writer(&sender, account)
        } else {
            Vec::new()
        })
    }

    /// The stranger behind a stanza: its sender, or the inviter that a local room names. `None` if the stanza may pass.
    fn stranger(
        &self,
        stanza: &Stanza,
        hosts: &VirtualHosts,
        account: AccountView<'_>,
    ) -> Option<Jid> {
        let from = stanza.from.as_ref().filter(|it| !is_contact(it, account))?;
        let (own, policy) = (
            account.jid.as_jid(),
            hosts.abuse_policy(account.jid.domain()),
        );
        let is_acquainted = |jid: &Jid| {
            account.roster.has_contact(jid)
                || account.roster.subscription(jid) != Subscription::None
                || Correspondents::relation(jid, account).is_some()
        };
        let is_invitation = matches!(stanza.kind, StanzaType::Message(_)) && from.is_bare();
        let inviter = is_invitation.then(|| stanzas::inviter(stanza)).flatten();
        let sender = if is_local_service(from, hosts) {
            inviter.filter(|it| !is_local_service(it, hosts) && !is_contact(it, account))?
        } else if inviter.is_some_and(|it| is_acquainted(&it)) && !is_local_account(from, hosts) {
            return None;
        } else {
            // Another server can name any inviter, so it answers for all other invitations itself.
            from.clone()
        };
        // The user has a gateway's domain in the roster (XEP-0100 §4.1).
        let is_gateway = |domain: Jid| {
            hosts.get(domain.domain()).is_none()
                && (account.roster.has_contact(&domain) || is_contact(&domain, account))
        };
        let passes = account.sessions.sent_directed_presence_to(&sender)
            || is_acquainted(&sender)
            || Jid::parse(sender.domain()).is_ok_and(is_gateway)
            || policy.exempts(&sender)
            || policy.exempts(own)
            || self.is_open_address(own, hosts);
        (!passes).then_some(sender)
    }

    /// Whether an address must hear from everybody: its host publishes it (XEP-0157), or it gets the users' reports.
    pub(super) fn is_open_address(&self, jid: &Jid, hosts: &VirtualHosts) -> bool {
        let is_it = |text: &str| Jid::parse(text).is_ok_and(|it| it.bare_str() == jid.bare_str());
        let contacts = hosts.get(jid.domain()).map(|it| &it.contacts.addresses);
        let uris = contacts.into_iter().flat_map(|it| it.values()).flatten();
        let mut published = uris.filter_map(|it| it.strip_prefix("xmpp:")?.split('?').next());
        published.any(is_it) || (self.settings.get().reports.forward_to.iter()).any(|it| is_it(it))
    }

    /// Applies the block lists, the phrases and the refusal of strangers.
    fn screen(
        &self,
        stanza: &mut Stanza,
        sender: &Jid,
        hosts: &VirtualHosts,
        account: AccountView<'_>,
    ) -> Result<(), StrangerRefusal> {
        let lists = hosts.spam_lists();
        let refuses =
            hosts.abuse_policy(account.jid.domain()).contacts.strangers == Strangers::Refuse;
        let inviter = stanzas::inviter(stanza);
        let mut addresses = stanza.from.iter().chain(&inviter);
        let spam = if addresses.any(|it| lists.blocks(it, ListScope::Strangers)) {
            Some("your address is on a block list")
        } else {
            lists
                .forbids(stanza)
                .then_some("this text is not accepted from strangers")
        };
        let bounce = |text| Err(StrangerRefusal::Bounce(violation(text).into()));
        match (stanza.kind, spam) {
            (
                StanzaType::Message(_) | StanzaType::Presence(PresenceType::Subscribe),
                Some(text),
            ) => {
                return bounce(text);
            }
            (StanzaType::Presence(PresenceType::Available), Some(_)) => {
                return Err(StrangerRefusal::Ignore);
            }
            (StanzaType::Presence(PresenceType::Subscribe), None) if refuses => {
                if stanzas::has_link(stanza) {
                    return bounce("a contact request must not have a link");
                }
                stanzas::remove_text(stanza);
            }
            (StanzaType::Presence(_), _) if refuses || spam.is_some() => {
                stanza.retain(|it| !it.is("status", ns::CLIENT));
            }
            (StanzaType::Message(_), _) if refuses && !stanzas::has_content(stanza) => {
                return Err(StrangerRefusal::Ignore);
            }
            (StanzaType::Message(MessageType::Headline), _) if refuses => {
                return bounce(ONLY_CONTACTS);
            }
            (StanzaType::Message(_), _) if refuses => {
                return Err(StrangerRefusal::Hold(violation(ASK_FIRST).into()));
            }
            (StanzaType::Message(_), _)
                if self.refuses_remote_strangers() && !hosts.is_local_domain(sender.domain()) =>
            {
                return bounce(ONLY_CONTACTS);
            }
            _ => {}
        }
        Ok(())
    }
}
