//! XEP-0045 §7.13 and §8.6: voice requests, and the approval forms of moderators and admins.

use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::{Condition, Jid, MessageType, Stanza, StanzaError, ns as names};

use super::guest_limit::GuestEvent;
use super::step::RoomInputOutcome;
use super::{Room, StanzaHandlingResult, refuse};
use crate::affiliation::Role;
use crate::ns;

const ROLE: &str = "muc#role";
const ALLOW: &str = "muc#request_allow";
const NICK: &str = "muc#roomnick";

impl Room {
    /// Handles a voice request or an approval form sent in a message. Returns false if the message has no form of a
    /// known type.
    pub(super) fn handle_form(
        &mut self,
        stanza: &Stanza,
        from: &Jid,
        step: &mut RoomInputOutcome,
    ) -> Result<bool, Box<StanzaError>> {
        let form = stanza.child("x", names::DATA_FORMS).ok().flatten();
        let Some(form) = form.as_ref().and_then(DataForm::parse) else {
            return Ok(false);
        };
        match form.kind() {
            // A cancelled form may still have its fields (XEP-0004 §3.1).
            Some(ns::REQUEST | ns::REGISTER_FORM) if form.form_type == FormType::Cancel => Ok(()),
            Some(ns::REQUEST) if form.value(ALLOW).is_some() => {
                self.decide_voice(&form, from, step)
            }
            Some(ns::REQUEST) => self.handle_voice_request(stanza, &form, from, step),
            Some(ns::REGISTER_FORM) => self.decide_registration(&form, from, step),
            _ => return Ok(false),
        }?;
        Ok(true)
    }

    fn handle_voice_request(
        &mut self,
        stanza: &Stanza,
        form: &DataForm,
        from: &Jid,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let asker = self.occupant(from)?.clone();
        if form.value(ROLE) != Some(Role::Participant.as_str()) {
            return refuse(Condition::BadRequest);
        }
        if !self.access.settings.visitors.request_voice {
            return refuse(Condition::Forbidden);
        }
        if asker.role != Role::Visitor {
            return Ok(()); // The occupant already has voice.
        }
        self.screen(stanza, from, GuestEvent::Messages(1), step)?;
        let field = |name, kind, label| FormField::new(name).with_type(kind).with_label(label);
        let role = field(ROLE, FormFieldType::ListSingle, "Requested role");
        let form = DataForm::of_kind(FormType::Form, ns::REQUEST)
            .with_title("Voice request")
            .with_instructions("To give voice to this occupant, submit the form with a yes.")
            .with_field(role.with_value(Role::Participant.as_str()))
            .with_field(
                field("muc#jid", FormFieldType::JidSingle, "Address").with_value(from.to_string()),
            )
            .with_field(
                field(NICK, FormFieldType::TextSingle, "Nickname")
                    .with_value(asker.nick().to_owned()),
            )
            .with_field(field(ALLOW, FormFieldType::Boolean, "Give voice?").with_value("0"));
        self.send_approval_form(form, |role, _| role == Role::Moderator, step);
        Ok(())
    }

    /// Sends an approval form to the occupants who can decide on it.
    pub(super) fn send_approval_form(
        &self,
        form: DataForm,
        can_decide: impl Fn(Role, crate::Affiliation) -> bool,
        step: &mut RoomInputOutcome,
    ) {
        let message = Stanza::message(MessageType::Normal).with_from(self.jid.to_jid());
        let message = message.with_payload(form.to_element());
        let who = self.occupants.clients();
        let who =
            who.filter(|(it, _)| can_decide(it.role, self.access.affiliation_of(&it.account)));
        step.fan_out(message, who.map(|(_, client)| client.jid.clone()).collect());
    }

    fn decide_voice(
        &mut self,
        form: &DataForm,
        from: &Jid,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        if self.requester(from).role != Role::Moderator {
            return refuse(Condition::Forbidden);
        }
        if form.field(ALLOW).and_then(FormField::boolean) != Some(true) {
            return Ok(());
        }
        let Some(occupant) = self.occupants.named(form.value(NICK).unwrap_or_default()) else {
            return refuse(Condition::ItemNotFound);
        };
        if occupant.role == Role::Visitor {
            let nick = occupant.nick().to_owned();
            self.set_role(&nick, Role::Participant, None, step);
        }
        Ok(())
    }
}
