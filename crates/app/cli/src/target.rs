//! Sends administration requests to the running server, or executes them on the store if no server runs.

use rookery_admin::cluster::Cluster;
use rookery_admin::operations::ClusterStatus;
use rookery_admin::{
    AdminCaller, AdminClient, AdminOperations, AdminResult, AnyOperation, JsonFields, Operation,
    to_fields,
};
use rookery_storage_embedded::EmbeddedOpenError;
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Runtime;

use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::{output, store};
use rookery_config::RookeryConfig;
use rookery_node::{HostRegistry, NodeError, OpenedStores};

/// How long a command that has changed the store directly waits for the webhook service to accept its events.
const WEBHOOK_FLUSH_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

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
    webhooks: rookery_webhooks::Webhooks,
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

    /// Connects to the node with this configuration, which must be running.
    pub(crate) fn connect(config: &RookeryConfig) -> Result<Self, CliError> {
        let socket = config.admin_socket();
        AdminClient::connect(&socket)?.map(Self::Server).ok_or_else(|| {
            CliError::NoServer(format!(
                "no server answers on {}: run this where a node runs, with its configuration (--config)",
                socket.display()
            ))
        })
    }

    /// Runs an operation whose fields are JSON.
    pub(crate) fn request(
        &mut self,
        operation: AnyOperation,
        fields: JsonFields,
    ) -> Result<JsonFields, CliError> {
        Ok(self.try_request(operation, fields)??)
    }

    /// Runs an operation. The inner error is the operation's own.
    pub(crate) fn try_request(
        &mut self,
        operation: AnyOperation,
        fields: JsonFields,
    ) -> Result<AdminResult<JsonFields>, CliError> {
        match self {
            Self::Server(client) => Ok(client.request(&operation.spec, fields)?),
            Self::Store(opened) => {
                let caller = AdminCaller::local();
                Ok(opened
                    .runtime
                    .block_on(opened.operations.perform(&caller, operation, fields)))
            }
        }
    }

    /// Runs an operation, and returns its answer.
    pub(crate) fn call<O: Operation + 'static>(
        &mut self,
        request: &O,
    ) -> Result<O::Answer, CliError> {
        let answer = self.request(AnyOperation::of::<O>(), to_fields(request)?)?;
        Ok(serde_json::from_value(answer.into())?)
    }

    /// Runs an operation, and prints its answer.
    pub(crate) fn print<O: Operation + 'static>(
        &mut self,
        request: &O,
        format: OutputFormat,
    ) -> Result<(), CliError> {
        let fields = to_fields(request)?;
        let answer = self.request(AnyOperation::of::<O>(), fields.clone())?;
        format.print_answer(&O::SPEC, &fields, &answer)
    }

    pub(crate) fn cluster(&mut self) -> Result<Cluster, CliError> {
        self.call(&ClusterStatus {})
    }
}

// === impl DirectStoreAccess ===

impl DirectStoreAccess {
    fn open(config: &RookeryConfig) -> Result<Self, NodeError> {
        let directory = store::prepare_as_owner(config)?;
        let runtime = rookery_node::control_runtime(config)?;
        let mut config = config.clone();
        // No server is running, so no logins compete for the CPUs. Use two password hashers per
        // CPU, which keeps all CPUs busy until the end of each import batch.
        config.auth.hashers = 2 * std::thread::available_parallelism().map_or(1, usize::from);
        let registry = MetricRegistry::new();
        let webhooks = rookery_node::start_webhooks(&config, runtime.handle(), &registry)?;
        let opened = OpenedStores::open(&config, &directory, runtime.handle(), &registry);
        let stores = runtime.block_on(Box::pin(opened))?;
        runtime.block_on(stores.keys().check())?;
        let keys = runtime.block_on(stores.keys().read())?;
        let accounts = rookery_node::AccountDependencies {
            config: &config,
            hosts: runtime
                .block_on(HostRegistry::load(&config, &stores))
                .map_err(NodeError::Hosts)?,
            stores: stores.clone(),
            runtime: runtime.handle(),
            registry: &registry,
            secret: keys.secret,
            token_key: rookery_lifecycle::ReloadableSettings::new(keys.token_key),
            files: rookery_node::open_files_with_secret(
                &config,
                &directory,
                &keys.secret,
                &registry,
            )?
            .map(|it| it.with_loss_check(stores.store())),
            hooks: webhooks.hooks(),
            administrators: rookery_lifecycle::ReloadableSettings::default(),
        };
        // Most commands need no directory.
        if let Err(error) = accounts.open_directories() {
            output::print_error(&format!("warning: {error}"));
        }
        webhooks.set_host_webhooks(accounts.hosts.webhooks());
        let operations = AdminOperations::new(
            accounts.admin_services(&accounts.authenticator()),
            &registry,
        );
        Ok(Self {
            runtime,
            operations,
            stores,
            webhooks,
        })
    }
}

impl Drop for DirectStoreAccess {
    fn drop(&mut self) {
        self.runtime.block_on(self.stores.close());
        let flush = self.webhooks.stop(WEBHOOK_FLUSH_TIMEOUT);
        if self.runtime.block_on(flush) > 0 {
            output::print_error(
                "the change was made, but the webhook service did not accept its events",
            );
        }
    }
}
