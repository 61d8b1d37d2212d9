//! Test fixture: an account router that runs on two worker threads, and fake clients for it.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc as blocking;
use std::time::Duration;

use actix_rt::{Arbiter, System};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_accounts::RouterConfig;
use rookery_delivery::{
    AccountActors, BatchRejectReason, BindParams, BindRefused, BindRequest, BoundResource,
    DomainService, DomainServices, FlowControlPermit, RejectedBatch, SenderCredit,
    SessionCloseReason, SessionDelivery, SessionDeliverySink, SessionId, SessionKey,
    StanzaAndByteCount,
};
use rookery_extension::{
    Feature, FeatureRegistry, FeatureSpec, IqAnswer, IqContext, IqHandler, IqHandlerScope,
    IqMethod, IqRequest, VirtualHost, VirtualHosts,
};
use rookery_lifecycle::{Clock, ReloadableSettings, TaskScope};
use rookery_stanza::{BareJid, Stanza, StanzaError, ns};
use rookery_storage::message_log::{MemoryMessageLog, MessageLog};
use rookery_storage::{AccountStore, ScramCredentials, ScramKeys};
use rookery_telemetry::MetricRegistry as Metrics;
use rookery_xml::{Element, StreamNamespaces, XmlLimits};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

use super::outside::FakeComponent;
use super::store::PausableStore;
use crate::homes::{AccountRouter, AccountRouterDeps};

/// The timeout of each wait in a test.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The future result of a bind.
pub(super) type BindStatus = BoxFuture<'static, Result<BoundResource, BindRefused>>;

/// A flow-control amount of one small stanza, for tests in which the amount does not matter.
pub(super) const ONE_STANZA: StanzaAndByteCount = StanzaAndByteCount {
    stanzas: 1,
    bytes: 100,
};

/// Runs a test on an actix system, with a timeout.
pub(super) fn run(test: impl Future<Output = ()>) {
    System::new().block_on(async {
        timeout(TIMEOUT * 3, test).await.expect("the test ends");
    });
}

pub(super) struct TestShards {
    pub(super) router: AccountRouter,
    pub(super) store: Arc<PausableStore>,
    pub(super) log: Arc<MemoryMessageLog>,
    pub(super) component: Arc<FakeComponent>,
    pub(super) scope: TaskScope,
    arbiters: Vec<Arbiter>,
    sessions: AtomicU64,
    later: Arc<Notify>,
}

/// A test client with its session's deliveries.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) key: SessionKey,
    deliveries: mpsc::Receiver<Vec<SessionDelivery>>,
    closed: mpsc::Receiver<SessionCloseReason>,
    suspended: Arc<Notify>,
    /// Deliveries that were received but not yet consumed by the test.
    read: VecDeque<SessionDelivery>,
}

#[derive(Debug)]
struct ChannelBackedSession {
    deliveries: mpsc::Sender<Vec<SessionDelivery>>,
    closed: mpsc::Sender<SessionCloseReason>,
    suspended: Arc<Notify>,
}

/// Answers `<later xmlns='test'/>` when notified.
struct DeferredReplyFeature(Arc<Notify>);

struct DeferredRequest;

impl IqRequest for DeferredRequest {
    const NAME: &'static str = "later";
    const NAMESPACE: &'static str = "test";

    fn parse(_: IqMethod, _: &Element) -> Result<Self, StanzaError> {
        Ok(Self)
    }
}

impl IqHandler for DeferredReplyFeature {
    type Request = DeferredRequest;
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: true,
        account: None,
    };

    fn handle(&self, _: DeferredRequest, _: IqContext<'_>) -> IqAnswer {
        let notify = Arc::clone(&self.0);
        IqAnswer::Later(
            async move {
                notify.notified().await;
                Ok(None)
            }
            .boxed(),
        )
    }
}

impl Feature for DeferredReplyFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec::EMPTY
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.iq(*self);
    }
}

/// A host that archives nothing.
pub(super) const UNARCHIVED_HOST: &str = "forgetful.example.com";

/// Counts one stanza as in flight against the sender's limit `credit`, until the returned permit is dropped.
pub(super) fn take_permit(credit: &Arc<SenderCredit>) -> FlowControlPermit {
    credit.take(ONE_STANZA, tokio::time::Instant::now().into_std())
}

impl SessionDeliverySink for ChannelBackedSession {
    fn deliver(&self, batch: Vec<SessionDelivery>) -> Result<(), RejectedBatch> {
        self.deliveries
            .try_send(batch)
            .map_err(|error| match error {
                mpsc::error::TrySendError::Full(batch) => RejectedBatch {
                    why: BatchRejectReason::Busy,
                    batch,
                },
                mpsc::error::TrySendError::Closed(batch) => RejectedBatch {
                    why: BatchRejectReason::Gone,
                    batch,
                },
            })
    }

    fn close(&self, reason: SessionCloseReason) {
        // Ignore a full channel: the router repeats close requests, and the test needs only the first.
        self.closed.try_send(reason).unwrap_or_default();
    }

    fn suspended(&self, _: Bytes) {
        self.suspended.notify_one();
    }

    fn queued(&self) -> usize {
        0
    }
}

impl TestShards {
    pub(super) async fn new(config: RouterConfig) -> Self {
        Self::with_mailboxes(1024, config).await
    }

    pub(super) async fn with_mailboxes(capacity: usize, config: RouterConfig) -> Self {
        let (store, log) = (
            Arc::new(PausableStore::new()),
            Arc::new(MemoryMessageLog::new()),
        );
        let arbiters = vec![Arbiter::new(), Arbiter::new()];
        let handles = [arbiters[0].handle(), arbiters[1].handle()];
        let later = Arc::new(Notify::new());
        let mut registry = FeatureRegistry::new();
        registry.install(Box::new(DeferredReplyFeature(Arc::clone(&later))));
        registry.install(Box::new(super::results::TwoResultsFeature));
        let [jid, unarchived] =
            ["example.com", UNARCHIVED_HOST].map(|jid| BareJid::parse(jid).unwrap());
        let host = VirtualHost {
            archive: true,
            ..VirtualHost::new(jid)
        };
        let component = Arc::new(FakeComponent::default());
        let service: Arc<dyn DomainService> = component.clone();
        let scope = TaskScope::new("test", Handle::current(), 1000);
        let parts = AccountRouterDeps {
            store_timeout: Duration::from_secs(15),
            hooks: rookery_delivery::Hooks::default(),
            privileged_iq_key: crate::PrivilegedIqKey::default(),
            config,
            hosts: ReloadableSettings::new(
                VirtualHosts::new([host, VirtualHost::new(unarchived)])
                    .with_components(["irc.example.com".to_owned()]),
            ),
            services: DomainServices::new([service]),
            nodes: None,
            features: registry.freeze().unwrap(),
            store: store.clone(),
            log: log.clone(),
            scope: scope.clone(),
            clock: Clock::system(),
            registry: Metrics::new(),
        };
        let shards = Self {
            router: AccountRouter::with_mailboxes(capacity, parts, &handles),
            store,
            log,
            component,
            scope,
            arbiters,
            sessions: AtomicU64::new(0),
            later,
        };
        for shard in 0..2 {
            for number in 0..2 {
                shards.create(&shards.account(shard, number)).await;
            }
        }
        shards
    }

    /// Creates an account.
    pub(super) async fn create(&self, account: &BareJid) {
        let account = (account.clone(), credentials());
        self.store.create_accounts(vec![account]).await.unwrap();
    }

    /// The JID of the `number`th account on a shard.
    pub(super) fn account(&self, shard: usize, number: usize) -> BareJid {
        self.account_of("example.com", shard, number)
    }

    /// The JID of the `number`th account of `host` on a shard.
    pub(super) fn account_of(&self, host: &str, shard: usize, number: usize) -> BareJid {
        let named = |n: usize| BareJid::parse(&format!("user{n}@{host}")).unwrap();
        let mut here = (0..)
            .map(named)
            .filter(|jid| self.router.arbiter(jid) == shard);
        here.nth(number).unwrap()
    }

    pub(super) async fn connect(&self, account: &BareJid, resource: &str) -> Client {
        self.try_connect(account, resource).await.unwrap()
    }

    pub(super) async fn try_connect(
        &self,
        account: &BareJid,
        resource: &str,
    ) -> Result<Client, BindRefused> {
        self.connect_by(account, resource, BindParams::default())
            .await
    }

    pub(super) async fn connect_by(
        &self,
        account: &BareJid,
        resource: &str,
        terms: BindParams,
    ) -> Result<Client, BindRefused> {
        self.connect_as(self.next_session(), account, resource, terms)
            .await
    }

    pub(super) async fn connect_as(
        &self,
        id: SessionId,
        account: &BareJid,
        resource: &str,
        terms: BindParams,
    ) -> Result<Client, BindRefused> {
        let (to_client, deliveries) = mpsc::channel(1024);
        let (to_close, closed) = mpsc::channel(8);
        let port = ChannelBackedSession {
            deliveries: to_client,
            closed: to_close,
            suspended: Arc::default(),
        };
        let suspended = Arc::clone(&port.suspended);
        let bound = self.bind(id, account, resource, port, terms);
        let BoundResource { jid, .. } = timeout(TIMEOUT, bound).await.expect("an answer")?;
        Ok(Client {
            key: SessionKey { jid, id },
            deliveries,
            closed,
            suspended,
            read: VecDeque::new(),
        })
    }

    /// Starts a bind. Returns its future result and a receiver of the session's close requests.
    pub(super) fn begin_to_bind(
        &self,
        account: &BareJid,
        resource: &str,
    ) -> (BindStatus, mpsc::Receiver<SessionCloseReason>) {
        let (to_client, _) = mpsc::channel(1);
        let (to_close, closed) = mpsc::channel(8);
        let terms = BindParams::default();
        let id = self.next_session();
        let port = ChannelBackedSession {
            deliveries: to_client,
            closed: to_close,
            suspended: Arc::default(),
        };
        let bound = self.bind(id, account, resource, port, terms);
        (bound, closed)
    }

    fn next_session(&self) -> SessionId {
        SessionId(self.sessions.fetch_add(1, Ordering::Relaxed))
    }

    fn bind(
        &self,
        id: SessionId,
        account: &BareJid,
        resource: &str,
        port: ChannelBackedSession,
        terms: BindParams,
    ) -> BindStatus {
        let request = BindRequest {
            account: account.clone(),
            resource: Some(resource.to_owned()),
            session: id,
            port: Arc::new(port),
            params: terms,
        };
        self.router.bind(request)
    }

    pub(super) fn submit(&self, client: &Client, stanzas: &[&str]) {
        self.submit_with(client, stanzas, take_permit(&SenderCredit::new(ONE_STANZA)));
    }

    pub(super) fn submit_with(&self, client: &Client, stanzas: &[&str], permit: FlowControlPermit) {
        self.router
            .submit(&client.key, parse(stanzas), permit)
            .unwrap();
    }

    /// Blocks the thread of an arbiter until the sender is dropped.
    pub(super) fn block(&self, arbiter: usize) -> blocking::Sender<()> {
        let (sender, receiver) = blocking::channel::<()>();
        self.arbiters[arbiter].spawn_fn(move || {
            receiver.recv().unwrap_err();
        });
        sender
    }

    /// The number of the account's stored messages that no client has confirmed.
    pub(super) async fn owed(&self, account: &BareJid) -> u64 {
        self.log.tail(account).await.unwrap().owed
    }

    /// Waits until clients have confirmed all of the account's stored messages.
    pub(super) async fn wait_confirmed(&self, account: &BareJid) {
        let noted = async {
            while self.owed(account).await > 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, noted).await.expect("rows are confirmed");
    }

    /// Lets the `DeferredReplyFeature` test feature answer one `<later/>` IQ request.
    pub(super) fn answer_later(&self) {
        self.later.notify_one();
    }

    /// Waits until no message is in flight, and every accepted one was delivered, stored, bounced or dropped.
    pub(super) async fn wait_settled(&self) {
        let settled = async {
            // Asking for the session count waits until each account actor has handled its mailbox.
            // Repeat it, because the actors may have sent each other more stanzas meanwhile.
            for _ in 0..1000 {
                self.router.sessions().await;
                let (accepted, settled, in_flight, lost) = self.router.ledger();
                assert_eq!(lost, 0);
                if in_flight == 0 && accepted > 0 && accepted == settled {
                    // Query the actors once more, so that they have finished delivering the messages that they counted.
                    self.router.sessions().await;
                    return;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIMEOUT, settled).await.expect("messages settle");
    }
}

impl Client {
    /// Waits until the account has paused deliveries for a move.
    pub(super) async fn suspended(&self) {
        timeout(TIMEOUT, self.suspended.notified()).await.unwrap();
    }

    /// The next stanza, serialised.
    pub(super) async fn next(&mut self) -> String {
        written(&self.next_delivery().await)
    }

    /// The session's next delivery.
    pub(super) async fn next_delivery(&mut self) -> SessionDelivery {
        while self.read.is_empty() {
            let batch = timeout(TIMEOUT, self.deliveries.recv()).await;
            self.read
                .extend(batch.expect("a delivery in time").expect("a session"));
        }
        self.read.pop_front().unwrap()
    }

    /// The number of unread deliveries in the current batch.
    pub(super) fn left_in_batch(&self) -> usize {
        self.read.len()
    }

    /// Discards all deliveries and returns their number.
    pub(super) fn drain(&mut self) -> usize {
        self.take_all().len()
    }

    /// Takes everything that was delivered.
    pub(super) fn take_all(&mut self) -> VecDeque<SessionDelivery> {
        while let Ok(batch) = self.deliveries.try_recv() {
            self.read.extend(batch);
        }
        std::mem::take(&mut self.read)
    }

    /// Waits for a close request and returns its reason.
    pub(super) async fn closed(&mut self) -> SessionCloseReason {
        timeout(TIMEOUT, self.closed.recv())
            .await
            .expect("in time")
            .expect("a session")
    }
}

impl Drop for TestShards {
    fn drop(&mut self) {
        for arbiter in &self.arbiters {
            arbiter.stop();
        }
    }
}

/// Serialises the stanza of a delivery.
pub(super) fn written(delivery: &SessionDelivery) -> String {
    let mut out = Vec::new();
    delivery.stanza.write(&mut out);
    String::from_utf8(out).unwrap()
}

pub(super) fn parse(stanzas: &[&str]) -> Vec<Stanza> {
    let namespaces = StreamNamespaces::with_default(ns::CLIENT);
    let parse = |xml: &&str| {
        Stanza::parse((*xml).to_owned().into(), &namespaces, &XmlLimits::default()).unwrap()
    };
    stanzas.iter().map(parse).collect()
}

fn credentials() -> ScramCredentials {
    let keys = || ScramKeys {
        salt: vec![],
        iterations: 1,
        stored_key: vec![],
        server_key: vec![],
    };
    ScramCredentials {
        sha1: keys(),
        sha256: keys(),
        sha512: keys(),
    }
}
