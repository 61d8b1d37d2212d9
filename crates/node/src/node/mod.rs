//! Starts the subsystems of a node in order. `shutdown.rs` stops them.

mod shutdown;

use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use rookery_admin::{Operations, Sessions};
use rookery_c2s::Listening;
use rookery_cluster::PeerSessions;
use rookery_delivery::{Homes, Peers};
use rookery_lifecycle::{Drain, WaitStatus};
use rookery_shards::{Router, SavedSessions};
use rookery_stanza::{BareJid, Stanza};
use rookery_telemetry::Registry;
use rookery_tls::CertificateStore;
use rookery_web::{Administration, Ops, Phase, WebListener};
use tokio::runtime::Handle;

use crate::administration::ClusterAdmin;
use crate::build;
use crate::clients::SessionDependencies;
use crate::cluster::{Cluster, Events};
use crate::context::NodeContext;
use crate::directory::DataDirectory;
use crate::error::StartError;
use crate::federation::StreamAdmin;
use crate::handover::Handover;
use crate::rooms::RoomAdmin;
use crate::stopwatch::Stopwatch;
use crate::stores::Stores;
use crate::threads::Arbiters;
use crate::{saved_sessions, systemd, web};
use rookery_config::{Config, Loaded};

/// A running node.
#[derive(Debug)]
pub(crate) struct Node {
    context: NodeContext,
    drain: Drain,
    arbiters: Arbiters,
    stores: Stores,
    certificates: Arc<CertificateStore>,
    router: Router,
    operations: Operations,
    listening: Listening,
    component: rookery_component::ListenerHandle,
    web: Option<WebListener>,
    ops: Option<Ops>,
    cluster: Option<Cluster>,
    handover: Option<Handover>,
    saved_sessions: SavedSessions,
}

/// The subsystems that are started before a node joins its cluster.
struct Base {
    context: NodeContext,
    drain: Drain,
    watch: Stopwatch,
    certificates: Arc<CertificateStore>,
    stores: Stores,
    arbiters: Arbiters,
    administration: Administration,
    ops: Ops,
}

/// Lets administration operations end an account's sessions and send stanzas, through the router.
#[derive(Debug)]
struct SessionAdmin(Router);

// === impl Node ===

impl Node {
    /// Starts a node: configuration, certificates, store, homes, then listeners, so that no client is accepted
    /// early. Must be called within an actix system.
    pub(crate) async fn start(
        loaded: Loaded,
        control: Handle,
        registry: Registry,
    ) -> Result<Self, StartError> {
        let (drain, signal) = Drain::new();
        let context = NodeContext::new(loaded, control, registry, signal)?;
        super::log_limit::start(&context.registry, &context.scopes.own)?;
        let mut watch = Stopwatch::new(context.clock.clone(), context.health.clone());
        let certificates = context.certificates()?;
        watch.lap(Phase::Certificate);
        let stores = context.stores().await?;
        watch.lap(Phase::Store);
        let arbiters = context.threads()?;
        // Start the operations listener before joining the cluster, so that liveness probes are answered during the
        // join.
        let administration = context.administration()?;
        let ops = context.operators(administration.clone())?;
        let joined = Cluster::join(&context, &stores, &certificates).await?;
        let (cluster, events) = joined.unzip();
        watch.lap(Phase::Cluster);
        let base = Base {
            context,
            drain,
            watch,
            certificates,
            stores,
            arbiters,
            administration,
            ops,
        };
        let opening = Box::pin(Self::open(base, cluster.clone(), events));
        let Some(cluster) = cluster else {
            return opening.await;
        };
        tokio::select! {
            node = opening => node,
            () = cluster.node.given_up() => Err(StartError::GivenUp),
        }
    }

    /// Starts the homes, the services and the listeners of a node that has joined its cluster or is standalone.
    async fn open(
        mut base: Base,
        cluster: Option<Cluster>,
        events: Option<Events>,
    ) -> Result<Self, StartError> {
        let Base {
            context,
            watch,
            certificates,
            stores,
            arbiters,
            administration,
            ..
        } = &mut base;
        let wait = context.health.wait();
        wait.begin("the listeners to open");
        let files = context.files()?;
        let accounts = context.accounts(stores, files.clone())?;
        let authenticator = accounts.authenticator();
        let features =
            context.features(stores, accounts.accounts(&authenticator), files.clone())?;
        let router = context.router(&features, stores, cluster.as_ref(), arbiters);
        let homes = homes(&router, cluster.as_ref().zip(events), context)?;
        let others = cluster.as_ref().map(Cluster::peer_sessions);
        let saved_sessions = SavedSessions::new(others.clone().map(peers));
        watch.lap(Phase::Runtime);
        let sessions = SessionAdmin(router.clone());
        let operations = accounts.operations(&authenticator, Some(Arc::new(sessions)));
        let operations = administered(operations, cluster.as_ref(), context);
        let lease = Cluster::lease(cluster.as_ref());
        let shared: SessionDependencies = (homes, Some(Arc::new(saved_sessions.clone())), lease);
        let clients = context.clients(arbiters, authenticator, certificates, features, shared)?;
        router.admit(clients.local_sessions());
        let expected = router.expect_saved_sessions().await;
        let parts = (&*stores, &*arbiters);
        context.open_services(parts, certificates, &router, cluster.as_ref())?;
        context.open_upload(files.clone(), stores, &router);
        let component = context.components(arbiters, &router, cluster.as_ref())?;
        saved_sessions::restore(&saved_sessions, expected, &router, context).await?;
        let listening = clients.let_in()?;
        let web = web::listen(context, listening.web(), certificates, files, others)?;
        administration.open(operations.clone());
        watch.lap(Phase::Listeners);
        let handover = Cluster::serve(cluster.as_ref(), context, &router, &listening).await?;
        context.serve(stores, cluster.as_ref(), certificates, &listening)?;
        Ok(Self {
            context: base.context,
            drain: base.drain,
            arbiters: base.arbiters,
            stores: base.stores,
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
        let Listening {
            starttls, direct, ..
        } = &self.listening;
        let component = &self.component.addresses;
        let web = self.web.as_ref().map(|web| (&web.plain, &web.tls));
        tracing::info!(?starttls, ?direct, ?component, ?web, ops = ?self.operators(), version = build::VERSION, "ready");
        systemd::ready(&self.context);
        self
    }

    /// The current settings.
    pub(crate) fn config(&self) -> Arc<Config> {
        self.context.settings.get()
    }

    /// The step that the node is waiting for while it starts, drains or stops.
    pub(crate) fn wait(&self) -> &WaitStatus {
        self.context.health.wait()
    }

    pub(crate) fn directory(&self) -> &DataDirectory {
        &self.context.directory
    }

    pub(crate) fn operations(&self) -> &Operations {
        &self.operations
    }

    /// Returns when the other nodes have declared this process dead.
    pub(crate) async fn given_up(&self) {
        match &self.cluster {
            Some(cluster) => cluster.node.given_up().await,
            None => std::future::pending().await,
        }
    }

    /// Returns when a new cluster has replaced this node's cluster.
    pub(crate) async fn cluster_over(&self) {
        match &self.cluster {
            Some(cluster) => cluster.node.over().await,
            None => std::future::pending().await,
        }
    }

    /// The client listeners.
    pub(crate) fn listening(&self) -> &Listening {
        &self.listening
    }

    /// The HTTP listener for clients.
    pub(crate) fn web(&self) -> Option<&WebListener> {
        self.web.as_ref()
    }

    /// The addresses of the operations listener.
    pub(crate) fn operators(&self) -> &[SocketAddr] {
        self.ops.as_ref().map(Ops::addresses).unwrap_or_default()
    }

    /// Reloads settings and certificates now, without waiting for the file watcher.
    pub(crate) async fn reload(&self) {
        let (settings, certificates) = (self.context.settings.clone(), self.certificates.clone());
        let reload = self.context.control.spawn_blocking(move || {
            settings.read_again();
            certificates.reload()
        });
        match reload.await {
            Ok(report) => tracing::info!(
                changed = report.changed.len(),
                refused = report.refused.len(),
                "certificates reloaded"
            ),
            Err(error) => {
                tracing::error!(%error, "reload failed: the configuration reload task did not finish")
            }
        }
    }
}

fn peers(others: PeerSessions) -> Arc<dyn Peers> {
    Arc::new(others)
}

/// The `Homes` for sessions: cluster-wide, or local on a standalone server.
fn homes(
    router: &Router,
    joined: Option<(&Cluster, Events)>,
    context: &NodeContext,
) -> Result<Arc<dyn Homes>, StartError> {
    match joined {
        Some((cluster, events)) => cluster.open(router, events, context),
        None => Ok(Arc::new(router.clone())),
    }
}

/// Adds the room, settings, federation and cluster operations, where they apply.
fn administered(
    operations: Operations,
    cluster: Option<&Cluster>,
    context: &NodeContext,
) -> Operations {
    let operations = operations
        .with_rooms(Arc::new(RoomAdmin(context.rooms.clone())))
        .with_settings(Arc::new(context.settings.clone()));
    let operations = if context.config.federation.is_on() {
        operations.with_streams(Arc::new(StreamAdmin(context.servers.clone())))
    } else {
        operations
    };
    let Some(cluster) = cluster else {
        return operations;
    };
    operations.in_cluster(Arc::new(ClusterAdmin {
        node: Arc::clone(&cluster.node),
        health: context.health.clone(),
        peer_sessions: cluster.peer_sessions(),
    }))
}

// === impl SessionAdmin ===

#[async_trait]
impl Sessions for SessionAdmin {
    async fn end(&self, account: &BareJid) {
        self.0.close_account(account).await;
    }

    async fn send(&self, stanzas: Vec<Stanza>) {
        self.0.send_all(stanzas).await;
    }
}
