//! The home of one arbiter's part of the accounts: the actor around their state machines.
//!
//! A message is handled to its end before anything leaves: accounts are handled one input after the other
//! (`work`), their effects fill the outbox (`perform`), and at last each session and each other shard gets
//! one batch (`outbox`). While the store works for an account, its further inputs wait, bounded; the
//! other accounts go on.

mod absent;
mod appends;
mod by_session;
mod confirmations;
mod failure;
mod handlers;
mod loading;
mod message;
mod outbox;
mod outside;
mod perform;
mod remote;
mod results;
mod revoked;
mod slot;
mod slots;
pub(crate) mod store;
#[cfg(test)]
mod tests;
mod tombstones;
mod work;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::fmt;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_delivery::{
    BindRefused, BoundResource, Close, Delivery, Nodes, Permit, Routed, SessionId, SessionPort,
    Stanzas,
};
use rookery_lifecycle::{Clock, TaskScope};
use rookery_stanza::BareJid;
use rookery_storage::message_log::MessageLog;
use rookery_storage::{Entities, Store};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::account::{Input, Rules, Step};
use crate::homes::Shards;
use crate::metrics::{Actor, Mailbox, Metrics};

use absent::Absent;
use appends::Appends;
use by_session::BySession;
use confirmations::Gathered;
pub(crate) use message::{
    Arrives, Bind, CloseAccount, CloseAll, Confirmed, Connected, CountSessions, Departed, Detached,
    FromNode, HomeMoved, Hop, Leaves, NodeFell, NodesChanged, SessionAt, Submit, Suspend, Unbind,
    WaitsForNodes, Wake,
};
use message::{Loaded, Replied, Written};
use outbox::{Outbox, Port};
use remote::{FarSession, Remote};
use revoked::Revoked;
use slots::Slots;

/// How often the shard looks after sessions that do not unbind, and idle accounts.
const TICK: Duration = Duration::from_secs(1);

/// Time that a session has to unbind after it was asked to end or was found gone. Whoever waits for its
/// resource has half a minute for all of the negotiation, and must not lose it over this.
const UNBIND_TIME: Duration = Duration::from_secs(10);

/// How long an account without a session is kept in memory.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// The home of the accounts of one arbiter.
pub(crate) struct HomeShard {
    index: usize,
    rules: Arc<Rules>,
    entities: Entities,
    numbers: Numbers,
    /// How many jobs the store was given.
    jobs: u64,
    shards: Arc<Shards>,
    scope: TaskScope,
    clock: Clock,
    metrics: Metrics,
    slots: Slots,
    ports: BySession<Port>,
    binding: BySession<Binding>,
    outbox: Outbox,
    /// What is still to be done before the message in hand is handled.
    todo: VecDeque<Todo>,
    /// Sessions that were asked to end and have not ended yet.
    closing: BySession<Close>,
    revoked: Revoked,
    /// Accounts whose sessions end when everything in hand has been handed over.
    ending: Vec<(BareJid, Close)>,
    /// Sessions that have until then to unbind, in that order.
    expiring: VecDeque<(Instant, BareJid, SessionId)>,
    /// Who was probed and is not in memory.
    absent: Absent,
    /// What the log gets when the thread has handled what is in the mailbox.
    appends: Arc<Appends>,
    /// What clients have, and the log is to note in a moment.
    gathered: Arc<Gathered>,
    /// Accounts of which the log could not note what clients have.
    unnoted: BTreeSet<BareJid>,
    /// Accounts that could not be read, and for which something waits.
    unread: BTreeSet<BareJid>,
    /// Wall time of the message in hand, in unix milliseconds.
    now: u64,
    /// An empty step, whose memory is used again.
    scratch: Step,
    /// How many messages were handled since the rest of the thread had its turn.
    handled: usize,
    /// What the metrics say of this shard.
    measured: Measured,
    /// What is known of other nodes, if there are any.
    remote: Option<Box<Remote>>,
}

/// Makes numbers that nobody else has.
#[derive(Debug, Default)]
struct Numbers {
    hasher: RandomState,
    count: u64,
}

/// What a shard has in memory.
#[derive(Clone, Copy, Debug, Default)]
struct Measured {
    accounts: usize,
    waiting: usize,
    /// For one account.
    most_waiting: usize,
    messages: i64,
}

/// A session that waits for its resource.
struct Binding {
    port: Arc<dyn SessionPort>,
    answer: Answer,
    /// What its account has handed it before it hears that it has its resource: what other clients were sent, and
    /// became durable while it bound.
    early: Vec<Delivery>,
    /// What its home has said of it, if that is elsewhere.
    state: Bytes,
}

/// Who waits for the answer to a request to bind.
enum Answer {
    /// A session of this node.
    Here(oneshot::Sender<Result<BoundResource, BindRefused>>),
    /// A session that lives on another node.
    There(Arc<FarSession>),
}

/// What is to be done next. What is rare is boxed: everything that is passed on is moved through here.
#[derive(Debug)]
enum Todo {
    /// Hand a stanza to accounts of this shard.
    Receive(Routed),
    /// Hand an input to an account.
    Input(BareJid, Input),
    /// The store could not be asked.
    Loaded(Box<Loaded>),
    /// The store could not be asked.
    Written(Written),
    /// A feature has answered.
    Replied(Box<Replied>),
}

// === impl Numbers ===

impl Numbers {
    fn next(&mut self) -> u64 {
        self.count += 1;
        self.hasher.hash_one(self.count)
    }
}

// === impl Binding ===

impl Binding {
    /// Of a session that lives on another node.
    fn there(far: Arc<FarSession>) -> Self {
        Self {
            port: far.clone(),
            answer: Answer::There(far),
            early: Vec::new(),
            state: Bytes::new(),
        }
    }
}

// === impl HomeShard ===

impl HomeShard {
    #[expect(clippy::too_many_arguments, reason = "called once, by the router")]
    pub(crate) fn new(
        index: usize,
        rules: Arc<Rules>,
        (store, log): (Arc<dyn Store>, Arc<dyn MessageLog>),
        shards: Arc<Shards>,
        scope: TaskScope,
        clock: Clock,
        metrics: Metrics,
        nodes: Option<Arc<dyn Nodes>>,
    ) -> Self {
        let mut numbers = Numbers::default();
        let remote = nodes.map(|nodes| Box::new(Remote::new(nodes, numbers.next())));
        Self {
            index,
            rules,
            entities: Entities { store, log },
            numbers,
            jobs: 0,
            shards,
            scope,
            clock,
            metrics,
            slots: Slots::default(),
            ports: BySession::default(),
            binding: BySession::default(),
            outbox: Outbox::default(),
            todo: VecDeque::new(),
            closing: BySession::default(),
            ending: Vec::new(),
            expiring: VecDeque::new(),
            revoked: Revoked::default(),
            absent: Absent::default(),
            appends: Arc::default(),
            gathered: Arc::default(),
            unnoted: BTreeSet::new(),
            unread: BTreeSet::new(),
            now: 0,
            scratch: Step::default(),
            handled: 0,
            measured: Measured::default(),
            remote,
        }
    }

    /// Lets sessions go that had their time to unbind, asks those again that shall end, and lets accounts go
    /// that nobody needs.
    fn tick(&mut self) {
        self.closing.retain(|session, _| {
            self.ports.contains_key(session) || self.binding.contains_key(session)
        });
        for (session, reason) in std::mem::take(&mut self.closing) {
            self.close(session, reason);
        }
        let now = self.clock.now();
        while let Some((until, ..)) = self.expiring.front()
            && *until <= now
            && let Some((_, account, session)) = self.expiring.pop_front()
        {
            self.todo
                .push_back(Todo::Input(account, Input::Expired(session)));
        }
        self.revoked.forget(self.now);
        self.confirm_again();
        for account in std::mem::take(&mut self.unread) {
            self.go_on_with(&account);
        }
        self.sweep_remote();
        self.refuse_overdue();
        let idle = u64::try_from(IDLE_TIME.as_millis()).unwrap_or(u64::MAX);
        self.slots.sweep(self.now.saturating_sub(idle));
        give_back(&mut self.ports);
        give_back(&mut self.binding);
        self.measure();
    }

    /// Tells the metrics what has changed.
    fn measure(&mut self) {
        let waiting = || self.slots.watched().map(|slot| slot.home.waiting.len());
        let now = Measured {
            accounts: self.slots.len(),
            waiting: waiting().sum(),
            most_waiting: waiting().max().unwrap_or_default(),
            messages: self.messages(),
        };
        let before = std::mem::replace(&mut self.measured, now);
        let change = |now: usize, before: usize| {
            let signed = |count| i64::try_from(count).unwrap_or(i64::MAX);
            signed(now).saturating_sub(signed(before))
        };
        let accounts = change(now.accounts, before.accounts);
        self.metrics.actors.of(Actor::Account).add(accounts);
        let waiting = change(now.waiting, before.waiting);
        self.metrics.waiting.of(Mailbox::Account).add(waiting);
        let most = &self.metrics.most_waiting;
        most.change(before.most_waiting, now.most_waiting);
        self.metrics.in_flight.add(now.messages - before.messages);
    }

    /// How many messages lie here.
    fn messages(&self) -> i64 {
        let slots: i64 = self.slots.watched().map(|slot| slot.home.messages()).sum();
        let posted = self.remote.as_ref().map_or(0, |it| it.messages());
        slots + self.outbox.messages() + posted
    }

    /// Does everything that is to be done, and hands over what came of it.
    fn finish(&mut self) {
        loop {
            while let Some(todo) = self.todo.pop_front() {
                match todo {
                    Todo::Receive(routed) => self.receive(routed),
                    Todo::Input(account, input) => self.input(&account, input, None),
                    Todo::Loaded(loaded) => self.loaded(*loaded),
                    Todo::Written(written) => self.written(written),
                    Todo::Replied(replied) => self.replied(*replied),
                }
            }
            self.hand_over();
            self.send_hops();
            self.send_back();
            // Whatever is still on its way to a session that is to end comes first.
            if !self.todo.is_empty() || !self.outbox.touched.is_empty() {
                continue;
            }
            self.look_for_absent();
            self.release();
            if self.ending.is_empty() {
                return;
            }
            for (account, reason) in std::mem::take(&mut self.ending) {
                self.close_account(&account, reason);
                self.tell_contacts(account);
            }
        }
    }

    /// Takes a stanza that came from here or from another shard.
    fn receive(&mut self, routed: Routed) {
        self.receive_by(routed.content, routed.permit.into());
    }

    /// Hands a feature's answer on.
    fn replied(&mut self, replied: Replied) {
        let Replied {
            request,
            answer,
            permit,
        } = replied;
        let mut effects = crate::account::Effects::default();
        effects.answer(request, answer);
        for effect in effects.0 {
            self.send(effect, permit.as_ref());
        }
    }

    /// Whose credit `permit` is does not matter here: it is given back when the last clone is gone.
    fn enqueue(&mut self, content: Stanzas, home: usize, permit: Option<&Permit>) {
        let routed = Routed {
            content,
            permit: permit.cloned(),
        };
        if home == self.index {
            self.todo.push_back(Todo::Receive(routed));
        } else {
            self.outbox.add(home, routed);
        }
    }
}

/// Gives memory back that an earlier crowd needed.
fn give_back<K: Eq + Hash, V, S: BuildHasher>(map: &mut HashMap<K, V, S>) {
    if map.len() < map.capacity() / 4 {
        map.shrink_to(map.len() * 2);
    }
}

impl fmt::Debug for HomeShard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HomeShard")
            .field("index", &self.index)
            .field("accounts", &self.slots.len())
            .field("sessions", &self.ports.len())
            .finish_non_exhaustive()
    }
}
