//! Messages about the affiliation of a user who is not in the room.

use rookery_abuse::Strangers;
use rookery_stanza::payload::hint::ProcessingHint;
use rookery_stanza::{BareJid, MessageType, Stanza};
use rookery_xml::Element;

use super::Room;
use super::presence::{status, status_element, user};
use super::step::RoomInputOutcome;
use crate::affiliation::{Affiliation, Role};
use crate::ns;

// === impl Room ===

impl Room {
    /// Announces an account's affiliation to the occupants who may see real JIDs (XEP-0045 §9.3, §10.3, §10.6). OMEMO
    /// clients update their recipient lists from these messages (XEP-0384 §5.8.1).
    pub(super) fn announce_affiliation(&self, account: &BareJid, step: &mut RoomInputOutcome) {
        let mut item = Element::new("item", ns::USER)
            .with_attribute("affiliation", self.access.affiliations.of(account).as_str())
            .with_attribute("jid", account.to_string())
            .with_attribute("role", Role::None.as_str());
        if let Some(nick) = self.access.affiliations.get(account).nick {
            item.set_attribute("nick", nick);
        }
        // Add no-store and no-copy hints, or the recipients' servers would archive, carbon-copy and push this notice.
        let notice = Stanza::message(MessageType::Normal)
            .with_from(self.jid.to_jid())
            .with_payload(user(item));
        self.publish_affiliation(account, &notice, step);
        let notice = notice
            .with_payload(ProcessingHint::NoStore.to_element())
            .with_payload(ProcessingHint::NoCopy.to_element());
        let clients = self.occupants.clients();
        let clients = clients.filter(|(occupant, _)| self.access.shows_jids_to_role(occupant.role));
        step.fan_out(notice, clients.map(|(_, it)| it.jid.clone()).collect());
    }

    /// Sends a user who is not in the room a message about their new affiliation (XEP-0045 §18.1.1,
    /// rule 2). A new member of a members-only room gets an invitation instead (§9.5).
    pub(super) fn notify_absent(
        &self,
        account: &BareJid,
        before: Affiliation,
        requester: Option<&BareJid>,
        after: &mut RoomInputOutcome,
    ) {
        let now = self.access.affiliations.of(account);
        // COMPAT: apps written for ejabberd expect only the MUC/Sub event.
        if account.local().is_none() || self.access.settings.access.allows_subscription {
            return;
        }
        if self.access.settings.access.is_members_only
            && before == Affiliation::None
            && now >= Affiliation::Member
        {
            // An invitation in the room's own name passes every filter for strangers.
            let hosts = self.shared_config.defences.hosts.get();
            let is_filtered =
                hosts.abuse_policy(account.domain()).contacts.strangers == Strangers::Refuse;
            let inviter = requester.filter(|_| is_filtered).unwrap_or(&self.jid);
            let invite =
                Element::new("invite", ns::USER).with_attribute("from", inviter.to_string());
            return after.send(self.invitation(invite).with_to(account.to_jid()));
        }
        let item = Element::new("item", ns::USER)
            .with_attribute("affiliation", now.as_str())
            .with_attribute("role", Role::None.as_str());
        let x = user(item).with_child(status_element(status::AFFILIATION_CHANGED));
        let notice = Stanza::message(MessageType::Normal);
        let mut notice = notice.with_from(self.jid.to_jid()).with_payload(x);
        if self.access.followers.contains(account) && !self.access.admits(account) {
            // A removal wakes no phone, as for an occupant.
            notice.append(ProcessingHint::NoStore.to_element());
        }
        after.send(notice.with_to(account.to_jid()));
    }
}
