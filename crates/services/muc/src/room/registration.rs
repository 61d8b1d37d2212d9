//! XEP-0045 §7.10 and §9.9: registering as a member, with a reserved nickname.

use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::{BareJid, Condition, Jid, Stanza, StanzaError};
use rookery_xml::Element;

use super::access::{AffiliationEntry, Origin};
use super::guest_limit::GuestEvent;
use super::step::RoomInputOutcome;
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
        let (user, entry) = (
            self.requester(from),
            self.access.affiliations.get(&from.bare()),
        );
        self.access.check_may_register(&user)?;
        let query = Element::new("query", ns::REGISTER);
        let known = entry
            .nick
            .filter(|_| user.affiliation >= Affiliation::Member);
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
        let (user, account) = (self.requester(from), from.bare());
        self.access.check_may_register(&user)?;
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
        self.screen(request, from, GuestEvent::Request, step)?;
        if self.access.needs_approval(&user) {
            self.request_registration_approval(&account, registration, step);
            step.send(request.result_reply(None));
            return Ok(());
        }
        self.access.check_nick(&account, nick, &self.occupants)?;
        self.access.check_has_space([&account])?;
        step.send(request.result_reply(None));
        self.enroll(&account, registration, Origin::Registration, step);
        Ok(())
    }

    /// Reserves a user's nickname. A user who is no member yet becomes one; any other membership keeps its origin.
    fn enroll(
        &mut self,
        account: &BareJid,
        registration: MemberRegistration<'_>,
        origin: Origin,
        step: &mut RoomInputOutcome,
    ) {
        let mut entry = AffiliationEntry {
            nick: Some(registration.nick.to_owned()),
            notifies_all: registration.notifies_all,
            ..self.access.affiliations.get(account)
        };
        if self.access.affiliations.of(account) < Affiliation::Member {
            entry = entry.with(Affiliation::Member, origin);
        }
        self.affiliate_directly(account, entry, origin == Origin::Grant, step);
    }

    fn unregister(
        &mut self,
        account: &BareJid,
        request: &Stanza,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        if self.access.affiliations.of(account) < Affiliation::Member {
            return refuse(Condition::RegistrationRequired);
        }
        step.send(request.result_reply(None));
        let mut entry = self.access.affiliations.get(account);
        (entry.nick, entry.notifies_all) = (None, false);
        if entry.affiliation == Affiliation::Member {
            entry = entry.with(Affiliation::None, Origin::Grant);
        }
        self.affiliate_directly(account, entry, false, step);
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
        if self.requester(from).affiliation < Affiliation::Admin {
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
        self.access
            .check_may_affiliate(&self.requester(from), &account, Affiliation::Member)?;
        self.access.check_nick(&account, nick, &self.occupants)?;
        let notifies_all = form.value(NOTIFY_FIELD) == Some(ALL);
        let registration = MemberRegistration { nick, notifies_all };
        self.enroll(&account, registration, Origin::Grant, step);
        Ok(())
    }
}
