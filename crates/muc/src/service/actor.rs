//! The actor of a room: it reads the room from the store, hands it what comes, and carries out what the room decides.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use actix::dev::channel::channel;
use actix::fut::wrap_future;
use actix::{Actor, ActorFutureExt, Addr, ArbiterHandle, AsyncContext, Context, Handler, Message};
use futures_util::FutureExt;
use rookery_delivery::{ForService, Routed, Stanzas};
use rookery_stanza::{BareJid, Condition, IngressId, Jid, Kind, MessageType, RowId, Stanza};
use rookery_storage::StoreError;

use super::Shared;
use super::returning::is_entering;
use crate::home::{Cause, Out, RoomHome, Stored};
use crate::metrics::Share;
use crate::room::Room;

/// How often a room looks whether anybody needs it.
const LOOK: Duration = Duration::from_secs(30);

/// How long it waits before it reads again what could not be read.
const AGAIN: Duration = Duration::from_secs(1);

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
    /// Clients that are not in the room, as they know: they left, or were refused, when the store failed. It may have done what it was
    /// asked for, or not.
    pub(super) gone: BTreeSet<Jid>,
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

/// A room that was read.
struct Loaded {
    stored: Stored,
    /// The clients that are gone.
    lost: Vec<Jid>,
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
            gone: BTreeSet::new(),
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
        self.state = State::Loading(Vec::new());
        self.measure();
        let begun = self.shared.clock.now();
        let (shared, jid) = (Arc::clone(&self.shared), self.jid.clone());
        let nodes = shared.running.get().and_then(|it| it.nodes.as_ref());
        let epoch = nodes.map(|it| it.epoch(&jid));
        // Nobody may write for a room but its home, and only a home has an epoch.
        let is_home = epoch.is_none_or(|it| it.is_some());
        self.epoch = epoch.flatten().unwrap_or_default();
        let (epoch, now) = (self.epoch, self.shared.clock.unix_millis());
        let load = async move {
            let none = || StoreError::Unavailable("the node ends".to_owned());
            let world = shared.running.get().ok_or_else(none)?;
            let rules = Arc::clone(&world.rules);
            if !is_home {
                return Err(StoreError::Unavailable("its home is not here".to_owned()));
            }
            let stored = world.store.load(jid, (epoch, now), rules).await?;
            let Some(stored) = stored else {
                return Ok(None);
            };
            let clients = stored.room.clients();
            let bound = world.inlet.bound(clients.clone()).await;
            let clients = clients.into_iter().zip(bound);
            let lost = clients.filter(|(client, now)| stored.room.is_former(client, *now));
            let lost = lost.map(|(client, _)| client).collect();
            let took = shared.clock.now().duration_since(begun);
            shared.metrics.loading.observe(took);
            Ok(Some(Loaded { stored, lost }))
        };
        let loaded = wrap_future(load).map(|loaded, actor: &mut Self, context| {
            actor.loaded(loaded, context);
        });
        context.spawn(loaded);
    }

    fn loaded(&mut self, loaded: Result<Option<Loaded>, StoreError>, context: &mut Context<Self>) {
        let State::Loading(waiting) = std::mem::replace(&mut self.state, State::Missing) else {
            return;
        };
        match loaded {
            Ok(Some(Loaded { stored, lost })) => {
                let gone: Vec<Jid> = lost.into_iter().chain(self.gone.clone()).collect();
                let home = Box::new(RoomHome::reopened(
                    stored,
                    &gone,
                    self.shared.clock.unix_millis(),
                ));
                self.state = State::Open(home);
            }
            Ok(None) => {} // Whoever enters creates it.
            Err(error) => {
                tracing::warn!(room = %self.jid, %error, "a room cannot be read");
                self.return_all(waiting);
                if self.is_elsewhere() {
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
        for stanza in waiting {
            self.take(stanza);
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
            self.state = State::Open(Box::new(RoomHome::new(room, true)));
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
            return;
        };
        if let Some(write) = home.write() {
            let (shared, jid, epoch) = (Arc::clone(&self.shared), self.jid.clone(), self.epoch);
            let span = home.span().map(|span| span.child("store.write"));
            let ingress = self.ingress;
            self.ingress.count += write.messages.len() as u64;
            let write = async move {
                let none = || StoreError::Unavailable("the node ends".to_owned());
                let world = shared.running.get().ok_or_else(none)?;
                let ingress = |at: usize| IngressId {
                    count: ingress.count + at as u64,
                    ..ingress
                };
                let written = world.store.write(&jid, epoch, write, ingress).await;
                drop(span);
                written
            };
            let written = wrap_future(write).map(|written, actor: &mut Self, context| {
                actor.written(written, context);
            });
            context.spawn(written);
        }
        let out = home.ready(now);
        let is_over = home.is_destroyed() && home.is_idle();
        self.send(out, context);
        if is_over {
            self.state = State::Missing;
            for stanza in std::mem::take(&mut self.late) {
                self.take(stanza);
            }
            self.go_on(context);
        } else if self.is_elsewhere() {
            self.leave(context);
        }
    }

    fn written(&mut self, written: Result<Vec<RowId>, StoreError>, context: &mut Context<Self>) {
        let State::Open(home) = &mut self.state else {
            return;
        };
        match written {
            Ok(rows) => {
                self.gone.clear();
                home.written(&rows);
                self.go_on(context);
            }
            // What the room has in memory may be more than what is stored: it is read again.
            Err(error) => {
                tracing::warn!(room = %self.jid, %error, "what happened in a room could not be stored");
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
                    self.return_all(undone.chain(late).collect());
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
                Out::Done(kind, permit) => {
                    let recipients = || batch.iter().skip(from).map(Routed::recipients).sum();
                    let traced = permit.as_ref();
                    let traced = traced.and_then(|it| it.fan_out("muc.fan_out", recipients));
                    let permit = traced.or(permit);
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
