//! Starts the subsystems of a node in order. `shutdown.rs` stops them.

mod shutdown;

use std::net::SocketAddr;
use std::sync::Arc;

use rookery_admin::AdminOperations;
use rookery_c2s::RunningClientListeners;
use rookery_cluster::{ClusterNode, ClusterSessionTransfer};
use rookery_delivery::{AccountActors, ClusterSessionRestore};
use rookery_lifecycle::{DrainTrigger, StartStopProgressReporter};
use rookery_shards::{AccountRouter, SessionSaver};
use rookery_telemetry::MetricRegistry;
use rookery_tls::CertificateStore;
use rookery_web::{AdminApi, OpsServer, StartupPhase, WebListener};
use tokio::runtime::Handle;

use crate::build;
use crate::clients::SessionDependencies;
use crate::cluster::{AppliedRaftEntryReceiver, JoinedCluster};
use crate::context::NodeContext;
use crate::directory::DataDirectory;
use crate::error::NodeError;
use crate::handover::NodeDrainCoordinator;
use crate::identity::{StoreChange, StoreWatch};
use crate::stopwatch::StartupStopwatch;
use crate::stores::OpenedStores;
use crate::threads::WorkerThreads;
use crate::{directories, saved_sessions, systemd, web};
use rookery_config::{LoadedConfig, RookeryConfig};

/// A running node.
#[derive(Debug)]
pub(crate) struct ServerNode {
    context: NodeContext,
    drain: DrainTrigger,
    arbiters: WorkerThreads,
    stores: OpenedStores,
    store_watch: StoreWatch,
    certificates: Arc<CertificateStore>,
    router: AccountRouter,
    operations: AdminOperations,
    listening: RunningClientListeners,
    component: rookery_component::ComponentListenerHandle,
    web: Option<WebListener>,
    ops: Option<OpsServer>,
    cluster: Option<JoinedCluster>,
    handover: Option<NodeDrainCoordinator>,
    saved_sessions: SessionSaver,
}

/// The subsystems that are started before a node joins its cluster.
struct EarlyStartupSubsystems {
    context: NodeContext,
    drain: DrainTrigger,
    stopwatch: StartupStopwatch,
    certificates: Arc<CertificateStore>,
    stores: OpenedStores,
    store_watch: StoreWatch,
    arbiters: WorkerThreads,
    administration: AdminApi,
    ops: OpsServer,
}

// === impl ServerNode ===

impl ServerNode {
    /// Starts a node in this order: configuration, certificates, store, account actors, listeners. So no client is
    /// accepted before it can be served. Must be called within an actix system.
    pub(crate) async fn start(
        loaded: LoadedConfig,
        control: Handle,
        registry: MetricRegistry,
    ) -> Result<Self, NodeError> {
        let (drain, signal) = DrainTrigger::new();
        let context = NodeContext::new(loaded, control, registry, signal)?;
        super::log_limit::start(&context.registry, &context.scopes.node)?;
        let mut watch = StartupStopwatch::new(context.clock.clone(), context.health.clone());
        let certificates = context.certificates()?;
        watch.lap(StartupPhase::Certificate);
        let stores = context.stores().await?;
        watch.lap(StartupPhase::Store);
        let arbiters = context.threads()?;
        // Start the operations listener before joining the cluster, so that liveness probes are answered during the
        // join.
        let administration = context.administration()?;
        let ops = context.start_ops_listener(administration.clone())?;
        let store_watch = StoreWatch::new(&context, &stores);
        Box::pin(store_watch.check_before_joining()).await?;
        let joined = JoinedCluster::join(&context, &stores, &certificates).await?;
        let (cluster, events) = joined.unzip();
        let mut base = EarlyStartupSubsystems {
            context,
            drain,
            stopwatch: watch,
            certificates,
            stores,
            store_watch: store_watch.clone(),
            arbiters,
            administration,
            ops,
        };
        let node = cluster.as_ref().map(|it| Arc::clone(&it.node));
        let opening = Box::pin(async {
            base.store_watch.attach(node.clone()).await?;
            base.store_watch.start(&base.context.scopes.node)?;
            base.context.watch_services(
                &base.stores,
                &base.store_watch,
                &base.certificates,
                node.clone(),
            )?;
            base.stopwatch.lap(StartupPhase::Cluster);
            Box::pin(Self::open(base, cluster, events)).await
        });
        tokio::select! {
            node = opening => node,
            () = until_declared_dead(node.as_deref()) => Err(NodeError::DeclaredDead),
            _ = store_watch.until_changed() => Err(NodeError::Restart),
        }
    }

    /// Starts the account actors, the services such as rooms, and the listeners. The node must have joined its
    /// cluster, unless it is standalone.
    async fn open(
        mut base: EarlyStartupSubsystems,
        cluster: Option<JoinedCluster>,
        events: Option<AppliedRaftEntryReceiver>,
    ) -> Result<Self, NodeError> {
        let EarlyStartupSubsystems {
            context,
            stopwatch: watch,
            certificates,
            stores,
            arbiters,
            administration: api,
            ..
        } = &mut base;
        let hosts = context.load_hosts(stores, certificates, api).await?;
        let files = context.files(stores)?;
        let accounts = context.accounts(hosts, stores, files.clone())?;
        let (auth, joined) = (accounts.authenticator(), cluster.as_ref());
        let manager = accounts.accounts(&auth);
        let features = context.features(stores, manager.clone(), files.clone())?;
        let router = context.router(&features, stores, joined, arbiters);
        let groups = directories::connect(context, manager, &router, joined).await?;
        let homes = homes(&router, joined.zip(events), context)?;
        let others = joined.map(JoinedCluster::peer_sessions);
        let saved_sessions = SessionSaver::new(others.clone().map(peers));
        watch.lap(StartupPhase::Runtime);
        let operations = context.operations(&accounts, &auth, &groups, &homes, joined);
        let (lease, transfer) = (JoinedCluster::lease(joined), saved_sessions.clone());
        let shared: SessionDependencies = (homes, stores.log(), Some(Arc::new(transfer)), lease);
        let clients = context.clients(arbiters, auth, certificates, features, shared)?;
        router.set_local_sessions(clients.local_sessions());
        let expected = router.expect_saved_sessions().await;
        context.open_services(stores, arbiters, certificates, &router, joined)?;
        context.open_upload(files.clone(), stores, &router);
        let component = context.components(arbiters, &router, joined)?;
        saved_sessions::restore(&saved_sessions, expected, &router, context).await?;
        let listening = clients.start_accepting()?;
        let acceptor = listening.web();
        let web = web::listen(context, acceptor, certificates, files, others, api.clone())?;
        api.open(operations.clone());
        watch.lap(StartupPhase::Listeners);
        let handover = JoinedCluster::serve(joined, context, &router, &listening, stores).await?;
        context.start_upkeep(&operations, &groups, stores, joined)?;
        context.serve(stores, joined, certificates, &listening, arbiters)?;
        Ok(Self {
            context: base.context,
            drain: base.drain,
            arbiters: base.arbiters,
            stores: base.stores,
            store_watch: base.store_watch,
            certificates: base.certificates,
            router,
            operations,
            listening,
            component,
            web,
            ops: Some(base.ops),
            cluster,
            handover,
            saved_sessions,
        }
        .ready())
    }

    fn ready(self) -> Self {
        let RunningClientListeners {
            starttls, direct, ..
        } = &self.listening;
        let component = &self.component.addresses;
        let none = Vec::new();
        let (http, https) = self
            .web
            .as_ref()
            .map_or((&none, &none), |web| (&web.plain, &web.tls));
        tracing::info!(?starttls, ?direct, ?component, ?http, ?https, ops = ?self.ops_addresses(), version = build::VERSION, "ready");
        systemd::ready(&self.context);
        self
    }

    /// The current settings.
    pub(crate) fn config(&self) -> Arc<RookeryConfig> {
        self.context.settings.get()
    }

    /// The step that the node is waiting for while it starts, drains or stops.
    pub(crate) fn wait_status(&self) -> &StartStopProgressReporter {
        self.context.health.wait_status()
    }

    pub(crate) fn directory(&self) -> &DataDirectory {
        &self.context.directory
    }

    pub(crate) fn operations(&self) -> &AdminOperations {
        &self.operations
    }

    /// Returns when the other nodes have declared this process dead.
    pub(crate) async fn declared_dead(&self) {
        until_declared_dead(self.cluster.as_ref().map(|it| &*it.node)).await;
    }

    /// Returns when the store was restored or has a new owner.
    pub(crate) async fn store_changed(&self) -> StoreChange {
        self.store_watch.until_changed().await
    }

    /// The client listeners.
    pub(crate) fn listening(&self) -> &RunningClientListeners {
        &self.listening
    }

    /// The HTTP listener for clients.
    pub(crate) fn web(&self) -> Option<&WebListener> {
        self.web.as_ref()
    }

    /// The addresses of the operations listener.
    pub(crate) fn ops_addresses(&self) -> &[SocketAddr] {
        self.ops
            .as_ref()
            .map(OpsServer::addresses)
            .unwrap_or_default()
    }

    /// Reloads settings and certificates now, without waiting for the file watcher.
    pub(crate) async fn reload(&self) {
        let (settings, certificates) = (self.context.settings.clone(), self.certificates.clone());
        let reload = self.context.control_runtime.spawn_blocking(move || {
            settings.reload();
            certificates.reload()
        });
        match reload.await {
            Ok(report) => tracing::info!(
                changed = report.changed.len(),
                refused = report.refused.len(),
                "certificates reloaded"
            ),
            Err(error) => {
                tracing::error!(%error, "reload failed before it finished; settings and certificates may be only partly reloaded");
            }
        }
    }
}

async fn until_declared_dead(node: Option<&ClusterNode>) {
    match node {
        Some(node) => node.until_declared_dead().await,
        None => std::future::pending().await,
    }
}

fn peers(others: ClusterSessionTransfer) -> Arc<dyn ClusterSessionRestore> {
    Arc::new(others)
}

/// Returns the interface through which sessions reach their account's actor. In a cluster, that may be on any node.
fn homes(
    router: &AccountRouter,
    joined: Option<(&JoinedCluster, AppliedRaftEntryReceiver)>,
    context: &NodeContext,
) -> Result<Arc<dyn AccountActors>, NodeError> {
    match joined {
        Some((cluster, events)) => cluster.open(router, events, context),
        None => Ok(Arc::new(router.clone())),
    }
}
