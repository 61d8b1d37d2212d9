//! Output queue of a connection, which tracks the stanzas that were not delivered.

use std::collections::VecDeque;

use bytes::Bytes;
use rookery_delivery::SessionDelivery;
use rookery_stanza::{Stanza, StoredMessageId};

/// Approximate size of the plaintext chunks passed to the transport: one TLS record.
const CHUNK_BYTES: usize = 16 * 1024;

/// Estimated maximum number of stanzas in a chunk, for preallocation.
const STANZAS_PER_CHUNK: usize = 64;

/// Output queue of one client connection.
///
/// `session.max_outgoing_bytes` limits the queued stanzas. Other output, such as stream management
/// replies, stays small because the server stops reading from a client that leaves its output
/// unread.
#[derive(Debug, Default)]
pub(crate) struct ClientOutputQueue {
    queue: VecDeque<ClientOutputItem>,
    // Total size of `queue`.
    queued_bytes: usize,
    // Bytes passed to the transport that the socket may not have accepted yet.
    passed_bytes: usize,
    // Stanzas in the transport's write buffer. They may not have reached the socket yet.
    in_transport: Vec<SessionDelivery>,
    // Stanzas that will not be sent because the connection is closing. They are handed back to the session.
    withheld: Vec<SessionDelivery>,
}

/// An entry of the output queue.
#[derive(Debug)]
pub(crate) enum ClientOutputItem {
    /// Stream-level output: headers, features, errors, keepalives and stream management.
    Raw(Bytes),
    /// A stanza for the client. If the connection closes before sending it, it is handed back to the session.
    Delivery(SessionDelivery),
    /// A stanza that need not be handed back if the connection closes, because the session keeps a
    /// copy until the client acknowledges it (XEP-0198).
    Retained(Stanza),
}

/// Summary of the output that was written to the socket since the last flush.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FlushedOutput {
    /// Size of the written stanzas, which no longer count against the session's output limit.
    pub(crate) bytes: usize,
    /// Ids of the stored messages that were written to the socket, in order.
    pub(crate) rows: Vec<StoredMessageId>,
}

// === impl ClientOutputQueue ===

impl ClientOutputQueue {
    /// Queues stream-level output.
    pub(crate) fn push_raw(&mut self, bytes: Bytes) {
        self.push([ClientOutputItem::Raw(bytes)]);
    }

    /// Appends items to the queue.
    pub(crate) fn push(&mut self, items: impl IntoIterator<Item = ClientOutputItem>) {
        let items = items.into_iter();
        self.queue.reserve(items.size_hint().0);
        for item in items {
            self.queued_bytes += item.size();
            self.queue.push_back(item);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Number of bytes that the socket has not accepted yet.
    pub(crate) fn bytes(&self) -> usize {
        self.queued_bytes.saturating_add(self.passed_bytes)
    }

    /// Serialises the next chunk of queued output, about one TLS record, into `plaintext`.
    pub(crate) fn next_chunk(&mut self, plaintext: &mut Vec<u8>) {
        plaintext.reserve(self.queued_bytes.min(CHUNK_BYTES));
        self.in_transport
            .reserve(self.queue.len().min(STANZAS_PER_CHUNK));
        while plaintext.len() < CHUNK_BYTES {
            let Some(item) = self.queue.pop_front() else {
                break;
            };
            self.queued_bytes -= item.size();
            self.passed_bytes += item.size();
            match item {
                ClientOutputItem::Raw(bytes) => plaintext.extend_from_slice(&bytes),
                ClientOutputItem::Retained(stanza) => stanza.write(plaintext),
                ClientOutputItem::Delivery(delivery) => {
                    delivery.stanza.write(plaintext);
                    self.in_transport.push(delivery);
                }
            }
        }
        if self.queue.is_empty() {
            self.queue = VecDeque::new();
        }
    }

    /// Records that the socket has accepted everything passed to the transport.
    pub(crate) fn flushed(&mut self) -> FlushedOutput {
        self.passed_bytes = 0;
        let taken = std::mem::take(&mut self.in_transport);
        let rows = taken
            .iter()
            .filter_map(|delivery| delivery.recovery.receipt());
        FlushedOutput {
            bytes: taken.iter().map(|delivery| delivery.stanza.size()).sum(),
            rows: rows.collect(),
        }
    }

    /// Takes the unsent stanzas out of the queue. A slow client then gets the stream error at once, instead of having
    /// to read all those stanzas first.
    ///
    /// [`undelivered`](Self::undelivered) returns them. Stream-level output, such as acknowledgements (XEP-0198 §4),
    /// stays queued.
    pub(crate) fn withhold_stanzas(&mut self) {
        let queue = std::mem::take(&mut self.queue).into_iter();
        let (said, stanzas): (Vec<_>, Vec<_>) =
            queue.partition(|it| matches!(it, ClientOutputItem::Raw(_)));
        self.queued_bytes = said.iter().map(ClientOutputItem::size).sum();
        self.queue = said.into();
        self.withheld
            .extend(stanzas.into_iter().filter_map(ClientOutputItem::delivery));
    }

    /// Removes and returns the stanzas that the client did not receive, in order.
    pub(crate) fn undelivered(&mut self) -> Vec<SessionDelivery> {
        self.withhold_stanzas();
        let mut undelivered = std::mem::take(&mut self.in_transport);
        undelivered.append(&mut self.withheld);
        undelivered
    }
}

// === impl ClientOutputItem ===

impl ClientOutputItem {
    fn size(&self) -> usize {
        match self {
            Self::Raw(bytes) => bytes.len(),
            Self::Delivery(delivery) => delivery.stanza.size(),
            Self::Retained(stanza) => stanza.size(),
        }
    }

    /// Returns the stanza to hand back to the session if this item is never sent. `None` if the
    /// item is not a stanza, or if the session has its own copy.
    pub(crate) fn delivery(self) -> Option<SessionDelivery> {
        match self {
            Self::Delivery(delivery) => Some(delivery),
            Self::Raw(_) | Self::Retained(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_delivery::UndeliveredStanzaRecovery;
    use rookery_stanza::MessageType;

    use super::*;

    fn message(id: &str, row: Option<u64>) -> ClientOutputItem {
        let stanza = Stanza::message(MessageType::Chat).with_id(id);
        ClientOutputItem::Delivery(SessionDelivery {
            recovery: row.map_or(UndeliveredStanzaRecovery::Session, |row| {
                UndeliveredStanzaRecovery::Log(id_of(row))
            }),
            ..SessionDelivery::from(stanza)
        })
    }

    fn id_of(row: u64) -> StoredMessageId {
        StoredMessageId::from_halves(row, 0)
    }

    #[test]
    fn unflushed_deliveries_are_returned_in_order() {
        let mut outgoing = ClientOutputQueue::default();
        let kept = Stanza::message(MessageType::Chat).with_id("kept");
        outgoing.push([message("1", None), ClientOutputItem::Retained(kept)]);
        outgoing.next_chunk(&mut Vec::new());
        outgoing.push_raw(Bytes::from_static(b"<r/>"));
        outgoing.push(vec![message("2", None)]);
        let ids: Vec<_> = outgoing
            .undelivered()
            .into_iter()
            .map(|d| d.stanza.id)
            .collect();
        assert_eq!(ids, [Some("1".into()), Some("2".into())]);
    }

    #[test]
    fn deliveries_set_aside_stay_undelivered_after_a_flush() {
        let mut outgoing = ClientOutputQueue::default();
        outgoing.push(vec![message("1", None)]);
        outgoing.next_chunk(&mut Vec::new());
        outgoing.push(vec![message("2", None)]);
        outgoing.withhold_stanzas();
        outgoing.flushed();
        let ids: Vec<_> = outgoing
            .undelivered()
            .into_iter()
            .map(|d| d.stanza.id)
            .collect();
        assert_eq!(ids, [Some("2".into())]);
    }

    #[test]
    fn flush_confirms_each_logged_message_once() {
        let mut outgoing = ClientOutputQueue::default();
        outgoing.push(vec![
            message("1", Some(7)),
            message("2", Some(8)),
            message("3", None),
        ]);
        outgoing.next_chunk(&mut Vec::new());
        assert_eq!(outgoing.flushed().rows, [id_of(7), id_of(8)]);
        assert_eq!(outgoing.flushed(), FlushedOutput::default());
        assert!(outgoing.undelivered().is_empty());
    }

    #[test]
    fn output_chunks_are_about_one_tls_record_long() {
        let mut outgoing = ClientOutputQueue::default();
        outgoing.push_raw(Bytes::from(vec![b' '; CHUNK_BYTES]));
        outgoing.push(vec![message("1", None)]);
        let mut piece = Vec::new();
        outgoing.next_chunk(&mut piece);
        assert_eq!(piece.len(), CHUNK_BYTES);
        assert!(!outgoing.is_empty());
    }
}
