//! Rooms that end here: since nobody needs them, or since their homes are on other nodes now.

use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::fut::wrap_future;
use actix::{ActorContext, ActorFutureExt, AsyncContext, Context, Handler, Message};
use rookery_stanza::Jid;

use super::actor::{RoomActor, State};

/// How long a closing room waits for its fan-out. Less than its next home waits for it.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often it looks meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The nodes are others now: the room may belong elsewhere, and occupants may be gone with their nodes.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct NodesChanged;

// === impl RoomActor ===

impl RoomActor {
    /// Whether the room's home is on another node.
    pub(super) fn is_elsewhere(&self) -> bool {
        let nodes = self.shared.running.get().and_then(|it| it.nodes.as_ref());
        nodes.is_some_and(|nodes| nodes.home(&self.jid).is_some())
    }

    /// Whether the room is to close here: its home has moved, or the node stops.
    pub(super) fn is_closing(&self) -> bool {
        self.shared.is_stopping.load(Ordering::Acquire) || self.is_elsewhere()
    }

    /// Closes the room if it is to: finishes what has begun, waits for the fan-out, and stores that. The next home resends nothing.
    pub(super) fn close_if_due(&mut self, context: &mut Context<Self>) {
        if !self.is_closing() {
            self.closing_since = None;
            return;
        }
        let home = match &mut self.state {
            State::Missing => return self.end(context),
            State::Open(home) if home.is_idle() => home,
            State::Loading(_) | State::Open(_) => return,
        };
        if home.is_held() {
            let now = self.shared.clock.now();
            if home.is_settled() || now - *self.closing_since.get_or_insert(now) >= SETTLE_TIMEOUT {
                home.checkpoint(true);
                self.go_on(context);
            } else if !std::mem::replace(&mut self.has_closing_timer, true) {
                context.run_later(POLL_INTERVAL, |actor, context| {
                    actor.has_closing_timer = false;
                    actor.close_if_due(context);
                });
            }
            return;
        }
        let is_occupied = home.room.occupants() > 0;
        self.end(context);
        if is_occupied && matches!(self.state, State::Missing) && self.is_elsewhere() {
            self.shared.wake(&self.jid);
        }
    }

    /// Occupants may be gone with their nodes.
    fn look_for_lost(&self, context: &mut Context<Self>) {
        let (State::Open(home), Some(world)) = (&self.state, self.shared.running.get()) else {
            return;
        };
        let clients = home.room.clients();
        let bound = world.inlet.bound(clients.clone());
        let looked = wrap_future(bound).map(|bound, actor: &mut Self, context| {
            let clients = clients.into_iter().zip(bound);
            if let State::Open(home) = &mut actor.state {
                let lost = clients.filter(|(client, now)| home.room.is_former(client, *now));
                let lost: Vec<Jid> = lost.map(|(client, _)| client).collect();
                home.lose(&lost);
            }
            actor.go_on(context);
        });
        context.spawn(looked);
    }

    /// Ends when nobody needs it.
    pub(super) fn look(&mut self, context: &mut Context<Self>) {
        let is_needed = match &self.state {
            State::Loading(_) => true,
            State::Missing => !self.deferred.is_empty(),
            State::Open(home) => home.room.occupants() > 0 || !home.is_idle(),
        };
        let is_idle = std::mem::replace(&mut self.looked, self.handled) == self.handled;
        if !is_needed && is_idle {
            self.end(context);
        }
    }

    /// The actor ends, unless something is on its way to it.
    pub(super) fn end(&mut self, context: &mut Context<Self>) {
        if self.shared.end(&self.jid, self.handled) {
            let deferred = std::mem::take(&mut self.deferred);
            self.return_all(deferred, false);
            self.state = State::Missing;
            self.measure();
            context.stop();
        }
    }
}

impl Handler<NodesChanged> for RoomActor {
    type Result = ();

    fn handle(&mut self, _: NodesChanged, context: &mut Self::Context) {
        self.handled += 1;
        if self.is_closing() {
            self.close_if_due(context);
        } else {
            self.look_for_lost(context);
        }
    }
}
