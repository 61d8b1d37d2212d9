//! A session that goes to another node, as its present node sees it. `rookery_delivery::SessionTransfer` says how it goes.

use std::mem;
use std::time::Duration;

use actix::fut::wrap_future;
use actix::{ActorFutureExt, AsyncContext, Context, Handler, Message};
use bytes::Bytes;
use rookery_delivery::{Close, MoveReason, NodeId, NotMoved};
use rookery_storage::record::Record;
use tokio::sync::oneshot;

use crate::actor::{Attachment, RETRY, SessionActor};
use crate::link::ToConnection;
use crate::saved::SavedSession;
use crate::stream_management::DetachedEnd;

type Ctx = Context<SessionActor>;

/// How long the home may take to hand over nothing more: longer than the store for whatever is under way there.
const PATIENCE: Duration = Duration::from_secs(20);

/// What is known of a session that is about to leave.
#[derive(Debug)]
pub(crate) struct Leaving {
    to: NodeId,
    stage: Stage,
    /// Why it would have ended in the meantime. If only its node stops, it goes on where it arrives.
    end: Option<DetachedEnd>,
    answers: Vec<oneshot::Sender<Result<(), NotMoved>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Its connection closes, and what its client sent is settled.
    Settling,
    /// It may go soon.
    Waiting,
    /// Its home is about to hand it nothing more.
    Suspending,
    /// It is written down, and on its way.
    Going,
}

/// The session shall go to another node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Leave {
    pub(crate) to: NodeId,
    pub(crate) why: MoveReason,
    pub(crate) answer: oneshot::Sender<Result<(), NotMoved>>,
}

/// The home hands over nothing more, and this is what it knows of the session.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Suspended(pub(crate) Bytes);

// === impl Leaving ===

impl Leaving {
    fn answer(self, answer: Result<(), NotMoved>) {
        for waiting in self.answers {
            if waiting.send(answer).is_err() {
                tracing::debug!("nobody waits for the session to leave");
            }
        }
    }
}

// === impl SessionActor ===

impl SessionActor {
    fn leaving(&mut self) -> Option<&mut Leaving> {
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
                is_wanted.then_some(NotMoved::Stays)
            }
            _ => Some(NotMoved::Unknown),
        };
        if refusal.is_none() {
            // A connection that there still is has been replaced, or its client shall come back elsewhere.
            self.cut_off(
                match why {
                    MoveReason::Resumed => Close::Conflict,
                    MoveReason::GivenAway => Close::Moved,
                },
                ctx,
            );
        }
        let leaving = Leaving {
            to,
            stage: Stage::Settling,
            end: None,
            answers: vec![answer],
        };
        match (refusal, &mut self.managed) {
            (None, Some(managed)) => {
                managed.leaving = Some(leaving);
                self.go_on_leaving(ctx);
            }
            // There was no place for it to wait.
            (refusal, _) => leaving.answer(Err(refusal.unwrap_or(NotMoved::Unknown))),
        }
    }

    /// Goes on once nothing is under way any more that came from the client.
    pub(crate) fn go_on_leaving(&mut self, ctx: &mut Ctx) {
        let key = self.session.key();
        let (has_parted, session_transfer) =
            (self.has_parted, self.shared.session_transfer.clone());
        let Some(managed) = &mut self.managed else {
            return;
        };
        let is_settled = has_parted && managed.core.unsettled() == 0;
        let settling = |leaving: &&mut Leaving| leaving.stage == Stage::Settling;
        let leaving = managed.leaving.as_mut().filter(settling);
        let Some(leaving) = leaving.filter(|_| is_settled) else {
            return;
        };
        let (Some(session_transfer), Some(key)) = (session_transfer, key) else {
            return self.stay(ctx);
        };
        leaving.stage = Stage::Waiting;
        let to = leaving.to;
        let ready = session_transfer.ready(&key.jid.bare(), to);
        ctx.spawn(
            wrap_future(ready).map(move |ready, act: &mut Self, ctx| match ready {
                Ok(()) => act.part_with_home(ctx),
                Err(_) => act.not_saved(to, ctx),
            }),
        );
    }

    /// Has the home hand over nothing more.
    fn part_with_home(&mut self, ctx: &mut Ctx) {
        let waiting = |leaving: &&mut Leaving| leaving.stage == Stage::Waiting;
        let Some(leaving) = self.leaving().filter(waiting) else {
            return;
        };
        leaving.stage = Stage::Suspending;
        self.suspend(ctx);
        ctx.run_later(PATIENCE, |act, ctx| {
            let stage = act.leaving().map(|leaving| leaving.stage);
            if stage == Some(Stage::Suspending) {
                tracing::warn!(session = act.session.id().0, "its home does not let it go");
                act.stay(ctx);
            }
        });
    }

    fn suspend(&mut self, ctx: &mut Ctx) {
        let stage = self.leaving().map(|leaving| leaving.stage);
        let (Some(Stage::Suspending), Some(key)) = (stage, self.session.key()) else {
            return;
        };
        // The next home would hand over again what this one has not heard of.
        if self.retried_confirmations > 0 || self.shared.homes.suspend(&key).is_err() {
            ctx.run_later(RETRY, Self::suspend);
        }
    }

    /// It is written down and sent. It can still stay.
    fn go(&mut self, state: Bytes, ctx: &mut Ctx) {
        let (key, session_transfer) = (self.session.key(), self.shared.session_transfer.clone());
        let Some(managed) = &mut self.managed else {
            return;
        };
        let suspending = |leaving: &&mut Leaving| leaving.stage == Stage::Suspending;
        let Some(leaving) = managed.leaving.as_mut().filter(suspending) else {
            return;
        };
        let (Some(session_transfer), Some(key)) = (session_transfer, key) else {
            return self.stay(ctx);
        };
        leaving.stage = Stage::Going;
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

    /// Whether what comes now would be missing where it goes.
    pub(crate) fn is_on_its_way(&self) -> bool {
        let leaving = (self.managed.as_ref()).and_then(|managed| managed.leaving.as_ref());
        leaving.is_some_and(|leaving| leaving.stage == Stage::Going)
    }

    /// Whether it stays for now although it would end: it is about to leave, and ends there or when it has stayed.
    pub(crate) fn puts_off(&mut self, end: DetachedEnd) -> bool {
        let leaving = self.leaving();
        leaving.is_some_and(|leaving| {
            if matches!(leaving.end, None | Some(DetachedEnd::Stopped)) {
                leaving.end = Some(end);
            }
            true
        })
    }

    /// Whether it is about to leave.
    pub(crate) fn is_leaving(&self) -> bool {
        let managed = self.managed.as_ref();
        managed.is_some_and(|managed| managed.leaving.is_some())
    }

    /// Its client is back here: it stays after all, if there is a way back.
    pub(crate) fn may_stay(&mut self, ctx: &mut Ctx) {
        let leaving = self.leaving();
        if leaving.is_some_and(|leaving| leaving.stage != Stage::Going) {
            self.stay(ctx);
        }
    }

    /// Ends a session that has waited to be saved, and cannot be.
    fn not_saved(&mut self, to: NodeId, ctx: &mut Ctx) {
        if self
            .leaving()
            .is_some_and(|it| it.to == to && it.stage == Stage::Waiting)
        {
            self.puts_off(DetachedEnd::Stopped);
            self.stay(ctx);
        }
    }

    /// It does not leave, and waits for its client here.
    fn stay(&mut self, ctx: &mut Ctx) {
        let leaving = self
            .managed
            .as_mut()
            .and_then(|managed| managed.leaving.take());
        let Some(mut leaving) = leaving else {
            return;
        };
        let end = leaving.end.take();
        leaving.answer(Err(NotMoved::Stays));
        let late = mem::take(&mut self.late);
        self.keep(late, ctx);
        if let Some(end) = end {
            return self.detached_ends(end, ctx);
        }
        self.tell_home(ctx);
        let takeover = self
            .managed
            .as_mut()
            .and_then(|managed| managed.takeover.take());
        if let Some(takeover) = takeover {
            self.shared.stream_management.waiting.add(-1);
            self.take_over(takeover, ctx);
            self.go_on_here(ctx);
        }
    }

    /// Its home hands over to it again, also if its client did not find its stream after all.
    fn go_on_here(&mut self, ctx: &mut Ctx) {
        let is_detached = matches!(self.attachment, Attachment::Detached) && !self.is_leaving();
        if let Some(key) = self.session.key().filter(|_| is_detached)
            && self.shared.homes.detached(&key, Vec::new()).is_err()
        {
            ctx.run_later(RETRY, Self::go_on_here);
        }
    }

    /// It lives on the other node, and is over here.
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
                "its home handed over to a session that was gone"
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
        tracing::debug!(session, to = ?leaving.to, "lives on another node");
        self.attachment = Attachment::Gone;
        leaving.answer(Ok(()));
        if let Some(takeover) = takeover {
            metrics.waiting.add(-1);
            takeover.send_on();
        }
    }

    /// Has a connection that there still is end; the session waits.
    pub(crate) fn cut_off(&mut self, close: Close, ctx: &mut Ctx) {
        if matches!(self.attachment, Attachment::Connected(_)) {
            self.say_what_arrived();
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
