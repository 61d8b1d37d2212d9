//! XEP-0198: Stream Management.
//!
//! [`StreamManagement`] holds one session's state: the handled stanzas of the client ([`Inbound`]), the unacknowledged
//! stanzas for it ([`Outbound`]), and whether the stream can be resumed ([`may_resume`]). It outlives the connection,
//! and is serialised as one record.
//!
//! It has no clock, connection or store: its owner feeds it events and carries out the effects. The owner also
//! supplies stream ids, which must be unguessable.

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

/// A stream that can be resumed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Resumption {
    id: SmId,
    /// Seconds for which it can be resumed after the connection is lost.
    max: u32,
    /// When it was lost, in unix milliseconds; `None` while there is one.
    detached: Option<u64>,
}

/// An action for the session to carry out.
#[derive(Debug)]
pub enum Effect {
    /// Write this to the client, after everything sent so far.
    Reply(Reply),
    /// The client has acknowledged these stanzas.
    Confirmed(Vec<Unacknowledged>),
    /// End the stream, and with it the session.
    Fail(Box<StreamError>),
}

/// A stream that is resumed (§5).
#[derive(Debug)]
pub struct Resumed {
    /// `<resumed/>`, which is written first.
    pub reply: Reply,
    /// The stanzas that the client has just acknowledged.
    pub confirmed: Vec<Unacknowledged>,
    /// The stanzas to resend, in order. They stay unacknowledged.
    pub again: Vec<Delivery>,
}

/// Why an authorised resume request did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResumeError {
    /// It cannot be resumed at all.
    #[error("resumption was not enabled for this stream")]
    NotResumable,
    /// Stanzas from the old connection are not settled yet, so the request must wait. Otherwise the count would omit
    /// them, and the client would send them twice.
    #[error("{0} stanzas of the former connection are not settled yet")]
    Unsettled(u64),
    /// The client acknowledges what it was never sent (§6). The new stream ends with this error; the former
    /// one stays as it was.
    #[error(transparent)]
    TooHigh(#[from] TooHigh),
}

// === impl StreamManagement ===

impl StreamManagement {
    /// Stream management that is not enabled yet.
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

    /// Whether the client has enabled it.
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

    /// Counts a stanza from the client, and returns the number to settle it with; `None` if stream management is off.
    pub fn received(&mut self) -> Option<u64> {
        Some(self.managed.as_mut()?.inbound.received())
    }

    /// Settles a stanza that was stored, delivered or answered. Returns an `<a/>` if the client waits for one (§4).
    pub fn settled(&mut self, number: u64) -> Option<Reply> {
        let inbound = &mut self.managed.as_mut()?.inbound;
        inbound
            .settle(number)
            .then(|| Reply::Answer(inbound.handled()))
    }

    /// Handles `<r/>` (§4). `None` defers the reply until the client's stanzas settle, or until it is
    /// [overdue](Self::overdue).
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

    /// The client sent an element of this protocol that is malformed (§6).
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

    /// Whether a batch may be sent. While stream management is not enabled, nothing is kept and everything
    /// may.
    pub fn has_room(&self, batch: &[Delivery]) -> bool {
        let managed = self.managed.as_ref();
        managed.is_none_or(|managed| managed.outbound.has_room(batch, &self.limits))
    }

    /// A stanza is about to be sent, at `now` in unix milliseconds: it is kept until the client has
    /// acknowledged it.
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

    /// A batch was handed to the connection: `<r/>` if it is time to ask (§4).
    pub fn flushed(&mut self, now: Instant) -> Option<Reply> {
        let outbound = &mut self.managed.as_mut()?.outbound;
        outbound.ask(now, &self.limits).then_some(Reply::Request)
    }

    /// When to call [`due`](Self::due) next.
    pub fn deadline(&self) -> Option<Instant> {
        self.managed.as_ref()?.outbound.deadline(&self.limits)
    }

    /// The action that is due at `now`.
    pub fn due(&mut self, now: Instant) -> TimerAction {
        self.managed
            .as_mut()
            .map_or(TimerAction::Nothing, |managed| {
                managed.outbound.due(now, &self.limits)
            })
    }

    /// The connection is gone without `</stream:stream>`, at `now` in unix milliseconds. True if the stream
    /// can be resumed (§7).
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

    /// The client resumes the stream on another connection (§5), as [`may_resume`] allowed. A connection that
    /// the stream still has is to be closed with `conflict`.
    ///
    /// # Errors
    /// See [`ResumeError`]; nothing has changed then.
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

    /// How many stanzas of the client have come and are not settled yet: until they are, the stream is not resumed.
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
