//! Builds the updates that bring a room's archived messages to its followers.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use rookery_archive::{MessageClassification, PushUrgency, SenderOrRecipient};
use rookery_stanza::payload::mucsub::{EventNode, EventNodes};
use rookery_stanza::payload::room_update::{RoomUpdate, RoomUpdateKind};
use rookery_stanza::{BareJid, Jid, Stanza, StoredMessageId, ns};

use super::is_expired;
use crate::room::Room;

/// An archived message for the followers.
#[derive(Debug)]
pub(crate) struct PublishedMessage {
    /// The message as occupants get it.
    pub(crate) stanza: Stanza,
    pub(crate) row: StoredMessageId,
    /// The log has no other message between this sort key and `row`.
    pub(crate) previous: u64,
    /// The members who got a mention notification (XEP-0452), which wakes their phones already. Sorted.
    pub(crate) notified: Vec<Jid>,
}

impl PublishedMessage {
    fn is_alert(&self) -> bool {
        MessageClassification::of(&self.stanza, SenderOrRecipient::Recipient).push
            != PushUrgency::No
    }

    fn notifies(&self, member: &BareJid) -> bool {
        self.notified.binary_search(member.as_jid()).is_ok()
    }
}

impl Room {
    /// Builds the updates for consecutive messages, each with its local recipients.
    pub(crate) fn updates(
        &self,
        messages: &[PublishedMessage],
        is_local: impl Fn(&BareJid) -> bool,
    ) -> Vec<(Stanza, Vec<Jid>)> {
        let Some(first) = messages.first() else {
            return Vec::new();
        };
        let config = self.shared_config.config.get();
        let mut joined = self.joined_subscribers(first.row.time());
        let text = LazyCell::new(|| searchable_text(messages));
        let alerts: Vec<_> = messages.iter().filter(|it| it.is_alert()).collect();
        // By the number of skipped messages, and the header.
        let mut groups = BTreeMap::<_, Vec<Jid>>::new();
        for (account, record) in self.followers.list.iter().filter(|(it, _)| is_local(it)) {
            let nick = || {
                text.contains(&record.nick.to_lowercase())
                    .then(|| record.nick.clone())
            };
            let nodes = EventNodes(record.nodes.unwrap_or_default());
            let skipped = messages.partition_point(|it| it.row.order() <= record.since);
            if let Some((nodes, next)) = nodes.logged().zip(messages.get(skipped)) {
                let kind = RoomUpdateKind::Messages {
                    previous: next.previous,
                    is_first: record.since >= next.previous,
                    nodes,
                };
                let header = RoomUpdate {
                    kind,
                    nick: nick(),
                    joined: joined.remove(account).unwrap_or_default(),
                };
                groups
                    .entry((skipped, header))
                    .or_default()
                    .push(account.to_jid());
            }
            if nodes.contains(EventNode::Messages) || alerts.iter().all(|it| it.notifies(account)) {
                continue;
            }
            let phones = record
                .phones
                .iter()
                .filter(|it| !is_expired(it, &config, self.time));
            for phone in phones.filter_map(|it| self.absent_phone(account, it)) {
                let header = RoomUpdate {
                    nick: nick(),
                    ..RoomUpdate::new(RoomUpdateKind::Wake)
                };
                groups.entry((0, header)).or_default().push(phone);
            }
        }
        let stanzas: Vec<_> = messages.iter().map(|it| it.stanza.clone()).collect();
        let build = |((skipped, header), to): ((usize, RoomUpdate), _)| {
            (
                header.to_stanza(
                    &self.jid,
                    "update",
                    stanzas.get(skipped..).unwrap_or_default(),
                ),
                to,
            )
        };
        groups.into_iter().map(build).collect()
    }

    /// Wraps a message for each subscriber whose account is not on this server.
    pub(crate) fn remote_wrappers(
        &self,
        message: &PublishedMessage,
        is_local: impl Fn(&BareJid) -> bool,
    ) -> Vec<Stanza> {
        let node = EventNode::of_message(&message.stanza);
        let mut remote = self
            .followers
            .subscribers()
            .filter(|(account, record, nodes)| {
                nodes.contains(node) && record.since < message.row.order() && !is_local(account)
            })
            .peekable();
        if remote.peek().is_none() {
            return Vec::new();
        }
        // Another server would give the wrapper to the joined client too.
        let joined = self.joined_subscribers(message.row.time());
        let absent = remote.filter(|(account, ..)| !joined.contains_key(account));
        absent
            .map(|(account, ..)| node.wrap(&message.stanza, &message.row.to_string(), account))
            .collect()
    }
}

/// The parts of messages in which a nickname matters, in lower case: senders, bodies and references (XEP-0372).
fn searchable_text(messages: &[PublishedMessage]) -> String {
    let mut text = String::new();
    for PublishedMessage { stanza, .. } in messages {
        text.extend(stanza.from.as_ref().and_then(Jid::resource));
        for child in stanza.children().unwrap_or_default() {
            text.push('\n');
            if child.is("body", ns::CLIENT) {
                text.push_str(&child.text());
            }
            let reference = child.attribute("uri").and_then(Jid::from_uri);
            text.extend(reference.as_ref().and_then(Jid::resource));
        }
    }
    text.to_lowercase()
}
