//! XEP-0452: notifies members who are not in the room of messages that mention them, or of all messages if they asked
//! for that. Such a notification can trigger a push to the member's phone.

use std::collections::BTreeSet;

use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::payload::forwarded::ForwardedStanza;
use rookery_stanza::payload::hint::ProcessingHint;
use rookery_stanza::{BareJid, Jid, MessageType, Stanza, ns as names};
use rookery_xml::Element;

use super::Room;
use super::occupants::Occupant;
use super::step::{RoomEffect, RoomInputOutcome};

const MENTIONS: &str = "urn:xmpp:mmn:0";
/// The namespace of references (XEP-0372), with which clients mark mentions.
const REFERENCE: &str = "urn:xmpp:reference:0";
/// Maximum number of mentions per message.
const MAX_MENTIONS: usize = 50;

impl Room {
    /// Forwards a message to the absent members who should be notified of it.
    pub(super) fn notify_absent_members(
        &self,
        message: &Stanza,
        sender: &Occupant,
        step: &mut RoomInputOutcome,
    ) {
        if !self.access.settings.messaging.forwards_mentions || !message.has("body", names::CLIENT)
        {
            return;
        }
        let mut members: BTreeSet<BareJid> = self
            .mentioned_accounts(message)
            .into_iter()
            .take(MAX_MENTIONS)
            .collect();
        members.extend(self.access.affiliations.notified_of_all().cloned());
        let is_away = |account: &&BareJid| {
            **account != sender.account
                && !self.access.followers.gets_messages(account)
                && self.access.notifies(self.requester(account.as_jid()))
                && self.occupants.of_account(account).next().is_none()
        };
        let away: Vec<Jid> = members
            .iter()
            .filter(is_away)
            .map(BareJid::to_jid)
            .collect();
        if !away.is_empty() {
            step.effects
                .push(RoomEffect::NotifyAbsent(message.clone(), away));
        }
    }

    /// The accounts that a message mentions, by a reference or by a reserved nickname.
    fn mentioned_accounts(&self, message: &Stanza) -> Vec<BareJid> {
        let mut found = Vec::new();
        for child in message.children().unwrap_or_default() {
            if child.is("reference", REFERENCE) && child.attribute("type") == Some("mention") {
                let jid = child.attribute("uri").and_then(Jid::from_uri);
                let Some(jid) = jid else { continue };
                let nick = jid.resource().filter(|_| jid.bare() == self.jid);
                match nick {
                    Some(nick) => found.extend(self.access.affiliations.nick_owner(nick).cloned()),
                    None => found.push(jid.bare()),
                }
            } else if child.is("body", names::CLIENT) {
                let text = child.text();
                let words = text.split_whitespace();
                let words = words.map(|word| word.trim_matches(|c: char| c.is_ascii_punctuation()));
                let words = words.filter(|word| !word.is_empty());
                found.extend(
                    words
                        .filter_map(|word| self.access.affiliations.nick_owner(word))
                        .cloned(),
                );
            }
        }
        found
    }

    /// Wraps a message in a mention notification. `received` is when the room received it.
    pub(crate) fn mention_notification(&self, message: &Stanza, received: u64) -> Stanza {
        let stamp = i64::try_from(received).unwrap_or(i64::MAX);
        let delay = DelayedDelivery::new(self.jid.to_jid(), stamp).to_element();
        let mut forwarded = Element::new(ForwardedStanza::NAME, names::FORWARD).with_child(delay);
        if let Ok(message) = message.to_element() {
            forwarded.push(message);
        }
        let mentions = Element::new("mentions", MENTIONS).with_child(forwarded);
        let mut notification = Stanza::message(MessageType::Normal).with_payload(mentions);
        if !self.access.has_archive() {
            notification.append(ProcessingHint::NoPermanentStore.to_element());
        }
        notification.with_from(self.jid.to_jid())
    }
}
