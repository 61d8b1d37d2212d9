//! The [`AccountRouter`]: lets sessions and administration reach an account's *home*, the actor for its stanzas.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::dev::ToEnvelope;
use actix::{Actor, Context, Handler, Message};
use actix_rt::ArbiterHandle;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use rookery_accounts::{RouterConfig, SharedAccountContext};
use rookery_delivery::{
    AccountActors, AccountMailboxFull, BindRefused, BindRequest, BoundResource, ClusterPeerRouting,
    DomainServices, FlowControlPermit, InFlightCounter, LocalSessions, SessionCloseReason,
    SessionDelivery, SessionKey,
};
use rookery_extension::{InstalledFeatures, VirtualHosts};
use rookery_homes::{HomeTimeouts, ServiceRouter};
use rookery_lifecycle::{Clock, ReloadableSettings, TaskScope};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{BareJid, Condition, Jid, Stanza, StoredMessageId};
use rookery_storage::message_log::MessageLog;
use rookery_storage::{AccountDataStore, StoreAndMessageLog, StoreBurstKind, StoreBurstLimit};
use rookery_telemetry::MetricRegistry;
use tokio::sync::{OwnedRwLockWriteGuard, oneshot};

use crate::metrics::{FullQueueLabel, QueueKindLabel, RouterMetrics};
use crate::shard::{
    AccountRemovalNotifier, AccountWorkerActor, AccountWorkerAddresses, AccountWorkerDeps,
    BindSession, ClientAcknowledgedMessages, CloseAccount, CloseAllSessions, CountSessions,
    HasPendingClusterWork, ListSessions, SessionConnected, SessionDetached, SubmitStanzas,
    SuspendSession, UnbindSession,
};

/// The mailbox capacity of a shard (the actor that runs one thread's accounts), in actor messages. One actor message
/// carries a batch of stanzas.
const MAILBOX_CAPACITY: usize = 16_384;

/// Creates an account if the host's directory has its user.
pub(crate) type AccountProvisioner = Box<
    dyn Fn(BareJid) -> BoxFuture<'static, Result<(), rookery_storage::StoreError>> + Send + Sync,
>;

/// The dependencies of an [`AccountRouter`].
#[derive(Debug)]
pub struct AccountRouterDeps {
    /// The `[router]` limits and policies for accounts.
    pub config: RouterConfig,
    /// The hosts that are served.
    pub hosts: ReloadableSettings<VirtualHosts>,
    /// The handlers of domains other than the hosts: rooms, pubsub, components and federation.
    pub services: DomainServices,
    /// The installed features.
    pub features: InstalledFeatures,
    /// The receiver of message events.
    pub hooks: rookery_delivery::Hooks,
    /// The cluster-wide key that signs the ids of privileged IQ requests (XEP-0356).
    pub privileged_iq_key: crate::PrivilegedIqKey,
    /// The store of rosters and feature data.
    pub store: Arc<dyn AccountDataStore>,
    /// The message log, which stores offline and archived messages.
    pub log: Arc<dyn MessageLog>,
    /// How long stanzas wait for a store that does not answer.
    pub store_timeout: Duration,
    /// The other nodes of the cluster; `None` on a single node.
    pub nodes: Option<Arc<dyn ClusterPeerRouting>>,
    /// Owns the tasks that wait for the store and for features.
    pub scope: TaskScope,
    /// The source of the current time.
    pub clock: Clock,
    /// The registry for the router's metrics.
    pub registry: MetricRegistry,
}

/// Passes stanzas and commands to the actors that run this node's accounts. Cheap to clone.
#[derive(Clone)]
pub struct AccountRouter {
    pub(crate) shards: Arc<AccountWorkerAddresses>,
    pub(crate) metrics: RouterMetrics,
    pub(crate) config: ReloadableSettings<RouterConfig>,
    store: Arc<dyn AccountDataStore>,
    clock: Clock,
}

// === impl AccountRouter ===

impl AccountRouter {
    /// Starts one shard, an actor that runs a share of the accounts, on each of the worker threads in `arbiters`.
    pub fn start(parts: AccountRouterDeps, arbiters: &[ArbiterHandle]) -> Self {
        Self::with_mailboxes(MAILBOX_CAPACITY, parts, arbiters)
    }

    /// Starts shards with mailboxes of this capacity.
    pub(crate) fn with_mailboxes(
        capacity: usize,
        parts: AccountRouterDeps,
        arbiters: &[ArbiterHandle],
    ) -> Self {
        let metrics = RouterMetrics::new(&parts.registry, &parts.hosts.get());
        let shards = addresses(&parts, &metrics);
        let clock = parts.clock;
        let config = ReloadableSettings::new(parts.config);
        let rules = Arc::new(SharedAccountContext {
            groups: rookery_accounts::SharedGroups::new(),
            config: config.clone(),
            hosts: VirtualHosts::clone(&shards.hosts.get()),
            features: parts.features,
            services: shards.services.clone(),
            hooks: parts.hooks,
            traces: metrics.shared.traces.clone(),
            privileged_iq_key: parts.privileged_iq_key,
        });
        let entities = StoreAndMessageLog {
            store: parts.store,
            log: parts.log,
        };
        let address = |(index, arbiter): (usize, &ArbiterHandle)| {
            let parts = AccountWorkerDeps {
                index,
                env: Arc::clone(&rules),
                entities: entities.clone(),
                shards: Arc::clone(&shards),
                scope: parts.scope.clone(),
                clock: clock.clone(),
                metrics: metrics.clone(),
                nodes: parts.nodes.clone(),
            };
            AccountWorkerActor::start_in_arbiter(
                arbiter,
                move |context: &mut Context<AccountWorkerActor>| {
                    context.set_mailbox_capacity(capacity);
                    AccountWorkerActor::new(parts)
                },
            )
        };
        let addresses = arbiters.iter().enumerate().map(address).collect();
        // `set` cannot fail: this is the only place that sets the addresses, and the directory was just created.
        drop(shards.addresses.set(addresses));
        let router = Self {
            shards,
            metrics,
            config,
            store: entities.store,
            clock,
        };
        if let Some(services) = &router.shards.service_router {
            services.open(Arc::new(router.clone()));
        }
        router
    }

    /// Returns a guard to hold during startup, until all nodes have restored the sessions that they
    /// saved at shutdown.
    ///
    /// While it is held, no room is told that an occupant's session is gone. The room would remove
    /// an occupant whose session is about to be restored.
    pub async fn expect_saved_sessions(&self) -> OwnedRwLockWriteGuard<()> {
        Arc::clone(&self.shards.restoring).write_owned().await
    }

    /// Applies new settings.
    pub fn configure(&self, config: RouterConfig) {
        self.config.set(config);
    }

    /// Sets, once, the function that creates the account of a directory's user when the first stanza for it arrives.
    pub fn set_provisioner(&self, provisioner: AccountProvisioner) {
        drop(self.shards.provisioner.set(provisioner));
    }

    /// Replaces the shared groups of a host. The roster pushes follow.
    pub async fn set_groups(&self, host: &str, groups: Option<Arc<rookery_accounts::HostGroups>>) {
        for shard in 0..self.shards.all().len() {
            self.shards
                .send_to_shard(
                    shard,
                    crate::shard::SetGroups(host.to_owned(), groups.clone()),
                )
                .await;
        }
    }

    /// Connects the router to this node's sessions, so that sessions can move here from other nodes.
    pub fn set_local_sessions(&self, local_sessions: Arc<dyn LocalSessions>) {
        if self.shards.local_sessions.set(local_sessions).is_err() {
            tracing::error!("bug: set_local_sessions was called twice; second call ignored");
        }
    }

    /// Asks every session to close, because the node is shutting down.
    pub async fn close_all(&self, reason: SessionCloseReason) {
        let shards = self.shards.all();
        join_all(
            shards
                .iter()
                .map(|shard| shard.send(CloseAllSessions(reason))),
        )
        .await;
    }

    /// Closes the sessions of an account and reloads its data, for a removal or password change. Returns after a
    /// removed account's subscriptions have ended, with the result of [`Self::reload_account`].
    pub async fn close_account(&self, account: &BareJid) -> bool {
        let home = self.shards.index_of(account.as_jid());
        self.shards
            .send_to_shard(
                home,
                CloseAccount(account.clone(), SessionCloseReason::NotAuthorized),
            )
            .await;
        self.reload_account(account).await
    }

    /// Makes an account's home load it again, which closes the sessions that have been revoked. Returns whether the
    /// home has confirmed in time.
    pub async fn reload_account(&self, account: &BareJid) -> bool {
        let removal = AccountRemovalNotifier {
            shards: Arc::clone(&self.shards),
            store: Arc::clone(&self.store),
            clock: self.clock.clone(),
            metrics: self.metrics.clone(),
        };
        removal.reload_and_notify(account).await
    }

    /// How many sessions are bound.
    pub async fn sessions(&self) -> usize {
        let shards = self.shards.all();
        let counts = join_all(shards.iter().map(|shard| shard.send(CountSessions))).await;
        counts.into_iter().filter_map(Result::ok).sum()
    }

    /// The JIDs of the bound sessions.
    pub(crate) async fn session_jids(&self) -> Vec<Jid> {
        let shards = self.shards.all();
        let lists = join_all(shards.iter().map(|shard| shard.send(ListSessions))).await;
        lists.into_iter().flatten().flatten().collect()
    }

    /// Whether an account is about to move to another node, or stanzas are held back for another node.
    pub async fn waits_for_nodes(&self) -> bool {
        let shards = self.shards.all();
        let waits = join_all(shards.iter().map(|shard| shard.send(HasPendingClusterWork))).await;
        let services = self.shards.service_router.as_ref();
        waits.into_iter().any(|waits| waits.unwrap_or(false))
            || services.is_some_and(|it| it.is_moving())
    }

    /// Returns four message counts: accepted, fully processed, in flight and lost.
    #[cfg(test)]
    pub(crate) fn ledger(&self) -> (u64, u64, i64, u64) {
        self.metrics.ledger()
    }

    /// Puts an actor message into the mailbox of the shard of `account`. Returns the message if the mailbox is full.
    fn try_send<M>(&self, account: &Jid, message: M) -> Result<(), M>
    where
        M: Message + Send + 'static,
        M::Result: Send,
        AccountWorkerActor: Handler<M>,
        Context<AccountWorkerActor>: ToEnvelope<AccountWorkerActor, M>,
    {
        let Some(shard) = self.shards.of(account) else {
            return Err(message);
        };
        self.shards.waiting.add(1);
        shard.try_send(message).map_err(|error| {
            self.shards.waiting.add(-1);
            self.metrics.rejected.of(FullQueueLabel::Shard).increment();
            error.into_inner()
        })
    }
}

/// State shared by all shards. Their addresses are set once they have started.
fn addresses(parts: &AccountRouterDeps, metrics: &RouterMetrics) -> Arc<AccountWorkerAddresses> {
    let timeouts = HomeTimeouts::new(parts.store_timeout);
    let loads = StoreBurstKind::AccountLoad;
    let loads = StoreBurstLimit::new(loads, timeouts.store, &parts.registry);
    Arc::new(AccountWorkerAddresses {
        service_router: service_router(parts, timeouts, metrics),
        addresses: OnceLock::new(),
        waiting: metrics.waiting.of(QueueKindLabel::Shard).clone(),
        hosts: parts.hosts.clone(),
        services: parts.services.clone(),
        nodes: parts.nodes.clone(),
        restoring: Arc::default(),
        has_outlived_peer: false.into(),
        timeouts,
        loads,
        registering: InFlightCounter::default(),
        local_sessions: OnceLock::new(),
        provisioner: OnceLock::new(),
    })
}

fn service_router(
    parts: &AccountRouterDeps,
    timeouts: HomeTimeouts,
    metrics: &RouterMetrics,
) -> Option<Arc<ServiceRouter>> {
    Some(ServiceRouter::new(rookery_homes::ServiceRouterDeps {
        services: parts.services.clone(),
        nodes: parts.nodes.clone()?,
        scope: parts.scope.clone(),
        clock: parts.clock.clone(),
        hold_timeout: timeouts.queue,
        held: metrics.waiting.of(QueueKindLabel::Service).clone(),
        rejected: metrics.rejected.of(FullQueueLabel::Service).clone(),
    }))
}

impl AccountActors for AccountRouter {
    fn has_archive(&self, host: &str) -> bool {
        self.shards
            .hosts
            .get()
            .get(host)
            .is_some_and(|it| it.archive)
    }

    fn has_rooms(&self, domain: &str) -> bool {
        self.shards.services.has_rooms(domain)
    }

    fn arbiter(&self, account: &BareJid) -> usize {
        self.shards.index_of(account.as_jid())
    }

    fn bind(&self, request: BindRequest) -> BoxFuture<'static, Result<BoundResource, BindRefused>> {
        let shards = Arc::clone(&self.shards);
        async move {
            let unavailable = || BindRefused(Condition::ResourceConstraint.into());
            let shard = shards
                .of(request.account.as_jid())
                .ok_or_else(unavailable)?;
            let (answer, answered) = oneshot::channel();
            shards
                .send(shard, BindSession { request, answer })
                .await
                .map_err(|_| unavailable())?;
            answered.await.map_err(|_| unavailable())?
        }
        .boxed()
    }

    fn unbind(
        &self,
        session: &SessionKey,
        undelivered: Vec<SessionDelivery>,
    ) -> Result<(), AccountMailboxFull<Vec<SessionDelivery>>> {
        let message = UnbindSession {
            session: session.clone(),
            undelivered,
        };
        self.try_send(&session.jid, message)
            .map_err(|message| AccountMailboxFull(message.undelivered))
    }

    fn submit(
        &self,
        session: &SessionKey,
        batch: Vec<Stanza>,
        permit: FlowControlPermit,
    ) -> Result<(), AccountMailboxFull<Vec<Stanza>>> {
        let message = SubmitStanzas {
            session: session.clone(),
            batch,
            permit,
        };
        self.try_send(&session.jid, message)
            .map_err(|message| AccountMailboxFull(message.batch))
    }

    fn confirmed(
        &self,
        session: &SessionKey,
        rows: Vec<StoredMessageId>,
    ) -> Result<(), AccountMailboxFull<Vec<StoredMessageId>>> {
        let message = ClientAcknowledgedMessages {
            session: session.clone(),
            rows,
        };
        self.try_send(&session.jid, message)
            .map_err(|message| AccountMailboxFull(message.rows))
    }

    fn detached(
        &self,
        session: &SessionKey,
        waiting: Vec<SessionDelivery>,
    ) -> Result<(), AccountMailboxFull<Vec<SessionDelivery>>> {
        let message = SessionDetached {
            session: session.clone(),
            waiting,
        };
        self.try_send(&session.jid, message)
            .map_err(|message| AccountMailboxFull(message.waiting))
    }

    fn suspend(&self, session: &SessionKey) -> Result<(), AccountMailboxFull<()>> {
        self.try_send(&session.jid, SuspendSession(session.clone()))
            .map_err(|_| AccountMailboxFull(()))
    }

    fn connected(
        &self,
        session: &SessionKey,
        state: ClientState,
    ) -> Result<(), AccountMailboxFull<()>> {
        self.try_send(&session.jid, SessionConnected(session.clone(), state))
            .map_err(|_| AccountMailboxFull(()))
    }
}

impl fmt::Debug for AccountRouter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccountRouter")
            .field("shards", &self.shards.all().len())
            .finish_non_exhaustive()
    }
}
