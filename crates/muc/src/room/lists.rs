//! XEP-0045 §9.1 to §9.5, §10.3 to §10.8: affiliations, given and taken by address.

use rookery_stanza::{BareJid, Condition, Jid, Stanza, StanzaError};
use rookery_storage::removal;
use rookery_xml::Element;

use super::affiliations::Affiliated;
use super::join::write_occupant;
use super::occupants::Occupant;
use super::presence::{Note, status};
use super::record::AffiliationRecord;
use super::step::Step;
use super::{Refused, Room, refuse};
use crate::affiliation::{Affiliation, Role};
use crate::ns;

/// The most items of one request.
const MOST_ITEMS: usize = 500;

/// Who wants something for somebody, and why.
#[derive(Clone, Debug)]
pub(super) struct Decision {
    /// The nickname of who wants it.
    actor: Option<String>,
    pub(super) reason: Option<String>,
    /// It is somebody else: whoever is not there is told.
    is_by_others: bool,
}

/// What an `<item/>` of a request asks for.
#[derive(Clone, Debug)]
enum Change {
    Role(String, Role),
    Affiliation(BareJid, Affiliation, Option<String>),
}

impl Room {
    /// A request in the namespace `muc#admin`: which people are on a list.
    pub(super) fn list(&self, query: &Element, from: &Jid) -> Result<Element, Box<StanzaError>> {
        let Some(item) = query.child("item", ns::ADMIN) else {
            return refuse(Condition::BadRequest);
        };
        if let Some(role) = item.attribute("role").and_then(Role::from_name) {
            return self.with_role(role, from);
        }
        let affiliation = item
            .attribute("affiliation")
            .and_then(Affiliation::from_name);
        let Some(affiliation) = affiliation else {
            return refuse(Condition::BadRequest);
        };
        if !self.may_see(affiliation, from) {
            return refuse(Condition::Forbidden);
        }
        let items = self.affiliations.with(affiliation).map(|(account, entry)| {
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

    /// Who may see a list (§9.5, §10.5, §10.8).
    fn may_see(&self, affiliation: Affiliation, from: &Jid) -> bool {
        let own = self.affiliation(from);
        let visibility = &self.settings.visibility;
        let is_shown = visibility.shows_jids
            && self.is_insider(from)
            && (own >= Affiliation::Member || visibility.see_members.contains(&self.role(from)));
        match affiliation {
            Affiliation::Outcast | Affiliation::None => own >= Affiliation::Admin,
            Affiliation::Member => own >= Affiliation::Admin || is_shown,
            Affiliation::Admin | Affiliation::Owner => own == Affiliation::Owner || is_shown,
        }
    }

    /// A request in the namespace `muc#admin`: changes, all or none.
    pub(super) fn change_lists(
        &mut self,
        query: &Element,
        request: &Stanza,
        from: &Jid,
        step: &mut Step,
    ) -> Refused {
        let actor = self.occupants.of(from).map(|it| it.nick().to_owned());
        let items = query.children().filter(|it| it.is("item", ns::ADMIN));
        let changes = items.map(|item| {
            let decision = Decision::of(item, actor.clone());
            Ok::<_, Box<StanzaError>>((Change::parse(item, self)?, decision))
        });
        let changes = changes.collect::<Result<Vec<_>, _>>()?;
        if changes.is_empty() || changes.len() > MOST_ITEMS {
            return refuse(Condition::BadRequest);
        }
        for (change, _) in &changes {
            match change {
                Change::Role(nick, role) => self.may_give_role(from, nick, *role)?,
                Change::Affiliation(account, affiliation, nick) => {
                    self.may_affiliate(&from.bare(), account, *affiliation)?;
                    if let Some(nick) = nick.as_deref().filter(|it| !it.is_empty()) {
                        self.claim(account, nick)?;
                    }
                }
            }
        }
        let mut after = Step::default();
        for (change, decision) in &changes {
            match change {
                Change::Role(nick, role) => {
                    self.decide_role((nick, *role), decision, (step, &mut after));
                }
                Change::Affiliation(account, affiliation, nick) => {
                    let mut entry = self.affiliations.get(account);
                    if let Some(nick) = nick {
                        entry.nick = Some(nick.clone()).filter(|it| !it.is_empty());
                    }
                    entry.affiliation = *affiliation;
                    self.affiliate(account, entry, decision, (step, &mut after));
                }
            }
        }
        step.send(request.result_reply(None));
        step.then.append(&mut after.then);
        self.end_if_empty(from, step);
        Ok(())
    }

    /// Whether somebody may give an account an affiliation.
    pub(super) fn may_affiliate(
        &self,
        from: &BareJid,
        account: &BareJid,
        affiliation: Affiliation,
    ) -> Refused {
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
        let is_last = self.affiliations.with(Affiliation::Owner).count() == 1;
        if other == Affiliation::Owner && affiliation != Affiliation::Owner && is_last {
            return refuse(Condition::Conflict); // §10.4
        }
        if self.affiliations.len() >= self.rules.config.get().most_affiliations
            && other == Affiliation::None
        {
            return refuse(Condition::ResourceConstraint);
        }
        Ok(())
    }

    /// Gives an account an affiliation, with what follows for it in the room.
    pub(super) fn affiliate(
        &mut self,
        account: &BareJid,
        mut entry: Affiliated,
        decision: &Decision,
        (step, after): (&mut Step, &mut Step),
    ) {
        let before = self.affiliations.of(account);
        entry.reason = None;
        if entry.affiliation == Affiliation::Outcast {
            entry.reason.clone_from(&decision.reason);
            // §9.1
            entry.nick = None;
        }
        if entry.affiliation != before {
            entry.role = None;
        }
        self.write_affiliation(account, entry, step);
        let present = self.occupants.iter();
        let present = present.filter(|it| {
            it.account == *account
                || (account.local().is_none() && it.account.domain() == account.domain())
        });
        let present: Vec<String> = present.map(|it| it.nick().to_owned()).collect();
        if present.is_empty() && self.affiliations.of(account) != before {
            self.announce_affiliation(account, after);
            if decision.is_by_others {
                self.notify_absent(account, before, after);
            }
        }
        for nick in present {
            self.follow(&nick, before, decision, (step, after));
        }
    }

    /// The affiliation of an occupant has changed.
    fn follow(
        &mut self,
        nick: &str,
        before: Affiliation,
        decision: &Decision,
        (step, after): (&mut Step, &mut Step),
    ) {
        let Some(occupant) = self.occupants.named(nick) else {
            return;
        };
        let now = self.affiliations.of(&occupant.account);
        let code = match now {
            Affiliation::Outcast => Some(status::BANNED),
            Affiliation::None if self.settings.access.is_members_only => Some(status::NO_MEMBER),
            _ => None,
        };
        if let Some(code) = code {
            let note = Note {
                codes: vec![code],
                ..decision.note()
            };
            self.expel(nick, &note, (step, after));
            return;
        }
        let usual = now.initial_role(self.settings.talk.is_moderated);
        let is_demoted = before >= Affiliation::Admin && now < Affiliation::Admin;
        let role = if is_demoted {
            usual
        } else if now == before {
            // Reserving a nickname does not give back the voice that a moderator took.
            occupant.role
        } else {
            occupant.role.max(usual)
        };
        let mut rest = Step::default();
        self.occupants.set_role(nick, role);
        if let Some(occupant) = self.occupants.named(nick) {
            for client in &occupant.clients {
                write_occupant(occupant, client, &mut rest);
            }
            let note = Note {
                reason: decision.reason.clone(),
                ..Note::default()
            };
            if let Some(client) = occupant.shown() {
                self.announce(occupant, client, &note, &mut rest);
            }
        }
        step.records.append(&mut rest.records);
        after.then.append(&mut rest.then);
    }

    pub(super) fn write_affiliation(
        &mut self,
        account: &BareJid,
        entry: Affiliated,
        step: &mut Step,
    ) {
        let kind = AffiliationRecord::KIND;
        if entry == Affiliated::default() {
            step.remove(kind, account.as_str());
        } else {
            let found_by = vec![removal::about(account)];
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

// === impl Change ===

impl Change {
    fn parse(item: &Element, room: &Room) -> Result<Self, Box<StanzaError>> {
        let nick = item.attribute("nick").map(str::to_owned);
        Ok(
            match (item.attribute("role"), item.attribute("affiliation")) {
                (Some(role), None) => {
                    let (Some(role), Some(nick)) = (Role::from_name(role), nick) else {
                        return refuse(Condition::BadRequest);
                    };
                    Change::Role(nick, role)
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
                        // Some clients name the occupant.
                        None => match nick.as_deref().and_then(|nick| room.occupants.named(nick)) {
                            Some(occupant) => occupant.account.clone(),
                            None => return refuse(Condition::BadRequest),
                        },
                    };
                    let nick = nick.filter(|_| item.attribute("jid").is_some());
                    Change::Affiliation(account, affiliation, nick)
                }
                // §17.4, rule 4
                _ => return refuse(Condition::BadRequest),
            },
        )
    }
}

// === impl Decision ===

impl Decision {
    /// One that nobody is named for.
    pub(super) fn of_room(is_by_others: bool) -> Self {
        Self {
            actor: None,
            reason: None,
            is_by_others,
        }
    }

    /// What an `<item/>` of somebody else says of it.
    fn of(item: &Element, actor: Option<String>) -> Self {
        let reason = item.child("reason", ns::ADMIN);
        Self {
            actor,
            reason: reason.map(|it| it.text().into_owned()),
            is_by_others: true,
        }
    }

    /// What others are told of it.
    pub(super) fn note(&self) -> Note {
        Note {
            actor: self.actor.clone(),
            reason: self.reason.clone(),
            ..Note::default()
        }
    }
}
