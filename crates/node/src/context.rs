//! The shared dependencies of a node, and the constructors of its subsystems.

use std::sync::Arc;

use rookery_admin::Tokens;
use rookery_component::Components;
use rookery_delivery::{Service, Services};
use rookery_extension::{Features, Hosts};
use rookery_features::archive::retention;
use rookery_files::Files;
use rookery_homes::Environment;
use rookery_lifecycle::{Clock, DrainSignal, ListenError, Settings};
use rookery_lifecycle::{ScopeClosed, TaskScope};
use rookery_muc::Rooms;
use rookery_pubsub_service::Pubsub;
use rookery_relay::RelayService;
use rookery_s2s::Servers;
use rookery_shards::Router;
use rookery_storage::Entities;
use rookery_storage::message_log::MessageLog;
use rookery_storage_embedded::StoreLock;
use rookery_telemetry::{Registry, Tracer};
use rookery_tls::CertificateStore;
use rookery_web::{
    Administration, Gate, Health, Heartbeats, Ops, OpsError, Socket, Sources, State,
};
use tokio::runtime::Handle;

use crate::accounts::{self, Accounts};
use crate::build;
use crate::cluster::Cluster;
use crate::directory::DataDirectory;
use crate::error::StartError;
use crate::scopes::Scopes;
use crate::settings::RunningSettings;
use crate::stores::Stores;
use crate::threads::{self, Arbiters};
use crate::{
    certificates, clients, components, development, federation, files, gates, memory, pubsub,
    relay, rooms, slow_waits,
};
use rookery_config::{Config, Loaded};

/// The dependencies that all subsystems of a node share.
#[derive(Debug)]
pub(crate) struct NodeContext {
    /// The configuration at start-up.
    pub(crate) config: Config,
    /// The current configuration, including reloads.
    pub(crate) settings: RunningSettings,
    /// Whether this is an unconfigured development server.
    pub(crate) is_development: bool,
    pub(crate) clock: Clock,
    pub(crate) registry: Registry,
    pub(crate) control: Handle,
    pub(crate) signal: DrainSignal,
    pub(crate) hosts: Hosts,
    pub(crate) components: Components,
    pub(crate) rooms: Rooms,
    pub(crate) pubsub: Pubsub,
    pub(crate) relay: RelayService,
    upload: rookery_features::UploadService,
    /// Federation with remote servers.
    pub(crate) servers: Servers,
    /// The services that own domains other than the hosts.
    pub(crate) services: Services,
    pub(crate) directory: DataDirectory,
    /// The lock on the data directory, held as long as the server runs.
    _lock: StoreLock,
    pub(crate) health: Health,
    pub(crate) scopes: Scopes,
}

/// Installs all features.
///
/// # Errors
/// When two features conflict.
pub fn features(
    settings: &Settings<rookery_features::Config>,
    parts: &rookery_features::FeatureContext,
) -> Result<Features, StartError> {
    let mut registry = rookery_extension::Registry::new();
    for feature in rookery_features::catalog(settings, parts) {
        registry.install(feature);
    }
    Ok(registry.freeze()?)
}

// === impl NodeContext ===

impl NodeContext {
    pub(crate) fn new(
        loaded: Loaded,
        control: Handle,
        registry: Registry,
        signal: DrainSignal,
    ) -> Result<Self, StartError> {
        let clock = Clock::system();
        let settings = RunningSettings::new(&loaded, &clock, &registry);
        let is_development = development::is_meant(&loaded);
        let config = loaded.config;
        build::register(&registry);
        let heartbeats = Heartbeats::new(threads::names(&config), clock.now());
        let health = Health::new(&registry, heartbeats);
        let directory = DataDirectory::prepare(&config.data_dir)?;
        let lock = directory.lock()?;
        health.set(Gate::Config, true);
        let scopes = Scopes::new(&control);
        let reporter = slow_waits::report(health.wait().clone());
        scopes.own.spawn("slow waits", reporter)?;
        start_tracing(&config, &registry, &control, &scopes.own)?;
        let rooms = rooms::prepare(&config, &clock, &registry);
        let pubsub = pubsub::prepare(&config, &clock, &registry);
        let relay = relay::prepare(&config, &control, &registry);
        let upload = files::service(&config);
        let servers = Servers::prepare(&config.federation, &registry, &clock);
        let hosts = accounts::hosts(&config)
            .with_other_servers(config.federation.is_on())
            .with_components(components::domains(
                &config,
                [&rooms, &pubsub, &relay, &upload],
            ))
            .with_privileges(&components::privileges(&config));
        let components = components::load(&config, &hosts, &registry)?;
        let all: [Arc<dyn Service>; 5] = [
            Arc::new(components.clone()),
            Arc::new(rooms.clone()),
            Arc::new(pubsub.clone()),
            Arc::new(relay.clone()),
            Arc::new(upload.clone()),
        ];
        let mut services = Services::new(all);
        if config.federation.is_on() {
            let names = hosts.iter().map(|host| host.name().to_owned());
            services = services.with_others(Arc::new(servers.clone()), names.collect());
        }
        Ok(Self {
            config,
            settings,
            is_development,
            clock,
            registry,
            control,
            signal,
            hosts,
            components,
            rooms,
            pubsub,
            relay,
            upload,
            servers,
            services,
            directory,
            _lock: lock,
            health,
            scopes,
        })
    }

    pub(crate) fn certificates(&self) -> Result<Arc<CertificateStore>, StartError> {
        let store = certificates::load(&self.config, &self.directory, &self.clock, &self.registry)?;
        gates::check_certificate_expiry(&store, &self.health, &self.clock);
        rookery_tls::watch(store.clone(), &self.scopes.own, self.signal.clone())?;
        let (changed, directory) = (store.clone(), self.directory.clone());
        let clock = self.clock.clone();
        self.settings
            .on_change(move |config| certificates::change(&changed, config, &directory, &clock));
        Ok(store)
    }

    /// Opens the store and its message log, and migrates messages of earlier versions.
    pub(crate) async fn stores(&self) -> Result<Stores, StartError> {
        let config = &self.config.store;
        self.health.wait().begin("the store to open");
        let stores = Stores::open(config, &self.directory, &self.control, &self.registry).await?;
        stores.bring_up_to_date().await?;
        gates::watch_start(stores.clone(), self.health.clone(), &self.scopes.own)?;
        Ok(stores)
    }

    /// Starts the worker threads, and the heartbeats of the worker threads and the control runtime.
    pub(crate) fn threads(&self) -> Result<Arbiters, StartError> {
        let heartbeats = self.health.heartbeats();
        threads::beat_control(
            &self.config,
            heartbeats,
            &self.clock,
            &self.registry,
            &self.scopes.own,
        )?;
        Ok(Arbiters::start(
            &self.config,
            heartbeats,
            &self.clock,
            &self.registry,
        ))
    }

    /// Installs all features.
    pub(crate) fn features(
        &self,
        stores: &Stores,
        accounts: rookery_auth::Accounts,
        files: Option<Files>,
    ) -> Result<Features, StartError> {
        self.retain(stores.log())?;
        let settings = Settings::new(self.config.features.clone());
        let archive = Settings::new(self.config.archive.clone());
        let changed = (settings.clone(), archive.clone());
        self.settings.on_change(move |config| {
            changed.0.set(config.features.clone());
            changed.1.set(config.archive.clone());
        });
        let parts = rookery_features::FeatureContext {
            clock: self.clock.clone(),
            store: stores.store(),
            log: stores.log(),
            archive,
            accounts,
            files,
            hosts: self.hosts.clone(),
            metrics: self.registry.clone(),
        };
        features(&settings, &parts)
    }

    /// Starts the task that removes expired messages from the message log.
    fn retain(&self, log: Arc<dyn MessageLog>) -> Result<(), StartError> {
        let hosts = Settings::new(accounts::archives(&self.config));
        let changed = hosts.clone();
        self.settings
            .on_change(move |config| changed.set(accounts::archives(config)));
        let parts = retention::RetentionContext {
            log,
            hosts,
            clock: self.clock.clone(),
            metrics: self.registry.clone(),
        };
        Ok(retention::start(parts, &self.scopes.own)?)
    }

    pub(crate) fn router(
        &self,
        features: &Features,
        stores: &Stores,
        cluster: Option<&Cluster>,
        arbiters: &Arbiters,
    ) -> Router {
        let parts = rookery_shards::RouterDeps {
            config: self.config.router.clone(),
            hosts: self.hosts.clone(),
            services: self.services.clone(),
            nodes: cluster.map(Cluster::nodes),
            features: features.clone(),
            store: stores.store(),
            log: stores.log(),
            scope: self.scopes.accounts.clone(),
            clock: self.clock.clone(),
            registry: self.registry.clone(),
        };
        let router = Router::start(parts, &arbiters.handles());
        let changed = router.clone();
        self.settings
            .on_change(move |config| changed.configure(config.router.clone()));
        router
    }

    /// Opens the upload store, if uploads are enabled, and starts the sweep of expired files.
    pub(crate) fn files(&self) -> Result<Option<Files>, StartError> {
        let files = files::open(&self.config, &self.directory, &self.registry)?;
        files::check(&self.config);
        if let Some(files) = &files {
            rookery_files::sweep(files.clone(), &self.scopes.own)?;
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
        stores: &Stores,
        files: Option<Files>,
    ) -> Result<Accounts<'_>, StartError> {
        // Joining has replaced the local secret with the cluster's, so all nodes use the same one here.
        let secret = self.directory.secret()?;
        Tracer::of(&self.registry).hash_with(secret);
        Ok(Accounts {
            config: &self.config,
            hosts: &self.hosts,
            stores: stores.clone(),
            runtime: &self.control,
            registry: &self.registry,
            secret,
            files,
        })
    }

    pub(crate) fn components(
        &self,
        arbiters: &Arbiters,
        router: &Router,
        cluster: Option<&Cluster>,
    ) -> Result<rookery_component::ListenerHandle, StartError> {
        let services = rookery_component::ListenerDependencies {
            attendance: cluster.map(Cluster::attendance),
            arbiters: arbiters.handles(),
            clock: self.clock.clone(),
            components: self.components.clone(),
            lease: Cluster::lease(cluster),
            inlet: Arc::new(router.clone()),
            scope: self.scopes.listeners.clone(),
            stream: self.config.stream.clone(),
        };
        let listening = rookery_component::listen(&self.config.listener.component, services);
        let listening = listening.map_err(|error| self.not_listening(error))?;
        let (components, stream) = (self.components.clone(), listening.stream());
        self.settings.on_change(move |config| {
            components::change_secrets(&components, config);
            stream.set(config.stream.clone());
        });
        Ok(listening)
    }

    /// Opens the upload service, if uploads are enabled.
    pub(crate) fn open_upload(&self, files: Option<Files>, stores: &Stores, router: &Router) {
        let Some(files) = files else { return };
        self.upload.open(rookery_features::UploadContext {
            files,
            store: stores.store(),
            hosts: self.hosts.clone(),
            inlet: Arc::new(router.clone()),
            scope: self.scopes.accounts.clone(),
        });
    }

    /// Opens federation, rooms, pubsub and the file transfer proxy.
    pub(crate) fn open_services(
        &self,
        (stores, arbiters): (&Stores, &Arbiters),
        certificates: &Arc<CertificateStore>,
        router: &Router,
        cluster: Option<&Cluster>,
    ) -> Result<(), StartError> {
        federation::open(self, certificates, router, cluster)?;
        let environment = Environment {
            entities: Entities {
                store: stores.store(),
                log: stores.log(),
            },
            arbiters: arbiters.handles(),
            inlet: Arc::new(router.clone()),
            nodes: cluster.map(Cluster::nodes),
            clock: self.clock.clone(),
        };
        let (scope, secret) = (self.scopes.accounts.clone(), self.directory.secret()?);
        self.rooms.open(environment.clone(), scope, secret.to_vec());
        self.pubsub.open(environment);
        let (rooms, pubsub) = (self.rooms.clone(), self.pubsub.clone());
        let relay = self.relay.relay().clone();
        self.settings.on_change(move |config| {
            rooms.configure(config.muc.clone());
            pubsub.configure(config.pubsub.clone());
            relay.configure(config.listener.relay.clone());
        });
        relay::open(self, Arc::new(router.clone()))?;
        federation::listen(self)
    }

    pub(crate) fn not_listening(&self, error: ListenError) -> StartError {
        match error {
            ListenError::Bind { address, source } => {
                StartError::address(&self.config, address, &source)
            }
            ListenError::Scope(error) => error.into(),
        }
    }

    /// Creates the administration endpoint. It accepts operations only after it is opened.
    pub(crate) fn administration(&self) -> Result<Administration, StartError> {
        let tokens = Tokens::new(&self.config.admin.token)?;
        let scope = self.scopes.admin.clone();
        let administration =
            Administration::new(tokens, scope, &self.registry).showing(self.health.wait().clone());
        let changed = administration.clone();
        self.settings
            .on_change(move |config| match Tokens::new(&config.admin.token) {
                Ok(tokens) => changed.admit(tokens),
                Err(error) => tracing::error!(%error, "cannot reload the admin tokens; keeping the current ones"),
            });
        Ok(administration)
    }

    pub(crate) fn operators(&self, administration: Administration) -> Result<Ops, StartError> {
        let sources = Sources {
            registry: self.registry.clone(),
            health: self.health.clone(),
            clock: self.clock.clone(),
            administration,
        };
        let socket = Socket::bind(&self.config.admin_socket())?;
        let config = &self.config.listener.ops;
        let listening = rookery_web::listen(config, socket, sources, &self.scopes.own);
        listening.map_err(|error| match error {
            OpsError::Listen(error) => self.not_listening(error),
            other @ OpsError::Socket(_) => other.into(),
        })
    }

    /// Opens the last readiness gates, and starts watching the configuration for changes.
    pub(crate) fn serve(
        &self,
        stores: &Stores,
        cluster: Option<&Cluster>,
        certificates: &Arc<CertificateStore>,
        listening: &rookery_c2s::Listening,
    ) -> Result<(), StartError> {
        let (settings, scope) = (self.settings.clone(), &self.scopes.own);
        memory::watch(settings, listening.clone(), &self.registry, scope)?;
        let changed = listening.clone();
        self.settings
            .on_change(move |config| changed.configure(clients::settings(config)));
        self.settings.watch(scope, self.signal.clone())?;
        let (health, clock) = (self.health.clone(), self.clock.clone());
        gates::watch(
            stores.clone(),
            cluster.map(|cluster| Arc::clone(&cluster.node)),
            certificates.clone(),
            health,
            clock,
            &self.scopes.own,
        )?;
        self.health.set(Gate::Store, stores.health().is_ok());
        self.health.set(Gate::Listeners, true);
        self.health.set(Gate::Cluster, true);
        self.health.wait().end();
        self.health.enter(State::Serving);
        Ok(())
    }
}

/// Starts the trace exporter, which names this node by its cluster address.
fn start_tracing(
    config: &Config,
    registry: &Registry,
    control: &Handle,
    scope: &TaskScope,
) -> Result<(), ScopeClosed> {
    let listen = config.cluster.listen.map(|listen| listen.to_string());
    let address = config.cluster.advertise.clone().or(listen);
    rookery_traces::start(&config.tracing, address, registry, control, scope)
}
