//! XEP-0198 §4: the queue of unacknowledged stanzas, and when to send `<r/>`.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use rookery_delivery::{SessionDelivery, UndeliveredStanzaRecovery};
use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::{Jid, Stanza, StanzaType, StreamCondition, StreamError, ns};
use rookery_xml::Element;
use tokio::time::Instant;

use super::inbound::wire_count;

/// The output after which the server sends another `<r/>`, although one is open. A slow client would otherwise have to
/// read all that is queued for it within the timeout.
const PROGRESS_BYTES: usize = 32 * 1024;

/// Limits on the queue of unacknowledged stanzas, and thresholds for requesting an acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamManagementLimits {
    /// Maximum number of unacknowledged stanzas.
    pub stanzas: usize,
    /// Maximum total size of the unacknowledged stanzas, in bytes.
    pub bytes: usize,
    /// Number of unacknowledged stanzas at which the server sends `<r/>`. A stored message triggers `<r/>` earlier.
    pub request_ack_after_stanzas: usize,
    /// Unacknowledged bytes at which the server sends `<r/>`. Large outputs, such as query results,
    /// would otherwise stall, because only an acknowledgement frees room in the queue.
    pub request_ack_after_bytes: usize,
    /// Timeout for the answer to `<r/>`, after which the connection counts as lost.
    pub ack_timeout: Duration,
    /// Delay before sending another `<r/>` when the client's `<a/>` did not cover all stanzas that need acknowledging.
    pub ack_request_interval: Duration,
}

/// A stanza that the client has not acknowledged.
#[derive(Clone, Debug)]
pub struct UnacknowledgedStanza {
    /// The stanza, with its id in the account's message log if it is stored.
    pub delivery: SessionDelivery,
    /// When the stanza was first sent, in Unix milliseconds. Used for its delay stamp (§4).
    pub sent: u64,
}

/// Queue of the stanzas that were sent to a client and not acknowledged yet. Counts wrap at 2^32 only on the wire.
#[derive(Clone, Debug, Default)]
pub struct UnacknowledgedQueue {
    /// The unacknowledged stanzas, in the order in which they were sent.
    queue: VecDeque<UnacknowledgedStanza>,
    /// Total size of the queued stanzas.
    bytes: usize,
    /// Number of queued stanzas that are stored messages, whose delivery must be confirmed to the store.
    awaited: usize,
    /// Number of stanzas that the client has acknowledged so far.
    acknowledged: u64,
    /// The last `<r/>` that was sent to the client.
    last_ack_request: Option<SentAckRequest>,
    /// The size of the stanzas that were written since the last `<r/>` of any kind.
    bytes_since_request: usize,
}

/// An `<r/>` that was sent to the client.
#[derive(Clone, Copy, Debug)]
struct SentAckRequest {
    at: Instant,
    /// Number of stanzas that had been sent before this `<r/>`.
    sent: u64,
    /// Whether the client has replied with `<a/>`.
    answered: bool,
}

/// The action to take when stream management's timer fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckTimerAction {
    /// No action is due yet.
    Nothing,
    /// Send `<r/>` to the client.
    RequestAck,
    /// The client did not answer `<r/>` in time. Close its connection but not its stream, so that it may resume.
    TimedOut,
}

/// Error: the client acknowledged more stanzas than the server sent (XEP-0198 §6). The stream must
/// end, because the server cannot tell which stanzas arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the client acknowledged {handled} stanzas, but only {sent} were sent (modulo 2^32)")]
pub struct HandledCountTooHigh {
    /// The number of stanzas that the client acknowledged, modulo 2^32.
    pub handled: u32,
    /// The number of stanzas that the server sent, modulo 2^32.
    pub sent: u32,
}

// === impl UnacknowledgedStanza ===

impl UnacknowledgedStanza {
    /// Returns a copy of the stanza for resending. A message gets a `<delay/>` (XEP-0203) with the
    /// time when it was first sent, which clients rely on.
    pub(crate) fn for_resend(&self) -> SessionDelivery {
        let mut delivery = self.delivery.clone();
        let stanza = &mut delivery.stanza;
        if matches!(stanza.kind, StanzaType::Message(_))
            && !stanza.has(DelayedDelivery::NAME, ns::DELAY)
        {
            let to = stanza.to.as_ref();
            let delay = DelayedDelivery {
                from: to.and_then(|to| Jid::from_parts(None, to.domain(), None).ok()),
                stamp: i64::try_from(self.sent).unwrap_or(i64::MAX),
                reason: None,
            };
            stanza.append(delay.to_element());
        }
        delivery
    }
}

// === impl UnacknowledgedQueue ===

impl UnacknowledgedQueue {
    /// Whether a batch fits into the queue. An empty queue accepts any batch, so that a large one is never stuck.
    pub fn has_room(&self, batch: &[SessionDelivery], limits: &StreamManagementLimits) -> bool {
        let bytes: usize = batch.iter().map(size).sum();
        self.queue.is_empty()
            || (self.queue.len() + batch.len() <= limits.stanzas
                && self.bytes.saturating_add(bytes) <= limits.bytes)
    }

    /// Queues a stanza that is about to be sent. `now` is in Unix milliseconds.
    pub fn sent(&mut self, delivery: SessionDelivery, now: u64) {
        self.push(UnacknowledgedStanza {
            delivery,
            sent: now,
        });
    }

    /// Moves the last `count` stanzas to the front of the queue. Call it after queueing stanzas that are older than
    /// those already there.
    pub fn put_first(&mut self, count: usize) {
        self.queue.rotate_right(count.min(self.queue.len()));
    }

    fn push(&mut self, stanza: UnacknowledgedStanza) {
        self.bytes += size(&stanza.delivery);
        self.awaited += usize::from(stanza.is_awaited());
        self.queue.push_back(stanza);
    }

    /// Applies the client's count (modulo 2^32), and returns the newly acknowledged stanzas in order. An outdated
    /// count is ignored (§4).
    ///
    /// # Errors
    /// Returns [`HandledCountTooHigh`] if the client acknowledges more stanzas than it was sent.
    pub fn acknowledge(
        &mut self,
        handled: u32,
    ) -> Result<Vec<UnacknowledgedStanza>, HandledCountTooHigh> {
        let news = handled.wrapping_sub(wire_count(self.acknowledged));
        let news = match usize::try_from(news) {
            Ok(news) if news <= self.queue.len() => news,
            _ if self.is_old(handled) => 0,
            _ => {
                return Err(HandledCountTooHigh {
                    handled,
                    sent: wire_count(self.total()),
                });
            }
        };
        if let Some(asked) = &mut self.last_ack_request {
            asked.answered = true;
        }
        self.acknowledged = self.acknowledged.wrapping_add(news as u64);
        let acknowledged = self.take(news);
        for stanza in &acknowledged {
            self.bytes -= size(&stanza.delivery);
            self.awaited -= usize::from(stanza.is_awaited());
        }
        Ok(acknowledged)
    }

    /// Removes the first `count` stanzas from the queue. Frees the queue's memory if that empties it.
    fn take(&mut self, count: usize) -> Vec<UnacknowledgedStanza> {
        if count == self.queue.len() {
            mem::take(&mut self.queue).into()
        } else {
            self.queue.drain(..count).collect()
        }
    }

    /// Whether the client's `h` value is lower than one that it has already sent, allowing for
    /// wrap-around at 2^32.
    fn is_old(&self, handled: u32) -> bool {
        const HALF: u64 = 1 << 31;
        let behind = u64::from(wire_count(self.acknowledged).wrapping_sub(handled));
        behind <= self.acknowledged.min(HALF)
    }

    /// Whether to send `<r/>` after a batch of stanzas. True if no `<r/>` is unanswered, and the queue is long, large
    /// or holds a stored message.
    ///
    /// Sending `<r/>` along with stanzas avoids waking a sleeping client a second time (XEP-0198 §8.2).
    pub fn try_request_ack(&mut self, now: Instant, limits: &StreamManagementLimits) -> bool {
        let open = self.last_ack_request.is_some_and(|asked| !asked.answered);
        let reason =
            self.is_ack_needed(limits) || self.queue.len() >= limits.request_ack_after_stanzas;
        if open || !reason {
            return false;
        }
        self.bytes_since_request = 0;
        self.last_ack_request = Some(SentAckRequest {
            at: now,
            sent: self.total(),
            answered: false,
        });
        true
    }

    /// Counts stanzas as written, up to the place where an `<r/>` must let the client show its progress. Returns that
    /// place, if the batch has one.
    pub fn next_progress_request(&mut self, batch: &[SessionDelivery]) -> Option<usize> {
        batch.iter().position(|delivery| {
            let is_due = self.bytes_since_request >= PROGRESS_BYTES;
            self.bytes_since_request = if is_due {
                0
            } else {
                self.bytes_since_request + size(delivery)
            };
            is_due
        })
    }

    /// Whether the server needs an `<a/>` from the client, either to mark a stored message as
    /// delivered or because the queue is filling up.
    fn is_ack_needed(&self, limits: &StreamManagementLimits) -> bool {
        self.awaited > 0 || self.bytes >= limits.request_ack_after_bytes.min(limits.bytes / 2)
    }

    /// Whether to send another `<r/>` right after the client's `<a/>`. True if the client acknowledged all stanzas up
    /// to the last `<r/>`, and newer ones need acknowledging too.
    pub fn try_request_next_ack(&mut self, now: Instant, limits: &StreamManagementLimits) -> bool {
        let keeps_up = self
            .last_ack_request
            .is_some_and(|asked| asked.answered && asked.sent <= self.acknowledged);
        keeps_up && self.try_request_ack(now, limits)
    }

    /// When the unanswered `<r/>` was sent, if there is one.
    pub fn ack_requested_at(&self) -> Option<Instant> {
        let open = self.last_ack_request.filter(|asked| !asked.answered);
        open.map(|asked| asked.at)
    }

    /// When to call [`due`](Self::due) next.
    pub fn deadline(&self, limits: &StreamManagementLimits) -> Option<Instant> {
        let asked = self.last_ack_request?;
        if !asked.answered {
            Some(asked.at + limits.ack_timeout)
        } else if self.is_ack_needed(limits) {
            Some(asked.at + limits.ack_request_interval)
        } else {
            None
        }
    }

    /// Returns the timer action that is due at `now`: request an acknowledgement, time out, or nothing.
    pub fn due(&mut self, now: Instant, limits: &StreamManagementLimits) -> AckTimerAction {
        if self.deadline(limits).is_none_or(|deadline| now < deadline) {
            AckTimerAction::Nothing
        } else if self.try_request_ack(now, limits) {
            AckTimerAction::RequestAck
        } else {
            AckTimerAction::TimedOut
        }
    }

    /// Treats the open `<r/>` as sent at `now`.
    pub fn postpone_ack_timeout(&mut self, now: Instant) {
        if let Some(asked) = &mut self.last_ack_request {
            asked.at = now;
        }
    }

    /// Marks an IQ request as answered by the client, so that it needs no error reply even if it stays unacknowledged
    /// (RFC 6120 §8.2.3).
    pub fn on_iq_response(&mut self, answer: &Stanza) {
        let asked = |one: &&mut UnacknowledgedStanza| {
            let (stanza, recovery) = (&one.delivery.stanza, one.delivery.recovery);
            let is_request = matches!(stanza.kind, StanzaType::Iq(kind) if kind.is_request());
            is_request && !recovery.is_copy() && stanza.id == answer.id && stanza.from == answer.to
        };
        if let Some(request) = self.queue.iter_mut().find(asked) {
            request.delivery.recovery = UndeliveredStanzaRecovery::Copy(None);
        }
    }

    /// Forgets the pending `<r/>` of a lost connection.
    pub fn detach(&mut self) {
        (self.last_ack_request, self.bytes_since_request) = (None, 0);
        self.queue.shrink_to_fit();
    }

    /// The unacknowledged stanzas in order, which are resent on resumption (§5).
    pub fn unacknowledged(&self) -> impl ExactSizeIterator<Item = &UnacknowledgedStanza> {
        self.queue.iter()
    }

    /// Returns the unacknowledged stanzas for rerouting, when the stream will not be resumed (§4).
    pub fn into_unacknowledged(self) -> Vec<UnacknowledgedStanza> {
        self.queue.into()
    }

    /// How many stanzas wait for an acknowledgement.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Whether all stanzas are acknowledged.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Total size of the unacknowledged stanzas.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// How many stanzas the client has acknowledged in all.
    pub(super) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// How many stanzas were sent in all.
    fn total(&self) -> u64 {
        self.acknowledged.wrapping_add(self.queue.len() as u64)
    }

    /// Restores the queue of a saved session.
    pub(super) fn restore(acknowledged: u64, queue: Vec<UnacknowledgedStanza>) -> Self {
        let mut outbound = Self {
            acknowledged,
            ..Self::default()
        };
        for stanza in queue {
            outbound.push(stanza);
        }
        outbound
    }
}

// === impl UnacknowledgedStanza ===

impl UnacknowledgedStanza {
    /// Whether the stanza is a stored message, whose delivery must be confirmed to the store.
    fn is_awaited(&self) -> bool {
        self.delivery.recovery.row().is_some()
    }
}

fn size(delivery: &SessionDelivery) -> usize {
    delivery.stanza.size()
}

// === impl StreamManagementLimits ===

impl Default for StreamManagementLimits {
    fn default() -> Self {
        Self {
            stanzas: 2048,
            bytes: 4 * 1024 * 1024,
            request_ack_after_stanzas: 32,
            request_ack_after_bytes: 16 * 1024,
            ack_timeout: Duration::from_secs(60),
            ack_request_interval: Duration::from_secs(10),
        }
    }
}

// === impl StreamError ===

impl From<HandledCountTooHigh> for StreamError {
    fn from(HandledCountTooHigh { handled, sent }: HandledCountTooHigh) -> Self {
        let condition = Element::new("handled-count-too-high", ns::STREAM_MANAGEMENT)
            .with_attribute("h", handled.to_string())
            .with_attribute("send-count", sent.to_string());
        Self::new(StreamCondition::UndefinedCondition)
            .with_text(format!(
                "you acknowledged {handled} stanzas, but only {sent} were sent"
            ))
            .with_application(condition)
    }
}
