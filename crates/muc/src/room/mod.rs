//! A room as a pure state machine: a stanza comes, and [`Step`] says what becomes of it. One file for each concern.
//!
//! * `join`, `nickname`, `leaving`: who is there; `presence` says so to the others;
//! * `message`, `subject`, `private_message`, `history`: what is said;
//! * `mentions`: who is away, and hears of it all the same;
//! * `invitation`, `voice`, `registration`: what people ask of a room and of its moderators;
//! * `roles`, `lists`, `configuration`: what moderators, administrators and owners do;
//! * `commands`: what is done by forms: `hats`, and `erasure` of what somebody said;
//! * `disclosure`: what users outside the room may see;
//! * `disco`, `iq`, `vcard`, `moderation`: the rest.

mod affiliation_notices;
mod affiliations;
#[cfg(test)]
mod client_tests;
#[cfg(test)]
mod command_tests;
mod commands;
mod configuration;
mod disclosure;
#[cfg(test)]
mod disclosure_tests;
mod disco;
pub(crate) mod erasure;
mod hats;
mod history;
mod invitation;
mod iq;
mod join;
mod leaving;
mod lists;
mod mentions;
mod message;
mod moderation;
mod nickname;
mod occupants;
mod presence;
mod private_message;
pub(crate) mod record;
mod registration;
mod removal;
mod roles;
mod settings;
mod step;
mod subject;
#[cfg(test)]
mod tests;
mod vcard;
mod voice;

use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac};
use rookery_delivery::Bound;
use rookery_stanza::{BareJid, Condition, Jid, Kind, PresenceType, Stanza, StanzaError};
use rookery_xml::Element;
use sha2::Sha256;

use crate::affiliation::{Affiliation, Role};
use crate::config::Config;
use crate::ns;
use affiliations::Affiliations;
pub(crate) use history::Past;
use history::{History, Wanted};
use occupants::{Occupant, Occupants};
pub use settings::Settings;
pub use step::{Append, Effect, Erasure, Moderation, Retraction, Step};
use subject::Subject;

/// What all rooms of a service have in common.
#[derive(Clone, Debug)]
pub struct Rules {
    /// The limits.
    pub config: rookery_lifecycle::Settings<Config>,
    /// Occupants' ids are made with it (XEP-0421): nobody else knows it, and it stays the same.
    pub secret: Vec<u8>,
}

/// A room.
#[derive(Debug)]
pub struct Room {
    jid: BareJid,
    rules: Arc<Rules>,
    settings: Settings,
    affiliations: Affiliations,
    subject: Option<Subject>,
    occupants: Occupants,
    history: History,
    /// Nobody but its owner enters before he has configured it (§10.1).
    is_locked: bool,
    /// The vCard, and the hash of the picture in it (XEP-0486).
    vcard: Option<vcard::Card>,
    hats: hats::Hats,
    /// Nobody has ever been here.
    is_new: bool,
    /// When a join created it, in unix milliseconds; 0 if unknown. Tells it from an earlier room of the same name.
    pub(crate) created: u64,
    /// Accounts that were removed, and are still to be forgotten.
    removed: Vec<BareJid>,
    /// How much each occupant may say soon.
    pace: message::Pace,
    /// What the store has, or is about to have, on how far the room's home has come.
    pub(crate) checkpoint: record::OccupiedRecord,
}

// === impl Room ===

impl Room {
    /// A room that somebody creates by entering it.
    pub fn new(jid: BareJid, rules: Arc<Rules>) -> Self {
        Self {
            jid,
            rules,
            settings: Settings::default(),
            affiliations: Affiliations::default(),
            subject: None,
            occupants: Occupants::default(),
            history: History::default(),
            is_locked: true,
            vcard: None,
            hats: hats::Hats::default(),
            is_new: true,
            created: 0,
            removed: Vec::new(),
            pace: message::Pace::default(),
            checkpoint: record::OccupiedRecord::default(),
        }
    }

    /// Its address.
    pub fn jid(&self) -> &BareJid {
        &self.jid
    }

    /// How many are in it.
    pub fn occupants(&self) -> usize {
        self.occupants.len()
    }

    /// The clients that are in it.
    pub fn clients(&self) -> Vec<Jid> {
        self.occupants.everybody()
    }

    /// Whether a client is there by another session than the one that has its address now.
    pub(crate) fn is_former(&self, client: &Jid, now: Bound) -> bool {
        let mut clients = self
            .occupants
            .of(client)
            .into_iter()
            .flat_map(|it| &it.clients);
        let session = clients.find(|it| it.jid == *client).map(|it| it.session);
        match now {
            Bound::Nobody => true,
            Bound::Session(id) => session.is_some_and(|session| session > 0 && session != id.0),
            Bound::Unknown => false,
        }
    }

    /// Whether it exists only as long as somebody is in it.
    pub fn is_temporary(&self) -> bool {
        !self.settings.access.is_persistent
    }

    /// The room begins, as an operator wants it.
    pub fn found(&mut self, owner: &BareJid, name: Option<String>, step: &mut Step) {
        let owned = affiliations::Affiliated {
            affiliation: Affiliation::Owner,
            ..affiliations::Affiliated::default()
        };
        self.write_affiliation(owner, owned, step);
        self.is_new = false;
        self.settings.access.is_persistent = true;
        self.settings.about.name = name.unwrap_or_default();
        self.is_locked = false;
        self.write_settings(step);
    }

    /// The affiliation of an account.
    pub fn affiliation_of(&self, account: &BareJid) -> Affiliation {
        self.affiliations.of(account)
    }

    /// What an operator sees of it.
    pub fn overview(&self) -> Overview {
        let access = &self.settings.access;
        let settings = [
            (access.is_public, "public"),
            (access.is_persistent, "persistent"),
            (access.is_members_only, "members_only"),
            (self.settings.talk.is_moderated, "moderated"),
            (access.password.is_some(), "password"),
            (self.settings.visibility.shows_jids, "non_anonymous"),
        ];
        let is = settings
            .into_iter()
            .filter_map(|(is, name)| is.then_some(name));
        let clients = self.occupants.clients();
        Overview {
            name: self.settings.about.name.clone(),
            description: self.settings.about.description.clone(),
            settings: is.collect(),
            occupants: clients
                .map(|(it, client)| (it.nick().to_owned(), client.jid.clone(), it.role))
                .collect(),
            affiliations: self.affiliations.all().collect(),
        }
    }

    /// Remembers a message for those who enter later.
    pub(crate) fn remember(&mut self, message: Stanza, received: u64) {
        let most = self.settings.talk.history;
        self.history.push(message, received, most);
    }

    /// How many messages it remembers.
    pub(crate) fn remembers(&self) -> usize {
        self.settings.talk.history
    }

    /// Earlier messages for somebody who enters.
    pub(crate) fn earlier(&self, wanted: Wanted) -> Vec<Stanza> {
        let most = self.settings.talk.history;
        self.history.select(&self.jid, wanted, most)
    }

    /// Takes a stanza for the room or for an occupant, which came by this session at this time in unix milliseconds.
    pub fn handle(&mut self, stanza: Stanza, session: u64, now: u64) -> Step {
        let mut step = Step::default();
        let (Some(from), Some(to)) = (stanza.from.clone(), stanza.to.clone()) else {
            return step;
        };
        let refused = match stanza.kind {
            Kind::Presence(kind) => {
                self.presence_came(kind, &stanza, (&from, &to), (session, now), &mut step)
            }
            Kind::Message(_) => self.message_came(&stanza, (&from, &to), now, &mut step),
            Kind::Iq(_) => self.iq_came(&stanza, (&from, &to), now, &mut step),
        };
        if let Err(error) = refused {
            self.refuse(&stanza, *error, &mut step);
        }
        step
    }

    fn presence_came(
        &mut self,
        kind: PresenceType,
        stanza: &Stanza,
        (from, to): (&Jid, &Jid),
        by: (u64, u64),
        step: &mut Step,
    ) -> Refused {
        match kind {
            PresenceType::Available if to.is_bare() => refuse(Condition::JidMalformed), // §7.2.1
            PresenceType::Available => self.available(stanza, (from, to), by, step),
            PresenceType::Unavailable => {
                self.leaves(from, stanza.clone(), step);
                Ok(())
            }
            PresenceType::Error => {
                self.vanished(from, stanza, step);
                Ok(())
            }
            PresenceType::Unsubscribed => {
                self.account_removed(from, stanza, step);
                Ok(())
            }
            // §17.2: a room does not take these for anything else.
            _ => Ok(()),
        }
    }

    /// Tells the sender of a stanza why nothing came of it.
    fn refuse(&self, stanza: &Stanza, error: StanzaError, step: &mut Step) {
        let error = match stanza.kind {
            Kind::Iq(_) => error,
            _ => error.with_by(self.jid.to_jid()),
        };
        let Some(mut reply) = stanza.error_reply(&error) else {
            return;
        };
        if let Kind::Presence(_) = stanza.kind {
            reply.append(Element::new("x", ns::MUC));
        }
        step.send(reply);
    }

    /// The affiliation of somebody. The service itself owns every room: nobody else has its address.
    fn affiliation(&self, jid: &Jid) -> Affiliation {
        if jid.as_str() == self.jid.domain() {
            return Affiliation::Owner;
        }
        self.affiliations.of(&jid.bare())
    }

    /// The occupant that a client is.
    ///
    /// # Errors
    /// `not-acceptable` for whoever is not there (§7.4, §7.5).
    fn occupant(&self, client: &Jid) -> Result<&Occupant, Box<StanzaError>> {
        let none = || Box::new(Condition::NotAcceptable.into());
        self.occupants.of(client).ok_or_else(none)
    }

    /// The role of somebody; none if he is not there.
    fn role(&self, client: &Jid) -> Role {
        self.occupants.of(client).map_or(Role::None, |it| it.role)
    }

    /// XEP-0421: what an account is recognised by in this room, and in no other.
    pub(crate) fn occupant_id(&self, account: &BareJid) -> Box<str> {
        self.pseudonym(account.as_str())
    }

    /// Stands for an address in this room. Only who knows the secret can tell which address it is.
    fn pseudonym(&self, address: &str) -> Box<str> {
        let Ok(mut hash) = Hmac::<Sha256>::new_from_slice(&self.rules.secret) else {
            return "".into();
        };
        hash.update(self.jid.as_str().as_bytes());
        hash.update(b"\0");
        hash.update(address.as_bytes());
        let hash = hash.finalize().into_bytes();
        data_encoding::HEXLOWER.encode(&hash).into()
    }
}

/// What an operator sees of a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overview {
    /// Its name for people.
    pub name: String,
    /// What it is about.
    pub description: String,
    /// What it is.
    pub settings: Vec<&'static str>,
    /// The nicknames, clients and roles of those who are there.
    pub occupants: Vec<(String, Jid, Role)>,
    /// Who belongs to it, or is banned.
    pub affiliations: Vec<(BareJid, Affiliation)>,
}

/// What may be refused.
type Refused = Result<(), Box<StanzaError>>;

fn refuse<T>(condition: Condition) -> Result<T, Box<StanzaError>> {
    Err(Box::new(condition.into()))
}
