//! XEP-0045 §10.1, §10.2 and §10.9: owners create, configure and destroy a room.

use rookery_stanza::payload::data_form::{DataForm, FormType};
use rookery_stanza::payload::mucsub::EventNode;
use rookery_stanza::{Condition, IqType, Jid, MessageType, Stanza, StanzaError, StanzaType};
use rookery_storage::SearchTerm;
use rookery_xml::Element;

use super::access::Origin;
use super::lists::ActorAndReason;
use super::presence::{self, MucPresenceAnnotations, status, status_element};
use super::record::RoomConfigRecord;
use super::settings::{AdminAndOwnerLists, RoomSettings};
use super::step::{RoomEffect, RoomInputOutcome, RoomIqEffectCollector};
use super::{IncomingRoomStanza, Room, StanzaHandlingResult, refuse};
use crate::affiliation::{Affiliation, Role};
use crate::ns;

impl Room {
    /// Builds the configuration form for an owner.
    pub(super) fn configuration(&self, from: &Jid) -> Result<Element, Box<StanzaError>> {
        if self.requester(from).affiliation != Affiliation::Owner {
            return refuse(Condition::Forbidden);
        }
        let list = |affiliation| {
            let people = self.access.affiliations.with_affiliation(affiliation);
            Some(people.map(|(account, _)| account.clone()).collect())
        };
        let people = AdminAndOwnerLists {
            admins: list(Affiliation::Admin),
            owners: list(Affiliation::Owner),
        };
        let mut form = self.access.settings.form(&self.jid, &people);
        if !self.access.is_operator(from) {
            form.fields.extend(self.access.settings.client_fields());
        }
        Ok(Element::new("query", ns::OWNER).with_child(form.to_element()))
    }

    /// COMPAT: as on ejabberd, a missing room shows its form, and a submitted form creates it. It must become persistent,
    /// because nothing would end an empty temporary room.
    pub(super) fn configure_missing(
        &mut self,
        query: &Element,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let (request, from, mut draft) =
            (incoming.stanza, incoming.from, RoomInputOutcome::default());
        self.store_new(Some(&from.bare()), &mut draft);
        self.access.is_new = true;
        if request.kind == StanzaType::Iq(IqType::Get) {
            step.send(request.result_reply(Some(self.configuration(from)?)));
            return Ok(());
        }
        self.handle_owner_set(query, request, from, &mut draft)?;
        if self.access.is_locked || self.is_temporary() {
            return refuse(Condition::ItemNotFound);
        }
        (self.access.is_new, *step) = (false, draft);
        Ok(())
    }

    /// Handles a `muc#owner` set: configures or destroys the room.
    pub(super) fn handle_owner_set(
        &mut self,
        query: &Element,
        request: &Stanza,
        from: &Jid,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        if self.requester(from).affiliation != Affiliation::Owner {
            return refuse(Condition::Forbidden);
        }
        if let Some(destroy) = query.child("destroy", ns::OWNER) {
            self.destroy(Some(destroy), step);
            step.send(request.result_reply(None));
            return Ok(());
        }
        match DataForm::child_of(query).map_err(StanzaError::from)? {
            Some(form) if form.form_type == FormType::Cancel => {
                // The owner cancelled the configuration form. That destroys a new, still locked
                // room (§10.1.3), and otherwise changes nothing (§10.2).
                if self.access.is_locked {
                    self.destroy(None, step);
                }
                step.send(request.result_reply(None));
                Ok(())
            }
            Some(form) if form.form_type == FormType::Submit => self.configure(form, request, step),
            _ => refuse(Condition::BadRequest),
        }
    }

    fn configure(
        &mut self,
        form: DataForm,
        request: &Stanza,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let mut settings = self.access.settings.clone();
        let offered = settings.form(&self.jid, &AdminAndOwnerLists::default());
        let (form, ignored) = settings.translate(form, offered);
        let people = settings.apply_form(&form)?;
        let changes = self.access.affiliation_changes(&people)?;
        let before = std::mem::replace(&mut self.access.settings, settings);
        let was_locked = std::mem::take(&mut self.access.is_locked);
        self.write_settings(step);
        if !before.access.is_members_only {
            self.access.admit_subscribers(step);
        }
        step.send(request.result_reply(None));
        step.effects
            .extend((!ignored.is_empty()).then_some(RoomEffect::OptionsIgnored(ignored)));
        let mut after = RoomInputOutcome::default();
        let mut split = RoomIqEffectCollector {
            main: step,
            deferred: &mut after,
        };
        for (account, affiliation) in changes {
            let entry = self
                .access
                .affiliations
                .get(&account)
                .with(affiliation, Origin::Grant);
            self.affiliate(
                &account,
                entry,
                &ActorAndReason::without_actor(true),
                &mut split,
            );
        }
        self.apply_settings_to_occupants(&before, &mut split);
        step.effects.append(&mut after.effects);
        if !was_locked {
            self.announce_settings(&before, step);
        }
        self.remove_former_followers(step);
        Ok(())
    }

    /// Applies changed settings to the current occupants.
    fn apply_settings_to_occupants(
        &mut self,
        before: &RoomSettings,
        split: &mut RoomIqEffectCollector<'_>,
    ) {
        let is_moderated = self.access.settings.messaging.is_moderated;
        let occupants: Vec<(String, Role, bool)> = self
            .occupants
            .iter()
            .map(|it| {
                (
                    it.nick().to_owned(),
                    it.role,
                    self.access.admits(&it.account),
                )
            })
            .collect();
        for (nick, role, is_admitted) in occupants {
            if !is_admitted {
                let note = MucPresenceAnnotations {
                    codes: vec![status::MEMBERS_ONLY],
                    ..MucPresenceAnnotations::default()
                };
                self.expel(&nick, &note, split);
            } else if before.messaging.is_moderated && !is_moderated && role == Role::Visitor {
                // The room is no longer moderated, so give this visitor voice.
                let mut rest = RoomInputOutcome::default();
                self.set_role(&nick, Role::Participant, None, &mut rest);
                split.main.records.append(&mut rest.records);
                split.deferred.effects.append(&mut rest.effects);
            }
        }
    }

    /// Notifies the occupants of a configuration change (§10.2.1).
    fn announce_settings(&self, before: &RoomSettings, step: &mut RoomInputOutcome) {
        let (was, is) = (&before.visibility, &self.access.settings.visibility);
        let mut codes = Vec::new();
        if was.has_public_log() != is.has_public_log() {
            codes.push(if is.has_public_log() {
                status::LOGGED
            } else {
                status::NOT_LOGGED
            });
        }
        if was.shows_jids != is.shows_jids {
            codes.push(if is.shows_jids {
                status::NON_ANONYMOUS
            } else {
                status::SEMI_ANONYMOUS
            });
        }
        let mut rest = self.access.settings.clone();
        rest.visibility.is_logged = was.is_logged;
        rest.visibility.shows_jids = was.shows_jids;
        if rest != *before {
            codes.push(status::CONFIGURATION_CHANGED);
        }
        self.broadcast_codes(&codes, step);
    }

    /// Sends status codes to all occupants.
    pub(super) fn broadcast_codes(&self, codes: &[u16], step: &mut RoomInputOutcome) {
        if codes.is_empty() {
            return;
        }
        let x = Element::new("x", ns::USER);
        let x = codes
            .iter()
            .fold(x, |x, code| x.with_child(status_element(*code)));
        let message = Stanza::message(MessageType::Groupchat).with_from(self.jid.to_jid());
        let message = message.with_payload(x);
        step.publish(self.event(
            EventNode::Config,
            |_| true,
            || message.clone().with_id(self.time.to_string()),
        ));
        step.fan_out(message, self.occupants.client_jids());
    }

    /// Removes all occupants and destroys the room (§10.9).
    pub fn destroy(&mut self, destroy: Option<&Element>, step: &mut RoomInputOutcome) {
        let mut told = Element::new("destroy", ns::USER);
        if let Some(destroy) = destroy {
            if let Some(venue) = destroy.attribute("jid") {
                told.set_attribute("jid", venue.to_owned());
            }
            for name in ["password", "reason"] {
                if let Some(child) = destroy.child(name, ns::OWNER) {
                    told.push(Element::new(name, ns::USER).with_text(child.text()));
                }
            }
        }
        self.checkpoint.destroyed = Some(String::from_utf8_lossy(&told.to_bytes("")).into_owned());
        self.write_checkpoint(0, step);
        self.announce_destruction(told, step);
    }

    /// Finishes a destruction that a crash or a store failure has interrupted; `None` if there is none.
    pub(crate) fn finish_destruction(&mut self) -> Option<RoomInputOutcome> {
        let told = Element::parse_str(self.checkpoint.destroyed.as_ref()?);
        let told = told.unwrap_or_else(|_| Element::new("destroy", ns::USER));
        let mut step = RoomInputOutcome::default();
        self.announce_destruction(told, &mut step);
        Some(step)
    }

    fn announce_destruction(&mut self, told: Element, step: &mut RoomInputOutcome) {
        let item = Element::new("item", ns::USER)
            .with_attribute("affiliation", Affiliation::None.as_str())
            .with_attribute("role", Role::None.as_str());
        let x = presence::user(item).with_child(told);
        self.publish_destruction(&x, step);
        // Status code 110 (self-presence) tells the client and its server-side session that the
        // client has left the room. Prosody sends it too.
        let x = x.with_child(status_element(status::SELF));
        for (occupant, client) in self.occupants.clients() {
            let gone = presence::unavailable().with_from(occupant.address.clone());
            step.send(gone.with_to(client.jid.clone()).with_payload(x.clone()));
        }
        self.occupants = super::Occupants::default();
        step.destroys = true;
    }

    /// Stores the room's configuration. Public rooms are indexed by name, so that disco#items can list them.
    pub(super) fn write_settings(&self, step: &mut RoomInputOutcome) {
        let is_found = self.access.settings.access.is_public && !self.access.is_locked;
        let term = is_found.then(|| SearchTerm {
            field: RoomConfigRecord::PUBLIC,
            text: self.access.settings.about.name.to_lowercase(),
        });
        let mut record = RoomConfigRecord::of(&self.access.settings, self.access.is_locked);
        record.created = self.created;
        record.occupant_id_salt.clone_from(&self.occupant_id_salt);
        step.put_with(RoomConfigRecord::KIND, "", &record, Vec::from_iter(term));
    }

    /// Stores the configuration without the erasure that release 0.3.0 has scheduled, and would carry out after a rollback.
    pub(crate) fn cancel_scheduled_erasure(&mut self, step: &mut RoomInputOutcome) {
        if std::mem::take(&mut self.has_scheduled_erasure) {
            self.write_settings(step);
        }
    }
}
