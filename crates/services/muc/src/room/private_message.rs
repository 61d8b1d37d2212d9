//! XEP-0045 §7.5: messages to single occupants.

use rookery_stanza::{Condition, MessageType, StanzaType};
use rookery_xml::Element;

use super::occupants::Occupant;
use super::step::RoomInputOutcome;
use super::{IncomingRoomStanza, Room, StanzaHandlingResult, refuse};
use crate::ns;

impl Room {
    pub(super) fn private_message(
        &mut self,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let IncomingRoomStanza { stanza, from, .. } = incoming;
        if stanza.kind == StanzaType::Message(MessageType::Groupchat) {
            return refuse(Condition::BadRequest);
        }
        let sender = &self.participant(from)?;
        let nick = incoming.to.resource().unwrap_or_default();
        let subscriber = || Some(vec![self.followers.nick_owner(nick)?.to_jid()]);
        let Some(to) = self
            .occupants
            .named(nick)
            .map(Occupant::jids)
            .or_else(subscriber)
        else {
            return refuse(Condition::ItemNotFound);
        };
        if !self.settings.messaging.private_messages.allow(sender.role) {
            return refuse(Condition::Forbidden);
        }
        let mut message = self.reflected(stanza, sender);
        message.append(Element::new("x", ns::USER));
        step.fan_out(message, to);
        self.occupants.note_private_message(nick);
        Ok(())
    }
}
