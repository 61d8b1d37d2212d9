//! XEP-0198: Stream Management.
//!
//! [`StreamManagement`] holds one session's state: the handled stanzas of the client ([`InboundStanzaCounter`]), the unacknowledged
//! stanzas for it ([`UnacknowledgedQueue`]), and whether the stream can be resumed ([`may_resume`]). It outlives the connection,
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

use rookery_delivery::SessionDelivery;
use rookery_stanza::{
    Condition, MessageType, Stanza, StanzaError, StanzaType, StreamCondition, StreamError, ns,
};
use tokio::time::Instant;

pub use element::{
    SmClientElement, SmElementError, SmEnableRequest, SmFailure, SmResumeRequest,
    SmResumptionOffer, SmServerElement,
};
pub use inbound::InboundStanzaCounter;
pub use metrics::{
    DetachedSessionEndReason, ResumeResult, ResumedSessionOrigin, StreamManagementMetrics,
    StreamManagementMode,
};
pub use outbound::{
    AckTimerAction, HandledCountTooHigh, StreamManagementLimits, UnacknowledgedQueue,
    UnacknowledgedStanza,
};
pub(crate) use record::UnackedStanzaProto;
pub use resumption::{ResumeLookupResult, ResumeRequester, ResumptionId, may_resume};

/// The stream management (XEP-0198) state machine of one session.
#[derive(Clone, Debug, Default)]
pub struct StreamManagement {
    limits: StreamManagementLimits,
    managed: Option<EnabledSmState>,
}

/// A session's stanza counters, unacknowledged stanzas and resumption state, once stream management is enabled.
#[derive(Clone, Debug)]
struct EnabledSmState {
    inbound: InboundStanzaCounter,
    outbound: UnacknowledgedQueue,
    resumption: Option<SmResumptionState>,
}

/// The id and timeout of a resumable stream.
#[derive(Clone, Debug, PartialEq, Eq)]
struct SmResumptionState {
    id: ResumptionId,
    /// Seconds for which the stream can be resumed after its connection is lost.
    max: u32,
    /// When the connection was lost, in Unix milliseconds; `None` while the client is connected.
    detached: Option<u64>,
}

/// An action for the session to carry out.
#[derive(Debug)]
pub enum StreamManagementEffect {
    /// Write this element to the client, after all earlier output.
    Reply(SmServerElement),
    /// The client has acknowledged these stanzas.
    Confirmed(Vec<UnacknowledgedStanza>),
    /// End the stream, and with it the session.
    Fail(Box<StreamError>),
}

/// The result of a successful stream resumption (XEP-0198 §5).
#[derive(Debug)]
pub struct SmResumeOutput {
    /// The `<resumed/>` element, to be sent before the resent stanzas.
    pub reply: SmServerElement,
    /// The stanzas that the client has just acknowledged.
    pub confirmed: Vec<UnacknowledgedStanza>,
    /// The stanzas to resend, in order. They stay unacknowledged.
    pub to_resend: Vec<SessionDelivery>,
}

/// Why an authorised resume request did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SmResumeError {
    /// The client did not enable resumption for this stream.
    #[error("resumption was not enabled for this stream")]
    NotResumable,
    /// The resume request must wait, because this many stanzas from the old connection are still
    /// being processed. `<resumed/>` would not count them, and the client would send them again.
    #[error("resumption must wait: {0} stanzas from the old connection are still being processed")]
    Unsettled(u64),
    /// The client acknowledged more stanzas than it was sent (§6). The new stream ends with this error, and the old one
    /// is unaffected.
    #[error(transparent)]
    TooHigh(#[from] HandledCountTooHigh),
}

// === impl StreamManagement ===

impl StreamManagement {
    /// Creates the state of a session whose client has not enabled stream management yet.
    pub fn new(limits: StreamManagementLimits) -> Self {
        Self {
            limits,
            managed: None,
        }
    }

    /// Sets the queue limits after deserialisation, because the serialised state does not include
    /// them.
    pub fn with_limits(self, limits: StreamManagementLimits) -> Self {
        Self { limits, ..self }
    }

    /// Sets the timeout for the client's answer to `<r/>`.
    pub fn set_ack_timeout(&mut self, time: Duration) {
        self.limits.ack_timeout = time;
    }

    /// Whether the client has enabled stream management.
    pub fn is_enabled(&self) -> bool {
        self.managed.is_some()
    }

    /// Handles `<enable/>` (§3). `offer` holds the resumption parameters, or `None` if resumption is unavailable.
    pub fn enable(
        &mut self,
        enable: SmEnableRequest,
        bound: bool,
        offer: Option<SmResumptionOffer>,
    ) -> Vec<StreamManagementEffect> {
        if self.is_enabled() {
            let error = StreamError::new(StreamCondition::PolicyViolation)
                .with_text("stream management is enabled already");
            return vec![
                StreamManagementEffect::Reply(SmServerElement::Failed(SmFailure::OUT_OF_ORDER)),
                StreamManagementEffect::Fail(Box::new(error)),
            ];
        }
        if !bound {
            return vec![StreamManagementEffect::Reply(SmServerElement::Failed(
                SmFailure::OUT_OF_ORDER,
            ))];
        }
        let offer = offer
            .filter(|_| enable.resume)
            .map(|offer| SmResumptionOffer {
                max: offer.max.min(enable.max.unwrap_or(u32::MAX)),
                ..offer
            });
        self.managed = Some(EnabledSmState {
            inbound: InboundStanzaCounter::default(),
            outbound: UnacknowledgedQueue::default(),
            resumption: offer.as_ref().map(SmResumptionState::new),
        });
        vec![StreamManagementEffect::Reply(SmServerElement::Enabled(
            offer,
        ))]
    }

    /// Counts a stanza from the client, and returns its sequence number; `None` if stream management is off.
    pub fn received(&mut self) -> Option<u64> {
        Some(self.managed.as_mut()?.inbound.received())
    }

    /// Marks a client's stanza as delivered, stored or bounced. Returns an `<a/>` if the client waits for one (§4).
    pub fn settled(&mut self, number: u64) -> Option<SmServerElement> {
        let inbound = &mut self.managed.as_mut()?.inbound;
        inbound
            .settle(number)
            .then(|| SmServerElement::Ack(inbound.handled()))
    }

    /// Handles `<r/>` (§4). `None` defers the reply until the client's stanzas are delivered, stored or bounced, or
    /// until it is [overdue](Self::overdue).
    pub fn on_ack_request(&mut self) -> Option<SmServerElement> {
        match &mut self.managed {
            Some(managed) => managed.inbound.asked().map(SmServerElement::Ack),
            None => Some(SmServerElement::Failed(SmFailure::OUT_OF_ORDER)),
        }
    }

    /// Returns the `<a/>` for a client's `<r/>` whose reply was delayed and must be sent now. `None` if none is
    /// pending.
    pub fn overdue(&mut self) -> Option<SmServerElement> {
        let inbound = &mut self.managed.as_mut()?.inbound;
        inbound.overdue().map(SmServerElement::Ack)
    }

    /// Returns an unrequested `<a/>` with the current count; `None` if stream management is off.
    pub fn current_ack(&mut self) -> Option<SmServerElement> {
        let inbound = &mut self.managed.as_mut()?.inbound;
        Some(SmServerElement::Ack(inbound.report_count()))
    }

    /// When the unanswered `<r/>` was sent, if there is one.
    pub fn ack_requested_at(&self) -> Option<Instant> {
        self.managed.as_ref()?.outbound.ack_requested_at()
    }

    /// Handles `<a/>` with the count `handled` (§4, §6).
    pub fn on_ack(&mut self, handled: u32, now: Instant) -> Vec<StreamManagementEffect> {
        let Some(managed) = &mut self.managed else {
            return vec![StreamManagementEffect::Reply(SmServerElement::Failed(
                SmFailure::OUT_OF_ORDER,
            ))];
        };
        match managed.outbound.acknowledge(handled) {
            Err(too_high) => vec![StreamManagementEffect::Fail(Box::new(too_high.into()))],
            Ok(confirmed) => {
                let mut effects = Vec::with_capacity(2);
                if !confirmed.is_empty() {
                    effects.push(StreamManagementEffect::Confirmed(confirmed));
                }
                if managed.outbound.try_request_next_ack(now, &self.limits) {
                    effects.push(StreamManagementEffect::Reply(SmServerElement::AckRequest));
                }
                effects
            }
        }
    }

    /// Returns the reaction to a malformed stream management element: `<failed/>` or a stream error (§6).
    pub fn malformed(error: SmElementError) -> StreamManagementEffect {
        match error {
            SmElementError::Enable | SmElementError::Resume => StreamManagementEffect::Reply(
                SmServerElement::Failed(SmFailure::new(Condition::BadRequest)),
            ),
            SmElementError::Ack => StreamManagementEffect::Fail(Box::new(
                StreamError::new(StreamCondition::InvalidXml).with_text(error.to_string()),
            )),
        }
    }

    /// Whether a batch fits into the queue of unacknowledged stanzas. Always true while stream management is off.
    pub fn has_room(&self, batch: &[SessionDelivery]) -> bool {
        let managed = self.managed.as_ref();
        managed.is_none_or(|managed| managed.outbound.has_room(batch, &self.limits))
    }

    /// Queues a stanza that is about to be sent, until the client acknowledges it. `now` is in Unix milliseconds.
    pub fn sent(&mut self, delivery: &SessionDelivery, now: u64) {
        if let Some(managed) = &mut self.managed {
            managed.outbound.sent(delivery.clone(), now);
        }
    }

    /// Moves the last `count` unacknowledged stanzas to the front of the queue, so that a resuming
    /// client gets them first. Use it for stanzas that predate `<enable/>` but were queued late.
    pub fn put_first(&mut self, count: usize) {
        if let Some(managed) = &mut self.managed {
            managed.outbound.put_first(count);
        }
    }

    /// Records that the client has answered an IQ request. The server then does not bounce that
    /// request if the session ends before the client acknowledges it.
    pub fn on_iq_response(&mut self, answer: &Stanza) {
        if let Some(managed) = &mut self.managed {
            managed.outbound.on_iq_response(answer);
        }
    }

    /// Returns an `<r/>` to send after a batch of stanzas, if an acknowledgement request is due (§4).
    pub fn flushed(&mut self, now: Instant) -> Option<SmServerElement> {
        let outbound = &mut self.managed.as_mut()?.outbound;
        outbound
            .try_request_ack(now, &self.limits)
            .then_some(SmServerElement::AckRequest)
    }

    /// Counts a batch as written up to the place where a further `<r/>` belongs, and returns that place.
    pub fn next_progress_request(&mut self, batch: &[SessionDelivery]) -> Option<usize> {
        self.managed.as_mut()?.outbound.next_progress_request(batch)
    }

    /// When to call [`due`](Self::due) next.
    pub fn deadline(&self) -> Option<Instant> {
        self.managed.as_ref()?.outbound.deadline(&self.limits)
    }

    /// Returns the timer action that is due at `now`: request an acknowledgement, time out, or nothing.
    pub fn due(&mut self, now: Instant) -> AckTimerAction {
        self.managed
            .as_mut()
            .map_or(AckTimerAction::Nothing, |managed| {
                managed.outbound.due(now, &self.limits)
            })
    }

    /// Gives the client the whole timeout again to answer the open `<r/>`.
    pub fn postpone_ack_timeout(&mut self, now: Instant) {
        if let Some(managed) = &mut self.managed {
            managed.outbound.postpone_ack_timeout(now);
        }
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
    pub fn id(&self) -> Option<&ResumptionId> {
        let resumption = self.managed.as_ref()?.resumption.as_ref()?;
        Some(&resumption.id)
    }

    /// Resumes the stream on another connection (§5). The caller must have checked [`may_resume`], and must close any
    /// old connection with `conflict`.
    ///
    /// # Errors
    /// See [`SmResumeError`]. The state is unchanged after an error.
    pub fn resume(&mut self, handled: u32) -> Result<SmResumeOutput, SmResumeError> {
        let managed = self.managed.as_mut().ok_or(SmResumeError::NotResumable)?;
        let resumption = managed
            .resumption
            .as_mut()
            .ok_or(SmResumeError::NotResumable)?;
        match managed.inbound.unsettled() {
            0 => {}
            unsettled => return Err(SmResumeError::Unsettled(unsettled)),
        }
        let confirmed = managed.outbound.acknowledge(handled)?;
        managed.outbound.detach();
        resumption.detached = None;
        Ok(SmResumeOutput {
            reply: SmServerElement::Resumed {
                previous: resumption.id.clone(),
                handled: managed.inbound.report_count(),
            },
            confirmed,
            to_resend: managed
                .outbound
                .unacknowledged()
                .map(UnacknowledgedStanza::for_resend)
                .collect(),
        })
    }

    /// Number of the client's stanzas that do not count as handled yet. The stream can be resumed only when this is 0.
    pub fn unsettled(&self) -> u64 {
        let managed = self.managed.as_ref();
        managed.map_or(0, |managed| managed.inbound.unsettled())
    }

    /// The number of handled client stanzas, modulo 2^32, as `<failed/>` reports it for an ended stream (§5).
    ///
    /// `None` if the server could not store one of the client's messages, and the client may have
    /// missed the error. The count includes that message, so the client would assume it was
    /// delivered.
    pub fn final_count(&self) -> Option<u32> {
        let managed = self.managed.as_ref()?;
        let mut unacknowledged = managed.outbound.unacknowledged();
        let has_missed_refusal = unacknowledged.any(|one| is_refusal(&one.delivery.stanza));
        (!has_missed_refusal).then(|| managed.inbound.handled())
    }

    /// Number and total size of the unacknowledged stanzas.
    pub fn unacknowledged_size(&self) -> (usize, usize) {
        let outbound = self.managed.as_ref().map(|managed| &managed.outbound);
        outbound.map_or((0, 0), |outbound| (outbound.len(), outbound.bytes()))
    }

    /// The unacknowledged stanzas, in order.
    pub fn unacknowledged(&self) -> impl Iterator<Item = &UnacknowledgedStanza> {
        let managed = self.managed.iter();
        managed.flat_map(|managed| managed.outbound.unacknowledged())
    }

    /// Returns the unacknowledged stanzas in order, for rerouting when the session ends (§4).
    pub fn into_unacknowledged(self) -> Vec<UnacknowledgedStanza> {
        let managed = self.managed;
        managed.map_or_else(Vec::new, |managed| managed.outbound.into_unacknowledged())
    }
}

/// Whether the stanza is the error for a message that was refused because of overload or a store failure.
fn is_refusal(stanza: &Stanza) -> bool {
    let error = || stanza.child("error", ns::CLIENT).ok().flatten();
    stanza.kind == StanzaType::Message(MessageType::Error)
        && error()
            .is_some_and(|it| StanzaError::parse(&it).condition == Condition::ResourceConstraint)
}

// === impl SmResumptionState ===

impl SmResumptionState {
    fn new(offer: &SmResumptionOffer) -> Self {
        Self {
            id: offer.id.clone(),
            max: offer.max,
            detached: None,
        }
    }
}
