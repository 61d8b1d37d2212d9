//! XEP-0045 §7.10 and §9.9: registering as a member, with a reserved nickname.

use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::{BareJid, Condition, Jid, Stanza, StanzaError};
use rookery_xml::Element;

use super::affiliations::AffiliationEntry;
use super::lists::ActorAndReason;
use super::step::{RoomInputOutcome, RoomIqEffectCollector};
use super::{Room, StanzaHandlingResult, refuse};
use crate::affiliation::Affiliation;
use crate::ns;

const NICK: &str = "muc#register_roomnick";
/// Non-standard form field that selects whether an absent member is notified of all messages or only of mentions.
const NOTIFY_FIELD: &str = "muc#register_notify";
const ALL: &str = "all";
const ALLOW: &str = "muc#register_allow";
/// An extra field in the form with which an admin approves a registration. It holds the applicant's
/// JID, so the room need not store pending registrations.
const REQUESTER_FIELD: &str = "muc#jid";

/// The choices that a user submits in the registration form.
#[derive(Clone, Copy)]
struct MemberRegistration<'a> {
    nick: &'a str,
    /// Whether the absent member is notified of all messages, rather than only of mentions.
    notifies_all: bool,
}

impl Room {
    /// Builds the registration form.
    pub(super) fn registration(&self, from: &Jid) -> Result<Element, Box<StanzaError>> {
        let entry = self.affiliations.get(&from.bare());
        self.may_register(from)?;
        let query = Element::new("query", ns::REGISTER);
        let known = entry
            .nick
            .filter(|_| entry.affiliation >= Affiliation::Member);
        let nick = FormField::new(NICK).with_type(FormFieldType::TextSingle);
        let (query, nick) = match known {
            Some(known) => (
                query
                    .with_child(Element::new("registered", ns::REGISTER))
                    .with_child(Element::new("username", ns::REGISTER).with_text(&known)),
                nick.with_value(known),
            ),
            None => (query, nick),
        };
        let form = DataForm::of_kind(FormType::Form, ns::REGISTER_FORM)
            .with_title(format!("Registration with {}", self.jid))
            .with_field(nick.with_label("Nickname").required())
            .with_field(
                FormField::new(NOTIFY_FIELD)
                    .with_type(FormFieldType::ListSingle)
                    .with_label("Notifications while you are not in the room")
                    .with_value(if entry.notifies_all { ALL } else { "mentions" })
                    .with_option("Messages that mention you", "mentions")
                    .with_option("Everything", ALL),
            );
        let text = "Choose a nickname to reserve in this room.";
        let instructions = Element::new("instructions", ns::REGISTER).with_text(text);
        Ok(query.with_child(instructions).with_child(form.to_element()))
    }

    pub(super) fn register(
        &mut self,
        query: &Element,
        request: &Stanza,
        from: &Jid,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let account = from.bare();
        let affiliation = self.affiliations.of(&account);
        self.may_register(from)?;
        if query.child("remove", ns::REGISTER).is_some() {
            return self.unregister(&account, request, step);
        }
        let form = DataForm::child_of(query).map_err(StanzaError::from)?;
        let form = form.filter(|form| form.form_type == FormType::Submit);
        let form = form.filter(|form| form.kind() == Some(ns::REGISTER_FORM));
        let value = |name| form.as_ref().and_then(|form| form.value(name));
        let notifies_all = value(NOTIFY_FIELD) == Some(ALL);
        let Some(nick) = value(NICK) else {
            return refuse(Condition::BadRequest);
        };
        let Ok(address) = self.jid.with_resource(nick) else {
            return refuse(Condition::BadRequest);
        };
        let nick = address.resource().unwrap_or_default();
        let registration = MemberRegistration { nick, notifies_all };
        // In members-only and moderated rooms, membership grants entry or voice, so an admin must approve it.
        let needs_approval =
            self.settings.access.is_members_only || self.settings.messaging.is_moderated;
        if needs_approval && affiliation < Affiliation::Member {
            self.request_registration_approval(&account, registration, step);
            step.send(request.result_reply(None));
            return Ok(());
        }
        self.check_nick_available(&account, nick)?;
        let is_full = self.affiliations.len() >= self.shared_config.config.get().max_affiliations;
        if is_full && affiliation < Affiliation::Member {
            return refuse(Condition::ResourceConstraint);
        }
        step.send(request.result_reply(None));
        self.enroll(&account, registration, false, step);
        Ok(())
    }

    /// Refuses users who may not register. Members may always reserve a nickname.
    fn may_register(&self, from: &Jid) -> StanzaHandlingResult {
        let access = &self.settings.access;
        let knows_password = access.password.is_none() || self.occupants.of(from).is_some();
        match self.affiliation(from) {
            Affiliation::Member | Affiliation::Admin | Affiliation::Owner => Ok(()),
            _ if self.is_locked => refuse(Condition::ItemNotFound),
            Affiliation::None if access.allows_registration && knows_password => Ok(()),
            Affiliation::None | Affiliation::Outcast => refuse(Condition::NotAllowed),
        }
    }

    /// Makes the user a member, unless they already have a higher affiliation, and reserves their nickname.
    fn enroll(
        &mut self,
        account: &BareJid,
        registration: MemberRegistration<'_>,
        is_by_others: bool,
        step: &mut RoomInputOutcome,
    ) {
        let MemberRegistration { nick, notifies_all } = registration;
        let entry = self.affiliations.get(account);
        let entry = AffiliationEntry {
            affiliation: entry.affiliation.max(Affiliation::Member),
            nick: Some(nick.to_owned()),
            notifies_all,
            ..entry
        };
        let mut after = RoomInputOutcome::default();
        let mut split = RoomIqEffectCollector {
            main: step,
            deferred: &mut after,
        };
        self.affiliate(
            account,
            entry,
            &ActorAndReason::without_actor(is_by_others),
            &mut split,
        );
        step.effects.append(&mut after.effects);
    }

    fn unregister(
        &mut self,
        account: &BareJid,
        request: &Stanza,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let entry = self.affiliations.get(account);
        if entry.affiliation < Affiliation::Member {
            return refuse(Condition::RegistrationRequired);
        }
        step.send(request.result_reply(None));
        let affiliation = match entry.affiliation {
            Affiliation::Member => Affiliation::None,
            more => more,
        };
        let entry = AffiliationEntry {
            affiliation,
            nick: None,
            notifies_all: false,
            ..entry
        };
        let mut after = RoomInputOutcome::default();
        let mut split = RoomIqEffectCollector {
            main: step,
            deferred: &mut after,
        };
        self.affiliate(
            account,
            entry,
            &ActorAndReason::without_actor(false),
            &mut split,
        );
        step.effects.append(&mut after.effects);
        Ok(())
    }

    /// Asks the administrators in the room to approve a registration (§9.9).
    fn request_registration_approval(
        &self,
        account: &BareJid,
        registration: MemberRegistration<'_>,
        step: &mut RoomInputOutcome,
    ) {
        let MemberRegistration { nick, notifies_all } = registration;
        let field = |name, kind, label| FormField::new(name).with_type(kind).with_label(label);
        let form = DataForm::of_kind(FormType::Form, ns::REGISTER_FORM)
            .with_title("Registration request")
            .with_instructions("To make this person a member, submit the form with a yes.")
            .with_field(
                field(NICK, FormFieldType::TextSingle, "Nickname").with_value(nick.to_owned()),
            )
            .with_field(
                field(REQUESTER_FIELD, FormFieldType::JidSingle, "Address")
                    .with_value(account.to_string()),
            )
            .with_field(
                FormField::new(NOTIFY_FIELD)
                    .with_type(FormFieldType::Hidden)
                    .with_value(if notifies_all { ALL } else { "mentions" }),
            )
            .with_field(field(ALLOW, FormFieldType::Boolean, "Make a member?").with_value("0"));
        self.send_approval_form(
            form,
            |_, affiliation| affiliation >= Affiliation::Admin,
            step,
        );
    }

    pub(super) fn decide_registration(
        &mut self,
        form: &DataForm,
        from: &Jid,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        if self.affiliation(from) < Affiliation::Admin {
            return refuse(Condition::Forbidden);
        }
        if form.field(ALLOW).and_then(FormField::boolean) != Some(true) {
            return Ok(());
        }
        let account = form
            .value(REQUESTER_FIELD)
            .and_then(|it| Jid::parse(it).ok());
        let (Some(account), Some(nick)) = (account.map(|it| it.bare()), form.value(NICK)) else {
            return refuse(Condition::BadRequest);
        };
        self.may_affiliate(&from.bare(), &account, Affiliation::Member)?;
        self.check_nick_available(&account, nick)?;
        let notifies_all = form.value(NOTIFY_FIELD) == Some(ALL);
        let registration = MemberRegistration { nick, notifies_all };
        self.enroll(&account, registration, true, step);
        Ok(())
    }
}
