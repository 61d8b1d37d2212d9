//! The shard: the actor that runs the account state machines of one worker thread.
//!
//! A message is handled completely before anything is sent. Then each session and each other shard gets one batch.
//! Calls go downwards:
//!
//! * [`HomeShard`]: the mailbox, timers and metrics;
//! * `NodeProtocol`: finds the home of an input, and moves homes between nodes;
//! * `LocalHomes`: runs the accounts whose home is here, with
//!   * `Slots`: the accounts in memory;
//!   * `Sessions`: the ports and batches of sessions;
//!   * `Dispatcher`: routing to other accounts, shards and services;
//!   * `StoreJobs`: reads and writes in the background;
//!   * `ClusterState`: remote homes, moves and failed nodes.

mod absent;
mod appends;
mod by_session;
mod confirmations;
mod dispatcher;
mod failure;
mod handlers;
mod loading;
mod local_homes;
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

use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::time::Duration;

use rookery_accounts::AccountEnv;
use rookery_delivery::{Nodes, Routed};
use rookery_lifecycle::{Clock, TaskScope};
use rookery_storage::Entities;

use crate::homes::Shards;
use crate::metrics::{Actor, Mailbox, Metrics};

use local_homes::LocalHomes;
pub(crate) use message::{
    Bind, CloseAccount, CloseAll, Confirmed, Connected, CountSessions, Detached, FromNode,
    HomeMoved, Hop, NodeDown, NodesChanged, RestoreSession, SessionArrived, SessionAt, SessionLeft,
    SessionLost, Submit, Suspend, Unbind, WaitsForNodes,
};
use remote::NodeProtocol;
use todo::FollowUp;

/// How often the shard checks for sessions that do not unbind, and for idle accounts.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// How long an account without a session is kept in memory.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The actor that runs the accounts of one worker thread.
pub(crate) struct HomeShard {
    local: LocalHomes,
    /// Whether the timer is set that retries work which waits for another shard or node.
    has_timer: bool,
    /// Messages handled since the shard last yielded.
    handled: usize,
    /// This shard's last contribution to the gauges.
    measured: GaugeSample,
}

/// The dependencies of a shard.
pub(crate) struct ShardDeps {
    pub(crate) index: usize,
    pub(crate) rules: Arc<AccountEnv>,
    pub(crate) entities: Entities,
    pub(crate) shards: Arc<Shards>,
    pub(crate) scope: TaskScope,
    pub(crate) clock: Clock,
    pub(crate) metrics: Metrics,
    pub(crate) nodes: Option<Arc<dyn Nodes>>,
}

/// A sample of a shard's gauges.
#[derive(Clone, Copy, Debug, Default)]
struct GaugeSample {
    accounts: usize,
    waiting: usize,
    /// The longest input queue of any account.
    most_waiting: usize,
    messages: i64,
}

// === impl HomeShard ===

impl HomeShard {
    pub(crate) fn new(parts: ShardDeps) -> Self {
        Self {
            local: LocalHomes::new(parts),
            has_timer: false,
            handled: 0,
            measured: GaugeSample::default(),
        }
    }

    fn protocol(&mut self) -> NodeProtocol<'_> {
        let local = &mut self.local;
        NodeProtocol { local }
    }

    /// Runs periodic maintenance: expires sessions that did not unbind, repeats close requests and unloads idle
    /// accounts.
    fn tick(&mut self) {
        for (session, reason) in self.local.sessions.take_closing() {
            self.local.close(session, reason);
        }
        (self.local.sessions).sweep(self.local.clock.now(), &mut self.local.dispatcher.todo);
        self.local.revoked.forget(self.local.now);
        self.local.confirm_again();
        for account in std::mem::take(&mut self.local.unread) {
            self.local.resume_account(&account);
        }
        self.protocol().sweep_remote();
        self.local.refuse_overdue();
        let idle = u64::try_from(IDLE_TIMEOUT.as_millis()).unwrap_or(u64::MAX);
        self.local.slots.sweep(self.local.now.saturating_sub(idle));
        self.measure();
    }

    /// Updates the gauges.
    fn measure(&mut self) {
        let waiting = || {
            self.local
                .slots
                .watched()
                .map(|slot| slot.home.waiting.len())
        };
        let now = GaugeSample {
            accounts: self.local.slots.len(),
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
        self.local.metrics.actors.of(Actor::Account).add(accounts);
        let waiting = change(now.waiting, before.waiting);
        self.local.metrics.waiting.of(Mailbox::Account).add(waiting);
        let most = &self.local.metrics.most_waiting;
        most.change(before.most_waiting, now.most_waiting);
        self.local
            .metrics
            .in_flight
            .add(now.messages - before.messages);
    }

    /// The number of messages in flight inside this shard.
    fn messages(&self) -> i64 {
        let slots: i64 = self
            .local
            .slots
            .watched()
            .map(|slot| slot.home.messages())
            .sum();
        let posted = self.local.remote.as_ref().map_or(0, |it| it.messages());
        slots + self.local.dispatcher.messages() + posted
    }

    /// Runs all follow-up work, and sends the resulting batches.
    fn finish(&mut self) {
        loop {
            while let Some(todo) = self.local.dispatcher.todo.pop_front() {
                match todo {
                    FollowUp::Receive(routed) => self.receive(routed),
                    FollowUp::Input(account, input, permit) => {
                        self.protocol().input(&account, input, permit);
                    }
                    FollowUp::Resend(account, batch) => self.protocol().send_again(&account, batch),
                    FollowUp::Loaded(loaded) => self.local.loaded(*loaded),
                    FollowUp::Written(written) => self.local.written(written),
                    FollowUp::Noted(noted) => self.local.noted(*noted),
                    FollowUp::Replied(replied) => self.local.dispatcher.replied(*replied),
                }
            }
            self.local.hand_over();
            self.local.dispatcher.send_hops();
            if let Some(remote) = &mut self.local.remote {
                remote.send_back();
            }
            // Finish pending deliveries before any session is closed.
            if !self.local.dispatcher.todo.is_empty() || !self.local.sessions.touched.is_empty() {
                continue;
            }
            self.local.store.run_existence_checks();
            if let Some(remote) = &mut self.local.remote {
                remote.release(&mut self.local.slots, self.local.now);
            }
            if self.local.ending.is_empty() {
                return;
            }
            for (account, reason) in std::mem::take(&mut self.local.ending) {
                self.local.close_account(&account, reason);
                self.local
                    .store
                    .tell_contacts(account, &self.local.rules, &self.local.clock);
            }
        }
    }

    /// Routes stanzas that this shard or another one has addressed to this shard's accounts.
    fn receive(&mut self, routed: Routed) {
        self.protocol()
            .receive_by(routed.content, routed.permit.into());
    }
}

/// Shrinks a map that is less than a quarter full.
fn give_back<K: Eq + Hash, V, S: BuildHasher>(map: &mut HashMap<K, V, S>) {
    if map.len() < map.capacity() / 4 {
        map.shrink_to(map.len() * 2);
    }
}

impl fmt::Debug for HomeShard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HomeShard")
            .field("index", &self.local.store.tasks.index)
            .field("accounts", &self.local.slots.len())
            .field("sessions", &self.local.sessions.ports.len())
            .finish_non_exhaustive()
    }
}
