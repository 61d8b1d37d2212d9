//! XEP-0425: moderators retract the messages of others.

use rookery_stanza::payload::retraction::RetractionTombstone;
use rookery_stanza::{BareJid, Condition, Jid, MessageType, Stanza, StoredMessageId, ns as names};
use rookery_xml::Element;

use super::presence::occupant_id;
use super::record::SubjectRecord;
use super::step::{MessageRetraction, ModerationRequest, RoomEffect, RoomInputOutcome};
use super::subject::RoomSubject;
use super::{Keeping, Room, RoomArchiveEntry, StanzaHandlingResult, refuse};
use crate::affiliation::Role;
use crate::ns;

impl Room {
    pub(super) fn moderate(
        &mut self,
        moderate: &Element,
        request: &Stanza,
        from: &Jid,
        now: u64,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let moderator = self.participant(from)?;
        if moderator.role != Role::Moderator {
            return refuse(Condition::Forbidden);
        }
        let (action, retraction) = match moderate.child("moderate", ns::LEGACY_MODERATION) {
            Some(legacy) => (legacy, ns::LEGACY_RETRACTION),
            None => (moderate, names::RETRACTION),
        };
        if action.child("retract", retraction).is_none() {
            return refuse(Condition::BadRequest);
        }
        let Some(target) = moderate.attribute("id") else {
            return refuse(Condition::ItemNotFound);
        };
        let reason = action.child("reason", action.namespace());
        let reason = reason.map(|reason| {
            let text = reason.text().into_owned();
            Element::new("reason", names::RETRACTION).with_text(text)
        });
        let moderated = moderated_by(&moderator.address, &moderator.id);
        let notice = notice(&self.jid, target, &moderated, reason.clone());
        let id = notice.id.as_deref().unwrap_or_default();
        let mut tombstone = tombstone(id, now, Some(moderated));
        if let Some(reason) = reason {
            tombstone.push(reason);
        }
        let retraction = MessageRetraction {
            id: target.into(),
            sender: None,
            tombstone,
        };
        let moderation = Box::new(ModerationRequest {
            request: Some(request.clone()),
            notice,
            by: moderator.address,
        });
        step.effects
            .push(RoomEffect::Moderate(retraction, moderation));
        Ok(())
    }

    /// Announces a completed moderation to the occupants, and answers the moderator.
    pub(crate) fn finish_moderation(
        &mut self,
        id: &str,
        moderation: ModerationRequest,
    ) -> RoomInputOutcome {
        let mut step = RoomInputOutcome::default();
        self.forget_message(id, None, &mut step);
        let entry = |it: &Stanza| RoomArchiveEntry::of_room(it, moderation.by);
        self.broadcast(moderation.notice, Keeping::History, entry, &mut step);
        let reply = moderation.request.map(|it| it.result_reply(None));
        step.effects.extend(reply.map(RoomEffect::Send));
        step
    }

    /// Removes a retracted message and its other versions from the discussion history, and the subject that it has set.
    /// If `sender` is set, the message is removed only if its author has that occupant id.
    pub(super) fn forget_message(
        &mut self,
        id: &str,
        sender: Option<&str>,
        step: &mut RoomInputOutcome,
    ) {
        let sent = id.parse().ok().map(StoredMessageId::time);
        let is_set_by_it = |it: &mut RoomSubject| {
            sent == Some(it.set_at) && sender.is_none_or(|sender| is_sent_by(&it.message, sender))
        };
        if self.subject.take_if(is_set_by_it).is_some() {
            step.remove(SubjectRecord::KIND, "");
        }
        self.history.remove_versions(|message| {
            let own = message.child("stanza-id", names::STANZA_ID).ok().flatten();
            own.is_some_and(|own| own.attribute("id") == Some(id))
                && sender.is_none_or(|sender| is_sent_by(message, sender))
        });
    }
}

impl ModerationRequest {
    /// The same moderation for another version of the message (XEP-0308), without a request to answer.
    pub(crate) fn of_version(&self, id: &str) -> Option<Self> {
        let retract = self.notice.child("retract", names::RETRACTION).ok()??;
        let moderated = retract.child("moderated", ns::MODERATION)?;
        let reason = retract.child("reason", names::RETRACTION).cloned();
        Some(Self {
            request: None,
            notice: notice(&self.notice.from.as_ref()?.bare(), id, moderated, reason),
            by: self.by.clone(),
        })
    }
}

/// Whether a message was sent by the occupant with this id.
pub(crate) fn is_sent_by(message: &Stanza, sender: &str) -> bool {
    let id = message.child("occupant-id", ns::OCCUPANT_ID).ok().flatten();
    id.is_some_and(|id| id.attribute("id") == Some(sender))
}

/// Builds `<moderated/>`, which names the moderator.
pub(super) fn moderated_by(by: &Jid, id: &str) -> Element {
    Element::new("moderated", ns::MODERATION)
        .with_attribute("by", by.to_string())
        .with_child(occupant_id(id))
}

/// Builds the groupchat message that tells the occupants that a moderator has retracted a message
/// (XEP-0425).
pub(super) fn notice(
    room: &BareJid,
    id: &str,
    moderated: &Element,
    reason: Option<Element>,
) -> Stanza {
    let legacy = legacy_notice(id, moderated, reason.as_ref());
    let retract = Element::new("retract", names::RETRACTION)
        .with_attribute("id", id.to_owned())
        .with_child(moderated.clone());
    let retract = reason.into_iter().fold(retract, Element::with_child);
    let notice = Stanza::message(MessageType::Groupchat).with_from(room.to_jid());
    notice
        .with_id(format!("moderated-{id}"))
        .with_payload(retract)
        .with_payload(legacy)
}

/// Builds the `<apply-to/>` of XEP-0425 version 0.2.
fn legacy_notice(id: &str, moderated: &Element, reason: Option<&Element>) -> Element {
    let by = moderated.attribute("by").unwrap_or_default();
    let mut legacy = Element::new("moderated", ns::LEGACY_MODERATION)
        .with_attribute("by", by.to_owned())
        .with_child(Element::new("retract", ns::LEGACY_RETRACTION));
    if let Some(reason) = reason {
        legacy.push(Element::new("reason", ns::LEGACY_MODERATION).with_text(reason.text()));
    }
    Element::new("apply-to", ns::FASTENING)
        .with_attribute("id", id.to_owned())
        .with_child(legacy)
}

/// Builds the `<retracted/>` tombstone that replaces a message in the archive (XEP-0424 §4).
pub(crate) fn tombstone(id: &str, now: u64, moderated: Option<Element>) -> Element {
    let retracted = RetractionTombstone {
        id: id.into(),
        by: None,
        stamp: i64::try_from(now).ok(),
    };
    moderated
        .into_iter()
        .fold(retracted.to_element(), Element::with_child)
}
