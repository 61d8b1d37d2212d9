//! Decides what an account gets from a local or remote stranger.

use rookery_abuse::{ListScope, Strangers};
use rookery_extension::{AccountView, FeatureAction, StrangerRefusal, VirtualHosts};
use rookery_stanza::{Jid, MessageType, PresenceType, Stanza, StanzaError, StanzaType, ns};
use rookery_storage::Subscription;

use super::allowance::FirstContacts;
use super::correspondents::{Correspondents, Relation};
use super::{
    StrangerFilter, is_contact, is_local_account, is_local_service, stanzas,
    too_many_first_contacts, violation,
};

const GROUPCHAT: StanzaType = StanzaType::Message(MessageType::Groupchat);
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
            || stanza.kind != GROUPCHAT && self.refuses_remote_strangers();
        let Some(sender) = is_on
            .then(|| self.stranger(stanza, hosts, account))
            .flatten()
        else {
            return Ok(Vec::new());
        };
        let is_groupchat = stanza.kind == GROUPCHAT;
        let is_request = stanza.kind == StanzaType::Presence(PresenceType::Subscribe);
        let is_message = matches!(stanza.kind, StanzaType::Message(_));
        let has_text = stanza.has("status", ns::CLIENT) || is_message;
        let has_content = is_request
            || is_message && stanzas::has_content(stanza) && !stanzas::has_only_keys(stanza);
        let is_first = has_limit && has_content && !account.roster.has_request_from(&sender);
        // A room would remove an occupant whose server bounces a groupchat message (XEP-0045 §8.2).
        let refuse = |refusal| {
            Err(if is_groupchat {
                StrangerRefusal::Ignore
            } else {
                refusal
            })
        };
        if let Err(refusal) = self.screen(stanza, &sender, hosts, account) {
            if is_first {
                (self.senders.lock()).refused(&sender, own, account.now);
            }
            if stanza
                .from
                .as_ref()
                .is_some_and(|it| it.bare_str() != sender.bare_str())
            {
                stanzas::make_direct(stanza, sender);
            }
            return refuse(refusal);
        }
        if !is_first || FirstContacts::has_writer(&sender, account) {
            return Ok(Vec::new());
        }
        if !self
            .senders
            .lock()
            .admit(&sender, has_text, rules, account.now)
        {
            let error = limit_error(is_request && has_text);
            return refuse(StrangerRefusal::Bounce(error.into()));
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
        let is_known =
            |it: &&Jid| is_contact(it, account) || account.sessions.sent_directed_presence_to(it);
        let from = stanza.from.as_ref().filter(|it| !is_known(it))?;
        let (own, policy) = (
            account.jid.as_jid(),
            hosts.abuse_policy(account.jid.domain()),
        );
        let is_acquainted = |jid: &Jid| {
            account.roster.has_contact(jid)
                || account.roster.subscription(jid) != Subscription::None
                || Correspondents::relation(jid, account).is_some_and(|it| {
                    it > Relation::Asked || jid.local().is_none() || stanzas::has_only_event(stanza)
                })
        };
        let is_invitation = matches!(stanza.kind, StanzaType::Message(_)) && from.is_bare();
        let inviter = is_invitation.then(|| stanzas::inviter(stanza)).flatten();
        let sender = if is_local_service(from, hosts) {
            // A room's owner can make anybody a member, so a mention needs a room that the user has been in.
            let user = inviter.filter(|it| !is_local_service(it, hosts) && !is_known(&it));
            user.or_else(|| stanzas::is_mention(stanza).then(|| from.clone()))?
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
        let passes = is_acquainted(&sender)
            || Jid::parse(sender.domain()).is_ok_and(is_gateway)
            || policy.exempts(&sender)
            || policy.exempts(own)
            || super::is_published(own, hosts)
            || is_local_account(&sender, hosts) && self.is_open_address(own, hosts)
            || self.is_staff_of(&sender, own, hosts);
        (!passes).then_some(sender)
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
                stanzas::remove_status(stanza);
            }
            (StanzaType::Message(_), _) if refuses && stanzas::has_only_keys(stanza) => {}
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
                if stanza.kind != GROUPCHAT
                    && self.refuses_remote_strangers()
                    && !hosts.is_local_domain(sender.domain()) =>
            {
                return bounce(ONLY_CONTACTS);
            }
            _ => {}
        }
        Ok(())
    }
}

fn limit_error(is_request_with_text: bool) -> StanzaError {
    let error = too_many_first_contacts();
    if is_request_with_text {
        return error.with_text(
            "you have contacted too many new addresses; try again later, or without a text",
        );
    }
    error
}
