//! The outbound queue for one remote server, including the stanzas that it has not acknowledged (XEP-0198).

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_delivery::{RemoteRoomDeduplicator, ServiceStanza, UnreachableReason};
use rookery_stanza::{IqType, Jid, MessageType, Stanza, StanzaType};
use tokio::sync::Notify;
use tokio::time::Instant as Moment;

use crate::header;
use crate::large_stanzas::{ALWAYS_ACCEPTED_BYTES, LearnedStanzaSizeLimit};
use crate::received::ReceivedStanzaCounts;

/// Approximate size of one write.
const BATCH_BYTES: usize = 64 * 1024;

/// A stanza is bounced instead of resent once it is suspected of causing this many stream errors.
const MAX_STREAM_ERRORS_PER_STANZA: u32 = 2;

/// Maximum number of written stanzas kept for resending, in case the peer closes the stream because one is too large.
const MAX_HELD_STANZAS: usize = 2048;
/// Maximum total size of the written stanzas kept for resending, in case the peer rejects one as too large.
const MAX_HELD_BYTES: usize = 2 * 1024 * 1024;

/// The stream management ack request (XEP-0198 §4).
pub(crate) const ACK_REQUEST: &[u8] = b"<r xmlns='urn:xmpp:sm:3'/>";

/// What is needed to resume a broken stream (XEP-0198). The server that opened the stream is the
/// one to resume it.
#[derive(Clone, Debug)]
pub(crate) enum S2sResumptionState {
    /// This server opened the stream for the domain `local`; `received` counts the stanzas received on it.
    ByUs {
        id: String,
        local: String,
        received: Arc<Mutex<ReceivedStanzaCounts>>,
    },
    /// The peer opened the stream. Holds the stream's resumption id.
    ByThem(String),
}

/// The next batch of stanzas to write.
#[derive(Debug, Default)]
pub(crate) struct StanzaWriteBatch {
    pub(crate) bytes: Vec<u8>,
    /// Local domains that are not yet authenticated on the stream. Their stanzas stay queued.
    pub(crate) unauthenticated: BTreeSet<String>,
    /// Stanzas that are too large for the peer.
    pub(crate) too_large: Vec<ServiceStanza>,
}

/// The stanzas queued for one remote server, and the state of the stream that sends them.
pub(crate) struct RemoteServerQueue {
    waiting: VecDeque<ServiceStanza>,
    /// Stanzas that were written but that the peer has not yet acknowledged.
    sent: VecDeque<ServiceStanza>,
    /// Number of stanzas that the peer has acknowledged on this stream.
    acknowledged: u32,
    /// Total size of `waiting` and `sent`.
    bytes: usize,
    pub(crate) resumable: Option<S2sResumptionState>,
    /// The connection broke and the peer may have stanzas for us, so the stream should be resumed.
    pub(crate) needs_resume: bool,
    pub(crate) wake: Arc<Notify>,
    /// Whether the peer was reachable recently.
    pub(crate) was_reachable: bool,
    /// Why the last connection attempt failed. Set during the back-off, when new stanzas bounce with this reason.
    pub(crate) backoff_reason: Option<UnreachableReason>,
    /// The local domains that have sent stanzas through this queue.
    local_domains: BTreeSet<String>,
    /// Whether this server must open a stream itself. That is needed if the bidirectional streams
    /// that the peer opened are not authenticated for every local domain in this queue.
    pub(crate) needs_own_stream: bool,
    /// Whether the current stream is bidirectional (XEP-0288).
    pub(crate) is_bidirectional: bool,
    /// The peer's address, while there is a stream.
    pub(crate) peer: Option<SocketAddr>,
    /// When a stanza was last queued.
    last_used: Moment,
    /// Whether to close the stream once the queue is empty.
    pub(crate) close_when_empty: bool,
    /// How many stream errors the peer has sent that may be caused by the oldest unacknowledged
    /// stanza.
    stream_error_count: u32,
    /// How many of the next stanzas are sent with an ack request each. This is done for the stanzas
    /// resent after a stream error, so that the acks show which one causes the error.
    suspect_count: usize,
    /// Whether the current stream has stream management.
    pub(crate) has_stream_management: bool,
    /// Number of stanzas at the front of `sent` that are completely written to the socket. They are
    /// kept only in case the peer rejects one as too large.
    flushed: usize,
    large: LearnedStanzaSizeLimit,
    /// The peer's domain in punycode, if the peer writes it that way rather than in Unicode.
    pub(crate) ascii_domain: Option<String>,
}

// === impl RemoteServerQueue ===

impl RemoteServerQueue {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            waiting: VecDeque::new(),
            sent: VecDeque::new(),
            acknowledged: 0,
            bytes: 0,
            resumable: None,
            needs_resume: false,
            wake: Arc::default(),
            was_reachable: false,
            backoff_reason: None,
            local_domains: BTreeSet::new(),
            needs_own_stream: false,
            is_bidirectional: false,
            peer: None,
            last_used: now,
            close_when_empty: false,
            stream_error_count: 0,
            suspect_count: 0,
            has_stream_management: false,
            flushed: 0,
            large: LearnedStanzaSizeLimit::default(),
            ascii_domain: None,
        }
    }

    /// When a stanza was last queued, if the queue is empty and its stream is not closing.
    pub(crate) fn idle_since(&self) -> Option<Moment> {
        (self.stanzas() == 0 && !self.close_when_empty).then_some(self.last_used)
    }

    /// Closes the stream once the queue is empty.
    pub(crate) fn request_close(&mut self) {
        self.close_when_empty = true;
        self.wake.notify_one();
    }

    /// Number of queued and unacknowledged stanzas.
    pub(crate) fn stanzas(&self) -> usize {
        self.waiting.len() + self.sent.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push(&mut self, outward: ServiceStanza, now: Moment) {
        self.last_used = now;
        let local_domain = sender(&outward);
        if !self.local_domains.contains(local_domain) {
            self.local_domains.insert(local_domain.to_owned());
        }
        self.bytes += outward.stanza.size();
        self.waiting.push_back(outward);
        self.wake.notify_one();
    }

    /// See [`RemoteRoomDeduplicator::adopt_original`].
    pub(crate) fn adopt_original(&mut self, duplicate: &mut ServiceStanza) {
        let queued = self.sent.iter_mut().chain(&mut self.waiting);
        RemoteRoomDeduplicator::adopt_original(duplicate, queued);
    }

    /// Serialises the next batch of queued stanzas, skipping those whose sender domain is not yet
    /// authenticated on the stream. The serialised stanzas are kept until the peer acknowledges
    /// them.
    pub(crate) fn write(
        &mut self,
        is_authenticated: impl Fn(&str) -> bool,
        takes: impl Fn(usize) -> bool,
        now: Moment,
    ) -> StanzaWriteBatch {
        let (mut piece, mut left) = (StanzaWriteBatch::default(), Vec::new());
        while piece.bytes.len() < BATCH_BYTES
            && let Some(mut outward) = self.waiting.pop_front()
        {
            let (sender, size) = (sender(&outward), outward.stanza.size());
            if !is_authenticated(sender) {
                if !piece.unauthenticated.contains(sender) {
                    piece.unauthenticated.insert(sender.to_owned());
                }
                left.push(outward);
                continue;
            }
            if self.large.must_wait(size) {
                left.push(outward);
                break;
            }
            let start = piece.bytes.len();
            let is_suspect = size > ALWAYS_ACCEPTED_BYTES || self.suspect_count > 0;
            if self.has_stream_management && is_suspect && start > 0 {
                piece.bytes.extend_from_slice(ACK_REQUEST);
            }
            let before = piece.bytes.len();
            let to_domain = self.ascii_domain.as_deref();
            header::write_stanza(&outward.stanza, to_domain, &mut piece.bytes);
            if !takes(piece.bytes.len() - before) || self.large.is_refused(size, self.last_used) {
                piece.bytes.truncate(start);
                piece.too_large.push(outward);
                continue;
            }
            if !self.has_stream_management {
                self.large.record_written(size, now);
            }
            if is_response(&outward.stanza) {
                // Stop counting an IQ result or error against its sender's flow-control limit now,
                // without waiting for the peer's ack. Otherwise two servers that send each other
                // many requests could both stop reading, each waiting for the other's acks.
                outward.permit = None;
            }
            self.sent.push_back(outward);
        }
        for outward in left.into_iter().rev() {
            self.waiting.push_front(outward);
        }
        self.subtract_bytes(&piece.too_large);
        piece
    }

    /// The local domain that sent the oldest queued stanza. If the queue is empty, any local domain
    /// that has used it.
    pub(crate) fn first_sender(&self) -> Option<String> {
        let mut all = self.sent.iter().chain(&self.waiting);
        let first = all.next().map(|outward| sender(outward).to_owned());
        first.or_else(|| self.local_domains.first().cloned())
    }

    /// Each local domain that has used this queue, with its number of undelivered stanzas.
    pub(crate) fn local_domains(&self) -> impl Iterator<Item = (&str, usize)> {
        let waiting = |local_domain: &str| {
            let all = self.sent.iter().chain(&self.waiting);
            all.filter(|outward| sender(outward) == local_domain)
                .count()
        };
        let local_domains = self.local_domains.iter();
        local_domains.map(move |local_domain| (&**local_domain, waiting(local_domain)))
    }

    /// Whether the queue is idle: it has no stanzas, no stream to resume and no request to close.
    pub(crate) fn is_idle(&self) -> bool {
        self.stanzas() == 0 && !self.close_when_empty && !self.needs_resume
    }

    /// Removes the unwritten stanzas of one local domain.
    pub(crate) fn take_from_domain(&mut self, domain: &str) -> Vec<ServiceStanza> {
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let (taken, left): (Vec<_>, Vec<_>) = waiting.partition(|it| sender(it) == domain);
        self.waiting = left.into();
        self.local_domains.remove(domain);
        self.subtract_bytes(&taken);
        taken
    }

    /// Returns the resumption state of the broken stream, if either side still has stanzas to
    /// deliver on it.
    pub(crate) fn stream_to_resume(&mut self) -> Option<S2sResumptionState> {
        let resumable = self.resumable.clone()?;
        let is_needed = match resumable {
            S2sResumptionState::ByUs { .. } => self.stanzas() > 0 || self.needs_resume,
            S2sResumptionState::ByThem(_) => self.has_unacknowledged(),
        };
        is_needed.then_some(resumable)
    }

    /// Whether any written stanza is unacknowledged.
    pub(crate) fn has_unacknowledged(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Number of stanzas that the peer has acknowledged on this stream.
    pub(crate) fn acknowledged(&self) -> u32 {
        self.acknowledged
    }

    /// Number of stanzas written on this stream.
    pub(crate) fn written(&self) -> u32 {
        let unread = u32::try_from(self.sent.len()).unwrap_or(u32::MAX);
        self.acknowledged.wrapping_add(unread)
    }

    /// Applies an ack and returns the newly delivered stanzas. `None` if `count` exceeds the number written.
    pub(crate) fn acknowledge(&mut self, count: u32) -> Option<Vec<ServiceStanza>> {
        let new = usize::try_from(count.wrapping_sub(self.acknowledged)).unwrap_or(usize::MAX);
        if new > self.sent.len() {
            return None;
        }
        self.acknowledged = count;
        self.suspect_count = self.suspect_count.saturating_sub(new);
        if new > 0 {
            self.stream_error_count = 0;
        }
        let through: Vec<_> = self.sent.drain(..new).collect();
        self.subtract_bytes(&through);
        Some(through)
    }

    /// Counts all written stanzas as delivered. For streams without stream management, where the peer sends no acks.
    pub(crate) fn mark_all_delivered(&mut self) -> Vec<ServiceStanza> {
        self.flushed = self.sent.len();
        self.release_flushed()
    }

    /// On a stream without stream management, records that the socket has been flushed. Returns the
    /// sent stanzas, which now count as delivered. Returns none yet if the peer may still reject
    /// one of them as too large.
    pub(crate) fn flush(&mut self, now: Moment) -> Vec<ServiceStanza> {
        let has_room = self.sent.len() <= MAX_HELD_STANZAS && self.bytes <= MAX_HELD_BYTES;
        if !has_room || self.close_when_empty || !self.large.is_holding(now) {
            return self.mark_all_delivered();
        }
        for outward in self.sent.iter_mut().skip(self.flushed) {
            // Stop counting the stanza against its sender's flow-control limit, so that the copy
            // kept for resending does not throttle the sender.
            outward.permit = None;
        }
        self.flushed = self.sent.len();
        Vec::new()
    }

    /// Removes and returns the written stanzas that were kept in case one was too large. They now count as delivered.
    pub(crate) fn release_flushed(&mut self) -> Vec<ServiceStanza> {
        self.large.end_hold();
        let flushed = std::mem::take(&mut self.flushed).min(self.sent.len());
        let through: Vec<_> = self.sent.drain(..flushed).collect();
        self.subtract_bytes(&through);
        through
    }

    /// Number of stanzas that are kept only in case the peer is unusually slow. Nothing needs to wait for them.
    pub(crate) fn probably_delivered(&self) -> usize {
        if self.large.is_probably_accepted() {
            self.flushed
        } else {
            0
        }
    }

    pub(crate) fn held_until(&self) -> Option<Moment> {
        self.large.held_until()
    }

    /// Starts to use a new or resumed stream, and queues the unacknowledged stanzas for resending.
    /// `read` is the number of our stanzas that the peer has already handled on that stream.
    pub(crate) fn attach_stream(&mut self, resumable: Option<S2sResumptionState>, read: u32) {
        self.acknowledged = read;
        self.close_when_empty = false;
        self.resumable = resumable;
        self.send_again();
    }

    /// Moves the unacknowledged stanzas back to the front of the queue.
    pub(crate) fn send_again(&mut self) {
        self.flushed = 0;
        self.large.end_hold();
        for outward in std::mem::take(&mut self.sent).into_iter().rev() {
            self.waiting.push_front(outward);
        }
    }

    /// Handles a "stanza too large" stream error by removing the largest unacknowledged stanza.
    /// Returns `None` if that stanza cannot have been the cause.
    ///
    /// Returns the removed stanza, and separately the stanzas sent before it, which the peer has
    /// processed. The stanzas sent after it are queued for resending. If a slow peer may have stopped at
    /// an earlier large stanza, resending starts there.
    pub(crate) fn take_too_large(
        &mut self,
        now: Moment,
    ) -> Option<(ServiceStanza, Vec<ServiceStanza>)> {
        let sizes = self.sent.iter().map(|outward| outward.stanza.size());
        let (at, size) = sizes.enumerate().rev().max_by_key(|(_, size)| *size)?;
        // Every server accepts a small stanza, so it cannot be the cause. With stream management,
        // only the oldest unacknowledged stanza can be: we request an ack before each large stanza,
        // so the peer has acknowledged all earlier ones.
        if size <= ALWAYS_ACCEPTED_BYTES || self.has_stream_management && at > 0 {
            return None;
        }
        let mut earlier = self.sent.iter().take(at);
        let suspect = earlier.position(|it| self.large.is_also_suspect(it.stanza.size(), now));
        self.large.record_refusal(size, now);
        self.flushed = suspect.unwrap_or(at);
        let through = self.release_flushed();
        Some((self.take_unacknowledged(at - through.len())?, through))
    }

    /// Counts a stream error that the first unacknowledged stanza may have caused. On the second such error, removes
    /// and returns that stanza, because resending it would block the queue forever.
    pub(crate) fn record_stream_error(&mut self) -> Option<ServiceStanza> {
        self.suspect_count = self.sent.len();
        self.stream_error_count += 1;
        if self.stream_error_count < MAX_STREAM_ERRORS_PER_STANZA {
            return None;
        }
        self.take_unacknowledged(0)
    }

    /// Removes one unacknowledged stanza. The stream can then no longer be resumed, because
    /// our stanza count would differ from the peer's.
    fn take_unacknowledged(&mut self, at: usize) -> Option<ServiceStanza> {
        self.send_again();
        (self.stream_error_count, self.resumable) = (0, None);
        let taken = self.waiting.remove(at);
        self.subtract_bytes(taken.as_slice());
        taken
    }

    /// Removes all stanzas, so that they can be bounced.
    pub(crate) fn take_all(&mut self) -> Vec<ServiceStanza> {
        self.send_again();
        self.bytes = 0;
        self.resumable = None;
        (self.needs_resume, self.was_reachable) = (false, false);
        std::mem::take(&mut self.waiting).into()
    }

    /// Removes all stanzas, so that they can be rerouted to the cluster node that now sends to this remote domain.
    /// Removes none if this node has already begun to send them.
    pub(crate) fn take_unstarted(&mut self) -> Vec<ServiceStanza> {
        // Reroute only if no stanza has been written yet. A queued stanza whose `permit` is `None`
        // was written to an earlier stream, and its sender no longer keeps a copy to resend.
        let is_unstarted = self.peer.is_none()
            && self.resumable.is_none()
            && self.sent.is_empty()
            && self.waiting.iter().all(|it| it.permit.is_some());
        if !is_unstarted {
            return Vec::new();
        }
        self.bytes = 0;
        std::mem::take(&mut self.waiting).into()
    }

    /// Removes and returns the unsent stanzas that entered the server earlier than `before`.
    ///
    /// Overdue stanzas that were sent and await an ack are kept, but stop counting towards their
    /// sender's flow-control limit.
    pub(crate) fn take_overdue(&mut self) -> Vec<ServiceStanza> {
        let overdue = ServiceStanza::take_overdue(&mut self.waiting, self.sent.iter_mut());
        self.subtract_bytes(&overdue);
        overdue
    }

    fn subtract_bytes(&mut self, gone: &[ServiceStanza]) {
        let bytes: usize = gone.iter().map(|outward| outward.stanza.size()).sum();
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// Whether the stanza is a response or an error, which is never answered.
fn is_response(stanza: &Stanza) -> bool {
    matches!(
        stanza.kind,
        StanzaType::Iq(IqType::Result | IqType::Error) | StanzaType::Message(MessageType::Error)
    )
}

/// The domain in the stanza's `from` address.
fn sender(outward: &ServiceStanza) -> &str {
    let from = outward.stanza.from.as_ref();
    from.map(Jid::domain).unwrap_or_default()
}

#[cfg(test)]
mod tests;
