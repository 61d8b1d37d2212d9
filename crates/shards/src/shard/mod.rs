//! The home of one arbiter's part of the accounts: the actor around their state machines.
//!
//! A message is handled to its end before anything leaves: accounts take their inputs in turn (`work`), their effects are
//! carried out (`perform`), and then each session and each other shard gets one batch. [`HomeShard`] coordinates five parts:
//!
//! * `Slots`: the accounts in memory;
//! * `Sessions`: the ports and batches of sessions;
//! * `Dispatcher`: routing to other accounts, shards and services;
//! * `StoreJobs`: reads and writes in the background;
//! * `Remote`: homes and sessions on other nodes.

mod absent;
mod appends;
mod by_session;
mod confirmations;
mod dispatcher;
mod failure;
mod handlers;
mod loading;
mod message;
mod perform;
mod remote;
mod results;
mod revoked;
mod sessions;
mod slot;
mod slots;
mod store_jobs;
mod tasks;
#[cfg(test)]
mod tests;
mod todo;
mod work;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::time::Duration;

use rookery_accounts::{Rules, Step};
use rookery_delivery::{Close, Nodes, Routed};
use rookery_lifecycle::{Clock, TaskScope};
use rookery_stanza::BareJid;
use rookery_storage::message_log::MessageLog;
use rookery_storage::{Entities, Store};
use tokio::runtime::Handle;

use crate::homes::Shards;
use crate::metrics::{Actor, Mailbox, Metrics};

use dispatcher::Dispatcher;
pub(crate) use message::{
    Arrives, Bind, CloseAccount, CloseAll, Confirmed, Connected, CountSessions, Departed, Detached,
    FromNode, HomeMoved, Hop, Leaves, NodeFell, NodesChanged, SessionAt, Submit, Suspend, Unbind,
    WaitsForNodes, Wake,
};
use remote::Remote;
use revoked::Revoked;
use sessions::Sessions;
use slots::Slots;
use store_jobs::StoreJobs;
use tasks::Tasks;
use todo::Todo;

/// How often the shard looks after sessions that do not unbind, and idle accounts.
const TICK: Duration = Duration::from_secs(1);

/// How long an account without a session is kept in memory.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// The home of the accounts of one arbiter.
pub(crate) struct HomeShard {
    rules: Arc<Rules>,
    shards: Arc<Shards>,
    clock: Clock,
    metrics: Metrics,
    numbers: Numbers,
    slots: Slots,
    sessions: Sessions,
    dispatcher: Dispatcher,
    store: StoreJobs,
    revoked: Revoked,
    /// Accounts whose sessions end when everything in hand has been handed over.
    ending: Vec<(BareJid, Close)>,
    /// A timer is set to retry what waits for another shard or node.
    has_timer: bool,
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

// === impl Numbers ===

impl Numbers {
    fn next(&mut self) -> u64 {
        self.count += 1;
        self.hasher.hash_one(self.count)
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
        let (services, is_clustered) = (shards.services.clone(), nodes.is_some());
        let remote = nodes.map(|nodes| Remote::new(nodes, services, clock.clone(), numbers.next()));
        let tasks = Tasks {
            // The store's answers are handled on this thread.
            scope: scope.on(Handle::current()),
            shards: Arc::clone(&shards),
            index,
            metrics: metrics.clone(),
        };
        Self {
            slots: Slots::default(),
            sessions: Sessions::new(metrics.clone()),
            dispatcher: Dispatcher::new(Arc::clone(&rules), tasks.clone(), clock.clone()),
            store: StoreJobs::new(Entities { store, log }, tasks, is_clustered),
            rules,
            shards,
            clock,
            metrics,
            numbers,
            revoked: Revoked::default(),
            ending: Vec::new(),
            has_timer: false,
            unnoted: BTreeSet::new(),
            unread: BTreeSet::new(),
            now: 0,
            scratch: Step::default(),
            handled: 0,
            measured: Measured::default(),
            remote: remote.map(Box::new),
        }
    }

    /// Lets sessions go that had their time to unbind, asks those again that shall end, and lets accounts go
    /// that nobody needs.
    fn tick(&mut self) {
        for (session, reason) in self.sessions.take_closing() {
            self.close(session, reason);
        }
        (self.sessions).sweep(self.clock.now(), &mut self.dispatcher.todo);
        self.revoked.forget(self.now);
        self.confirm_again();
        for account in std::mem::take(&mut self.unread) {
            self.go_on_with(&account);
        }
        self.sweep_remote();
        self.refuse_overdue();
        let idle = u64::try_from(IDLE_TIME.as_millis()).unwrap_or(u64::MAX);
        self.slots.sweep(self.now.saturating_sub(idle));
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
        slots + self.dispatcher.messages() + posted
    }

    /// Does everything that is to be done, and hands over what came of it.
    fn finish(&mut self) {
        loop {
            while let Some(todo) = self.dispatcher.todo.pop_front() {
                match todo {
                    Todo::Receive(routed) => self.receive(routed),
                    Todo::Input(account, input, permit) => self.input(&account, input, permit),
                    Todo::Loaded(loaded) => self.loaded(*loaded),
                    Todo::Written(written) => self.written(written),
                    Todo::Noted(noted) => self.noted(*noted),
                    Todo::Replied(replied) => self.dispatcher.replied(*replied),
                }
            }
            self.hand_over();
            self.dispatcher.send_hops();
            if let Some(remote) = &mut self.remote {
                remote.send_back();
            }
            // Whatever is still on its way to a session that is to end comes first.
            if !self.dispatcher.todo.is_empty() || !self.sessions.touched.is_empty() {
                continue;
            }
            self.store.look_for_absent();
            if let Some(remote) = &mut self.remote {
                remote.release(&mut self.slots, self.now);
            }
            if self.ending.is_empty() {
                return;
            }
            for (account, reason) in std::mem::take(&mut self.ending) {
                self.close_account(&account, reason);
                self.store.tell_contacts(account, &self.rules, &self.clock);
            }
        }
    }

    /// Takes a stanza that came from here or from another shard.
    fn receive(&mut self, routed: Routed) {
        self.receive_by(routed.content, routed.permit.into());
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
            .field("index", &self.store.tasks.index)
            .field("accounts", &self.slots.len())
            .field("sessions", &self.sessions.ports.len())
            .finish_non_exhaustive()
    }
}
