//! The shared dependencies of a node, and the constructors of its subsystems.

mod admin_tokens;
mod hosts;
mod services;

use std::sync::Arc;

use rookery_admin::ServiceAdministration;
use rookery_component::ComponentRegistry;
use rookery_delivery::{DeliveryMetrics, DomainService, DomainServices, SessionRegistry};
use rookery_extension::InstalledFeatures;
use rookery_features::archive::retention;
use rookery_files::UploadManager;
use rookery_lifecycle::{Clock, DrainSignal, ListenError, ReloadableSettings};
use rookery_lifecycle::{TaskScope, TaskSpawnError};
use rookery_s2s::FederationService;
use rookery_shards::AccountRouter;
use rookery_storage::message_log::MessageLog;
use rookery_storage_embedded::StoreLock;
use rookery_telemetry::{MetricRegistry, Tracer};
use rookery_tls::CertificateStore;
use rookery_web::{NodeHealth, NodeLifecycleState, ReadinessGate, ThreadHeartbeats};
use tokio::runtime::Handle;

use crate::accounts::AccountDependencies;
use crate::build;
use crate::cluster::JoinedCluster;
use crate::directory::DataDirectory;
use crate::error::NodeError;
use crate::hosts::{HostRegistry, ServedHosts};
use crate::scopes::NodeTaskScopes;
use crate::settings::RunningSettings;
use crate::stores::OpenedStores;
use crate::threads::{self, WorkerThreads};
use crate::{certificates, clients, components, development, files, memory, readiness, slow_waits};
use rookery_config::{LoadedConfig, RookeryConfig};
use services::BuiltInServices;

/// The dependencies that all subsystems of a node share.
#[derive(Debug)]
pub(crate) struct NodeContext {
    /// The configuration at start-up.
    pub(crate) config: RookeryConfig,
    /// The current configuration, including reloads.
    pub(crate) settings: RunningSettings,
    /// The file with the cluster's intended size, which need not exist.
    pub(crate) size_file: Option<std::path::PathBuf>,
    /// Whether this is an unconfigured development server.
    pub(crate) is_development: bool,
    pub(crate) clock: Clock,
    pub(crate) registry: MetricRegistry,
    pub(crate) control_runtime: Handle,
    pub(crate) drain_signal: DrainSignal,
    pub(crate) hosts: ServedHosts,
    pub(crate) directories: Arc<rookery_directory::DirectorySet>,
    pub(crate) components: ComponentRegistry,
    pub(crate) built_in: BuiltInServices,
    pub(crate) sessions: SessionRegistry,
    pub(crate) webhooks: rookery_webhooks::Webhooks,
    pub(crate) ad_hoc_administration: ServiceAdministration,
    pub(crate) spam_lists: Arc<rookery_spam_lists::ListRegistry>,
    /// Federation with remote servers.
    pub(crate) federation: FederationService,
    /// The services with domains of their own, such as rooms and pubsub.
    pub(crate) services: DomainServices,
    pub(crate) directory: DataDirectory,
    /// The key that signs tokens. It is set when the node has checked its store, and changes when it is rotated.
    pub(crate) token_key: ReloadableSettings<[u8; 32]>,
    /// The lock on the data directory, held as long as the server runs.
    _lock: StoreLock,
    pub(crate) health: NodeHealth,
    pub(crate) scopes: NodeTaskScopes,
}

/// Builds the handlers of all XMPP extensions (features) from their settings and dependencies.
///
/// # Errors
/// When two features conflict.
pub fn features(
    settings: &ReloadableSettings<rookery_features::FeaturesConfig>,
    parts: &rookery_features::FeatureDependencies,
    administration: ServiceAdministration,
) -> Result<InstalledFeatures, NodeError> {
    let mut registry = rookery_extension::FeatureRegistry::new();
    registry.app_requests(parts.accounts.hooks().clone());
    for feature in rookery_features::catalog(settings, parts) {
        registry.install(feature);
    }
    registry.install(Box::new(administration));
    Ok(registry.freeze()?)
}

// === impl NodeContext ===

impl NodeContext {
    pub(crate) fn new(
        loaded: LoadedConfig,
        control: Handle,
        registry: MetricRegistry,
        signal: DrainSignal,
    ) -> Result<Self, NodeError> {
        let clock = Clock::system();
        let settings = RunningSettings::new(&loaded, &clock, &registry);
        let is_development = development::is_development_server(&loaded);
        let config = loaded.config;
        build::register(&registry);
        let heartbeats = ThreadHeartbeats::new(threads::names(&config), clock.now());
        let health = NodeHealth::new(&registry, heartbeats);
        let directory = DataDirectory::prepare(&config.data_dir)?;
        let lock = directory.lock()?;
        health.set(ReadinessGate::Config, true);
        let scopes = NodeTaskScopes::new(&control);
        let reporter = slow_waits::report(health.wait_status().clone());
        scopes.node.spawn("slow waits", reporter)?;
        let webhooks = crate::webhooks::start_reloading(&settings, &control, &registry)?;
        start_tracing(&config, &registry, &control, &scopes.node)?;
        let (hosts, traces) = (
            ServedHosts::new(&config),
            DeliveryMetrics::of(&registry).traces,
        );
        let built_in = BuiltInServices::prepare(&config, &hosts, &clock, &control, &registry);
        let servers = FederationService::prepare(&config.federation, &registry, &Clock::system());
        let components = components::load(&config, &hosts.table.get(), &registry)?;
        let others: [Arc<dyn DomainService>; 2] =
            [Arc::new(components.clone()), Arc::new(built_in.sip.clone())];
        let mut services = DomainServices::new(others.into_iter().chain(built_in.local()));
        if config.federation.is_enabled() {
            services = services.with_federation(Arc::new(servers.clone()), hosts.names.clone());
        }
        Ok(Self {
            spam_lists: crate::spam_lists::open(&settings, &hosts, &clock, &registry)?,
            directories: crate::directories::open(&settings, &hosts, &control, &registry)?,
            config,
            settings,
            size_file: loaded.file.as_deref().map(crate::cluster_size::file),
            is_development,
            clock,
            registry,
            control_runtime: control,
            drain_signal: signal,
            hosts,
            components,
            built_in,
            sessions: SessionRegistry::with_traces(webhooks.hooks(), traces),
            webhooks,
            ad_hoc_administration: ServiceAdministration::default(),
            federation: servers,
            services,
            directory,
            token_key: ReloadableSettings::default(),
            _lock: lock,
            health,
            scopes,
        })
    }

    pub(crate) fn certificates(&self) -> Result<Arc<CertificateStore>, NodeError> {
        let store = certificates::load(&self.config, &self.directory, &self.clock, &self.registry)?;
        readiness::check_certificate_expiry(&store, &self.health, &self.clock);
        rookery_tls::watch(store.clone(), &self.scopes.node, self.drain_signal.clone())?;
        Ok(store)
    }

    /// Opens the store and its message log, and migrates messages of earlier versions.
    pub(crate) async fn stores(&self) -> Result<OpenedStores, NodeError> {
        self.health.wait_status().begin("the store to open");
        let stores = OpenedStores::open(
            &self.config,
            &self.directory,
            &self.control_runtime,
            &self.registry,
        )
        .await?;
        stores.keys.mark.note_start()?;
        stores.migrate_messages().await?;
        readiness::watch_start(stores.clone(), self.health.clone(), &self.scopes.node)?;
        Ok(stores)
    }

    /// Starts the worker threads, and the heartbeats of the worker threads and the control runtime.
    pub(crate) fn threads(&self) -> Result<WorkerThreads, NodeError> {
        let heartbeats = self.health.heartbeats();
        threads::start_control_heartbeat(
            &self.config,
            heartbeats,
            &self.clock,
            &self.registry,
            &self.scopes.node,
        )?;
        Ok(WorkerThreads::start(
            &self.config,
            heartbeats,
            &self.clock,
            &self.registry,
        ))
    }

    /// Builds the handlers of all XMPP extensions (features) with this node's stores, accounts and uploads.
    pub(crate) fn features(
        &self,
        stores: &OpenedStores,
        accounts: rookery_auth::AccountManager,
        files: Option<UploadManager>,
    ) -> Result<InstalledFeatures, NodeError> {
        self.start_retention(stores.log())?;
        let settings = ReloadableSettings::new(self.config.features.clone());
        let archive = ReloadableSettings::new(self.config.archive.clone());
        let changed = (settings.clone(), archive.clone());
        self.settings.on_change(move |config| {
            changed.0.set(config.features.clone());
            changed.1.set(config.archive.clone());
        });
        let parts = rookery_features::FeatureDependencies {
            clock: self.clock.clone(),
            store: stores.store(),
            log: stores.log(),
            archive,
            accounts,
            files,
            occupants: Some(Arc::new(self.built_in.rooms.clone())),
            scope: self.scopes.accounts.clone(),
            upload_domains: self.hosts.upload.clone(),
            hosts: self.hosts.table.clone(),
            metrics: self.registry.clone(),
        };
        features(&settings, &parts, self.ad_hoc_administration.clone())
    }

    /// Starts the task that removes expired messages from the message log.
    fn start_retention(&self, log: Arc<dyn MessageLog>) -> Result<(), NodeError> {
        let parts = retention::RetentionTaskContext {
            log,
            hosts: self.hosts.retention.clone(),
            rooms: self.hosts.rooms.clone(),
            clock: self.clock.clone(),
            metrics: self.registry.clone(),
        };
        Ok(retention::start(parts, &self.scopes.node)?)
    }

    pub(crate) fn router(
        &self,
        features: &InstalledFeatures,
        stores: &OpenedStores,
        cluster: Option<&JoinedCluster>,
        arbiters: &WorkerThreads,
    ) -> AccountRouter {
        let parts = rookery_shards::AccountRouterDeps {
            config: router_config(&self.config),
            hosts: self.hosts.table.clone(),
            services: self.services.clone(),
            nodes: cluster.map(JoinedCluster::nodes),
            features: features.clone(),
            hooks: self.webhooks.hooks(),
            privileged_iq_key: rookery_shards::PrivilegedIqKey(self.token_key.clone()),
            store: stores.store(),
            log: stores.log(),
            store_timeout: self.config.store.outage_timeout(),
            scope: self.scopes.accounts.clone(),
            clock: self.clock.clone(),
            registry: self.registry.clone(),
        };
        let router = AccountRouter::start(parts, &arbiters.handles());
        let changed = router.clone();
        self.settings
            .on_change(move |config| changed.configure(router_config(config)));
        router
    }

    /// Opens the upload store, if uploads are enabled, and starts the sweep of expired files.
    pub(crate) fn files(&self, stores: &OpenedStores) -> Result<Option<UploadManager>, NodeError> {
        let files = files::open(&self.config, &self.directory, &self.registry)?;
        let files = files.map(|it| it.with_token_key(self.token_key.clone()));
        let quotas = self.hosts.upload_quotas.clone();
        let files = files.map(|it| it.with_host_quotas(quotas, stores.store()));
        let hosts = self.hosts.names.clone();
        let closed = self.hosts.closed_with_subdomains.clone();
        let files = files.map(|it| it.with_accounts(stores.store(), hosts, closed));
        let archives = self.hosts.retention.clone();
        let days = move || {
            rookery_files::longest_retention(archives.get().iter().map(|(_, it)| it.max_age_days))
        };
        let files = files.map(|it| it.with_archive_days(days).with_loss_check(stores.store()));
        if let Some(warning) = files::warning(&self.config) {
            tracing::warn!("{warning}");
        }
        if let Some(files) = &files {
            rookery_files::sweep(files.clone(), &self.scopes.node)?;
            let changed = files.clone();
            self.settings
                .on_change(move |config| changed.configure(config.uploads.clone()));
        } else {
            rookery_files::describe(&self.registry);
        }
        Ok(files)
    }

    pub(crate) fn accounts(
        &self,
        hosts: Arc<HostRegistry>,
        stores: &OpenedStores,
        files: Option<UploadManager>,
    ) -> Result<AccountDependencies<'_>, NodeError> {
        // The check of the store has copied the store's secret to `data_dir`.
        let secret = self.directory.secret()?;
        Tracer::of(&self.registry).set_hash_secret(secret);
        let administrators =
            ReloadableSettings::new(self.config.admin.parse_accounts().unwrap_or_default());
        let changed = administrators.clone();
        self.settings.on_change(move |config| {
            changed.set(config.admin.parse_accounts().unwrap_or_default());
        });
        Ok(AccountDependencies {
            administrators,
            config: &self.config,
            hosts,
            stores: stores.clone(),
            runtime: &self.control_runtime,
            registry: &self.registry,
            secret,
            token_key: self.token_key.clone(),
            files,
            hooks: self.webhooks.hooks(),
        })
    }

    pub(crate) fn components(
        &self,
        arbiters: &WorkerThreads,
        router: &AccountRouter,
        cluster: Option<&JoinedCluster>,
    ) -> Result<rookery_component::ComponentListenerHandle, NodeError> {
        let services = rookery_component::ComponentListenerDependencies {
            service_directory: cluster.map(JoinedCluster::service_directory),
            arbiters: arbiters.handles(),
            clock: self.clock.clone(),
            components: self.components.clone(),
            hosts: self.hosts.table.clone(),
            hooks: self.webhooks.hooks(),
            lease: JoinedCluster::lease(cluster),
            inlet: Arc::new(router.clone()),
            scope: self.scopes.listeners.clone(),
            stream: self.config.stream.clone(),
        };
        let listening = rookery_component::listen(&self.config.listener.component, services);
        let listening = listening.map_err(|error| self.listen_error(error))?;
        let (components, stream) = (self.components.clone(), listening.stream());
        self.settings.on_change(move |config| {
            components::change_secrets(&components, config);
            stream.set(config.stream.clone());
        });
        Ok(listening)
    }

    pub(crate) fn listen_error(&self, error: ListenError) -> NodeError {
        match error {
            ListenError::Bind { address, source } => {
                NodeError::address(&self.config, address, &source)
            }
            ListenError::Scope(error) => error.into(),
        }
    }

    /// Marks the node as ready to serve, and starts monitoring its memory, readiness and configuration file.
    pub(crate) fn serve(
        &self,
        stores: &OpenedStores,
        cluster: Option<&JoinedCluster>,
        certificates: &Arc<CertificateStore>,
        listening: &rookery_c2s::RunningClientListeners,
        arbiters: &WorkerThreads,
    ) -> Result<(), NodeError> {
        let (settings, scope) = (self.settings.clone(), &self.scopes.node);
        crate::admission::start(
            settings.clone(),
            arbiters.handles().len(),
            &self.registry,
            self.clock.clone(),
            scope,
        )?;
        memory::watch(settings, listening.clone(), &self.registry, scope)?;
        let changed = listening.clone();
        self.settings
            .on_change(move |config| changed.configure(clients::settings(config)));
        self.settings.watch(scope, self.drain_signal.clone())?;
        let (health, clock) = (self.health.clone(), self.clock.clone());
        readiness::watch(
            stores.clone(),
            cluster.map(|cluster| Arc::clone(&cluster.node)),
            certificates.clone(),
            health,
            clock,
            &self.scopes.node,
        )?;
        self.health
            .set(ReadinessGate::Store, stores.health().is_ok());
        self.health.set(ReadinessGate::Listeners, true);
        self.health.set(ReadinessGate::Cluster, true);
        self.health.wait_status().end();
        self.health.enter(NodeLifecycleState::Serving);
        Ok(())
    }
}

/// Starts the trace exporter, which names this node by its cluster address.
fn start_tracing(
    config: &RookeryConfig,
    registry: &MetricRegistry,
    control: &Handle,
    scope: &TaskScope,
) -> Result<(), TaskSpawnError> {
    let listen = config.cluster.listen.map(|listen| listen.to_string());
    let address = config.cluster.advertise.clone().or(listen);
    rookery_traces::start(&config.tracing, address, registry, control, scope)
}

fn router_config(config: &RookeryConfig) -> rookery_accounts::RouterConfig {
    rookery_accounts::RouterConfig {
        session_queue_bytes: Some(config.session.max_outgoing_bytes),
        ..config.router.clone()
    }
}
