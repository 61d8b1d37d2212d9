//! The actor of a room: it reads the room from the store, hands it what comes, and carries out what the room decides.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use actix::dev::channel::channel;
use actix::fut::wrap_future;
use actix::{Actor, ActorFutureExt, Addr, ArbiterHandle, AsyncContext, Context, Handler, Message};
use futures_util::FutureExt;
use rookery_delivery::{ForService, Routed, Stanzas};
use rookery_stanza::{BareJid, Condition, IngressId, Kind, MessageType, RowId, Stanza};
use rookery_storage::StoreError;
use tokio::time::Instant;

use super::Shared;
use super::opening::{Failure, Opened};
use super::returning::is_entering;
use crate::home::{Cause, Out, RoomHome};
use crate::metrics::Share;
use crate::room::Room;

/// How often a room looks whether anybody needs it.
const LOOK: Duration = Duration::from_secs(30);

/// How long it waits before it reads again what could not be read.
const AGAIN: Duration = Duration::from_secs(1);

/// How long after its fan-out a room stores a checkpoint. After a crash, the messages of about this time are resent.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);

/// How many messages wait for a room at most. Their senders' credit bounds them, too.
const MAILBOX: usize = 65_536;

/// A stanza for the room or an occupant.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Arrives(pub(super) ForService);

/// A room in use.
pub(super) struct RoomActor {
    pub(super) jid: BareJid,
    pub(super) shared: Arc<Shared>,
    pub(super) state: State,
    /// How many messages it has handled.
    pub(super) handled: u64,
    /// How many there were when it last looked.
    pub(super) looked: u64,
    /// What came after the room was destroyed, and before that was stored.
    late: Vec<ForService>,
    /// Departures and errors that came while the store failed. They cannot be refused, and are handled when the room is read again.
    pub(super) deferred: Vec<ForService>,
    /// Since when the room waits for its fan-out to settle before it closes.
    pub(super) closing_since: Option<Instant>,
    /// Whether a timer is set for the next checkpoint, and for the next attempt to close.
    has_checkpoint_timer: bool,
    pub(super) has_closing_timer: bool,
    /// What messages are recognised by that nobody else has named.
    ingress: IngressId,
    epoch: u64,
    share: Share,
}

pub(super) enum State {
    /// It is being read. What comes waits.
    Loading(Vec<ForService>),
    /// There is no such room.
    Missing,
    Open(Box<RoomHome>),
}

// === impl RoomActor ===

impl RoomActor {
    pub(super) fn begin(
        jid: BareJid,
        shared: Arc<Shared>,
        arbiter: Option<&ArbiterHandle>,
    ) -> Addr<Self> {
        let room = Self {
            jid,
            share: shared.metrics.share(),
            shared,
            state: State::Loading(Vec::new()),
            handled: 0,
            looked: 0,
            late: Vec::new(),
            deferred: Vec::new(),
            closing_since: None,
            has_checkpoint_timer: false,
            has_closing_timer: false,
            ingress: IngressId {
                session: RandomState::new().hash_one(()),
                count: 0,
            },
            epoch: 0,
        };
        // `start_in_arbiter` would begin with a mailbox for 16 messages, and refuse what comes before the room runs.
        let (address, mailbox) = channel(MAILBOX);
        let run = move || {
            Context::with_receiver(mailbox).run(room);
        };
        match arbiter {
            Some(arbiter) => {
                arbiter.spawn_fn(run);
            }
            None => run(),
        }
        Addr::new(address)
    }

    /// Says what this room adds to the metrics now.
    pub(super) fn measure(&mut self) {
        self.share.set(match &self.state {
            State::Open(home) => Some(home.room.occupants()),
            State::Loading(_) | State::Missing => None,
        });
    }

    fn load(&mut self, context: &mut Context<Self>) {
        self.state = State::Loading(std::mem::take(&mut self.deferred));
        self.measure();
        let (shared, jid) = (Arc::clone(&self.shared), self.jid.clone());
        let open = wrap_future(async move { shared.open_room(jid).await });
        context.spawn(open.map(|opened, actor: &mut Self, context| actor.loaded(opened, context)));
    }

    fn loaded(&mut self, opened: Result<Opened, Failure>, context: &mut Context<Self>) {
        let State::Loading(waiting) = std::mem::replace(&mut self.state, State::Missing) else {
            return;
        };
        match opened {
            Ok(Opened { epoch, home }) => {
                self.epoch = epoch;
                // Whoever enters a missing room creates it.
                self.state = home.map_or(State::Missing, State::Open);
            }
            Err(failure) => {
                self.failed(&failure, waiting);
                if self.is_closing() {
                    return self.end(context);
                }
                // Its occupants may still have to hear something.
                context.run_later(AGAIN, |actor, context| {
                    if let State::Missing = actor.state {
                        actor.load(context);
                    }
                });
                return;
            }
        }
        if self.is_elsewhere() {
            self.return_all(waiting, false);
        } else {
            for stanza in waiting {
                self.take(stanza);
            }
        }
        self.go_on(context);
    }

    /// Hands a stanza to the room. Where there is none, somebody may create it.
    fn take(&mut self, arrived: ForService) {
        let now = self.shared.clock.unix_millis();
        if let State::Missing = self.state {
            if !is_entering(&arrived.stanza) {
                return self.refuse(&arrived, Condition::ItemNotFound.into());
            }
            let from = arrived.stanza.from.as_ref();
            if !from.is_some_and(|from| self.shared.may_create(from)) {
                return self.refuse(&arrived, Condition::NotAllowed.into());
            }
            let Some(world) = self.shared.running.get() else {
                return;
            };
            let room = Room::new(self.jid.clone(), Arc::clone(&world.rules));
            self.state = State::Open(Box::new(RoomHome::new(room, true, world.holder())));
        }
        match &mut self.state {
            State::Loading(waiting) => waiting.push(arrived),
            State::Open(home) if home.is_destroyed() => self.late.push(arrived),
            State::Open(home) => {
                let cause = Cause {
                    stanza: Some(arrived.stanza),
                    ingress: arrived.ingress,
                    permit: arrived.permit,
                    source: arrived.source,
                };
                home.handle(cause, now);
            }
            State::Missing => {}
        }
    }

    /// Has everything done that can be.
    pub(super) fn go_on(&mut self, context: &mut Context<Self>) {
        self.measure();
        let now = self.shared.clock.unix_millis();
        let State::Open(home) = &mut self.state else {
            return self.close_if_due(context);
        };
        if let Some(write) = home.write() {
            let (shared, jid, epoch) = (Arc::clone(&self.shared), self.jid.clone(), self.epoch);
            let span = home.span().map(|span| span.child("store.write"));
            let ingress = self.ingress;
            self.ingress.count += write.messages.len() as u64;
            let write = async move {
                let Some(world) = shared.running.get() else {
                    let error = StoreError::Unavailable("the node stops".to_owned());
                    return Err(shared.failure(&jid, epoch, error).await);
                };
                let ingress = |at: usize| IngressId {
                    count: ingress.count + at as u64,
                    ..ingress
                };
                let written = world.store.write(&jid, epoch, write, ingress).await;
                drop(span);
                match written {
                    Ok(rows) => Ok(rows),
                    Err(error) => Err(shared.failure(&jid, epoch, error).await),
                }
            };
            let written = wrap_future(write).map(|written, actor: &mut Self, context| {
                actor.written(written, context);
            });
            context.spawn(written);
        }
        let out = home.ready(now);
        let is_over = home.is_destroyed() && home.is_idle();
        if home.needs_checkpoint() && !std::mem::replace(&mut self.has_checkpoint_timer, true) {
            context.run_later(CHECKPOINT_INTERVAL, Self::checkpoint);
        }
        self.send(out, context);
        if is_over {
            self.state = State::Missing;
            for stanza in std::mem::take(&mut self.late) {
                self.take(stanza);
            }
            self.go_on(context);
        } else {
            self.close_if_due(context);
        }
    }

    fn checkpoint(&mut self, context: &mut Context<Self>) {
        self.has_checkpoint_timer = false;
        if let State::Open(home) = &mut self.state {
            home.checkpoint(false);
            self.go_on(context);
        }
    }

    fn written(&mut self, written: Result<Vec<RowId>, Failure>, context: &mut Context<Self>) {
        let State::Open(home) = &mut self.state else {
            return;
        };
        match written {
            Ok(rows) => {
                home.written(&rows);
                self.go_on(context);
            }
            // What the room has in memory may be more than what is stored: it is read again.
            Err(failure) => {
                self.shared.metrics.failed.increment();
                if let State::Open(home) = std::mem::replace(&mut self.state, State::Missing) {
                    let undone = home.undone().filter_map(|cause| {
                        Some(ForService {
                            stanza: cause.stanza?,
                            permit: cause.permit,
                            ingress: cause.ingress,
                            source: cause.source,
                        })
                    });
                    let late = std::mem::take(&mut self.late);
                    self.failed(&failure, undone.chain(late).collect());
                }
                self.load(context);
            }
        }
    }

    /// Passes on what the room says.
    fn send(&mut self, out: Vec<Out>, context: &mut Context<Self>) {
        let Some(world) = self.shared.running.get() else {
            return;
        };
        let mut batch: Vec<Routed> = Vec::new();
        let mut from = 0;
        for out in out {
            let content = match out {
                Out::One(stanza) => Stanzas::One(stanza, None),
                Out::Many(stanza, to) => {
                    if stanza.kind == Kind::Message(MessageType::Groupchat) {
                        self.shared.metrics.recipients.observe(to.len());
                    }
                    Stanzas::Many(stanza, to)
                }
                Out::Archive(request, sees_jids) => {
                    self.answer_from_archive(request, sees_jids, context);
                    continue;
                }
                Out::Retract(retraction) => {
                    self.retract(retraction, context);
                    continue;
                }
                Out::Erase(erasure) => {
                    self.erase(*erasure, context);
                    continue;
                }
                Out::Done(kind, permit, in_flight) => {
                    let recipients = || batch.iter().skip(from).map(Routed::recipients).sum();
                    let traced = permit.as_ref();
                    let traced = traced.and_then(|it| it.fan_out("muc.fan_out", recipients));
                    let permit = traced.or(permit).unwrap_or_else(|| self.shared.permit());
                    let permit = Some(permit.by(&in_flight));
                    for routed in batch.iter_mut().skip(from) {
                        routed.permit.clone_from(&permit);
                    }
                    from = batch.len();
                    if let Some(kind) = kind {
                        world.inlet.written(kind);
                    }
                    continue;
                }
            };
            batch.push(Routed {
                content,
                permit: None,
            });
        }
        if !batch.is_empty()
            && let Some(mut passed) = self.shared.pass(batch)
            && (&mut passed).now_or_never().is_none()
        {
            // The homes have much to do: the room says nothing more before they have taken this.
            context.wait(wrap_future(passed));
        }
    }

    fn answer_from_archive(&self, request: Stanza, sees_jids: bool, context: &mut Context<Self>) {
        let (shared, jid) = (Arc::clone(&self.shared), self.jid.clone());
        let answer = async move {
            let batch = shared.ask_archive(&jid, request, sees_jids).await;
            if let Some(passed) = shared.pass(batch) {
                passed.await;
            }
        };
        context.spawn(wrap_future(answer));
    }
}

impl Actor for RoomActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        self.load(context);
        context.run_interval(LOOK, Self::look);
    }
}

impl Handler<Arrives> for RoomActor {
    type Result = ();

    fn handle(&mut self, Arrives(stanza): Arrives, context: &mut Self::Context) {
        self.handled += 1;
        if let State::Missing = self.state {
            // There may be one by now.
            self.load(context);
        }
        self.take(stanza);
        self.go_on(context);
    }
}
