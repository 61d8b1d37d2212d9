//! The shard: the actor that runs the account state machines of one worker thread.
//!
//! A message is handled completely before anything is sent. Then each session and each other shard gets one batch.
//! Calls go downwards:
//!
//! * [`AccountWorkerActor`]: the mailbox, timers and metrics;
//! * `AccountToNodeRouter`: finds the home of an input, and moves homes between nodes;
//! * `WorkerLocalAccounts`: runs the accounts whose home is here, with
//!   * `LoadedAccountTable`: the accounts in memory;
//!   * `ShardSessions`: the ports and batches of sessions;
//!   * `StanzaDispatcher`: routing to other accounts, shards and services;
//!   * `StoreJobBatcher`: reads and writes in the background;
//!   * `ShardClusterState`: remote homes, moves and failed nodes.

mod addresses;
mod appends;
mod by_session;
mod confirmations;
mod deferred_work;
mod dispatcher;
mod effects;
mod existence;
mod failure;
mod groups;
mod handlers;
mod handovers;
mod loading;
mod local_homes;
mod message;
mod refusing;
mod remote;
mod removal;
mod results;
mod sessions;
mod slot;
mod slots;
mod store_jobs;
mod tasks;
#[cfg(test)]
mod tests;
mod timers;
mod work;

use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::time::Duration;

use rookery_accounts::SharedAccountContext;
use rookery_delivery::{ClusterPeerRouting, RoutedStanzas};
use rookery_lifecycle::{Clock, TaskScope};
use rookery_storage::StoreAndMessageLog;

use crate::metrics::{QueueKindLabel, RouterMetrics, StateMachineLabel};

pub(crate) use addresses::AccountWorkerAddresses;
use deferred_work::DeferredShardWork;
pub(crate) use groups::SetGroups;
use local_homes::WorkerLocalAccounts;
pub(crate) use message::{
    AccountLeftNode, BindSession, ClientAcknowledgedMessages, CloseAccount, CloseAllSessions,
    CountSessions, FindSessionByJid, HasPendingClusterWork, HoldNotifications, ListHandovers,
    ListSessions, NodeDown, NodesChanged, PeerMessageBatch, ReportCrashedSession, RestoreHandover,
    RestoreSession, SessionConnected, SessionDetached, SessionMovedAway, SessionMovedHere,
    ShardStanzaBatch, SubmitStanzas, SuspendSession, UnbindSession,
};
use remote::AccountToNodeRouter;
pub(crate) use removal::AccountRemovalNotifier;

/// How often to check for closed sessions that have failed to unbind, and for idle accounts to unload.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// How long an account without a session is kept in memory.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The actor that runs the accounts of one worker thread.
pub(crate) struct AccountWorkerActor {
    local: WorkerLocalAccounts,
    /// Whether the retry timer is running. It retries work that waits for another worker thread or node.
    has_timer: bool,
    /// Continues a change of the shared groups.
    groups_timer: Option<actix::SpawnHandle>,
    /// Actor messages handled since this actor last yielded its thread.
    handled: usize,
    /// This actor's last contribution to the gauges, which are sums over all worker threads.
    measured: WorkerGaugeValues,
}

/// The dependencies of a shard, the actor that runs the accounts of one worker thread.
pub(crate) struct AccountWorkerDeps {
    pub(crate) index: usize,
    pub(crate) env: Arc<SharedAccountContext>,
    pub(crate) entities: StoreAndMessageLog,
    pub(crate) shards: Arc<AccountWorkerAddresses>,
    pub(crate) scope: TaskScope,
    pub(crate) clock: Clock,
    pub(crate) metrics: RouterMetrics,
    pub(crate) nodes: Option<Arc<dyn ClusterPeerRouting>>,
}

/// One worker thread's share of the routing gauges, such as queue lengths.
#[derive(Clone, Copy, Debug, Default)]
struct WorkerGaugeValues {
    accounts: usize,
    waiting: usize,
    /// The longest input queue of any account.
    longest_queue: usize,
    messages: i64,
    backlogged: usize,
    untaken: usize,
}

// === impl AccountWorkerActor ===

impl AccountWorkerActor {
    pub(crate) fn new(parts: AccountWorkerDeps) -> Self {
        Self {
            local: WorkerLocalAccounts::new(parts),
            has_timer: false,
            groups_timer: None,
            handled: 0,
            measured: WorkerGaugeValues::default(),
        }
    }

    fn protocol(&mut self) -> AccountToNodeRouter<'_> {
        let local = &mut self.local;
        AccountToNodeRouter { local }
    }

    /// Runs periodic maintenance: expires sessions that did not unbind, repeats close requests and unloads idle
    /// accounts.
    fn tick(&mut self) {
        for (session, reason) in self.local.sessions.take_closing() {
            self.local.close(session, reason);
        }
        (self.local.sessions).sweep(
            self.local.clock.now(),
            &mut self.local.dispatcher.follow_ups,
        );
        self.local.retry_confirmations();
        self.local.expire_room_timers();
        self.local.pass_deadlines();
        for account in std::mem::take(&mut self.local.failed_loads) {
            self.local.resume_account(&account);
        }
        self.protocol().sweep_remote();
        self.local.repeat_early_presence(false);
        self.local.refuse_overdue();
        let idle = u64::try_from(IDLE_TIMEOUT.as_millis()).unwrap_or(u64::MAX);
        self.local.slots.sweep(self.local.now.saturating_sub(idle));
        self.measure();
    }

    /// Updates the gauges.
    fn measure(&mut self) {
        let waiting = || self.local.slots.watched().map(|slot| slot.home.queue.len());
        let now = WorkerGaugeValues {
            accounts: self.local.slots.len(),
            waiting: waiting().sum(),
            longest_queue: waiting().max().unwrap_or_default(),
            messages: self.messages(),
            backlogged: self
                .local
                .slots
                .watched()
                .map(|it| it.home.account.backlogged_sessions())
                .sum(),
            untaken: (self.local.slots.watched())
                .map(|it| it.home.account.untaken_notifications())
                .sum(),
        };
        let before = std::mem::replace(&mut self.measured, now);
        let change = |now: usize, before: usize| {
            let signed = |count| i64::try_from(count).unwrap_or(i64::MAX);
            signed(now).saturating_sub(signed(before))
        };
        let accounts = change(now.accounts, before.accounts);
        self.local
            .metrics
            .actors
            .of(StateMachineLabel::Account)
            .add(accounts);
        let waiting = change(now.waiting, before.waiting);
        self.local
            .metrics
            .waiting
            .of(QueueKindLabel::Account)
            .add(waiting);
        self.local
            .metrics
            .backlogged
            .add(change(now.backlogged, before.backlogged));
        (self.local.metrics.untaken_notifications).add(change(now.untaken, before.untaken));
        let most = &self.local.metrics.longest_queue;
        most.change(before.longest_queue, now.longest_queue);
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

    /// Completes an actor message: runs the work that it queued, then sends the collected stanzas to sessions and to
    /// other worker threads.
    fn finish(&mut self) {
        loop {
            while let Some(todo) = self.local.dispatcher.follow_ups.pop_front() {
                match todo {
                    DeferredShardWork::Receive(routed) => self.receive(routed),
                    DeferredShardWork::Input(account, input, permit) => {
                        self.protocol().input(&account, input, permit);
                    }
                    DeferredShardWork::Resend(account, session, batch) => {
                        self.protocol().reroute_deliveries(&account, session, batch);
                    }
                    DeferredShardWork::Resume(account) => self.local.resume_account(&account),
                    DeferredShardWork::Loaded(loaded) => self.local.loaded(*loaded),
                    DeferredShardWork::Written(written) => self.local.written(written),
                    DeferredShardWork::ConfirmationFailed(noted) => {
                        self.local.handle_confirmation_result(*noted);
                    }
                    DeferredShardWork::Replied(replied) => self.local.dispatcher.replied(*replied),
                }
            }
            self.local.flush_sessions();
            self.local.dispatcher.send_batches();
            if let Some(remote) = &mut self.local.remote {
                remote.send_returns();
            }
            // Finish pending deliveries before any session is closed.
            if !self.local.dispatcher.follow_ups.is_empty()
                || !self.local.sessions.unflushed.is_empty()
            {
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
                    .notify_contacts_if_removed(account, &self.local.clock);
            }
        }
    }

    /// Routes stanzas that this shard or another one has addressed to this shard's accounts.
    fn receive(&mut self, routed: RoutedStanzas) {
        self.protocol()
            .route_stanzas(routed.content, routed.permit.into());
    }
}

/// Shrinks a map that is less than a quarter full.
fn shrink_if_sparse<K: Eq + Hash, V, S: BuildHasher>(map: &mut HashMap<K, V, S>) {
    if map.len() < map.capacity() / 4 {
        map.shrink_to(map.len() * 2);
    }
}

impl fmt::Debug for AccountWorkerActor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccountWorkerActor")
            .field("index", &self.local.store.tasks.index)
            .field("accounts", &self.local.slots.len())
            .field("sessions", &self.local.sessions.ports.len())
            .finish_non_exhaustive()
    }
}
