//! XEP-0045 §7.5: messages to single occupants.

use rookery_stanza::{Condition, MessageType, StanzaType};
use rookery_xml::Element;

use super::guest_limit::GuestEvent;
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
        let sender = &self.sender_of(stanza, from)?;
        let nick = incoming.to.resource().unwrap_or_default();
        let subscriber = || self.subscriber(self.access.followers.nick_owner(nick)?);
        let Some(recipient) = self.occupants.named(nick).cloned().or_else(subscriber) else {
            return refuse(Condition::ItemNotFound);
        };
        self.access.check_may_whisper(sender.role, recipient.role)?;
        self.screen(stanza, from, GuestEvent::Messages(1), step)?;
        let mut to = recipient.jids();
        to.extend(to.is_empty().then(|| recipient.account.to_jid()));
        let mut message = self.reflected(stanza, sender);
        message.append(Element::new("x", ns::USER));
        step.fan_out(message, to);
        self.occupants.note_private_message(nick);
        Ok(())
    }
}
