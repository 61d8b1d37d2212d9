//! XEP-0198: Stream Management.
//!
//! [`StreamManagement`] holds one session's state: the handled stanzas of the client ([`Inbound`]), the unacknowledged
//! stanzas for it ([`Outbound`]), and whether the stream can be resumed ([`may_resume`]). It outlives the connection,
//! and is serialised as one record.
//!
//! It has no clock, connection or store: the session feeds it events and executes the actions that it returns. The
//! session also supplies stream ids, which must be unguessable.

mod element;
mod inbound;
mod metrics;
mod outbound;
mod record;
mod resumption;
#[cfg(test)]
mod tests;

use std::time::Duration;

use rookery_delivery::Delivery;
use rookery_stanza::{Condition, Stanza, StreamCondition, StreamError};
use tokio::time::Instant;

pub use element::{Command, ElementError, Enable, Failed, Reply, Resumable, Resume};
pub use inbound::Inbound;
pub use metrics::{DetachedEnd, Metrics, Mode, Origin, ResumeResult};
pub use outbound::{Limits, Outbound, TimerAction, TooHigh, Unacknowledged};
pub(crate) use record::UnacknowledgedMessage;
pub use resumption::{PreviousStream, Requester, SmId, may_resume};

/// The stream management of one session.
#[derive(Clone, Debug, Default)]
pub struct StreamManagement {
    limits: Limits,
    managed: Option<Managed>,
}

/// The state once stream management is enabled.
#[derive(Clone, Debug)]
struct Managed {
    inbound: Inbound,
    outbound: Outbound,
    resumption: Option<Resumption>,
}

/// The id and timeout of a resumable stream.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Resumption {
    id: SmId,
    /// Seconds for which the stream can be resumed after its connection is lost.
    max: u32,
    /// When the connection was lost, in Unix milliseconds; `None` while the client is connected.
    detached: Option<u64>,
}

/// An action for the session to carry out.
#[derive(Debug)]
pub enum Effect {
    /// Write this element to the client, after all earlier output.
    Reply(Reply),
    /// The client has acknowledged these stanzas.
    Confirmed(Vec<Unacknowledged>),
    /// End the stream, and with it the session.
    Fail(Box<StreamError>),
}

/// The result of a successful stream resumption (XEP-0198 §5).
#[derive(Debug)]
pub struct Resumed {
    /// The `<resumed/>` element, to be sent before the resent stanzas.
    pub reply: Reply,
    /// The stanzas that the client has just acknowledged.
    pub confirmed: Vec<Unacknowledged>,
    /// The stanzas to resend, in order. They stay unacknowledged.
    pub again: Vec<Delivery>,
}

/// Why an authorised resume request did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResumeError {
    /// The client did not enable resumption for this stream.
    #[error("resumption was not enabled for this stream")]
    NotResumable,
    /// Stanzas from the old connection are not yet delivered, stored or bounced, so the request must wait. Otherwise
    /// the handled count would omit them, and the client would send them twice.
    #[error("resumption must wait: {0} stanzas from the old connection are still being processed")]
    Unsettled(u64),
    /// The client acknowledged more stanzas than it was sent (§6). The new stream ends with this error, and the old one
    /// is unaffected.
    #[error(transparent)]
    TooHigh(#[from] TooHigh),
}

// === impl StreamManagement ===

impl StreamManagement {
    /// Creates the state of a session whose client has not enabled stream management yet.
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            managed: None,
        }
    }

    /// Applies this server's limits to a state that was read from a record.
    pub fn with_limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    /// Sets the timeout for the client's answer to `<r/>`.
    pub fn expect_answers_within(&mut self, time: Duration) {
        self.limits.answer_within = time;
    }

    /// Whether the client has enabled stream management.
    pub fn is_enabled(&self) -> bool {
        self.managed.is_some()
    }

    /// Handles `<enable/>` (§3). `offer` holds the resumption parameters, or `None` if resumption is unavailable.
    pub fn enable(&mut self, enable: Enable, bound: bool, offer: Option<Resumable>) -> Vec<Effect> {
        if self.is_enabled() {
            let error = StreamError::new(StreamCondition::PolicyViolation)
                .with_text("stream management is enabled already");
            return vec![
                Effect::Reply(Reply::Failed(Failed::OUT_OF_ORDER)),
                Effect::Fail(Box::new(error)),
            ];
        }
        if !bound {
            return vec![Effect::Reply(Reply::Failed(Failed::OUT_OF_ORDER))];
        }
        let offer = offer.filter(|_| enable.resume).map(|offer| Resumable {
            max: offer.max.min(enable.max.unwrap_or(u32::MAX)),
            ..offer
        });
        self.managed = Some(Managed {
            inbound: Inbound::default(),
            outbound: Outbound::default(),
            resumption: offer.as_ref().map(Resumption::new),
        });
        vec![Effect::Reply(Reply::Enabled(offer))]
    }

    /// Counts a stanza from the client, and returns its sequence number; `None` if stream management is off.
    pub fn received(&mut self) -> Option<u64> {
        Some(self.managed.as_mut()?.inbound.received())
    }

    /// Marks a client's stanza as delivered, stored or bounced. Returns an `<a/>` if the client waits for one (§4).
    pub fn settled(&mut self, number: u64) -> Option<Reply> {
        let inbound = &mut self.managed.as_mut()?.inbound;
        inbound
            .settle(number)
            .then(|| Reply::Answer(inbound.handled()))
    }

    /// Handles `<r/>` (§4). `None` defers the reply until the client's stanzas are delivered, stored or bounced, or
    /// until it is [overdue](Self::overdue).
    pub fn requested(&mut self) -> Option<Reply> {
        match &mut self.managed {
            Some(managed) => managed.inbound.asked().map(Reply::Answer),
            None => Some(Reply::Failed(Failed::OUT_OF_ORDER)),
        }
    }

    /// Returns a deferred `<a/>` with the current count, if the client still waits for one.
    pub fn overdue(&mut self) -> Option<Reply> {
        let inbound = &mut self.managed.as_mut()?.inbound;
        inbound.overdue().map(Reply::Answer)
    }

    /// Returns an unrequested `<a/>` with the current count; `None` if stream management is off.
    pub fn tell(&mut self) -> Option<Reply> {
        let inbound = &mut self.managed.as_mut()?.inbound;
        Some(Reply::Answer(inbound.told()))
    }

    /// When the unanswered `<r/>` was sent, if there is one.
    pub fn asked(&self) -> Option<Instant> {
        self.managed.as_ref()?.outbound.open_question()
    }

    /// Handles `<a/>` with the count `handled` (§4, §6).
    pub fn answered(&mut self, handled: u32, now: Instant) -> Vec<Effect> {
        let Some(managed) = &mut self.managed else {
            return vec![Effect::Reply(Reply::Failed(Failed::OUT_OF_ORDER))];
        };
        match managed.outbound.acknowledge(handled) {
            Err(too_high) => vec![Effect::Fail(Box::new(too_high.into()))],
            Ok(confirmed) => {
                let mut effects = Vec::with_capacity(2);
                if !confirmed.is_empty() {
                    effects.push(Effect::Confirmed(confirmed));
                }
                if managed.outbound.ask_on(now, &self.limits) {
                    effects.push(Effect::Reply(Reply::Request));
                }
                effects
            }
        }
    }

    /// Returns the reaction to a malformed stream management element: `<failed/>` or a stream error (§6).
    pub fn malformed(error: ElementError) -> Effect {
        match error {
            ElementError::Enable | ElementError::Resume => {
                Effect::Reply(Reply::Failed(Failed::new(Condition::BadRequest)))
            }
            ElementError::Answer => Effect::Fail(Box::new(
                StreamError::new(StreamCondition::InvalidXml).with_text(error.to_string()),
            )),
        }
    }

    /// Whether a batch fits into the queue of unacknowledged stanzas. Always true while stream management is off.
    pub fn has_room(&self, batch: &[Delivery]) -> bool {
        let managed = self.managed.as_ref();
        managed.is_none_or(|managed| managed.outbound.has_room(batch, &self.limits))
    }

    /// Queues a stanza that is about to be sent, until the client acknowledges it. `now` is in Unix milliseconds.
    pub fn sent(&mut self, delivery: &Delivery, now: u64) {
        if let Some(managed) = &mut self.managed {
            managed.outbound.sent(delivery.clone(), now);
        }
    }

    /// Moves the last `count` queued stanzas, which predate `<enable/>`, to the front, so that a resuming client gets
    /// them first.
    pub fn put_first(&mut self, count: usize) {
        if let Some(managed) = &mut self.managed {
            managed.outbound.put_first(count);
        }
    }

    /// Notes the client's response to an IQ request, which then needs no error reply when the session ends.
    pub fn answers(&mut self, answer: &Stanza) {
        if let Some(managed) = &mut self.managed {
            managed.outbound.answered(answer);
        }
    }

    /// Returns an `<r/>` to send after a batch of stanzas, if an acknowledgement request is due (§4).
    pub fn flushed(&mut self, now: Instant) -> Option<Reply> {
        let outbound = &mut self.managed.as_mut()?.outbound;
        outbound.ask(now, &self.limits).then_some(Reply::Request)
    }

    /// When to call [`due`](Self::due) next.
    pub fn deadline(&self) -> Option<Instant> {
        self.managed.as_ref()?.outbound.deadline(&self.limits)
    }

    /// Returns the timer action that is due at `now`: request an acknowledgement, time out, or nothing.
    pub fn due(&mut self, now: Instant) -> TimerAction {
        self.managed
            .as_mut()
            .map_or(TimerAction::Nothing, |managed| {
                managed.outbound.due(now, &self.limits)
            })
    }

    /// Records that the connection was lost without `</stream:stream>`, at `now` in Unix milliseconds. Returns whether
    /// the stream can be resumed (§7).
    pub fn detach(&mut self, now: u64) -> bool {
        let Some(managed) = &mut self.managed else {
            return false;
        };
        managed.outbound.detach();
        match &mut managed.resumption {
            Some(resumption) => {
                resumption.detached = Some(now);
                true
            }
            None => false,
        }
    }

    /// When a stream without a connection can no longer be resumed, in unix milliseconds.
    pub fn expires(&self) -> Option<u64> {
        let resumption = self.managed.as_ref()?.resumption.as_ref()?;
        let max = u64::from(resumption.max) * 1000;
        Some(resumption.detached?.saturating_add(max))
    }

    /// For how many seconds after its connection was lost the stream can be resumed.
    pub fn max(&self) -> Option<u32> {
        let resumption = self.managed.as_ref()?.resumption.as_ref()?;
        Some(resumption.max)
    }

    /// Keeps the stream resumable for at least `max` seconds after its connection is lost.
    pub fn extend(&mut self, max: u32) {
        if let Some(resumption) = self.managed.as_mut().and_then(|it| it.resumption.as_mut()) {
            resumption.max = resumption.max.max(max);
        }
    }

    /// The stream id, if the stream is resumable.
    pub fn id(&self) -> Option<&SmId> {
        let resumption = self.managed.as_ref()?.resumption.as_ref()?;
        Some(&resumption.id)
    }

    /// Resumes the stream on another connection (§5). The caller must have checked [`may_resume`], and must close any
    /// old connection with `conflict`.
    ///
    /// # Errors
    /// See [`ResumeError`]. The state is unchanged after an error.
    pub fn resume(&mut self, handled: u32) -> Result<Resumed, ResumeError> {
        let managed = self.managed.as_mut().ok_or(ResumeError::NotResumable)?;
        let resumption = managed
            .resumption
            .as_mut()
            .ok_or(ResumeError::NotResumable)?;
        match managed.inbound.unsettled() {
            0 => {}
            unsettled => return Err(ResumeError::Unsettled(unsettled)),
        }
        let confirmed = managed.outbound.acknowledge(handled)?;
        managed.outbound.detach();
        resumption.detached = None;
        Ok(Resumed {
            reply: Reply::Resumed {
                previous: resumption.id.clone(),
                handled: managed.inbound.told(),
            },
            confirmed,
            again: managed
                .outbound
                .unacknowledged()
                .map(Unacknowledged::again)
                .collect(),
        })
    }

    /// Number of the client's stanzas that do not count as handled yet. The stream can be resumed only when this is 0.
    pub fn unsettled(&self) -> u64 {
        let managed = self.managed.as_ref();
        managed.map_or(0, |managed| managed.inbound.unsettled())
    }

    /// The number of handled client stanzas, modulo 2^32, as `<failed/>` reports it for an ended stream (§5).
    pub fn handled(&self) -> Option<u32> {
        Some(self.managed.as_ref()?.inbound.handled())
    }

    /// Number and total size of the unacknowledged stanzas.
    pub fn waiting(&self) -> (usize, usize) {
        let outbound = self.managed.as_ref().map(|managed| &managed.outbound);
        outbound.map_or((0, 0), |outbound| (outbound.len(), outbound.bytes()))
    }

    /// The unacknowledged stanzas, in order.
    pub fn unacknowledged(&self) -> impl Iterator<Item = &Unacknowledged> {
        let managed = self.managed.iter();
        managed.flat_map(|managed| managed.outbound.unacknowledged())
    }

    /// Returns the unacknowledged stanzas in order, for rerouting when the session ends (§4).
    pub fn into_unacknowledged(self) -> Vec<Unacknowledged> {
        let managed = self.managed;
        managed.map_or_else(Vec::new, |managed| managed.outbound.into_unacknowledged())
    }
}

// === impl Resumption ===

impl Resumption {
    fn new(offer: &Resumable) -> Self {
        Self {
            id: offer.id.clone(),
            max: offer.max,
            detached: None,
        }
    }
}
