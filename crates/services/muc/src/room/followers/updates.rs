//! Builds the updates that bring a room's archived messages to its followers.

use std::cell::{LazyCell, OnceCell};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use rookery_archive::followers::{FollowerRecord, PhoneRecord, SubscribedSpan};
use rookery_archive::{MessageClassification, PushUrgency, SenderOrRecipient};
use rookery_stanza::payload::hint::ProcessingHint;
use rookery_stanza::payload::mucsub::{EventNode, EventNodes};
use rookery_stanza::payload::room_update::{RoomUpdate, RoomUpdateKind};
use rookery_stanza::{BareJid, Jid, Stanza, StoredMessageId, ns};

use super::is_expired;
use crate::room::Room;
use crate::room::keeping::Keeping;

/// Bounds the memory for the copies of a message that individual headers need.
const BYTES_PER_RECIPIENT: usize = 512;

/// An archived message for the followers.
#[derive(Debug)]
pub(crate) struct PublishedMessage {
    /// The message as occupants get it.
    pub(crate) stanza: Stanza,
    pub(crate) row: StoredMessageId,
    /// The log has no other message between this sort key and `row`.
    pub(crate) previous: u64,
    /// Whether the room's previous home may have published it already.
    pub(crate) is_repeated: bool,
    /// The members who got a mention notification (XEP-0452), which wakes their phones already. Sorted.
    pub(crate) notified: Vec<Jid>,
}

/// Builds the wrappers for subscribers whose accounts are not on this server.
pub(crate) struct RemoteWrappers<'a> {
    room: &'a Room,
    /// The earliest join among each occupant's clients.
    joined_at: OnceCell<HashMap<&'a BareJid, u64>>,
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
        let joined = self.joined_subscribers(first.row.time());
        let texts = messages.iter().map(|it| searchable_text(&it.stanza));
        let text = LazyCell::new(|| texts.collect::<String>());
        let alerts = messages.iter().enumerate().filter(|it| it.1.is_alert());
        let alerts: Vec<_> = alerts.collect();
        // By the bounds of the messages, and the kind.
        let readers = self.access.followers.readers(first.row.order());
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (account, record) in readers.filter(|(it, _)| is_local(it)) {
            let nick = || {
                text.contains(&record.nick.to_lowercase())
                    .then(|| record.nick.clone())
            };
            for (index, span) in record.spans().enumerate() {
                let [start, end] = [span.since, span.until]
                    .map(|order| messages.partition_point(|it| it.row.order() <= order));
                let Some(next) = messages.get(start).filter(|_| start < end) else {
                    continue;
                };
                let kind = RoomUpdateKind::Messages {
                    previous: next.previous,
                    // An account that has seen the subscription end must not begin it again.
                    is_first: index == 0 && span.since >= next.previous && !next.is_repeated,
                    nodes: EventNodes(span.nodes),
                };
                let header = RoomUpdate {
                    kind,
                    nick: nick(),
                    joined: joined.get(account).cloned().unwrap_or_default(),
                };
                let group = groups.entry((start, end, kind)).or_default();
                group.push((account.to_jid(), header));
            }
            for phone in (record.phones.iter()).filter(|it| !is_expired(it, &config, self.time)) {
                let missed = self.missed_by(phone, record, messages);
                let mut alerts = alerts.iter().filter(|it| missed.contains(&it.0));
                if alerts.any(|it| !it.1.notifies(account))
                    && let Some(phone) = self.absent_phone(account, phone)
                {
                    let header = RoomUpdate {
                        nick: nick(),
                        ..RoomUpdate::new(RoomUpdateKind::Wake)
                    };
                    let group = groups.entry((missed.start, missed.end, header.kind));
                    group.or_default().push((phone, header));
                }
            }
        }
        let build = |((start, end, kind), to)| {
            self.updates_of_kind(kind, messages.get(start..end).unwrap_or_default(), to)
        };
        groups.into_iter().flat_map(build).collect()
    }

    /// Which of these messages wake a phone that is not in the room. Updates can be late: the phone may have got the first
    /// messages as an occupant, and a new subscription may cover the last.
    fn missed_by(
        &self,
        phone: &PhoneRecord,
        record: &FollowerRecord,
        messages: &[PublishedMessage],
    ) -> Range<usize> {
        // A time in the future is from another node's clock.
        let left = Some(phone.last_seen).filter(|it| *it <= self.time);
        let had = |it: &&PublishedMessage| !it.is_repeated && Some(it.row.time()) < left;
        let is_subscribed =
            EventNodes(record.nodes.unwrap_or_default()).contains(EventNode::Messages);
        let end = messages.partition_point(|it| !is_subscribed || it.row.order() <= record.since);
        messages.iter().take(end).take_while(had).count()..end
    }

    fn updates_of_kind(
        &self,
        kind: RoomUpdateKind,
        messages: &[PublishedMessage],
        to: Vec<(Jid, RoomUpdate)>,
    ) -> Vec<(Stanza, Vec<Jid>)> {
        let stanzas: Vec<_> = messages.iter().map(|it| it.stanza.clone()).collect();
        shared_updates(&RoomUpdate::new(kind), &self.jid, "update", &stanzas, to)
    }

    pub(crate) fn remote_wrappers(&self) -> RemoteWrappers<'_> {
        RemoteWrappers {
            room: self,
            joined_at: OnceCell::new(),
        }
    }
}

impl<'a> RemoteWrappers<'a> {
    /// Wraps a logged message, if the subscriber gets it and was not in the room.
    pub(crate) fn wrap(
        &self,
        message: &Stanza,
        row: StoredMessageId,
        to: &BareJid,
    ) -> Option<Stanza> {
        let (node, order, access) = (
            EventNode::of_message(message),
            row.order(),
            &self.room.access,
        );
        let covers = |it: SubscribedSpan| {
            it.since < order && order <= it.until && EventNodes(it.nodes).contains(node)
        };
        // Another server would give the wrapper to the joined client too.
        let was_joined = || self.joined_at().get(to).is_some_and(|it| *it < row.time());
        if !access.followers.get(to)?.spans().any(covers) || was_joined() {
            return None;
        }
        let mut wrapper = node.wrap(message, &row.to_string(), to);
        if !access.has_archive() || Keeping::of(message) < Keeping::Archive {
            wrapper.append(ProcessingHint::NoPermanentStore.to_element());
        }
        Some(wrapper)
    }

    fn joined_at(&self) -> &HashMap<&'a BareJid, u64> {
        self.joined_at.get_or_init(|| {
            let mut times = HashMap::new();
            for (occupant, client) in self.room.occupants.clients() {
                let time = times.entry(&occupant.account).or_insert(u64::MAX);
                *time = client.joined_at.min(*time);
            }
            times
        })
    }
}

/// Builds one update for the recipients whose header is `common`. The others share more of them the larger they are.
pub(crate) fn shared_updates(
    common: &RoomUpdate,
    room: &BareJid,
    id: &str,
    stanzas: &[Stanza],
    to: Vec<(Jid, RoomUpdate)>,
) -> Vec<(Stanza, Vec<Jid>)> {
    let (plain, individual): (Vec<_>, Vec<_>) =
        to.into_iter().partition(|(_, header)| header == common);
    let sharers = 1 + stanzas.iter().map(Stanza::size).sum::<usize>() / BYTES_PER_RECIPIENT;
    let build = |to: &[(Jid, RoomUpdate)]| {
        (
            common.to_shared_stanza(room, id, stanzas, to),
            to.iter().map(|(jid, _)| jid.clone()).collect(),
        )
    };
    plain
        .chunks(usize::MAX)
        .chain(individual.chunks(sharers))
        .map(build)
        .collect()
}

/// The parts of a message in which a nickname matters, in lower case: sender, body and references (XEP-0372).
pub(super) fn searchable_text(stanza: &Stanza) -> String {
    let mut text = String::new();

    text.extend(stanza.from.as_ref().and_then(Jid::resource));
    for child in stanza.children().unwrap_or_default() {
        text.push('\n');
        if child.is("body", ns::CLIENT) {
            text.push_str(&child.text());
        }
        let reference = child.attribute("uri").and_then(Jid::from_uri);
        text.extend(reference.as_ref().and_then(Jid::resource));
    }
    text.to_lowercase()
}
