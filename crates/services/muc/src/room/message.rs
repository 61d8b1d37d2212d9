//! XEP-0045 §7.4: groupchat messages.

use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::payload::hint::ProcessingHint;
use rookery_stanza::payload::retraction::RetractionRequest;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{Condition, Jid, MessageType, Stanza, StanzaType, ns as names};

use super::guest_limit::GuestEvent;
use super::keeping::{Keeping, is_signal};
use super::occupants::Occupant;
use super::presence::{is_reserved_namespace, occupant_id, user};
use super::step::{MessageRetraction, RoomArchiveEntry, RoomEffect, RoomInputOutcome};
use super::subject::is_subject_change;
use super::{IncomingRoomStanza, Room, StanzaHandlingResult, refuse};
use crate::affiliation::Role;

impl Room {
    pub(super) fn handle_message(
        &mut self,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let IncomingRoomStanza {
            stanza,
            from,
            to,
            now,
            ..
        } = incoming;
        match stanza.kind {
            StanzaType::Message(MessageType::Error) => {
                self.handle_client_error(incoming, step);
                Ok(())
            }
            _ if self.access.is_locked && self.requester(from).role == Role::None => {
                refuse(Condition::ItemNotFound)
            }
            _ if to.is_full() => self.private_message(incoming, step),
            StanzaType::Message(MessageType::Groupchat) if self.access.is_operator(from) => {
                self.post(incoming, step);
                Ok(())
            }
            StanzaType::Message(MessageType::Groupchat) => self.groupchat(stanza, from, now, step),
            _ => self.handle_room_message(stanza, from, step),
        }
    }

    fn groupchat(
        &mut self,
        stanza: &Stanza,
        from: &Jid,
        now: u64,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let sender = self.sender_of(stanza, from)?;
        let is_subject = is_subject_change(stanza);
        self.access.check_may_speak(sender.role, is_subject)?;
        self.screen(stanza, from, GuestEvent::Messages(1), step)?;
        let mut message = self.reflected(stanza, &sender);
        // Moderators can only retract a message that has a stanza id, and so is in the log.
        if self.access.limits().keep_guest_messages
            && message.has("no-store", names::HINTS)
            && !is_signal(stanza)
            && self.is_screened(from)
        {
            message.retain(|child| child.namespace() != names::HINTS);
            message.append(ProcessingHint::NoPermanentStore.to_element());
        }
        if is_subject {
            self.write_subject(&message, now, step);
        }
        step.is_correction = message.has("replace", crate::ns::CORRECTION);
        if let Some(retraction) = own_retraction(&message, &sender, now) {
            self.forget_message(&retraction.id, retraction.sender.as_deref(), step);
            step.retraction = Some(retraction);
        }
        let keeping = Keeping::of(&message);
        if keeping >= Keeping::Archive {
            self.notify_absent_members(&message, &sender, step);
        }
        self.broadcast(message, keeping, |it| self.archived(it, &sender), step);
        Ok(())
    }

    /// Broadcasts a message. If the room keeps it, its `entry` is appended to the log first.
    pub(super) fn broadcast(
        &self,
        message: Stanza,
        keeping: Keeping,
        entry: impl FnOnce(&Stanza) -> RoomArchiveEntry,
        step: &mut RoomInputOutcome,
    ) {
        step.append = (keeping > Keeping::Nowhere).then(|| RoomArchiveEntry {
            is_archived: keeping >= Keeping::Archive && self.access.settings.visibility.has_archive,
            ..entry(&message)
        });
        step.effects.push(RoomEffect::Reflect {
            stanza: message,
            to: self.occupants.client_jids(),
            is_history: keeping == Keeping::History,
        });
    }

    /// The archived form of a message, which includes the sender's real JID (XEP-0313 §5.1.2).
    pub(super) fn archived(&self, message: &Stanza, sender: &Occupant) -> RoomArchiveEntry {
        let item = rookery_xml::Element::new("item", crate::ns::USER)
            .with_attribute(
                "affiliation",
                self.access.affiliation_of(&sender.account).as_str(),
            )
            .with_attribute("jid", sender.account.to_string())
            .with_attribute("role", sender.role.as_str());
        RoomArchiveEntry {
            stanza: message.clone().with_payload(user(item)),
            with: sender.address.clone(),
            author: Some(sender.account.clone()),
            is_archived: true,
        }
    }

    /// Builds the copy of a message that is broadcast to the occupants. Sets `from` to the sender's
    /// occupant JID, keeps the `id`, and strips elements that only the room may add.
    pub(super) fn reflected(&self, stanza: &Stanza, sender: &Occupant) -> Stanza {
        let mut message = stanza.clone().with_from(sender.address.clone());
        message.to = None;
        StanzaId::remove_forged(&mut message, &self.jid);
        let delays = message
            .child(DelayedDelivery::NAME, names::DELAY)
            .ok()
            .flatten();
        let is_forged = delays.is_some_and(|delay| {
            let from = delay.attribute("from");
            from.is_none_or(|from| {
                Jid::parse(from).is_ok_and(|it| it.bare_str() == self.jid.as_str())
            })
        });
        message.retain(|child| {
            let is_forged = is_forged && child.is(DelayedDelivery::NAME, names::DELAY);
            !is_forged && !is_reserved_namespace(child.namespace())
        });
        message.append(occupant_id(&sender.id));
        message
    }
}

/// Parses the `<retract/>` in a message (XEP-0424 §5.1), if it has one. The returned retraction applies only if
/// `sender` wrote the retracted message.
fn own_retraction(message: &Stanza, sender: &Occupant, now: u64) -> Option<MessageRetraction> {
    let retract = message
        .child(RetractionRequest::NAME, names::RETRACTION)
        .ok()??;
    let id = message.id.as_deref().unwrap_or_default();
    Some(MessageRetraction {
        id: retract.attribute("id")?.into(),
        sender: Some(sender.id.to_string()),
        tombstone: super::moderation::tombstone(id, now, None),
    })
}
