//! XEP-0452: notifies members who are not in the room of messages that mention them, or of all messages if they asked
//! for that. Such a notification can trigger a push to the member's phone.

use std::collections::{BTreeSet, HashMap};

use prost::Message;
use rookery_delivery::WeakInFlightCounter;
use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::payload::forwarded::ForwardedStanza;
use rookery_stanza::payload::hint::ProcessingHint;
use rookery_stanza::payload::mucsub::{self, EventNode};
use rookery_stanza::{BareJid, Jid, MessageType, Stanza, StanzaType, StoredMessageId, ns as names};
use rookery_storage::removal;
use rookery_xml::Element;

use super::Room;
use super::occupants::Occupant;
use super::step::{RoomEffect, RoomInputOutcome};

const MENTIONS: &str = "urn:xmpp:mmn:0";
/// The namespace of references (XEP-0372), with which clients mark mentions.
const REFERENCE: &str = "urn:xmpp:reference:0";
/// Maximum number of mentions per message.
const MAX_MENTIONS: usize = 50;

/// A local account that was sent a notification. The record is named after it, and outlives its membership.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct NotifiedRecord {
    /// The nickname that it had reserved.
    #[prost(string, optional, tag = "1")]
    nick: Option<String>,
    /// Whether it may have any message: it has asked for all, or has had several nicknames.
    #[prost(bool, tag = "2")]
    has_any: bool,
}

rookery_storage::protobuf_record!(NotifiedRecord, "notified member");

/// The local accounts whose logs may have copies of a room's messages.
#[derive(Debug, Default)]
pub(crate) struct CopyHolders {
    /// The current and former members.
    pub(crate) members: BTreeSet<BareJid>,
    /// The accounts that may have a copy of any message.
    pub(crate) of_any: Vec<BareJid>,
    /// The accounts that may have a copy of a message that has expired in the room.
    pub(crate) of_expired: BTreeSet<BareJid>,
    by_nick: HashMap<String, Vec<BareJid>>,
    /// They have copies only of imported messages, because ejabberd stores a wrapper for each subscriber.
    pub(crate) subscribers: Vec<BareJid>,
    /// The notifications that the accounts may not have stored yet, by message.
    pub(crate) in_flight: Vec<(StoredMessageId, WeakInFlightCounter)>,
}

impl NotifiedRecord {
    pub(crate) const KIND: &'static str = "muc.notified";
}

impl CopyHolders {
    /// The members that a message mentions, or may have mentioned when it was sent.
    pub(crate) fn mentioned_in(&self, message: &Stanza, room: &BareJid) -> Vec<BareJid> {
        let named = |nick: &str| self.by_nick.get(nick).into_iter().flatten().cloned();
        let mut found = mentioned_accounts(message, room, named);
        found.retain(|it| self.members.contains(it));
        found
    }
}

impl Room {
    /// Forwards a message to the absent members who should be notified of it.
    pub(super) fn notify_absent_members(
        &mut self,
        message: &Stanza,
        sender: &Occupant,
        step: &mut RoomInputOutcome,
    ) {
        if !self.access.settings.messaging.forwards_mentions || !message.has("body", names::CLIENT)
        {
            return;
        }
        let named = |nick: &str| self.access.affiliations.nick_owner(nick).cloned();
        let mentioned = mentioned_accounts(message, &self.jid, named);
        let mut members: BTreeSet<BareJid> = mentioned.into_iter().take(MAX_MENTIONS).collect();
        members.extend(self.access.affiliations.notified_of_all().cloned());
        let is_away = |account: &&BareJid| {
            **account != sender.account
                && !self.access.followers.gets_messages(account)
                && self.access.notifies(self.requester(account.as_jid()))
                && self.occupants.of_account(account).next().is_none()
        };
        let away: Vec<&BareJid> = members.iter().filter(is_away).collect();
        for account in &away {
            self.record_notified(account, step);
        }
        if !away.is_empty() {
            let to = away.into_iter().map(BareJid::to_jid).collect();
            step.effects
                .push(RoomEffect::NotifyAbsent(message.clone(), to));
        }
    }

    fn is_local(&self, account: &BareJid) -> bool {
        let hosts = self.shared_config.defences.hosts.get();
        hosts.get(account.domain()).is_some()
    }

    /// Stores what is needed to find the account's copy after its registration has changed.
    fn record_notified(&mut self, account: &BareJid, step: &mut RoomInputOutcome) {
        let stored = self.notified.get(account);
        if stored.is_some_and(|it| it.has_any) || !self.is_local(account) {
            return;
        }
        let entry = self.access.affiliations.get(account);
        let record = NotifiedRecord {
            has_any: entry.notifies_all
                || stored.is_some_and(|it| it.nick.is_some() && it.nick != entry.nick),
            nick: entry.nick,
        };
        if stored != Some(&record) {
            let terms = vec![removal::account_search_term(account)];
            step.put_with(NotifiedRecord::KIND, account.as_str(), &record, terms);
            self.notified.insert(account.clone(), record);
        }
    }

    /// Lists the accounts that may have copies. Members without a record may have some from earlier releases.
    pub(crate) fn copy_holders(&self) -> CopyHolders {
        let current = self.access.affiliations.members();
        let current = current.filter(|(account, _)| self.is_local(account));
        let current = current.map(|(account, it)| (account, &it.nick, it.notifies_all));
        let recorded = (self.notified.iter()).map(|(account, it)| (account, &it.nick, it.has_any));
        let mut holders = CopyHolders::default();
        for (account, nick, has_any) in current.chain(recorded) {
            holders.members.insert(account.clone());
            if has_any {
                holders.of_any.push(account.clone());
            } else if let Some(nick) = nick {
                let named = holders.by_nick.entry(nick.clone()).or_default();
                named.push(account.clone());
            }
        }
        if !self.access.has_archive() || self.shared_config.config.get().archive_max_age_days > 0 {
            holders.of_expired = self.notified.keys().cloned().collect();
        }
        let followers = self.access.followers.iter().map(|(account, _)| account);
        holders.subscribers = followers.filter(|it| self.is_local(it)).cloned().collect();
        holders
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

/// Whether one of the room's own stanzas is a notification.
pub(crate) fn is_mention_notification(stanza: &Stanza) -> bool {
    stanza.kind == StanzaType::Message(MessageType::Normal) && stanza.has("mentions", MENTIONS)
}

/// The room's message inside a mention notification or a MUC/Sub wrapper.
pub(crate) fn copied_message(copy: &Stanza) -> Option<Element> {
    if let Some((EventNode::Messages | EventNode::Subject, inner)) = mucsub::unwrap(copy) {
        return inner.to_element().ok();
    }
    let mentions = copy.child("mentions", MENTIONS).ok()??;
    let forwarded = mentions.child(ForwardedStanza::NAME, names::FORWARD)?;
    forwarded.child("message", names::CLIENT).cloned()
}

/// The accounts that a message mentions, by a reference or by a nickname, which `named` resolves.
fn mentioned_accounts<Accounts: IntoIterator<Item = BareJid>>(
    message: &Stanza,
    room: &BareJid,
    named: impl Fn(&str) -> Accounts,
) -> Vec<BareJid> {
    let mut found = Vec::new();
    for child in message.children().unwrap_or_default() {
        if child.is("reference", REFERENCE) && child.attribute("type") == Some("mention") {
            let jid = child.attribute("uri").and_then(Jid::from_uri);
            let Some(jid) = jid else { continue };
            match jid.resource().filter(|_| jid.bare() == *room) {
                Some(nick) => found.extend(named(nick)),
                None => found.push(jid.bare()),
            }
        } else if child.is("body", names::CLIENT) {
            let text = child.text();
            let words = text.split_whitespace();
            let words = words.map(|word| word.trim_matches(|c: char| c.is_ascii_punctuation()));
            found.extend(words.filter(|word| !word.is_empty()).flat_map(&named));
        }
    }
    found
}
