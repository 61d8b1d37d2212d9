//! The sending side of a session's move to another node. `rookery_delivery::SessionTransfer` describes the protocol.

use std::mem;
use std::time::Duration;

use actix::fut::wrap_future;
use actix::{ActorFutureExt, AsyncContext, Context, Handler, Message, SpawnHandle};
use bytes::Bytes;
use rookery_delivery::{NodeId, SessionCloseReason, SessionMoveError, SessionMoveReason};
use rookery_storage::record::VersionedRecord;
use tokio::sync::oneshot;

use crate::actor::{RETRY_INTERVAL, SessionActor, SessionConnectionState};
use crate::link::SessionToConnectionMessage;
use crate::saved::SavedSession;
use crate::stream_management::DetachedSessionEndReason;

type SessionActixContext = Context<SessionActor>;

/// How long a session that is moving to another node waits for the account's actor to pause
/// deliveries. Longer than the store's timeout, because that actor may be waiting for the store.
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(20);

/// The state of a session's move to another node.
#[derive(Debug)]
pub(crate) struct OutgoingSessionMove {
    to: NodeId,
    stage: SessionMoveStage,
    /// Why the session was told to end during the move, if it was. The session then ends on its new
    /// node, unless the reason is this node's shutdown.
    end: Option<DetachedSessionEndReason>,
    answers: Vec<oneshot::Sender<Result<(), SessionMoveError>>>,
    /// The wait for `SessionTransfer::ready`. A node that stops counts the session as ready to be saved while it lasts.
    wait: Option<SpawnHandle>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionMoveStage {
    /// Waiting for the disconnected client to resume. The node that it reaches becomes the target.
    Offered,
    /// Waiting for the connection to close, and for the client's stanzas to be delivered, stored or bounced.
    Settling,
    /// Waiting for `SessionTransfer::ready` to allow the move to the target node.
    Waiting,
    /// Waiting for the account's actor to pause deliveries to this session for the move.
    Suspending,
    /// The session is serialised and in transit.
    InTransit,
}

/// Asks the session to move to another node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct MoveSessionRequest {
    pub(crate) to: NodeId,
    pub(crate) why: SessionMoveReason,
    pub(crate) answer: oneshot::Sender<Result<(), SessionMoveError>>,
}

/// Tells a session that is moving to another node that the account's actor has paused deliveries to
/// it. Carries that actor's serialised data about the session, to be sent along.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct DeliveriesPausedForMove(pub(crate) Bytes);

// === impl OutgoingSessionMove ===

impl OutgoingSessionMove {
    fn ends_on_arrival(&self) -> bool {
        !matches!(self.end, None | Some(DetachedSessionEndReason::Stopped))
    }

    fn answer(self, answer: Result<(), SessionMoveError>) {
        for waiting in self.answers {
            if waiting.send(answer).is_err() {
                tracing::debug!("requester stopped waiting for a session's move to another node");
            }
        }
    }
}

// === impl SessionActor ===

impl SessionActor {
    fn transfer_mut(&mut self) -> Option<&mut OutgoingSessionMove> {
        self.managed.as_mut()?.transfer.as_mut()
    }

    fn begin_transfer(
        &mut self,
        MoveSessionRequest { to, why, answer }: MoveSessionRequest,
        ctx: &mut SessionActixContext,
    ) {
        let offer = match why {
            SessionMoveReason::Offered(wait) => Some(wait),
            SessionMoveReason::Resumed | SessionMoveReason::HandedOver => None,
        };
        if let Some(leaving) = self.transfer_mut()
            && (offer.is_some() || leaving.to == to || leaving.stage == SessionMoveStage::Offered)
        {
            leaving.answers.push(answer);
            if offer.is_none() {
                leaving.to = to;
                self.end_offer(ctx);
            }
            return;
        }
        let is_connected = matches!(self.attachment, SessionConnectionState::Connected(_));
        let is_here = is_connected || matches!(self.attachment, SessionConnectionState::Detached);
        let is_bound = self.session.key().is_some();
        let refusal = match &self.managed {
            Some(managed) if is_here && is_bound && managed.core.id().is_some() => {
                let is_wanted = managed.transfer.is_some() || managed.takeover.is_some();
                is_wanted.then_some(SessionMoveError::NotMoved)
            }
            _ => Some(SessionMoveError::Unknown),
        };
        if refusal.is_none() {
            // Close the client's connection if it is still open. The client is either resuming on
            // the target node already, or must now reconnect.
            self.close_and_detach(
                match why {
                    SessionMoveReason::Resumed => SessionCloseReason::Conflict,
                    _ => SessionCloseReason::Moved,
                },
                ctx,
            );
        }
        let mut leaving = OutgoingSessionMove {
            to,
            stage: SessionMoveStage::Settling,
            end: None,
            answers: vec![answer],
            wait: None,
        };
        match (refusal, &mut self.managed) {
            (None, Some(managed)) => {
                if let Some(wait) = offer.filter(|_| is_connected) {
                    leaving.stage = SessionMoveStage::Offered;
                    ctx.run_later(wait, Self::end_offer);
                }
                managed.transfer = Some(leaving);
                self.continue_transfer(ctx);
            }
            // Report that the move failed. Either it was refused, or closing the connection ended
            // the session, because there was no room for another detached session.
            (refusal, _) => leaving.answer(Err(refusal.unwrap_or(SessionMoveError::Unknown))),
        }
    }

    /// Stops waiting for the client to choose the target node.
    fn end_offer(&mut self, ctx: &mut SessionActixContext) {
        if let Some(leaving) = self.transfer_mut()
            && leaving.stage == SessionMoveStage::Offered
        {
            leaving.stage = SessionMoveStage::Settling;
            self.continue_transfer(ctx);
        }
    }

    /// Continues the session's move once its connection is closed and the client's stanzas are delivered, stored or
    /// bounced.
    pub(crate) fn continue_transfer(&mut self, ctx: &mut SessionActixContext) {
        let key = self.session.key();
        let (is_connection_closed, session_transfer) = (
            self.is_connection_closed,
            self.shared.session_transfer.clone(),
        );
        let has_app_requests = self.has_app_requests();
        let Some(managed) = &mut self.managed else {
            return;
        };
        let is_settled = is_connection_closed
            && managed.core.unsettled() == 0
            && self.unchecked.is_none()
            && !has_app_requests;
        let settling =
            |leaving: &&mut OutgoingSessionMove| leaving.stage == SessionMoveStage::Settling;
        let leaving = managed.transfer.as_mut().filter(settling);
        let Some(leaving) = leaving.filter(|_| is_settled) else {
            return;
        };
        let (Some(session_transfer), Some(key)) = (session_transfer, key) else {
            return self.cancel_transfer(ctx);
        };
        leaving.stage = SessionMoveStage::Waiting;
        let to = leaving.to;
        let ready = session_transfer.ready(&key.jid.bare(), to);
        let ready = wrap_future(ready).map(move |ready, act: &mut Self, ctx| match ready {
            Ok(()) => act.begin_suspend(ctx),
            Err(_) => act.end_unsaved(to, ctx),
        });
        leaving.wait = Some(ctx.spawn(ready));
    }

    /// Asks the account's actor to pause deliveries to this session, so that the session can be
    /// serialised and moved.
    fn begin_suspend(&mut self, ctx: &mut SessionActixContext) {
        let waiting =
            |leaving: &&mut OutgoingSessionMove| leaving.stage == SessionMoveStage::Waiting;
        let Some(leaving) = self.transfer_mut().filter(waiting) else {
            return;
        };
        leaving.stage = SessionMoveStage::Suspending;
        self.suspend(ctx);
        ctx.run_later(SUSPEND_TIMEOUT, |act, ctx| {
            let stage = act.transfer_mut().map(|leaving| leaving.stage);
            if stage == Some(SessionMoveStage::Suspending) {
                tracing::warn!(
                    session = act.session.id().0,
                    "session not moved to another node: timed out waiting for the node that handles its account to pause deliveries"
                );
                act.cancel_transfer(ctx);
            }
        });
    }

    fn suspend(&mut self, ctx: &mut SessionActixContext) {
        let stage = self.transfer_mut().map(|leaving| leaving.stage);
        let (Some(SessionMoveStage::Suspending), Some(key)) = (stage, self.session.key()) else {
            return;
        };
        // Ask the account's actor to pause deliveries, but only after it has been told which stored
        // messages the client received. Otherwise they would be sent again after the move.
        if self.retried_confirmations > 0 || self.shared.homes.suspend(&key).is_err() {
            ctx.run_later(RETRY_INTERVAL, Self::suspend);
        }
    }

    /// Serialises the session and sends it to the target node. The move can still fail.
    fn send_saved_session(&mut self, state: Bytes, ctx: &mut SessionActixContext) {
        let (key, session_transfer) = (self.session.key(), self.shared.session_transfer.clone());
        let queries = self.waiting_stanzas().cloned().collect();
        let Some(managed) = &mut self.managed else {
            return;
        };
        let suspending =
            |leaving: &&mut OutgoingSessionMove| leaving.stage == SessionMoveStage::Suspending;
        let Some(leaving) = managed.transfer.as_mut().filter(suspending) else {
            return;
        };
        let (Some(session_transfer), Some(key)) = (session_transfer, key) else {
            return self.cancel_transfer(ctx);
        };
        leaving.stage = SessionMoveStage::InTransit;
        let gate = &self.gate;
        let saved = SavedSession {
            key,
            management: managed.core.clone(),
            inactive: (!gate.is_open()).then(|| gate.waiting().cloned().collect()),
            deferred: (self.catch_up.as_ref())
                .map(|it| it.deferred.clone())
                .unwrap_or_default(),
            is_away: (managed.detached.as_ref())
                .is_some_and(|detached| detached.is_reported_to_home),
            ends_on_arrival: leaving.ends_on_arrival(),
            state,
            positions: self.positions.clone(),
            requests: self.requests.clone(),
            queries,
            recent_messages: self.recent_messages.clone(),
        };
        let gone = session_transfer.transfer(&saved.key, leaving.to, saved.to_record().into());
        ctx.spawn(wrap_future(gone).map(|gone, act: &mut Self, ctx| {
            if gone.is_ok() {
                act.finish_transfer(ctx);
            } else {
                act.cancel_transfer(ctx);
            }
        }));
    }

    /// Whether the session is already serialised, so that new deliveries would not reach the new node.
    pub(crate) fn is_in_transit(&self) -> bool {
        let leaving = (self.managed.as_ref()).and_then(|managed| managed.transfer.as_ref());
        leaving.is_some_and(|leaving| leaving.stage == SessionMoveStage::InTransit)
    }

    /// Defers the end of a moving session until it has arrived or the move is cancelled. Returns whether it was
    /// deferred.
    pub(crate) fn defer_end(&mut self, end: DetachedSessionEndReason) -> bool {
        let leaving = self.transfer_mut();
        leaving.is_some_and(|leaving| {
            if !leaving.ends_on_arrival() {
                leaving.end = Some(end);
            }
            true
        })
    }

    /// Ends a session now instead of moving it, if it was told to close while it waits for the client's last stanzas to
    /// be processed. Its new node would end it anyway.
    ///
    /// Such a session gets no more deliveries. If it kept waiting, it would count a bounced message
    /// as handled, although its client never gets the error.
    pub(crate) fn cancel_pointless_transfer(&mut self, ctx: &mut SessionActixContext) {
        let is_pointless = self.transfer_mut().is_some_and(|it| match it.stage {
            SessionMoveStage::Offered | SessionMoveStage::Settling => it.ends_on_arrival(),
            // A shutdown waits for the login that replaces this session, so the session must not wait for the shutdown.
            SessionMoveStage::Waiting => matches!(it.end, Some(DetachedSessionEndReason::Closed)),
            SessionMoveStage::Suspending | SessionMoveStage::InTransit => false,
        });
        if is_pointless {
            self.cancel_transfer(ctx);
        }
    }

    /// Whether the session is moving to another node.
    pub(crate) fn is_moving(&self) -> bool {
        let managed = self.managed.as_ref();
        managed.is_some_and(|managed| managed.transfer.is_some())
    }

    /// Cancels the move because the client resumes here, unless the session is already in transit.
    pub(crate) fn try_cancel_transfer(&mut self, ctx: &mut SessionActixContext) {
        let leaving = self.transfer_mut();
        if leaving.is_some_and(|leaving| leaving.stage != SessionMoveStage::InTransit) {
            self.cancel_transfer(ctx);
        }
    }

    /// Cancels the pending move and ends the session, because this node is stopping and can no
    /// longer save it.
    fn end_unsaved(&mut self, to: NodeId, ctx: &mut SessionActixContext) {
        if self
            .transfer_mut()
            .is_some_and(|it| it.to == to && it.stage == SessionMoveStage::Waiting)
        {
            self.defer_end(DetachedSessionEndReason::Stopped);
            self.cancel_transfer(ctx);
        }
    }

    /// Cancels the move. The session stays detached on this node.
    fn cancel_transfer(&mut self, ctx: &mut SessionActixContext) {
        let leaving = self
            .managed
            .as_mut()
            .and_then(|managed| managed.transfer.take());
        let Some(mut leaving) = leaving else {
            return;
        };
        if let Some(wait) = leaving.wait {
            ctx.cancel_future(wait);
        }
        let end = leaving.end.take();
        leaving.answer(Err(SessionMoveError::NotMoved));
        let late = mem::take(&mut self.undelivered);
        let late = self.defer(late, ctx);
        self.send_and_retain(late, ctx);
        if let Some(end) = end {
            return self.end_detached(end, ctx);
        }
        self.report_detached(ctx);
        let takeover = self
            .managed
            .as_mut()
            .and_then(|managed| managed.takeover.take());
        if let Some(takeover) = takeover {
            self.shared.stream_management.waiting.add(-1);
            self.take_over(takeover, ctx);
            self.resume_deliveries(ctx);
        }
    }

    /// Tells the account's actor to resume deliveries after a cancelled move. Needed only if the
    /// session still has no connection, because the client's resume request failed.
    fn resume_deliveries(&mut self, ctx: &mut SessionActixContext) {
        let is_detached =
            matches!(self.attachment, SessionConnectionState::Detached) && !self.is_moving();
        if let Some(key) = self.session.key().filter(|_| is_detached)
            && self.shared.homes.detached(&key, Vec::new()).is_err()
        {
            ctx.run_later(RETRY_INTERVAL, Self::resume_deliveries);
        }
    }

    /// Cleans up after the session has moved.
    fn finish_transfer(&mut self, ctx: &mut SessionActixContext) {
        let Some(mut managed) = self.managed.take() else {
            return;
        };
        let Some(leaving) = managed.transfer.take() else {
            return;
        };
        let (session, late) = (self.session.id().0, mem::take(&mut self.undelivered).len());
        if late > 0 {
            tracing::error!(
                session,
                late,
                "dropped stanzas that arrived for a session while it was moving to another node"
            );
        }
        let takeover = managed.takeover.take();
        let management = Self::stop_driver(*managed, ctx);
        if let Some(id) = management.id() {
            self.shared.resumable.forget(id);
        }
        let (waiting, _) = management.unacknowledged_size();
        let metrics = &self.shared.stream_management;
        metrics.unacknowledged_changed(waiting, 0);
        self.budget.release(self.budget.queued());
        self.budget.close();
        tracing::debug!(session, to = ?leaving.to, "session moved to another node");
        self.attachment = SessionConnectionState::Moved;
        (self.registration, self.catch_up, self.paced) = (None, None, None);
        leaving.answer(Ok(()));
        if let Some(takeover) = takeover {
            metrics.waiting.add(-1);
            takeover.reply_moved();
        }
    }

    /// Closes the connection, if there is one, and detaches the session.
    pub(crate) fn close_and_detach(
        &mut self,
        close: SessionCloseReason,
        ctx: &mut SessionActixContext,
    ) {
        if matches!(self.attachment, SessionConnectionState::Connected(_)) {
            self.send_final_ack();
            self.send_to_connection(SessionToConnectionMessage::Close(close));
            if !self.detach(ctx) {
                self.finish(Vec::new(), ctx);
            }
        }
    }
}

impl Handler<MoveSessionRequest> for SessionActor {
    type Result = ();

    fn handle(&mut self, leave: MoveSessionRequest, ctx: &mut SessionActixContext) {
        self.begin_transfer(leave, ctx);
    }
}

impl Handler<DeliveriesPausedForMove> for SessionActor {
    type Result = ();

    fn handle(
        &mut self,
        DeliveriesPausedForMove(state): DeliveriesPausedForMove,
        ctx: &mut SessionActixContext,
    ) {
        self.send_saved_session(state, ctx);
    }
}
