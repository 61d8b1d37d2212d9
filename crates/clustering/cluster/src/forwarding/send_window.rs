//! The send window: peer messages that were sent, or are about to be, and that the peer has not acknowledged.

use std::collections::VecDeque;
use std::collections::vec_deque::Drain;

use rookery_delivery::{PeerEnvelope, PeerMessage, UnprocessedPeerMessageRef};
use rookery_wire::forwarding as wire;
use tokio::time::Instant;

use super::acked_presence::AckedPresence;
use super::codec::PeerMessageEncoder;
use super::load;
use super::returned_items::ReturnedItems;

/// Maximum number of peer messages in a batch.
pub(super) const MAX_BATCH_MESSAGES: usize = 256;

/// A batch is full at this size.
pub(super) const MAX_BATCH_BYTES: usize = 256 << 10;

/// A queued peer message.
#[derive(Debug)]
pub(super) struct QueuedPeerMessage {
    pub(super) envelope: PeerEnvelope,
    /// Estimated memory use of the message, in bytes.
    pub(super) bytes: usize,
    /// The stanzas or recipients that were removed from this message because the peer returned them.
    pub(super) taken: ReturnedItems,
}

/// A batch of encoded peer messages, ready to be sent.
#[derive(Debug)]
pub(super) struct OutgoingPeerBatch {
    pub(super) batch: wire::Batch,
    /// Number of stanzas in the batch.
    pub(super) stanzas: u64,
    /// Whether more messages may be ready, so that the next batch should follow without a pause.
    pub(super) more_follows: bool,
}

/// The messages to one peer that await its acknowledgement, and how many of them the current stream has sent.
#[derive(Debug)]
pub(super) struct SendWindow {
    /// The messages in sequence order. `None` marks a message that the peer has acknowledged.
    messages: VecDeque<Option<QueuedPeerMessage>>,
    /// Sequence number of the first element of `messages`.
    first: u64,
    /// Index in `messages` of the next message to send on the current gRPC stream.
    sent: usize,
    /// Number of the current gRPC stream to the peer. That stream sends nothing until `is_open` is
    /// set.
    stream: u64,
    is_open: bool,
    writer: PeerMessageEncoder,
    acked_presence: AckedPresence,
}

// === impl QueuedPeerMessage ===

impl QueuedPeerMessage {
    /// Splits some stanzas or recipients off this message. Returns them as a new message, and
    /// whether this message is now empty.
    ///
    /// `items` are positions in the message as it was first sent, so they stay valid when this is
    /// called again for the same message.
    fn take(&mut self, items: &[u32]) -> (PeerMessage, bool) {
        self.envelope.message.split_off(&self.taken.add(items))
    }
}

// === impl SendWindow ===

impl SendWindow {
    /// Creates an empty window.
    pub(super) fn new() -> Self {
        Self {
            messages: VecDeque::new(),
            first: 1,
            sent: 0,
            stream: 0,
            is_open: false,
            writer: PeerMessageEncoder::new(Instant::now().into_std()),
            acked_presence: AckedPresence::default(),
        }
    }

    /// Sequence number of the first message that the peer has not acknowledged.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// The size of the acknowledged presence that is kept for a resend.
    pub(super) fn retained_bytes(&self) -> usize {
        self.acked_presence.bytes()
    }

    pub(super) fn new_stream(&mut self) -> u64 {
        self.stream += 1;
        self.is_open = false;
        self.stream
    }

    pub(super) fn is_current_stream(&self, stream: u64) -> bool {
        self.stream == stream
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Allows the gRPC stream numbered `stream` to start sending. It skips the messages that the peer already has,
    /// according to its `first` report.
    pub(super) fn open(&mut self, stream: u64, first: &wire::Progress) {
        if self.stream == stream {
            self.sent = self.index(first.received.saturating_add(1));
            self.is_open = true;
        }
    }

    /// Whether the window holds messages that the current stream can send.
    pub(super) fn has_more(&self) -> bool {
        self.is_open && self.sent < self.messages.len()
    }

    /// Number of further messages that fit into the next batch, after those that already wait to be sent.
    pub(super) fn batch_room(&self) -> usize {
        MAX_BATCH_MESSAGES.saturating_sub(self.messages.len() - self.sent)
    }

    /// Appends peer messages to the window.
    pub(super) fn append(&mut self, messages: Drain<'_, QueuedPeerMessage>) {
        self.messages.extend(messages.map(Some));
    }

    /// Builds the next batch of messages. `table` is the Raft log index that the receiver's routing
    /// table must reach before it dispatches the batch.
    pub(super) fn batch(&mut self, table: u64) -> OutgoingPeerBatch {
        self.writer.set_send_time(Instant::now().into_std());
        let settled = self.messages.range(self.sent..);
        self.sent += settled.take_while(|message| message.is_none()).count();
        let first = self.first + self.sent as u64;
        let (mut bytes, mut stanzas) = (0, 0);
        let mut messages =
            Vec::with_capacity(MAX_BATCH_MESSAGES.min(self.messages.len() - self.sent));
        for entry in self.messages.range(self.sent..).map_while(Option::as_ref) {
            messages.push(self.writer.write(&entry.envelope));
            bytes += entry.bytes;
            stanzas += load::stanzas(&entry.envelope.message);
            if messages.len() == MAX_BATCH_MESSAGES || bytes >= MAX_BATCH_BYTES {
                break;
            }
        }
        self.sent += messages.len();
        OutgoingPeerBatch {
            // More messages may be waiting even if this batch is not full: a batch needs
            // consecutive sequence numbers, so it stops at an already acknowledged message.
            more_follows: messages.len() == MAX_BATCH_MESSAGES
                || bytes >= MAX_BATCH_BYTES
                || self.has_more(),
            stanzas,
            batch: wire::Batch {
                first,
                table,
                messages,
            },
        }
    }

    /// Removes and returns acknowledged messages. `ranges` holds pairs of first and last sequence number.
    pub(super) fn settle(&mut self, ranges: &[u64]) -> Vec<QueuedPeerMessage> {
        let mut settled = Vec::new();
        for range in ranges.chunks_exact(2) {
            let &[first, last] = range else { continue };
            // The range may include messages that the current gRPC stream has not sent yet, because
            // an earlier stream delivered them.
            let end = self.index(last.saturating_add(1));
            let start = self.index(first).min(end);
            for (number, place) in
                (self.first + start as u64..).zip(self.messages.range_mut(start..end))
            {
                if let Some(entry) = place.as_ref().filter(|_| start > 0) {
                    self.acked_presence.add(number, &entry.envelope.message);
                }
                settled.extend(place.take());
            }
        }
        self.drop_settled_prefix();
        settled
    }

    /// Removes the messages, or parts of messages, that the peer has handed back unprocessed.
    /// Returns them for resending, together with the queue entries that are now empty.
    pub(super) fn take_back(
        &mut self,
        unbegun: &[UnprocessedPeerMessageRef],
    ) -> (Vec<PeerEnvelope>, Vec<QueuedPeerMessage>) {
        let (mut back, mut done) = (Vec::with_capacity(unbegun.len()), Vec::new());
        for UnprocessedPeerMessageRef { number, items } in unbegun {
            let index = self.index(*number);
            let Some(place) = self.messages.get_mut(index) else {
                continue;
            };
            let Some(entry) = place else { continue };
            let (message, is_empty) = entry.take(items);
            back.push(PeerEnvelope {
                permit: entry.envelope.permit.clone(),
                number: *number,
                ..message.into()
            });
            if is_empty {
                done.extend(place.take());
            }
        }
        self.drop_settled_prefix();
        (back, done)
    }

    /// Removes and returns all messages, and stops the current stream from sending.
    pub(super) fn take_all(&mut self) -> Vec<PeerEnvelope> {
        self.new_stream();
        let messages = std::mem::take(&mut self.messages).into_iter();
        let window = (self.first..).zip(messages.map(|it| Some(it?.envelope)));
        std::mem::take(&mut self.acked_presence).merge(window)
    }

    fn drop_settled_prefix(&mut self) {
        let gone = self.messages.iter().take_while(|message| message.is_none());
        let gone = gone.count();
        self.messages.drain(..gone);
        self.first += gone as u64;
        self.sent = self.sent.saturating_sub(gone);
        self.acked_presence.trim(self.first);
    }

    /// Converts a sequence number to an index into `messages`, clamped to `0..=messages.len()`.
    fn index(&self, number: u64) -> usize {
        let index = number.saturating_sub(self.first);
        usize::try_from(index).map_or(self.messages.len(), |index| index.min(self.messages.len()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rookery_delivery::RoutedPayload;
    use rookery_stanza::{Jid, MessageType, Stanza};

    use super::*;

    proptest! {
        #[test]
        fn fan_out_recipients_can_be_taken_back_singly_in_any_order(
            order in Just((0..6_u32).collect::<Vec<_>>()).prop_shuffle(),
        ) {
            let jid = |item: u32| Jid::parse(&format!("user{item}@example.com")).unwrap();
            let stanza = Stanza::message(MessageType::Groupchat);
            let message = PeerMessage::Stanzas(RoutedPayload::Many(stanza, (0..6).map(jid).collect()));
            let mut entry = QueuedPeerMessage { envelope: message.into(), bytes: 0, taken: ReturnedItems::default() };
            for (count, item) in (1..).zip(order) {
                let (taken, is_empty) = entry.take(&[item]);
                let is_right = matches!(taken, PeerMessage::Stanzas(RoutedPayload::Many(_, to)) if to == [jid(item)]);
                prop_assert!(is_right && is_empty == (count == 6));
            }
        }
    }
}
