//! The command that erases a user's messages from the archive. Users may erase their own, admins also those of others.
//! Operators can also erase a list of messages, or clear the archive.

use rookery_stanza::payload::command::AdHocCommandPayload;
use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{Condition, Jid, Stanza, StanzaError, StoredMessageId};
use rookery_xml::Element;

use super::commands::bad_payload;
use super::moderation::{moderated_by, notice, tombstone};
use super::step::{
    ErasedMessages, MessageErasureRequest, ModerationRequest, RoomEffect, RoomInputOutcome,
};
use super::{IncomingRoomStanza, Room, StanzaHandlingResult, refuse};
use crate::affiliation::Affiliation;
use crate::ns;

/// The node of the ad-hoc command that erases a user's messages.
pub(crate) const NODE: &str = "urn:rookery:muc:erase-messages";
/// The form field for the author of the messages.
const AUTHOR_FIELD: &str = "jid";
/// Maximum number of retractions that are broadcast when a user's messages are erased. Only the
/// newest are announced, but all are removed from the archive.
const MAX_ANNOUNCED_RETRACTIONS: usize = 100;

/// A submitted command to erase a user's messages.
pub(super) struct EraseUserMessagesCommand<'a> {
    pub(super) form: &'a DataForm,
    pub(super) request: &'a Stanza,
    /// The payload of the IQ result that answers `request` once the messages are erased.
    pub(super) response_payload: Element,
}

/// Builds the form of the erase command, prefilled with the requester's JID.
pub(super) fn form(from: &Jid) -> DataForm {
    let whose = FormField::new(AUTHOR_FIELD)
        .with_type(FormFieldType::JidSingle)
        .with_label("User whose messages are permanently erased")
        .with_value(from.bare().to_string());
    let form = DataForm::of_kind(FormType::Form, NODE).with_title("Erase somebody's messages");
    form.with_field(whose.required())
}

impl Room {
    /// Starts to erase a user's archived messages.
    pub(super) fn erase(
        &mut self,
        command: EraseUserMessagesCommand<'_>,
        from: &Jid,
        now: u64,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let own = self.requester(from).affiliation;
        let account = command
            .form
            .value(AUTHOR_FIELD)
            .and_then(|jid| self.account_of(jid));
        let account = match account {
            Some(account) => account,
            // The form names no known user. Outsiders get `forbidden`, as they would for a known user, so that they
            // cannot probe who is in the room.
            None if !self.access.is_insider(&self.requester(from)) => {
                return refuse(Condition::Forbidden);
            }
            None => return bad_payload(),
        };
        let is_above = own == Affiliation::Owner
            || (own == Affiliation::Admin && self.access.affiliation_of(&account) < own);
        if account != from.bare() && !is_above {
            return refuse(Condition::Forbidden);
        }
        // A domain's own JID, such as a gateway's, can be an occupant. Otherwise the requester means its users.
        let is_present = self.occupants.of_account(&account).next().is_some();
        if account.local().is_none() && account != from.bare() && !is_present {
            let error = StanzaError::new(Condition::NotAcceptable);
            return Err(error.with_text("name a user, not a domain").into());
        }
        let by = self.occupants.of(from);
        let by = by.map_or_else(|| self.jid.to_jid(), |it| it.address.clone());
        let moderated = moderated_by(&by, &self.occupant_id(&from.bare()));
        step.effects
            .push(RoomEffect::Erase(Box::new(MessageErasureRequest {
                messages: ErasedMessages::Author(self.occupant_id(&account)),
                announced: MAX_ANNOUNCED_RETRACTIONS,
                tombstone: tombstone("", now, Some(moderated.clone())),
                moderated,
                by,
                request: command.request.clone(),
                response_payload: command.response_payload,
            })));
        Ok(())
    }

    /// Starts to erase the messages in an operator's [`request`].
    pub(super) fn erase_listed(
        &self,
        list: &Element,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) {
        let ids = list
            .children()
            .filter_map(|it| it.attribute("id")?.parse().ok());
        let (ids, by): (Vec<_>, _) = (ids.collect(), self.jid.to_jid());
        let moderated = moderated_by(&by, &self.occupant_id(&incoming.from.bare()));
        step.effects
            .push(RoomEffect::Erase(Box::new(MessageErasureRequest {
                announced: list.attribute("announce").map_or(0, |_| ids.len()),
                messages: ErasedMessages::Listed(ids),
                tombstone: tombstone("", incoming.now, Some(moderated.clone())),
                moderated,
                by,
                request: incoming.stanza.clone(),
                response_payload: Element::new("erase", ns::ERASE),
            })));
    }

    /// Removes the messages up to this one from the discussion history.
    pub(crate) fn clear_history(&mut self, until: StoredMessageId) {
        self.history
            .remove_matching(|it| StanzaId::row_of_room(it) <= Some(until));
    }

    /// Notifies the occupants and answers the request, after these messages were erased.
    pub(crate) fn finish_erasure(
        &mut self,
        ids: &[Box<str>],
        erasure: MessageErasureRequest,
    ) -> Vec<RoomInputOutcome> {
        let mut last = RoomInputOutcome::default();
        for id in ids {
            self.forget_message(id, None, &mut last);
        }
        let told = ids.iter().skip(ids.len().saturating_sub(erasure.announced));
        let told = told.map(|id| {
            self.finish_moderation(
                id,
                ModerationRequest {
                    request: None,
                    notice: notice(&self.jid, id, &erasure.moderated, None),
                    by: erasure.by.clone(),
                },
            )
        });
        let mut steps: Vec<RoomInputOutcome> = told.collect();
        let note = AdHocCommandPayload::note(format!("{} messages are erased", ids.len()));
        last.send(
            erasure
                .request
                .result_reply(Some(erasure.response_payload.with_child(note))),
        );
        steps.push(last);
        steps
    }
}

/// Builds the ad-hoc command that erases an account's messages, which the service sends on behalf of an operator.
pub(crate) fn command(account: &str) -> Element {
    let whose = FormField::new(AUTHOR_FIELD).with_value(account.to_owned());
    let form = DataForm::of_kind(FormType::Submit, NODE).with_field(whose);
    Element::new(AdHocCommandPayload::NAME, rookery_stanza::ns::COMMANDS)
        .with_attribute("node", NODE)
        .with_child(form.to_element())
}

/// Builds an operator's request to erase these messages. With `announce`, the occupants get their retractions.
pub(crate) fn request(ids: &[StoredMessageId], announce: bool) -> Element {
    let mut list = Element::new("erase", ns::ERASE);
    if announce {
        list.set_attribute("announce", "true");
    }
    let item = |id: &StoredMessageId| {
        Element::new("message", ns::ERASE).with_attribute("id", id.to_string())
    };
    ids.iter().map(item).fold(list, Element::with_child)
}

/// Builds an operator's request to delete all messages up to this one.
pub(crate) fn clear_request(until: StoredMessageId) -> Element {
    Element::new("clear", ns::ERASE).with_attribute("until", until.to_string())
}
