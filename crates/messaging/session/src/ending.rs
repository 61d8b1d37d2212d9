//! Ends a session, and hands its undelivered stanzas back to the account's actor for rerouting.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::wrap_future;
use actix::{ActorFutureExt as _, AsyncContext, Context, Handler, Message};
use futures_util::FutureExt as _;
use rookery_delivery::{HookEvent, SenderCredit, SessionCloseReason, SessionDelivery};
use rookery_stanza::{StanzaType, StreamCondition, StreamError};
use tokio::time::Instant;

use crate::actor::{RETRY_INTERVAL, SessionActor, SessionConnectionState, total_bytes};
use crate::link::SessionToConnectionMessage;
use crate::metrics::SessionLimitLabel;
use crate::occupant_positions::OccupantPositions;
use crate::stream_management::DetachedSessionEndReason;

type SessionActixContext = Context<SessionActor>;

/// Maximum time that an ended session delays unbinding its resource, to let the server finish
/// processing the client's last stanzas.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(2);

/// Stanzas from a closed connection that the server is still processing.
///
/// The session keeps its resource bound until they are delivered or stored. Otherwise the client could log in on
/// another node, and its new stanzas could overtake them.
#[derive(Debug)]
pub(crate) struct InFlightStanzas {
    credit: Arc<SenderCredit>,
    deadline: Instant,
}

/// Message that an ended session sends to itself. It arrives once the mailbox is empty, and the
/// session then unbinds its resource.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct SessionMailboxDrained;

/// An administrator's request to close the session, with the text for the stream error.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct KickSession(pub(crate) String);

// === impl SessionActor ===

impl SessionActor {
    /// Asks the connection to close its stream, which then ends the session. A detached session ends at once.
    pub(crate) fn end(&mut self, last: SessionToConnectionMessage, ctx: &mut SessionActixContext) {
        match self.attachment {
            SessionConnectionState::Connected(_) => {
                self.refuse_app_requests();
                if let SessionToConnectionMessage::Close(_) = last {
                    self.send_final_ack();
                }
                self.send_to_connection(last);
                self.attachment = SessionConnectionState::Ending;
            }
            SessionConnectionState::Detached => match DetachedSessionEndReason::of(&last) {
                DetachedSessionEndReason::Stopped if self.will_be_saved() => {}
                why => {
                    self.refuse_app_requests();
                    self.end_detached(why, ctx);
                }
            },
            SessionConnectionState::Ending
            | SessionConnectionState::Ended
            | SessionConnectionState::Moved => {}
        }
    }

    /// Whether this node is stopping and will save the session for later resumption.
    ///
    /// This check is for sessions that arrive from another node too late for the shutdown
    /// notification, which is sent only once.
    fn will_be_saved(&self) -> bool {
        let asked = self
            .shared
            .session_transfer
            .as_ref()
            .zip(self.session.key());
        asked.is_some_and(|(session_transfer, key)| session_transfer.saves(&key.jid.bare()))
    }

    /// Sends a final `<a/>`, so that the client does not resend handled stanzas (XEP-0198 §4).
    pub(crate) fn send_final_ack(&mut self) {
        let managed = self.managed.as_mut();
        if let Some(reply) = managed.and_then(|managed| managed.core.current_ack()) {
            self.reply(&reply);
        }
    }

    /// Ends the session, and returns all undelivered stanzas to the account's actor for rerouting.
    ///
    /// That includes stanzas still in the session's mailbox. They are rerouted ahead of newer ones (RFC 6120 §10.1).
    pub(crate) fn finish(&mut self, returned: Vec<SessionDelivery>, ctx: &mut SessionActixContext) {
        self.attachment = SessionConnectionState::Ended;
        self.budget.close();
        self.release_waiting(ctx);
        let earlier = self.returned_count.min(self.undelivered.len());
        let mut undelivered: Vec<_> = self.undelivered.drain(..earlier).chain(returned).collect();
        self.returned_count = undelivered.len();
        undelivered.extend(self.end_stream_management(ctx));
        undelivered.extend(self.gate.open());
        if let Some(read) = self.read_for_push(IN_FLIGHT_TIMEOUT) {
            let at = undelivered.len();
            ctx.wait(wrap_future(read).map(move |messages, act: &mut Self, _| {
                let at = at.min(act.undelivered.len());
                act.budget.resize(0, total_bytes(&messages));
                act.undelivered.splice(at..at, messages);
            }));
        }
        let deferred = self.catch_up.as_ref().map(|it| &it.deferred);
        self.occupant_positions.get_or_insert_with(|| {
            Box::new(OccupantPositions::new(&self.positions.rooms, deferred))
        });
        if let Some(state) = self.catch_up.take() {
            undelivered.extend(state.deferred.copies().cloned());
        }
        undelivered.append(&mut self.undelivered);
        self.undelivered = undelivered;
        // actix delivers this message once the mailbox is empty, and keeps the actor alive until then.
        ctx.notify(SessionMailboxDrained);
    }

    /// Pauses the session until its closed connection has handed back all unsent stanzas. Unbinding
    /// the resource any earlier would let newer stanzas overtake them.
    ///
    /// A session with stream management keeps its own copies, and need not wait.
    pub(crate) fn await_late_returns(&self, ctx: &mut SessionActixContext) {
        if let (SessionConnectionState::Connected(connection), None) =
            (&self.attachment, &self.managed)
        {
            // Send an empty batch of stanzas and wait for it. Once the connection has handled it,
            // it has handled all earlier batches.
            let handled = connection.send(SessionToConnectionMessage::Deliver(Vec::new()));
            ctx.wait(wrap_future(handled.timeout(IN_FLIGHT_TIMEOUT).map(drop)));
        }
    }

    /// If stanzas from the closed connection are still being processed, makes the session wait for
    /// them before it unbinds its resource. `credit` counts those stanzas.
    pub(crate) fn track_in_flight(&mut self, credit: Option<&Arc<SenderCredit>>) {
        if let Some(credit) = credit.filter(|it| it.in_flight().stanzas > 0) {
            self.in_flight = Some(Box::new(InFlightStanzas {
                credit: Arc::clone(credit),
                deadline: self.shared.clock.now() + IN_FLIGHT_TIMEOUT,
            }));
        }
    }

    /// Gives stanzas that have waited for a webhook check the full time to be processed.
    pub(crate) fn restart_in_flight_timeout(&mut self) {
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.deadline = self.shared.clock.now() + IN_FLIGHT_TIMEOUT;
        }
    }

    fn has_in_flight(&self) -> bool {
        self.in_flight.as_ref().is_some_and(|it| {
            it.credit.in_flight().stanzas > 0 && self.shared.clock.now() < it.deadline
        })
    }

    /// Asks the account's actor to unbind the session's resource. Retries if that actor's mailbox is full.
    fn unbind(&mut self, undelivered: Vec<SessionDelivery>, ctx: &mut SessionActixContext) {
        let Some(key) = self.session.key() else {
            return;
        };
        if let Err(busy) = self.shared.homes.unbind(&key, undelivered) {
            let limited = self.shared.metrics.limited.of(SessionLimitLabel::HomeQueue);
            limited.increment();
            ctx.run_later(RETRY_INTERVAL, move |act, ctx| act.unbind(busy.0, ctx));
        }
    }
}

impl Handler<KickSession> for SessionActor {
    type Result = ();

    fn handle(&mut self, KickSession(text): KickSession, ctx: &mut Self::Context) {
        let error = StreamError::new(StreamCondition::PolicyViolation).with_text(text);
        self.send_final_ack();
        self.end(SessionToConnectionMessage::Fail(Box::new(error)), ctx);
    }
}

impl Handler<SessionMailboxDrained> for SessionActor {
    type Result = ();

    fn handle(&mut self, _: SessionMailboxDrained, ctx: &mut SessionActixContext) {
        // No resource is bound, so there is nothing to unbind. If a bind is pending, `finish` runs again after it.
        let Some(key) = self.session.key() else {
            return;
        };
        let read = self
            .occupant_positions
            .as_mut()
            .map(|it| it.take(&self.undelivered));
        if let Some(read) = read.filter(|it| !it.is_empty()) {
            self.confirm(read, ctx);
        }
        // The unbind must not overtake a confirmation, or that message would go to another session.
        if self.has_in_flight() || self.unchecked.is_some() || self.retried_confirmations > 0 {
            ctx.notify_later(SessionMailboxDrained, RETRY_INTERVAL);
            return;
        }
        self.post_last_app_requests(ctx);
        let mut undelivered = mem::take(&mut self.undelivered);
        self.returned_count = 0;
        self.budget.release(total_bytes(&undelivered));
        undelivered.retain(needs_rerouting);
        self.unbind(undelivered, ctx);
        if !mem::replace(&mut self.is_logout_reported, true) {
            self.shared.registry.hooks().report(HookEvent::Logout(key));
        }
    }
}

/// Whether a stanza that the client never got must be rerouted. That holds for messages, except copies such as carbons,
/// and for IQ requests, which need a reply.
fn needs_rerouting(delivery: &SessionDelivery) -> bool {
    let is_wanted = match delivery.stanza.kind {
        StanzaType::Message(_) => true,
        StanzaType::Iq(kind) => kind.is_request(),
        StanzaType::Presence(_) => false,
    };
    is_wanted && !delivery.recovery.is_copy()
}

// === impl DetachedSessionEndReason ===

impl DetachedSessionEndReason {
    /// Maps `last`, the message that closes the session, to the metric label for why it ended.
    fn of(last: &SessionToConnectionMessage) -> Self {
        match last {
            SessionToConnectionMessage::Close(SessionCloseReason::SystemShutdown) => Self::Stopped,
            _ => Self::Closed,
        }
    }
}
