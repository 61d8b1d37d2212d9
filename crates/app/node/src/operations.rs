//! Connects the administrative operations to the running node.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_admin::landing::LinkSettings;
use rookery_admin::{
    AdminOperations, FederationControl, HealthReporter, LocalNode, LoginMessageQueue,
    SessionControl,
};
use rookery_auth::{Authenticator, SignupPolicy};
use rookery_delivery::{
    AccountActors, FlowControlPermit, ForwardedRequestHandler, RoutedPayload, RoutedStanzas,
    ServiceStanzaSink as _,
};
use rookery_extension::VirtualHosts;
use rookery_lifecycle::ReloadableSettings;
use rookery_shards::AccountRouter;
use rookery_stanza::{BareJid, Stanza};
use rookery_web::{NodeHealth, ReadinessGate};

use crate::accounts::AccountDependencies;
use crate::administration::ClusterAdmin;
use crate::build;
use crate::cluster::JoinedCluster;
use crate::context::NodeContext;
use crate::federation::FederationAdmin;
use crate::groups::{self, GroupLoader};
use crate::hosts::{HostAdmin, HostRegistry, RELOAD_REQUEST};
use crate::rooms::RoomAdmin;
use crate::settings::RunningSettings;
use crate::stores::OpenedStores;

#[derive(Debug)]
struct SessionAdmin(AccountRouter);

#[derive(Debug)]
struct HealthAdmin {
    settings: RunningSettings,
    health: NodeHealth,
    stores: OpenedStores,
}

#[derive(Debug)]
struct RunningLinkSettings {
    settings: RunningSettings,
    hosts: ReloadableSettings<VirtualHosts>,
}

/// Answers the operations of other nodes.
#[derive(Clone, Debug)]
struct NodeQueryHandler {
    operations: AdminOperations,
    hosts: Arc<HostRegistry>,
    groups: Arc<GroupLoader>,
}

impl NodeContext {
    /// Starts the tasks that change accounts by themselves. They need a node that serves.
    pub(crate) fn start_upkeep(
        &self,
        operations: &AdminOperations,
        groups: &GroupLoader,
        stores: &OpenedStores,
        cluster: Option<&JoinedCluster>,
    ) -> Result<(), crate::NodeError> {
        let removals = operations.clone().apply_deferred_removals();
        self.scopes.node.spawn("deferred removals", removals)?;
        let notices = operations.clone().send_signup_notices();
        self.scopes.node.spawn("sign-up notices", notices)?;
        let erasure = operations.clone().erase_expired_signup_data();
        self.scopes.node.spawn("registration addresses", erasure)?;
        let expiry = operations.clone().expire_reports();
        self.scopes.node.spawn("report expiry", expiry)?;
        self.start_rechecks(stores, groups.accounts.clone(), cluster)
    }

    fn local_node(
        &self,
        accounts: &AccountDependencies<'_>,
        authenticator: &Authenticator,
        homes: &Arc<dyn AccountActors>,
        cluster: Option<&JoinedCluster>,
    ) -> LocalNode {
        LocalNode {
            id: cluster.map_or(1, |cluster| cluster.node.id().0),
            version: build::VERSION,
            started: self.clock.unix_millis(),
            hosts: self.hosts.table.clone(),
            sessions: self.sessions.clone(),
            failed_logins: authenticator.failed_logins().clone(),
            homes: Arc::clone(homes),
            health: Arc::new(HealthAdmin {
                settings: self.settings.clone(),
                health: self.health.clone(),
                stores: accounts.stores.clone(),
            }),
            metrics: self.registry.clone(),
            streams: self
                .config
                .federation
                .is_enabled()
                .then(|| -> Arc<dyn FederationControl> {
                    Arc::new(FederationAdmin(self.federation.clone()))
                }),
            links: Arc::new(RunningLinkSettings {
                settings: self.settings.clone(),
                hosts: self.hosts.table.clone(),
            }),
            console: crate::console::state(&self.registry),
            login_messages: LoginMessageQueue::default(),
        }
    }

    /// Adds the parts of the running node to the services that need only the store.
    pub(crate) fn operations(
        &self,
        accounts: &AccountDependencies<'_>,
        authenticator: &Authenticator,
        groups: &Arc<GroupLoader>,
        homes: &Arc<dyn AccountActors>,
        cluster: Option<&JoinedCluster>,
    ) -> AdminOperations {
        let mut services = accounts.admin_services(authenticator);
        services.node = Some(self.local_node(accounts, authenticator, homes, cluster));
        services.sessions = Some(Arc::new(SessionAdmin(groups.router.clone())));
        services.rooms = Some(Arc::new(RoomAdmin(self.built_in.rooms.clone())));
        services.host_control = Some(Arc::new(HostAdmin {
            registry: Arc::clone(&accounts.hosts),
            peers: cluster.map(JoinedCluster::peer_sessions),
        }));
        services.settings = Some(Arc::new(self.settings.clone()));

        if let Some(cluster) = cluster {
            services.cluster = Some(Arc::new(ClusterAdmin {
                node: Arc::clone(&cluster.node),
                health: self.health.clone(),
                peer_sessions: cluster.peer_sessions(),
            }));
        }
        let operations = AdminOperations::new(services, &self.registry);
        self.ad_hoc_administration.open(operations.clone());
        crate::console::start(&operations, &self.scopes.node);
        let sender = operations.clone().send_login_messages();
        if let Err(error) = self.scopes.node.spawn("login messages", sender) {
            tracing::error!(%error, "this node sends no messages of the day");
        }
        let recorder = operations.clone().record_connected_accounts();
        if let Err(error) = self.scopes.node.spawn("connected accounts", recorder) {
            tracing::error!(%error, "this node does not record which accounts are in use");
        }
        if let Some(cluster) = cluster {
            cluster
                .peer_sessions()
                .open_administration(Arc::new(NodeQueryHandler {
                    operations: operations.clone(),
                    hosts: Arc::clone(&accounts.hosts),
                    groups: Arc::clone(groups),
                }));
        }
        operations
    }
}

#[async_trait]
impl SessionControl for SessionAdmin {
    async fn end(&self, account: &BareJid) -> bool {
        self.0.close_account(account).await
    }

    async fn reload(&self, account: &BareJid) -> bool {
        self.0.reload_account(account).await
    }

    async fn send(&self, stanzas: Vec<Stanza>) {
        self.0.send_all(stanzas).await;
    }

    async fn submit(&self, stanza: Stanza, permit: FlowControlPermit) {
        let routed = RoutedStanzas {
            content: RoutedPayload::One(stanza, None),
            permit: Some(permit),
        };
        if let Some(passing) = self.0.submit_with_backpressure(vec![routed]) {
            passing.await;
        }
    }
}

impl LinkSettings for RunningLinkSettings {
    fn base_url(&self, host: &str) -> Option<String> {
        crate::files::url(&self.settings.get(), host)
    }

    fn accepts_tokens_in_band(&self, host: &str) -> bool {
        self.hosts.get().get(host).is_some_and(|it| it.invitations)
    }

    fn is_reserved(&self, name: &str) -> bool {
        self.settings.get().features.registration.is_reserved(name)
    }

    fn signup_policy(&self, host: &str) -> Option<SignupPolicy> {
        let host = Arc::clone(self.hosts.get().get(host)?);
        Some(self.settings.get().features.registration.policy(&host))
    }
}

impl HealthReporter for HealthAdmin {
    fn unused_services(&self) -> Vec<rookery_telemetry::Service> {
        crate::service_health::unused(&self.settings.get())
    }

    fn problems(&self) -> Vec<String> {
        let closed = self.health.gates().filter(|(_, is_open)| !is_open);
        let gates = closed.filter_map(|(gate, _)| match gate {
            ReadinessGate::Config | ReadinessGate::Listeners => Some("the node is starting"),
            ReadinessGate::Cluster => Some("the node has no lease from a majority of the voters"),
            ReadinessGate::Certificate => Some("the node has no certificate that is valid now"),
            ReadinessGate::NotDraining => Some("the node is draining or stopping"),
            // The store's own error says more, and comes earlier.
            ReadinessGate::Store => None,
        });
        let store = self.stores.health().err().map(|error| error.to_string());
        gates
            .chain(self.health.failure())
            .map(str::to_owned)
            .chain(store)
            .collect()
    }
}

impl ForwardedRequestHandler for NodeQueryHandler {
    fn answer(&self, request: Bytes) -> BoxFuture<'static, Bytes> {
        let Self {
            operations,
            hosts,
            groups,
        } = self.clone();
        Box::pin(async move {
            if request == RELOAD_REQUEST {
                hosts.reload().await.map(|()| request).unwrap_or_default()
            } else if let Some(host) = request.strip_prefix(groups::RELOAD_REQUEST) {
                let reloaded = groups.reload(&String::from_utf8_lossy(host)).await;
                reloaded.map(|()| request).unwrap_or_default()
            } else {
                operations.answer_node(&request)
            }
        })
    }
}
