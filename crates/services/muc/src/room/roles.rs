//! XEP-0045 §8.2 to §8.5, §9.6 to §9.8: reading and changing roles by nickname.

use rookery_stanza::{Condition, Jid, StanzaError};
use rookery_xml::Element;

use super::followers::PresenceCause;
use super::join::write_occupant;
use super::lists::ActorAndReason;
use super::occupants::Occupant;
use super::presence::{self, MucPresenceAnnotations, status};
use super::record::OccupantRecord;
use super::step::{RoomInputOutcome, RoomIqEffectCollector};
use super::{Room, refuse};
use crate::affiliation::Role;
use crate::ns;

impl Room {
    pub(super) fn occupant_or_follower(&self, nick: &str) -> Option<Occupant> {
        let absent = || self.absent_occupant(self.access.followers.named(nick)?, nick);
        self.occupants.named(nick).cloned().or_else(absent)
    }

    /// Lists the occupants with this role, for a moderator (§8.5, §9.8).
    pub(super) fn list_by_role(
        &self,
        role: Role,
        asker: &Jid,
    ) -> Result<Element, Box<StanzaError>> {
        if self.requester(asker).role != Role::Moderator {
            return refuse(Condition::Forbidden);
        }
        let items = self.occupants.clients().filter(|(it, _)| it.role == role);
        let items = items.map(|(occupant, client)| {
            let affiliation = self.access.affiliation_of(&occupant.account);
            Element::new("item", ns::ADMIN)
                .with_attribute("affiliation", affiliation.as_str())
                .with_attribute("jid", client.jid.to_string())
                .with_attribute("nick", occupant.nick().to_owned())
                .with_attribute("role", role.as_str())
        });
        let query = Element::new("query", ns::ADMIN);
        Ok(items.fold(query, Element::with_child))
    }

    /// Sets an occupant's role and broadcasts it.
    pub(super) fn set_role(
        &mut self,
        nick: &str,
        role: Role,
        reason: Option<String>,
        step: &mut RoomInputOutcome,
    ) {
        self.occupants.set_role(nick, role);
        let Some(occupant) = self.occupant_or_follower(nick) else {
            return;
        };
        if self.access.settings.messaging.is_moderated && role < Role::Moderator {
            let mut entry = self.access.affiliations.get(&occupant.account);
            let usual = self.access.usual_role(&occupant.account);
            entry.role = Some(role).filter(|role| *role != usual);
            self.access
                .write_affiliation(&occupant.account, entry, step);
        }
        for client in &occupant.clients {
            write_occupant(&occupant, client, step);
        }
        let note = MucPresenceAnnotations {
            reason,
            cause: PresenceCause::RoleOrAffiliation,
            ..MucPresenceAnnotations::default()
        };
        if let Some(client) = occupant.displayed_client() {
            self.announce(&occupant, client, &note, step);
        }
    }

    /// Removes an occupant from the room. The other occupants are told only after the requester has its IQ result.
    pub(super) fn expel(
        &mut self,
        nick: &str,
        note: &MucPresenceAnnotations,
        split: &mut RoomIqEffectCollector<'_>,
    ) -> Option<Occupant> {
        let occupant = self
            .occupants
            .remove_all(nick)
            .or_else(|| self.occupant_or_follower(nick))?;
        for client in &occupant.clients {
            split.main.remove(OccupantRecord::KIND, client.jid.as_str());
            self.revoke_join(client, self.time, split.main);
        }
        let goodbye = presence::unavailable();
        let note = MucPresenceAnnotations {
            cause: PresenceCause::Expulsion,
            ..note.clone()
        };
        self.announce_leaving(&occupant, &goodbye, &note, split);
        if occupant.clients.is_empty() {
            self.publish_kick(&occupant, &note, split.main);
        }
        self.remove_follower(&occupant.account, split.main);
        Some(occupant)
    }

    /// Applies a moderator's role change. The role `None` kicks the occupant.
    pub(super) fn apply_role_change(
        &mut self,
        nick: &str,
        role: Role,
        decision: &ActorAndReason,
        split: &mut RoomIqEffectCollector<'_>,
    ) {
        if role == Role::None {
            let note = MucPresenceAnnotations {
                codes: vec![status::KICKED],
                ..decision.presence_details()
            };
            if let Some(Occupant { account, .. }) = self.expel(nick, &note, split) {
                // A kick ends a granted voice, but not a mute.
                let mut entry = self.access.affiliations.get(&account);
                if entry.role.take_if(|it| *it > Role::Visitor).is_some() {
                    self.access.write_affiliation(&account, entry, split.main);
                }
            }
            return;
        }
        let mut rest = RoomInputOutcome::default();
        self.set_role(nick, role, decision.reason.clone(), &mut rest);
        split.main.records.append(&mut rest.records);
        split.deferred.effects.append(&mut rest.effects);
    }
}
