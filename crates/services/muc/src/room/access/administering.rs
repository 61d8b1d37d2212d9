//! Decides who may change the roles and affiliations of others.

use std::borrow::Borrow;

use rookery_stanza::{BareJid, Condition, StanzaError};

use super::{Access, Requester};
use crate::affiliation::{Affiliation, Role};
use crate::room::occupants::Occupant;
use crate::room::settings::AdminAndOwnerLists;
use crate::room::{StanzaHandlingResult, refuse};

impl Access {
    /// Checks whether `by` may give `account` this affiliation.
    pub(in crate::room) fn check_may_affiliate(
        &self,
        by: &Requester,
        account: &BareJid,
        affiliation: Affiliation,
    ) -> StanzaHandlingResult {
        let (own, other) = (by.affiliation, self.affiliations.of(account));
        if own < Affiliation::Admin {
            return refuse(Condition::Forbidden);
        }
        if affiliation == Affiliation::Outcast {
            if *account == by.account {
                return refuse(Condition::Conflict); // §9.1
            }
            if (own != Affiliation::Owner && other >= Affiliation::Admin)
                || self.owns_by_office(account)
            {
                return refuse(Condition::NotAllowed); // §9.1
            }
        }
        if own != Affiliation::Owner && affiliation.max(other) >= Affiliation::Admin {
            return refuse(Condition::Forbidden); // §10.5, §10.8
        }
        let owners = || self.affiliations.with_affiliation(Affiliation::Owner);
        if other == Affiliation::Owner && affiliation != other && owners().count() == 1 {
            return refuse(Condition::Conflict); // §10.4
        }
        if affiliation != Affiliation::None {
            return self.check_has_space([account]);
        }
        if other == Affiliation::Member && self.affiliations.get(account).affiliation == affiliation
        {
            let text = "the user's whole domain is a member; ban the user instead";
            return Err(StanzaError::new(Condition::NotAllowed)
                .with_text(text)
                .into());
        }
        Ok(())
    }

    /// Works out the affiliation changes from the admin and owner lists in a configuration form.
    /// Each submitted list replaces the current one (§10.5, §10.8).
    pub(in crate::room) fn affiliation_changes(
        &self,
        people: &AdminAndOwnerLists,
    ) -> Result<Vec<(BareJid, Affiliation)>, Box<StanzaError>> {
        let mut changes = Vec::new();
        let lists = [
            (&people.owners, Affiliation::Owner),
            (&people.admins, Affiliation::Admin),
        ];
        if people.owners.as_ref().is_some_and(Vec::is_empty) {
            return refuse(Condition::Conflict); // §10.4
        }
        for (list, affiliation) in lists {
            let Some(list) = list else { continue };
            let new = list
                .iter()
                .filter(|it| self.affiliations.of(it) != affiliation);
            for account in new {
                if self.affiliations.of(account) == Affiliation::Owner && people.owners.is_none() {
                    continue; // An owner already has an admin's privileges.
                }
                changes.push((account.clone(), affiliation));
            }
            let former = self.affiliations.with_affiliation(affiliation);
            let former = former.filter(|(account, _)| !list.contains(account));
            // A domain as a member would admit all its users.
            let lower = |it: &BareJid| {
                it.local()
                    .map_or(Affiliation::None, |_| Affiliation::Member)
            };
            changes.extend(former.map(|(account, _)| (account.clone(), lower(account))));
        }
        // An account on both lists is an owner.
        let owners = people.owners.clone().unwrap_or_default();
        changes.retain(|(account, affiliation)| {
            *affiliation == Affiliation::Owner || !owners.contains(account)
        });
        self.check_has_space(changes.iter().map(|(it, _)| it))?;
        Ok(changes)
    }

    /// Checks that entries for these accounts stay within `muc.max_affiliations`.
    pub(in crate::room) fn check_has_space(
        &self,
        accounts: impl IntoIterator<Item = impl Borrow<BareJid>>,
    ) -> StanzaHandlingResult {
        let accounts = accounts.into_iter();
        let added = accounts
            .filter(|it| !self.affiliations.has(it.borrow()))
            .count();
        let limit = self.shared.config.get().max_affiliations;
        if added > 0 && self.affiliations.len() + added > limit {
            return refuse(Condition::ResourceConstraint);
        }
        Ok(())
    }

    /// Checks whether `by` may give an occupant or an absent follower this role.
    pub(in crate::room) fn check_may_set_role(
        &self,
        by: &Requester,
        target: Option<&Occupant>,
        role: Role,
    ) -> StanzaHandlingResult {
        if by.role != Role::Moderator && !by.is_operator {
            return refuse(Condition::Forbidden);
        }
        let Some(target) = target else {
            return refuse(Condition::ItemNotFound);
        };
        let (own, other) = (by.affiliation, self.affiliation_of(&target.account));
        let is_storable = self.settings.messaging.is_moderated && role < Role::Moderator;
        if target.clients.is_empty() && role != Role::None && !is_storable {
            return refuse(Condition::NotAcceptable);
        }
        let is_admin = own >= Affiliation::Admin;
        match role {
            // Nobody may kick a user with a higher affiliation (§8.2), and only an admin may kick a
            // moderator (§5.1.3).
            Role::None if other > own || (target.role == Role::Moderator && !is_admin) => {
                refuse(Condition::NotAllowed)
            }
            // §9.6: only admins and owners may grant the moderator role.
            Role::Moderator if !is_admin => refuse(Condition::Forbidden),
            Role::None | Role::Moderator => Ok(()),
            // §8.4, §9.7: admins and owners cannot be demoted.
            _ if role < target.role && other >= Affiliation::Admin => refuse(Condition::NotAllowed),
            _ if target.role == Role::Moderator && !is_admin => refuse(Condition::Forbidden),
            // §8.4: voice cannot be revoked from an equal or higher affiliation.
            Role::Visitor if other >= own && role < target.role => refuse(Condition::NotAllowed),
            _ => Ok(()),
        }
    }
}
