//! XEP-0045 §7.8.2: mediated invitations and declines.

use rookery_stanza::{Condition, Jid, MessageType, Stanza};
use rookery_xml::Element;

use super::affiliations::AffiliationEntry;
use super::presence::user;
use super::step::RoomInputOutcome;
use super::{Room, StanzaHandlingResult, refuse};
use crate::affiliation::{Affiliation, Role};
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
        let inviter = self.participant(from)?;
        let affiliation = self.affiliations.of(&inviter.account);
        let access = &self.settings.access;
        // §9.5: an invitation to a members-only room grants membership.
        let may_add = affiliation >= Affiliation::Admin
            || (access.members_invite && affiliation >= Affiliation::Member);
        if (access.is_members_only && !may_add) || inviter.role < Role::Participant {
            return refuse(Condition::Forbidden);
        }
        let to = invitations
            .iter()
            .map(|it| it.attribute("to").map(Jid::parse));
        let to: Option<Result<Vec<Jid>, _>> = to.collect();
        let Some(Ok(to)) = to.filter(|_| invitations.len() <= MAX_INVITATIONS) else {
            return refuse(Condition::JidMalformed);
        };
        let is_members_only = access.is_members_only;
        for (to, invitation) in to.into_iter().zip(invitations) {
            let account = to.bare();
            if self.affiliations.of(&account) == Affiliation::Outcast {
                return refuse(Condition::Forbidden);
            }
            if is_members_only && self.affiliations.of(&account) == Affiliation::None {
                if self.affiliations.len() >= self.shared_config.config.get().max_affiliations {
                    return refuse(Condition::ResourceConstraint);
                }
                let member = AffiliationEntry {
                    affiliation: Affiliation::Member,
                    ..self.affiliations.get(&account)
                };
                self.write_affiliation(&account, member, step);
                self.announce_affiliation(&account, step);
            }
            let mut invite = (*invitation)
                .clone()
                .with_attribute("from", from.to_string());
            invite.remove_attribute("to");
            let mut invitation = self.invitation(invite).with_to(to);
            invitation.id.clone_from(&stanza.id);
            step.send(invitation);
        }
        Ok(())
    }

    /// Builds the invitation message that carries `invite`, and the room's password if it has one.
    pub(super) fn invitation(&self, invite: Element) -> Stanza {
        let mut x = user(invite);
        if let Some(password) = &self.settings.access.password {
            x.push(Element::new("password", ns::USER).with_text(password));
        }
        Stanza::message(MessageType::Normal)
            .with_from(self.jid.to_jid())
            .with_payload(x)
    }

    /// Forwards a decline to the inviter.
    fn decline(
        &self,
        stanza: &Stanza,
        from: &Jid,
        decline: &Element,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let Some(Ok(inviter)) = decline.attribute("to").map(Jid::parse) else {
            return refuse(Condition::JidMalformed);
        };
        let mut decline = decline
            .clone()
            .with_attribute("from", from.bare().to_string());
        decline.remove_attribute("to");
        let message = Stanza::message(MessageType::Normal).with_from(self.jid.to_jid());
        let mut message = message.with_payload(user(decline));
        message.id.clone_from(&stanza.id);
        // Look for the inviter among the occupants, because only an occupant can have sent an invitation.
        let account = inviter.bare();
        let inviter = if account == self.jid {
            self.occupants.named(inviter.resource().unwrap_or_default())
        } else {
            self.occupants.of_account(&account).next()
        };
        // Drop the decline silently if the inviter is absent: an error would reveal whether an account is in the room.
        if let Some(inviter) = inviter {
            step.fan_out(message, inviter.jids());
        }
        Ok(())
    }
}
