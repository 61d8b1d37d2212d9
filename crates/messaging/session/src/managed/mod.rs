//! XEP-0198 in the session actor: executes the actions of the stream management state machine and runs its timers.

mod sending;
mod timer;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use actix::{AsyncContext, Context, SpawnHandle, StreamHandler};
use futures_util::stream;
use rookery_delivery::{FlowControlPermit, HandledStanzaNotifier, SessionDelivery};
use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::{BareJid, Condition, Jid, StanzaType, ns};
use rookery_telemetry::Gauge;
use rookery_xml::Element;
use tokio::time::Instant;

use crate::actor::{SessionActor, SessionConnectionState};
use crate::detached::DetachedSessionState;
use crate::link::{ResumeRefusal, SessionTakeoverRequest, SessionToConnectionMessage};
use crate::room_push::RoomPushTracker;
use crate::stream_management::{
    ResumeResult, ResumedSessionOrigin, ResumptionId, SmClientElement, SmEnableRequest, SmFailure,
    SmResumptionOffer, SmServerElement, StreamManagement, StreamManagementEffect,
    StreamManagementMode, UnacknowledgedStanza,
};
use crate::transfer::OutgoingSessionMove;

type SessionActixContext = Context<SessionActor>;

/// How long the server may delay its answer to `<r/>` while it is still processing the client's
/// latest stanzas. Longer than a typical disk write, so that the `<a/>` can usually count them.
const ACK_DELAY: Duration = Duration::from_millis(100);

/// A session's stream management state machine, with its timers and any resumption or move in progress.
pub(crate) struct StreamManagementDriver {
    pub(crate) core: StreamManagement,
    /// Reports which of the client's stanzas have been delivered, stored or bounced.
    settlements: Arc<HandledStanzaNotifier>,
    settling: SpawnHandle,
    /// The timer for stream management's next deadline, if there is one.
    timer: Option<(Instant, SpawnHandle)>,
    /// The timer for a delayed reply to `<r/>`.
    ack_timer: Option<SpawnHandle>,
    /// Set while the session has no connection and waits for the client to resume.
    pub(crate) detached: Option<DetachedSessionState>,
    /// Set while the session moves to another node.
    pub(crate) transfer: Option<OutgoingSessionMove>,
    /// A resume request that waits until the old connection's stanzas are delivered, stored or bounced.
    pub(crate) takeover: Option<SessionTakeoverRequest>,
    pub(crate) room_push: RoomPushTracker,
    mode: Gauge,
}

// === impl SessionActor ===

impl SessionActor {
    /// Handles a nonza from the client.
    pub(crate) fn nonza(&mut self, element: &Element, ctx: &mut SessionActixContext) {
        match SmClientElement::parse(element) {
            Ok(Some(command)) => self.command(command, ctx),
            Ok(None) => {}
            Err(error) => self.execute_effects(vec![StreamManagement::malformed(error)], ctx),
        }
    }

    fn command(&mut self, command: SmClientElement, ctx: &mut SessionActixContext) {
        let now = self.shared.clock.now();
        let effects = match (command, &mut self.managed) {
            (SmClientElement::Enable(enable), None) => {
                let Some(account) = self.session.key().map(|key| key.jid.bare()) else {
                    return;
                };
                self.enable(enable, account, ctx)
            }
            (SmClientElement::Enable(enable), Some(managed)) => {
                managed.core.enable(enable, true, None)
            }
            // `<resume/>` is not allowed once a resource is bound (XEP-0198 §5).
            (SmClientElement::Resume(_), _) => {
                let metrics = &self.shared.stream_management;
                metrics.resumed(ResumedSessionOrigin::SameNode, ResumeResult::OutOfOrder);
                vec![StreamManagementEffect::Reply(SmServerElement::Failed(
                    SmFailure::OUT_OF_ORDER,
                ))]
            }
            (SmClientElement::AckRequest, Some(managed)) => {
                let reply = managed.core.on_ack_request();
                if reply.is_none() && managed.ack_timer.is_none() {
                    managed.ack_timer = Some(ctx.run_later(ACK_DELAY, Self::send_overdue_ack));
                }
                reply
                    .into_iter()
                    .map(StreamManagementEffect::Reply)
                    .collect()
            }
            (SmClientElement::Ack(handled), Some(managed)) => {
                self.budget.take_reading_paused();
                if let Some(asked) = managed.core.ack_requested_at() {
                    let metrics = &self.shared.stream_management;
                    let took = now.saturating_duration_since(asked);
                    metrics.ack_seconds.observe(took);
                }
                managed.core.on_ack(handled, now)
            }
            (SmClientElement::AckRequest | SmClientElement::Ack(_), None) => {
                vec![StreamManagementEffect::Reply(SmServerElement::Failed(
                    SmFailure::OUT_OF_ORDER,
                ))]
            }
        };
        self.execute_effects(effects, ctx);
        self.set_timer(ctx);
    }

    fn send_overdue_ack(&mut self, _: &mut SessionActixContext) {
        let Some(managed) = &mut self.managed else {
            return;
        };
        managed.ack_timer = None;
        if matches!(self.attachment, SessionConnectionState::Connected(_))
            && let Some(reply) = managed.core.overdue()
        {
            self.reply(&reply);
        }
    }

    /// Enables stream management inline with binding (XEP-0386), and returns the reply.
    pub(crate) fn enable_inline(
        &mut self,
        element: &Element,
        account: &BareJid,
        ctx: &mut SessionActixContext,
    ) -> Element {
        let effects = match SmClientElement::parse(element) {
            Ok(Some(SmClientElement::Enable(enable))) if self.managed.is_none() => {
                self.enable(enable, account.clone(), ctx)
            }
            _ => Vec::new(),
        };
        let reply = effects.into_iter().find_map(|effect| match effect {
            StreamManagementEffect::Reply(reply) => Some(reply),
            _ => None,
        });
        let refused = || SmServerElement::Failed(SmFailure::new(Condition::BadRequest));
        reply.unwrap_or_else(refused).to_element()
    }

    /// Handles the client's `<enable/>` (XEP-0198 §3).
    fn enable(
        &mut self,
        enable: SmEnableRequest,
        account: BareJid,
        ctx: &mut SessionActixContext,
    ) -> Vec<StreamManagementEffect> {
        let shared = &self.shared;
        let config = shared.config.get();
        let mut core = StreamManagement::new(config.limits());
        let offer = config.resumption().zip(new_id());
        let offer = offer.map(|(max, id)| SmResumptionOffer {
            id,
            max,
            location: None,
        });
        let effects = core.enable(enable, true, offer);
        self.install_stream_management(core, account, ctx);
        effects
    }

    /// Starts running the stream management state `core` in this session. The state is either new,
    /// or came with the session from another node.
    pub(crate) fn install_stream_management(
        &mut self,
        core: StreamManagement,
        account: BareJid,
        ctx: &mut SessionActixContext,
    ) {
        let shared = &self.shared;
        let mode = match core.id() {
            Some(id) => {
                shared.resumable.open(id.clone(), account, ctx.address());
                StreamManagementMode::Resumable
            }
            None => StreamManagementMode::Acknowledging,
        };
        let mode = shared.stream_management.streams.of(mode).clone();
        mode.add(1);
        let settlements = HandledStanzaNotifier::new();
        let settled = stream::unfold(Arc::clone(&settlements), |settlements| async {
            let numbers = settlements.next().await;
            Some((HandledSequenceRanges(numbers), settlements))
        });
        self.managed = Some(Box::new(StreamManagementDriver {
            core,
            settlements,
            settling: ctx.add_stream(settled),
            timer: None,
            ack_timer: None,
            detached: None,
            transfer: None,
            takeover: None,
            room_push: RoomPushTracker::default(),
            mode,
        }));
    }

    fn execute_effects(
        &mut self,
        effects: Vec<StreamManagementEffect>,
        ctx: &mut SessionActixContext,
    ) {
        for effect in effects {
            match effect {
                StreamManagementEffect::Reply(reply) => self.reply(&reply),
                StreamManagementEffect::Confirmed(stanzas) => {
                    self.acknowledged(&stanzas, ctx);
                    self.release_waiting(ctx);
                    self.catch_up(ctx);
                }
                StreamManagementEffect::Fail(error) => {
                    self.end(SessionToConnectionMessage::Fail(error), ctx);
                }
            }
        }
    }

    pub(crate) fn reply(&mut self, reply: &SmServerElement) {
        self.send_to_connection(SessionToConnectionMessage::Reply(reply.to_bytes()));
    }

    /// Handles stanzas that the client has acknowledged: releases their bytes from the output
    /// limit, and reports the stored messages among them as delivered.
    pub(crate) fn acknowledged(
        &mut self,
        stanzas: &[UnacknowledgedStanza],
        ctx: &mut SessionActixContext,
    ) {
        let sizes = stanzas.iter().map(|one| one.delivery.stanza.size());
        self.budget.release(sizes.sum());
        let managed = self.managed.as_ref();
        let left = managed.map_or(0, |managed| managed.core.unacknowledged_size().0);
        let metrics = &self.shared.stream_management;
        metrics.unacknowledged_changed(left + stanzas.len(), left);
        let rows = stanzas
            .iter()
            .filter_map(|one| one.delivery.recovery.receipt());
        let rows: Vec<_> = rows.collect();
        if !rows.is_empty() {
            self.confirm(rows, ctx);
        }
    }

    /// Assigns XEP-0198 sequence numbers to the client's next `count` stanzas; none without stream management.
    pub(crate) fn number_stanzas(&mut self, count: usize) -> Range<u64> {
        let numbers = (0..count).filter_map(|_| self.managed.as_mut()?.core.received());
        let ranges = numbers.map(|number| number..number + 1);
        ranges
            .reduce(|all, next| all.start..next.end)
            .unwrap_or_default()
    }

    /// Makes the stanzas with these sequence numbers count as handled once the returned permit is dropped.
    pub(crate) fn settle_with(
        &self,
        permit: FlowControlPermit,
        numbers: Range<u64>,
    ) -> FlowControlPermit {
        match self.managed.as_ref().filter(|_| !numbers.is_empty()) {
            Some(managed) => permit.report_when_settled(&managed.settlements, numbers),
            None => permit,
        }
    }

    /// Counts an invalid stanza, which the connection has already rejected, towards the `h` of the
    /// server's acknowledgements (XEP-0198 §4).
    pub(crate) fn count_fault(&mut self) {
        let Some(managed) = &mut self.managed else {
            return;
        };
        let number = managed.core.received();
        if let Some(reply) = number.and_then(|number| managed.core.settled(number)) {
            self.reply(&reply);
        }
    }

    /// Cancels the timers and tasks of stream management, and returns its state machine.
    pub(crate) fn stop_driver(
        managed: StreamManagementDriver,
        ctx: &mut SessionActixContext,
    ) -> StreamManagement {
        let StreamManagementDriver {
            core,
            settling,
            timer,
            detached,
            mode,
            ..
        } = managed;
        mode.add(-1);
        let timer = timer.map(|(_, timer)| timer);
        let expiry = detached.map(|detached| detached.expiry);
        for handle in [Some(settling), timer, expiry].into_iter().flatten() {
            ctx.cancel_future(handle);
        }
        core
    }

    /// Shuts down stream management, and returns the unacknowledged stanzas in order (§4).
    pub(crate) fn end_stream_management(
        &mut self,
        ctx: &mut SessionActixContext,
    ) -> Vec<SessionDelivery> {
        let Some(managed) = self.managed.take() else {
            return Vec::new();
        };
        let mut managed = *managed;
        let takeover = managed.takeover.take();
        let core = Self::stop_driver(managed, ctx);
        let handled = core.final_count();
        match (core.id(), handled) {
            (Some(id), Some(handled)) => {
                let now = self.shared.clock.now();
                self.shared.resumable.close(id, handled, now);
            }
            (Some(id), None) => self.shared.resumable.forget(id),
            (None, _) => {}
        }
        if let Some(takeover) = takeover {
            let metrics = &self.shared.stream_management;
            metrics.waiting.add(-1);
            metrics.resumed(takeover.origin, ResumeResult::Expired);
            takeover.refuse(ResumeRefusal::Failed(SmFailure {
                handled,
                ..SmFailure::new(Condition::ItemNotFound)
            }));
        }
        let unacknowledged = core.into_unacknowledged();
        let metrics = &self.shared.stream_management;
        metrics.unacknowledged_changed(unacknowledged.len(), 0);
        let host = self.session.key().map(|key| key.jid);
        let returned = |one| prepare_for_rerouting(one, host.as_ref());
        unacknowledged.into_iter().map(returned).collect()
    }
}

/// Prepares an unacknowledged stanza for rerouting: a message gets a `<delay/>` with its first send time
/// (XEP-0198 §4). A stored message is left unchanged, because its `<delay/>` comes from the store.
fn prepare_for_rerouting(
    UnacknowledgedStanza { mut delivery, sent }: UnacknowledgedStanza,
    bound: Option<&Jid>,
) -> SessionDelivery {
    delivery.since = None;
    let is_message = matches!(delivery.stanza.kind, StanzaType::Message(_));
    let is_noted =
        delivery.recovery.row().is_some() || delivery.stanza.has(DelayedDelivery::NAME, ns::DELAY);
    let host = bound.and_then(|bound| Jid::from_parts(None, bound.domain(), None).ok());
    if let (true, false, Some(host)) = (is_message, is_noted, host) {
        let sent = i64::try_from(sent).unwrap_or(i64::MAX);
        delivery
            .stanza
            .append(DelayedDelivery::new(host, sent).to_element());
    }
    delivery
}

/// Generates an unguessable stream id.
fn new_id() -> Option<ResumptionId> {
    let mut bytes = [0; 16];
    match getrandom::fill(&mut bytes) {
        Ok(()) => Some(ResumptionId::from_random(bytes)),
        Err(error) => {
            tracing::error!(%error, "stream resumption not offered: no random bytes available");
            None
        }
    }
}

/// XEP-0198 sequence numbers of the client's stanzas that the server has finished processing.
#[derive(Debug)]
struct HandledSequenceRanges(Vec<Range<u64>>);

impl StreamHandler<HandledSequenceRanges> for SessionActor {
    fn handle(
        &mut self,
        HandledSequenceRanges(numbers): HandledSequenceRanges,
        ctx: &mut SessionActixContext,
    ) {
        let Some(managed) = &mut self.managed else {
            return;
        };
        let mut reply = None;
        for number in numbers.into_iter().flatten() {
            reply = managed.core.settled(number).or(reply);
        }
        // The reply answers every `<r/>` so far, so the timer would wake the thread for nothing.
        if let Some(timer) = managed.ack_timer.take_if(|_| reply.is_some()) {
            ctx.cancel_future(timer);
        }
        let takeover = managed.takeover.take();
        if let Some(reply) = reply {
            self.reply(&reply);
        }
        if let Some(takeover) = takeover {
            self.shared.stream_management.waiting.add(-1);
            self.take_over(takeover, ctx);
        }
        self.continue_transfer(ctx);
    }

    fn finished(&mut self, _: &mut SessionActixContext) {}
}
