//! The sending side of a session's move to another node. `rookery_delivery::SessionTransfer` describes the protocol.

use std::mem;
use std::time::Duration;

use actix::fut::wrap_future;
use actix::{ActorFutureExt, AsyncContext, Context, Handler, Message};
use bytes::Bytes;
use rookery_delivery::{Close, MoveError, MoveReason, NodeId};
use rookery_storage::record::Record;
use tokio::sync::oneshot;

use crate::actor::{Attachment, RETRY_INTERVAL, SessionActor};
use crate::link::ToConnection;
use crate::saved::SavedSession;
use crate::stream_management::DetachedEnd;

type Ctx = Context<SessionActor>;

/// Timeout for the home to suspend deliveries. Longer than the store's timeout for the home's pending work.
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(20);

/// The state of a session's move to another node.
#[derive(Debug)]
pub(crate) struct Transfer {
    to: NodeId,
    stage: TransferStage,
    /// Why the session would have ended during the move. If the reason is only this node's shutdown, it continues on
    /// the new node.
    end: Option<DetachedEnd>,
    answers: Vec<oneshot::Sender<Result<(), MoveError>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TransferStage {
    /// Waiting for the connection to close, and for the client's stanzas to be delivered, stored or bounced.
    Settling,
    /// Waiting for the cluster's transfer service to report that the session can be sent.
    Waiting,
    /// Waiting for the home to suspend deliveries.
    Suspending,
    /// The session is serialised and in transit.
    Going,
}

/// Asks the session to move to another node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Leave {
    pub(crate) to: NodeId,
    pub(crate) why: MoveReason,
    pub(crate) answer: oneshot::Sender<Result<(), MoveError>>,
}

/// The home has suspended deliveries. Carries the home's state for this session.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Suspended(pub(crate) Bytes);

// === impl Transfer ===

impl Transfer {
    fn answer(self, answer: Result<(), MoveError>) {
        for waiting in self.answers {
            if waiting.send(answer).is_err() {
                tracing::debug!("the requester of a session move stopped waiting");
            }
        }
    }
}

// === impl SessionActor ===

impl SessionActor {
    fn leaving(&mut self) -> Option<&mut Transfer> {
        self.managed.as_mut()?.leaving.as_mut()
    }

    fn leave(&mut self, Leave { to, why, answer }: Leave, ctx: &mut Ctx) {
        if let Some(leaving) = self.leaving()
            && leaving.to == to
        {
            return leaving.answers.push(answer);
        }
        let is_here = matches!(
            self.attachment,
            Attachment::Connected(_) | Attachment::Detached
        );
        let is_bound = self.session.key().is_some();
        let refusal = match &self.managed {
            Some(managed) if is_here && is_bound && managed.core.id().is_some() => {
                let is_wanted = managed.leaving.is_some() || managed.takeover.is_some();
                is_wanted.then_some(MoveError::Stays)
            }
            _ => Some(MoveError::Unknown),
        };
        if refusal.is_none() {
            // Close any open connection: it was replaced, or its client should reconnect elsewhere.
            self.cut_off(
                match why {
                    MoveReason::Resumed => Close::Conflict,
                    MoveReason::GivenAway => Close::Moved,
                },
                ctx,
            );
        }
        let leaving = Transfer {
            to,
            stage: TransferStage::Settling,
            end: None,
            answers: vec![answer],
        };
        match (refusal, &mut self.managed) {
            (None, Some(managed)) => {
                managed.leaving = Some(leaving);
                self.continue_transfer(ctx);
            }
            // The move was refused, or the session has just ended because the limits on detached sessions were reached.
            (refusal, _) => leaving.answer(Err(refusal.unwrap_or(MoveError::Unknown))),
        }
    }

    /// Continues the session's move once its connection is closed and the client's stanzas are delivered, stored or
    /// bounced.
    pub(crate) fn continue_transfer(&mut self, ctx: &mut Ctx) {
        let key = self.session.key();
        let (is_connection_closed, session_transfer) = (
            self.is_connection_closed,
            self.shared.session_transfer.clone(),
        );
        let Some(managed) = &mut self.managed else {
            return;
        };
        let is_settled = is_connection_closed && managed.core.unsettled() == 0;
        let settling = |leaving: &&mut Transfer| leaving.stage == TransferStage::Settling;
        let leaving = managed.leaving.as_mut().filter(settling);
        let Some(leaving) = leaving.filter(|_| is_settled) else {
            return;
        };
        let (Some(session_transfer), Some(key)) = (session_transfer, key) else {
            return self.stay(ctx);
        };
        leaving.stage = TransferStage::Waiting;
        let to = leaving.to;
        let ready = session_transfer.ready(&key.jid.bare(), to);
        ctx.spawn(
            wrap_future(ready).map(move |ready, act: &mut Self, ctx| match ready {
                Ok(()) => act.begin_suspend(ctx),
                Err(_) => act.not_saved(to, ctx),
            }),
        );
    }

    /// Asks the home to suspend deliveries.
    fn begin_suspend(&mut self, ctx: &mut Ctx) {
        let waiting = |leaving: &&mut Transfer| leaving.stage == TransferStage::Waiting;
        let Some(leaving) = self.leaving().filter(waiting) else {
            return;
        };
        leaving.stage = TransferStage::Suspending;
        self.suspend(ctx);
        ctx.run_later(SUSPEND_TIMEOUT, |act, ctx| {
            let stage = act.leaving().map(|leaving| leaving.stage);
            if stage == Some(TransferStage::Suspending) {
                tracing::warn!(
                    session = act.session.id().0,
                    "session move cancelled: its home did not suspend deliveries in time"
                );
                act.stay(ctx);
            }
        });
    }

    fn suspend(&mut self, ctx: &mut Ctx) {
        let stage = self.leaving().map(|leaving| leaving.stage);
        let (Some(TransferStage::Suspending), Some(key)) = (stage, self.session.key()) else {
            return;
        };
        // Wait for pending delivery confirmations, or the next home would deliver those stored messages again.
        if self.retried_confirmations > 0 || self.shared.homes.suspend(&key).is_err() {
            ctx.run_later(RETRY_INTERVAL, Self::suspend);
        }
    }

    /// Serialises the session and sends it to the target node. The move can still fail.
    fn go(&mut self, state: Bytes, ctx: &mut Ctx) {
        let (key, session_transfer) = (self.session.key(), self.shared.session_transfer.clone());
        let Some(managed) = &mut self.managed else {
            return;
        };
        let suspending = |leaving: &&mut Transfer| leaving.stage == TransferStage::Suspending;
        let Some(leaving) = managed.leaving.as_mut().filter(suspending) else {
            return;
        };
        let (Some(session_transfer), Some(key)) = (session_transfer, key) else {
            return self.stay(ctx);
        };
        leaving.stage = TransferStage::Going;
        let gate = &self.gate;
        let saved = SavedSession {
            key,
            management: managed.core.clone(),
            inactive: (!gate.is_open()).then(|| gate.waiting().cloned().collect()),
            is_away: (managed.detached.as_ref()).is_some_and(|detached| detached.is_told),
            is_over: !matches!(leaving.end, None | Some(DetachedEnd::Stopped)),
            state,
            positions: self.positions.clone(),
            requests: self.requests.clone(),
            repeats: self.repeats.clone(),
        };
        let gone = session_transfer.go(&saved.key, leaving.to, saved.to_record().into());
        ctx.spawn(wrap_future(gone).map(|gone, act: &mut Self, ctx| {
            if gone.is_ok() {
                act.depart(ctx);
            } else {
                act.stay(ctx);
            }
        }));
    }

    /// Whether the session is already serialised, so that new deliveries would not reach the new node.
    pub(crate) fn is_in_transit(&self) -> bool {
        let leaving = (self.managed.as_ref()).and_then(|managed| managed.leaving.as_ref());
        leaving.is_some_and(|leaving| leaving.stage == TransferStage::Going)
    }

    /// Defers the end of a moving session until it has arrived or the move is cancelled. Returns whether it was
    /// deferred.
    pub(crate) fn defer_end(&mut self, end: DetachedEnd) -> bool {
        let leaving = self.leaving();
        leaving.is_some_and(|leaving| {
            if matches!(leaving.end, None | Some(DetachedEnd::Stopped)) {
                leaving.end = Some(end);
            }
            true
        })
    }

    /// Whether the session is moving to another node.
    pub(crate) fn is_leaving(&self) -> bool {
        let managed = self.managed.as_ref();
        managed.is_some_and(|managed| managed.leaving.is_some())
    }

    /// Cancels the move because the client resumes here, unless the session is already in transit.
    pub(crate) fn try_cancel_transfer(&mut self, ctx: &mut Ctx) {
        let leaving = self.leaving();
        if leaving.is_some_and(|leaving| leaving.stage != TransferStage::Going) {
            self.stay(ctx);
        }
    }

    /// Ends a session that was waiting to be saved or moved, after that turned out to be impossible.
    fn not_saved(&mut self, to: NodeId, ctx: &mut Ctx) {
        if self
            .leaving()
            .is_some_and(|it| it.to == to && it.stage == TransferStage::Waiting)
        {
            self.defer_end(DetachedEnd::Stopped);
            self.stay(ctx);
        }
    }

    /// Cancels the move. The session stays detached on this node.
    fn stay(&mut self, ctx: &mut Ctx) {
        let leaving = self
            .managed
            .as_mut()
            .and_then(|managed| managed.leaving.take());
        let Some(mut leaving) = leaving else {
            return;
        };
        let end = leaving.end.take();
        leaving.answer(Err(MoveError::Stays));
        let late = mem::take(&mut self.late);
        self.keep(late, ctx);
        if let Some(end) = end {
            return self.detached_ends(end, ctx);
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

    /// Makes the home resume deliveries, even if the client's resume request failed.
    fn resume_deliveries(&mut self, ctx: &mut Ctx) {
        let is_detached = matches!(self.attachment, Attachment::Detached) && !self.is_leaving();
        if let Some(key) = self.session.key().filter(|_| is_detached)
            && self.shared.homes.detached(&key, Vec::new()).is_err()
        {
            ctx.run_later(RETRY_INTERVAL, Self::resume_deliveries);
        }
    }

    /// Cleans up after the session has moved.
    fn depart(&mut self, ctx: &mut Ctx) {
        let Some(mut managed) = self.managed.take() else {
            return;
        };
        let Some(leaving) = managed.leaving.take() else {
            return;
        };
        let (session, late) = (self.session.id().0, mem::take(&mut self.late).len());
        if late > 0 {
            tracing::error!(
                session,
                late,
                "dropped stanzas that the home delivered while the session was moving"
            );
        }
        let takeover = managed.takeover.take();
        let management = Self::release(*managed, ctx);
        if let Some(id) = management.id() {
            self.shared.resumable.forget(id);
        }
        let (waiting, _) = management.waiting();
        let metrics = &self.shared.stream_management;
        metrics.waiting_changed(waiting, 0);
        self.budget.give_back(self.budget.queued());
        self.budget.close();
        tracing::debug!(session, to = ?leaving.to, "session moved to another node");
        self.attachment = Attachment::Gone;
        leaving.answer(Ok(()));
        if let Some(takeover) = takeover {
            metrics.waiting.add(-1);
            takeover.send_on();
        }
    }

    /// Closes the connection, if there is one, and detaches the session.
    pub(crate) fn cut_off(&mut self, close: Close, ctx: &mut Ctx) {
        if matches!(self.attachment, Attachment::Connected(_)) {
            self.send_final_ack();
            self.tell(ToConnection::Close(close));
            if !self.detach(ctx) {
                self.finish(Vec::new(), ctx);
            }
        }
    }
}

impl Handler<Leave> for SessionActor {
    type Result = ();

    fn handle(&mut self, leave: Leave, ctx: &mut Ctx) {
        self.leave(leave, ctx);
    }
}

impl Handler<Suspended> for SessionActor {
    type Result = ();

    fn handle(&mut self, Suspended(state): Suspended, ctx: &mut Ctx) {
        self.go(state, ctx);
    }
}
