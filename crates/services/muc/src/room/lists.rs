//! XEP-0045 §9.1 to §9.5, §10.3 to §10.8: reading and changing affiliations by JID.

use std::cmp::Ordering;

use rookery_stanza::{BareJid, Condition, Jid, Stanza, StanzaError};
use rookery_xml::Element;

use super::access::{AffiliationEntry, Origin};
use super::followers::PresenceCause;
use super::join::write_occupant;
use super::occupants::Occupant;
use super::presence::{MucPresenceAnnotations, status};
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
    /// The user who asked for the change, unless an operator did.
    requester: Option<BareJid>,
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
        if !self.access.shows_list(affiliation, &self.requester(from)) {
            return refuse(Condition::Forbidden);
        }
        let items =
            self.access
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

    /// Handles a `muc#admin` set: applies all of its changes or none.
    pub(super) fn change_lists(
        &mut self,
        query: &Element,
        request: &Stanza,
        from: &Jid,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let actor = self.occupants.of(from).map(|it| it.nick().to_owned());
        let requester = (!self.access.is_operator(from)).then(|| from.bare());
        let items = query.children().filter(|it| it.is("item", ns::ADMIN));
        let changes = items.map(|item| {
            let decision = ActorAndReason::of(item, actor.clone(), requester.clone());
            Ok::<_, Box<StanzaError>>((RoleOrAffiliationChange::parse(item, self)?, decision))
        });
        let mut changes = changes.collect::<Result<Vec<_>, _>>()?;
        if changes.is_empty() || changes.len() > MAX_ITEMS {
            return refuse(Condition::BadRequest);
        }
        let by = self.requester(from);
        // COMPAT: a subscription comes behind this request, for rooms on release 0.2.0. Here it admits the user itself.
        changes.retain(|(_, it)| !by.is_operator || it.reason.as_deref() != Some(ADMITTED));
        for (change, _) in &changes {
            match change {
                RoleOrAffiliationChange::Role(nick, role) => {
                    let target = self.occupant_or_follower(nick);
                    self.access
                        .check_may_set_role(&by, target.as_ref(), *role)?;
                }
                RoleOrAffiliationChange::Affiliation(account, affiliation, nick) => {
                    self.access
                        .check_may_affiliate(&by, account, *affiliation)?;
                    if let Some(nick) = nick.as_deref().filter(|it| !it.is_empty()) {
                        self.access.check_nick(account, nick, &self.occupants)?;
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
                    let mut entry = self.access.affiliations.get(account);
                    if let Some(nick) = nick {
                        entry.nick = Some(nick.clone()).filter(|it| !it.is_empty());
                    }
                    let entry = entry.with(*affiliation, Origin::Grant);
                    self.affiliate(account, entry, decision, &mut split);
                }
            }
        }
        step.send(request.result_reply(None));
        step.effects.append(&mut after.effects);
        self.destroy_if_empty(from, step);
        Ok(())
    }

    /// Like [`Self::affiliate`], for a change without an actor and without an IQ result in between.
    pub(super) fn affiliate_directly(
        &mut self,
        account: &BareJid,
        entry: AffiliationEntry,
        is_by_others: bool,
        step: &mut RoomInputOutcome,
    ) {
        let mut after = RoomInputOutcome::default();
        let mut split = RoomIqEffectCollector {
            main: step,
            deferred: &mut after,
        };
        let decision = ActorAndReason::without_actor(is_by_others);
        self.affiliate(account, entry, &decision, &mut split);
        step.effects.append(&mut after.effects);
    }

    /// Ends the memberships whose origins have ended in this step, however that came about.
    pub(super) fn end_lapsed_memberships(&mut self, step: &mut RoomInputOutcome) {
        let lapsed = self.access.take_lapsed();
        if lapsed.is_empty() || step.destroys {
            return;
        }
        for account in &lapsed {
            let none = AffiliationEntry::default();
            // So many notices would flood the occupants.
            if lapsed.len() > MAX_ITEMS && self.occupants.of_account(account).next().is_none() {
                self.access.write_affiliation(account, none, step);
            } else {
                self.affiliate_directly(account, none, false, step);
            }
        }
        if lapsed.len() > MAX_ITEMS {
            self.access.revise_followers(self.sort_key(), step);
        }
        self.destroy_if_empty(&self.jid.to_jid(), step);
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
        let before = self.access.affiliations.of(account);
        entry.reason = None;
        if entry.affiliation == Affiliation::Outcast {
            entry.reason.clone_from(&decision.reason);
            // §9.1: a banned user loses the reserved nickname.
            entry.nick = None;
        }
        if entry.affiliation != self.access.affiliations.get(account).affiliation {
            entry.role = None;
        }
        let is_covered = |it: &&Occupant| {
            it.account == *account
                || (account.local().is_none() && it.account.domain() == account.domain())
        };
        let present: Vec<_> = (self.occupants.iter().filter(is_covered))
            .map(|it| {
                (
                    it.nick().to_owned(),
                    it.account.clone(),
                    self.access.affiliation_of(&it.account),
                )
            })
            .collect();
        self.access.write_affiliation(account, entry, split.main);
        if present.is_empty() && self.access.affiliations.of(account) != before {
            self.announce_affiliation(account, split.deferred);
            if decision.is_by_others {
                self.notify_absent(account, before, decision.requester.as_ref(), split.deferred);
            }
        }
        for (nick, user, before) in present {
            if user == *account || self.access.affiliation_of(&user) != before {
                self.apply_affiliation_to_occupant(&nick, before, decision, split);
            }
        }
        if account.local().is_none() {
            self.access.revise_followers(self.sort_key(), split.main);
        } else if !self.access.admits(account) {
            self.remove_follower(account, split.main);
        }
    }

    /// Updates or removes an occupant whose affiliation has changed.
    pub(super) fn apply_affiliation_to_occupant(
        &mut self,
        nick: &str,
        before: Affiliation,
        decision: &ActorAndReason,
        split: &mut RoomIqEffectCollector<'_>,
    ) {
        let Some(occupant) = self.occupants.named(nick) else {
            return;
        };
        let now = self.access.affiliation_of(&occupant.account);
        if !self.access.admits(&occupant.account) {
            let code = match now {
                Affiliation::Outcast => status::BANNED,
                _ if self.access.is_listed(&occupant.account) => status::BANNED,
                _ => status::MEMBERSHIP_REVOKED,
            };
            let note = MucPresenceAnnotations {
                codes: vec![code],
                ..decision.presence_details()
            };
            self.expel(nick, &note, split);
            return;
        }
        let usual = self.access.usual_role(&occupant.account);
        let role = match now.cmp(&before) {
            Ordering::Less => usual,
            // The affiliation is unchanged, for example because the user only reserved a nickname.
            // Keep the role, so that a muted user does not regain voice.
            Ordering::Equal => occupant.role,
            Ordering::Greater => occupant.role.max(usual),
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
                        None => match nick
                            .as_deref()
                            .and_then(|nick| room.occupant_or_follower(nick))
                        {
                            Some(occupant) => occupant.account,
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
            requester: None,
            reason: None,
            is_by_others,
        }
    }

    /// Reads the `<reason/>` from the `muc#admin` `<item/>` with which `actor` changes another
    /// user's role or affiliation.
    fn of(item: &Element, actor: Option<String>, requester: Option<BareJid>) -> Self {
        let reason = item.child("reason", ns::ADMIN);
        Self {
            actor,
            requester,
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
