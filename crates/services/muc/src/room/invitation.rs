//! XEP-0045 §7.8.2: mediated invitations and declines.

use rookery_stanza::{Condition, Jid, MessageType, Stanza};
use rookery_xml::Element;

use super::access::Origin;
use super::guest_limit::GuestEvent;
use super::occupants::Occupant;
use super::presence::user;
use super::step::RoomInputOutcome;
use super::{Room, StanzaHandlingResult, refuse};
use crate::affiliation::Affiliation;
use crate::ns;

/// Maximum number of invitations in one message.
const MAX_INVITATIONS: usize = 50;

impl Room {
    /// Handles a non-groupchat message to the room: an invitation, a decline or a form.
    pub(super) fn handle_room_message(
        &mut self,
        stanza: &Stanza,
        from: &Jid,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        if let Ok(Some(x)) = stanza.child("x", ns::USER) {
            let invitations: Vec<&Element> = x
                .children()
                .filter(|it| it.is("invite", ns::USER))
                .collect();
            if !invitations.is_empty() {
                return self.invite(stanza, from, &invitations, step);
            }
            if let Some(decline) = x.child("decline", ns::USER) {
                return self.decline(stanza, from, decline, step);
            }
        }
        if self.handle_form(stanza, from, step)? {
            return Ok(());
        }
        // XEP-0045 §17.1, rule 1: any other non-groupchat message to the room is rejected.
        refuse(Condition::BadRequest)
    }

    fn invite(
        &mut self,
        stanza: &Stanza,
        from: &Jid,
        invitations: &[&Element],
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        self.participant(from)?;
        self.access.check_may_invite(&self.requester(from))?;
        let to = invitations
            .iter()
            .map(|it| it.attribute("to").map(Jid::parse));
        let to: Option<Result<Vec<Jid>, _>> = to.collect();
        let Some(Ok(to)) = to.filter(|_| invitations.len() <= MAX_INVITATIONS) else {
            return refuse(Condition::JidMalformed);
        };
        self.screen(stanza, from, GuestEvent::Messages(to.len() as u64), step)?;
        for (to, invitation) in to.into_iter().zip(invitations) {
            let account = to.bare();
            // An invitation of a domain would make all its users members.
            let is_domain = account.local().is_none() && self.access.is_outsider(&account);
            if is_domain || self.access.affiliation_of(&account) == Affiliation::Outcast {
                return refuse(Condition::Forbidden);
            }
            if self.access.is_outsider(&account) {
                self.access.check_has_space([&account])?;
                let member = self.access.affiliations.get(&account);
                let member = member.with(Affiliation::Member, Origin::Grant);
                self.access.write_affiliation(&account, member, step);
                self.announce_affiliation(&account, step);
            }
            let mut invite = (*invitation)
                .clone()
                .with_attribute("from", from.to_string());
            invite.remove_attribute("to");
            // COMPAT: Prosody and ejabberd add these for clients that know only XEP-0249, or only the body.
            let mut direct = Element::new("x", "jabber:x:conference")
                .with_attribute("jid", self.jid.to_string());
            let mut text = format!("{} invites you to the room {}", from.bare_str(), self.jid);
            if let Some(reason) = invite
                .child("reason", ns::USER)
                .map(Element::text)
                .filter(|it| !it.is_empty())
            {
                text = format!("{text} ({reason})");
                direct.set_attribute("reason", reason.into_owned());
            }
            if let Some(password) = &self.access.settings.access.password {
                direct.set_attribute("password", password.clone());
            }
            let body = Element::new("body", rookery_stanza::ns::CLIENT).with_text(text);
            let invitation = self
                .invitation(invite)
                .with_payload(direct)
                .with_payload(body);
            let mut invitation = invitation.with_to(to);
            invitation.id.clone_from(&stanza.id);
            step.send(invitation);
        }
        Ok(())
    }

    /// Builds the invitation message that carries `invite`, and the room's password if it has one.
    pub(super) fn invitation(&self, invite: Element) -> Stanza {
        let mut x = user(invite);
        if let Some(password) = &self.access.settings.access.password {
            x.push(Element::new("password", ns::USER).with_text(password));
        }
        Stanza::message(MessageType::Normal)
            .with_from(self.jid.to_jid())
            .with_payload(x)
    }

    /// Forwards a decline to the inviter.
    fn decline(
        &mut self,
        stanza: &Stanza,
        from: &Jid,
        decline: &Element,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let Some(Ok(inviter)) = decline.attribute("to").map(Jid::parse) else {
            return refuse(Condition::JidMalformed);
        };
        // An invitee is no outsider. Others could send their text to a closed room, and use up its guests' limit.
        if self.access.limits().guest_burst > 0 && self.access.is_outsider(&from.bare()) {
            return refuse(Condition::Forbidden);
        }
        self.screen(stanza, from, GuestEvent::Messages(1), step)?;
        let mut decline = decline
            .clone()
            .with_attribute("from", from.bare().to_string());
        decline.remove_attribute("to");
        let message = Stanza::message(MessageType::Normal).with_from(self.jid.to_jid());
        let mut message = message.with_payload(user(decline));
        message.id.clone_from(&stanza.id);
        // The room relays to nobody who cannot have sent an invitation. An error would reveal who belongs to the room.
        let account = inviter.bare();
        if account == self.jid {
            let named = self.occupants.named(inviter.resource().unwrap_or_default());
            step.fan_out(message, named.map(Occupant::jids).unwrap_or_default());
        } else if self.occupants.of_account(&account).next().is_some()
            || self.access.notifies(self.requester(&inviter))
        {
            step.send(message.with_to(inviter));
        }
        Ok(())
    }
}
