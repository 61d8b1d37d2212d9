//! Sends administration requests to the running server, or executes them on the store if no server runs.

use rookery_admin::{AdminCaller, AdminClient, AdminOperations, Request, Response};
use rookery_storage_embedded::EmbeddedOpenError;
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Runtime;

use crate::exit::CliError;
use crate::output;
use rookery_config::RookeryConfig;
use rookery_node::{NodeError, OpenedStores};

/// Where a command executes administration requests: on the running server, or directly on the store.
#[derive(Debug)]
pub(crate) enum AdminRequestTarget {
    /// The running server.
    Server(AdminClient),
    /// The store, opened directly because no server runs.
    Store(Box<DirectStoreAccess>),
}

/// The server's store, which a command opens directly while no server runs.
#[derive(Debug)]
pub(crate) struct DirectStoreAccess {
    runtime: Runtime,
    operations: AdminOperations,
    stores: OpenedStores,
    /// Whether the store belongs to a cluster, whose other nodes may be using it.
    is_clustered: bool,
}

// === impl AdminRequestTarget ===

impl AdminRequestTarget {
    /// Connects to the running server of this configuration. If no server runs, opens its store directly.
    pub(crate) fn open(config: &RookeryConfig) -> Result<Self, CliError> {
        let socket = config.admin_socket();
        if let Some(client) = AdminClient::connect(&socket)? {
            return Ok(Self::Server(client));
        }
        match DirectStoreAccess::open(config) {
            Ok(opened) => Ok(Self::Store(Box::new(opened))),
            Err(NodeError::Store(error @ EmbeddedOpenError::InUse { .. })) => {
                let socket = socket.display();
                Err(CliError::Failed(format!(
                    "no server answers on {socket}, and {error}"
                )))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn request(&mut self, request: Request) -> Result<Response, CliError> {
        match self {
            Self::Server(client) => Ok(client.request(&request)?),
            Self::Store(opened) => opened.perform(request),
        }
    }
}

// === impl DirectStoreAccess ===

impl DirectStoreAccess {
    fn open(config: &RookeryConfig) -> Result<Self, NodeError> {
        let is_new = !config.data_dir.exists();
        rookery_node::DataDirectory::switch_to_owner(&config.data_dir)?;
        let runtime = rookery_node::control_runtime(config)?;
        let mut config = config.clone();
        // No server is running, so no logins compete for the CPUs. Use two password hashers per
        // CPU, which keeps all CPUs busy until the end of each import batch.
        config.auth.hashers = 2 * std::thread::available_parallelism().map_or(1, usize::from);
        let directory = rookery_node::DataDirectory::prepare(&config.data_dir)?;
        if is_new && directory.is_owned_by_root() {
            let path = config.data_dir.display();
            output::print_error(&format!(
                "{path} is new and belongs to root; if the server runs as another user, change its owner first: \
                 chown -R USER {path}"
            ));
        }
        let registry = MetricRegistry::new();
        let opened = OpenedStores::open(&config.store, &directory, runtime.handle(), &registry);
        let stores = runtime.block_on(Box::pin(opened))?;
        let accounts = rookery_node::AccountDependencies {
            config: &config,
            hosts: &rookery_node::hosts(&config),
            stores: stores.clone(),
            runtime: runtime.handle(),
            registry: &registry,
            secret: directory.secret()?,
            files: rookery_node::open_files(&config, &directory, &registry)?,
        };
        let operations = accounts.operations(&accounts.authenticator(), None);
        Ok(Self {
            runtime,
            operations,
            stores,
            is_clustered: config.cluster.listen.is_some(),
        })
    }

    /// Executes a request on the store. In a cluster, requests that end sessions are refused, since only a running
    /// node can notify the other nodes.
    fn perform(&self, request: Request) -> Result<Response, CliError> {
        let ends_sessions = matches!(
            request,
            Request::SetPassword(_) | Request::DeleteUser { .. }
        );
        if self.is_clustered && ends_sessions {
            let why = "no server answers here, and the account may be logged in elsewhere: run this on a running node";
            return Err(CliError::NoServer(why.to_owned()));
        }
        let actor = AdminCaller::local();
        let performed = self.operations.perform(&actor, request);
        Ok(self.runtime.block_on(Box::pin(performed)))
    }
}

impl Drop for DirectStoreAccess {
    fn drop(&mut self) {
        self.runtime.block_on(self.stores.close());
    }
}
