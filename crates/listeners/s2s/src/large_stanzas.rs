//! Tracks large outgoing stanzas, for peers that have a size limit and do not advertise it (XEP-0478).
//!
//! Such a peer processes stanzas until it meets one that is too large, and then closes the stream. We must know which
//! one it was, to bounce only that stanza and to send the later ones exactly once. With stream management, an ack
//! request goes before each large stanza. Without it, a large stanza and those after it are kept for a while after
//! they are written.

use std::time::Duration;

use rookery_stanza::{StreamCondition, StreamError};
use tokio::time::Instant;

/// Every server accepts stanzas of this size (RFC 6120 §13.12, rule 4).
pub(crate) const ALWAYS_ACCEPTED_BYTES: usize = 10_000;

/// Nearly all servers accept stanzas up to this size. After a stanza above it is sent, any even larger stanza is delayed
/// until the peer has probably accepted the first.
const USUALLY_ACCEPTED_BYTES: usize = 64_000;

/// Time for the peer's stream error to arrive, once the peer has read the stanza.
const ERROR_LATENCY: Duration = Duration::from_secs(2);

/// Bytes per second that most peers read at least. A larger stanza waits for a peer of this speed.
const USUAL_READ_RATE: u32 = 100_000;

/// Bytes per second of `normal`, the slowest shaper that ejabberd ships. Copies are kept for a peer of this speed.
const SLOWEST_READ_RATE: u32 = 3000;

/// A stream error that follows a large stanza this closely is about that stanza, and not about an earlier one.
const PROMPT_ERROR: Duration = Duration::from_secs(1);

/// How long to remember that a peer rejected a stanza as too large. During this time, stanzas of
/// that size or larger are bounced without being sent.
const REFUSAL_TTL: Duration = Duration::from_secs(600);

/// The peer's stanza size limit, as far as it is known.
#[derive(Debug, Default)]
pub(crate) struct LearnedStanzaSizeLimit {
    /// Size of the largest stanza that was written without the peer refusing it.
    accepted: usize,
    /// Size of the largest recently sent stanza, while the peer may still reject it as too large.
    /// Otherwise 0.
    held: usize,
    /// When the write of that stanza began.
    started_at: Option<Instant>,
    /// When that stanza was completely written to the socket.
    flushed_at: Option<Instant>,
    /// Whether a peer of the usual speed would have rejected that stanza by now.
    is_probably_accepted: bool,
    /// The smallest stanza size that the peer has refused as too large, and when this knowledge expires.
    refused: Option<(usize, Instant)>,
}

impl LearnedStanzaSizeLimit {
    /// Whether a stanza of this size is too large, because the peer recently rejected one of the same size or smaller.
    pub(crate) fn is_refused(&self, size: usize, now: Instant) -> bool {
        (self.refused).is_some_and(|(refused, until)| size >= refused && now < until)
    }

    pub(crate) fn record_refusal(&mut self, size: usize, now: Instant) {
        self.refused = Some((size, now + REFUSAL_TTL));
        self.accepted = 0;
    }

    /// Whether to delay a stanza of this size until the peer has accepted an earlier large one. If both were sent, a
    /// stream error would not show which of them was too large.
    pub(crate) fn must_wait(&self, size: usize) -> bool {
        self.held > USUALLY_ACCEPTED_BYTES && size > self.held && !self.is_probably_accepted
    }

    /// Records the size of a stanza that is written on a stream without stream management.
    pub(crate) fn record_written(&mut self, size: usize, now: Instant) {
        if size > ALWAYS_ACCEPTED_BYTES.max(self.accepted).max(self.held) {
            self.end_hold();
            self.held = size;
            self.started_at = Some(now);
        }
    }

    /// Whether copies of the sent stanzas must still be kept, because the peer may yet reject one
    /// as too large. The time for keeping them counts from the first call after a large stanza was
    /// sent.
    pub(crate) fn is_holding(&mut self, now: Instant) -> bool {
        if self.held == 0 {
            return false;
        }
        let flushed_at = *self.flushed_at.get_or_insert(now);
        self.is_probably_accepted = now >= flushed_at + self.time_to_reject(USUAL_READ_RATE);
        let holds = now < flushed_at + self.time_to_reject(SLOWEST_READ_RATE);
        if !holds {
            self.accepted = self.accepted.max(self.held);
        }
        holds
    }

    fn time_to_reject(&self, bytes_per_second: u32) -> Duration {
        ERROR_LATENCY + Duration::from_secs(self.held as u64) / bytes_per_second
    }

    /// When to call [`Self::is_holding`] again.
    pub(crate) fn held_until(&self) -> Option<Instant> {
        let rate = if self.is_probably_accepted {
            SLOWEST_READ_RATE
        } else {
            USUAL_READ_RATE
        };
        Some(self.flushed_at? + self.time_to_reject(rate))
    }

    pub(crate) fn is_probably_accepted(&self) -> bool {
        self.is_probably_accepted
    }

    /// Whether a stream error at `now` may be about a stanza of this size that was written before the largest one.
    pub(crate) fn is_also_suspect(&self, size: usize, now: Instant) -> bool {
        size > USUALLY_ACCEPTED_BYTES.max(self.accepted)
            && self.started_at.is_some_and(|at| now > at + PROMPT_ERROR)
    }

    pub(crate) fn end_hold(&mut self) {
        (self.held, self.flushed_at, self.is_probably_accepted) = (0, None, false);
        self.started_at = None;
    }
}

/// Whether a stream error says that a stanza was too large. Prosody adds the condition of RFC 6120 §4.9.3.14, ejabberd
/// only a text.
pub(crate) fn is_about_size(error: &StreamError) -> bool {
    let application = error.application.as_ref();
    let text = error.text.as_deref().unwrap_or_default().to_lowercase();
    application.is_some_and(|it| it.name() == "stanza-too-big")
        || error.condition == StreamCondition::PolicyViolation
            && ["too big", "too large"].iter().any(|it| text.contains(it))
}
