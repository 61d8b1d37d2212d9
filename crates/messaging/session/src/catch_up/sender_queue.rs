//! The deferred stanzas of one room or contact, in order: copies, and spans of the room's log.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use rookery_archive::followers::occupant_position;
use rookery_delivery::{SessionDelivery, UndeliveredStanzaRecovery};
use rookery_stanza::payload::room_status;
use rookery_stanza::{BareJid, Jid, MessageType, Stanza, StanzaType, StoredMessageId};
use rookery_storage::StoreError;
use rookery_storage::message_log::{ArchivePageDirection, ArchiveRange, MessageLog, MessageRow};

use super::window::Volume;
use crate::client_state::{StanzaCoalescingKey, is_chat_state};
use crate::stream_management::UnacknowledgedStanza;

/// The bytes that a span or an author's entry counts against the session's limit, without the author's address.
const ENTRY_BYTES: usize = 48;

/// Maximum messages in one read of a log.
pub(super) const PAGE_ROWS: usize = 256;

#[derive(Clone, Debug)]
pub(super) enum QueueEntry {
    /// A stanza that is in no log, with the time of its arrival.
    Copy(Box<UnacknowledgedStanza>),
    /// The sort keys of consecutive messages in the room's log.
    Span(Range<u64>),
}

#[derive(Clone, Debug, Default)]
pub(super) struct SenderQueue {
    /// By arrival number.
    pub(super) entries: BTreeMap<u64, QueueEntry>,
    /// The arrival numbers of the presence and chat states that a later one replaces.
    replaceable: HashMap<StanzaCoalescingKey, u64>,
    /// The sort key of each occupant's last message in the spans. A span also covers the messages that the account's
    /// block list has stopped, and this keeps them out.
    pub(super) authors: BTreeMap<Jid, u64>,
    next_number: u64,
    bytes: usize,
}

/// Messages from a room's log.
#[derive(Debug, Default)]
pub(super) struct RoomLogPage {
    /// Each with its sort key.
    pub(super) messages: Vec<(u64, UnacknowledgedStanza)>,
    /// The page has all wanted messages below this sort key.
    pub(super) end: u64,
}

/// Collects stanzas for the client, up to a limit.
pub(super) struct ReleasedStanzas {
    pub(super) batch: Vec<SessionDelivery>,
    volume: Volume,
    limit: Volume,
}

// === impl SenderQueue ===

impl SenderQueue {
    /// Restores a saved queue. Its stanzas are no longer replaced.
    pub(super) fn restore(entries: Vec<QueueEntry>, authors: BTreeMap<Jid, u64>) -> Self {
        let mut queue = Self {
            bytes: authors.keys().map(author_bytes).sum(),
            authors,
            ..Self::default()
        };
        for entry in entries {
            queue.push(entry);
        }
        queue
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn copies(&self) -> impl Iterator<Item = &SessionDelivery> {
        self.entries.values().filter_map(|entry| match entry {
            QueueEntry::Copy(copy) => Some(&copy.delivery),
            QueueEntry::Span(_) => None,
        })
    }

    pub(super) fn spans(&self) -> impl Iterator<Item = &Range<u64>> {
        self.entries.values().filter_map(QueueEntry::span)
    }

    pub(super) fn needs_log(&self) -> bool {
        self.spans().next().is_some()
    }

    /// The sort keys that cover all spans, if the queue begins with a span.
    pub(super) fn next_read(&self) -> Option<Range<u64>> {
        let first = self.entries.values().next()?.span()?;
        Some(first.start..self.spans().map(|it| it.end).max()?)
    }

    /// Queues a message by its sort key in the room's log.
    pub(super) fn push_stored(&mut self, author: &Jid, order: u64) {
        self.keep_presence_of(author);
        self.remove_chat_state(author, MessageType::Groupchat);
        if self.authors.insert(author.clone(), order).is_none() {
            self.bytes += author_bytes(author);
        }
        let end = order.saturating_add(1);
        match self.entries.values_mut().next_back() {
            Some(QueueEntry::Span(last)) => last.end = end,
            _ => self.push(QueueEntry::Span(order..end)),
        }
    }

    /// Removes a sender's chat state, because a message has followed it.
    pub(super) fn remove_chat_state(&mut self, sender: &Jid, kind: MessageType) {
        self.remove_latest(&StanzaCoalescingKey::ChatState(sender.clone(), kind));
    }

    /// Queues a stanza that is in no log. A presence or chat state replaces its sender's last one.
    pub(super) fn push_copy(&mut self, copy: UnacknowledgedStanza) {
        let stanza = &copy.delivery.stanza;
        if let Some(key) = coalescing_key(stanza) {
            self.remove_latest(&key);
            self.replaceable.insert(key, self.next_number);
        } else if let Some(from) = &stanza.from {
            self.keep_presence_of(from);
        }
        self.push(QueueEntry::Copy(Box::new(copy)));
    }

    /// Moves stanzas from the front to `released`, until that is full or a message is not in `page`.
    pub(super) fn release(&mut self, page: RoomLogPage, released: &mut ReleasedStanzas) {
        let mut messages = page.messages.into_iter().peekable();
        while !released.is_full()
            && let Some(mut first) = self.entries.first_entry()
        {
            let number = *first.key();
            match first.get_mut() {
                QueueEntry::Copy(copy) => {
                    let key = coalescing_key(&copy.delivery.stanza);
                    if let Some(key) = key.filter(|it| self.replaceable.get(it) == Some(&number)) {
                        self.replaceable.remove(&key);
                    }
                    released.push(copy);
                }
                QueueEntry::Span(span) => match messages.next_if(|it| it.0 < span.end) {
                    Some((order, message))
                        if order >= span.start && has_reached(&self.authors, order, &message) =>
                    {
                        released.push(&message);
                        span.start = order + 1;
                    }
                    Some((order, _)) => span.start = span.start.max(order + 1),
                    None if page.end >= span.end => span.start = span.end,
                    None => {
                        span.start = span.start.max(page.end);
                        break;
                    }
                },
            }
            if first.get().span().is_none_or(Range::is_empty) {
                self.bytes -= first.remove().bytes();
            }
        }
        if page.end > 0 {
            self.forget_past_authors();
        }
    }

    fn forget_past_authors(&mut self) {
        let start = self.spans().next().map_or(u64::MAX, |it| it.start);
        self.authors.retain(|author, last| {
            if *last < start {
                self.bytes -= author_bytes(author);
            }
            *last >= start
        });
    }

    fn push(&mut self, entry: QueueEntry) {
        self.bytes += entry.bytes();
        self.entries.insert(self.next_number, entry);
        self.next_number += 1;
    }

    /// Keeps a presence ahead of its sender's message. The client learns from it who has written.
    fn keep_presence_of(&mut self, sender: &Jid) {
        self.replaceable
            .remove(&StanzaCoalescingKey::Presence(sender.clone()));
    }

    /// Removes a presence or chat state that is outdated, and joins the spans around it.
    fn remove_latest(&mut self, key: &StanzaCoalescingKey) {
        let Some(number) = self.replaceable.remove(key) else {
            return;
        };
        self.remove(number);
        let next = self.entries.range(number..).next();
        let Some((next, end)) = next.and_then(|(next, it)| Some((*next, it.span()?.end))) else {
            return;
        };
        if let Some((_, QueueEntry::Span(span))) = self.entries.range_mut(..number).next_back() {
            span.end = end;
            self.remove(next);
        }
    }

    fn remove(&mut self, number: u64) {
        self.bytes -= self.entries.remove(&number).map_or(0, |it| it.bytes());
    }
}

/// The key under which a later stanza replaces this one. A presence with a status code reports an event, such as a kick
/// or the client's own join, and has none.
fn coalescing_key(stanza: &Stanza) -> Option<StanzaCoalescingKey> {
    let from = stanza.from.clone()?;
    match stanza.kind {
        StanzaType::Presence(_) if !room_status::has_any(stanza) => {
            Some(StanzaCoalescingKey::Presence(from))
        }
        StanzaType::Message(kind) if is_chat_state(stanza.names()) => {
            Some(StanzaCoalescingKey::ChatState(from, kind))
        }
        _ => None,
    }
}

/// Whether a message of the room's log had reached the session.
pub(super) fn has_reached(
    authors: &BTreeMap<Jid, u64>,
    order: u64,
    message: &UnacknowledgedStanza,
) -> bool {
    let from = message.delivery.stanza.from.as_ref();
    from.and_then(|it| authors.get(it)) >= Some(&order)
}

fn author_bytes(author: &Jid) -> usize {
    author.as_str().len() + ENTRY_BYTES
}

// === impl QueueEntry ===

impl QueueEntry {
    fn span(&self) -> Option<&Range<u64>> {
        match self {
            Self::Span(span) => Some(span),
            Self::Copy(_) => None,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Copy(copy) => copy.delivery.stanza.size(),
            Self::Span(_) => ENTRY_BYTES,
        }
    }
}

// === impl RoomLogPage ===

impl RoomLogPage {
    /// Reads the first messages with these sort keys. Those that have been deleted since are missing.
    pub(super) async fn read(
        log: &dyn MessageLog,
        room: &BareJid,
        orders: Range<u64>,
        limit: Volume,
    ) -> Result<Self, StoreError> {
        let after = orders.start.checked_sub(1);
        let range = ArchiveRange::for_delivery(
            room,
            after.map(|order| StoredMessageId::from_halves(order, u64::MAX)),
            Some(StoredMessageId::from_halves(orders.end, 0)),
        );
        let (end, rows) = (ArchivePageDirection::Oldest, limit.stanzas.min(PAGE_ROWS));
        let found = range.scan(log, end, rows, limit.bytes).await?;
        let last = found.rows.last().filter(|_| !found.is_last);
        let parse = |row: &MessageRow| {
            // The span does not tell whether the account has subscribed, so the client's receipt is always reported.
            let recovery =
                UndeliveredStanzaRecovery::Occupant(occupant_position(room, row.id.order()));
            let (delivery, sent) = (
                SessionDelivery {
                    recovery,
                    ..row.to_room_message(room)?.into()
                },
                row.received,
            );
            Some((row.id.order(), UnacknowledgedStanza { delivery, sent }))
        };
        Ok(Self {
            end: last.map_or(orders.end, |row| row.id.order() + 1),
            messages: found.rows.iter().filter_map(parse).collect(),
        })
    }
}

// === impl ReleasedStanzas ===

impl ReleasedStanzas {
    pub(super) fn up_to(limit: Volume) -> Self {
        Self {
            batch: Vec::new(),
            volume: Volume::default(),
            limit,
        }
    }

    pub(super) fn unlimited() -> Self {
        Self::up_to(Volume {
            stanzas: usize::MAX,
            bytes: usize::MAX,
        })
    }

    pub(super) fn is_full(&self) -> bool {
        self.volume.fills(self.limit)
    }

    /// Adds a stanza; a message with a delay stamp (XEP-0203).
    pub(super) fn push(&mut self, stanza: &UnacknowledgedStanza) {
        let mut delivery = stanza.for_resend();
        delivery.since = None;
        self.volume.add(delivery.stanza.size());
        self.batch.push(delivery);
    }
}
