//! XEP-0045 §9.1 to §9.5, §10.3 to §10.8: reading and changing affiliations by JID.

use rookery_stanza::{BareJid, Condition, Jid, Stanza, StanzaError};
use rookery_storage::removal;
use rookery_xml::Element;

use super::affiliations::AffiliationEntry;
use super::followers::PresenceCause;
use super::join::write_occupant;
use super::occupants::Occupant;
use super::presence::{MucPresenceAnnotations, status};
use super::record::AffiliationRecord;
use super::step::{RoomInputOutcome, RoomIqEffectCollector};
use super::{Room, StanzaHandlingResult, refuse};
use crate::affiliation::{ADMITTED, Affiliation, Role};
use crate::ns;

/// Maximum number of `<item/>` elements in one `muc#admin` request.
const MAX_ITEMS: usize = 500;

/// Who made a role or affiliation change (`<actor/>`), and why (`<reason/>`).
#[derive(Clone, Debug)]
pub(super) struct ActorAndReason {
    /// The nickname of the occupant who made the change.
    actor: Option<String>,
    pub(super) reason: Option<String>,
    /// Whether someone other than the affected user made the change. If so, that user is notified even when absent.
    is_by_others: bool,
}

/// The change that one `<item/>` requests.
#[derive(Clone, Debug)]
enum RoleOrAffiliationChange {
    Role(String, Role),
    Affiliation(BareJid, Affiliation, Option<String>),
}

impl Room {
    /// Handles a `muc#admin` get: lists the users with a role or affiliation.
    pub(super) fn list(&self, query: &Element, from: &Jid) -> Result<Element, Box<StanzaError>> {
        let Some(item) = query.child("item", ns::ADMIN) else {
            return refuse(Condition::BadRequest);
        };
        if let Some(role) = item.attribute("role").and_then(Role::from_name) {
            return self.list_by_role(role, from);
        }
        let affiliation = item
            .attribute("affiliation")
            .and_then(Affiliation::from_name);
        let Some(affiliation) = affiliation else {
            return refuse(Condition::BadRequest);
        };
        if !self.may_see_list(affiliation, from) {
            return refuse(Condition::Forbidden);
        }
        let items = self
            .affiliations
            .with_affiliation(affiliation)
            .map(|(account, entry)| {
                let mut item = Element::new("item", ns::ADMIN)
                    .with_attribute("affiliation", affiliation.as_str())
                    .with_attribute("jid", account.to_string());
                let present = self.occupants.of_account(account).next();
                let nick = entry.nick.as_deref().or(present.map(Occupant::nick));
                if let Some(nick) = nick.filter(|_| affiliation != Affiliation::Outcast) {
                    item.set_attribute("nick", nick.to_owned());
                }
                if let Some(reason) = &entry.reason {
                    item.push(Element::new("reason", ns::ADMIN).with_text(reason));
                }
                item
            });
        let query = Element::new("query", ns::ADMIN);
        Ok(items.fold(query, Element::with_child))
    }

    /// Whether the user may see the list for this affiliation (§9.5, §10.5, §10.8).
    fn may_see_list(&self, affiliation: Affiliation, from: &Jid) -> bool {
        let own = self.affiliation(from);
        let visibility = &self.settings.visibility;
        let is_shown = visibility.shows_jids
            && self.has_occupant_access(from)
            && (own >= Affiliation::Member
                || visibility.member_list_roles.contains(&self.role(from)));
        match affiliation {
            Affiliation::Outcast | Affiliation::None => own >= Affiliation::Admin,
            Affiliation::Member => own >= Affiliation::Admin || is_shown,
            Affiliation::Admin | Affiliation::Owner => own == Affiliation::Owner || is_shown,
        }
    }

    /// Handles a `muc#admin` set: applies all of its changes or none.
    pub(super) fn change_lists(
        &mut self,
        query: &Element,
        request: &Stanza,
        from: &Jid,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let actor = self.occupants.of(from).map(|it| it.nick().to_owned());
        let items = query.children().filter(|it| it.is("item", ns::ADMIN));
        let changes = items.map(|item| {
            let decision = ActorAndReason::of(item, actor.clone());
            Ok::<_, Box<StanzaError>>((RoleOrAffiliationChange::parse(item, self)?, decision))
        });
        let changes = changes.collect::<Result<Vec<_>, _>>()?;
        if changes.is_empty() || changes.len() > MAX_ITEMS {
            return refuse(Condition::BadRequest);
        }
        for (change, _) in &changes {
            match change {
                RoleOrAffiliationChange::Role(nick, role) => {
                    self.may_set_role(from, nick, *role)?;
                }
                RoleOrAffiliationChange::Affiliation(account, affiliation, nick) => {
                    self.may_affiliate(&from.bare(), account, *affiliation)?;
                    if let Some(nick) = nick.as_deref().filter(|it| !it.is_empty()) {
                        self.check_nick_available(account, nick)?;
                    }
                }
            }
        }
        let mut after = RoomInputOutcome::default();
        let mut split = RoomIqEffectCollector {
            main: step,
            deferred: &mut after,
        };
        for (change, decision) in &changes {
            match change {
                RoleOrAffiliationChange::Role(nick, role) => {
                    self.apply_role_change(nick, *role, decision, &mut split);
                }
                RoleOrAffiliationChange::Affiliation(account, affiliation, nick) => {
                    let mut entry = self.affiliations.get(account);
                    if let Some(nick) = nick {
                        entry.nick = Some(nick.clone()).filter(|it| !it.is_empty());
                    }
                    entry.affiliation = *affiliation;
                    self.affiliate(account, entry, decision, &mut split);
                }
            }
        }
        step.send(request.result_reply(None));
        step.effects.append(&mut after.effects);
        self.destroy_if_empty(from, step);
        Ok(())
    }

    /// Checks whether `from` may give `account` this affiliation.
    pub(super) fn may_affiliate(
        &self,
        from: &BareJid,
        account: &BareJid,
        affiliation: Affiliation,
    ) -> StanzaHandlingResult {
        let (own, other) = (
            self.affiliation(from.as_jid()),
            self.affiliations.of(account),
        );
        if own < Affiliation::Admin {
            return refuse(Condition::Forbidden);
        }
        if affiliation == Affiliation::Outcast {
            if account == from {
                return refuse(Condition::Conflict); // §9.1
            }
            if own != Affiliation::Owner && other >= Affiliation::Admin {
                return refuse(Condition::NotAllowed); // §9.1
            }
        }
        if own != Affiliation::Owner && affiliation.max(other) >= Affiliation::Admin {
            return refuse(Condition::Forbidden); // §10.5, §10.8
        }
        let is_last = self
            .affiliations
            .with_affiliation(Affiliation::Owner)
            .count()
            == 1;
        if other == Affiliation::Owner && affiliation != Affiliation::Owner && is_last {
            return refuse(Condition::Conflict); // §10.4
        }
        if self.affiliations.len() >= self.shared_config.config.get().max_affiliations
            && other == Affiliation::None
        {
            return refuse(Condition::ResourceConstraint);
        }
        Ok(())
    }

    /// Sets an account's affiliation. If the account is in the room, also updates its role or
    /// removes it from the room.
    pub(super) fn affiliate(
        &mut self,
        account: &BareJid,
        mut entry: AffiliationEntry,
        decision: &ActorAndReason,
        split: &mut RoomIqEffectCollector<'_>,
    ) {
        let before = self.affiliations.of(account);
        entry.reason = decision.reason.clone().filter(|it| it == ADMITTED);
        if entry.affiliation == Affiliation::Outcast {
            entry.reason.clone_from(&decision.reason);
            // §9.1: a banned user loses the reserved nickname.
            entry.nick = None;
        }
        if entry.affiliation != before {
            entry.role = None;
        }
        self.write_affiliation(account, entry, split.main);
        let present = self.occupants.iter();
        let present = present.filter(|it| {
            it.account == *account
                || (account.local().is_none() && it.account.domain() == account.domain())
        });
        let present: Vec<String> = present.map(|it| it.nick().to_owned()).collect();
        if present.is_empty() && self.affiliations.of(account) != before {
            self.announce_affiliation(account, split.deferred);
            if decision.is_by_others {
                self.notify_absent(account, before, split.deferred);
            }
        }
        for nick in present {
            self.apply_affiliation_to_occupant(&nick, before, decision, split);
        }
        if account.local().is_none() {
            self.remove_excluded_followers(split.main);
        } else if !self.may_follow(account) {
            self.remove_follower(account, split.main);
        }
    }

    /// Updates or removes an occupant whose affiliation has changed.
    fn apply_affiliation_to_occupant(
        &mut self,
        nick: &str,
        before: Affiliation,
        decision: &ActorAndReason,
        split: &mut RoomIqEffectCollector<'_>,
    ) {
        let Some(occupant) = self.occupants.named(nick) else {
            return;
        };
        let now = self.affiliations.of(&occupant.account);
        let code = match now {
            Affiliation::Outcast => Some(status::BANNED),
            Affiliation::None if self.settings.access.is_members_only => {
                Some(status::MEMBERSHIP_REVOKED)
            }
            _ => None,
        };
        if let Some(code) = code {
            let note = MucPresenceAnnotations {
                codes: vec![code],
                ..decision.presence_details()
            };
            self.expel(nick, &note, split);
            return;
        }
        let usual = now.initial_role(self.settings.messaging.mutes_guests());
        let is_demoted = before >= Affiliation::Admin && now < Affiliation::Admin;
        let role = if is_demoted {
            usual
        } else if now == before {
            // The affiliation is unchanged, for example because the user only reserved a nickname.
            // Keep the role, so that a muted user does not regain voice.
            occupant.role
        } else {
            occupant.role.max(usual)
        };
        let mut rest = RoomInputOutcome::default();
        self.occupants.set_role(nick, role);
        if let Some(occupant) = self.occupants.named(nick) {
            for client in &occupant.clients {
                write_occupant(occupant, client, &mut rest);
            }
            let note = MucPresenceAnnotations {
                reason: decision.reason.clone(),
                cause: PresenceCause::RoleOrAffiliation,
                ..MucPresenceAnnotations::default()
            };
            if let Some(client) = occupant.displayed_client() {
                self.announce(occupant, client, &note, &mut rest);
            }
        }
        split.main.records.append(&mut rest.records);
        split.deferred.effects.append(&mut rest.effects);
    }

    pub(super) fn write_affiliation(
        &mut self,
        account: &BareJid,
        entry: AffiliationEntry,
        step: &mut RoomInputOutcome,
    ) {
        let kind = AffiliationRecord::KIND;
        if entry == AffiliationEntry::default() {
            step.remove(kind, account.as_str());
        } else {
            let found_by = vec![removal::account_search_term(account)];
            step.put_with(
                kind,
                account.as_str(),
                &AffiliationRecord::of(&entry),
                found_by,
            );
        }
        self.affiliations.put(account, entry);
    }
}

// === impl RoleOrAffiliationChange ===

impl RoleOrAffiliationChange {
    fn parse(item: &Element, room: &Room) -> Result<Self, Box<StanzaError>> {
        let nick = item.attribute("nick").map(str::to_owned);
        Ok(
            match (item.attribute("role"), item.attribute("affiliation")) {
                (Some(role), None) => {
                    let (Some(role), Some(nick)) = (Role::from_name(role), nick) else {
                        return refuse(Condition::BadRequest);
                    };
                    RoleOrAffiliationChange::Role(nick, role)
                }
                (None, Some(affiliation)) => {
                    let Some(affiliation) = Affiliation::from_name(affiliation) else {
                        return refuse(Condition::BadRequest);
                    };
                    let account = match item.attribute("jid") {
                        Some(jid) => match Jid::parse(jid) {
                            Ok(jid) => jid.bare(),
                            Err(_) => return refuse(Condition::JidMalformed),
                        },
                        // Some clients identify the user by nickname instead of by JID.
                        None => match nick.as_deref().and_then(|nick| room.occupants.named(nick)) {
                            Some(occupant) => occupant.account.clone(),
                            None => return refuse(Condition::BadRequest),
                        },
                    };
                    let nick = nick.filter(|_| item.attribute("jid").is_some());
                    RoleOrAffiliationChange::Affiliation(account, affiliation, nick)
                }
                // §17.4, rule 4: an item must have either a role or an affiliation, but not both.
                _ => return refuse(Condition::BadRequest),
            },
        )
    }
}

// === impl ActorAndReason ===

impl ActorAndReason {
    /// Creates the details for a role or affiliation change that has no `<actor/>` or `<reason/>`.
    pub(super) fn without_actor(is_by_others: bool) -> Self {
        Self {
            actor: None,
            reason: None,
            is_by_others,
        }
    }

    /// Reads the `<reason/>` from the `muc#admin` `<item/>` with which `actor` changes another
    /// user's role or affiliation.
    fn of(item: &Element, actor: Option<String>) -> Self {
        let reason = item.child("reason", ns::ADMIN);
        Self {
            actor,
            reason: reason.map(|it| it.text().into_owned()),
            is_by_others: true,
        }
    }

    /// Returns the `<actor/>` and `<reason/>` to put in the presence that announces the change.
    pub(super) fn presence_details(&self) -> MucPresenceAnnotations {
        MucPresenceAnnotations {
            actor: self.actor.clone(),
            reason: self.reason.clone(),
            ..MucPresenceAnnotations::default()
        }
    }
}
